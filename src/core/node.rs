//! What a site does for its local members: one action at a time, from the record, the member list and the reports of
//! the supervisors. Level-triggered: after a crash between two actions the state is simply read again.

use smol_str::{SmolStr, format_smolstr};

use crate::federation::flags;
use crate::federation::layout::Layout;
use crate::federation::member::{
    DirFacts, EtcdOptions, Grant, GrantKind, Incarnation, IncarnationState, Mark, MemberReport, Process,
};
use crate::federation::observed::{ListedMember, MemberList, Seeded, SlotOffer, Status};
use crate::federation::spec::Spec;
use crate::id::{ClusterId, Digest, FederationKey, IncarnationId, MemberId, PeerUrl, SiteName, Slot, Term};
use crate::intent::record::Record;
use crate::reason::Code;
use crate::returned;
use crate::timing::{self, Timing};

/// One action for a member of the local site.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LocalAction {
    /// Persist a new incarnation for this slot (a fresh uuid from the caller), then offer it.
    Plan(Slot),
    /// Persist that the incarnation is listed with this id.
    Bind(IncarnationId, MemberId, ClusterId),
    /// Persist a new state of an incarnation.
    Mark(IncarnationId, IncarnationState),
    /// Persist that a lost incarnation has its directory again.
    Revive(IncarnationId),
    /// Make certificates and start a supervisor for this slot, or adopt the running one.
    Supervise(Slot),
    /// Give this grant to the supervisor of its slot; then persist `granted`.
    Grant(Box<Grant>),
    /// Persist that the cluster is bootstrapped, and the seed's ids with its incarnation.
    Seeded(IncarnationId, Seeded),
    /// Stop etcd and move the data directory to the archive; the reason is the first part of the folder's name.
    Archive(IncarnationId, &'static str),
    /// Stop etcd permanently, and leave its data directory where it is.
    Fence(Slot, IncarnationId),
    /// Persist that nothing is left of an incarnation that has ended.
    Archived(IncarnationId),
    /// Stop the supervisor of a slot that is not needed and holds nothing, or whose federation is deleted.
    Retire(Slot),
}

/// What is known about the local site.
#[derive(Debug, Clone, Copy)]
pub struct Local<'a> {
    /// The local site.
    pub me: &'a SiteName,
    /// The federation.
    pub federation: &'a FederationKey,
    /// The durable record.
    pub record: &'a Record,
    /// Layout of the effective spec.
    pub layout: &'a Layout,
    /// The effective spec.
    pub spec: &'a Spec,
    /// The newest linearizable list that an agent published, with its term; none without a leader.
    pub list: Option<(&'a MemberList, Term)>,
    /// The digest of the member list that all alive voters return themselves; none if they differ.
    pub settled: Option<Digest>,
    /// All votes are there: the seed may start.
    pub may_seed: bool,
    /// The directories of ended incarnations are not archived yet (rule I26).
    pub keeps_directories: bool,
    /// Slots whose supervisors have to report the data in their archives, for a recovery.
    pub surviving: &'a [Slot],
    /// Reports of the running supervisors, by slot.
    pub reports: &'a [MemberReport],
    /// The incarnations that may go on although they were found lost; see [`crate::returned`].
    pub returned: &'a [IncarnationId],
    /// Peer URLs of the local slots, from the site's configuration.
    pub urls: &'a [(Slot, PeerUrl)],
}

/// etcd's `--name`: slot name + 8 hex digits of the incarnation, globally unique.
pub fn etcd_name(federation: &FederationKey, slot: &Slot, incarnation: IncarnationId) -> SmolStr {
    format_smolstr!("{}-{}", slot.name(&federation.name), incarnation.short())
}

/// The incarnation that fills a slot now: the newest one that is neither removed nor lost.
pub fn current<'a>(record: &'a Record, slot: &Slot) -> Option<&'a Incarnation> {
    let ended = |i: &Incarnation| matches!(i.state, IncarnationState::Removed | IncarnationState::Lost);
    record.incarnations.iter().rev().find(|i| i.slot == *slot && !ended(i))
}

