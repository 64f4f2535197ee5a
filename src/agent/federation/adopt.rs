//! Adopts an external etcd (ADR 4): its CA, its members at the site that declares them, and the record once the etcd
//! was seen as declared.

use std::sync::Arc;

use quorate_core::adopt::{self, CertificateRequest, Foreign};
use quorate_core::ballot;
use quorate_core::federation::member::{IncarnationState, Process};
use quorate_core::federation::observed::{ListedMember, LocalMember, Status};
use quorate_core::federation::spec::AdoptSpec;
use quorate_core::id::{Digest, IncarnationId, PeerUrl, SiteName, Slot};
use quorate_core::reason::{Code, Reason};

use super::{Event, Federation};
use crate::ports::{Adoption as _, Fault, Peers as _, Runtime as _, Wanted, World};

/// While something is missing.
const AGAIN_MS: u64 = 1_000;
/// Certificates are renewed at two thirds of ninety days.
const RENEW_MS: u64 = 10 * 60 * 1000;

/// Digest of the external roots that are trusted; none = there are none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Trusted(Option<Digest>);

/// The state of the external CA at this site.
#[derive(Debug, Default)]
pub(super) struct Adopting {
    /// The roots in force; none = not set yet.
    trusted: Option<Trusted>,
    asking: bool,
    again_at: u64,
    /// The slots of the last request.
    slots: Vec<(Slot, PeerUrl)>,
    /// Missing certificates without which the local slots cannot be filled; none = not checked yet.
    missing: Option<usize>,
    failed: Option<String>,
}

impl<W: World> Federation<W> {
    /// The external etcd that is adopted by the effective spec or, before the bootstrap, by that of the ballot.
    pub(super) fn adopts(&self) -> Option<&AdoptSpec> {
        self.agreed()?.adopt.as_ref()
    }

    /// The same, if this site declares it and it may still have members.
    pub(super) fn declares(&self) -> Option<AdoptSpec> {
        let adopt = self.adopts().filter(|adopt| adopt.cluster == self.names.site)?;
        let listed = self.listed();
        let over = !listed.is_empty() && !listed.iter().any(|m| self.foreign(m));
        (!over).then(|| adopt.clone())
    }

    /// Whether quorate did not create a member: its URL names no slot.
    pub(super) fn foreign(&self, member: &ListedMember) -> bool {
        member.peer_url.slot(&self.names.federation.name).is_none()
    }

    /// Trusts the external CA, and gets its certificates for the local slots.
    pub(super) fn prepare_adoption(&mut self) {
        let Some(spec) = self.agreed().cloned() else { return };
        let roots = spec.adopt.as_ref().map(|adopt| adopt.peer_ca.as_str());
        let trusted = Some(Trusted(roots.map(|roots| Digest::of(roots.as_bytes()))));
        if self.adopting.trusted != trusted {
            match self.ports.adoption.trust(roots) {
                Ok(changed) => {
                    self.adopting = Adopting { trusted, ..Adopting::default() };
                    if changed {
                        let text = if roots.is_some() { "is trusted" } else { "is no longer trusted" };
                        self.event("ForeignPeerCA", format!("the peer CA of the external etcd {text}"));
                        self.ports.runtime.renew();
                    }
                }
                Err(error) => {
                    self.adoption_failed(&error);
                    return;
                }
            }
        }
        if let Some(adopt) = &spec.adopt {
            self.ask_for_certificates(&adopt.cluster);
        }
    }

    fn ask_for_certificates(&mut self, cluster: &SiteName) {
        let (now, slots) = (self.now(), self.urls());
        let Some(uid) = self.record.uid else { return };
        let due = now >= self.adopting.again_at || self.adopting.slots != slots;
        if self.adopting.asking || !due {
            return;
        }
        self.adopting.asking = true;
        if self.adopting.slots != slots {
            self.adopting.missing = None; // the old number is that of other slots
            self.adopting.slots.clone_from(&slots);
        }
        let (adoption, peers) = (Arc::clone(&self.ports.adoption), Arc::clone(&self.ports.peers));
        let (me, cluster, from) = (self.names.site.clone(), cluster.clone(), self.sender());
        self.spawn(async move {
            let get = async {
                let mut missing = 0;
                let mut failed = None;
                for Wanted { request, missing: needed } in adoption.requests(uid, &slots).await? {
                    let chain = if cluster == me {
                        adoption.certify(&me, uid, &request).await
                    } else {
                        let asked = peers.certify(&cluster, from, &request).await;
                        asked.map_err(|reason| Fault::new(reason.to_string()))
                    };
                    let taken = match chain {
                        Ok(Some(chain)) => adoption.install(uid, &request.kind, &chain).await.map(|()| true),
                        other => other.map(|_| false),
                    };
                    let there = *taken.as_ref().unwrap_or(&false);
                    failed = taken.err().or(failed);
                    missing += usize::from(needed && !there);
                }
                Ok((missing, failed))
            };
            Event::Certified(get.await)
        });
    }

