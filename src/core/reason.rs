//! Why quorate waits or refuses: one list for conditions, events, metrics, logs, the CLI and the docs.
//!
//! A reason is a small value: a rule, a code, the member and the site, two numbers, and for faults of a host the place.
//! The sentence is rendered on output.

mod help;
mod rule;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::id::{MemberId, SiteName};
pub use rule::Rule;

macro_rules! codes {
    ($($(#[doc = $doc:literal])+ $name:ident, $rule:expr, $text:literal, $remedy:literal;)+) => {
        /// The reason codes; each is a condition reason, an event reason and a metric label.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Code {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Code {
            /// Every code, in the order of the documentation.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The name as it appears in conditions and metrics.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)+ }
            }

            /// The rule behind it, if one is.
            pub const fn rule(self) -> Option<Rule> {
                match self { $(Self::$name => $rule,)+ }
            }

            /// The sentence; `{member}`, `{site}`, `{have}`, `{need}` and `{place}` stand for the details.
            pub const fn template(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }

            /// What the operator can do about it.
            pub const fn remedy(self) -> &'static str {
                match self { $(Self::$name => $remedy,)+ }
            }

            /// What it means, for `quorate explain`.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$name => concat!($($doc, "\n",)+),)+ }
            }

            /// Finds a code by its name, whatever the case.
            pub fn find(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|code| code.name().eq_ignore_ascii_case(name))
            }
        }
    };
}

