//! Help for each reason: what quorate does automatically, which commands show more, which runbook applies.
//!
//! `quorate explain` and `docs/reference/reasons.md` are generated from this and from the list in [`super::Code`]. The
//! matches name every code, so that a new one cannot be without help.

use super::Code;

/// What a reason is about: which commands show more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Topic {
    /// A member and its data.
    Member,
    /// Agents and the links between sites.
    Mesh,
    /// The file and who holds it.
    Spec,
    /// The plan and what it waits for.
    Plan,
    /// Quorum and fault tolerance.
    Quorum,
}

impl Code {
    /// What quorate does automatically while this holds.
    #[expect(clippy::too_many_lines, reason = "one arm for each reason")]
    pub const fn meanwhile(self) -> &'static str {
        match self {
            Self::IntentUnresolved => {
                "the executor asks every agent for its record, reads the member list again, and resolves the pending \
                 intent; nothing else is planned before that"
            }
            Self::LearnerPresent => {
                "it monitors the learner: promotes it when it is ready, and removes it after five minutes without progress"
            }
            Self::NewQuorumNotAlive | Self::RemovalWhileDegraded => {
                "the members stay unchanged, and etcd accepts writes while a majority is alive; the step follows when \
                 enough members are back"
            }
            Self::LostMemberUnconfirmed => {
                "the member stays listed, and its agent keeps restarting it; however long it is unreachable, it is not removed"
            }
            Self::SingleVoterNotAllowed => "the voters stay unchanged",
            Self::DomainBound => "the members stay where they are",
            Self::DataLost => {
                "etcd is not started on that directory, and the loss is attested; with a quorum the directory is moved to \
                 the archive folder and a new member joins the same slot; until then the member resumes if its own \
                 directory returns"
            }
            Self::HighWaterMissing => {
                "the supervisor asks its agent for the mark, and starts etcd if the directory is at least as recent"
            }
            Self::AwaitingGrant => {
                "the agent sends the grant: to the seed after the ballot, to all others once they are listed as learners"
            }
            Self::UrlTooFresh | Self::TooSoon => "it waits for the remaining time, then takes the step",
            Self::IdRemoved => {
                "that id is neither started nor promoted; its directory is archived, and the slot gets a new incarnation"
            }
            Self::WaitingForClusters => {
                "it keeps asking; no etcd is started before every declared site has voted, because an unreachable site may \
                 have an older one"
            }
            Self::SpecMismatch => "nothing is started; the files are read again every second",
            Self::BallotConflict => "nothing is started and nothing is changed",
            Self::VoteRefused => "the vote is refused, nothing is started, and existing data stay untouched",
            Self::NotExecutor => "the other site's agent takes the step; the status here shows its decision",
            Self::ExecutorUnavailable => {
                "etcd accepts writes, and another site makes the backups; after a minute a voter whose agent answers takes \
                 over the leadership, if its agent reaches the client port of the leader"
            }
            Self::NotAcknowledged => {
                "nothing is sent; the same intent is proposed again under a higher number"
            }
            Self::FenceFailed | Self::StepTooSlow => {
                "nothing is sent; term and member list are read again, and the step is planned again"
            }
            Self::NoRecord => {
                "this agent acknowledges no proposals, and rebuilds its record when enough other agents have answered; its \
                 members keep running"
            }
            Self::LearnerNotAlive | Self::LearnerLagging | Self::LearnerUnreachable => {
                "the learner stays a learner and does not count for the quorum; it is promoted when it is ready, and \
                 removed after five minutes without progress"
            }
            Self::LearnerDataUnproven => {
                "the HashKV of learner and leader are compared at one revision; a learner that differs is removed"
            }
            Self::LearnerTooOld => "the learner stays a learner",
            Self::CertificateExpiring => {
                "certificates are renewed after two thirds of their validity; the learner is promoted after that"
            }
            Self::LeaderInTheWay => {
                "leadership is moved to the alive voter that is most up to date, then the step is taken"
            }
            Self::NoTransferee => "leadership stays where it is until a follower has caught up",
            Self::QuorumLost => {
                "members are restarted on their own directories; no member is added or removed, and no directory is deleted"
            }
            Self::EvenStateUnprepared => {
                "the number of voters stays odd until the step that makes it odd again is possible"
            }
            Self::AlarmActive | Self::MixedVersions | Self::MaintenanceRunning => {
                "no membership changes until it is over; members that stop are restarted"
            }
            Self::LeaderUnstable => {
                "no membership changes until there were fewer leader changes in the last five minutes"
            }
            Self::SpecDrift => "only membership changes wait; all members keep running",
            Self::MatrixStale => {
                "every agent probes every member once a second; the step is taken when all reports are recent"
            }
            Self::OutcomeUnknown => {
                "it waits for one request timeout, reads the member list, and takes the same step again if it did not happen"
            }
            Self::EtcdRefused => "the step is planned again",
            Self::OtherStepPending => "the pending step is completed first",
            Self::NotSettled => "the next step waits until every alive voter returns the new member list",
            Self::DataUnproven => {
                "the HashKV of every alive voter is compared with the leader's; the next step waits for that"
            }
            Self::PromotionNotSettled => {
                "no other change until the new voter reports that it is a voter and ready"
            }
            Self::UpdateOfLearner => "the learner is removed, and added again with the new URL",
            Self::UpdateUnproven | Self::UpdateWhileDegraded => {
                "the old URL stays in use; the new one is probed repeatedly"
            }
            Self::BackupTooOld => "a backup is made first",
            Self::NoBackup => "nothing: rule I17 does not apply, and the status shows it",
            Self::BackupFailed => {
                "existing backups stay; the next one continues from the last revision that was backed up"
            }
            Self::BackupNotCopied => "the copy is retried; the other sites keep theirs",
            Self::BackupDamaged => {
                "the site counts only the files before that one, and gets a good copy if there is one"
            }
            Self::BackupUnverified => "that copy does not count, and older backups are not pruned",
            Self::BackupDiverged => "etcd keeps serving; its backups are neither continued nor pruned",
            Self::BackupKeyMissing => "backups go on, and are checked by their checksums",
            Self::SourceUnusable => "no member is stopped or started, and each site tries again",
            Self::BackupAuditing => "the step follows when the files have been checked",
            Self::BackupsExist => {
                "no etcd is started, and the backups stay; a disk that is mounted is noticed"
            }
            Self::StoreUnreadable => "the store is tried again for 45 seconds",
            Self::RestoreUsed
            | Self::StillQuorate
            | Self::MembersSurvive
            | Self::BackupMissing
            | Self::NothingSurvives
            | Self::SurvivorLeftOut
            | Self::RestoreOther => {
                "nothing is stopped and nothing is restored; the conditions are checked continuously"
            }
            Self::RestoreRunning => "etcd starts when that is done, and the other members join it",
            Self::RestoreUnfinished => "no etcd is started for this federation",
            Self::BackupNewer | Self::RestoreTooLarge | Self::NoRoomToRestore | Self::RestoreRequested => {
                "no member is stopped or started for the restore"
            }
            Self::RestoreInterrupted => "it starts no stopped member again, and deletes no data",
            Self::RestoreMissed => "this site takes no part in the restored etcd",
            Self::Stale | Self::IntentConflict => {
                "the message is rejected; the executor reads all records and numbers again"
            }
            Self::EpochConflict => {
                "no membership changes on either side, and nothing is archived: both clusters keep serving"
            }
            Self::WrongEpoch => "the message is rejected; the site in the older epoch catches up",
            Self::SlotNotReady => "the member is added as soon as that agent offers the slot",
            Self::DivergentData => {
                "a promoted member whose data were never found equal is removed again; otherwise no membership changes, and \
                 nothing is deleted"
            }
            Self::NonTransitivePartition => {
                "a link counts as working only if both ends report so; nothing is removed"
            }
            Self::VotersOnOneNode => "nothing: no running member is moved unless necessary",
            Self::QuorumAtRisk => "nothing: the file defines the layout, and quorate never changes it",
            Self::Retired => "its member is stopped once it is removed; the volume and the record stay",
            Self::ActivationPending => "the old spec stays effective until enough sites hold the new one",
            Self::PeerUnreachable => {
                "it keeps dialling; etcd accepts writes, only steps that need that site wait"
            }
            Self::NoPeer => {
                "nothing is sent there, and no bootstrap happens without it; the other sites keep running"
            }
            Self::MeasuringDistance => {
                "the agents measure the round-trip times; after ten seconds the bootstrap continues with etcd's default timers"
            }
            Self::BirthsUnderway => {
                "the others are bootstrapped first; one that makes no progress for two minutes lets the next one start"
            }
            Self::TooFar => "its learner stays a learner and does not count for the quorum",
            Self::RestartRunning => {
                "no other operation starts for up to half a minute, and no other voter restarts before this one is back"
            }
            Self::TokenUnsure => "the restart waits; a membership step does not",
            Self::NoSlack => "the member keeps its old settings, which are compatible with the new ones",
            Self::StepsFirst => "the restart is requested again every few seconds",
            Self::RestartPending => {
                "members are restarted one at a time, each some seconds after the previous one is back: a longer election \
                 timeout on all members first, then the heartbeat, shorter ones in reverse order; leadership is moved away \
                 before the leader is restarted"
            }
            Self::HealthUnproven | Self::Soaking | Self::StorageVersionPending | Self::VersionUnchecked => {
                "no other member changes its version; the change goes on by itself afterwards"
            }
            Self::UpdatePaused
            | Self::VersionUnsafe
            | Self::V2Data
            | Self::MemberRowsDiffer
            | Self::UpgradeSkipsMinor
            | Self::UpgradeOfSingleVoter
            | Self::SupervisorOutdated
            | Self::DowngradeNotAllowed => {
                "the members keep their versions, and new ones get the minor of the oldest voter"
            }
            Self::HibernationBackup => "etcd keeps serving, and a backup is made",
            Self::Hibernating | Self::Hibernated => {
                "nothing is changed or deleted; other planned work waits until the members run again"
            }
            Self::OutsideWindow => {
                "drains, membership changes and a full database do not wait; all other restarts do"
            }
            Self::RolloutWaits | Self::RolloutHalted => {
                "the members keep their version and settings; drains, repairs and membership changes do not wait"
            }
            Self::DefragmentationPending => {
                "the member is restarted, and etcd rewrites its database before it serves again"
            }
            Self::NoRoomToDefragment => "that member keeps running as it is; the others are defragmented",
            Self::DatabaseFull => "the NOSPACE alarm stays: etcd accepts reads and deletions",
            Self::QuotaTooLarge | Self::QuotaTooSmall => "running members keep their quota",
            Self::PeerRootsUnread => {
                "no learner is added at the new site; etcd reads peer roots only at its start, so members are restarted one at a \
                 time, the leader last and after leadership was moved away, and then the learner is added"
            }
            Self::RootsUnread => {
                "a rotation stays in its phase, in which all certificates are trusted; a member that does not admit its \
                 own agent is restarted once a majority has accepted the roots of its site"
            }
            Self::RootsUndelivered | Self::RootsUnknown | Self::ApplicationsUnconfirmed => {
                "the rotation stays in its phase, in which all certificates are trusted; nothing else waits for it"
            }
            Self::UnscopedIssuer
            | Self::RootsUnconstrained
            | Self::UnscopedCertificates
            | Self::IsolationUnknown => "etcd serves as usual, and no change waits for this",
            Self::StoreForbidden => "no backup there is read or written; the sites keep their own copies",
            Self::SlowFailover => "nothing: the timers depend on the distance of the sites",
            Self::NameTaken => "nothing is bootstrapped, and the existing federation keeps running",
            Self::VolumesWithoutRecord => {
                "no etcd is started on these volumes or beside them, and nothing is moved or deleted"
            }
            Self::SpecAbsent | Self::SpecDeleted => {
                "members keep serving; membership changes wait until the sites agree again"
            }
            Self::Paused => {
                "members keep serving, and a step in progress is completed; no member is added, promoted, removed or \
                 replaced, and no new spec is activated; planned restarts and node drains continue"
            }
            Self::DeletionWaits => "the members keep serving, and the agent keeps asking the other sites",
            Self::Deleted => {
                "etcd is stopped, record and data stay; once the file is back, etcd starts on the same data"
            }
            Self::PeerDNSUnresolved => {
                "the start is delayed for up to a minute, and the name is resolved again every few seconds; then etcd is \
                 started anyway, since that member may be permanently lost"
            }
            Self::PortInUse | Self::EtcdMissing | Self::EtcdTooOld | Self::EtcdOtherVersion => {
                "the start is retried every few seconds; data and record stay unchanged, and other federations of this \
                 agent keep running"
            }
            Self::StateNotWritable | Self::DiskFull | Self::HostFault => {
                "nothing is acknowledged or started whose state could not be written first; the write is retried every few \
                 seconds, and other federations of this agent keep running where possible"
            }
            Self::OrphanFailed | Self::DeletionPending => {
                "the finalizer keeps the FederatedEtcd, and no member is stopped; edits of the object have no effect"
            }
            Self::ObjectNotApplied => {
                "members that run keep running, and the other objects are kept as desired"
            }
            Self::SpecRejected => "the last valid spec stays effective, and its members keep running",
            Self::NamespaceTerminating => {
                "the members of the other sites keep running and keep this one listed; once namespace and FederatedEtcd are \
                 back, the agent creates all objects again and replaces the member by one with a new id"
            }
            Self::AdoptUnreachable
            | Self::AdoptOtherCluster
            | Self::AdoptNoLeader
            | Self::AdoptNameClash
            | Self::AdoptPeerUrl
            | Self::AdoptLearner
            | Self::AdoptEndpointMissing => {
                "the external etcd is checked every second and not changed; the site in spec.adopt.cluster adopts it once it \
                 matches the spec"
            }
            Self::AdoptCertificateMissing => {
                "the site requests the certificates again every second; it gets no learner before it has them"
            }
            Self::AdoptPeerUnreachable => {
                "the external peer ports are probed repeatedly; no learner is added at that site before all of them answer"
            }
            Self::AdoptMemberRuns => "the member stays listed; all other rules permit its removal now",
            Self::AdoptUnfinished => {
                "the spec with spec.adopt stays effective, and the external members are removed as it says"
            }
            Self::AsWished => "it keeps monitoring",
            Self::Starting => {
                "it waits until etcd answers and follows the leader; a process that exits is restarted"
            }
            Self::RestoreOutdated => {
                "no member is started; the data of the earlier members stay in their archives"
            }
            Self::RestartPausesWrites => "the voters keep running, and the new site gets no member",
            Self::RootsDiffer | Self::SiteUntrusted => {
                "that agent is refused, and its members count as unknown"
            }
            Self::EtcdExits => {
                "it starts etcd again every ten seconds, after a change also with the options that last served"
            }
            Self::OptionsRejected => {
                "the member runs with the options that last served, and no other one gets those of the spec"
            }
            Self::MemberUnresponsive | Self::MemberStalled => {
                "the member stays listed, and does not count as alive until it works again"
            }
            Self::MemberSlow => "leadership moves away from it, and applications are led to other members",
            Self::MemberStuck => {
                "it is restarted if it regards itself as the leader, or if a majority is stuck although the links work"
            }
            Self::EtcdRestarts => "it starts etcd again after each exit",
            Self::LinkUnreliable | Self::HostLimit | Self::BackupCostly => "everything goes on as before",
            Self::OnlyTiebreakers => {
                "it keeps the roles of the effective spec, and activates no other roles that would leave applications without a voter"
            }
            Self::StandbyBehind | Self::StandbyUnfit => {
                "the etcd serves as before, and the standby keeps being supplied"
            }
            Self::OldSiteWrites | Self::PromotionLapsed => {
                "nothing is started until a person requests the promotion again"
            }
            Self::OldSiteUnconfirmed => "the new etcd serves, and the old site is told at the first contact",
            Self::Superseded => "the last writes of the local members are saved, and their data are kept",
            Self::PromotionDropped => {
                "the voters stay at the promoted site, and the effective spec does not change"
            }
            Self::DuplicateAgent => "the later agent is refused, and starts no member",
            Self::MemberLost => "it removes the member once a new one can take its place",
            Self::JoinBackoff => "it fills other slots first",
            Self::PlanRejected => "the step is not taken; a metric counts it, and the step is planned again",
        }
    }

    /// The page in `docs/runbooks` without its ending, if there is one.
    pub const fn runbook(self) -> Option<&'static str> {
        match self {
            Self::BallotConflict | Self::VoteRefused => Some("ballot-conflict"),
            Self::NoRecord => Some("no-record"),
            Self::BackupsExist | Self::RestoreUsed | Self::StoreUnreadable | Self::BackupDiverged => {
                Some("earlier-backups")
            }
            Self::AlarmActive => Some("alarm"),
            Self::StandbyBehind
            | Self::StandbyUnfit
            | Self::OldSiteWrites
            | Self::OldSiteUnconfirmed
            | Self::Superseded
            | Self::PromotionLapsed
            | Self::PromotionDropped => Some("standby"),
            Self::PromotionNotSettled => Some("promotion"),
            Self::QuorumLost
            | Self::EpochConflict
            | Self::StillQuorate
            | Self::MembersSurvive
            | Self::BackupMissing
            | Self::NothingSurvives
            | Self::SurvivorLeftOut
            | Self::RestoreOther
            | Self::RestoreRunning
            | Self::BackupNewer
            | Self::RestoreTooLarge
            | Self::NoRoomToRestore
            | Self::RestoreRequested
            | Self::RestoreInterrupted
            | Self::RestoreMissed
            | Self::RestoreOutdated
            | Self::RestoreUnfinished => Some("quorum-lost"),
            Self::QuorumAtRisk | Self::VotersOnOneNode => Some("no-margin"),
            Self::DivergentData | Self::LearnerDataUnproven => Some("divergent-data"),
            _ => None,
        }
    }

    #[expect(clippy::too_many_lines, reason = "one line for each reason")]
    const fn topic(self) -> Topic {
        match self {
            Self::DataLost
            | Self::EtcdExits
            | Self::OptionsRejected
            | Self::MemberUnresponsive
            | Self::MemberStalled
            | Self::MemberSlow
            | Self::MemberStuck
            | Self::EtcdRestarts
            | Self::HostLimit
            | Self::BackupCostly
            | Self::MemberLost
            | Self::HighWaterMissing
            | Self::AwaitingGrant
            | Self::IdRemoved
            | Self::LearnerPresent
            | Self::LearnerNotAlive
            | Self::LearnerLagging
            | Self::LearnerDataUnproven
            | Self::LearnerTooOld
            | Self::AlarmActive
            | Self::MixedVersions
            | Self::MaintenanceRunning
            | Self::NotSettled
            | Self::DataUnproven
            | Self::PromotionNotSettled
            | Self::DivergentData
            | Self::BackupTooOld
            | Self::NoBackup
            | Self::BackupFailed
            | Self::BackupNotCopied
            | Self::BackupDamaged
            | Self::BackupUnverified
            | Self::BackupKeyMissing
            | Self::BackupDiverged
            | Self::BackupAuditing
            | Self::Starting
            | Self::PortInUse
            | Self::EtcdMissing
            | Self::EtcdTooOld
            | Self::EtcdOtherVersion
            | Self::StateNotWritable
            | Self::DiskFull
            | Self::HostFault
            | Self::NoTransferee
            | Self::LeaderInTheWay
            | Self::RestartRunning
            | Self::RestartPending
            | Self::HealthUnproven
            | Self::VersionUnchecked
            | Self::SupervisorOutdated
            | Self::VersionUnsafe
            | Self::V2Data
            | Self::MemberRowsDiffer
            | Self::StorageVersionPending
            | Self::DefragmentationPending
            | Self::NoRoomToDefragment
            | Self::DatabaseFull
            | Self::QuotaTooLarge
            | Self::QuotaTooSmall
            | Self::RootsUndelivered
            | Self::RootsUnread
            | Self::RootsUnknown
            | Self::ApplicationsUnconfirmed
            | Self::RootsUnconstrained
            | Self::PeerRootsUnread => Topic::Member,
            Self::UnscopedIssuer
            | Self::UnscopedCertificates
            | Self::IsolationUnknown
            | Self::StoreForbidden
            | Self::WaitingForClusters
            | Self::BallotConflict
            | Self::VoteRefused
            | Self::NotExecutor
            | Self::ExecutorUnavailable
            | Self::NotAcknowledged
            | Self::NoRecord
            | Self::LearnerUnreachable
            | Self::PeerDNSUnresolved
            | Self::CertificateExpiring
            | Self::LeaderUnstable
            | Self::MatrixStale
            | Self::UpdateUnproven
            | Self::UpdateWhileDegraded
            | Self::Stale
            | Self::WrongEpoch
            | Self::EpochConflict
            | Self::IntentConflict
            | Self::SlotNotReady
            | Self::NonTransitivePartition
            | Self::LinkUnreliable
            | Self::DuplicateAgent
            | Self::PeerUnreachable
            | Self::NoPeer
            | Self::MeasuringDistance
            | Self::TooFar
            | Self::AdoptCertificateMissing
            | Self::AdoptPeerUnreachable
            | Self::SlowFailover
            | Self::RootsDiffer
            | Self::StandbyBehind
            | Self::StandbyUnfit
            | Self::OldSiteWrites
            | Self::OldSiteUnconfirmed
            | Self::SiteUntrusted => Topic::Mesh,
            Self::SpecMismatch
            | Self::SpecDrift
            | Self::SpecAbsent
            | Self::SpecDeleted
            | Self::DeletionWaits
            | Self::NamespaceTerminating
            | Self::SpecRejected
            | Self::OrphanFailed
            | Self::DeletionPending
            | Self::ObjectNotApplied
            | Self::Paused
            | Self::Deleted
            | Self::NameTaken
            | Self::VolumesWithoutRecord
            | Self::ActivationPending
            | Self::AdoptUnreachable
            | Self::AdoptOtherCluster
            | Self::AdoptNoLeader
            | Self::AdoptNameClash
            | Self::AdoptPeerUrl
            | Self::AdoptLearner
            | Self::AdoptEndpointMissing
            | Self::AdoptMemberRuns
            | Self::AdoptUnfinished
            | Self::BackupsExist
            | Self::RestoreUsed
            | Self::SourceUnusable
            | Self::StoreUnreadable
            | Self::OnlyTiebreakers
            | Self::Superseded
            | Self::PromotionLapsed
            | Self::PromotionDropped
            | Self::Retired => Topic::Spec,
            Self::IntentUnresolved
            | Self::UrlTooFresh
            | Self::TooSoon
            | Self::FenceFailed
            | Self::StepTooSlow
            | Self::EtcdRefused
            | Self::Soaking
            | Self::OutsideWindow
            | Self::RolloutWaits
            | Self::RolloutHalted
            | Self::HibernationBackup
            | Self::Hibernating
            | Self::Hibernated
            | Self::UpdatePaused
            | Self::UpgradeSkipsMinor
            | Self::UpgradeOfSingleVoter
            | Self::DowngradeNotAllowed
            | Self::OutcomeUnknown
            | Self::OtherStepPending
            | Self::UpdateOfLearner
            | Self::TokenUnsure
            | Self::StepsFirst
            | Self::BirthsUnderway
            | Self::EvenStateUnprepared
            | Self::SingleVoterNotAllowed
            | Self::AsWished
            | Self::JoinBackoff
            | Self::RestartPausesWrites
            | Self::PlanRejected => Topic::Plan,
            Self::NewQuorumNotAlive
            | Self::RemovalWhileDegraded
            | Self::LostMemberUnconfirmed
            | Self::DomainBound
            | Self::NoSlack
            | Self::QuorumLost
            | Self::StillQuorate
            | Self::MembersSurvive
            | Self::BackupMissing
            | Self::NothingSurvives
            | Self::SurvivorLeftOut
            | Self::RestoreOther
            | Self::RestoreRunning
            | Self::BackupNewer
            | Self::RestoreTooLarge
            | Self::NoRoomToRestore
            | Self::RestoreRequested
            | Self::RestoreInterrupted
            | Self::RestoreMissed
            | Self::RestoreOutdated
            | Self::RestoreUnfinished
            | Self::QuorumAtRisk
            | Self::VotersOnOneNode => Topic::Quorum,
        }
    }

    /// Commands that show more, each with what it shows.
    pub const fn diagnostic_commands(self) -> &'static [(&'static str, &'static str)] {
        match self.topic() {
            Topic::Member => &[
                ("quorate members -o wide", "which member it is, its state and id"),
                ("quorate status", "conditions and the next step"),
                ("quorate doctor", "links, certificates, versions and disks"),
            ],
            Topic::Mesh => &[
                ("quorate doctor", "which sites reach each other, and what blocks the others"),
                ("quorate status -o wide", "which sites are reachable"),
                ("quorate plan", "which step waits for it"),
            ],
            Topic::Spec => &[
                ("quorate status -o wide", "which site holds which digest"),
                ("quorate apply -f FILE --dry-run", "what the file would change, and which sites need it"),
                ("quorate validate FILE", "the digest of a file"),
            ],
            Topic::Plan => &[
                ("quorate plan", "the steps, and what each waits for"),
                ("quorate status -o wide", "the pending intent and the executor"),
            ],
            Topic::Quorum => &[
                ("quorate status", "quorum, fault tolerance and missing members"),
                ("quorate plan", "what is refused, and the lines to paste for an override"),
                ("quorate simulate --lose site=NAME", "the effect of a further loss"),
            ],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_help_and_every_runbook_is_linked() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/runbooks");
        let mut pages: Vec<String> = std::fs::read_dir(folder)
            .unwrap()
            .filter_map(|entry| entry.unwrap().file_name().to_str()?.strip_suffix(".md").map(str::to_owned))
            .collect();
        pages.sort();
        let mut linked: Vec<&str> = Code::ALL.iter().filter_map(|code| code.runbook()).collect();
        linked.sort_unstable();
        linked.dedup();
        assert_eq!(pages, linked);
        for code in Code::ALL {
            assert!(!code.meanwhile().ends_with('.') && code.meanwhile().len() > 10, "{code:?}");
            assert_ne!(code.diagnostic_commands(), []);
        }
    }
}
