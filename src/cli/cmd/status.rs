//! `quorate status`.

mod past;
mod problems;
mod standby;

use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::time::Duration;

use quorate_core::condition::{
    Condition, ConditionStatus, ConditionType, MemberStatus, Status, TimingStatus,
};
use quorate_core::federation::status::UnreachableBackup;
use quorate_core::reason::Code;
use quorate_core::report::SiteReport;
use quorate_link::clock::Clock;

use super::Outcome;
use super::target::{Target, federations, full_name};
use crate::failure::Failure;
use crate::output::table::{bytes, count, table, wrap};
use crate::output::{Format, json, print};

/// Show the status of federations: quorum, fault tolerance, next step and what blocks it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate status                     # all federations of the agent; in full if there is only one
  $ quorate status etcd/main
  $ quorate status etcd/main --watch
  $ quorate status --problems          # only those that need a person
  $ quorate status --context east      # of a Kubernetes cluster
  $ quorate status -o json | jq '.[].arithmetic'")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// List only the federations that need a person
    #[arg(long, conflicts_with = "federation")]
    problems: bool,
    /// Show it again whenever it changes
    #[arg(short, long)]
    watch: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
    #[command(flatten)]
    target: Target,
}

/// Interval of `--watch`.
const WATCH: Duration = Duration::from_secs(1);
/// Text is wrapped at this width.
const WIDTH: usize = 110;

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation, problems, watch, output, target } = args;
    let client = target.client()?;
    let mut last = None;
    loop {
        let observed = match federations(&client, federation.as_deref()).await {
            Ok(all) => {
                let site = client.site().await.unwrap_or_default();
                let text = if problems {
                    problems::render(&all, &site.problems, output)
                } else {
                    render(&all, federation.is_some(), output)
                };
                text? + &site_problems(&site, output)
            }
            // A watch continues while the agent restarts.
            Err(failure) if watch && last.is_some() => format!("{failure}\n"),
            Err(failure) => return Err(failure),
        };
        if last.as_ref() != Some(&observed) {
            let clear = if watch && std::io::stdout().is_terminal() { "\x1b[H\x1b[2J" } else { "" };
            let gap = if last.is_some() && clear.is_empty() { "\n" } else { "" };
            print(&format!("{clear}{gap}{observed}"));
            last = Some(observed);
        }
        if !watch {
            return Ok(ExitCode::SUCCESS);
        }
        tokio::time::sleep(WATCH).await;
    }
}

fn render(all: &[Status], one: bool, output: Format) -> Result<String, Failure> {
    let wide = output == Format::Wide;
    match (output, all) {
        (Format::Json, [status]) if one => json::json(status),
        (Format::Yaml, [status]) if one => json::yaml(status),
        (Format::Json, all) => json::json(&all),
        (Format::Yaml, all) => json::yaml(&all),
        (Format::Table | Format::Wide, []) => {
            Ok("no federations; create one with `quorate apply -f FILE`\n".to_owned())
        }
        (Format::Table | Format::Wide, [status]) => Ok(detail(status, wide)),
        (Format::Table | Format::Wide, all) => Ok(overview(all, wide) + &not_isolated(all)),
    }
}

/// Files that the agent could not read: they would be overlooked in its log.
fn site_problems(site: &SiteReport, output: Format) -> String {
    if site.problems.is_empty() || matches!(output, Format::Json | Format::Yaml) {
        return String::new();
    }
    let lines: Vec<String> = site.problems.iter().map(|problem| format!("  {problem}\n")).collect();
    format!("\nThe agent of {} cannot read:\n{}", site.site, lines.concat())
}

/// The overall state, for the first line and the order of the overview.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    NoQuorum,
    NotBootstrapped,
    /// Quorate without fault tolerance.
    AtLimit,
    Healthy,
    /// Stopped on purpose, or about to be.
    Hibernated,
    /// Deleted, or removed from this site.
    Inactive,
}

fn found(status: &Status, kind: ConditionType) -> Option<&Condition> {
    status.conditions.iter().find(|condition| condition.kind == kind)
}

/// Whether it is deleted, or removed from this site: only its record and its data are here.
pub(super) fn inactive(status: &Status) -> bool {
    status.reason.as_ref().is_some_and(|reason| matches!(reason.code, Code::Retired | Code::Deleted))
}

