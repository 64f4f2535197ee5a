//! Clients of an agent's mesh port: with any certificate, or as the agent of a trusted site.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::mesh::{NAMESPACE, Site, TRUST_DOMAIN};
use anyhow::{Context as _, Result, bail};
use quorate_api::document::format;
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::peer::sync_message::Message;
use quorate_api::peer::{
    Document, Envelope, HelloReply, HelloRequest, Ping, ReachRequest, SyncMessage, ViewUpdate,
};
use quorate_link::identity::Identity;
use quorate_link::pki::Pair;
use quorate_link::tls::store::{Source, Trust};
use quorate_link::tls::{TlsStore, crypto, pem};
use quorate_link::transport::{self, Channel};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A TLS handshake and one answer, or the error of the one that failed.
pub async fn handshake(
    address: &str,
    version: &'static SupportedProtocolVersion,
    roots: &Path,
    leaf: &Pair,
) -> Result<Vec<u8>> {
    Port::at(address).handshake(version, roots, leaf).await
}

/// A TLS port, or one of several behind a gateway.
#[derive(Debug)]
pub struct Port {
    /// The address to connect to.
    pub address: String,
    /// The name by which a gateway routes.
    pub name: String,
    /// Whether HTTP/2 is offered, by which a gateway tells clients from peers.
    pub http2: bool,
}

impl Port {
    /// One that is reached directly.
    pub fn at(address: &str) -> Self {
        Self { address: address.to_owned(), name: "quorate.test".to_owned(), http2: true }
    }

    /// See [`handshake`].
    pub async fn handshake(
        &self,
        version: &'static SupportedProtocolVersion,
        roots: &Path,
        leaf: &Pair,
    ) -> Result<Vec<u8>> {
        let trusted = pem::roots(roots, &pem::read(roots)?)?;
        let (cert, key) = (pem::read(&leaf.cert)?, pem::read(&leaf.key)?);
        let certified = pem::certified_key((&leaf.cert, &cert), (&leaf.key, &key))?;
        let verifier = rustls::client::WebPkiServerVerifier::builder_with_provider(
            Arc::new(trusted),
            crypto::provider(),
        );
        let mut config = ClientConfig::builder_with_provider(crypto::provider())
            .with_protocol_versions(&[version])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyServer(verifier.build()?)))
            .with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified)));
        config
            .alpn_protocols
            .extend(self.http2.then(|| b"h2".to_vec()).into_iter().chain([b"http/1.1".to_vec()]));
        let mut answer = exchange(self, config.clone()).await?;
        // The peer port of etcd 3.5 agrees to HTTP/2, but answers only HTTP/1.1.
        if answer.is_empty() {
            config.alpn_protocols.clear();
            answer = exchange(self, config).await.unwrap_or_default();
        }
        if answer.is_empty() {
            bail!("closed");
        }
        Ok(answer)
    }
}

/// The beginning of the answer to a request in the negotiated protocol; empty if the server closes the connection.
async fn exchange(port: &Port, config: ClientConfig) -> Result<Vec<u8>> {
    let stream = TcpStream::connect(&port.address).await?;
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let exchange = async {
        let mut stream = connector.connect(ServerName::try_from(port.name.clone())?, stream).await?;
        // With TLS 1.3 the client completes the handshake before the server rejects its certificate.
        let request: &[u8] = match stream.get_ref().1.alpn_protocol() {
            Some(b"h2") => b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0",
            _ => b"GET / HTTP/1.1\r\nHost: quorate.test\r\n\r\n",
        };
        stream.write_all(request).await?;
        let mut answer = vec![0; 64];
        let count = stream.read(&mut answer).await?;
        answer.truncate(count);
        Ok(answer)
    };
    tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.context("no answer")?
}

/// Accepts any server: only the server's check of the client certificate matters here.
#[derive(Debug)]
struct AnyServer(Arc<rustls::client::WebPkiServerVerifier>);

