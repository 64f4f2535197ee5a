//! Named stories as text (`testdata/*.txt`): a view in a few words, a command, `----`, and the expected answer.
//! `UPDATE_SCENARIOS=1 cargo test -p quorate-core scenario` writes the answers; the diff is reviewed.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use crate::federation::change::Change::{Promote, Remove};
use crate::federation::layout::default_zone;
use crate::federation::member::{EtcdOptions, IncarnationState, Process};
use crate::federation::observed::{
    AgedObservation, Alarm, AlarmKind, DataCheck, LeaderClaim, Link, ListedMember, LocalMember, MemberList,
    PeerLink, Seeded, SiteObservation, SlotOffer, Status, Version,
};
use crate::federation::spec::{AdoptMode, Override};
use crate::federation::view::{
    Desired, LearnerTrack, Liveness, Maintenance, MemberView, SiteView, Space, Update, View,
};
use crate::id::{
    ClusterId, Digest, Epoch, Generation, IncarnationId, Index, MemberId, PeerUrl, Revision, SiteName, Slot,
    Term, Uid, ZoneName,
};
use crate::intent::{IntentKind, LastChange, Operation, OperationKind};
use crate::membership::step::{Decision, Step, StepKind};
use crate::membership::{check, placement, plan};
use crate::reason::{Code, Rule};

const OURS: ClusterId = ClusterId(0xc);
const TERM: Term = Term(3);
const COMMIT: Index = Index(5_000);

/// One member of a story.
#[derive(Debug, Clone)]
struct Actor {
    id: MemberId,
    slot: Slot,
    learner: bool,
    liveness: Liveness,
    lag: u64,
    proven: bool,
    equal: Option<bool>,
    alarm: Option<AlarmKind>,
    minor: u16,
}

/// The facts of a story.
#[derive(Debug, Clone)]
pub(crate) struct Story {
    actors: Vec<Actor>,
    leader: MemberId,
    desired_slots: Vec<Slot>,
    offers: Vec<Slot>,
    silent: Vec<SiteName>,
    drifted: Vec<SiteName>,
    paused: Vec<SiteName>,
    since_change_ms: u64,
    leader_changes: u32,
    single: bool,
    lost: Vec<MemberId>,
    exception: Option<Override>,
    backup: Option<(u64, Option<u64>)>,
    pending: Option<Vec<SiteName>>,
    /// The last change was a removal that belonged to a replacement.
    removed: bool,
    /// The last change was the promotion of this member, to scale up.
    promoted: Option<MemberId>,
    /// Timers that would fit better, by their round-trip time in ms.
    retimed: Option<u32>,
    /// The effective options, if they are not those that all run with.
    desired_options: Option<EtcdOptions>,
    /// Members that run with the effective options already.
    restarted: Vec<MemberId>,
    /// The measurements have been the same for long enough.
    steady: bool,
    /// Round-trip times between sites, ms.
    distances: Vec<(SiteName, SiteName, u32)>,
    /// The site that reports on external members, by the effective spec.
    adopts: Option<SiteName>,
    /// The same by the pending one.
    pending_adopts: Option<SiteName>,
    adopt_mode: AdoptMode,
    /// Sites of another etcd cluster of the same federation: its epoch, its id, and whether it serves.
    others: Vec<(SiteName, Epoch, ClusterId, bool)>,
    /// The facts for a run of the executor.
    run: Vec<String>,
}

pub(crate) fn slot(text: &str) -> Slot {
    let (place, ordinal) =
        text.rsplit_once('-').filter(|(_, n)| n.parse::<u32>().is_ok()).unwrap_or((text, "0"));
    let (site, zone) = place.split_once('/').unwrap_or((place, ""));
    let zone = if zone.is_empty() { default_zone() } else { ZoneName::new(zone).unwrap() };
    Slot { site: SiteName::new(site).unwrap(), zone, ordinal: ordinal.parse().unwrap() }
}

pub(crate) fn url(slot: &Slot) -> PeerUrl {
    if slot.is_external() {
        return PeerUrl(format!("https://10.0.0.{}:2380", slot.ordinal % 256).into());
    }
    PeerUrl(format!("https://main-{0}-{1}.{0}.quorate.test:2380", slot.site, slot.ordinal).into())
}