/// The slots to fill here: none once the site is removed from the federation, whatever the local spec says.
fn local_slots<'a>(
    record: &'a Record,
    layout: &'a Layout,
    me: &'a SiteName,
) -> impl Iterator<Item = &'a Slot> {
    let part = record.retired.is_none();
    layout.slots.iter().filter(move |slot| part && slot.site == *me)
}

/// The next action for the local members, if any.
pub fn next(l: Local<'_>) -> Option<LocalAction> {
    if l.record.deleted {
        // Nothing is archived, marked or planned: a federation that is declared again continues from this state.
        return l.reports.first().map(|report| LocalAction::Retire(report.slot.clone()));
    }
    let local_slots = || local_slots(l.record, l.layout, l.me);
    for incarnation in &l.record.incarnations {
        if let Some(action) = observe(l, incarnation) {
            return Some(action);
        }
    }
    for slot in local_slots() {
        let report = l.reports.iter().find(|r| r.slot == *slot);
        if report.is_none() {
            return Some(LocalAction::Supervise(slot.clone()));
        }
        if let Some(id) = report.and_then(|report| outlived(l.record, report)) {
            return Some(LocalAction::Archive(id, "lost"));
        }
        match current(l.record, slot) {
            None => return Some(LocalAction::Plan(slot.clone())),
            Some(incarnation) => {
                let Some((_, url)) = l.urls.iter().find(|(s, _)| s == slot) else {
                    continue;
                };
                if let Some(action) = advance(l, incarnation, url, report) {
                    return Some(action);
                }
            }
        }
    }
    if let Some(slot) = l.surviving.iter().find(|slot| l.reports.iter().all(|report| report.slot != **slot)) {
        return Some(LocalAction::Supervise(slot.clone()));
    }
    // Supervisors of slots that are no longer needed are stopped once no member is left there.
    for report in l.reports {
        let wanted = local_slots().chain(l.surviving).any(|slot| *slot == report.slot);
        let left =
            |i: &Incarnation| i.slot == report.slot && i.state > IncarnationState::Planned && !i.archived;
        if !wanted && !l.record.incarnations.iter().any(left) {
            return Some(LocalAction::Retire(report.slot.clone()));
        }
    }
    // Members of slots that are no longer needed but still listed keep running until they are removed. Removed and lost
    // ones are stopped and archived, also after a restart of this agent.
    l.record
        .incarnations
        .iter()
        .filter(|i| i.state > IncarnationState::Planned && !i.archived)
        .find(|i| !l.reports.iter().any(|r| r.slot == i.slot))
        .map(|i| LocalAction::Supervise(i.slot.clone()))
}