codes! {
    /// Another membership intent is pending. It is resolved before anything else is planned.
    IntentUnresolved, Some(Rule::I1), "membership change {have} is still pending at site {site}",
        "wait; if the named site is permanently lost, list its members' ids in spec.clusters[].lostMembers";
    /// A learner is already being added; etcd and quorate allow one at a time.
    LearnerPresent, Some(Rule::I1), "learner {member} at site {site} is not a voter yet",
        "wait until it is promoted or removed";
    /// After the change fewer members would be alive than the new quorum needs.
    NewQuorumNotAlive, Some(Rule::I2), "after the change {need} alive voters are needed, {have} are alive",
        "bring the missing members back first";
    /// A healthy voter is not removed while another voter is missing.
    RemovalWhileDegraded, Some(Rule::I3), "voter {member} at site {site} is missing; after the removal only {have} of {need} voters would be alive",
        "repair or replace the missing voter first";
    /// The member is unreachable, which does not prove that it is lost.
    LostMemberUnconfirmed, Some(Rule::I3), "member {member} at site {site} is unreachable; only its own agent or the operator can declare it lost",
        "bring the site back, or install it again under its name; otherwise list the member id in spec.clusters[].lostMembers, and apply that file at every site";
    /// A single voter has no fault tolerance, so scaling down to one needs a flag.
    SingleVoterNotAllowed, Some(Rule::I3), "the spec does not allow scaling down from {have} voters to one",
        "set spec.allowSingleVoter: true if this is intended";
    /// Too many voters would sit in one site or zone.
    DomainBound, Some(Rule::I4), "with this step the loss of site {site} would stop writes ({have} voters too many there)",
        "spread the voters over more sites or zones";
    /// The data directory is empty, outdated or of another member, although this incarnation had started before.
    DataLost, Some(Rule::I5), "the data directory of member {member} at site {site} is missing, damaged or not its own",
        "none needed while etcd has a quorum: the member is replaced; without one, mount the right volume and the member resumes, or run quorate recover";
    /// Only the agent knows how recent the data directory has to be; without its high-water mark etcd is not started.
    HighWaterMissing, Some(Rule::I5), "member at site {site} waits for its agent, which has to confirm that its data directory is not outdated",
        "start the agent of that site";
    /// A member waits for a grant of its agent.
    AwaitingGrant, Some(Rule::I5), "member at site {site} has an empty data directory and waits for its agent's permission to start",
        "wait; if it lasts, start the agents of the other sites";
    /// A peer URL was freed less than 1.1 seconds ago; etcd derives ids from whole seconds.
    UrlTooFresh, Some(Rule::I6), "the peer URL was freed {have} ms ago, {need} ms are needed before it is used again",
        "wait";
    /// The member id was removed and is never used again.
    IdRemoved, Some(Rule::I6), "member id {member} was removed and cannot be used again",
        "none needed: a member with a new id takes its place";
    /// A declared site that must vote has not answered.
    WaitingForClusters, Some(Rule::I7), "waiting for site {site}: every declared site must agree before etcd is bootstrapped",
        "start its agent, apply the same FederatedEtcd there, or name it in spec.bootstrap.skipClusters";
    /// Two sites hold different specs.
    SpecMismatch, Some(Rule::I7), "site {site} holds another spec",
        "apply the same file in every cluster";
    /// etcd's timers depend on the round-trip times between the sites, and some are not measured yet.
    MeasuringDistance, None, "the round-trip time between site {site} and another site is not measured yet",
        "wait: the bootstrap continues after ten seconds at the latest";
    /// Many etcd clusters were requested at once. They are bootstrapped a few at a time.
    BirthsUnderway, None, "{have} other etcds are bootstrapping at this site (limit {need})",
        "none needed: it starts automatically";
    /// A site is bound to another federation uid or voted for something else.
    BallotConflict, Some(Rule::I7), "site {site} belongs to another etcd of this name, or has voted for another bootstrap",
        "nothing was started; apply the file of the earlier etcd everywhere to keep it, or discard it at that site as docs/runbooks/ballot-conflict.md says";
    /// The site has data or records of an earlier etcd and cannot vote for a new one.
    VoteRefused, Some(Rule::I7), "site {site} holds data or a record of an earlier etcd and does not vote for a new one",
        "apply the file of the earlier etcd everywhere to keep it, or discard it at that site as docs/runbooks/ballot-conflict.md says";
    /// A site that the local FederatedEtcd does not name already has a federation of this name, running or stopped. No
    /// second one is bootstrapped: this site waits until it is added to the existing one.
    NameTaken, Some(Rule::I7), "site {site} already has a federation of this name; no second one is bootstrapped",
        "apply the same file at that site too, and this site is added; if you mean another federation, choose another name";
    /// There are member volumes of an earlier etcd, and no site has a record of it. Only the operator can decide whether
    /// they are still needed.
    VolumesWithoutRecord, Some(Rule::I7), "site {site} has member volumes of an earlier etcd of this name and no record of it; no new etcd is bootstrapped over them",
        "to resume it, put its record back (record.json in its state folder, or the Secret <name>-quorate-record) and restart the agent; to restore a backup or to start with an empty etcd, first move the member volumes away and keep them";
    /// This agent's member is not the raft leader, so another agent executes.
    NotExecutor, Some(Rule::I8), "site {site} makes the membership changes, because its member {member} is raft leader",
        "none needed";
    /// The agent beside the raft leader does not answer. etcd accepts writes, but its members cannot be changed.
    ExecutorUnavailable, Some(Rule::I8), "the agent beside raft leader {member} at site {site} does not answer",
        "start that agent, or repair its links; another site makes the backups meanwhile, and takes over the leadership after a minute";
    /// Too few agents acknowledged the intent.
    NotAcknowledged, Some(Rule::I8), "{have} voters' agents acknowledged, {need} are needed; missing: {site}",
        "restore the connection between the agents";
    /// The raft term or the member list changed between decision and call.
    FenceFailed, Some(Rule::I8), "site {site} could not confirm its leadership and the member list before the call (term {have}, expected {need})",
        "none needed: the step is planned again";
    /// The observations on which a step was judged were too old when it was to be sent.
    StepTooSlow, Some(Rule::I8), "site {site} needed more than {need} ms between the check of a step and its call",
        "none needed if it is rare; else look for a slow link between the sites, a slow disk or an agent that is short of CPU";
    /// The durable record of a site is missing or unreadable.
    NoRecord, Some(Rule::I8), "site {site} has no readable record",
        "none needed if the agents of a majority of the voters answer it; quorate status at their sites says why one does not. Else start those agents";
    /// The learner's agent does not report it as alive, or it is unreachable.
    LearnerNotAlive, Some(Rule::I9), "learner {member} at site {site} is not alive",
        "read the log of that member: kubectl logs of its pod, or etcd.log and supervisor.log in <stateDir>/federations/<namespace>.<name>/members/<member>/";
    /// The learner lags behind the leader, or has not been close to it for long enough.
    LearnerLagging, Some(Rule::I9), "learner {member} at site {site}: lag {have} entries, at most {need} on three samples over 3 s",
        "wait; if the lag does not shrink, check bandwidth and disk";
    /// Leader and learner do not reach each other in both directions.
    LearnerUnreachable, Some(Rule::I9), "learner {member} at site {site} and the leader do not reach each other both ways",
        "check firewalls and addresses of the peer ports";
    /// The learner's data differ from the leader's or were not compared yet.
    LearnerDataUnproven, Some(Rule::I9), "learner {member} at site {site}: data not yet proven equal to the leader's",
        "wait; a learner with different data is replaced";
    /// The learner's etcd is older than the cluster version.
    LearnerTooOld, Some(Rule::I9), "learner {member} at site {site} runs an etcd older than the cluster",
        "install the newer etcd at that site";
    /// The learner's certificates expire too soon.
    CertificateExpiring, Some(Rule::I9), "certificates of member {member} at site {site} expire soon",
        "renew them; the agent does so automatically if it has the CA key";
    /// Elections between voters that are so far apart take too long.
    TooFar, None, "the round-trip time from site {site} to another voter is {have} ms; above {need} ms the site can have a learner only",
        "use a nearer site for the voter, or remove the site from spec.clusters";
    /// Leadership must move to another member before this one is removed or restarted.
    LeaderInTheWay, Some(Rule::I10), "member {member} at site {site} is raft leader",
        "none needed: leadership is moved first";
    /// No alive voter is up to date enough to take over leadership.
    NoTransferee, Some(Rule::I10), "no other alive voter is within {need} entries of the leader",
        "wait for the followers to catch up";
    /// etcd has no quorum: there is no linearizable read, and nothing is changed.
    QuorumLost, Some(Rule::I11), "{have} voters are alive, {need} are needed",
        "bring members back, and check the disks and links of those that run; if they are permanently lost, run quorate recover";
    /// The step would make the number of voters even, and the next step, which makes it odd again, is not possible yet.
    EvenStateUnprepared, Some(Rule::I12), "the step after this one is not prepared at site {site}",
        "start the agent of that site";
    /// A NOSPACE or CORRUPT alarm is active.
    AlarmActive, Some(Rule::I13), "etcd refuses writes: member {member} at site {site} has the alarm {place}",
        "NOSPACE: delete keys or raise spec.etcd.quotaBytes, then run quorate space --reclaim; CORRUPT: the member is replaced once all other voters are alive; docs/runbooks/alarm.md has the exceptions";
    /// Alive members run different minors, or a downgrade is enabled.
    MixedVersions, Some(Rule::I13), "members run different minors; {member} at site {site} differs",
        "none needed while spec.version is being changed and all voters are alive; to replace a dead voter meanwhile, add the spec.override that quorate plan prints";
    /// There were two or more unplanned leader changes in five minutes.
    LeaderUnstable, Some(Rule::I13), "{have} unplanned leader changes in five minutes",
        "check disk latency, CPU and round-trip times";
    /// Another operation that forbids membership changes is running.
    MaintenanceRunning, Some(Rule::I13), "a restore or defragmentation runs at site {site}",
        "wait";
    /// Reachable agents hold different specs.
    SpecDrift, Some(Rule::I13), "site {site} holds a spec that differs from the others",
        "apply the same file in every cluster";
    /// The agent cannot use the FederatedEtcd, although the API server has accepted it.
    SpecRejected, None, "site {site} has rejected the FederatedEtcd: {place}",
        "correct it in every cluster; nothing was changed";
    /// The FederatedEtcd is deleted with `quorate.dev/orphan=true`, but still owns objects of its members.
    OrphanFailed, None, "site {site} cannot remove the owner references from the objects of its members: {place}",
        "let the API server accept that change; the agent tries again every few seconds";
    /// The FederatedEtcd is deleted in this cluster, and not yet in all. Kubernetes cannot take that back.
    DeletionPending, None, "the FederatedEtcd is being deleted at site {site}, and no member is stopped until it is deleted in every cluster; to keep the members, run `{place}` here and apply the object again",
        "delete it in the other clusters too, or follow the message";
    /// An object of the federation has not been as desired for ten seconds.
    ObjectNotApplied, None, "site {site} cannot keep an object of this etcd as desired: {place}",
        "repair what the message names; the agent tries again every few seconds";
    /// A site of the effective spec has no FederatedEtcd of this name.
    SpecAbsent, Some(Rule::I13), "site {site} holds no FederatedEtcd of this name",
        "apply the same file there; an empty, missing or unmounted manifest folder is never a deletion";
    /// The FederatedEtcd was deleted in some clusters but not in all. This counts as drift: no member is stopped or replaced.
    SpecDeleted, Some(Rule::I13), "the FederatedEtcd is deleted at site {site} but not everywhere; no member is stopped or replaced",
        "apply it there again, on Kubernetes after annotating it there with quorate.dev/orphan=true; or delete it in every cluster; or remove that site from the spec of the others";
    /// The `FederatedEtcd` of a site has the annotation that pauses it.
    Paused, None, "site {site} has paused the federation: no new operation is started",
        "remove the annotation quorate.dev/pause from the FederatedEtcd of that site";
    /// The FederatedEtcd was deleted here. The members are stopped once it is deleted at every participating site.
    DeletionWaits, Some(Rule::I13), "the deletion waits for site {site}, which is unreachable or has not deleted its FederatedEtcd; no member is stopped or replaced",
        "delete it there too, and if that site has none, apply it there first; or take the deletion back: apply it here again, on Kubernetes after annotating it with quorate.dev/orphan=true; if that site is permanently lost, take the deletion back, replace the site, and delete again";
    /// A site's report about its links is too old.
    MatrixStale, Some(Rule::I13), "the connectivity report of site {site} is incomplete or older than {need} ms",
        "wait, or restart the agent of that site";
    /// The last change was too recent; etcd needs five seconds between changes.
    TooSoon, Some(Rule::I13), "the last change is {have} ms old, {need} are needed",
        "wait";
    /// The outcome of the last call is unknown; only the same step may follow.
    OutcomeUnknown, Some(Rule::I14), "the outcome of the last step is unknown; the member list is read again after {need} ms",
        "wait";
    /// etcd's own checks refused a call, which therefore had no effect.
    EtcdRefused, None, "etcd at site {site} refused the step: {place}",
        "none needed if it passes: etcd wants its members connected for five seconds before a change; else see the log of the leader's etcd";
    /// Another step was requested while the outcome of one is unknown.
    OtherStepPending, Some(Rule::I14), "a different step than the pending one was requested",
        "none needed: the pending step is completed first";
    /// An alive voter has not applied the last change yet.
    NotSettled, Some(Rule::I15), "voter {member} at site {site} has not applied the last change yet",
        "wait";
    /// The data of a voter were not compared with those of the current leader yet.
    DataUnproven, Some(Rule::I15), "voter {member} at site {site}: data not yet compared with the leader's",
        "wait; the comparison takes a second or two once a change is due";
    /// A voter is not ready, or still reports that it is a learner after its promotion.
    PromotionNotSettled, Some(Rule::I15), "member {member} at site {site} is not ready, or still reports that it is a learner",
        "read the log of that member, then delete its pod or end its etcd process, which loses no data";
    /// A learner's URL is never updated.
    UpdateOfLearner, Some(Rule::I16), "member {member} at site {site} is a learner; it is removed and added again instead",
        "none needed";
    /// The new URL is not reachable from every voter.
    UpdateUnproven, Some(Rule::I16), "the new peer URL of member {member} at site {site} is not reachable from every voter yet",
        "check the address, port and certificate";
    /// The peer URL of a voter is to change, and another voter is missing.
    UpdateWhileDegraded, Some(Rule::I16), "the peer URL of another voter does not change while member {member} at site {site} is not alive",
        "bring it back; if it can never run again, list its id in spec.clusters[].lostMembers";
    /// No verified backup is recent enough.
    BackupTooOld, Some(Rule::I17), "no verified backup is younger than {need} s",
        "wait: a backup is being made, and the condition BackupReady names what blocks it; or go on without a backup, with the spec.override that quorate plan prints";
    /// This etcd has no automatic backups; rule I17 does not apply.
    NoBackup, Some(Rule::I17), "there are no automatic backups",
        "for backups, remove spec.backup.localCopies: None; those of an adopted etcd start with its first new voter";
    /// The last backup failed.
    BackupFailed, None, "the last backup failed at site {site}: {place}",
        "repair what the message names; the backup is retried, and earlier backups stay";
    /// A site has no copy of the newest backups.
    BackupNotCopied, None, "site {site} does not hold the newest backups: {place}",
        "check the agent of that site and its disk; missing files are sent as soon as it accepts them";
    /// A file of the newest backup is missing at a site, or does not have its size or checksum.
    BackupDamaged, Some(Rule::I19), "the newest backup at site {site} is not whole: {place}",
        "none needed if it passes: the file is copied again, or a full snapshot follows; find out what has deleted or changed it";
    /// A trial restore of the newest full snapshot has failed.
    BackupUnverified, Some(Rule::I19), "the newest backup has failed its verification at site {site}: {place}",
        "repair what the message names; the verification is repeated, and a new full snapshot is made";
    /// etcd lacks writes that its own backups contain, probably because it was started on old copies of its volumes.
    BackupDiverged, Some(Rule::I19), "etcd does not hold the state of its own backups, as site {site} has found: {place}",
        "decide which data to keep: quorate recover --from snapshot goes back to the backups, --from survivors keeps what etcd has now";
    /// The backups are encrypted, and no reachable site has a private key for them.
    BackupKeyMissing, Some(Rule::I19), "site {site} cannot read the newest backup without the private key of {place}",
        "put that key into the Secret that spec.backup.encryption.identitySecret names, in at least one cluster with a member";
    /// No site can build the data that `spec.bootstrap.from` or `spec.restore` names.
    SourceUnusable, Some(Rule::I20), "site {site} cannot prepare the data for the first member: {place}",
        "repair what the message names, or correct spec.bootstrap.from or spec.restore in every cluster";
    /// A step waits until a site has looked at its backup files.
    BackupAuditing, Some(Rule::I19), "site {site} is checking backup files: {place}",
        "wait; large backups take some minutes";
    /// There are backups of an etcd of this name that was not deleted on purpose. Its disks may only be unmounted.
    BackupsExist, Some(Rule::I20), "no empty etcd is bootstrapped, because site {site} has found backups of an earlier etcd: {place}",
        "to continue the earlier etcd, mount its disks, run quorate recover, or name its backups in spec.bootstrap.from; to start empty, add its uid to spec.bootstrap.abandon in every cluster";
    /// `spec.restore` confirms an epoch that has existed before. The lines are probably left from an earlier recovery.
    RestoreUsed, Some(Rule::I20), "not restored: spec.restore confirms epoch {need}, and site {site} has found backups of epoch {have} in {place}",
        "remove spec.restore from the file to start a new etcd, or run quorate recover to restore these backups";
    /// Before a bootstrap the store is searched for backups of an earlier etcd, and it cannot be read.
    StoreUnreadable, Some(Rule::I20), "site {site} cannot look for earlier backups: {place}",
        "repair the store or its credentials; unless rule I22 forbids the store, the bootstrap goes on without it within a minute, so delete the FederatedEtcd now if that store has backups that you need";
    /// A restore is requested while etcd still has a leader.
    StillQuorate, Some(Rule::I11), "not restored: a member at site {site} is leader, and etcd accepts writes",
        "remove spec.restore from the file; to go back to older data on purpose, run quorate recover --at TIME";
    /// A restore is requested while a majority of the members still has its data.
    MembersSurvive, Some(Rule::I11), "not restored: {have} members have their data, and {need} are a majority",
        "start the members that are down, which loses no data; remove spec.restore from the file";
    /// A restore is requested, and no reachable site holds a backup.
    BackupMissing, Some(Rule::I17), "not restored: no site with a member in the spec holds a backup",
        "start the agent of a site that holds one, and name that site in spec.clusters";
    /// A recovery from surviving members is requested, and no member has data left.
    NothingSurvives, Some(Rule::I11), "not restored: no reachable site has data of a member",
        "start the agents of all sites; if that changes nothing, restore the newest backup: spec.restore.mode Snapshot";
    /// A recovery from surviving members is requested, and the spec assigns no member to the site with the most recent data.
    SurvivorLeftOut, Some(Rule::I11), "not restored: the most recent data are at site {site}, to which the spec assigns no member",
        "name that site in spec.clusters with as many members as before, at least until the restore is complete";
    /// The data directory of the first member is being restored.
    RestoreRunning, None, "etcd does not run at site {site} yet: {place}",
        "wait; a Job that fails or does not start is replaced by a restore in the pod of the member";
    /// etcd does not start on data that a newer minor has written.
    BackupNewer, None, "not restored at site {site}: {place}",
        "set spec.version to that minor in every cluster; for a rollback choose a later state, or remove spec.restore and upgrade first";
    /// The data of a restore would not fit into the quota, even without their history.
    RestoreTooLarge, Some(Rule::I30), "not restored at site {site}: the data have {have} bytes, and the quota is {need}",
        "raise spec.etcd.quotaBytes first, or choose a smaller state";
    /// The volume of the first member has no room for the data of a restore beside the old ones.
    NoRoomToRestore, Some(Rule::I30), "not restored at site {site}: the data need {have} bytes beside the old ones, and {need} are free",
        "enlarge the volume of a member or free space on it, or choose a smaller state";
    /// Some sites have the lines of a restore, and another one lacks them. Nothing is stopped before all have them.
    RestoreRequested, Some(Rule::I7), "a restore is requested at {place}, and site {site} does not have the same spec.restore",
        "to go on, run the same quorate recover there; to give up, remove spec.restore everywhere, and if members are already stopped, then run quorate recover without a time";
    /// A member was stopped permanently for a restore, and the lines were removed before the sites voted.
    RestoreInterrupted, Some(Rule::I7), "member {member} at site {site} was stopped permanently for a restore that the spec no longer requests; its data are kept",
        "to go on, put spec.restore back; to keep the last state, run quorate recover, or with a quorum list that member in lostMembers";
    /// The other sites have restored the federation without this one.
    RestoreMissed, Some(Rule::I18), "site {site} has a restored etcd of epoch {have}, and this site is still in epoch {need}",
        "apply the file of that site here, with its spec.restore; the local data then go to the archive";
    /// A restore is requested that confirms another federation.
    RestoreOther, Some(Rule::I7), "not restored: spec.restore.confirm names another federation than the one at site {site}",
        "set spec.restore.confirm to what `quorate plan` prints";
    /// A restore has started, and the spec does not request it any more.
    RestoreUnfinished, Some(Rule::I7), "site {site} has voted for a restore; no empty etcd is bootstrapped instead",
        "put spec.restore back into the file in every cluster";
    /// The sites have voted for a restore, and the spec has changed before the first member was started.
    RestoreOutdated, Some(Rule::I7), "site {site} has voted for the restore of epoch {have} with another spec",
        "run quorate recover again, or raise the epoch in spec.restore.confirm by one in every cluster";
    /// A lower number than one already seen.
    Stale, Some(Rule::I18), "site {site} has already seen number {have}, {need} was offered",
        "none needed: the agent asks the other sites for their last step, and tries again";
    /// The proposal is for another federation uid or epoch.
    WrongEpoch, Some(Rule::I18), "site {site} is in epoch {have}, the message in {need}",
        "none needed: the site in the older epoch catches up";
    /// Two etcd clusters of one federation serve at the same time.
    EpochConflict, Some(Rule::I18), "site {site} serves another etcd of this federation, of epoch {have}; here it is epoch {need}",
        "choose the etcd to give up, and set spec.restore at its sites as docs/runbooks/quorum-lost.md says; its data stay in archive/ of its volumes";
    /// The same number was used for another step.
    IntentConflict, Some(Rule::I18), "site {site} holds another step under number {have}",
        "none needed: the agent finds out which step took effect, and goes on";
    /// A site does not offer a member slot that the spec asks for: its agent is unreachable, or the volume or address is not ready.
    SlotNotReady, None, "site {site} is not ready for its new member yet",
        "start the agent of that site and check its status";
    /// HashKV differs between voters at one revision.
    DivergentData, None, "data of member {member} at site {site} differ from the others at one revision",
        "a newly promoted member is removed; for any other one, take its data away so that it is replaced, as docs/runbooks/divergent-data.md says";
    /// Some agents cannot reach each other although both reach a third one.
    NonTransitivePartition, None, "site {site} does not reach member {member} at site {place}, which another site reaches",
        "repair the link between these two sites; meanwhile leadership moves to a voter that reaches both";
    /// The loss of one site or zone would stop writes.
    QuorumAtRisk, None, "the loss of site {site} would stop writes ({have} of {need} voters would remain)",
        "bring missing members back, or add a third site";
    /// Several voters run on one node and stop with it.
    VotersOnOneNode, None, "node {place} at site {site} has {have} of {need} voters: its loss would stop writes",
        "make room on another node, then delete one of these pods";
    /// A planned restart of a member is in progress; no other one starts meanwhile.
    RestartRunning, None, "planned restart of member {member} at site {site} in progress",
        "wait: members restart one at a time";
    /// A new executor does not know yet whether its predecessor has permitted a restart.
    TokenUnsure, None, "the leader has changed {have} ms ago; a restart that was permitted before may last until {need} ms",
        "wait";
    /// With this voter stopped, one more failure would stop writes.
    NoSlack, None, "{have} voters are alive, a planned restart of member {member} at site {site} needs {need}; {place}",
        "bring missing members back; of two voters none can be restarted";
    /// A membership step runs or is next; restarts wait for it.
    StepsFirst, None, "a membership step comes before a restart",
        "wait";
    /// A voter still runs with older settings than the effective ones.
    RestartPending, None, "member {member} at site {site} does not run with the effective settings yet",
        "none needed: members are restarted one at a time, the leader last";
    /// A change of etcd's version goes on only while every voter is healthy.
    HealthUnproven, None, "member {member} at site {site} is not healthy: {place}",
        "none needed after a restart; if it lasts, the condition AllMembersReady names the cause";
    /// All voters have to be healthy for some time before the next one changes its version.
    Soaking, None, "member {member} at site {site} is next, once all voters have been healthy for {need} s",
        "wait, or lower spec.update.soakSeconds";
    /// All checks for the next restart have passed, and the spec says to stop.
    UpdatePaused, None, "member {member} at site {site} is next, but spec.update.pause is set",
        "remove spec.update.pause in every cluster";
    /// No member changes its version before every site has run the new program.
    VersionUnchecked, None, "site {site} has not run the new etcd yet: {place}",
        "none needed if its agent is reachable and up to date, else upgrade quorate there; on Kubernetes see the Job that the message names";
    /// The change involves a version of etcd with a known defect.
    VersionUnsafe, None, "member {member} at site {site} does not change its version: {place}",
        "install the newest patch of that minor at every site";
    /// etcd 3.6 does not start on data that a client of the v2 API has written, as it may have before an adoption.
    V2Data, None, "member {member} at site {site} has data of the v2 API, with which 3.6 does not start: {place}",
        "an entry of the log is gone after the next raft snapshot; to drop v2 keys, stop all writers and run quorate recover --epoch with the present epoch";
    /// etcd 3.5 reads its members from the v2 store, 3.6 from the database. Early patches of 3.5 let the two differ.
    MemberRowsDiffer, None, "the database of member {member} at site {site} has other members than etcd: {place}",
        "replace that member: delete its data, and it joins again with those of the leader";
    /// etcd changes by one minor at a time.
    UpgradeSkipsMinor, None, "member {member} at site {site} cannot go from {place} in one step",
        "set spec.version to the minor in between first";
    /// A single voter changes its minor only after a verified backup, and this etcd has no automatic backups.
    UpgradeOfSingleVoter, None, "member {member} at site {site} is the only voter, and does not change its minor without backups",
        "remove spec.backup.localCopies: None, scale up to three voters first, or set spec.version back";
    /// A supervisor keeps running when quorate is upgraded. An older one cannot take a new version back, nor defragment.
    SupervisorOutdated, None, "the supervisor of member {member} at site {site} is too old for this",
        "while all voters are healthy, end its process `quorate member` or delete its pod, and the new one starts; one site at a time";
    /// All voters have run a newer minor than the spec names.
    DowngradeNotAllowed, None, "member {member} at site {site} runs a newer minor than {place}",
        "set spec.version back, or set spec.update.allowDowngrade";
    /// etcd changes the format of its data some seconds after the last member of an upgrade, or the start of a downgrade.
    StorageVersionPending, None, "etcd at site {site} has not changed the format of its data yet",
        "wait; a downgrade that is no longer wanted is cancelled";
    /// No member is stopped for a hibernation before two sites hold a verified backup with the newest changes.
    HibernationBackup, None, "site {site} waits for a verified backup at two sites before the members are stopped",
        "wait; the condition BackupReady names what blocks the backup";
    /// The followers are stopped, then the leader is backed up once more and stopped too.
    Hibernating, None, "the members at site {site} are being stopped for a hibernation",
        "wait, or remove spec.hibernate in every cluster";
    /// The members are stopped on purpose. Their volumes and addresses stay.
    Hibernated, None, "the members at site {site} are stopped for a hibernation",
        "remove spec.hibernate in every cluster to start them again";
    /// Planned restarts wait for a maintenance window.
    OutsideWindow, None, "the next maintenance window opens at {place}, as site {site} sees it",
        "wait, or remove spec.maintenance.windows in every cluster";
        /// A change of version or settings waits for the changes of other etcds.
    RolloutWaits, Some(Rule::I29), "site {site} does not begin the change yet: {place}",
        "wait; to go faster, raise rollouts.atOnce at that site, or give this etcd a lower quorate.dev/wave there";
    /// Other etcds have rejected the same change, or have not come up with it.
    RolloutHalted, Some(Rule::I29), "site {site} does not begin the change, because it has failed elsewhere: {place}",
        "take the change back in this etcd; if only the named etcds are at fault, take it back there";
/// A member is restarted to give free pages of its database back.
    DefragmentationPending, None, "member {member} at site {site} is defragmented next",
        "none needed: members are restarted one at a time, the leader last";
    /// A defragmentation writes a second database beside the first.
    NoRoomToDefragment, None, "the volume of member {member} at site {site} has {have} bytes free, a defragmentation needs {need}",
        "enlarge the volume, or delete what is no longer needed in its folder archive";
    /// After a compaction and a defragmentation the data still fill nine tenths of the quota.
    DatabaseFull, None, "the database of member {member} at site {site} still has {have} bytes, its quota is {need}",
        "delete keys or raise spec.etcd.quotaBytes, then run quorate space --reclaim again";
    /// A volume has to hold the database twice.
    QuotaTooLarge, None, "the volume of member {member} at site {site} lacks {have} bytes for a quota of {need}",
        "enlarge the volume to twice the quota, or lower spec.etcd.quotaBytes";
    /// A lower quota has to leave the database a quarter of its size to grow.
    QuotaTooSmall, None, "the database of member {member} at site {site} has {have} bytes, too many for a quota of {need}",
        "run quorate space --reclaim, or raise spec.etcd.quotaBytes";
    /// etcd of this voter started before it trusted a site that gets a member: the two members could not connect.
    PeerRootsUnread, None, "etcd of member {member} at site {site} started before it knew all peer CA roots that it needs now",
        "none needed if all sites trust each other: the member is restarted in turn; else run quorate mesh invite there";
    /// The voters have to read the CA roots of a new site, no voter can be spared, and an agent before 0.3 rules out a sponsor.
    RestartPausesWrites, Some(Rule::I3), "member {member} at site {site} has to be restarted before site {place} can join; that pauses writes for about {have} s",
        "upgrade quorate at all sites, which needs no pause; or accept the pause, with the spec.override that quorate plan prints";
    /// The agent that answers at the address of a site has other CA roots than the trusted ones, as after a reinstallation.
    RootsDiffer, Some(Rule::I21), "the agent that answers as site {site} has other CA roots than those that are trusted here",
        "if the site was installed again, accept its new roots: quorate mesh connect --replace SITE, on machines mesh invite --replace SITE; accept no older copy of its pki after a theft";
    /// The agent of a site answers, and the two sites have not exchanged their CA roots.
    SiteUntrusted, Some(Rule::I21), "the agent of site {site} answers, but none of its CA roots is trusted here",
        "exchange the roots: quorate mesh connect, on machines quorate mesh invite and accept";
    /// A rotation of CA roots waits until the files of every member are up to date; on Kubernetes that takes a minute.
    RootsUndelivered, None, "{place} at site {site} does not have the current CA roots and certificates yet",
        "wait; if it takes more than some minutes, read the log of the agent at that site";
    /// etcd reads CA roots only at its start.
    RootsUnread, None, "{place} at site {site} has to be restarted to read the current CA roots",
        "none needed: it is restarted in turn; quorate status there shows what that waits for";
    /// A rotation of CA roots goes on only when every agent and every member of the mesh is known to be ready for it.
    RootsUnknown, None, "it is not known which CA roots site {site} trusts: {place}",
        "bring it back, or remove it; an agent or a supervisor of an older quorate has to be upgraded and restarted";
    /// Only an operator knows whether applications have read their new certificates.
    ApplicationsUnconfirmed, None, "applications may still use the old client root of site {site}",
        "have applications at all sites read their certificates again, then run quorate certs rotate --continue";
    /// The sites are so far apart that the loss of the leader stops writes for longer than Kubernetes' controllers wait.
    SlowFailover, None, "without its leader etcd may not accept writes for {have} ms; leases of Kubernetes' controllers expire after {need} ms",
        "use nearer sites, or give the controllers on this etcd longer leases";
    /// The site is no longer part of the federation.
    Retired, None, "site {site} was removed from the federation",
        "delete the FederatedEtcd there (on machines rename its file to FILE.deleted), or name the site in the file of every site again; its volumes stay until you remove them";
    /// The FederatedEtcd was deleted in every cluster. Its members are stopped, data and records are kept.
    Deleted, None, "the FederatedEtcd is deleted in every cluster; the members at site {site} are stopped, their data are kept",
        "apply the same FederatedEtcd again to resume it; the volumes stay until you remove them";
    /// A changed spec waits until enough sites hold it.
    ActivationPending, None, "the new spec is held by {have} of {need} sites that must hold it; missing: {site}",
        "apply the same file in every cluster";
    /// No declared endpoint of the external etcd answers the agent that adopts it.
    AdoptUnreachable, None, "no endpoint in spec.adopt answers the agent of site {site}",
        "check the endpoints, and the client certificate in <stateDir>/adopt of that site, on Kubernetes in the Secret <name>-quorate-adopt";
    /// An endpoint leads to another etcd cluster than the declared one, or this federation already runs another one.
    AdoptOtherCluster, None, "spec.adopt leads to another etcd cluster than the one that it names, at site {site}",
        "correct spec.adopt.endpoints or spec.adopt.clusterId; nothing was changed";
    /// No declared endpoint leads to the leader of the external etcd, or it has no leader.
    AdoptNoLeader, None, "the external etcd has no leader among the endpoints in spec.adopt, as seen from site {site}",
        "repair it first, and declare a client URL of each of its members";
    /// The peer URL of an external member looks like that of a slot of this federation.
    AdoptNameClash, None, "the peer URL of external member {member} looks like one that quorate would give to a member of this federation",
        "give the FederatedEtcd another name; nothing was changed";
    /// An external member has several peer URLs, or one without TLS.
    AdoptPeerUrl, None, "external member {member} needs exactly one peer URL, with https",
        "change its peer URL with `etcdctl member update` first";
    /// The external etcd has a learner that quorate did not add.
    AdoptLearner, None, "external member {member} is a learner",
        "promote or remove it first, and stop what added it";
    /// No declared endpoint leads to this external member, so no agent could tell whether it is alive.
    AdoptEndpointMissing, None, "no endpoint in spec.adopt leads to external member {member}",
        "add its client URL to spec.adopt.endpoints";
    /// A site has no peer certificates from the CA of the external members yet, so its member could not connect to them.
    AdoptCertificateMissing, None, "site {site} waits for {have} peer certificates of the external CA",
        "give the CA's key to `quorate adopt`, on Kubernetes as peer-ca.key in the Secret <name>-quorate-adopt; or sign the requests as docs/operate/adopt.md says";
    /// A site cannot connect to the peer port of an external member. Until it can, its slots are not offered.
    AdoptPeerUnreachable, None, "site {site} does not reach the peer port of external member {member}, or is refused there",
        "open the port between them; the external member must trust the CA that is given as spec.adopt.peerCA";
    /// `spec.adopt.mode` permits the removal of an external member only once it cannot start again.
    AdoptMemberRuns, None, "external member {member} at site {site} is removed only after it is stopped permanently",
        "move its clients first; then stop it so that it cannot start again and list its id in lostMembers, or set spec.adopt.mode to Replace";
    /// An external member is still listed, and no agent could manage it without spec.adopt.
    AdoptUnfinished, None, "external member {member} is still listed; spec.adopt can be removed only after it",
        "put spec.adopt back, and wait until quorate has removed the external members";
    /// A peer's agent is unreachable.
    PeerUnreachable, None, "no message from the agent of site {site} for {have} ms",
        "check that agent and the network between the sites";
    /// Another process listens on a port of a member. A running member is never moved to other ports automatically.
    PortInUse, None, "another process listens on {place} at site {site}",
        "stop that process; `ss -ltnp` on that host names it";
    /// The folder with etcd's programs has none of the minor that the spec names.
    EtcdMissing, None, "there is no etcd {place} at site {site}",
        "install it there, or name another folder in etcdDir of the site's configuration; on Kubernetes add its image to members.etcdImages";
    /// The etcd that is installed lacks fixes that quorate relies on.
    EtcdTooOld, None, "etcd is too old at site {site}: {place}",
        "install the newest patch of that minor there";
    /// The installed etcd is another version than the spec names.
    EtcdOtherVersion, None, "etcd is another version than spec.version at site {site}: {place}",
        "install that version in etcd-<version> beside it (Kubernetes: members.etcdImages), or change spec.version";
    /// A joining member cannot resolve the name of another member; etcd would retry for half a minute and exit.
    PeerDNSUnresolved, None, "the name of a member does not resolve at site {site}: {place}",
        "make the name resolve there; the join continues automatically";
    /// A folder with durable state is not writable. The agent acknowledges nothing until it is.
    StateNotWritable, None, "the state cannot be written at site {site}: {place}",
        "make it writable again: check its mount, owner and mode";
    /// The disk is full. etcd stops; everything that it acknowledged is on the disk.
    DiskFull, None, "the disk is full at site {site}: {place}",
        "free some space there; everything else continues automatically";
    /// The host refuses something else that a member needs.
    HostFault, None, "the member at site {site} cannot run: {place}",
        "repair what the message names; the start is retried";
    /// The Kubernetes namespace is being deleted, and with it the member, its volume and the record of this site.
    NamespaceTerminating, None, "at site {site} no object can be created any more: {place}",
        "delete the FederatedEtcd in every cluster; or, to keep the members of the other clusters, annotate it at that site with quorate.dev/orphan=true";
    /// The members match the spec.
    AsWished, None, "up to date: the members match the spec",
        "none needed";
    /// The spec names a site that the agent's configuration does not name.
    NoPeer, None, "site {site} is in the spec, but it is no peer of this agent",
        "correct the spec, or add the site: quorate mesh add, on machines `peers` in the configuration and quorate mesh invite";
    /// A member is starting.
    Starting, None, "member {member} at site {site} is starting",
        "wait; a member that hangs with a new version or setting goes back after ten minutes, or sooner if its version, flags or quota are taken back";
    /// etcd is started again and again, and exits each time. The member is not replaced for that, unless its database is damaged.
    EtcdExits, Some(Rule::I21), "etcd at site {site} keeps exiting: {place}",
        "repair what the message names; the start is retried, and etcd.log of that member has more";
    /// A member has exited or hung with the version or the settings of the spec, and has gone back to those that last served.
    OptionsRejected, Some(Rule::I21), "etcd of member {member} at site {site} fails with the version or settings of the spec: {place}",
        "correct spec.etcd or spec.version in every cluster; if the cause is on the host, repair it and change the spec once, for example back and forth";
    /// The process or the supervisor of a member does not answer, although its agent does.
    MemberUnresponsive, Some(Rule::I21), "member {member} at site {site} does not answer its agent",
        "none needed if it passes; else check its disk and its process or pod, and restart that";
    /// A member answers, but does not apply what the leader has committed. It does not count as alive.
    MemberStalled, Some(Rule::I21), "member {member} at site {site} does not keep up with the leader",
        "check its disk and its link to the leader; if they cannot be repaired, list its id in spec.clusters[].lostMembers";
    /// A sync of etcd's log takes more than 50 ms, and five times as long as at another voter.
    MemberSlow, Some(Rule::I27), "the disk of member {member} at site {site} is slow: a sync takes {have} ms, and {need} ms at another voter",
        "find out what else uses that disk, or give etcd a faster one";
    /// An etcd runs, but has served no linearizable read for ten election timeouts, and neither its log nor its data advance.
    MemberStuck, Some(Rule::I28), "member {member} at site {site} runs, but serves no reads and makes no progress",
        "if quorate does not restart it within a minute, end its etcd process or delete its pod, which loses no data; then check its disk and etcd.log";
    /// No voter admits applications, as after a recovery from a tiebreaker alone; or none would after a change of roles.
    OnlyTiebreakers, Some(Rule::I23), "with member {member} at site {site} as a tiebreaker, no live voter serves applications",
        "bring back or add a voter at a site without a role; until it votes, apply a spec in which the named site has no role";
    /// A promotion of the standby could lose the writes of more seconds than `spec.standby.maxLossSeconds` permits.
    StandbyBehind, Some(Rule::I24), "the standby {site} may lack the writes of more than {need} s: {place}",
        "repair the link to the standby, or what the message names; after a new start, wait for the first backup";
    /// The standby has the data, but a promotion has not been shown to work.
    StandbyUnfit, Some(Rule::I30), "the standby {site} could not take over: {place}",
        "repair what the message names at that site; after a new start, wait for the first backup";
    /// The etcd that seems lost still works: its members answer, or the store has recent backups that the standby lacks.
    OldSiteWrites, Some(Rule::I25), "the standby {site} is not promoted, because the old etcd still works: {place}",
        "repair the link or the agent of the old site, and promote without --lost-site; or switch that site off, wait for two backup intervals, and promote again";
    /// What a person has confirmed for a promotion no longer holds: the old etcd has worked since, or the standby has lost data.
    PromotionLapsed, Some(Rule::I25), "the promotion of {site} has lapsed: {place}",
        "run `quorate promote` again, which shows the present loss; to keep the old site, name that one with --to";
    /// A standby was promoted, and a site that was declared lost has not confirmed that its members are stopped.
    OldSiteUnconfirmed, Some(Rule::I25), "site {site} may still accept writes for the etcd before the promotion",
        "repair the link or start the agent of that site, and it stops by itself; if it is destroyed, set spec.override to rule I25 with the operation Destroyed/SITE";
    /// The standby was promoted without this site. The local members never run again.
    Superseded, Some(Rule::I26), "the standby {site} was promoted, with epoch {have}; {place}",
        "make this site the standby with `quorate promote --to SITE`, which names the promoted site";
    /// A spec without `primary` would move the voters back from the promoted site, as when a GitOps tool puts its file back.
    PromotionDropped, Some(Rule::I25), "site {site} was promoted, and the spec no longer has spec.primary",
        "add spec.primary with that site to the file; to move the voters back, run `quorate promote`";
    /// Members have ended three times or more within an hour, without a plan.
    EtcdRestarts, None, "etcd has ended {have} times or more within an hour, last at site {site}: {place}",
        "remove that cause; after a kill by signal 9 give etcd more memory";
    /// A link between two sites works, but not always or not for everything.
    LinkUnreliable, None, "the link from site {site} to member {member} is unreliable: {place}",
        "for lost or late probes check the network and the load of both machines; for new connections check firewalls, connection tracking and certificates";
    /// An etcd has nearly used up something that its host limits.
    HostLimit, None, "member {member} at site {site} is near a limit of its host: {place}",
        "raise that limit, or free what it counts";
    /// Two agents run with the certificate of one site, as on a copy of a machine. The later one is refused.
    DuplicateAgent, None, "two agents run as site {site}: {place}",
        "switch the copy off, or cut it off from the other sites";
    /// Backups are made, but in a way that costs much more than it should.
    BackupCostly, None, "the backups of site {site} are costly: {place}",
        "for a store, use one with conditional writes and permit deletions; for full snapshots, compact etcd less often than spec.backup.changesIntervalSeconds";
    /// A member has lost its data, or the operator has declared it lost.
    MemberLost, Some(Rule::I5), "member {member} at site {site} is lost",
        "none needed: it is replaced, and the condition Progressing names what that waits for";
    /// After a learner was removed, its slot stays empty for half a minute.
    JoinBackoff, None, "a learner at site {site} was removed; the next one is added after a pause",
        "wait";
    /// An agent before 0.3 issues certificates that every federation admits, and its members admit those of every federation.
    UnscopedIssuer, Some(Rule::I22), "certificates of other etcds are admitted, because site {site} runs an older agent",
        "upgrade quorate there";
    /// A member trusts the CA roots of the sites without the name constraint of its federation.
    RootsUnconstrained, Some(Rule::I22), "member {member} at site {site} admits certificates of other etcds until it has read constrained CA roots",
        "members are restarted in turn, a single voter only in a maintenance window or by `quorate certs isolate`; if it stays after a restart, remove the root of the site from clientService.tls.clientCA";
    /// Certificates that an agent before 0.3 has issued name no federation, and are admitted by all until they expire.
    UnscopedCertificates, Some(Rule::I22), "certificates that site {site} has issued to other etcds before its upgrade are admitted until {place}",
        "wait, or end that now with `quorate certs isolate` at every site";
    /// It is not known whether the members admit certificates of other federations.
    IsolationUnknown, Some(Rule::I22), "it is not known whether certificates of other etcds are admitted, because at site {site} {place}",
        "during a restart, just wait; otherwise start the agent of that site, or restart the member that is named; if the site is lost, replace it or remove it from the mesh";
    /// The store of a spec would give a federation access to something that is not its own.
    StoreForbidden, Some(Rule::I22), "site {site} does not use the store: {place}",
        "name a bucket with credentials of its own in spec.backup";
    /// The independent check refused a planned step: a bug in quorate. Nothing was changed.
    PlanRejected, None, "the independent check refused the planned step for member {member} at site {site}",
        "please report it with the output of `quorate plan -o json`";
}

