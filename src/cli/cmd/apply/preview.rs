//! The effect of a file, as text and as JSON.

use std::fmt::Write as _;

use quorate_api::manifest::Manifest;
use quorate_core::condition::{self, PlanLine};
use quorate_core::federation::spec::{RestoreSpec, Spec, Survive};
use quorate_core::federation::view::REACHABLE_MS;
use quorate_core::id::{Digest, FederationKey, SiteName, Slot};
use quorate_core::membership::plan;
use quorate_core::membership::preview::{self, Draft};
use quorate_core::membership::step::Decision;
use quorate_core::progress;
use quorate_core::reason::{Code, Reason};
use quorate_core::report::{FederationReport, PeerReport, SiteReport};
use quorate_core::restart::upgrade;
use serde_json::{Value, json};
use similar::TextDiff;

use super::file::ManifestFile;
use crate::cmd::plan::{Paste, paste_for, remedy, steps};
use crate::output::table::{count, wrap};

/// What happens to `spec.restore` of an object in a cluster, where `quorate recover` owns that field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::cmd) enum Restore {
    /// It is applied with the rest of the document.
    Applied,
    /// The object has one and the document has none. `kubectl apply` would leave it there.
    Dropped,
    /// It is set, and nothing else of the object changes.
    Only(RestoreSpec),
    /// It is set or removed together with `spec.primary`, and nothing else changes.
    Promotion(Option<SiteName>, Option<RestoreSpec>),
}

/// What applying one `FederatedEtcd` would change.
pub(in crate::cmd) struct Preview {
    pub(in crate::cmd) key: FederationKey,
    pub(in crate::cmd) digest: Digest,
    pub(super) document: String,
    pub(super) place: ManifestFile,
    pub(in crate::cmd) restore: Restore,
    /// The agent has this very spec already, and it is effective.
    pub(super) unchanged: bool,
    /// The local site is not among the clusters.
    left_out: bool,
    site: String,
    sites: Vec<SiteName>,
    /// Those of them that no context leads to.
    machines: Vec<String>,
    /// What has to be run at these.
    pub(in crate::cmd) command: String,
    /// Named sites that this agent does not know, or does not reach.
    doubtful: Vec<Reason>,
    /// Sites whose agents hold this very spec.
    holders: Vec<String>,
    /// The first member, if there is no etcd yet.
    seed: Option<Slot>,
    /// The site that adopts an external etcd, if the spec asks for it.
    adopts: Option<SiteName>,
    /// The effective generation and digest.
    running: Option<(u64, Digest)>,
    /// What changes in the spec; empty = nothing.
    pub(in crate::cmd) diff: String,
    added: Vec<Slot>,
    removed: Vec<Slot>,
    survives: Option<Survive>,
    plan: Vec<PlanLine>,
    end: Decision,
    paste: Option<Paste>,
}

impl Preview {
    pub(super) fn new(
        site: &SiteReport,
        report: Option<&FederationReport>,
        manifest: Manifest,
        document: String,
        place: ManifestFile,
    ) -> Self {
        let Manifest { key, spec, digest, layout, paused: _, wave: _, workloads: _ } = manifest;
        let draft = Draft { spec: &spec, digest, layout: &layout };
        let alive = report.and_then(|report| report.view.as_ref().zip(report.desired.as_ref()));
        let (view, desired) = match alive {
            Some((view, desired)) => preview::drafted(view, desired, draft),
            None => preview::not_bootstrapped(draft),
        };
        let (steps, end) = plan::plan(&view, &desired);
        let plan = [condition::plan_lines(&steps), progress::plan(&key, &view, &desired)].concat();
        // A version that is effective already does not hold up other changes.
        let other = alive.is_some_and(|(_, now)| now.options.version != desired.options.version);
        let end = match upgrade::refusal(&view, &desired) {
            Some(reason) if other => Decision::Refuse(reason),
            _ => end,
        };
        let status = report.map(|report| &report.status);
        let members = status.map_or_default(|status| status.members.as_slice());
        // The reason does not contain the refused operation, and an exception names exactly one.
        let paste = end.reason().and_then(|reason| paste_for(reason, members, None));
        let before = report.and_then(|report| report.effective.as_deref());
        let old = before.and_then(|spec| spec.layout().ok()).map_or_default(|layout| layout.slots);
        let missing = |from: &[Slot], other: &[Slot]| {
            from.iter().filter(|slot| !other.contains(slot)).cloned().collect::<Vec<_>>()
        };
        let text = digest.to_string();
        let holds = |holder: &&condition::SiteStatus| holder.spec_digest.as_deref() == Some(text.as_str());
        let holders =
            status.iter().flat_map(|status| &status.sites).filter(holds).map(|site| site.name.clone());
        let running = status.and_then(|status| Some((status.generation.0, status.digest?)));
        let own = report.as_ref().and_then(|report| report.own_digest);
        let is_machine = |peer: &&PeerReport| {
            peer.machine
                && spec.sites().any(|name| name.as_str() == peer.name && !spec.skipped().contains(name))
        };
        let restored = report.and_then(|report| report.own.as_ref()).is_some_and(|own| own.restore.is_some());
        Self {
            restore: if restored && spec.restore.is_none() { Restore::Dropped } else { Restore::Applied },
            seed: (alive.is_none() && spec.adopt.is_none()).then(|| layout.seed.clone()),
            adopts: spec.adopts().filter(|_| alive.is_none()).cloned(),
            unchanged: own == Some(digest) && running.is_some_and(|(_, running)| running == digest),
            left_out: !spec.sites().any(|name| name.as_str() == site.site),
            site: site.site.clone(),
            doubtful: spec.sites().filter_map(|name| doubt(site, name)).collect(),
            sites: spec.sites().filter(|name| !spec.skipped().contains(name)).cloned().collect(),
            holders: holders.collect(),
            machines: site.peers.iter().filter(is_machine).map(|peer| peer.name.clone()).collect(),
            command: "quorate apply -f FILE".to_owned(),
            running,
            diff: diff(before, &spec),
            added: missing(&layout.slots, &old),
            removed: missing(&old, &layout.slots),
            survives: layout.survives,
            plan,
            end,
            paste,
            key,
            digest,
            document,
            place,
        }
    }