/// What happened to an incarnation: removed, lost, or to be archived.
fn observe(l: Local<'_>, i: &Incarnation) -> Option<LocalAction> {
    let report = l.reports.iter().find(|r| r.slot == i.slot);
    let here = report.and_then(|r| r.incarnation.as_ref()).is_some_and(|there| there.id == i.id);
    match i.state {
        IncarnationState::Removed if here && l.keeps_directories => {
            let may_run = report.is_some_and(|r| r.process != Process::Fenced);
            may_run.then(|| LocalAction::Fence(i.slot.clone(), i.id))
        }
        IncarnationState::Removed if here => Some(LocalAction::Archive(i.id, "removed")),
        IncarnationState::Lost if l.returned.contains(&i.id) && may_return(l, i) => {
            Some(LocalAction::Revive(i.id))
        }
        IncarnationState::Lost if here => {
            // Without a leader nothing replaces the member, and its own directory may still come.
            let unread = report.is_some_and(|r| r.process == Process::Unknown && r.dir.is_none());
            let waits = may_return(l, i) && (l.list.is_none() || unread);
            (!waits).then_some(LocalAction::Archive(i.id, "lost"))
        }
        IncarnationState::Removed | IncarnationState::Lost => {
            (report.is_some() && !i.archived).then_some(LocalAction::Archived(i.id))
        }
        IncarnationState::Planned => None,
        IncarnationState::Added
        | IncarnationState::Started
        | IncarnationState::Voter
        | IncarnationState::Removing => {
            if removed(l, i) {
                return Some(LocalAction::Mark(i.id, IncarnationState::Removed));
            }
            // A missing high-water mark does not prove a loss: it may still arrive.
            let refused = report.is_some_and(|r| match &r.process {
                Process::Quarantined(reason) => reason.code == Code::DataLost,
                Process::Fenced => true,
                Process::Unknown
                | Process::AwaitingGrant
                | Process::Starting
                | Process::Running
                | Process::Exited
                | Process::Stopped => false,
            });
            if refused && i.state.may_have_run() && l.returned.contains(&i.id) {
                let (_, url) = l.urls.iter().find(|(slot, _)| *slot == i.slot)?;
                return grant(l, i, url, GrantKind::Resume).map(|g| LocalAction::Grant(Box::new(g)));
            }
            if refused && i.state >= IncarnationState::Started {
                return Some(LocalAction::Mark(i.id, IncarnationState::Lost));
            }
            if volume_gone(l, i, report) {
                return Some(LocalAction::Mark(i.id, IncarnationState::Lost));
            }
            let voter =
                i.member.zip(l.list).is_some_and(|(id, (list, _))| list.get(id).is_some_and(|m| !m.learner));
            (i.state == IncarnationState::Started && voter)
                .then_some(LocalAction::Mark(i.id, IncarnationState::Voter))
        }
    }
}

/// A refused directory from before a restore, which the record does not know because the site was installed again. It
/// would block its slot forever.
fn outlived(record: &Record, report: &MemberReport) -> Option<IncarnationId> {
    let there =
        report.incarnation.as_ref().filter(|there| record.incarnations.iter().all(|i| i.id != there.id))?;
    (there.epoch < record.seeded?.epoch && matches!(report.process, Process::Quarantined(_)))
        .then_some(there.id)
}

/// Whether a lost incarnation would resume with its own directory.
fn may_return(l: Local<'_>, i: &Incarnation) -> bool {
    let replaced = current(l.record, &i.slot).is_some_and(|next| next.state > IncarnationState::Planned);
    i.granted && !replaced && !returned::rests_on_loss(l.record, i) && !removed(l, i)
}

/// The volume is lost together with the files beside the data directory (rule I5). This includes slots that are no
/// longer needed: their member is still listed, and only this attestation lets it be removed.
fn volume_gone(l: Local<'_>, i: &Incarnation, report: Option<&MemberReport>) -> bool {
    let started = matches!(i.state, IncarnationState::Started | IncarnationState::Voter);
    let not_bootstrapped = i.seed && l.record.seeded.is_none();
    let bare = |r: &MemberReport| {
        r.process == Process::AwaitingGrant
            && r.incarnation.is_none()
            && matches!(r.dir, None | Some(DirFacts::Empty))
    };
    started && ran(i, report) && !not_bootstrapped && report.is_some_and(bare)
}

/// Proof that the incarnation was started, so that an empty directory means lost data. The flag `granted` alone is not
/// enough: the reply to a grant may get lost while the supervisor continues on its own.
fn ran(i: &Incarnation, report: Option<&MemberReport>) -> bool {
    let started = |there: &Incarnation| there.id == i.id && there.state >= IncarnationState::Started;
    i.granted
        || i.state == IncarnationState::Voter
        || i.mark != Mark::default()
        || report.and_then(|r| r.incarnation.as_ref()).is_some_and(started)
}

/// Whether the status of a local member contradicts a notice that it was removed: it follows a leader. A learner holds no
/// elections, so one that is cut off reports its last leader forever; its word counts only if that leader is reachable.
pub fn contradicts_removal(status: &Status, reachable: impl Fn(MemberId) -> bool) -> bool {
    status.leader.is_some_and(|leader| !status.learner || reachable(leader))
}

