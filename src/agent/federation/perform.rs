//! Performs the commands of the controller with the adapters.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::controller::{Action, Command, Failure, Input, Question, Reply, Sender, Sponsorship};
use quorate_core::executor::{Call, CallResult};
use quorate_core::federation::member::Origin;
use quorate_core::federation::observed::Version;
use quorate_core::id::{PeerUrl, SiteName, Slot, Uid};
use quorate_core::reason::{Code, Reason};
use quorate_link::etcd::sampler::LIST_TIMEOUT;

use super::{Federation, Ports, reads};
use crate::adapters::{Records, Runtime};
use crate::adoption::{AdoptionFiles, Wanted};
use crate::fault::Fault;
use crate::local_backups::LocalBackups;
use crate::peers::FederationPeers;

/// How long an action for a member may take; stopping an etcd takes up to ten seconds.
const ACTION_TIMEOUT: Duration = Duration::from_secs(20);

/// The result of some work, unless it takes longer than so many ms.
async fn within<T>(ms: u64, work: impl Future<Output = Option<T>>) -> Option<T> {
    tokio::time::timeout(Duration::from_millis(ms), work).await.ok().flatten()
}

impl<T: Runtime, R: Records> Federation<T, R> {
    /// Starts work beside the task; its result is the next input.
    fn spawn<F>(&self, work: impl FnOnce(Arc<Ports<T, R>>) -> F)
    where
        F: Future<Output = Input> + Send + 'static,
    {
        self.work.push(Box::pin(futures::FutureExt::map(work(Arc::clone(&self.ports)), Some)));
    }