fn health(status: &Status) -> Health {
    if inactive(status) {
        Health::Inactive
    } else if status
        .reason
        .as_ref()
        .is_some_and(|reason| matches!(reason.code, Code::Hibernating | Code::Hibernated))
    {
        Health::Hibernated
    } else if status.members.is_empty() {
        Health::NotBootstrapped
    } else if !status.holds(ConditionType::Quorate) {
        Health::NoQuorum
    } else if status.arithmetic.can_lose_members == 0 && status.arithmetic.voters > 1 {
        Health::AtLimit
    } else {
        Health::Healthy
    }
}

/// The first line.
fn headline(status: &Status) -> String {
    let now = &status.arithmetic;
    let voters = format!("{} of {} alive, {} needed", now.alive, count(now.voters, "voter"), now.quorum);
    let missing = missing(status);
    match health(status) {
        Health::Inactive if status.reason.as_ref().is_some_and(|reason| reason.code == Code::Deleted) => {
            format!("DELETED: no member runs at {}; its data are kept", status.observed_from)
        }
        Health::Inactive => {
            format!("REMOVED: the spec no longer includes {}; its volumes are kept", status.observed_from)
        }
        Health::Hibernated
            if let Some(key) = status.hibernated.as_ref().and_then(|one| one.needs_key.as_ref()) =>
        {
            let sealed = status.hibernated.as_ref().is_some_and(|one| one.sealed);
            let state = if sealed {
                "HIBERNATED: the backup has every write, and"
            } else {
                "HIBERNATED, NOT SEALED: keep the volumes; the backup"
            };
            format!("{state} needs the private key of {key}")
        }
        Health::Hibernated => match status.hibernated.as_ref().map(|hibernated| hibernated.revision) {
            Some(Some(revision)) => {
                format!("HIBERNATED: the backup up to revision {revision} has every write")
            }
            Some(None) => {
                "HIBERNATED, NOT SEALED: keep the volumes, the backup may lack the last writes".to_owned()
            }
            None => "HIBERNATING: the members are being stopped".to_owned(),
        },
        Health::NotBootstrapped if status.standby.as_ref().is_some_and(|one| one.fork_revision.is_some()) => {
            format!("SUPERSEDED: the standby was promoted, and no member runs at {}", status.observed_from)
        }
        Health::NotBootstrapped if status.cluster_id.is_some() => {
            "UNKNOWN: no etcd member responds to any reachable agent".to_owned()
        }
        Health::NotBootstrapped if status.reason.as_ref().is_some_and(|reason| hides_etcd(reason.code)) => {
            format!("UNKNOWN: {} cannot tell whether this etcd runs at other sites", status.observed_from)
        }
        Health::NotBootstrapped if status.epoch.0 > 1 => {
            format!("NOT STARTED: the etcd of epoch {} has no member yet", status.epoch)
        }
        Health::NotBootstrapped => {
            match status.reason.as_ref().and_then(|reason| Some((reason, reason.site.as_ref()?))) {
                Some((reason, site)) => {
                    format!("NOT BOOTSTRAPPED: this site knows of no etcd yet; {} {site}", reason.code.name())
                }
                None if status.conditions.is_empty() => {
                    "UNKNOWN: the agent has not observed this etcd yet".to_owned()
                }
                None => "NOT BOOTSTRAPPED: this site knows of no etcd yet".to_owned(),
            }
        }
        Health::NoQuorum if !unreachable(status).is_empty() => {
            format!("NO QUORUM (as seen from {}): {voters}{missing}", status.observed_from)
        }
        Health::NoQuorum if now.margin >= 0 => format!("NO LEADER: {voters}"),
        Health::NoQuorum => format!("NO QUORUM: {voters}{missing}"),
        // Its member may be alive, so the fault tolerance is not known.
        Health::AtLimit | Health::Healthy if let Some(absent) = absent_agents(status) => {
            format!("QUORATE: the etcd has a quorum, and {absent}{}", dangers(status))
        }
        Health::AtLimit if now.margin > 0 => {
            format!(
                "QUORATE, NO FAULT TOLERANCE LEFT: {voters}, but a link is cut; one more failure may stop writes"
            )
        }
        Health::AtLimit => {
            format!("QUORATE, NO FAULT TOLERANCE LEFT: {voters}; one more failure stops writes{missing}")
        }
        Health::Healthy if now.voters == 1 => {
            format!("QUORATE: the only voter is alive; its failure stops writes{}", dangers(status))
        }
        Health::Healthy => {
            format!("QUORATE: {voters}{missing}{}", dangers(status))
        }
    }
}