    pub(super) fn certified(&mut self, done: Result<(usize, Option<Fault>), Fault>) {
        self.adopting.asking = false;
        let (missing, failed) = match done {
            Ok((missing, failed)) => (Some(missing), failed),
            Err(error) => (self.adopting.missing, Some(error)),
        };
        if missing == Some(0) && self.adopting.missing != Some(0) {
            let text = "the external CA has signed the peer certificates of this site".to_owned();
            self.event("ForeignCertificates", text);
        }
        self.adopting.missing = missing;
        let wait = if missing == Some(0) && failed.is_none() { RENEW_MS } else { AGAIN_MS };
        self.adopting.again_at = self.now() + wait;
        match failed {
            Some(error) => self.adoption_failed(&error),
            None => self.adopting.failed = None,
        }
    }

    fn adoption_failed(&mut self, error: &Fault) {
        let text = error.to_string();
        if self.adopting.failed.as_ref() != Some(&text) {
            tracing::warn!(
                federation = %self.names.federation,
                %error,
                "no certificate of the external CA yet; will retry"
            );
            self.adopting.failed = Some(text);
        }
    }

    /// Whether local members could not connect to external ones yet: their supervisors are not started.
    pub(super) fn uncertified(&self) -> bool {
        // The certificates of a slot with a new address were not checked yet.
        self.adopts().is_some() && (self.adopting.missing != Some(0) || self.adopting.slots != self.urls())
    }

    /// Why the local slots are not offered yet: a member must be able to reach the external ones before it is added.
    pub(super) fn held_up(&self) -> Option<Reason> {
        self.adopts()?;
        let about = |code: Code| Reason::new(code).site(&self.names.site);
        if self.uncertified() {
            let missing = self.adopting.missing.unwrap_or(0);
            return Some(about(Code::AdoptCertificateMissing).numbers(missing as u64, 0));
        }
        let listed = self.listed();
        let silent = listed.iter().find(|m| self.foreign(m) && !self.look.reaches(m.id, self.now()))?;
        Some(about(Code::AdoptPeerUnreachable).member(silent.id))
    }

    /// Signs for a site of this federation, or returns what the operator has signed (only at the declaring site).
    pub(super) async fn certify(
        &mut self,
        site: &SiteName,
        request: &CertificateRequest,
    ) -> Result<Option<String>, Reason> {
        let me = self.names.site.clone();
        let refused = |code: Code| Reason::new(code).site(&me);
        let uid = self.record.uid.ok_or_else(|| refused(Code::WaitingForClusters))?;
        let here = self.adopts().is_some_and(|adopt| adopt.cluster == self.names.site);
        if !here || !request.kind.belongs_to(site, &self.names.federation.name) {
            return Err(refused(Code::AdoptCertificateMissing));
        }
        let adoption = Arc::clone(&self.ports.adoption);
        adoption.certify(site, uid, request).await.map_err(|error| {
            if self.repeats.is_new(format!("certificate for {site}: {error}")) {
                tracing::warn!(
                    federation = %self.names.federation,
                    peer = %site,
                    %error,
                    "no certificate of the external CA"
                );
            }
            refused(Code::AdoptCertificateMissing)
        })
    }

    /// The external members, for which this site speaks: nothing but their status is known.
    pub(super) fn foreign_members(&self) -> Vec<LocalMember> {
        let Some(adopt) = self.declares() else { return Vec::new() };
        let speak = |m: ListedMember| {
            let slot = Slot::external(&adopt.cluster, m.id);
            let status = self.look.status(&slot).filter(|s| s.member == m.id).cloned();
            LocalMember {
                slot,
                // It has no incarnation; the id of the member is as unique.
                incarnation: IncarnationId(u128::from(m.id.0)),
                state: IncarnationState::Voter,
                member: Some(m.id),
                peer_url: m.peer_url,
                process: if status.is_some() { Process::Running } else { Process::Unknown },
                // Its flags belong to its owner: they are neither known nor compared.
                options: None,
                moves_to: None,
                restart: false,
                admitted: false,
                status,
                certificates_good: true,
            }
        };
        self.listed().into_iter().filter(|m| self.foreign(m)).map(speak).collect()
    }

    /// All votes are there: once the external etcd is seen as declared, the record adopts it. Nothing is started.
    pub(super) async fn take_over(&mut self) -> bool {
        let Some(adopt) = self.declares() else { return false };
        let statuses: Vec<Status> = self.look.foreign().cloned().collect();
        let seen = Foreign { statuses: &statuses, list: self.look.foreign_list() };
        match adopt::taken(&adopt, self.record.epoch, &self.names.federation.name, seen) {
            Ok(seeded) => {
                let next = ballot::learn(&self.record, seeded);
                let taken = self.persist(next).await;
                if taken {
                    let members = self.listed().len();
                    let text =
                        format!("cluster {} with {members} external members is adopted", seeded.cluster);
                    self.event("Adopted", text);
                    self.look.soon();
                }
                taken
            }
            Err(reason) => {
                self.ballot.waits = Some(reason);
                false
            }
        }
    }
}
