//! `quorate plan`: the planned steps, what blocks them, and the lines with which the operator can override a rule.

use std::fmt::Write as _;
use std::process::ExitCode;

use quorate_core::condition::{MemberStatus, PlanLine, Status};
use quorate_core::federation::observed::AlarmKind;
use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason, Rule};
use quorate_core::restart;
use serde_json::json;

use super::Outcome;
use super::target::{Target, federations, full_name};
use crate::output::table::{count, wrap};
use crate::output::{Plain, json, print};

/// Show the next steps, with the quorum before and after each, and what they wait for.
///
/// Nothing is changed. Where only the operator can decide, it prints the lines to paste into the FederatedEtcd.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate plan etcd/main
  $ quorate plan etcd/main -o json")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation, output, target } = args;
    let all = federations(&target.client()?, federation.as_deref()).await?;
    let plain = |s: &Status| json!({"federation": full_name(s), "decision": s.decision, "reason": s.reason, "remedies": s.remedies, "plan": s.plan, "paste": paste(s)});
    let plain: Vec<_> = all.iter().map(plain).collect();
    print(&match output {
        Plain::Json => json::json(&plain)?,
        Plain::Yaml => json::yaml(&plain)?,
        Plain::Table => all.iter().map(text).collect::<Vec<_>>().join("\n"),
    });
    Ok(ExitCode::SUCCESS)
}

fn text(status: &Status) -> String {
    let name = full_name(status);
    let mut text = match (&status.reason, status.plan.len()) {
        (Some(reason), 0) => {
            format!("{name}: no step is possible now\n\n{}\n", wrap(&reason.to_string(), 2, 110))
        }
        (reason, n @ 1..) if reason.is_some() || !status.plan[0].waits.is_empty() => {
            format!("{name}: {} planned, the first one waits\n", count(n, "step"))
        }
        (None, 0) if status.decision == "Done" => {
            format!("{name}: up to date: the members match the spec\n")
        }
        (None, 0) => format!("{name}: {}\n", status.decision),
        (_, n) => format!("{name}: {} planned, the first one starts now\n", count(n, "step")),
    };
    text.push_str(&steps(&status.plan));
    if let Some(reason) = &status.reason {
        let first_waits = status.plan.first().is_some_and(|line| line.waits.contains(&reason.to_string()));
        if !status.plan.is_empty() && !first_waits {
            let _ = write!(text, "\n  now: {}\n", wrap(&reason.to_string(), 7, 110).trim_start());
        }
        text.push_str(&remedy(reason));
    }
    text.push_str(&paste(status).map_or_default(|paste| paste.text()));
    text
}

/// The steps with the quorum before and after, what they wait for, and remarks about the state after them.
pub(super) fn steps(lines: &[PlanLine]) -> String {
    let mut text = String::new();
    for (i, line) in lines.iter().enumerate() {
        let _ = write!(text, "\n  {}. {}   ({})\n", i + 1, line.step, line.operation);
        let _ = write!(text, "       before  {}\n       after   {}\n", line.before, line.after);
        for (what, all) in [("waits", &line.waits), ("remark", &line.remarks)] {
            for one in all {
                let _ = writeln!(text, "       {what:<7} {}", wrap(one, 15, 110).trim_start());
            }
        }
    }
    text
}

/// The remedy, and the command that explains more.
pub(super) fn remedy(reason: &Reason) -> String {
    let remedy = wrap(reason.code.remedy(), 10, 110);
    format!("\n  remedy: {}\n  more:   quorate explain {}\n", remedy.trim_start(), reason.code.name())
}

/// Lines that the operator may add to the object, and when.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
pub(super) struct Paste {
    when: String,
    lines: String,
}

impl Paste {
    pub(super) fn text(&self) -> String {
        let lines: Vec<String> = self.lines.lines().map(|line| format!("    {line}\n")).collect();
        format!("\n{}\n\n{}", wrap(&self.when, 2, 110), lines.concat())
    }
}

pub(super) fn paste(status: &Status) -> Option<Paste> {
    if status.reason.as_ref().is_some_and(|reason| reason.code == Code::QuorumLost) {
        return restore(status);
    }
    let operations = status.plan.iter().map(|line| line.operation.as_str());
    let planned = operations.take(1).find(|name| !quorate_core::progress::OPERATIONS.contains(name));
    paste_for(status.reason.as_ref()?, &status.members, planned.or(status.operation.as_deref()))
}