/// A wait or a refusal: which rule, which member, which site, which numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct Reason {
    /// The reason code, for `quorate explain`.
    #[schemars(with = "String", default = "String::new")]
    pub code: Code,
    /// The affected member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub member: Option<MemberId>,
    /// The affected site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub site: Option<SiteName>,
    /// The current number.
    #[serde(default)]
    #[schemars(extend("format" = "int64"))]
    pub have: u64,
    /// The required number.
    #[serde(default)]
    #[schemars(extend("format" = "int64"))]
    pub need: u64,
    /// The affected place on the host of that site.
    #[serde(rename = "place", default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub detail: Option<SmolStr>,
}

impl Reason {
    /// A reason without details.
    pub const fn new(code: Code) -> Self {
        Self { code, member: None, site: None, have: 0, need: 0, detail: None }
    }

    /// Names the member. No member has the id 0: etcd 3.5 uses it for an unknown one.
    #[must_use]
    pub fn member(mut self, member: MemberId) -> Self {
        self.member = Some(member).filter(|id| id.0 != 0);
        self
    }

    /// Names the site.
    #[must_use]
    pub fn site(mut self, site: &SiteName) -> Self {
        self.site = Some(site.clone());
        self
    }

    /// Names the site, if it is known.
    #[must_use]
    pub fn maybe_site(mut self, site: Option<&SiteName>) -> Self {
        self.site = site.cloned();
        self
    }

