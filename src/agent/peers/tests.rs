//! Tests the meshes of two agents over real TLS on loopback, and what they refuse.

use std::sync::Arc;
use std::time::Duration;

use quorate_api::document::{self, format};
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::peer::sync_message::Message as Body;
use quorate_api::peer::{Document, Envelope, HelloRequest, Ping, SyncMessage, ViewUpdate};
use quorate_core::controller::{Publication, Sender};
use quorate_core::federation::observed::SiteObservation;
use quorate_core::id::{BootId, FederationKey, ObjectName, SiteName};
use quorate_link::clock::Clock;
use quorate_link::identity::Identity;
use quorate_link::pki::SitePki;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::{Admit, Source, TlsStore, Trust};
use quorate_link::transport::{self, Channel, Limits, dial};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tonic::{Code, Status};

use super::{Mesh, Setup, router};
use crate::metrics::Metrics;

const DOMAIN: &str = "quorate.test";

struct Agent {
    site: SiteName,
    mesh: Arc<Mesh>,
    metrics: Arc<Metrics>,
    tls: TlsStore,
    address: String,
    shutdown: Shutdown,
}

struct Pair {
    east: Agent,
    west: Agent,
    _state: TempDir,
}

fn key() -> FederationKey {
    FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new("main").unwrap() }
}

async fn pair() -> Pair {
    let state = tempfile::tempdir().unwrap();
    let pki = ["east", "west"].map(|site| SitePki::init(&state.path().join(site), site, DOMAIN).unwrap());
    for one in &pki {
        for two in &pki {
            one.trust().write(two.site(), &two.roots().unwrap()).unwrap();
        }
    }
    let listeners =
        [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
    let addresses = [0, 1].map(|i: usize| listeners[i].local_addr().unwrap().to_string());
    let mut agents = Vec::new();
    for (i, listener) in listeners.into_iter().enumerate() {
        let site = SiteName::new(pki[i].site()).unwrap();
        let leaf = pki[i].agent_pair();
        let trust = Trust::Folder(pki[i].trust());
        let tls = TlsStore::load(Source { trust_domain: DOMAIN.into(), leaf, trust }).unwrap();
        let metrics = Metrics::shared();
        let setup = Setup {
            site: site.clone(),
            mesh: "m1".to_owned(),
            peers: vec![(SiteName::new(pki[1 - i].site()).unwrap(), vec![addresses[1 - i].clone()])],
            from: vec!["127.0.0.0/8".parse().unwrap()],
            boot: BootId(i as u128),
            tls: tls.clone(),
            pki: pki[i].clone(),
            memory: state.path().join(site.as_str()).join("peers.json"),
            clock: Clock::start(),
        };
        let mesh = Mesh::new(setup, Arc::clone(&metrics)).unwrap();
        let shutdown = Shutdown::new();
        let routes = router(Arc::clone(&mesh), None, shutdown.clone());
        let limits = Limits::default();
        let served = transport::serve(
            listener,
            tls.clone(),
            Admit::AnyAgent,
            routes,
            limits,
            Arc::default(),
            shutdown.clone(),
        );
        shutdown.spawn(served);
        let address = addresses[i].clone();
        agents.push(Agent { site, mesh, metrics, tls, address, shutdown });
    }
    let west = agents.pop().unwrap();
    let east = agents.pop().unwrap();
    Pair { east, west, _state: state }
}

impl Agent {
    /// A plain client with the certificate of this agent, without the checks of the real client.
    fn call(&self, other: &Self) -> PeerClient<Channel> {
        let expected = Identity::agent(other.site.to_string());
        PeerClient::new(dial::connect(&other.address, &self.tls, expected).unwrap())
    }

    fn envelope(&self) -> Envelope {
        self.mesh.envelope(None, Sender::default())
    }

    async fn hello(&self, other: &Self, envelope: Option<Envelope>) -> Result<(), Status> {
        let request = HelloRequest { envelope, ..HelloRequest::default() };
        self.call(other).hello(request).await.map(drop)
    }

    fn refused(&self, reason: &str) -> bool {
        self.metrics.render().contains(&format!("quorate_refusals_total{{reason=\"{reason}\"}} 1"))
    }

    fn publish(&self, version: u64) {
        let observation = Arc::new(SiteObservation::empty(self.site.clone()));
        super::FederationPeers::new(Arc::clone(&self.mesh), key()).publish(Publication {
            federation: key(),
            from: Sender::default(),
            observation,
            true_at: self.mesh.clock.now_ms(),
            sites: ["east", "west"].map(|site| SiteName::new(site).unwrap()).to_vec(),
            version,
            removal_notices: Vec::new(),
        });
    }
}

#[tokio::test]
async fn envelopes_must_match_the_certificate() {
    let Pair { east, west, _state } = pair().await;
    east.hello(&west, Some(east.envelope())).await.unwrap();
    let cases: [(&str, Option<Envelope>); 5] = [
        ("NoEnvelope", None),
        ("OtherMesh", Some(Envelope { mesh: "m2".into(), ..east.envelope() })),
        ("SenderMismatch", Some(Envelope { sender_site: "west".into(), ..east.envelope() })),
        ("Protocol", Some(Envelope { proto_min: 7, proto_max: 9, ..east.envelope() })),
        ("BadName", Some(Envelope { namespace: "A".into(), name: "b".into(), ..east.envelope() })),
    ];
    for (reason, envelope) in cases {
        let status = east.hello(&west, envelope).await.unwrap_err();
        assert_eq!((status.code(), status.message()), (Code::PermissionDenied, reason));
        assert!(west.refused(reason), "{reason}");
    }
    // A peer that once used a higher protocol version must not use a lower one.
    east.hello(&west, Some(Envelope { proto_max: 4, ..east.envelope() })).await.unwrap();
    let status = east.hello(&west, Some(east.envelope())).await.unwrap_err();
    assert_eq!(status.message(), "PeerDowngraded");
    west.hello(&east, Some(west.envelope())).await.unwrap();
}

#[tokio::test]
async fn a_federation_that_is_not_known_receives_nothing() {
    let Pair { east, west, _state } = pair().await;
    let envelope = Some(east.mesh.envelope(Some(&key()), Sender::default()));
    let body = document::encode(&()).unwrap();
    let request = Document { envelope, format: format::RECORD_SUMMARY.to_owned(), body };
    // "Not a member" would be a definite answer, and the record may not be read yet.
    west.mesh.opening(true);
    let status = east.call(&west).record(request.clone()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::Unavailable, "the agent is starting"));
    west.mesh.opening(false);
    let status = east.call(&west).record(request.clone()).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::PermissionDenied, "NotAMember"));
    let status = east.call(&west).vote(request).await.unwrap_err();
    assert_eq!((status.code(), status.message()), (Code::InvalidArgument, "BadDocument"));
}