/// The sites whose agents are missing, if the etcd has a quorum that includes their members.
fn absent_agents(status: &Status) -> Option<String> {
    let (sites, alive) =
        (unreachable(status), status.members.iter().filter(|m| m.role == "voter" && m.state == "alive"));
    let has_leader = status.members.iter().any(|m| m.leader && sites.contains(&m.site.as_str()));
    let explains = status.members.iter().all(|m| m.state == "alive" || sites.contains(&m.site.as_str()));
    let (names, many) = (sites.join(" and "), sites.len() > 1);
    (explains && (has_leader || alive.count() < status.arithmetic.quorum) && !sites.is_empty()).then(|| {
        if many {
            format!("the agents of {names} do not answer")
        } else {
            format!("the agent of {names} does not answer")
        }
    })
}

/// Whether a site cannot tell, for this reason, if the etcd exists.
const fn hides_etcd(code: Code) -> bool {
    matches!(code, Code::NoRecord | Code::RootsDiffer)
}

/// The voters that are not alive.
fn missing(status: &Status) -> String {
    let dead = status.members.iter().filter(|m| m.role == "voter" && m.state != "alive");
    let names: Vec<&str> = dead.map(|m| m.name.as_str()).collect();
    if names.is_empty() { String::new() } else { format!("; missing: {}", names.join(", ")) }
}

/// Faults that do not stop writes.
fn dangers(status: &Status) -> String {
    let is_proven = found(status, ConditionType::EpochConflict)
        .is_some_and(|one| one.reason == Code::EpochConflict.name());
    let conflict = if is_proven {
        "; TWO ETCD CLUSTERS SERVE THIS FEDERATION"
    } else {
        "; THE OLD SITE MAY STILL ACCEPT WRITES"
    };
    let words = [
        (ConditionType::DivergentData, "; DATA DIFFER BETWEEN MEMBERS"),
        (ConditionType::EpochConflict, conflict),
        (ConditionType::DataLost, "; a member lost its data"),
    ];
    words.into_iter().filter(|(kind, _)| status.holds(*kind)).map(|(_, word)| word).collect()
}

/// The sites of voters whose agents are unreachable: the state of their members is not known here.
fn unreachable(status: &Status) -> Vec<&str> {
    let voters = |site: &str| status.members.iter().any(|m| m.role == "voter" && m.site == site);
    let silent = status.sites.iter().filter(|site| !site.reachable);
    silent.map(|site| site.name.as_str()).filter(|site| voters(site)).collect()
}

fn overview(all: &[Status], wide: bool) -> String {
    let mut all: Vec<&Status> = all.iter().collect();
    // Federations that need attention come first.
    all.sort_by_key(|status| (health(status), status.warnings.is_empty(), full_name(status)));
    let mut headings = vec!["FEDERATION", "QUORATE", "VOTERS", "TOLERATES", "LEADER", "EPOCH", "REASON"];
    if wide {
        headings.extend(["SITES", "DECISION"]);
    }
    let row = |status: &&Status| {
        let quorate = found(status, ConditionType::Quorate).map_or(ConditionStatus::Unknown, |c| c.status);
        let leader = status.members.iter().find(|m| m.leader).map_or_default(|m| m.name.clone());
        let mut row = vec![
            full_name(status),
            format!("{quorate:?}"),
            format!("{}/{}", status.arithmetic.alive, status.arithmetic.voters),
            tolerates_short(status),
            leader,
            status.epoch.to_string(),
            reason_word(status),
        ];
        if wide {
            row.push(status.sites.iter().map(|site| site.name.as_str()).collect::<Vec<_>>().join(","));
            row.push(status.decision.clone());
        }
        row
    };
    table(0, &headings, all.iter().map(row).collect())
}