/// Whether its member id was removed: a resolution says so, or a linearizable list that is newer than its addition does
/// not contain it. Newer means a later term than that of its mark or, once it was seen as a voter, the same term.
fn removed(l: Local<'_>, i: &Incarnation) -> bool {
    let Some(id) = i.member else { return false };
    if l.record.removed.contains(&id) {
        return true;
    }
    // A list that is not newer than the incarnation's mark proves nothing: it may be from before the addition. That a
    // member is a voter was read in an earlier list of this leader, or of a previous one.
    l.list.is_some_and(|(list, term)| {
        let younger = match i.state {
            IncarnationState::Planned | IncarnationState::Added => false,
            IncarnationState::Started => term > i.mark.term,
            IncarnationState::Voter
            | IncarnationState::Removing
            | IncarnationState::Removed
            | IncarnationState::Lost => term >= i.mark.term,
        };
        list.get(id).is_none() && younger
    })
}

fn advance(
    l: Local<'_>,
    i: &Incarnation,
    url: &PeerUrl,
    report: Option<&MemberReport>,
) -> Option<LocalAction> {
    let awaiting = report.is_some_and(|r| r.process == Process::AwaitingGrant);
    match i.state {
        IncarnationState::Planned if l.may_seed && i.seed => {
            Some(LocalAction::Mark(i.id, IncarnationState::Started))
        }
        IncarnationState::Planned => {
            let (list, _) = l.list?;
            let listed = list.by_url(url)?;
            let known = l.record.incarnations.iter().any(|other| other.member == Some(listed.id));
            let cluster = l.record.seeded?.cluster;
            let fresh = listed.learner && !known && !l.record.removed.contains(&listed.id);
            fresh.then_some(LocalAction::Bind(i.id, listed.id, cluster))
        }
        IncarnationState::Added => {
            let (list, _) = l.list?;
            // Every reachable voter must know the new id, or etcd exits with "member count is unequal".
            (l.settled == Some(list.digest())).then_some(LocalAction::Mark(i.id, IncarnationState::Started))
        }
        IncarnationState::Started | IncarnationState::Voter => {
            if let Some(seeded) = bootstrapped(l, i, report) {
                return Some(LocalAction::Seeded(i.id, seeded));
            }
            let empty = report.is_some_and(|r| matches!(r.dir, None | Some(DirFacts::Empty)));
            let not_bootstrapped = i.seed && l.record.seeded.is_none();
            match (awaiting, empty) {
                (false, _) => None,
                // The supervisor has a data directory, but lost its grant or its mark.
                (true, false) => grant(l, i, url, GrantKind::Resume).map(|g| LocalAction::Grant(Box::new(g))),
                // The volume is lost together with the files beside the data directory (rule I5).
                (true, true) if ran(i, report) && !not_bootstrapped => {
                    Some(LocalAction::Mark(i.id, IncarnationState::Lost))
                }
                (true, true) => {
                    let kind = if not_bootstrapped { GrantKind::Seed } else { GrantKind::Join };
                    grant(l, i, url, kind).map(|g| LocalAction::Grant(Box::new(g)))
                }
            }
        }
        IncarnationState::Removing | IncarnationState::Removed | IncarnationState::Lost => None,
    }
}

/// The seed runs and its supervisor knows its ids: the cluster is bootstrapped.
fn bootstrapped(l: Local<'_>, i: &Incarnation, report: Option<&MemberReport>) -> Option<Seeded> {
    let there = report.filter(|r| r.process == Process::Running)?.incarnation.as_ref()?;
    let fresh = i.seed && l.record.seeded.is_none() && there.id == i.id;
    let (cluster, member) = there.cluster.zip(there.member)?;
    fresh.then_some(Seeded { epoch: i.epoch, cluster, member })
}

