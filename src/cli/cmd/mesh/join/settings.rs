//! Changes some settings in the configuration file of a machine. The rest of the operator's text stays unchanged.

use std::path::Path;

use quorate_api::config::{self, SiteConfig};
use serde_json::json;

use crate::cmd::apply;
use crate::failure::{Exit, Failure};
use crate::text;

/// Makes the file that has the settings `before` have those `after`.
pub(super) fn write(path: &Path, before: &SiteConfig, after: &SiteConfig) -> Result<(), Failure> {
    let peers = after.peers.iter().flat_map(|peer| ["\n  - ".to_owned(), json!(peer).to_string()]).collect();
    let all = [
        ("mesh", before.mesh != after.mesh, format!(" {}", after.mesh)),
        ("peerDomain", before.peer_domain != after.peer_domain, format!(" {}", after.peer_domain)),
        ("peers", before.peers != after.peers, peers),
    ];
    let changes = || all.iter().filter(|(_, differs, _)| *differs);
    let content = changes().fold(text::read(path)?, |content, (key, _, value)| set(&content, key, value));
    if config::load(&content, &|name| std::env::var(name).ok(), &[]).ok().as_ref() != Some(after) {
        let lines: String = changes().flat_map(|(key, _, value)| ["\n", key, ":", value]).collect();
        let message = format!(
            "cannot change {}: it has several keys on a line, or a variable overrides it",
            path.display()
        );
        return Err(Failure::message(Exit::Usage, message)
            .hint(format!("write it with one key to a line; it has to get:{lines}")));
    }
    apply::write_file(path, &content)
}

/// The text with another value for a key at its top level.
fn set(content: &str, key: &str, value: &str) -> String {
    let end = if content.contains("\r\n") { "\r\n" } else { "\n" };
    let mut new = Some(format!("{key}:{value}"));
    let (mut lines, mut is_old) = (Vec::new(), false);
    for line in content.lines() {
        if line.trim().is_empty() || line.trim_start().starts_with('#') {
            lines.push(line.to_owned());
            continue;
        }
        // The items of a list may be as far left as its key.
        if !line.starts_with([' ', ']']) && !line.starts_with("- ") {
            is_old = line.split_once(':').is_some_and(|(name, _)| name.trim_matches(['"', '\'', ' ']) == key);
        }
        lines.extend(if is_old { new.take() } else { Some(line.to_owned()) });
    }
    lines.into_iter().chain(new).flat_map(|line| [line.replace('\n', end), end.to_owned()]).collect()
}

#[test]
fn only_the_value_of_the_key_is_replaced() {
    let new = "\n  - b";
    assert_eq!(set("a: 1\npeers: []\n# note\nz: 2", "peers", new), "a: 1\npeers:\n  - b\n# note\nz: 2\n");
    assert_eq!(
        set("peers:\r\n- site: a\r\n  x: y\r\npeersOf: 2\r\n", "peers", new),
        "peers:\r\n  - b\r\npeersOf: 2\r\n"
    );
    assert_eq!(set("#peers: []\n", "peers", new), "#peers: []\npeers:\n  - b\n");
}
