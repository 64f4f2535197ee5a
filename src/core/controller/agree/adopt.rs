//! Adopts an external etcd (ADR 4): its CA, its members at the site that declares them, and the record once the etcd
//! was seen as declared.

use crate::adopt::{self, CertificateRequest, ExternalEtcd};
use crate::controller::durable::{After, Change};
use crate::controller::{Command, Controller, Failure, Note, Reply, RequestId};
use crate::federation::member::{IncarnationState, Process};
use crate::federation::observed::{ListedMember, LocalMember, Status};
use crate::federation::spec::AdoptSpec;
use crate::id::{Digest, IncarnationId, PeerUrl, SiteName, Slot};
use crate::reason::{Code, Reason};
use crate::{ballot, trust};

/// Delay between two requests for certificates while one is missing.
const CERTIFY_RETRY_MS: u64 = 1_000;
/// Certificates are renewed at two thirds of ninety days.
const RENEW_MS: u64 = 10 * 60 * 1000;

/// Digest of the external roots that are trusted; none = there are none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trusted(Option<Digest>);

/// The state of the external CA at this site.
#[derive(Debug, Default)]
pub(crate) struct Adopting {
    /// The roots that are trusted now; none = not set yet.
    trusted: Option<Trusted>,
    /// The roots that are being set.
    trusting: Option<Trusted>,
    asking: bool,
    again_at: u64,
    /// The slots of the last request.
    slots: Vec<(Slot, PeerUrl)>,
    /// Missing certificates without which the local slots cannot be filled; none = not checked yet.
    missing: Option<usize>,
}

impl Controller {
    /// The external etcd that is adopted by the effective spec or, before the bootstrap, by that of the ballot.
    pub(crate) fn adopts(&self) -> Option<&AdoptSpec> {
        self.record.agreed()?.adopt.as_ref()
    }

    /// The external etcd, if this site declares it and it may still have members.
    pub(crate) fn declares(&self) -> Option<&AdoptSpec> {
        let adopt = self.adopts().filter(|adopt| adopt.cluster == self.names.site)?;
        (self.listed().next().is_none() || self.listed().any(|m| self.external(m))).then_some(adopt)
    }

    /// Whether quorate did not create a member: its URL names no slot.
    pub(super) fn external(&self, member: &ListedMember) -> bool {
        member.peer_url.slot(&self.names.federation.name).is_none()
    }

    /// Trusts the external CA, and gets its certificates for the local slots.
    pub(crate) fn prepare_adoption(&mut self) {
        let Some(spec) = self.record.agreed().cloned() else { return };
        let roots = spec.adopt.as_ref().map(|adopt| adopt.peer_ca.as_str());
        let trusted = Some(Trusted(roots.map(|roots| Digest::of(roots.as_bytes()))));
        if self.adopting.trusting.is_some() {
            return;
        }
        if self.adopting.trusted == trusted {
            spec.adopt.iter().for_each(|adopt| self.ask_for_certificates(&adopt.cluster));
        } else if self.adopting.trusted.is_some() || self.now >= self.adopting.again_at {
            self.adopting = Adopting { trusting: trusted, ..Adopting::default() };
            self.commands.push(Command::Trust(roots.map(str::to_owned)));
        }
    }

    pub(crate) fn trusted(&mut self, changed: Result<bool, Failure>) {
        let Some(trusted) = self.adopting.trusting.take() else { return };
        match changed {
            Ok(changed) => {
                self.adopting.trusted = Some(trusted);
                if changed {
                    let text = if trusted.0.is_some() { "is trusted" } else { "is no longer trusted" };
                    self.event("ForeignPeerCA", format!("the peer CA of the external etcd {text}"));
                    self.commands.push(Command::Renew);
                }
            }
            Err(failure) => {
                self.adopting.again_at = self.now + CERTIFY_RETRY_MS;
                self.adoption_failed(failure);
            }
        }
    }

    fn ask_for_certificates(&mut self, cluster: &SiteName) {
        let slots = self.urls();
        let Some(uid) = self.record.uid else { return };
        let due = self.now >= self.adopting.again_at || self.adopting.slots != slots;
        if self.adopting.asking || !due {
            return;
        }
        self.adopting.asking = true;
        if self.adopting.slots != slots {
            self.adopting.missing = None; // the old number is that of other slots
            self.adopting.slots.clone_from(&slots);
        }
        self.commands.push(Command::Certify(uid, cluster.clone(), slots));
    }

    pub(crate) fn certified(&mut self, done: Result<(usize, Option<Failure>), Failure>) {
        self.adopting.asking = false;
        let (missing, failed) = match done {
            Ok((missing, failed)) => (Some(missing), failed),
            Err(failure) => (self.adopting.missing, Some(failure)),
        };
        if missing == Some(0) && self.adopting.missing != Some(0) {
            let text = "the external CA has signed the peer certificates of this site".to_owned();
            self.event("ForeignCertificates", text);
        }
        self.adopting.missing = missing;
        let wait = if missing == Some(0) && failed.is_none() { RENEW_MS } else { CERTIFY_RETRY_MS };
        self.adopting.again_at = self.now + wait;
        if let Some(failure) = failed {
            self.adoption_failed(failure);
        }
    }