    /// Performs a command, or starts it. Never waits.
    #[expect(clippy::too_many_lines, reason = "one arm per command")]
    pub(super) fn perform(&mut self, command: Command) {
        match command {
            Command::Sample(slots, adopt) => {
                let now = self.ports.clock.now_ms();
                self.spawn(|io| async move {
                    Input::Sampled(Box::new(reads::sample(&io.etcd, slots, adopt.as_deref(), now).await))
                });
            }
            Command::Probe(target, ms) => self.spawn(|io| async move {
                Input::Probed { member: target.member, rtt_us: within(ms, Box::pin(io.etcd.probe(&target))).await }
            }),
            Command::Connect(target, ms) => self.spawn(|io| async move {
                Input::Connected(target.member, within(ms, Box::pin(io.etcd.connect(&target))).await.is_some())
            }),
            Command::List(slot) => self.spawn(|io| async move {
                let list = tokio::time::timeout(LIST_TIMEOUT, io.etcd.list(&slot)).await;
                Input::Listed(list.ok().flatten().map(|(list, _)| list))
            }),
            Command::Reach(target, ms) => self.spawn(|io| async move {
                let rtt_us = within(ms, Box::pin(io.etcd.probe(&target))).await;
                Input::Reached { member: target.member, peer_url: target.peer_url, rtt_us }
            }),
            Command::Compare(comparison) => {
                self.spawn(|io| async move { Input::Compared(Box::pin(reads::hashes(&io.etcd, &comparison)).await) });
            }
            Command::Compact(slot, revision) => {
                self.spawn(|io| async move { Input::Compacted(revision, io.etcd.compact(&slot, revision).await) });
            }
            Command::Disarm(slot, alarm) => {
                self.spawn(|io| async move { Input::Disarmed(alarm, io.etcd.disarm(&slot, alarm).await) });
            }
            Command::Inspect(version) => self.spawn(|io| async move {
                let late = |_| Err(Reason::new(Code::HostFault).detail(format!("etcd {version} does not answer to --version")));
                let found = tokio::time::timeout(ACTION_TIMEOUT, Box::pin(inspect(&*io.runtime, &version))).await.unwrap_or_else(late);
                Input::Inspected(version, found)
            }),
            Command::Downgrade(slot, minor) => {
                self.spawn(|io| async move { Input::Downgraded(minor, io.etcd.downgrade(&slot, minor).await) });
            }
            Command::SetAuthentication(slot, enabled) => self.spawn(|io| async move {
                Input::AuthenticationSet(Box::pin(io.etcd.set_authentication(&slot, enabled)).await.map_err(Into::into))
            }),
            Command::ProveRole(slot) => {
                self.spawn(|io| async move { Input::Role(reads::role(&io.etcd, &slot).await) });
            }
            Command::FindLeader(slots, ms) => {
                self.spawn(|io| async move { Input::Leader(within(ms, Box::pin(reads::leader(&io.etcd, &slots))).await) });
            }
            Command::Call { slot, call, deadline_ms, not_after_ms } => self.spawn(|io| async move {
                // Read at the last moment: the task may have waited for a write since the fence.
                if io.clock.now_ms() > not_after_ms {
                    return Input::Called(CallResult::NotSent);
                }
                Input::Called(io.etcd.call(&slot, &call, deadline_ms).await)
            }),
            Command::StepAside(slot, to, ms) => self.spawn(|io| async move {
                Input::SteppedAside(io.etcd.call(&slot, &Call::MoveLeader(to), ms).await)
            }),
            Command::TakeOver(leader, to, ms) => {
                let published = self.controller.other_members().endpoints;
                self.spawn(|io| async move {
                    let moved = within(ms, Box::pin(io.etcd.take_over(&leader, &published, to))).await;
                    Input::SteppedAside(moved.unwrap_or(CallResult::Unknown))
                });
            }
            Command::Member(action) => {
                let local_backups = self.local_backups.clone();
                self.spawn(|io| async move {
                    let late = |_| Err(Fault::new(format!("no answer within {ACTION_TIMEOUT:?}")));
                    let acted = tokio::time::timeout(ACTION_TIMEOUT, act(&*io.runtime, local_backups, action)).await;
                    Input::Acted(acted.unwrap_or_else(late).map_err(Into::into))
                });
            }
            Command::Vouch(slot, id, mark) => self.spawn(|io| async move {
                if let Err(error) = io.runtime.supervisors().vouch(&slot, id, mark).await {
                    tracing::debug!(%slot, %error, "the supervisor did not accept the mark for its directory");
                }
                Input::Vouched
            }),
            Command::PermitEviction(slot) => self.spawn(|io| async move {
                Input::EvictionPermitted(io.runtime.permit_eviction(slot.as_ref()).await.map_err(Into::into))
            }),
            Command::Renew => self.ports.runtime.renew(),
            Command::Trust(roots) => {
                let changed = self.ports.adoption.trust(roots.as_deref()).map_err(Into::into);
                self.controller.take(self.ports.clock.now_ms(), Input::Trusted(changed));
            }
            Command::Certify(uid, signer, slots) => {
                let other = Some(signer).filter(|signer| *signer != self.names.site);
                let (me, from) = (self.names.site.clone(), self.controller.sender());
                self.spawn(|io| async move {
                    let signer = other.as_ref().map(|site| (site, from));
                    Input::Certified(certify(&io.adoption, &io.peers, uid, &me, signer, &slots).await.map_err(Into::into))
                });
            }
            Command::Sign(id, site, uid, request) => self.spawn(|io| async move {
                let chain = io.adoption.certify(&site, uid, &request).await.map_err(Into::into);
                Input::Signed { id, site, chain }
            }),
            Command::Sponsor(id, site, uid, request) => {
                let chain = self.ports.sponsored.sign(&site, uid, &request).map(Some).map_err(Into::into);
                self.controller.take(self.ports.clock.now_ms(), Input::Signed { id, site, chain });
            }
            Command::Sponsorship(change) => {
                let (me, from) = (self.names.site.clone(), self.controller.sender());
                self.spawn(|io| async move { Input::SponsorshipChanged(Box::pin(sponsorship(&io, &me, from, *change)).await) });
            }
            Command::ReadRoots(slot) => self.spawn(|io| async move {
                let held = Box::pin(io.runtime.supervisors().held(&slot)).await.ok();
                Input::RootsRead(slot, held)
            }),
            Command::Ask { round, site, question, limit_ms } => {
                let (io, from) = (Arc::clone(&self.ports), self.controller.sender());
                self.work.push(Box::pin(within(limit_ms, async move {
                    let reply = io.peers.ask(&site, from, &question).await;
                    Some(Input::Replied { round, site, reply })
                })));
            }
            Command::Reply(id, reply) => {
                if let Some(peer) = self.replies.remove(&id) {
                    // The peer may have given up; what was promised is durable anyway.
                    let _ = peer.send(reply);
                }
                if self.replies.is_empty() {
                    // An emptied map keeps its first node.
                    self.replies.clear();
                }
            }
            Command::Publish(publication) => self.ports.peers.publish(*publication),
            Command::RequestBackup(revision) => self.local_backups.iter().for_each(|local_backups| local_backups.refresh(revision)),
            Command::Want(wanted) => self.local_backups.iter().for_each(|local_backups| local_backups.want(wanted)),
            Command::Backups(job) => self.local_backups.iter().for_each(|local_backups| local_backups.assign(*job.clone())),
            Command::AuditBackups => self.local_backups.iter().for_each(LocalBackups::audit),
            Command::End => self.ended = true,
            Command::Show => {
                let mut clients = self.ports.etcd.endpoints();
                // Applications on machines cannot resolve the names of Services.
                clients.retain(|(_, url)| self.ports.runtime.images() || !PeerUrl(url.as_str().into()).is_service());
                let published = self.controller.published(self.notes.events.clone(), &clients);
                self.notes.metrics.federation(&published.status);
                self.published.send_replace(Arc::new(published));
            }
            Command::Route => {
                let bundles = &self.ports.runtime.supervisors().bundles;
                // Before the sites are known, with which the bundles are written.
                let closes = self.controller.refuses_applications().is_some_and(|closed| bundles.close(closed));
                self.ports.runtime.share(self.controller.sender().uid, self.controller.sharing());
                if bundles.trust_users(self.controller.user_roots()) || closes {
                    self.ports.runtime.renew();
                }
                let others = self.controller.other_members();
                let local = self.ports.runtime.local_endpoints();
                self.ports.runtime.supervisors().routing.follow(&self.names.federation.name, others.endpoints.iter().chain(&local));
                self.ports.runtime.reach(others);
                self.ports.runtime.supervisors().listen(!self.controller.is_active());
                if let Some((local_backups, bytes)) = self.local_backups.as_ref().zip(self.controller.backup_room()) {
                    local_backups.set_size_limit(bytes);
                }
            }
            Command::Note(note) => self.notes.take(&self.names, note),
        }
    }
}