impl Story {
    /// Reads the facts; see the files in `testdata`.
    pub(crate) fn read(text: &str) -> Self {
        let mut story = Self {
            actors: Vec::new(),
            leader: MemberId(1),
            desired_slots: Vec::new(),
            offers: Vec::new(),
            silent: Vec::new(),
            drifted: Vec::new(),
            paused: Vec::new(),
            since_change_ms: 60_001,
            leader_changes: 0,
            single: false,
            lost: Vec::new(),
            exception: None,
            backup: None,
            pending: None,
            removed: false,
            promoted: None,
            retimed: None,
            desired_options: None,
            restarted: Vec::new(),
            steady: false,
            distances: Vec::new(),
            adopts: None,
            pending_adopts: None,
            adopt_mode: AdoptMode::default(),
            others: Vec::new(),
            run: Vec::new(),
        };
        for line in text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#')) {
            let mut words = line.split_whitespace();
            let verb = words.next().unwrap();
            let rest: Vec<&str> = words.collect();
            story.fact(verb, &rest);
        }
        story
    }

    fn fact(&mut self, verb: &str, rest: &[&str]) {
        let sites = || rest.iter().map(|s| SiteName::new(s).unwrap()).collect::<Vec<_>>();
        match verb {
            "wish" => self.desired_slots = rest.iter().map(|s| slot(s)).collect(),
            "member" => self.actors.push(Self::actor(rest, &mut self.leader)),
            "offer" => self.offers = rest.iter().map(|s| slot(s)).collect(),
            "silent" => self.silent = sites(),
            "drift" => self.drifted = sites(),
            "paused" => self.paused = sites(),
            "changed" => self.since_change_ms = rest[0].parse().unwrap(),
            "elections" => self.leader_changes = rest[0].parse().unwrap(),
            "single" => self.single = true,
            "lost" => self.lost = rest.iter().map(|id| id.parse().unwrap()).collect(),
            "backup" => {
                self.backup = Some((rest[0].parse().unwrap(), rest.get(1).map(|s| s.parse().unwrap())));
            }
            "removed" => self.removed = true,
            "promoted" => self.promoted = Some(rest[0].parse().unwrap()),
            "pending" => self.pending = Some(sites()),
            "steady" => self.steady = true,
            "retimed" => self.retimed = Some(rest[0].parse().unwrap()),
            "election" => {
                let election_ms = rest[0].parse().unwrap();
                self.desired_options = Some(EtcdOptions { election_ms, ..EtcdOptions::default() });
            }
            "restarted" => self.restarted = rest.iter().map(|id| id.parse().unwrap()).collect(),
            "distance" => {
                let site = |i: usize| SiteName::new(rest[i]).unwrap();
                self.distances.push((site(0), site(1), rest[2].parse().unwrap()));
            }
            "adopts" => self.adopts = sites().pop(),
            "adopt-mode" => self.adopt_mode = serde_json::from_value(rest[0].into()).unwrap(),
            "pending-adopts" => self.pending_adopts = sites().pop(),
            "other" => {
                let (epoch, cluster) = (Epoch(rest[1].parse().unwrap()), rest[2].parse().unwrap());
                let site = SiteName::new(rest[0]).unwrap();
                self.others.push((site, epoch, cluster, rest.get(3) == Some(&"serves")));
            }
            "override" => {
                let rule = Rule::ALL.into_iter().find(|r| r.to_string() == rest[0]).unwrap();
                self.exception = Some(Override { rule, operation: rest[1].to_owned(), by: "ann".to_owned() });
            }
            "intent" | "open" | "sent" | "applied" | "void" | "rebuilt" | "odd" => {
                self.run.push(format!("{verb} {}", rest.join(" ")));
            }
            other => panic!("unknown fact {other:?}"),
        }
    }

    fn actor(rest: &[&str], leader: &mut MemberId) -> Actor {
        let id: MemberId = rest[0].parse().unwrap();
        let mut actor = Actor {
            id,
            slot: slot(rest[1]),
            learner: false,
            liveness: Liveness::Alive,
            lag: 0,
            proven: true,
            equal: Some(true),
            alarm: None,
            minor: 6,
        };
        for word in &rest[2..] {
            match *word {
                "voter" | "alive" => {}
                "learner" => actor.learner = true,
                "leader" => *leader = id,
                "unknown" => actor.liveness = Liveness::Unknown(Code::PeerUnreachable),
                "dead" => actor.liveness = Liveness::DeadAttested,
                "fresh" => actor.proven = false,
                "uncompared" => actor.equal = None,
                "different" => actor.equal = Some(false),
                "alarm" => actor.alarm = Some(AlarmKind::NoSpace),
                "corrupt" => actor.alarm = Some(AlarmKind::Corrupt),
                "old" => actor.minor = 5,
                "foreign" => actor.slot = Slot::external(&actor.slot.site, id),
                lag => {
                    let digits = lag.strip_prefix("lag=").unwrap_or_else(|| panic!("{lag:?}"));
                    actor.lag = digits.parse().unwrap();
                }
            }
        }
        actor
    }

    fn list(&self) -> MemberList {
        MemberList::new(
            self.actors
                .iter()
                .map(|a| ListedMember {
                    id: a.id,
                    name: "named".into(),
                    peer_url: url(&a.slot),
                    learner: a.learner,
                })
                .collect(),
        )
    }

    fn sites(&self) -> BTreeSet<SiteName> {
        let actors = self.actors.iter().map(|a| a.slot.site.clone());
        actors
            .chain(self.desired_slots.iter().map(|s| s.site.clone()))
            .chain(self.silent.iter().cloned())
            .collect()
    }

    fn me(&self) -> SiteName {
        self.actors
            .iter()
            .find(|a| a.id == self.leader)
            .map_or_else(|| slot("east").site, |a| a.slot.site.clone())
    }

    fn age(&self, site: &SiteName) -> u64 {
        if self.silent.contains(site) { 60_000 } else { 500 }
    }

    fn options_of(&self, member: MemberId) -> EtcdOptions {
        let desired_options = self.desired_options.clone().filter(|_| self.restarted.contains(&member));
        desired_options.unwrap_or_default()
    }

    fn distance_ms(&self, a: &SiteName, b: &SiteName) -> u32 {
        let pair = |(x, y, _): &&(SiteName, SiteName, u32)| (x == a && y == b) || (x == b && y == a);
        self.distances.iter().find(pair).map_or(0, |(_, _, ms)| *ms)
    }

    fn observation(&self, site: &SiteName) -> SiteObservation {
        let mut o = SiteObservation::empty(site.clone());
        let list = self.list();
        o.spec = Some(Digest([u8::from(self.drifted.contains(site)); 32]));
        o.paused = self.paused.contains(site);
        o.backup_age_s = self.backup.and_then(|(_, age)| age);
        if let Some(member) = self.promoted {
            let operation = Operation { kind: OperationKind::ScaleUp, source: None, new: Some(member) };
            let kind = IntentKind::Change(Promote { member });
            Arc::make_mut(&mut o.record).changed = Some(Arc::new(LastChange { kind, operation }));
        }
        if self.removed {
            let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
            let kind = IntentKind::Change(Remove { member: MemberId(99), learner: false });
            Arc::make_mut(&mut o.record).changed = Some(Arc::new(LastChange { kind, operation }));
        }
        o.peers = self
            .sites()
            .into_iter()
            .map(|to| {
                let rtt_us = self.distance_ms(site, &to) * 1_000 + 100;
                PeerLink { rtt_us, least_us: rtt_us, site: to }
            })
            .collect();
        for actor in &self.actors {
            let rtt_us = self.distance_ms(site, &actor.slot.site) * 1_000 + 100;
            o.links.push(Link {
                member: actor.id,
                misses: 0,
                good_ms: 10_000,
                rtt_us,
                least_us: rtt_us,
                stale: false,
                refuses_new: false,
                unreliable: None,
            });
            if actor.slot.site != *site {
                continue;
            }
            let dead = actor.liveness == Liveness::DeadAttested;
            o.members.push(LocalMember {
                slot: actor.slot.clone(),
                incarnation: IncarnationId(u128::from(actor.id.0)),
                state: if dead { IncarnationState::Lost } else { IncarnationState::Voter },
                member: Some(actor.id),
                peer_url: url(&actor.slot),
                process: Process::Running,
                options: actor.liveness.alive().then(|| self.options_of(actor.id)),
                moves_to: None,
                restart: false,
                admitted: false,
                volume: None,
                status: actor.liveness.alive().then(|| self.status(actor, &list)),
                certificates_good: true,
                health: None,
                stuck: false,
            });
            if actor.id == self.leader {
                o.leader = Some(LeaderClaim {
                    member: actor.id,
                    term: TERM,
                    commit: COMMIT,
                    list: list.clone(),
                    checks: self.checks(),
                });
            }
        }
        let other = self.others.iter().find(|(name, ..)| name == site);
        let (epoch, cluster) = other.map_or((Epoch(2), OURS), |(_, epoch, cluster, _)| (*epoch, *cluster));
        let record = Arc::make_mut(&mut o.record);
        (record.uid, record.epoch) = (Some(Uid(7)), epoch);
        record.seeded = Some(Seeded { epoch, cluster, member: MemberId(1) });
        if other.is_some_and(|(.., serves)| *serves) {
            let (member, checks) = (MemberId(77), Vec::new());
            o.leader = Some(LeaderClaim { member, term: TERM, commit: COMMIT, list: list.clone(), checks });
        }
        let offers = self.offers.iter().filter(|s| s.site == *site);
        o.offers = offers
            .map(|s| SlotOffer { slot: s.clone(), peer_url: url(s), incarnation: IncarnationId(99) })
            .collect();
        o
    }

    fn status(&self, actor: &Actor, list: &MemberList) -> Status {
        Status {
            cluster: OURS,
            member: actor.id,
            leader: Some(self.leader),
            term: TERM,
            index: COMMIT,
            applied: Index(COMMIT.0 - actor.lag),
            revision: Revision(7),
            db_size: 20_480,
            version: Version { major: 3, minor: actor.minor, patch: 16 },
            learner: actor.learner,
            alarm: self.actors.iter().any(|a| a.alarm.is_some()),
            alarms: self.alarms(),
            list: Some(list.digest()),
            ready: true,
            ..Status::default()
        }
    }

    fn alarms(&self) -> Vec<Alarm> {
        self.actors.iter().filter_map(|a| Some(Alarm { member: a.id, kind: a.alarm? })).collect()
    }

    fn checks(&self) -> Vec<DataCheck> {
        let check = |a: &Actor| {
            Some(DataCheck {
                member: a.id,
                revision: Revision(7),
                equal: a.equal?,
                as_voter: !a.learner,
                was_equal: false,
                other: (a.equal == Some(false)).then_some(7),
            })
        };
        self.actors.iter().filter_map(check).collect()
    }

    /// The view of the leader's agent.
    pub(crate) fn view(&self) -> View {
        let list = self.list();
        let digest = list.digest();
        let members = self.actors.iter().map(|a| MemberView {
            id: a.id,
            peer_url: url(&a.slot),
            slot: Some(a.slot.clone()),
            learner: a.learner,
            named: true,
            liveness: if self.lost.contains(&a.id) { Liveness::DeadDeclared } else { a.liveness },
            lag: a.liveness.alive().then_some(a.lag),
            list: a.liveness.alive().then_some(digest),
            reports_learner: a.liveness.alive().then_some(a.learner),
            ready: a.liveness.alive(),
            downgrading: false,
            storage: None,
            version: a.liveness.alive().then_some(Version { major: 3, minor: a.minor, patch: 16 }),
            certificates_good: true,
            incarnation: None,
            linked_ms: if a.liveness.alive() { 10_000 } else { 0 },
            options: a.liveness.alive().then(|| self.options_of(a.id)),
            moves_to: None,
            restart: false,
            admitted: false,
            tiebreaker: false,
            space: Space::default(),
        });
        let members: Vec<MemberView> = members.collect();
        let learner = self.actors.iter().find(|a| a.learner).map(|a| LearnerTrack {
            member: a.id,
            good_samples: if a.proven { 3 } else { 1 },
            good_ms: if a.proven { 3_000 } else { 0 },
            stalled_ms: 0,
        });
        View {
            me: self.me(),
            sites: self
                .sites()
                .into_iter()
                .map(|name| SiteView {
                    age_ms: Some(self.age(&name)),
                    observation: Some(Arc::new(self.observation(&name))),
                    name,
                })
                .collect(),
            list: Some(list),
            own_leads: true,
            leader: Some(self.leader),
            witness: None,
            history: crate::federation::leaders::LeaderHistory::default(),
            slow: Vec::new(),
            term: TERM,
            commit: COMMIT,
            members,
            learner,
            checks: self.checks(),
            alarms: self.alarms(),
            open: None,
            since_change_ms: self.since_change_ms,
            settle_ms: 5_000,
            leader_changes: self.leader_changes,
            freed: Vec::new(),
            removed: Arc::default(),
            backing_off: Vec::new(),
        }
    }

    /// The desired state.
    pub(crate) fn desired(&self) -> Desired {
        let desired = Desired {
            generation: Generation(1),
            slots: match self.adopt_mode {
                AdoptMode::Replace => self.desired_slots.clone(),
                mode => crate::adopt::desired(mode, &self.desired_slots, Some(&self.view())),
            },
            allow_single_voter: self.single,
            lost_members: self.lost.clone(),
            exception: self.exception.clone(),
            max_backup_age_s: self.backup.map(|(limit, _)| limit),
            backup_every_s: None,
            pending: self.pending.clone().map(|sites| crate::federation::view::Pending {
                digest: Digest([0; 32]),
                slots: sites.iter().map(|site| slot(site.as_str())).collect(),
                sites,
                allow_single_voter: false,
                lost_sites: Vec::new(),
                tiebreakers: Vec::new(),
                unpromoted: None,
                timing: None,
                adopts: self.pending_adopts.clone(),
                other_cluster: false,
            }),
            retimed: self.retimed.map(|ms| crate::federation::view::Pending {
                digest: Digest([0; 32]),
                sites: self.desired_slots.iter().map(|slot| slot.site.clone()).collect(),
                slots: self.desired_slots.clone(),
                allow_single_voter: self.single,
                lost_sites: Vec::new(),
                tiebreakers: Vec::new(),
                unpromoted: None,
                timing: Some(crate::timing::Timing::from_rtt_us(ms * 1_000)),
                adopts: self.adopts.clone(),
                other_cluster: false,
            }),
            adopts: self.adopts.clone(),
            adopt_mode: self.adopt_mode,
            tiebreakers: Vec::new(),
            standby: None,
            promoted: None,
            url_changes: Vec::new(),
            leader: None,
            leader_cause: None,
            deadline_ms: 7_000,
            options: self.desired_options.clone().unwrap_or_default(),
            restarting: None,
            update: Update::default(),
            maintenance: Maintenance::default(),
        };
        let best =
            self.steady.then(|| placement::better(&self.view(), &desired, &[]).first().copied()).flatten();
        Desired { leader: best.map(|one| one.to), leader_cause: best.map(|one| one.cause), ..desired }
    }

    /// The raw observations that the independent check reads.
    pub(crate) fn raw(&self) -> Vec<(SiteName, AgedObservation)> {
        let reachable = |name: SiteName| {
            let received =
                AgedObservation { observation: Arc::new(self.observation(&name)), age_ms: self.age(&name) };
            (name, received)
        };
        self.sites().into_iter().map(reachable).collect()
    }

    /// The verdict of the independent check on a step.
    pub(crate) fn check(&self, kind: &StepKind) -> Result<(), check::Violation> {
        check::verify(&self.raw(), &self.me(), &self.desired(), kind, false)
    }
}