impl rustls::client::danger::ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<rustls::client::danger::ServerCertVerified, rustls::Error> {
        Ok(rustls::client::danger::ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &rustls::DigitallySignedStruct,
    ) -> Result<rustls::client::danger::HandshakeSignatureValid, rustls::Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<rustls::SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

/// A client with the valid agent certificate of a site. It can send anything, but only in the name of that site.
#[derive(Debug)]
pub struct Impostor {
    client: PeerClient<Channel>,
    /// The envelope of its messages. Every field may be changed.
    pub envelope: Envelope,
    seq: AtomicU64,
}

impl Impostor {
    /// Connects as the agent of `site`, which must not run, to the mesh port of `at`.
    pub fn of(site: &Site, at: &Site, mesh: &str) -> Result<Self> {
        let pki = site.pki()?;
        let source = Source {
            trust_domain: TRUST_DOMAIN.to_owned(),
            leaf: pki.agent_pair(),
            trust: Trust::Folder(pki.trust()),
        };
        let store = TlsStore::load(source)?;
        let channel = transport::connect(&at.mesh(), &store, Identity::agent(&at.name))?;
        let envelope = Envelope {
            mesh: mesh.to_owned(),
            namespace: NAMESPACE.to_owned(),
            name: "main".to_owned(),
            sender_site: site.name.clone(),
            boot_id: vec![7; 16],
            proto_min: 1,
            proto_max: 1,
            ..Envelope::default()
        };
        Ok(Self { client: PeerClient::new(channel), envelope, seq: AtomicU64::new(0) })
    }

    /// The envelope with the next number.
    pub fn next(&self) -> Envelope {
        Envelope { seq: self.seq.fetch_add(1, Ordering::Relaxed) + 1, ..self.envelope.clone() }
    }

    /// Sends a hello.
    pub async fn hello(&self) -> Result<HelloReply, tonic::Status> {
        let hello = HelloRequest {
            envelope: Some(Envelope { namespace: String::new(), name: String::new(), ..self.next() }),
            capabilities: Vec::new(),
            version: "0".to_owned(),
            ..HelloRequest::default()
        };
        Ok(self.client.clone().hello(hello).await?.into_inner())
    }

    /// Proposes a document with arbitrary content.
    pub async fn propose(&self, format: &str, body: &[u8]) -> Result<Document, tonic::Status> {
        let document =
            Document { envelope: Some(self.next()), format: format.to_owned(), body: body.to_vec() };
        Ok(self.client.clone().propose(document).await?.into_inner())
    }

    /// Requests a vote for arbitrary content.
    pub async fn vote(&self, format: &str, body: &[u8]) -> Result<Document, tonic::Status> {
        let document =
            Document { envelope: Some(self.next()), format: format.to_owned(), body: body.to_vec() };
        Ok(self.client.clone().vote(document).await?.into_inner())
    }

    /// Reports how an intent was resolved.
    pub async fn resolve(&self, body: &[u8]) -> Result<Document, tonic::Status> {
        let (envelope, format) = (Some(self.next()), format::RESOLUTION.to_owned());
        let document = Document { envelope, format, body: body.to_vec() };
        Ok(self.client.clone().resolve(document).await?.into_inner())
    }

    /// Asks the agent to connect to an address. Returns what prevents the connection.
    pub async fn reach(&self, address: &str) -> Result<String, tonic::Status> {
        let envelope = Envelope { namespace: String::new(), name: String::new(), ..self.next() };
        let request = ReachRequest { envelope: Some(envelope), address: address.to_owned() };
        Ok(self.client.clone().reach(request).await?.into_inner().error)
    }

    /// Sends these messages on one stream, and returns the status that ended it. Returns `None` if it is still open
    /// `timeout` after the last message.
    pub async fn stream(&self, messages: Vec<Message>, timeout: Duration) -> Option<tonic::Status> {
        let (queue, stream) = mpsc::channel(16);
        let mut answers = match self.client.clone().sync(ReceiverStream::new(stream)).await {
            Ok(answers) => answers.into_inner(),
            Err(status) => return Some(status),
        };
        let send = async {
            for message in messages {
                if queue.send(SyncMessage { message: Some(message) }).await.is_err() {
                    break;
                }
            }
            tokio::time::sleep(timeout).await;
        };
        let receive = async {
            loop {
                match answers.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return tonic::Status::ok("the stream ended"),
                    Err(status) => return status,
                }
            }
        };
        tokio::select! {
            status = receive => Some(status),
            () = send => None,
        }
    }

    /// A view with this envelope.
    pub fn view(envelope: Envelope, format: &str, body: &[u8], version: u64) -> Message {
        let (format, body) = (format.to_owned(), body.to_vec());
        Message::View(ViewUpdate { envelope: Some(envelope), format, body, version, sample_age_ms: 0 })
    }

    /// A ping with this envelope.
    pub fn ping(envelope: Envelope) -> Message {
        let envelope = Envelope { namespace: String::new(), name: String::new(), ..envelope };
        Message::Ping(Ping { envelope: Some(envelope), ..Ping::default() })
    }
}