/// The grant of an incarnation that is recorded as `Started`.
pub fn grant(l: Local<'_>, i: &Incarnation, url: &PeerUrl, kind: GrantKind) -> Option<Grant> {
    let name = etcd_name(l.federation, &i.slot, i.id);
    let initial_cluster = match kind {
        GrantKind::Seed => vec![(name.clone(), url.clone())],
        GrantKind::Resume => Vec::new(), // etcd ignores it if there is a log
        GrantKind::Join => {
            let (list, _) = l.list?;
            // etcd compares the URLs, and only the local name. External members may share a name or have none.
            let external = |m: &ListedMember| m.peer_url.slot(&l.federation.name).is_none();
            let named = |m: &ListedMember| match m {
                own if Some(own.id) == i.member => name.clone(),
                other if external(other) => format_smolstr!("external-{}", other.id),
                other => other.name.clone(),
            };
            list.iter().map(|m| (named(m), m.peer_url.clone())).collect()
        }
    };
    Some(Grant {
        federation: l.federation.clone(),
        uid: l.record.uid?,
        epoch: l.record.epoch,
        slot: i.slot.clone(),
        incarnation: i.id,
        kind,
        cluster: i.cluster,
        member: i.member,
        name,
        peer_url: url.clone(),
        initial_cluster,
        mark: i.mark,
        settings: options(l.spec, l.record.timing()),
        restore: None,
    })
}

/// The options that every etcd starts with: from the spec, and from the timing that was activated with it.
pub fn options(spec: &Spec, timing: Option<Timing>) -> EtcdOptions {
    let default = EtcdOptions::default();
    let (heartbeat_ms, election_ms) = timing::timers(spec, timing);
    EtcdOptions {
        version: spec.version.as_deref().map_or(default.version, Into::into),
        heartbeat_ms,
        election_ms,
        quota_bytes: spec.etcd.as_ref().and_then(|e| e.quota_bytes).unwrap_or(default.quota_bytes),
        flags: spec.etcd.as_ref().map_or_default(flags::of),
        ..default
    }
}

/// Slots that are ready to be filled: planned, with a waiting supervisor, and with nothing left of the previous member.
pub fn offers(
    record: &Record,
    layout: &Layout,
    me: &SiteName,
    reports: &[MemberReport],
    urls: &[(Slot, PeerUrl)],
) -> Vec<SlotOffer> {
    local_slots(record, layout, me)
        .filter_map(|slot| {
            let incarnation =
                current(record, slot).filter(|i| i.state == IncarnationState::Planned && !i.seed)?;
            let waiting = reports.iter().any(|r| r.slot == *slot && r.process == Process::AwaitingGrant);
            let (_, url) = urls.iter().find(|(s, _)| s == slot)?;
            waiting.then(|| SlotOffer {
                slot: slot.clone(),
                peer_url: url.clone(),
                incarnation: incarnation.id,
            })
        })
        .collect()
}

/// A new incarnation for a slot.
pub fn planned(record: &Record, slot: &Slot, id: IncarnationId, seed: bool) -> Incarnation {
    Incarnation {
        slot: slot.clone(),
        id,
        state: IncarnationState::Planned,
        epoch: record.epoch,
        cluster: None,
        member: None,
        mark: Mark::default(),
        seed,
        granted: false,
        archived: false,
    }
}

