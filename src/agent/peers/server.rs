//! gRPC server for other agents.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::Router;
use quorate_api::document::{self, format};
use quorate_api::peer::peer_server::{Peer, PeerServer};
use quorate_api::peer::sync_message::Message as Body;
use quorate_api::peer::{
    Document, Envelope, HelloReply, HelloRequest, KeepPart, Ping, Pong, ReachReply, ReachRequest,
    SyncMessage, ViewUpdate,
};
use quorate_core::controller::{Input, Question, Reply, Sender};
use quorate_core::federation::observed::SiteObservation;
use quorate_core::id::{Epoch, FederationKey, ObjectName, SiteName, Uid};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::serve::PeerIdentity;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::envelope::{self, Checked, Refusal};
use super::{Mesh, RECEIVED_MAX, ReceivedView, Rpc, copies, questions, removal_notices};
use crate::handle::Handle;
use crate::local_backups::standby::StandbyBackups;
use crate::local_backups::tail::PIECE_MAX;
use crate::local_backups::{LocalBackups, Offer};

/// Larger messages are refused before they are read (docs/internals/networking.md).
const LIMIT: usize = document::LIMIT + 64 * 1024;

struct Service {
    mesh: Arc<Mesh>,
    shutdown: Shutdown,
    /// Set while this agent is a standby replica.
    standby: Option<StandbyBackups>,
}

/// The service, ready for the transport.
pub fn router(mesh: Arc<Mesh>, standby: Option<StandbyBackups>, shutdown: Shutdown) -> Router {
    let service = PeerServer::new(Service { mesh, shutdown, standby }).max_decoding_message_size(LIMIT);
    tonic::service::Routes::new(service).prepare().into_axum_router()
}

impl Service {
    /// The site of a caller, and its address.
    fn certified<T>(&self, request: &Request<T>) -> Result<(SiteName, IpAddr), Status> {
        let peer = request.extensions().get::<PeerIdentity>();
        let site = envelope::certified(&self.mesh, peer).map_err(|refusal| {
            let source = peer.map_or_default(|peer| peer.source.to_string());
            self.refused(&source, &refusal)
        })?;
        if let Some(peer) = peer {
            self.mesh.contacts.presented(&site, peer.not_after);
        }
        Ok((site, peer.map_or_else(|| Ipv4Addr::UNSPECIFIED.into(), |peer| peer.source.ip())))
    }

    /// Checks the caller and the envelope of a single call.
    fn sender<T>(
        &self,
        request: &Request<T>,
        envelope: Option<&Envelope>,
    ) -> Result<(SiteName, Checked), Status> {
        let (site, from) = self.certified(request)?;
        let checked = envelope::check(&self.mesh, &site, envelope);
        let checked = checked.and_then(|checked| self.mesh.admit(&site, from, envelope).map(|_| checked));
        let checked = checked.map_err(|refusal| self.refused(site.as_str(), &refusal))?;
        Ok((site, checked))
    }

    /// Logs the details; the sender receives only the reason.
    fn refused(&self, peer: &str, refusal: &Refusal) -> Status {
        self.mesh.refuse(peer, refusal.reason, &refusal.detail);
        Status::permission_denied(refusal.reason)
    }

    /// Checks a request; returns its site, federation, sender and question.
    fn read<Q>(
        &self,
        request: Request<Document>,
        question: impl FnOnce(&str, &[u8]) -> Result<Q, document::DocumentError>,
    ) -> Result<(SiteName, FederationKey, Sender, Q), Status> {
        let (site, checked) = self.sender(&request, request.get_ref().envelope.as_ref())?;
        let Document { format, body, .. } = request.into_inner();
        let key = checked.federation.ok_or_else(|| self.not_a_member(&site))?;
        let question = question(&format, &body).map_err(|error| {
            self.mesh.refuse(site.as_str(), "BadDocument", &crate::chain(&error));
            Status::invalid_argument("BadDocument")
        })?;
        Ok((site, key, checked.from, question))
    }

    fn not_a_member(&self, site: &SiteName) -> Status {
        self.refused(site.as_str(), &Refusal { reason: "NotAMember", detail: String::new() })
    }

    /// Asks the task of the federation that a document is about.
    async fn ask(&self, rpc: Rpc, request: Request<Document>) -> Result<Response<Document>, Status> {
        let (site, key, _, question) = self.read(request, |given, body| questions::read(rpc, given, body))?;
        let reply = questions::write(&self.answer(&site, &key, question).await?);
        let (format, body) =
            reply.ok_or_else(|| Status::internal("the federation answered something else"))?;
        self.document(&key, format, body)
    }

