//! Outgoing stream to one peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_api::document::format;
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::peer::sync_message::Message;
use quorate_api::peer::{Contact, Fresh, HelloRequest, Ping, SyncMessage, ViewUpdate};
use quorate_core::controller::Sender;
use quorate_core::id::{FederationKey, SiteName};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_link::transport::{Channel, dial};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::{Mesh, removal_notices};

/// Interval of pings, which refresh the age of everything that did not change (docs/internals/networking.md).
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// Interval of pings until the distance is settled, because the timers of a bootstrap and of a new spec depend on it.
const FIRST_PINGS_INTERVAL: Duration = Duration::from_millis(200);
/// A ping that is not answered by then does not count for the distance.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval for sending everything again, in case something got lost.
const RESEND_INTERVAL: Duration = Duration::from_mins(1);
/// Minimum time between two messages about one federation; the next one contains all changes meanwhile.
const SPACING_MS: u64 = 100;
/// Minimum time between two checks for changes, which cover all federations.
const GATHER_MS: u64 = 20;
/// Messages that are created at once: those of a thousand federations would use memory that is never needed again.
const AT_ONCE: usize = 32;
/// Delay before a broken stream is opened again; doubled with each failure.
const BACK_OFF: Duration = Duration::from_millis(100);
const BACK_OFF_MAX: Duration = Duration::from_secs(3);
/// A stream that lasted this long did not fail at its start.
const SETTLED_MS: u64 = 5_000;

/// Keeps a stream to one peer until dropped.
pub(super) async fn stream_to_peer(mesh: Arc<Mesh>, peer: SiteName, channel: Channel, called: Arc<Notify>) {
    let mut wait = Backoff::new(BACK_OFF, BACK_OFF_MAX);
    let mut reported = String::new();
    loop {
        let began = mesh.clock.now_ms();
        let ended = session(&mesh, &peer, channel.clone()).await.err();
        let why = ended.as_ref().map_or_else(|| "the peer ended the stream".to_owned(), dial::failure);
        mesh.contacts.distrusted(&peer, ended.as_ref().and_then(dial::untrusted));
        mesh.contacts.lost(&peer, &why);
        // Logged once per cause: a peer that is unreachable for a day would fill the log.
        if why != reported {
            tracing::info!(peer = %peer, why, "no stream to the peer");
            reported = why;
        }
        if mesh.clock.now_ms().saturating_sub(began) > SETTLED_MS {
            wait.reset();
            reported.clear();
        }
        tokio::select! {
            () = tokio::time::sleep(wait.pause()) => {}
            () = called.notified() => wait.reset(),
        }
    }
}

async fn session(mesh: &Arc<Mesh>, peer: &SiteName, channel: Channel) -> Result<(), tonic::Status> {
    let mut client = PeerClient::new(channel);
    let hello = HelloRequest {
        envelope: Some(mesh.envelope(None, Sender::default())),
        capabilities: Vec::new(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        client_root: mesh.client_root(),
    };
    let mut request = tonic::Request::new(hello);
    request.set_timeout(super::CALL_TIMEOUT);
    let reply = client.hello(request).await?.into_inner();
    mesh.boots(peer, |boots| {
        boots.answered(reply.envelope.map_or_default(|envelope| envelope.boot_id));
    });
    mesh.contacts.connected(peer, &reply.version);
    mesh.greeted(peer, &reply.client_root);
    tracing::info!(peer = %peer, version = reply.version, "connected to the peer");
    let (outgoing, stream) = mpsc::channel(64);
    let mut incoming = client.sync(ReceiverStream::new(stream)).await?.into_inner();
    let mut sent = Sent::default();
    let mut wake = mesh.wake.subscribe();
    let mut ping = tokio::time::interval(FIRST_PINGS_INTERVAL);
    // The last ping without an answer, with the time when it was sent. One measurement at a time is enough.
    let mut pinged: Option<(u64, Duration)> = None;
    let mut all = tokio::time::interval(RESEND_INTERVAL);
    all.reset();
    let mut again: Option<u64> = Some(0);
    loop {
        let pause = again.map(|at| Duration::from_millis(at.saturating_sub(mesh.clock.now_ms())));
        tokio::select! {
            message = incoming.message() => match message? {
                Some(SyncMessage { message: Some(Message::Pong(answer)) }) => {
                    let Some((_, at)) = pinged.take_if(|(seq, _)| *seq == answer.seq) else { continue };
                    if mesh.note_round_trip(peer, mesh.clock.elapsed().saturating_sub(at)) && ping.period() != PING_INTERVAL {
                        ping = tokio::time::interval(PING_INTERVAL);
                        ping.reset();
                    }
                }
                Some(SyncMessage { message: Some(Message::Retired(retired)) }) => {
                    if let Err(refusal) = removal_notices::receive_notice(mesh, peer, retired).await {
                        mesh.refuse(peer.as_str(), refusal.reason, &refusal.detail);
                    }
                }
                Some(_) => {}
                None => return Ok(()),
            },
            _ = ping.tick() => {
                let age = seconds(mesh.age_ms(peer).unwrap_or(u64::MAX));
                let rtt = mesh.round_trip(peer).map(|d| Duration::from_micros(d.rtt_us.into()).as_secs_f64());
                mesh.metrics.peer(peer.as_str(), age, rtt);
                let now = mesh.clock.elapsed();
                let open = pinged.is_some_and(|(_, at)| now.saturating_sub(at) < PING_TIMEOUT);
                let (seq, message) = fresh(mesh, peer);
                send(&outgoing, message).await?;
                if !open {
                    pinged = Some((seq, now));
                }
            }
            _ = all.tick() => {
                sent = Sent::default();
                again = Some(0);
            }
            changed = wake.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                again = Some(again.unwrap_or(0).max(sent.checked_at + GATHER_MS));
            }
            () = tokio::time::sleep(pause.unwrap_or(RESEND_INTERVAL)), if again.is_some() => {
                let (messages, next) = sent.changed(mesh, peer);
                for message in messages {
                    send(&outgoing, message).await?;
                }
                again = next;
            }
        }
    }
}