/// The record with one incarnation changed.
#[must_use]
pub fn with(record: &Record, id: IncarnationId, change: impl FnOnce(&mut Incarnation)) -> Record {
    let mut next = record.clone();
    if let Some(incarnation) = next.incarnations.iter_mut().find(|i| i.id == id) {
        change(incarnation);
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::layout::default_zone;
    use crate::federation::member::OutsideMark;
    use crate::id::{Epoch, Index, Uid};
    use crate::identity::{self, Evidence, Start};

    #[test]
    fn a_learner_that_is_cut_off_cannot_deny_its_removal() {
        let status = |learner, leader: Option<u64>| Status {
            member: MemberId(2),
            leader: leader.map(MemberId),
            learner,
            ready: true,
            ..Status::default()
        };
        for (learner, leader, reachable, denies) in [
            (false, Some(1), false, true),
            (false, None, true, false),
            (true, Some(1), true, true),
            (true, Some(1), false, false),
        ] {
            assert_eq!(
                contradicts_removal(&status(learner, leader), |id| reachable && id == MemberId(1)),
                denies
            );
        }
    }

    fn site(n: &str) -> SiteName {
        SiteName::new(n).unwrap()
    }
    fn slot(n: &str) -> Slot {
        Slot { site: site(n), ordinal: 0, zone: default_zone() }
    }
    fn url(s: &Slot) -> PeerUrl {
        PeerUrl(format!("https://main-{0}-{1}.{0}.quorate.test:2380", s.site, s.ordinal).into())
    }
    fn spec(names: &[&str]) -> Spec {
        let c: Vec<_> = names.iter().map(|n| serde_json::json!({"name": n})).collect();
        serde_json::from_value(serde_json::json!({"clusters": c})).unwrap()
    }
    fn key() -> FederationKey {
        serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap()
    }
    fn report(
        s: &Slot,
        process: Process,
        incarnation: Option<Incarnation>,
        dir: Option<DirFacts>,
    ) -> MemberReport {
        MemberReport {
            slot: s.clone(),
            incarnation,
            dir,
            process,
            pid: None,
            options: None,
            starts: 0,
            volume: None,
            last_words: None,
            archived: vec![],
            left: None,
            blocked: None,
            asks: false,
            granted: None,
            health: None,
        }
    }
    fn list(ids: &[(u64, &str, bool)]) -> MemberList {
        MemberList::new(
            ids.iter()
                .map(|(id, s, l)| ListedMember {
                    id: MemberId(*id),
                    name: "n".into(),
                    peer_url: url(&slot(s)),
                    learner: *l,
                })
                .collect(),
        )
    }
    fn record(i: Option<Incarnation>) -> Record {
        let mut r = Record::new(key());
        r.uid = Some(Uid(7));
        r.epoch = Epoch(1);
        r.seeded = Some(Seeded { epoch: Epoch(1), cluster: ClusterId(0xc), member: MemberId(1) });
        r.incarnations.extend(i);
        r
    }
    fn incarnation(state: IncarnationState, member: u64, mark: Mark, granted: bool) -> Incarnation {
        Incarnation {
            slot: slot("west"),
            id: IncarnationId(5),
            state,
            epoch: Epoch(1),
            cluster: Some(ClusterId(0xc)),
            member: Some(MemberId(member)),
            mark,
            seed: false,
            granted,
            archived: false,
        }
    }
    fn run(
        record: &Record,
        names: &[&str],
        l: Option<(&MemberList, Term)>,
        reports: &[MemberReport],
    ) -> Option<LocalAction> {
        let spec = spec(names);
        let layout = spec.layout().unwrap();
        let urls = vec![(slot("west"), url(&slot("west")))];
        next(Local {
            me: &site("west"),
            federation: &key(),
            record,
            layout: &layout,
            spec: &spec,
            list: l,
            settled: l.map(|(l, _)| l.digest()),
            may_seed: false,
            keeps_directories: false,
            surviving: &[],
            reports,
            returned: &[],
            urls: &urls,
        })
    }

    /// A voter whose grant was never recorded as delivered, and whose whole volume is lost, is lost too (rule I5).
    #[test]
    fn a_voter_is_never_joined_again_under_its_id() {
        let mark = Mark { term: Term(5), index: Index(500) };
        let i = incarnation(IncarnationState::Voter, 2, mark, false);
        let l = list(&[(1, "east", false), (2, "west", false), (3, "north", false)]);
        let reports = [report(&slot("west"), Process::AwaitingGrant, None, Some(DirFacts::Empty))];
        let action = run(&record(Some(i.clone())), &["east", "north", "west"], Some((&l, Term(5))), &reports);
        assert_eq!(action, Some(LocalAction::Mark(i.id, IncarnationState::Lost)));
        // Even with a grant the guard refuses the start: the marks prove that it ran.
        let spec = spec(&["east", "north", "west"]);
        let (layout, urls) = (spec.layout().unwrap(), vec![(slot("west"), url(&slot("west")))]);
        let record = record(Some(i.clone()));
        let (me, federation) = (site("west"), key());
        let local = Local {
            me: &me,
            federation: &federation,
            record: &record,
            layout: &layout,
            spec: &spec,
            list: Some((&l, Term(5))),
            settled: None,
            may_seed: false,
            keeps_directories: false,
            surviving: &[],
            reports: &reports,
            returned: &[],
            urls: &urls,
        };
        let grant = &super::grant(local, &i, &url(&slot("west")), GrantKind::Join).unwrap();
        let outside = OutsideMark { incarnation: i.id, state: IncarnationState::Added, mark };
        let written =
            Incarnation { state: IncarnationState::Added, mark: Mark::default(), granted: true, ..i };
        let start = identity::decide(Evidence {
            incarnation: Some(&written),
            outside: Some(&outside),
            dir: &DirFacts::Empty,
            grant: Some(grant),
            seen: Mark::default(),
            fenced: false,
        });
        assert_ne!(start, Start::Join, "same id, empty dir, kind {:?} mark {:?}", grant.kind, grant.mark);
    }

    /// Deleted everywhere: the supervisors are stopped, whatever else is due. Declared again, they are started, and no
    /// new incarnation is planned.
    #[test]
    fn what_is_deleted_is_stopped_and_goes_on_where_it_was() {
        let names = ["east", "north", "west"];
        let l = list(&[(1, "east", false), (2, "west", false), (3, "north", false)]);
        let i = incarnation(IncarnationState::Voter, 2, Mark::default(), true);
        let running = [report(&slot("west"), Process::Running, Some(i.clone()), None)];
        let mut record = record(Some(i));
        record.deleted = true;
        let stop = Some(LocalAction::Retire(slot("west")));
        assert_eq!(run(&record, &names, Some((&l, Term(5))), &running), stop);
        record.removed.insert(MemberId(2));
        assert_eq!(run(&record, &names, Some((&l, Term(5))), &running), stop, "nothing is archived now");
        record.removed.clear();
        assert_eq!(run(&record, &names, None, &[]), None);
        record.deleted = false;
        assert_eq!(run(&record, &names, None, &[]), Some(LocalAction::Supervise(slot("west"))));
        assert_eq!(run(&record, &names, None, &running), None);
    }

    /// An administrator removed it while it was down, and the term has not changed since.
    #[test]
    fn a_voter_that_no_list_names_is_removed_and_a_learner_only_by_a_later_term() {
        let l = list(&[(1, "east", false), (3, "north", false)]);
        let removed = |state, term| {
            let i = incarnation(state, 2, Mark { term: Term(5), index: Index(500) }, true);
            let report = report(&slot("west"), Process::Exited, Some(i.clone()), None);
            let names = ["east", "north", "west"];
            let action = run(&record(Some(i.clone())), &names, Some((&l, Term(term))), &[report]);
            action == Some(LocalAction::Mark(i.id, IncarnationState::Removed))
        };
        let (voter, learner) = (IncarnationState::Voter, IncarnationState::Started);
        assert_eq!([4, 5, 6].map(|term| removed(voter, term)), [false, true, true]);
        assert_eq!([4, 5, 6].map(|term| removed(learner, term)), [false, false, true]);
    }

    /// Removed or lost in a slot that is no longer needed: stopped and archived also after a restart of the agent.
    #[test]
    fn what_ended_in_an_unwanted_slot_is_stopped_after_a_restart() {
        for state in [IncarnationState::Removed, IncarnationState::Lost] {
            let i = incarnation(state, 2, Mark::default(), true);
            let l = list(&[(1, "east", false), (3, "north", false)]);
            let action = run(&record(Some(i)), &["east", "north", "south"], Some((&l, Term(5))), &[]);
            assert!(action.is_some(), "{state:?}: nobody stops or archives it");
        }
    }
}