    async fn answer(
        &self,
        site: &SiteName,
        key: &FederationKey,
        question: Question,
    ) -> Result<Reply, Status> {
        // Read before the lookup, since the last federation may be opened in between.
        let opening = self.mesh.opening.load(Ordering::Acquire);
        let handle = match self.mesh.handle(key) {
            None if opening => return Err(Status::unavailable("the agent is starting")),
            found => found.ok_or_else(|| self.not_a_member(site))?,
        };
        match handle.ask(site, question).await {
            None => Err(Status::unavailable("the agent is stopping")),
            Some(Reply::NotAMember) => Err(Status::permission_denied("NotAMember")),
            Some(reply) => Ok(reply),
        }
    }

    /// The local backup store for copies of a federation, with the uid and epoch that it accepts.
    async fn local_backups(
        &self,
        site: &SiteName,
        key: &FederationKey,
        from: Sender,
    ) -> Result<(LocalBackups, Uid, Epoch), Status> {
        if let (Some(standby), Some(uid)) = (&self.standby, from.uid) {
            return Ok((standby.local_backups(key, uid, from.epoch), uid, from.epoch));
        }
        let reply = self.answer(site, key, Question::LocalBackups).await?;
        match (self.mesh.handle(key).as_ref().and_then(Handle::local_backups), reply) {
            (Some(_), Reply::LocalBackups(Some((uid, _))))
                if from.uid.is_some_and(|theirs| theirs != uid) =>
            {
                Err(Status::failed_precondition("this site keeps the backups of another etcd of this name"))
            }
            (Some(local_backups), Reply::LocalBackups(Some((uid, epoch)))) => {
                Ok((local_backups.clone(), uid, epoch))
            }
            _ => Err(Status::unimplemented("this site keeps no backups")),
        }
    }

    fn document(
        &self,
        key: &FederationKey,
        format: &str,
        body: Result<Vec<u8>, document::DocumentError>,
    ) -> Result<Response<Document>, Status> {
        let body = body.map_err(|error| Status::internal(error.to_string()))?;
        let envelope = Some(self.mesh.envelope(Some(key), Sender::default()));
        Ok(Response::new(Document { envelope, format: format.to_owned(), body }))
    }
}

#[tonic::async_trait]
impl Peer for Service {
    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloReply>, Status> {
        let (site, _) = self.sender(&request, request.get_ref().envelope.as_ref())?;
        self.mesh.called_by(&site);
        self.mesh.greeted(&site, &request.get_ref().client_root);
        Ok(Response::new(HelloReply {
            envelope: Some(self.mesh.envelope(None, Sender::default())),
            capabilities: Vec::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            client_root: self.mesh.client_root(),
        }))
    }

    type SyncStream = ReceiverStream<Result<SyncMessage, Status>>;

    async fn sync(
        &self,
        request: Request<tonic::Streaming<SyncMessage>>,
    ) -> Result<Response<Self::SyncStream>, Status> {
        let (site, from) = self.certified(&request)?;
        let mesh = Arc::clone(&self.mesh);
        let mut incoming = request.into_inner();
        let (answers, stream) = mpsc::channel(4);
        self.shutdown.spawn_until(removal_notices::send_notices(
            Arc::clone(&mesh),
            site.clone(),
            answers.clone(),
        ));
        self.shutdown.spawn_until(async move {
            let mut last = (Vec::new(), 0);
            loop {
                match incoming.message().await {
                    Ok(Some(SyncMessage { message: Some(message) })) => {
                        if let Err(refusal) = listen(&mesh, (&site, from), message, &mut last, &answers).await
                        {
                            mesh.refuse(site.as_str(), refusal.reason, &refusal.detail);
                            // After any other violation the rest of the stream is not trusted.
                            if refusal.reason != "NotAMember" {
                                // The peer may have disconnected already.
                                let _ = answers.send(Err(Status::permission_denied(refusal.reason))).await;
                                break;
                            }
                        }
                    }
                    Ok(Some(SyncMessage { message: None })) => {}
                    Ok(None) | Err(_) => break,
                }
            }
            mesh.boots(&site, |boots| boots.ended(&last.0));
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }

    async fn vote(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Vote, request).await
    }

    async fn record(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Record, request).await
    }