/// A line below the overview about the federations that are known to admit others.
fn not_isolated(all: &[Status]) -> String {
    let exposed = |status: &&Status| {
        let reason = status.isolation.as_ref().and_then(|isolation| isolation.reason.as_deref());
        reason.is_some_and(|reason| reason != Code::IsolationUnknown.name())
    };
    all.iter().find(exposed).map_or_else(String::new, |first| {
        let (number, name) = (all.iter().filter(exposed).count(), full_name(first));
        format!(
            "\nCertificates of other etcds are admitted by {number} of these; see `quorate status {name}`.\n"
        )
    })
}

fn reason_word(status: &Status) -> String {
    let warning = status.warnings.first().map(|warning| warning.reason.clone());
    let ready = found(status, ConditionType::Ready).map(|condition| condition.reason.clone());
    status
        .reason
        .as_ref()
        .map(|reason| reason.code.name().to_owned())
        .or(warning)
        .or(ready)
        .unwrap_or_default()
}

fn tolerates_short(status: &Status) -> String {
    let now = &status.arithmetic;
    if now.can_lose_members == 0 {
        return "nothing".to_owned();
    }
    let members = count(now.can_lose_members, "member");
    let mut voters = status.members.iter().filter(|member| member.role == "voter");
    match now.can_lose_clusters.as_slice() {
        [] => members,
        names if voters.all(|voter| names.contains(&voter.site)) => format!("{members}, any one cluster"),
        names => format!("{members}, cluster {}", names.join(" or ")),
    }
}

/// One federation in full.
pub fn detail(status: &Status, wide: bool) -> String {
    let mut text = format!("{}: {}\n", full_name(status), headline(status));
    text.push_str(&tolerates(status));
    text.push_str(&past::leader(status, wide));
    text.push_str(&backup(status));
    text.extend(status.standby.as_deref().map(|one| field("standby", &standby::line(one))));
    if let Some(message) = status.isolation.as_ref().and_then(|isolation| isolation.message.as_ref()) {
        text.push_str(&field("isolation", message));
    }
    text.extend(
        status.restore.as_ref().map(|one| field("restore", &format!("{:?}: {}", one.phase, one.message))),
    );
    let is_shared = status.decision == "Done" && status.members.iter().any(|m| m.zone == "external");
    text.extend(is_shared.then(|| field("adoption", "the old members stay; once their clients use the new ones (`quorate endpoints`), set spec.adopt.mode to Replace at every site")));
    text.push_str(&next(status));
    text.push_str(&past::warnings(status));
    text.push_str(&problems(status));
    if !status.members.is_empty() {
        text.push('\n');
        text.push_str(&members(status, wide));
        text.push_str(&past::restarts(status));
    }
    // The bootstrap waits for sites.
    if (wide || status.members.is_empty()) && !status.sites.is_empty() {
        text.push('\n');
        text.push_str(&sites(status));
    }
    let effective = match &status.digest {
        Some(digest) => format!("generation {} ({})", status.generation, digest.short()),
        None => "no spec is effective yet".to_owned(),
    };
    let executor = status.executor.as_ref().map_or_else(String::new, |site| format!(", executor {site}"));
    let _ = write!(
        text,
        "\nSeen from {}: epoch {}, {effective}{executor}.\n",
        status.observed_from, status.epoch
    );
    if wide {
        let uid = status.uid.map_or_else(|| "-".to_owned(), |uid| uid.to_string());
        let _ = writeln!(text, "uid {uid}, etcd cluster {}", status.cluster_id.as_deref().unwrap_or("-"));
        if let Some(TimingStatus { heartbeat_ms, election_ms, rtt_ms }) = &status.timing {
            let why = rtt_ms
                .map_or_else(|| "by the spec".to_owned(), |rtt| format!("for a round trip of {rtt} ms"));
            let _ = writeln!(text, "heartbeat {heartbeat_ms} ms, election timeout {election_ms} ms, {why}");
        }
        if let Some(intent) = &status.intent {
            let _ = writeln!(text, "last intent: {intent}");
        }
        for endpoint in &status.endpoints {
            let _ = writeln!(text, "endpoint {endpoint}");
        }
    }
    text
}