    /// The reason why the plan cannot be completed.
    pub(in crate::cmd) fn refusal(&self) -> Option<&Reason> {
        match &self.end {
            Decision::Refuse(reason) => Some(reason),
            Decision::Step(_) | Decision::Wait(_) | Decision::Done => None,
        }
    }

    /// The sites of the file that a command with contexts cannot write to.
    pub(super) fn machines(&self) -> impl Iterator<Item = &str> {
        self.machines.iter().map(String::as_str).filter(|_| matches!(self.place, ManifestFile::Clusters(_)))
    }

    /// Sites that the file names and that do not hold it yet. The local one gets it from this command.
    fn needed(&self) -> Vec<&str> {
        let names = self.sites.iter().map(SiteName::as_str);
        names.filter(|name| *name != self.site && !self.holders.iter().any(|holder| holder == name)).collect()
    }

    pub(super) fn text(&self, dry_run: bool) -> String {
        let mut text = String::new();
        let what = match self.running {
            None => "a new federation".to_owned(),
            Some(_) if self.unchanged => "unchanged".to_owned(),
            Some((generation, digest)) if digest == self.digest => {
                format!("generation {generation}, already effective; only the file of this site changes")
            }
            Some((generation, _)) => format!("generation {generation} -> {}", generation + 1),
        };
        let _ = writeln!(text, "{}: {what} (digest {})", self.key, self.digest.short());
        if !self.diff.is_empty() {
            let _ = write!(text, "\n{}", indented(&self.diff));
        }
        let slots = |sign: &str, slots: &[Slot]| {
            slots.iter().fold(String::new(), |text, slot| text + &format!("  {sign} member {slot}\n"))
        };
        if !self.added.is_empty() || !self.removed.is_empty() {
            let _ = write!(text, "\n{}{}", slots("+", &self.added), slots("-", &self.removed));
        }
        text.push_str(&self.plan_text());
        let _ = writeln!(text, "\n  afterwards it {}", survives(self.survives));
        if self.left_out {
            let remark = format!(
                "the file does not name site {}: its member is removed last, its volume stays",
                self.site
            );
            let _ = writeln!(text, "\n  note: {}", wrap(&remark, 8, 110).trim_start());
        }
        for reason in &self.doubtful {
            let _ = writeln!(text, "\n  note: {}", wrap(&reason.to_string(), 8, 110).trim_start());
        }
        text.push_str(&self.places(dry_run));
        text
    }

    fn plan_text(&self) -> String {
        let mut text = String::new();
        if !self.plan.is_empty() {
            let _ = writeln!(text, "\nplan: {}", count(self.plan.len(), "step"));
        }
        if let Some(seed) = &self.seed {
            let bootstrap = format!(
                "first it is bootstrapped with one member, {seed}, once every site holds the file and has voted"
            );
            let _ = writeln!(text, "\n  {}", wrap(&bootstrap, 2, 110).trim_start());
        }
        if let Some(site) = &self.adopts {
            let adopted = format!(
                "first {site} adopts the external etcd, once every site holds the file and has voted; the plan below \
                 assumes that it has one member, and `quorate adopt` checks it"
            );
            let _ = writeln!(text, "\n  {}", wrap(&adopted, 2, 110).trim_start());
        }
        text.push_str(&steps(&self.plan));
        match &self.end {
            Decision::Refuse(reason) => {
                let _ = writeln!(text, "\n  REFUSED: {}", wrap(&reason.to_string(), 11, 110).trim_start());
                text.push_str(&remedy(reason));
            }
            Decision::Wait(reason) => {
                let _ =
                    writeln!(text, "\n  then it waits: {}", wrap(&reason.to_string(), 17, 110).trim_start());
                text.push_str(&remedy(reason));
            }
            Decision::Step(_) => text.push_str("\n  and more\n"),
            Decision::Done if self.plan.is_empty() => {
                text.push_str("\nplan: up to date: the members match the file\n");
            }
            Decision::Done => {}
        }
        text.push_str(&self.paste.as_ref().map_or_default(Paste::text));
        text
    }