    async fn propose(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Propose, request).await
    }

    async fn resolve(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Resolve, request).await
    }

    async fn certify(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Certify, request).await
    }

    async fn reach(&self, request: Request<ReachRequest>) -> Result<Response<ReachReply>, Status> {
        self.sender(&request, request.get_ref().envelope.as_ref())?;
        let address = request.into_inner().address;
        let error = super::reach::dial(&self.mesh.from, &address).await.err().unwrap_or_default();
        Ok(Response::new(ReachReply { error }))
    }

    async fn roots(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        let (site, _) = self.sender(&request, request.get_ref().envelope.as_ref())?;
        self.mesh.take_roots(&site, request.get_ref()).await.map(Response::new)
    }

    async fn copies(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        let read = |given: &str, body: &[u8]| document::decode::<Offer>(format::COPIES, given, body);
        let (site, key, from, offer) = self.read(request, read)?;
        let lacking = match (&self.standby, from.uid) {
            (Some(standby), Some(uid)) => standby.offered(&key, uid, from.epoch, &offer).await,
            _ => self.local_backups(&site, &key, from).await?.0.lacks(&offer.files, offer.restore),
        };
        let lacking = lacking.map_err(|fault| Status::failed_precondition(fault.to_string()))?;
        self.document(&key, format::COPIES, document::encode(&lacking))
    }

    async fn keep(&self, request: Request<tonic::Streaming<KeepPart>>) -> Result<Response<Document>, Status> {
        let (metadata, extensions, mut parts) = request.into_parts();
        let entry = parts.message().await?.and_then(|part| part.entry).unwrap_or_default();
        let read = |given: &str, body: &[u8]| document::decode(format::COPY, given, body);
        let (site, key, from, entry) = self.read(Request::from_parts(metadata, extensions, entry), read)?;
        let (local_backups, uid, epoch) = self.local_backups(&site, &key, from).await?;
        let taken = local_backups.store_copy((uid, epoch), entry, copies::parts(parts)).await;
        let sha256 = taken.map_err(|fault| Status::failed_precondition(fault.to_string()))?;
        self.document(&key, format::COPY, document::encode(&sha256))
    }

    async fn tail(&self, request: Request<tonic::Streaming<KeepPart>>) -> Result<Response<Document>, Status> {
        let (metadata, extensions, mut parts) = request.into_parts();
        let head = parts.message().await?.and_then(|part| part.entry).unwrap_or_default();
        let read = |given: &str, body: &[u8]| document::decode(format::TAIL, given, body);
        let (site, key, from, head) = self.read(Request::from_parts(metadata, extensions, head), read)?;
        let (local_backups, uid, _) = self.local_backups(&site, &key, from).await?;
        let mut bytes = Vec::new();
        while let Some(part) = parts.message().await? {
            bytes.extend(part.data);
            // Encryption adds a little.
            if bytes.len() > 2 * PIECE_MAX {
                return Err(Status::invalid_argument("the piece is too large"));
            }
        }
        let receipt = local_backups.take_beat(uid, head, bytes).await;
        let receipt = receipt.map_err(|fault| Status::failed_precondition(fault.to_string()))?;
        self.document(&key, format::TAIL, document::encode(&receipt))
    }

    async fn drain(&self, request: Request<Document>) -> Result<Response<Document>, Status> {
        self.ask(Rpc::Drain, request).await
    }
}

fn pong(mesh: &Mesh, seq: u64) -> SyncMessage {
    let envelope = Some(mesh.envelope(None, Sender::default()));
    SyncMessage { message: Some(Body::Pong(Pong { envelope, seq })) }
}

/// Processes one message of a stream.
async fn listen(
    mesh: &Mesh,
    (site, from): (&SiteName, IpAddr),
    message: Body,
    last: &mut (Vec<u8>, u64),
    answers: &mpsc::Sender<Result<SyncMessage, Status>>,
) -> Result<(), Refusal> {
    let envelope = match &message {
        Body::View(view) => view.envelope.as_ref(),
        Body::Ping(ping) => ping.envelope.as_ref(),
        Body::Retired(retired) => retired.envelope.as_ref(),
        Body::Pong(pong) => pong.envelope.as_ref(),
    };
    let checked = envelope::check(mesh, site, envelope)?;
    if last.0 == checked.boot && checked.seq <= last.1 {
        let detail = format!("{} after {}", checked.seq, last.1);
        return Err(Refusal { reason: "Replayed", detail });
    }
    let boot = mesh.admit(site, from, envelope)?;
    mesh.boots(site, |boots| boots.received(&boot, mesh.clock.now_ms()));
    *last = (checked.boot.clone(), checked.seq);
    mesh.received_at.lock().insert(site.clone(), mesh.clock.now_ms());
    match message {
        Body::View(view) => viewed(mesh, site, checked.federation, view).await,
        Body::Ping(ping) => {
            // Answered immediately, for the round trip. A full channel contains enough answers already.
            let _ = answers.try_send(Ok(pong(mesh, checked.seq)));
            pinged(mesh, site, ping).await;
            Ok(())
        }
        // Only the answering side of a stream sends these.
        Body::Retired(_) | Body::Pong(_) => Ok(()),
    }
}