fn field(name: &str, value: &str) -> String {
    let wrapped = wrap(value, 12, WIDTH);
    format!("  {name:<10}{}\n", wrapped.trim_start())
}

/// What a restore would bring back.
fn backup(status: &Status) -> String {
    let unreachable =
        status.backup.unreachable.iter().map(|UnreachableBackup { site, revision, report_age_seconds }| {
            let age = if *report_age_seconds < 60 {
                "less than 1".to_owned()
            } else {
                (report_age_seconds / 60).to_string()
            };
            field(
                "",
                &format!("not counted: {site} is unreachable, and had revision {revision} {age} min ago"),
            )
        });
    let unreachable: String = unreachable.collect();
    let Some(revision) = status.backup.revision else {
        return if unreachable.is_empty() {
            unreachable
        } else {
            field("backup", "at no reachable site") + &unreachable
        };
    };
    let age = status.backup.saved_at.map(|at| Clock::unix_seconds().saturating_sub(at));
    let age = age.map_or_default(|seconds| format!(" ({seconds} s ago)"));
    let stored =
        status.backup.store_revision.map_or_default(|stored| format!("; the store has revision {stored}"));
    field("backup", &format!("up to revision {revision}{age}, at {}{stored}", status.backup.sites.join(", ")))
        + &unreachable
        + &status.backup.moving.as_ref().map_or_default(|moving| field("store", &moving.to_string()))
}

/// The fault tolerance in full, or without quorum which sites may still have it.
fn tolerates(status: &Status) -> String {
    let now = &status.arithmetic;
    if health(status) == Health::NoQuorum {
        let unreachable = unreachable(status);
        if unreachable.is_empty() {
            return String::new();
        }
        let (names, verb) = (unreachable.join(" and "), if unreachable.len() == 1 { "is" } else { "are" });
        return field(
            "note",
            &format!(
                "{names} {verb} unreachable from here and may still have quorum: run `quorate status` there"
            ),
        );
    }
    if status.members.is_empty() {
        return String::new();
    }
    let any = |names: &[String], word: &str, all: usize| match names.len() {
        0 => None,
        n if n == all && n > 1 => Some(format!("any one {word}")),
        _ => Some(format!("{word} {}", names.join(" or "))),
    };
    let voters = || status.members.iter().filter(|m| m.role == "voter");
    let distinct = |name: &dyn Fn(&MemberStatus) -> String| {
        let mut names: Vec<String> = voters().map(name).collect();
        names.sort();
        names.dedup();
        names.len()
    };
    let clusters = distinct(&|m| m.site.clone());
    let zones = distinct(&|m| format!("{}/{}", m.site, m.zone));
    let members = (now.can_lose_members > 0).then(|| count(now.can_lose_members, "member"));
    let mut parts = vec![members];
    // With one zone per cluster the zones would repeat the clusters.
    if zones > clusters {
        parts.push(any(&now.can_lose_zones, "zone", zones));
    }
    parts.push(any(&now.can_lose_clusters, "cluster", clusters));
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let losses = parts.join(", or of ");
    field(
        "tolerates",
        &if losses.is_empty() { "no further loss".to_owned() } else { format!("the loss of {losses}") },
    )
}

/// The next step, or what blocks it and the remedy.
fn next(status: &Status) -> String {
    let mut text = match (&status.reason, status.plan.first()) {
        (Some(reason), _) if health(status) >= Health::Hibernated => {
            field("because", &reason.to_string()) + &field("remedy", reason.code.remedy())
        }
        (Some(reason), _) => field("waits", &reason.to_string()) + &field("remedy", reason.code.remedy()),
        (None, _) if status.decision == "Done" && !status.due().is_empty() => {
            field("next", "the planned work; no member is added or removed")
        }
        (None, _) if status.decision == "Done" => field("next", "up to date: the members match the spec"),
        (None, Some(line)) => {
            field("next", &format!("{} [{} -> {}] ({})", line.step, line.before, line.after, line.operation))
        }
        (None, None) => field("next", &status.decision),
    };
    text.insert_str(0, &planned(status));
    if status.plan.len() > 1 {
        text.push_str(&field(
            "then",
            &format!("{}; see `quorate plan`", count(status.plan.len() - 1, "more step")),
        ));
    }
    text
}