/// Runs the program of a version, and has the supervisors check that it starts on their data.
async fn inspect(runtime: &impl Runtime, version: &str) -> Result<Version, Reason> {
    let found = runtime.inspect(version).await?;
    runtime.supervisors().preflight(found).await.map(|()| found)
}

async fn act(
    runtime: &impl Runtime,
    local_backups: Option<LocalBackups>,
    action: Action,
) -> Result<(), Fault> {
    // The large calls are boxed: a thousand federations may wait for their first objects at once.
    match action {
        Action::Place(slots) => runtime.place(&slots).await,
        Action::Follow(slot, listed) => runtime.follow(&slot, &listed).await,
        Action::Supervise(wanted) => runtime.supervise(&wanted).await,
        Action::Resume => Box::pin(runtime.resume()).await,
        Action::Grant(grant) => {
            if let (Some(local_backups), Some(Origin::Backup(place))) = (local_backups, &grant.restore)
                && *place == local_backups.path()
            {
                Box::pin(local_backups.before_restore()).await?;
            }
            Box::pin(runtime.grant(&grant)).await
        }
        Action::Restart { slot, id, defragment } => {
            if !defragment && Box::pin(runtime.replace_supervisor(&slot)).await? {
                return Ok(());
            }
            Box::pin(runtime.supervisors().restart(&slot, id, defragment, 0)).await
        }
        Action::RestartStuck(slot, id, still_ms) => {
            Box::pin(runtime.supervisors().restart(&slot, id, false, still_ms)).await
        }
        Action::Archive(slot, id, reason) => {
            Box::pin(runtime.supervisors().stop(&slot, id, Some(reason))).await
        }
        Action::Stop(slot, id) => Box::pin(runtime.supervisors().stop(&slot, id, None)).await,
        Action::Fence(slot, id) => Box::pin(runtime.supervisors().fence(&slot, id)).await,
        Action::Suspend(slot) => runtime.suspend(&slot).await,
        Action::Retire(slot) => runtime.retire(&slot).await,
        Action::AbandonVolume(slot) => runtime.abandon_volume(&slot).await,
    }
}

/// Has a sponsor sign the peer certificates of the local members and of the probes, or the local site again.
async fn sponsorship<T: Runtime, R>(
    io: &Ports<T, R>,
    me: &SiteName,
    from: Sender,
    change: Sponsorship,
) -> Result<(), Failure> {
    let Sponsorship { uid, sponsor, slots } = change;
    if let Some(sponsor) = &sponsor {
        io.sponsored.expect(sponsor)?;
        let signed =
            certify(&io.sponsored.certificates, &io.peers, uid, me, Some((sponsor, from)), &slots).await?;
        if let (1.., failure) | (_, failure @ Some(_)) = signed {
            return Err(failure.unwrap_or_else(|| Failure::new("the sponsor has not signed")));
        }
    } else {
        let files = io.sponsored.clone();
        let ended = tokio::task::spawn_blocking(move || files.end(uid, &slots)).await;
        ended.map_err(|error| Fault::from_error(&error))??;
    }
    io.etcd.probe_with(sponsor.map(|_| io.sponsored.probe_pair()));
    io.runtime.renew();
    Ok(())
}

/// Has the external CA or a sponsor sign what the local slots need, here or at another site. Returns how many necessary certificates
/// are still missing, and the last error.
async fn certify(
    files: &AdoptionFiles,
    peers: &FederationPeers,
    uid: Uid,
    me: &SiteName,
    signer: Option<(&SiteName, Sender)>,
    slots: &[(Slot, PeerUrl)],
) -> Result<(usize, Option<Failure>), Fault> {
    let (mut missing, mut failed) = (0, None);
    for Wanted { request, missing: needed } in files.requests(uid, slots).await? {
        let chain = match signer {
            None => files.certify(me, uid, &request).await,
            Some((site, from)) => {
                match peers.ask(site, from, &Question::Certify(request.clone().into())).await {
                    Ok(Reply::Certified(Ok(chain))) => Ok(chain),
                    Ok(Reply::Certified(Err(reason))) | Err(reason) => Err(Fault::new(reason.to_string())),
                    Ok(_) => Ok(None),
                }
            }
        };
        let taken = match chain {
            Ok(Some(chain)) => files.install(uid, &request.kind, &chain).await.map(|()| true),
            other => other.map(|_| false),
        };
        missing += usize::from(needed && taken != Ok(true));
        failed = taken.err().or(failed);
    }
    Ok((missing, failed.map(Into::into)))
}
