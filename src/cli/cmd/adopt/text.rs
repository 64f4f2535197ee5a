//! The FederatedEtcd that is written, and the report as text. Pure.

use std::fmt::Write as _;

use quorate_agent::adoption::checks::{self, Verdict};
use quorate_agent::adoption::facts::{ExaminedEtcd, Facts};
use quorate_agent::adoption::settings;
use quorate_core::federation::spec::EtcdSettings;
use quorate_core::id::{FederationKey, SiteName};

use super::{Args, Report};
use crate::output::table::{table, wrap};

/// The `FederatedEtcd`: the same bytes for all sites.
pub(super) fn manifest(
    args: &Args,
    key: &FederationKey,
    site: &SiteName,
    clusters: &[SiteName],
    seen: &ExaminedEtcd,
    facts: &Facts,
) -> String {
    let names: Vec<String> = clusters.iter().map(|name| format!("{{name: {name}}}")).collect();
    let mut text = format!(
        "apiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {{name: {}, namespace: {}}}\nspec:\n  \
         clusters: [{}]\n",
        key.name,
        key.namespace,
        names.join(", ")
    );
    if let Some(members) = args.members {
        let _ = writeln!(text, "  members: {members}");
        if members == 1 {
            text.push_str("  allowSingleVoter: true\n");
        }
    }
    if let Some(minor) = checks::minor(seen) {
        let _ = writeln!(text, "  version: {minor:?}");
    }
    text.push_str(&settings(args, seen));
    let mut endpoints: Vec<String> = seen.members.iter().filter_map(|m| m.endpoint.clone()).collect();
    endpoints.sort();
    // Each old member may have clients of its own. A single one can wait beside all new ones.
    let mode = match (args.replace, args.members, seen.members.len()) {
        (true, ..) => "",
        (false, Some(1), _) | (false, _, 1) => "    mode: ReplaceStopped\n",
        (false, ..) => "    mode: Extend\n",
    };
    let _ = write!(
        text,
        "  adopt:\n{mode}    cluster: {site}\n    clusterId: \"{:x}\"\n    endpoints: {endpoints:?}\n    peerCA: |\n",
        seen.cluster
    );
    for line in facts.peer_ca.lines() {
        let _ = writeln!(text, "      {line}");
    }
    text
}

/// The settings of the old members: members of one etcd must have the same.
fn settings(args: &Args, seen: &ExaminedEtcd) -> String {
    let asked =
        seen.members.iter().filter_map(|m| m.status.as_ref()).map(|s| s.db_quota).find(|quota| *quota > 0);
    let line = seen.members.iter().find_map(|m| m.command_line.as_ref());
    let old = line.map_or_default(|line| settings::of(line).0);
    let settings = EtcdSettings {
        quota_bytes: args
            .quota_bytes
            .or_else(|| asked.and_then(|quota| u64::try_from(quota).ok()))
            .or(old.quota_bytes),
        heartbeat_ms: args.heartbeat_ms.or(old.heartbeat_ms),
        election_ms: args.election_ms.or(old.election_ms),
        ..old
    };
    // JSON is YAML.
    let fields = serde_json::to_value(settings).unwrap_or_default();
    let given: Vec<String> =
        fields.as_object().into_iter().flatten().map(|(name, value)| format!("{name}: {value}")).collect();
    if given.is_empty() { String::new() } else { format!("  etcd: {{{}}}\n", given.join(", ")) }
}

/// The report as text.
pub(super) fn report(report: &Report, clusters: &[SiteName], site: &SiteName, missing: usize) -> String {
    let mut text = format!("{}: adopt an external etcd\n\n", report.federation);
    let rows = report.members.iter().map(|m| {
        let role = if m.learner {
            "learner"
        } else if m.leader {
            "leader"
        } else {
            "voter"
        };
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        vec![
            m.id.clone(),
            m.name.clone(),
            role.to_owned(),
            text(&m.version),
            m.peer_url.clone(),
            text(&m.endpoint),
        ]
    });
    text.push_str(&table(2, &["ID", "NAME", "ROLE", "VERSION", "PEER URL", "ENDPOINT"], rows.collect()));
    text.push('\n');
    for check in &report.checks {
        let mark = match check.verdict {
            Verdict::Ok => "ok",
            Verdict::Warn => "check",
            Verdict::Missing => "MISSING",
        };
        let line = format!("{:<8} {:<15} {}", mark, check.what, check.found);
        let _ = writeln!(text, "  {}", wrap_from(&line, 26));
        if !check.remedy.is_empty() {
            let _ = writeln!(text, "{}", wrap(&format!("-> {}", check.remedy), 27, 110));
        }
    }
    for (i, line) in report.plan.iter().enumerate() {
        let head = if i == 0 { "\n  the agents will take these steps:\n" } else { "" };
        let _ = write!(text, "{head}\n  {}. {}   ({})\n", i + 1, line.step, line.operation);
        let _ = write!(text, "       before  {}\n       after   {}\n", line.before, line.after);
    }
    text.push_str(&next(report, clusters, site, missing));
    text
}

fn wrap_from(line: &str, indent: usize) -> String {
    let (head, rest) = line.split_at_checked(indent - 1).unwrap_or((line, ""));
    format!("{head} {}", wrap(rest, indent + 1, 110).trim_start())
}

fn next(report: &Report, clusters: &[SiteName], site: &SiteName, missing: usize) -> String {
    if missing > 0 {
        return format!("\n  nothing was changed: correct {missing} of the above first\n");
    }
    let Some(manifest) = &report.manifest else { return String::new() };
    let others: Vec<&str> = clusters.iter().filter(|other| *other != site).map(SiteName::as_str).collect();
    let mut text = String::new();
    if report.written.is_empty() {
        text.push_str("\n  nothing was changed; with --yes this FederatedEtcd is applied here:\n\n");
        for line in manifest.lines() {
            let _ = writeln!(text, "    {line}");
        }
        return text;
    }
    text.push_str("\n  written:\n");
    for path in &report.written {
        let _ = writeln!(text, "    {}", path.display());
    }
    if !others.is_empty() {
        let file = report.written.last().map_or_default(|path| path.display().to_string());
        let _ = writeln!(text, "\n  next: apply the same {file} in {}", others.join(", "));
    }
    let _ = writeln!(text, "  then: quorate status {}", report.federation);
    text
}
