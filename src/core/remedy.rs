//! The remedy of each reason in a form that a program can follow (rule I21). The simulated operator does nothing else.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::condition::{ConditionStatus, ConditionType, Status};
use crate::federation::observed::AlarmKind;
use crate::reason::{Code, Reason, Rule};
use crate::{progress, restart};

/// What is to be done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Nothing: it ends by itself.
    Wait,
    /// An [`Edit`] of the `FederatedEtcd`.
    ChangeSpec,
    /// `spec.override`, with `rule` and `operation`.
    Override,
    /// A command.
    Command,
    /// The repair of a [`Fault`].
    Repair,
}

/// A change of the `FederatedEtcd`, in every cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    /// Give every site the same file.
    Apply,
    /// Set the field to the value.
    Set,
    /// Add the value to the list.
    Append,
    /// Remove the field.
    Remove,
    /// Give the field its earlier value, or another one that the reason permits.
    Correct,
    /// Name another site in place of this one.
    ReplaceSite,
}

/// What is broken at a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Its agent does not run or does not work, or has a wrong configuration.
    Agent,
    /// The links between it and other sites.
    Network,
    /// The process, the pod, the disk or the host of a member.
    Member,
    /// The installed program of etcd, or its image.
    Program,
    /// The backup folder or the backup store, or backups that are turned off.
    Backup,
    /// A certificate or the key of a CA.
    Certificate,
    /// The external etcd that is being adopted.
    ExternalEtcd,
}

/// One way to end a wait or a refusal. The comments of its fields are shown to users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Remedy {
    /// Wait, ChangeSpec, Override, Command or Repair.
    #[schemars(with = "String")]
    pub action: Action,
    /// The site that it concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub site: Option<String>,
    /// With Repair: Agent, Network, Member, Program, Backup, Certificate or ExternalEtcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub fault: Option<Fault>,
    /// With ChangeSpec: Apply, Set, Append, Remove, Correct or ReplaceSite.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub edit: Option<Edit>,
    /// With ChangeSpec: the path of the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// With Set and Append: the value, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// With Override: the rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub rule: Option<Rule>,
    /// With Override: the operation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// With Command: the command to run for the site of this status, without the flags that select a cluster or a configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What has to be true, and only the operator can know. Without that it may lose data or availability.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub only_if: Option<String>,
}

/// The field with the members that are declared lost.
pub const LOST_MEMBERS: &str = "spec.clusters[].lostMembers";
/// The command that gives space back.
pub const RECLAIM: &str = "quorate space --reclaim";
/// The command that recovers from the loss of a majority.
pub const RECOVER: &str = "quorate recover";
/// The command that exchanges CA roots between Kubernetes clusters.
pub const CONNECT: &str = "quorate mesh connect";
/// The command that begins that exchange on machines; it prints the one for the other site.
const INVITE: &str = "quorate mesh invite";

/// What may be broken if a member is missing.
const UNKNOWN_CAUSE: [Fault; 3] = [Fault::Agent, Fault::Network, Fault::Member];

impl Remedy {
    const fn of(action: Action) -> Self {
        Self {
            action,
            site: None,
            fault: None,
            edit: None,
            field: None,
            value: None,
            rule: None,
            operation: None,
            command: None,
            only_if: None,
        }
    }

    fn edit(edit: Edit, field: &str) -> Self {
        Self { edit: Some(edit), field: Some(field.to_owned()), ..Self::of(Action::ChangeSpec) }
    }

    fn value(self, value: impl Into<serde_json::Value>) -> Self {
        Self { value: Some(value.into().to_string()), ..self }
    }

    fn command(command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..Self::of(Action::Command) }
    }

    fn only_if(self, condition: &str) -> Self {
        Self { only_if: Some(condition.to_owned()), ..self }
    }
}

/// A reason, and the status that it is part of.
struct Case<'a> {
    reason: &'a Reason,
    status: &'a Status,
}