async fn viewed(
    mesh: &Mesh,
    site: &SiteName,
    key: Option<FederationKey>,
    view: ViewUpdate,
) -> Result<(), Refusal> {
    let key = key.ok_or_else(|| Refusal { reason: "BadName", detail: String::new() })?;
    let mut observation: SiteObservation = document::decode(format::OBSERVATION, &view.format, &view.body)
        .map_err(|error| Refusal { reason: "BadDocument", detail: crate::chain(&error) })?;
    own_only(site, &observation)?;
    // The observation is kept until the next change.
    observation.members.shrink_to_fit();
    observation.links.shrink_to_fit();
    observation.reached.shrink_to_fit();
    let observation = Arc::new(observation);
    let age_ms = view.sample_age_ms;
    let true_at = mesh.clock.now_ms().saturating_sub(age_ms);
    let place = (site.clone(), key.clone());
    let message = {
        let mut received = mesh.received.lock();
        let same =
            |known: &&mut ReceivedView| known.version == view.version && known.observation == observation;
        if let Some(known) = received.get_mut(&place).filter(same) {
            // Peers repeat everything from time to time: then only the age is new.
            known.true_at = true_at;
            Input::Fresh { site: site.clone(), arrival: known.arrival, age_ms }
        } else {
            if !received.contains_key(&place)
                && received.keys().filter(|(s, _)| s == site).count() >= RECEIVED_MAX
            {
                return Err(Refusal {
                    reason: "NotAMember",
                    detail: format!("too many federations, {key} is one more"),
                });
            }
            // Under the lock, so that the number and the stored view belong together.
            let arrival = mesh.arrivals.fetch_add(1, Ordering::Relaxed);
            let version = view.version;
            received.insert(
                place,
                ReceivedView { observation: Arc::clone(&observation), version, true_at, arrival },
            );
            Input::View { site: site.clone(), observation, age_ms, arrival }
        }
    };
    // After storing it: a task that is registered in between reads the stored view.
    if let Some(handle) = mesh.handle(&key) {
        handle.send(message).await;
    }
    Ok(())
}

/// An agent may report only its own site and members.
fn own_only(site: &SiteName, observation: &SiteObservation) -> Result<(), Refusal> {
    let external =
        observation.members.iter().map(|m| &m.slot).chain(observation.offers.iter().map(|o| &o.slot));
    let external = external.map(|slot| &slot.site).chain([&observation.site]).find(|other| *other != site);
    match external {
        Some(other) => {
            Err(Refusal { reason: "SpeaksForOthers", detail: format!("{site} speaks for {other}") })
        }
        None => Ok(()),
    }
}

async fn pinged(mesh: &Mesh, site: &SiteName, ping: Ping) {
    let now = mesh.clock.now_ms();
    mesh.contacts.pinged(site, (ping.wall_ms, Clock::unix_millis()), ping.contacts);
    mesh.receive_unscoped(site, ping.unscoped);
    for fresh in ping.fresh {
        let (Ok(namespace), Ok(name)) = (ObjectName::new(&fresh.namespace), ObjectName::new(&fresh.name))
        else {
            continue;
        };
        let key = FederationKey { namespace, name };
        let current = {
            let mut received = mesh.received.lock();
            match received.get_mut(&(site.clone(), key.clone())) {
                // Another version is not refreshed: its view is on the way.
                Some(received) if received.version == fresh.version => {
                    received.true_at = now.saturating_sub(fresh.sample_age_ms);
                    Some(received.arrival)
                }
                _ => None,
            }
        };
        if let (Some(arrival), Some(handle)) = (current, mesh.handle(&key)) {
            let age_ms = fresh.sample_age_ms;
            handle.send(Input::Fresh { site: site.clone(), arrival, age_ms }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::federation::observed::SlotOffer;
    use quorate_core::id::{IncarnationId, PeerUrl, Slot};

    use super::*;

    #[test]
    fn an_agent_reports_for_its_own_site_only() {
        let (east, west) = (SiteName::new("east").unwrap(), SiteName::new("west").unwrap());
        let mut observation = SiteObservation::empty(east.clone());
        own_only(&east, &observation).unwrap();
        assert_eq!(own_only(&west, &observation).unwrap_err().reason, "SpeaksForOthers");
        observation.offers.push(SlotOffer {
            slot: Slot { site: west, ordinal: 0, zone: default_zone() },
            peer_url: PeerUrl("https://main-west-0.west.test:2380".into()),
            incarnation: IncarnationId(1),
        });
        assert_eq!(own_only(&east, &observation).unwrap_err().reason, "SpeaksForOthers");
    }
}