/// A recovery from a surviving member, or a restore of the newest backup if there is one.
fn restore(status: &Status) -> Option<Paste> {
    let left = status.members.iter().any(|member| member.state == "alive");
    let (mode, loss) = match status.backup.revision {
        _ if left => ("Survivors", "what only the lost members had".to_owned()),
        Some(revision) => ("Snapshot", format!("everything after revision {revision}")),
        None => return None,
    };
    let (uid, epoch) = (status.uid?, status.epoch.next());
    Some(Paste {
        when: format!(
            "First bring back every site that you can: its members start on their data, and nothing is lost. Only if the data of a majority \
             are permanently lost, use `quorate recover`, which picks the most recent data, or add these lines to the FederatedEtcd in every \
             cluster (name clusters that are completely lost in restore.lostSites). This loses {loss}:"
        ),
        lines: format!("spec:\n  restore:\n    mode: {mode}\n    confirm: {uid}/{epoch}\n"),
    })
}

/// The lines for one reason, with the current members and the blocked operation.
pub(super) fn paste_for(reason: &Reason, members: &[MemberStatus], operation: Option<&str>) -> Option<Paste> {
    match reason.code {
        Code::LostMemberUnconfirmed | Code::MemberStalled => {
            let member = reason.member?.to_string();
            let known = members.iter().find(|m| m.id == member);
            lost(known.map(|m| m.site.as_str()).or_else(|| reason.site.as_ref().map(SiteName::as_str))?, &[&member])
        }
        // The site that blocks the intent: only if it is completely lost.
        Code::IntentUnresolved | Code::ExecutorUnavailable => {
            let site = reason.site.as_ref()?.as_str();
            let there = |m: &&MemberStatus| m.site == site && m.role == "voter";
            let ids: Vec<&str> = members.iter().filter(there).map(|m| m.id.as_str()).collect();
            lost(site, &ids)
        }
        Code::MixedVersions if let Some(dead) = members.iter().find(|m| m.state == "dead" && m.role == "voter") => {
            exception(&format!("ReplaceDead/{}", dead.id), Rule::I13)
        }
        Code::SingleVoterNotAllowed => Some(Paste {
            when: "If you want a single voter, which has no fault tolerance, add to the FederatedEtcd in every cluster:".into(),
            lines: "spec:\n  allowSingleVoter: true\n".into(),
        }),
        Code::RestartPausesWrites => {
            let paste = exception(&restart::operation(reason.member?), Rule::I3)?;
            let when = format!("Only if writes may pause for about {} s, add to the FederatedEtcd in every cluster; it applies to this restart only:", reason.have);
            Some(Paste { when, ..paste })
        }
        // These end by themselves or by their remedy; an override would only hide them.
        Code::AlarmActive if reason.detail.as_deref() == Some(AlarmKind::NoSpace.name()) => None,
        Code::TooSoon | Code::SpecDrift | Code::NoBackup => None,
        _ => exception(operation?, reason.rule()?),
    }
}

fn lost(site: &str, members: &[&str]) -> Option<Paste> {
    if members.is_empty() {
        return None;
    }
    let quoted: Vec<String> = members.iter().map(|id| format!("{id:?}")).collect();
    let what = if members.len() == 1 { "that member's disk is" } else { "the disks of these members are" };
    Some(Paste {
        when: format!(
            "Only if {what} permanently lost (the member can never come back afterwards), add to the FederatedEtcd in every cluster:"
        ),
        lines: format!("spec:\n  clusters:\n  - name: {site}\n    lostMembers: [{}]\n", quoted.join(", ")),
    })
}

fn exception(operation: &str, rule: Rule) -> Option<Paste> {
    if !matches!(rule, Rule::I3 | Rule::I13 | Rule::I17) {
        return None;
    }
    Some(Paste {
        when: format!(
            "Only if you know why rule {rule} ({}) does not matter in this case, add to the FederatedEtcd in every cluster; \
             it applies to this operation only:",
            rule.title()
        ),
        lines: format!(
            "spec:\n  override:\n    rule: {rule}\n    operation: {operation}\n    by: YOUR NAME\n"
        ),
    })
}

#[cfg(test)]
mod tests;