impl Case<'_> {
    fn at_site(&self, remedy: Remedy) -> Remedy {
        Remedy { site: self.reason.site.as_ref().map(ToString::to_string), ..remedy }
    }

    fn repair(&self, fault: Fault) -> Remedy {
        self.at_site(Remedy { fault: Some(fault), ..Remedy::of(Action::Repair) })
    }

    /// The repairs for a member that is missing for an unknown cause, and then its loss.
    fn recover_member(&self) -> Vec<Remedy> {
        UNKNOWN_CAUSE.map(|fault| self.repair(fault)).into_iter().chain(self.declare_lost()).collect()
    }

    /// The repairs at the site of the reason, and then at the other sites with a voter that is not alive. Without a
    /// leader the member list may be outdated, and a voter that answers may still be unable to vote.
    fn regain_quorum(&self) -> Vec<Remedy> {
        let named = self.reason.site.as_ref().map(ToString::to_string);
        let missing = self.status.members.iter().filter(|m| m.role == "voter" && m.state == "unknown");
        let others: BTreeSet<_> =
            missing.map(|m| Some(m.site.clone())).filter(|site| *site != named).collect();
        let sites = [named].into_iter().chain(others);
        sites
            .flat_map(|site| UNKNOWN_CAUSE.map(|fault| Remedy { site: site.clone(), ..self.repair(fault) }))
            .collect()
    }

    fn quorum_is_unknown(&self) -> bool {
        let mut conditions = self.status.conditions.iter();
        conditions.any(|one| one.kind == ConditionType::Quorate && one.status == ConditionStatus::Unknown)
    }

    /// Whether agents answer for a majority of voters that have their data: then a start or a restart helps (rule I28).
    fn majority_survives(&self) -> bool {
        let Status { members, sites, .. } = self.status;
        let answers = |name: &str| sites.iter().any(|site| site.reachable && site.name == name);
        let whole = members.iter().filter(|m| m.role == "voter" && m.state != "dead" && answers(&m.site));
        whole.count() >= self.status.possible_quorum()
    }

    /// The member of the reason; without one, those of its site.
    fn declare_lost(&self) -> Vec<Remedy> {
        let site = self.reason.site.as_ref().map(ToString::to_string);
        let there =
            self.status.members.iter().filter(|m| Some(&m.site) == site.as_ref() && m.state == "unknown");
        let ids = self
            .reason
            .member
            .map_or_else(|| there.map(|m| m.id.clone()).collect(), |id| vec![id.to_string()]);
        let lost =
            |id| Remedy::edit(Edit::Append, LOST_MEMBERS).value(id).only_if("the member can never run again");
        ids.into_iter().map(|id: String| self.at_site(lost(id))).collect()
    }

    /// The commands that exchange CA roots with the site, in Kubernetes and on machines.
    fn exchange_roots(&self, flags: &str, given: &str) -> Vec<Remedy> {
        let one = |(command, place): (&str, &str)| {
            self.at_site(
                Remedy::command(format!("{command}{flags}"))
                    .only_if(&format!("the sites are {place}{given}")),
            )
        };
        [(CONNECT, "Kubernetes clusters"), (INVITE, "machines")].map(one).into()
    }

    fn replace_site(&self) -> Remedy {
        self.at_site(Remedy::edit(Edit::ReplaceSite, "spec.clusters").only_if("the site is given up"))
    }

    /// The override that lets a pending intent be repeated during an alarm.
    fn finish_pending(&self) -> Option<Remedy> {
        self.status.operation.clone().map(|operation| overriding(Rule::I13, operation))
    }

    /// An override for the operation that waits.
    fn overriding(&self, rule: Rule) -> Option<Remedy> {
        let planned = self.status.plan.first().map(|line| &line.operation);
        let planned = planned.filter(|name| !progress::OPERATIONS.contains(&name.as_str()));
        self.status.operation.as_ref().or(planned).map(|operation| overriding(rule, operation.clone()))
    }
}

fn overriding(rule: Rule, operation: String) -> Remedy {
    let remedy = Remedy { rule: Some(rule), operation: Some(operation), ..Remedy::of(Action::Override) };
    remedy.only_if("the risk that the rule guards against is acceptable for this operation")
}

/// The remedies for the reason of a status.
pub fn of_status(status: &Status) -> Vec<Remedy> {
    status.reason.as_ref().map_or_default(|reason| of(reason, status))
}