    /// The sites that hold the file, and those that still need it.
    pub(in crate::cmd) fn places(&self, dry_run: bool) -> String {
        let needed = self.needed();
        let mut text = String::new();
        let list = |names: &[&str]| if names.is_empty() { "no site".to_owned() } else { names.join(", ") };
        let holders: Vec<&str> = self.holders.iter().map(String::as_str).collect();
        let _ = writeln!(text, "\n  this file is held by: {}", list(&holders));
        if !needed.is_empty() {
            let _ = writeln!(
                text,
                "  it is needed at:      {}{}",
                list(&needed),
                match &self.place {
                    ManifestFile::Clusters(pods) if pods.len() + self.machines.len() >= self.sites.len() =>
                        "",
                    ManifestFile::Clusters(_) => "   (name the contexts of all of them)",
                    ManifestFile::New(_) | ManifestFile::Known(_)
                        if matches!(self.restore, Restore::Promotion(..)) =>
                        "   (run the same command there)",
                    ManifestFile::New(_) | ManifestFile::Known(_) =>
                        "   (`quorate apply -f FILE` there, the same bytes)",
                }
            );
        }
        for machine in self.machines().filter(|machine| needed.contains(machine)) {
            let _ = writeln!(text, "  at the machine {machine}, run: {}", self.command);
        }
        if !self.unchanged {
            let verb = if dry_run { "would be written to" } else { "will be written to" };
            let _ = writeln!(text, "  here it {verb} {}", self.place);
        }
        text
    }

    pub(super) fn json(&self, written: &[String], done: bool) -> Value {
        let path = self.place.to_string();
        json!({
            "federation": self.key.to_string(),
            "digest": self.digest,
            "running": self.running.map(|(generation, digest)| json!({"generation": generation, "digest": digest})),
            "unchanged": self.unchanged,
            "diff": self.diff,
            "added": self.added,
            "removed": self.removed,
            "survives": self.survives,
            "seed": self.seed,
            "adopts": self.adopts,
            "plan": self.plan,
            "refused": self.refusal().map(reason_json),
            "waits": match &self.end { Decision::Wait(reason) => Some(reason_json(reason)), _ => None },
            "paste": self.paste,
            "doubtful": self.doubtful.iter().map(reason_json).collect::<Vec<_>>(),
            "holders": self.holders,
            "neededAt": self.needed(),
            "written": written.contains(&path).then_some(path),
            "done": done,
        })
    }
}

/// Why the site's agent may not be able to take part.
fn doubt(site: &SiteReport, name: &SiteName) -> Option<Reason> {
    if name.as_str() == site.site {
        return None;
    }
    let Some(peer) = site.peers.iter().find(|peer| peer.name == name.as_str()) else {
        return Some(Reason::new(Code::NoPeer).site(name));
    };
    match peer.age_ms {
        Some(age) if age < REACHABLE_MS => None,
        Some(age) => Some(Reason::new(Code::PeerUnreachable).site(name).numbers(age, 0)),
        None => Some(Reason::new(Code::WaitingForClusters).site(name)),
    }
}

fn reason_json(reason: &Reason) -> Value {
    json!({
        "code": reason.code.name(),
        "rule": reason.rule().map(|rule| rule.to_string()),
        "member": reason.member,
        "site": reason.site,
        "message": reason.to_string(),
        "remedy": reason.code.remedy(),
    })
}

/// The change of the spec, as a unified difference with all lines: specs are short.
fn diff(before: Option<&Spec>, after: &Spec) -> String {
    let yaml = |spec: &Spec| serde_saphyr::to_string(spec).unwrap_or_default();
    let (old, new) = (before.map_or_default(yaml), yaml(after));
    if old == new {
        return String::new();
    }
    let mut text = String::new();
    for change in TextDiff::from_lines(&old, &new).iter_all_changes() {
        let _ = write!(text, "{}{}", change.tag(), change.value());
    }
    text
}

fn indented(text: &str) -> String {
    text.lines().fold(String::new(), |text, line| text + "  " + line.trim_end() + "\n")
}

fn survives(survives: Option<Survive>) -> &'static str {
    match survives {
        Some(Survive::Cluster) => "survives the loss of any one cluster",
        Some(Survive::Zone) => "survives the loss of any one zone, but not of every cluster (QuorumAtRisk)",
        Some(Survive::Member) => {
            "survives the loss of any one member, but not of every cluster or zone (QuorumAtRisk)"
        }
        None => "has no fault tolerance",
    }
}