fn line(step: &Step) -> String {
    format!(
        "{:<34} {} -> {}   {}",
        step.kind.to_string().replace(".quorate.test:2380", ""),
        step.before,
        step.after,
        step.operation
    )
}

fn answer(story: &Story, command: &str) -> String {
    let (view, desired) = (story.view(), story.desired());
    let mut out = String::new();
    match command {
        "next" => match plan::next(&view, &desired) {
            Decision::Step(step) => {
                let checked = check::verify(&story.raw(), &story.me(), &desired, &step.kind, step.overridden);
                writeln!(out, "{}", line(&step)).unwrap();
                if let Err(violation) = checked {
                    writeln!(out, "CHECK REFUSES: {violation}").unwrap();
                }
            }
            Decision::Wait(reason) => writeln!(out, "wait: {reason}").unwrap(),
            Decision::Refuse(reason) => writeln!(out, "refuse: {reason}").unwrap(),
            Decision::Done => writeln!(out, "done").unwrap(),
        },
        "plan" => {
            let (steps, end) = plan::plan(&view, &desired);
            for planned in steps {
                for wait in &planned.waits {
                    writeln!(out, "wait: {wait}").unwrap();
                }
                writeln!(out, "{}", line(&planned.step)).unwrap();
                for remark in &planned.remarks {
                    writeln!(out, "    {remark}").unwrap();
                }
            }
            match end.reason() {
                Some(reason) => writeln!(out, "then: {reason}").unwrap(),
                None => writeln!(out, "then: done").unwrap(),
            }
        }
        run if let Some(times) = run.strip_prefix("run") => {
            return crate::executor::tests::run(story, &story.run, times.trim().parse().unwrap_or(1));
        }
        other => panic!("unknown command {other:?}"),
    }
    out
}

#[test]
fn stories_end_as_written() {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata");
    let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 8, "stories are missing in {dir}");
    let update = std::env::var_os("UPDATE_SCENARIOS").is_some();
    let mut failures = String::new();
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        let mut written = String::new();
        for block in text.split("\n\n").map(str::trim).filter(|b| !b.is_empty()) {
            let facts = block.split("\n----").next().unwrap().trim();
            if facts.lines().all(|l| l.starts_with('#')) {
                writeln!(written, "{facts}\n").unwrap();
                continue;
            }
            let (facts, command) = facts.rsplit_once('\n').unwrap();
            let result = answer(&Story::read(facts), command.trim());
            writeln!(written, "{facts}\n{command}\n----\n{result}").unwrap();
        }
        if update {
            std::fs::write(&file, &written).unwrap();
        } else if written.trim() != text.trim() {
            writeln!(failures, "{}:\n{written}", file.display()).unwrap();
        }
    }
    assert!(failures.is_empty(), "answers differ; run with UPDATE_SCENARIOS=1 and review:\n{failures}");
}