#[tokio::test]
async fn a_stream_is_cut_at_the_first_lie() {
    let Pair { east, west, _state } = pair().await;
    let view = |envelope: Envelope, observation: &SiteObservation| {
        Body::View(ViewUpdate {
            envelope: Some(envelope),
            format: format::OBSERVATION.to_owned(),
            body: document::encode(observation).unwrap(),
            version: 1,
            sample_age_ms: 0,
        })
    };
    let envelope = |seq| Envelope { seq, ..east.mesh.envelope(Some(&key()), Sender::default()) };
    let (own, other) = (SiteObservation::empty(east.site.clone()), SiteObservation::empty(west.site.clone()));
    let ping = |seq| Body::Ping(Ping { envelope: Some(envelope(seq)), ..Ping::default() });
    let cases = [
        ("SpeaksForOthers", vec![view(envelope(1), &own), view(envelope(2), &other)]),
        ("Replayed", vec![ping(5), ping(5)]),
    ];
    for (reason, messages) in cases {
        let messages = messages.into_iter().map(|message| SyncMessage { message: Some(message) });
        let stream = futures::StreamExt::chain(futures::stream::iter(messages), futures::stream::pending());
        let mut answers = east.call(&west).sync(stream).await.unwrap().into_inner();
        let ended = async {
            loop {
                // Only valid messages are answered.
                match answers.message().await {
                    Ok(Some(SyncMessage { message: Some(Body::Pong(answer)) })) => assert_eq!(answer.seq, 5),
                    other => return other,
                }
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(10), ended).await.unwrap();
        assert_eq!(ended.unwrap_err().message(), reason);
        assert!(west.refused(reason));
    }
}

#[tokio::test]
async fn views_arrive_and_are_renewed() {
    let Pair { east, west, _state } = pair().await;
    east.publish(1);
    east.mesh.start(&east.shutdown);
    let reported = |version: u64| {
        let received = west.mesh.received.lock();
        received
            .get(&(east.site.clone(), key()))
            .filter(|received| received.version == version)
            .map(|received| received.true_at)
    };
    let wait = async |version: u64| {
        while reported(version).is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), wait(1)).await.unwrap();
    east.publish(2);
    tokio::time::timeout(Duration::from_secs(10), wait(2)).await.unwrap();
    let before = reported(2).unwrap();
    let renewed = async {
        loop {
            // An unchanged view is not sent again; a ping refreshes its age.
            east.publish(2);
            tokio::time::sleep(Duration::from_millis(100)).await;
            if reported(2).unwrap() > before + 500 {
                return;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(10), renewed).await.unwrap();
    let measured = async {
        while east.mesh.round_trip(&west.site).is_none() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), measured).await.unwrap();
    assert!(west.mesh.age_ms(&east.site).unwrap() < 5_000);
}
