//! `-o json` of every command has at least the keys that it had at commit 6e158b4, so that programs written for that output
//! keep working. The outputs of then are in `released/`.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

/// Present only while something is wrong, as it was when the outputs were recorded.
const OPTIONAL: &str = ".host.peerPorts[].problem";

/// The commands by the name of their recorded output. BACKUP is the folder with backups of a site, FILE a manifest.
pub(crate) const COMMANDS: &[(&str, &str)] = &[
    ("status", "status"),
    ("members", "members"),
    ("plan", "plan"),
    ("doctor", "doctor"),
    ("snapshots", "snapshots"),
    ("simulate", "simulate --lose site=east"),
    ("explain", "explain"),
    ("validate", "validate FILE"),
    ("diff", "diff -f FILE"),
    ("version", "version"),
    ("snapshot-list", "snapshot list BACKUP"),
    ("snapshot-verify", "snapshot verify BACKUP"),
    ("snapshot-inspect", "snapshot inspect BACKUP"),
    ("snapshot-restore", "snapshot restore BACKUP --data-dir FOLDER"),
    ("snapshot-prune", "snapshot prune BACKUP --dry-run"),
];

/// The paths of all keys: `.members[].name`.
fn keys(value: &Value, at: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let path = format!("{at}.{name}");
                keys(value, &path, found);
                found.insert(path);
            }
        }
        Value::Array(items) => {
            for item in items {
                let path = format!("{at}[]");
                keys(item, &path, found);
                found.insert(path);
            }
        }
        _ => {}
    }
}

/// Fails if a recorded key is missing in today's output.
pub(crate) fn compare(name: &str, now: &Value) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("sites/released/{name}.json"));
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let (mut old, mut new) = (BTreeSet::new(), BTreeSet::new());
    keys(&serde_json::from_str(&text)?, "", &mut old);
    keys(now, "", &mut new);
    // A list may be empty now, such as the findings about a healthy site.
    let listed = |key: &str| key.match_indices("[]").all(|(at, _)| new.contains(&key[..at + 2]));
    let missing: Vec<&String> =
        old.difference(&new).filter(|key| *key != OPTIONAL && !key.ends_with("[]") && listed(key)).collect();
    ensure!(new.len() > 3 && missing.is_empty(), "quorate {name} -o json no longer has {missing:?}: {now}");
    Ok(())
}