/// The remedies for a reason, as alternatives: the first one that applies is meant. Never empty.
#[expect(
    clippy::too_many_lines,
    reason = "it names every reason, so that a new one cannot be without a remedy"
)]
pub fn of(reason: &Reason, status: &Status) -> Vec<Remedy> {
    use Code as C;
    let case = Case { reason, status };
    let wait = Remedy::of(Action::Wait);
    let correct = |field: &str| Remedy::edit(Edit::Correct, field);
    let remove = |field| Remedy::edit(Edit::Remove, field);
    let recover = || {
        let remedy = Remedy::command(RECOVER).only_if("the data of a majority are permanently lost");
        (!case.majority_survives()).then_some(remedy)
    };
    let site = reason.site.as_ref().map_or("SITE", |site| site.as_str());
    match reason.code {
        C::LearnerPresent
        | C::UrlTooFresh
        | C::IdRemoved
        | C::MeasuringDistance
        | C::BirthsUnderway
        | C::NotExecutor
        | C::FenceFailed
        | C::LearnerDataUnproven
        | C::LeaderInTheWay
        | C::MaintenanceRunning
        | C::TooSoon
        | C::OutcomeUnknown
        | C::OtherStepPending
        | C::NotSettled
        | C::DataUnproven
        | C::UpdateOfLearner
        | C::NoBackup
        | C::BackupAuditing
        | C::RestoreRunning
        | C::Stale
        | C::WrongEpoch
        | C::IntentConflict
        | C::RestartRunning
        | C::TokenUnsure
        | C::StepsFirst
        | C::RestartPending
        | C::Soaking
        | C::StorageVersionPending
        | C::Hibernating
        | C::OutsideWindow
        | C::RolloutWaits
        | C::DefragmentationPending
        | C::RootsUndelivered
        | C::RootsUnread
        | C::UnscopedCertificates
        | C::AsWished
        | C::Starting
        | C::MemberLost
        | C::JoinBackoff
        | C::AwaitingGrant
        | C::BackupDamaged => vec![wait],
        C::NewQuorumNotAlive
        | C::LostMemberUnconfirmed
        | C::NoSlack
        | C::HealthUnproven
        | C::UpdateWhileDegraded
        | C::QuorumAtRisk => case.recover_member(),
        C::RemovalWhileDegraded => {
            case.recover_member().into_iter().chain(case.overriding(Rule::I3)).collect()
        }
        C::QuorumLost => case.regain_quorum().into_iter().chain(recover()).collect(),
        C::DataLost => [case.repair(Fault::Member)].into_iter().chain(recover()).collect(),
        C::MemberUnresponsive | C::MemberStalled | C::EtcdExits => {
            [case.repair(Fault::Member)].into_iter().chain(case.declare_lost()).collect()
        }
        // Without a known quorum no member can be declared lost.
        C::PeerUnreachable if case.quorum_is_unknown() => {
            case.regain_quorum().into_iter().chain(recover()).collect()
        }
        C::IntentUnresolved
        | C::ExecutorUnavailable
        | C::NotAcknowledged
        | C::MatrixStale
        | C::NoRecord
        | C::PeerUnreachable => [case.repair(Fault::Agent), case.repair(Fault::Network)]
            .into_iter()
            .chain(case.declare_lost())
            .collect(),
        C::EvenStateUnprepared if reason.member.is_some() => case.recover_member(),
        C::SlotNotReady
        | C::EvenStateUnprepared
        | C::DeletionWaits
        | C::RootsUnknown
        | C::IsolationUnknown => {
            vec![case.repair(Fault::Agent), case.repair(Fault::Network), case.replace_site()]
        }
        C::WaitingForClusters | C::ActivationPending => {
            let apply = case.at_site(Remedy::edit(Edit::Apply, "spec"));
            vec![case.repair(Fault::Agent), case.repair(Fault::Network), apply, case.replace_site()]
        }
        C::SpecMismatch
        | C::SpecDrift
        | C::SpecAbsent
        | C::SpecDeleted
        | C::DeletionPending
        | C::NameTaken
        | C::Deleted
        | C::Retired => {
            vec![case.at_site(Remedy::edit(Edit::Apply, "spec"))]
        }
        C::HighWaterMissing
        | C::BallotConflict
        | C::VoteRefused
        | C::VolumesWithoutRecord
        | C::StepTooSlow
        | C::SupervisorOutdated
        | C::UnscopedIssuer
        | C::NoPeer
        | C::DuplicateAgent
        | C::NamespaceTerminating => vec![case.repair(Fault::Agent)],
        C::VersionUnchecked => vec![case.repair(Fault::Agent), case.repair(Fault::Program)],
        C::LearnerUnreachable
        | C::NonTransitivePartition
        | C::LinkUnreliable
        | C::UpdateUnproven
        | C::PeerDNSUnresolved
        | C::AdoptPeerUnreachable => {
            vec![case.repair(Fault::Network)]
        }
        C::LeaderUnstable | C::NoTransferee | C::LearnerLagging | C::EtcdRefused => {
            vec![case.repair(Fault::Member), case.repair(Fault::Network), wait]
        }
        C::LearnerNotAlive
        | C::PromotionNotSettled
        | C::DivergentData
        | C::VotersOnOneNode
        | C::MemberRowsDiffer
        | C::NoRoomToDefragment
        | C::PortInUse
        | C::MemberSlow
        | C::MemberStuck
        | C::EtcdRestarts
        | C::HostLimit
        | C::StateNotWritable
        | C::DiskFull
        | C::OrphanFailed
        | C::ObjectNotApplied
        | C::HostFault => vec![case.repair(Fault::Member)],
        C::LearnerTooOld | C::VersionUnsafe | C::EtcdMissing | C::EtcdTooOld | C::EtcdOtherVersion => {
            vec![case.repair(Fault::Program), correct("spec.version")]
        }
        C::CertificateExpiring | C::AdoptCertificateMissing => vec![case.repair(Fault::Certificate)],
        C::BackupFailed
        | C::BackupNotCopied
        | C::BackupUnverified
        | C::BackupKeyMissing
        | C::StoreUnreadable
        | C::HibernationBackup => {
            vec![case.repair(Fault::Backup), wait]
        }
        C::BackupTooOld => {
            [case.repair(Fault::Backup), wait].into_iter().chain(case.overriding(Rule::I17)).collect()
        }
        C::AdoptUnreachable | C::AdoptNoLeader | C::AdoptPeerUrl | C::AdoptLearner => {
            vec![case.repair(Fault::ExternalEtcd)]
        }
        C::AdoptMemberRuns => {
            case.declare_lost().into_iter().chain([case.repair(Fault::ExternalEtcd)]).collect()
        }
        C::AdoptOtherCluster | C::AdoptEndpointMissing | C::AdoptUnfinished => vec![correct("spec.adopt")],
        C::StoreForbidden | C::BackupCostly => vec![correct("spec.backup")],
        C::RootsUnconstrained => vec![case.at_site(Remedy::command("quorate certs isolate"))],
        C::SpecRejected => vec![correct("spec")],
        C::StandbyBehind => vec![case.repair(Fault::Network), case.repair(Fault::Backup), wait],
        C::StandbyUnfit => vec![case.repair(Fault::Backup), wait],
        C::OldSiteWrites => vec![case.repair(Fault::Network), remove("spec.restore")],
        C::PromotionLapsed => {
            vec![Remedy::command(format!("quorate promote --to {site}")), remove("spec.restore")]
        }
        C::OldSiteUnconfirmed => {
            let destroyed = overriding(Rule::I25, format!("Destroyed/{site}"));
            vec![case.repair(Fault::Network), destroyed.only_if("that site can never run again")]
        }
        C::Superseded => vec![Remedy::command(format!("quorate promote --to {site}"))],
        C::PromotionDropped => vec![Remedy::edit(Edit::Set, "spec.primary").value(site)],
        C::AdoptNameClash => vec![correct("metadata.name")],
        C::SingleVoterNotAllowed => vec![Remedy::edit(Edit::Set, "spec.allowSingleVoter").value(true)],
        C::DomainBound
        | C::TooFar
        | C::SlowFailover
        | C::SurvivorLeftOut
        | C::OnlyTiebreakers
        | C::BackupMissing => {
            vec![correct("spec.clusters")]
        }
        C::Paused => vec![case.at_site(remove("metadata.annotations.quorate.dev/pause"))],
        C::UpdatePaused => vec![remove("spec.update.pause")],
        C::Hibernated => vec![remove("spec.hibernate")],
        C::BackupNewer if status.restore.is_some() && status.holds(ConditionType::Quorate) => {
            vec![remove("spec.restore")]
        }
        C::UpgradeSkipsMinor | C::BackupNewer => vec![correct("spec.version")],
        C::UpgradeOfSingleVoter => {
            vec![case.repair(Fault::Backup), correct("spec.clusters"), correct("spec.version")]
        }
        C::DowngradeNotAllowed => {
            vec![correct("spec.version"), Remedy::edit(Edit::Set, "spec.update.allowDowngrade").value(true)]
        }
        C::OptionsRejected | C::RolloutHalted => vec![correct("spec.etcd"), correct("spec.version")],
        C::QuotaTooLarge => vec![case.repair(Fault::Member), correct("spec.etcd.quotaBytes")],
        C::QuotaTooSmall | C::DatabaseFull => vec![correct("spec.etcd.quotaBytes"), Remedy::command(RECLAIM)],
        C::AlarmActive if reason.detail.as_deref() == Some(AlarmKind::Corrupt.name()) => {
            [case.repair(Fault::Member)].into_iter().chain(case.finish_pending()).collect()
        }
        // No restart for space, and no other quota, can pass a pending intent.
        C::AlarmActive if status.operation.is_some() => {
            case.finish_pending().into_iter().chain([wait]).collect()
        }
        C::AlarmActive => vec![Remedy::command(RECLAIM), correct("spec.etcd.quotaBytes")],
        C::MixedVersions => {
            let dead = status.members.iter().find(|m| m.state == "dead" && m.role == "voter");
            let replace = dead.map(|dead| overriding(Rule::I13, format!("ReplaceDead/{}", dead.id)));
            replace.or_else(|| case.overriding(Rule::I13)).into_iter().chain([wait]).collect()
        }
        C::RestartPausesWrites => {
            let restart = reason.member.map(|member| overriding(Rule::I3, restart::operation(member)));
            restart.into_iter().chain([case.repair(Fault::Agent)]).collect()
        }
        C::PeerRootsUnread => {
            let never = case.exchange_roots("", ", and the new one has not exchanged roots with all others");
            never.into_iter().chain([wait]).collect()
        }
        C::SiteUntrusted => case.exchange_roots("", ""),
        C::RootsDiffer => {
            case.exchange_roots(&format!(" --replace {site}"), ", and this one was installed again")
        }
        C::ApplicationsUnconfirmed => {
            vec![
                case.at_site(
                    Remedy::command("quorate certs rotate --continue")
                        .only_if("applications use their new certificates"),
                ),
            ]
        }
        C::BackupDiverged | C::BackupsExist | C::EpochConflict | C::NothingSurvives => {
            vec![Remedy::command(RECOVER).only_if("it is decided which data to keep")]
        }
        C::RestoreUsed | C::StillQuorate | C::RestoreOther => vec![remove("spec.restore")],
        C::MembersSurvive => vec![case.repair(Fault::Member), remove("spec.restore")],
        C::SourceUnusable => {
            let source = if status.restore.is_some() { "spec.restore" } else { "spec.bootstrap.from" };
            let keys = if status.restore.is_some() { "spec.backup.encryption" } else { source };
            let key = correct(&format!("{keys}.identitySecret")).only_if("the message names a private key");
            vec![
                key,
                case.repair(Fault::Backup).only_if("the message names a file or a store"),
                correct(source),
            ]
        }
        C::RestoreTooLarge | C::NoRoomToRestore => {
            let is_quota = reason.code == C::RestoreTooLarge;
            let first = if is_quota { correct("spec.etcd.quotaBytes") } else { case.repair(Fault::Member) };
            [first].into_iter().chain(status.restore.as_ref().map(|_| remove("spec.restore"))).collect()
        }
        C::RestoreRequested => {
            let apply = case.at_site(Remedy::edit(Edit::Apply, "spec")).only_if("the restore is meant");
            let unmeant =
                "the restore is not meant; if members are already stopped, quorate recover has to follow";
            vec![apply, remove("spec.restore").only_if(unmeant)]
        }
        C::RestoreMissed => {
            vec![Remedy { site: Some(status.observed_from.clone()), ..Remedy::edit(Edit::Apply, "spec") }]
        }
        C::RestoreInterrupted => {
            let quorate = status.holds(ConditionType::Quorate);
            let keep = if quorate { case.declare_lost() } else { vec![Remedy::command(RECOVER)] };
            keep.into_iter().chain([correct("spec.restore").only_if("the restore is still meant")]).collect()
        }
        C::V2Data => {
            let restore = Remedy::command(format!("{RECOVER} --epoch {}", status.epoch));
            vec![restore.only_if("the message names v2 keys that are not needed, and no client writes"), wait]
        }
        C::RestoreUnfinished => vec![correct("spec.restore")],
        C::RestoreOutdated => {
            let uid = status.uid.map_or_else(|| "UID".to_owned(), |uid| uid.to_string());
            vec![Remedy::edit(Edit::Set, "spec.restore.confirm").value(format!("{uid}/{}", reason.need))]
        }
        C::PlanRejected => vec![Remedy::command("quorate support-bundle")],
    }
}

#[test]
fn every_reason_has_a_remedy_with_what_its_action_needs() {
    for code in Code::ALL {
        let remedies = of(&Reason::new(*code), &Status::default());
        assert!(!remedies.is_empty(), "{}", code.name());
        for remedy in remedies {
            let complete = match remedy.action {
                Action::Wait => true,
                Action::ChangeSpec => {
                    remedy.field.is_some()
                        && remedy.value.is_some() == matches!(remedy.edit, Some(Edit::Set | Edit::Append))
                }
                Action::Override => remedy.rule.is_some() && remedy.operation.is_some(),
                Action::Command => remedy.command.is_some(),
                Action::Repair => remedy.fault.is_some(),
            };
            assert!(complete, "{}: {remedy:?}", code.name());
        }
    }
}