    fn adoption_failed(&mut self, failure: Failure) {
        let message = "no certificate of the external CA yet; will retry";
        self.note(Note::Warning { peer: None, message, cause: failure.text });
    }

    /// Whether local members could not connect to external ones yet: their supervisors are not started.
    pub(crate) fn uncertified(&self) -> bool {
        // The certificates of a slot with a new address were not checked yet.
        self.adopts().is_some() && (self.adopting.missing != Some(0) || self.adopting.slots != self.urls())
    }

    /// Why the local slots are not offered yet: a member must be able to reach the external ones before it is added.
    pub(crate) fn blocked_by(&self) -> Option<Reason> {
        self.adopts()?;
        let about = |code: Code| Reason::new(code).site(&self.names.site);
        if self.uncertified() {
            let missing = self.adopting.missing.unwrap_or(0);
            return Some(about(Code::AdoptCertificateMissing).numbers(missing as u64, 0));
        }
        let silent =
            self.listed().find(|m| self.external(m) && !self.observer.links.reaches(m.id, self.now))?;
        Some(about(Code::AdoptPeerUnreachable).member(silent.id))
    }

    /// Signs for a site of this federation as its sponsor. During an adoption the declaring site signs with the external
    /// CA, or returns what the operator has signed.
    pub(super) fn sign(&mut self, id: RequestId, site: SiteName, request: Box<CertificateRequest>) {
        let here = self.adopts().is_some_and(|adopt| adopt.cluster == self.names.site);
        match self.record.uid {
            None => self.unsigned(id, Code::WaitingForClusters),
            Some(uid) if here && request.kind.belongs_to(&site, &self.names.federation.name) => {
                self.commands.push(Command::Sign(id, site, uid, request));
            }
            Some(uid)
                if self.adopts().is_none()
                    && self.view().is_some_and(|view| trust::signs(view, &site, &request.kind)) =>
            {
                self.commands.push(Command::Sponsor(id, site, uid, request));
            }
            Some(_) if self.adopts().is_none() => self.unsigned(id, Code::NotAcknowledged),
            Some(_) => self.unsigned(id, Code::AdoptCertificateMissing),
        }
    }

    pub(crate) fn signed(&mut self, id: RequestId, site: SiteName, chain: Result<Option<String>, Failure>) {
        match chain {
            Ok(chain) => self.commands.push(Command::Reply(id, Reply::Certified(Ok(chain)))),
            Err(failure) => {
                let message = "cannot sign a peer certificate";
                self.note(Note::Warning { peer: Some(site), message, cause: failure.text });
                self.unsigned(id, Code::AdoptCertificateMissing);
            }
        }
    }

    fn unsigned(&mut self, id: RequestId, code: Code) {
        let reason = Reason::new(code).site(&self.names.site);
        self.commands.push(Command::Reply(id, Reply::Certified(Err(reason))));
    }

    /// The external members, which this site reports: nothing but their status is known.
    pub(crate) fn external_members(&self) -> Vec<LocalMember> {
        let Some(adopt) = self.declares() else { return Vec::new() };
        let report = |m: &ListedMember| {
            let slot = Slot::external(&adopt.cluster, m.id);
            let status = self.observer.status(&slot).filter(|s| s.member == m.id).cloned();
            LocalMember {
                slot,
                // It has no incarnation; the id of the member is as unique.
                incarnation: IncarnationId(u128::from(m.id.0)),
                state: IncarnationState::Voter,
                member: Some(m.id),
                peer_url: m.peer_url.clone(),
                process: if status.is_some() { Process::Running } else { Process::Unknown },
                // Its flags belong to its owner: they are neither known nor compared.
                options: None,
                moves_to: None,
                restart: false,
                admitted: false,
                volume: None,
                status,
                certificates_good: true,
                health: None,
                stuck: false,
            }
        };
        self.listed().filter(|m| self.external(m)).map(report).collect()
    }

    /// All votes are there: once the external etcd is seen as declared, the record adopts it. Nothing is started.
    pub(super) fn finish_adoption(&mut self) {
        let Some(adopt) = self.declares() else { return };
        let statuses: Vec<Status> = self.observer.external().cloned().collect();
        let seen = ExternalEtcd { statuses: &statuses, list: self.observer.external_list() };
        match adopt::taken(adopt, self.record.epoch, &self.names.federation.name, seen) {
            Ok(seeded) => {
                let (cluster, members) = (seeded.cluster, self.listed().count());
                let text = format!("cluster {cluster} with {members} external members is adopted");
                let change = Change::record(ballot::learn(&self.record, seeded));
                self.write(change.event("Adopted", text).after(After::Poll));
            }
            Err(reason) => self.ballot.waits = Some(reason),
        }
    }
}
