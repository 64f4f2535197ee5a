//! Inserts the lines of a restore into an existing FederatedEtcd; the rest of the operator's text stays unchanged.

use std::fmt::Write as _;

use quorate_api::manifest::parse_each;
use quorate_core::federation::spec::RestoreSpec;
use quorate_core::id::FederationKey;
use quorate_core::report::FederationReport;

use crate::client::Client;
use crate::cmd::apply;
use crate::failure::{Exit, Failure};

/// The document with the restore in it: the file of this site. For Kubernetes clusters it is only the spec from which
/// the plan is made: their objects are patched.
pub(super) fn with(
    report: &FederationReport,
    clients: &[Client],
    restore: &RestoreSpec,
) -> Result<String, Failure> {
    let status = &report.status;
    let missing = || {
        let text = format!("this site has no FederatedEtcd {}/{}", status.namespace, status.name);
        Failure::message(Exit::Usage, text).hint("apply its FederatedEtcd first, the one of the other sites")
    };
    if clients.iter().any(|client| client.pod().is_some()) {
        let mut spec = report.own.as_deref().ok_or_else(missing)?.clone();
        spec.restore = Some(restore.clone());
        let object = serde_json::json!({
            "apiVersion": "quorate.dev/v1alpha1", "kind": "FederatedEtcd",
            "metadata": {"name": status.name, "namespace": status.namespace}, "spec": spec,
        });
        return Ok(object.to_string());
    }
    let file = report.file.as_ref().ok_or_else(missing)?;
    let text = crate::text::read(file)?;
    let name = serde_json::json!({"namespace": status.namespace, "name": status.name});
    let key: FederationKey = serde_json::from_value(name).map_err(anyhow::Error::from)?;
    apply::document(&text, &key).and_then(|document| inserted(&document, restore)).ok_or_else(|| {
        let text = format!("cannot insert the restore into {}", file.display());
        Failure::message(Exit::Usage, text).hint(format!("add these lines yourself:\n{}", indented(restore)))
    })
}

fn lines(restore: &RestoreSpec, indent: &str) -> String {
    let RestoreSpec { mode, confirm, lost_sites, revision, revision_epoch } = restore;
    let mut text = format!("{indent}restore:\n{indent}  mode: {mode:?}\n{indent}  confirm: {confirm}\n");
    for (field, number) in [("revision", revision), ("revisionEpoch", revision_epoch)] {
        text.extend(number.map(|number| format!("{indent}  {field}: {number}\n")));
    }
    if let Some(lost) = lost_sites {
        let names: Vec<&str> = lost.iter().map(quorate_core::id::SiteName::as_str).collect();
        let _ = writeln!(text, "{indent}  lostSites: [{}]", names.join(", "));
    }
    text
}

/// The lines as the operator would add them.
pub(super) fn indented(restore: &RestoreSpec) -> String {
    format!("  spec:\n{}", lines(restore, "    "))
}

/// The document with these lines first in its spec, instead of those of an earlier restore. None if the new text does
/// not parse to the old spec with this restore.
pub(super) fn inserted(document: &str, restore: &RestoreSpec) -> Option<String> {
    let blanks = |line: &str| line.len() - line.trim_start().len();
    let reports = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let all: Vec<&str> = document.split_inclusive('\n').collect();
    let spec =
        all.iter().position(|line| line.split('#').next().is_some_and(|line| line.trim_end() == "spec:"))?;
    let (head, body) = all.split_at(spec + 1);
    let indent =
        body.iter().find(|line| reports(line)).map(|line| blanks(line)).filter(|indent| *indent > 0)?;
    let line_end = if document.contains("\r\n") { "\r\n" } else { "\n" };
    let mut text = head.concat() + &lines(restore, &" ".repeat(indent)).replace('\n', line_end);
    let mut old = false;
    for line in body {
        if reports(line) && blanks(line) <= indent {
            old = blanks(line) == indent && line.trim_start().starts_with("restore:");
        }
        // Comments between two keys belong to the second.
        if !old || !reports(line) && blanks(line) <= indent {
            text.push_str(line);
        }
    }
    let spec = |text: &str| Some(parse_each(text).ok()?.pop()?.ok()?.spec);
    let (mut wanted, found) = (spec(document)?, spec(&text)?);
    wanted.restore = Some(restore.clone());
    (found == wanted).then_some(text)
}