fn seconds(ms: u64) -> f64 {
    Duration::from_millis(ms.min(u64::from(u32::MAX))).as_secs_f64()
}

async fn send(outgoing: &mpsc::Sender<SyncMessage>, message: Message) -> Result<(), tonic::Status> {
    let message = SyncMessage { message: Some(message) };
    outgoing.send(message).await.map_err(|_| tonic::Status::unavailable("the stream broke"))
}

/// The versions that were sent on this stream, and when.
#[derive(Default)]
struct Sent {
    checked_at: u64,
    /// All changes up to this one were sent.
    through: u64,
    versions: BTreeMap<FederationKey, (u64, Sender, u64)>,
}

impl Sent {
    /// The changes for this peer, and when to check again because some were too early.
    fn changed(&mut self, mesh: &Mesh, peer: &SiteName) -> (Vec<Message>, Option<u64>) {
        let now = mesh.clock.now_ms();
        let (mut messages, mut next) = (Vec::new(), None::<u64>);
        let (before, mut through) = (self.through, u64::MAX);
        self.checked_at = now;
        let published = mesh.published.lock();
        let newest = mesh.changes.load(Ordering::Relaxed);
        for (key, published) in published
            .iter()
            .filter(|(_, published)| published.change > before && published.sites.contains(peer))
        {
            let sent = self.versions.get(key).copied();
            if sent
                .is_some_and(|(version, from, _)| version == published.version && from == published.envelope)
            {
                continue;
            }
            let due = sent.map_or(0, |(.., at)| at + SPACING_MS);
            if due > now || messages.len() == AT_ONCE {
                next = Some(next.unwrap_or(u64::MAX).min(due.max(now)));
                through = through.min(published.change - 1);
                continue;
            }
            self.versions.insert(key.clone(), (published.version, published.envelope, now));
            messages.push(Message::View(ViewUpdate {
                envelope: Some(mesh.envelope(Some(key), published.envelope)),
                format: format::OBSERVATION.to_owned(),
                body: published.body.to_vec(),
                version: published.version,
                sample_age_ms: now.saturating_sub(published.true_at),
            }));
        }
        self.through = through.min(newest);
        (messages, next)
    }
}

/// A ping, with its sequence number.
fn fresh(mesh: &Mesh, peer: &SiteName) -> (u64, Message) {
    let now = mesh.clock.now_ms();
    let fresh = mesh
        .published
        .lock()
        .iter()
        .filter(|(_, published)| published.sites.contains(peer))
        .map(|(key, published)| Fresh {
            namespace: key.namespace.to_string(),
            name: key.name.to_string(),
            version: published.version,
            sample_age_ms: now.saturating_sub(published.true_at),
        })
        .collect();
    let peers = mesh.peers();
    let contacts = peers.iter().map(|site| Contact {
        site: site.to_string(),
        age_ms: mesh.age_ms(site),
        rtt_us: mesh.round_trip(site).map(|distance| distance.rtt_us.into()),
    });
    let (contacts, wall_ms) = (contacts.collect(), Clock::unix_millis());
    let envelope = mesh.envelope(None, Sender::default());
    (
        envelope.seq,
        Message::Ping(Ping {
            envelope: Some(envelope),
            fresh,
            wall_ms,
            contacts,
            unscoped: mesh.own_unscoped(),
        }),
    )
}