/// Alarms, and the progress of planned work.
fn planned(status: &Status) -> String {
    let alarms = status.alarms.iter().map(|alarm| field("alarm", &format!("{alarm}: etcd refuses writes")));
    let text = status.reason.as_ref().map(ToString::to_string);
    let work = status.due().iter().map(|work| {
        let to = work.version.as_ref().map_or_default(|version| format!(" to etcd {version}"));
        let waits = work.waits_for.as_ref().filter(|waits| text.as_ref() != Some(waits));
        let waits = waits.map_or_default(|waits| format!("; {waits}"));
        field("planned", &format!("{}{to}: {} of {} voters done{waits}", work.kind, work.done, work.of))
    });
    alarms.chain(work).collect()
}

/// The conditions that are not good and not covered by the lines above.
fn problems(status: &Status) -> String {
    let matters = |condition: &&Condition| {
        let reported = status.reason.as_ref().is_some_and(|reason| condition.message == reason.to_string());
        let above = matches!(
            condition.kind,
            ConditionType::Ready
                | ConditionType::Quorate
                | ConditionType::Progressing
                | ConditionType::Restoring
                | ConditionType::Degraded
        );
        // Without quorum there is nothing left to be at risk.
        let past = condition.kind == ConditionType::QuorumAtRisk && health(status) == Health::NoQuorum;
        condition.status != condition.kind.good() && !reported && !above && !past
    };
    let rows: Vec<Vec<String>> = status
        .conditions
        .iter()
        .filter(matters)
        .map(|c| {
            let name = format!("{:?}", c.kind);
            // Not `QuorumAtRisk=True QuorumAtRisk: …`.
            let message = c.message.strip_prefix(&format!("{name}: ")).unwrap_or(&c.message).to_owned();
            vec![format!("{name}={:?}", c.status), message]
        })
        .collect();
    if rows.is_empty() {
        return String::new();
    }
    let width = rows.iter().filter_map(|row| row.first()).map(String::len).max().unwrap_or(0);
    let mut text = "\n".to_owned();
    for row in rows {
        if let [name, message] = row.as_slice() {
            let wrapped = wrap(message, width + 5, WIDTH);
            let _ = writeln!(text, "  {name:<width$}   {}", wrapped.trim_start());
        }
    }
    text
}

/// The members as a table.
pub(super) fn members(status: &Status, wide: bool) -> String {
    let mut headings = vec!["MEMBER", "ROLE", "STATE", "SITE", "ZONE", "VERSION", "DB SIZE"];
    if wide {
        headings.extend(["ID", "PEER URL"]);
    }
    let row = |member: &MemberStatus| {
        let role = if member.leader { "leader" } else { &member.role };
        let role = if member.tiebreaker { format!("{role} (tiebreaker)") } else { role.to_owned() };
        let state = match &member.reason {
            Some(reason) => format!("{} ({reason})", member.state),
            None if member.slow => format!("{} (slow disk)", member.state),
            None => member.state.clone(),
        };
        let size = if member.db_size == 0 { String::new() } else { bytes(member.db_size) };
        let mut row = vec![
            member.name.clone(),
            role,
            state,
            member.site.clone(),
            member.zone.clone(),
            member.version.clone(),
            size,
        ];
        if wide {
            row.extend([member.id.clone(), member.peer_url.clone()]);
        }
        row
    };
    table(2, &headings, status.members.iter().map(row).collect())
}

fn sites(status: &Status) -> String {
    let row = |site: &quorate_core::condition::SiteStatus| {
        let own = status.digest.map(|digest| digest.to_string());
        let spec = match &site.spec_digest {
            None => String::new(),
            Some(digest) if Some(digest) == own.as_ref() => "effective".to_owned(),
            Some(digest) => format!("{} (not effective)", digest.chars().take(12).collect::<String>()),
        };
        vec![site.name.clone(), if site.reachable { "yes" } else { "NO" }.to_owned(), spec]
    };
    table(2, &["SITE", "AGENT REACHABLE", "SPEC"], status.sites.iter().map(row).collect())
}

#[cfg(test)]
pub(super) mod tests;