    /// Gives the numbers.
    #[must_use]
    pub fn numbers(mut self, have: u64, need: u64) -> Self {
        self.have = have;
        self.need = need;
        self
    }

    /// Adds a detail, such as the affected path or address.
    #[must_use]
    pub fn detail(mut self, detail: impl Into<SmolStr>) -> Self {
        self.detail = Some(detail.into());
        self
    }

    /// The rule behind it, if one is.
    pub const fn rule(&self) -> Option<Rule> {
        self.code.rule()
    }
}

impl From<Code> for Reason {
    fn from(code: Code) -> Self {
        Self::new(code)
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(rule) = self.rule() {
            write!(f, "{rule} ")?;
        }
        write!(f, "{}: ", self.code.name())?;
        let member = self.member.map_or_else(|| "(not known)".to_owned(), |m| m.to_string());
        let site = self.site.as_ref().map_or_else(|| "(not known)".to_owned(), ToString::to_string);
        let mut text = self.code.template().to_owned();
        // An agent that has never sent a message has no age.
        if self.code == Code::PeerUnreachable && self.have == 0 {
            text = text.replace("for {have} ms", "yet");
        }
        let text = text.replace("{member}", &member).replace("{site}", &site);
        let text = text.replace("{have}", &self.have.to_string()).replace("{need}", &self.need.to_string());
        // Last, since the place may contain any text.
        f.write_str(&text.replace("{place}", self.detail.as_deref().unwrap_or("(not known)")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_names_rule_member_and_site() {
        let site = SiteName::new("west").unwrap();
        let reason = Reason::new(Code::LostMemberUnconfirmed).member(MemberId(0xab)).site(&site);
        let text = reason.to_string();
        assert!(
            text.starts_with("I3 LostMemberUnconfirmed: member ab at site west is unreachable"),
            "{text}"
        );
        let reason = Reason::new(Code::PortInUse).site(&site).detail("10.0.0.1:2380");
        assert_eq!(reason.to_string(), "PortInUse: another process listens on 10.0.0.1:2380 at site west");
        let reason = Reason::new(Code::AlarmActive).member(MemberId(0));
        assert_eq!(
            reason.to_string(),
            "I13 AlarmActive: etcd refuses writes: member (not known) at site (not known) has the alarm (not known)"
        );
    }

    #[test]
    fn every_rule_has_a_code_and_every_code_a_remedy() {
        for rule in Rule::ALL {
            assert!(Code::ALL.iter().any(|code| code.rule() == Some(rule)), "{rule} has no code");
        }
        for code in Code::ALL {
            assert_ne!(code.remedy(), "");
            assert_eq!(Code::find(&code.name().to_lowercase()), Some(*code));
        }
    }
}
