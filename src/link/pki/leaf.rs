//! The leaf certificates of a site: the names and usages of each kind (docs/internals/networking.md).

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use quorate_core::users::{self, Login, UserName, layout};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose,
    PublicKeyData as _, SanType,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::authority::{Authority, BACKDATE, load_key};
use super::{Error, Pair, Root, Scope, SitePki};
use crate::durable::{PRIVATE, PUBLIC, write_file};
use crate::identity::{self, Identity, Validity};
use crate::tls::pem;

/// How long a leaf is valid; it is renewed at two thirds.
pub(super) const VALIDITY: Duration = Duration::from_hours(90 * 24);

/// The superuser of etcd. etcd needs it before authentication can be enabled, and does not delete it afterwards.
pub const ETCD_ROOT: &str = users::ROOT;

/// A certificate that a site needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leaf {
    /// The agent in the mesh: server and client.
    Agent,
    /// The agent as a client of etcd, with the user `root`, which exists whenever authentication is enabled. It has no
    /// URI name, so that it is not valid in the mesh.
    AgentEtcdClient,
    /// The member API of one slot.
    MemberApi {
        /// The federation.
        uid: String,
        /// The slot.
        slot: String,
    },
    /// The peer port of one member.
    PeerServer {
        /// The federation.
        uid: String,
        /// The hosts of its peer URLs: one, and a second one while the URL changes.
        hosts: Vec<String>,
    },
    /// The client certificate of one member for the peer ports of others. Only a URI name: a DNS or IP name would make
    /// etcd compare it with the source address, which breaks behind any address translation.
    PeerClient {
        /// The federation.
        uid: String,
        /// The slot.
        slot: String,
    },
    /// The certificate with which the agent probes peer ports.
    Probe {
        /// The federation.
        uid: String,
    },
    /// The client port of one member.
    EtcdServer {
        /// The DNS names; the first one is also the common name.
        hosts: Vec<String>,
        /// The addresses.
        addresses: Vec<IpAddr>,
    },
    /// A user of the client port. The common name is etcd's user name if authentication is on.
    User {
        /// The common name.
        name: String,
    },
    /// A user that quorate manages. With a password it has no common name, since etcd's JSON gateway refuses one.
    Application {
        /// The user.
        user: UserName,
        /// How long it is valid.
        validity: Duration,
    },
}

struct Content {
    common_name: Option<String>,
    names: Vec<String>,
    sans: Vec<SanType>,
    server: bool,
    client: bool,
}

impl Leaf {
    /// The root that signs it.
    pub fn root(&self) -> Root {
        match self {
            Self::Agent | Self::AgentEtcdClient | Self::MemberApi { .. } => Root::Agent,
            Self::PeerServer { .. } | Self::PeerClient { .. } | Self::Probe { .. } => Root::Peer,
            Self::EtcdServer { .. } | Self::User { .. } | Self::Application { .. } => Root::Client,
        }
    }

    fn validity(&self) -> Duration {
        if let Self::Application { validity, .. } = self { *validity } else { VALIDITY }
    }

    fn content(&self, pki: &SitePki) -> Result<Content, Error> {
        let site = pki.site();
        let (common_name, identity, server, client) = match self {
            Self::Agent => (format!("quorate-agent-of-{site}"), Some(Identity::agent(site)), true, true),
            Self::AgentEtcdClient => (ETCD_ROOT.to_owned(), None, false, true),
            Self::MemberApi { uid, slot } => {
                (format!("quorate-member-{slot}"), Some(Identity::member(uid, site, slot)), true, false)
            }
            Self::PeerServer { uid, .. } => (peer_common_name(uid), None, true, false),
            Self::PeerClient { uid, slot } => {
                (peer_common_name(uid), Some(Identity::member(uid, site, slot)), false, true)
            }
            Self::Probe { uid } => (peer_common_name(uid), Some(Identity::probe(site)), false, true),
            // Client as well: etcd's JSON gateway dials its own port with this certificate.
            Self::EtcdServer { hosts, .. } => (hosts.first().cloned().unwrap_or_default(), None, true, true),
            Self::User { name } => (name.clone(), None, false, true),
            Self::Application { user, .. } => (user.to_string(), None, false, true),
        };
        let anonymous = matches!(self, Self::Application { user, .. } if user.login == Login::Password);
        let common_name = (!anonymous).then_some(common_name);
        let mut names = Vec::new();
        let mut sans = Vec::new();
        if let Some(identity) = identity {
            let uri = identity.uri(pki.trust_domain());
            // An identity that cannot be parsed must not be signed.
            Identity::parse(&uri, pki.trust_domain())?;
            sans.push(SanType::URI(ia5(&uri, pki)?));
            names.push(uri);
        }
        let hosts = match self {
            Self::PeerServer { hosts, .. } | Self::EtcdServer { hosts, .. } => hosts.as_slice(),
            _ => &[],
        };
        for host in hosts {
            sans.push(SanType::DnsName(ia5(host, pki)?));
            names.push(host.clone());
        }
        if let Self::EtcdServer { addresses, .. } = self {
            // A spec could name the scope of another federation.
            for address in addresses.iter().filter(|address| Scope::is_host(address)) {
                sans.push(SanType::IpAddress(*address));
                names.push(address.to_string());
            }
        }
        match pki.scope {
            Some(scope) if self.root() == Root::Peer => {
                sans.push(SanType::Rfc822Name(ia5(&scope.mailbox(), pki)?));
                names.push(scope.mailbox());
            }
            Some(scope) => {
                sans.push(SanType::IpAddress(scope.address()));
                names.push(scope.address().to_string());
            }
            None => {}
        }
        names.sort();
        Ok(Content { common_name, names, sans, server, client })
    }
}

/// The common name of all peer certificates of a federation, which `--peer-cert-allowed-cn` pins.
pub fn peer_common_name(uid: &str) -> String {
    format!("etcd-peer.{}", uid.get(..8).unwrap_or(uid))
}

fn ia5(text: &str, pki: &SitePki) -> Result<rcgen::string::Ia5String, Error> {
    text.try_into().map_err(|source| Error::Make { path: pki.folder().to_owned(), source })
}

/// The content of a certificate for a leaf, whichever CA signs it.
pub(super) fn params(leaf: &Leaf, pki: &SitePki, now: SystemTime) -> Result<CertificateParams, Error> {
    let content = leaf.content(pki)?;
    let mut params = CertificateParams::default();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + leaf.validity()).into();
    params.distinguished_name = DistinguishedName::new();
    match content.common_name {
        Some(name) => params.distinguished_name.push(DnType::CommonName, name),
        None => params.distinguished_name.push(DnType::OrganizationName, "quorate"),
    }
    params.subject_alt_names = content.sans;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    if content.server {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    if content.client {
        params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    }
    Ok(params)
}

/// Signs and writes a leaf, the key first: a crash between the two files leaves a pair that `is_current` refuses.
pub(super) fn issue(
    leaf: &Leaf,
    pair: &Pair,
    authority: &Authority,
    pki: &SitePki,
    now: SystemTime,
) -> Result<(), Error> {
    let layout::KeyPair { cert, key } = sign(leaf, authority, pki, now)?;
    write_file(&pair.key, key.as_bytes(), PRIVATE)?;
    write_file(&pair.cert, cert.as_bytes(), PUBLIC)?;
    Ok(())
}

/// A leaf with a new key.
pub(super) fn sign(
    leaf: &Leaf,
    authority: &Authority,
    pki: &SitePki,
    now: SystemTime,
) -> Result<layout::KeyPair, Error> {
    let make = |source| Error::Make { path: pki.root_path(leaf.root()), source };
    let mut params = params(leaf, pki, now)?;
    params.use_authority_key_identifier_extension = true;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
    let cert = params.signed_by(&key, &authority.issuer).map_err(make)?.pem();
    Ok(layout::KeyPair { cert, key: key.serialize_pem() })
}

/// Whether a pair is the requested leaf, signed by the current root, and not due for renewal.
pub(super) fn is_current(
    leaf: &Leaf,
    pair: &layout::KeyPair,
    authority: &Authority,
    pki: &SitePki,
    now: SystemTime,
) -> bool {
    let read = || -> Result<bool, Error> {
        let chain = pem::certificates(pki.folder(), pair.cert.as_bytes())?;
        let der = chain.first().ok_or(identity::Error::Certificate)?;
        let found = identity::parse(der)?;
        let root = identity::parse(&authority.certificate)?;
        let validity = Validity::of(der)?;
        Ok(KeyPair::from_pem(&pair.key)
            .is_ok_and(|key| found.public_key().raw == key.subject_public_key_info())
            && found.verify_signature(Some(root.public_key())).is_ok()
            && validity.not_before <= now
            && now < validity.renewal()
            && validity.not_after == validity.not_before + BACKDATE + leaf.validity()
            && same_content(&found, &leaf.content(pki)?))
    };
    // An unreadable pair is issued again.
    read().unwrap_or(false)
}

/// Whether the pair on disk is valid, and signed by one of these roots.
pub(super) fn is_signed_by(pair: &Pair, roots: &str, now: SystemTime) -> bool {
    let read = || -> Result<bool, Error> {
        let chain = pem::certificates(&pair.cert, &pem::read(&pair.cert)?)?;
        let der = chain.first().ok_or(identity::Error::Certificate)?;
        let (found, validity) = (identity::parse(der)?, Validity::of(der)?);
        let roots = pem::certificates(&pair.cert, roots.as_bytes())?;
        let mut roots = roots.iter().filter_map(|root| identity::parse(root).ok());
        Ok(roots.any(|root| {
            root.subject() == found.issuer() && found.verify_signature(Some(root.public_key())).is_ok()
        }) && found.public_key().raw == load_key(pair)?.subject_public_key_info()
            && (validity.not_before..validity.not_after).contains(&now))
    };
    read().unwrap_or(false)
}

fn same_content(found: &X509Certificate<'_>, wanted: &Content) -> bool {
    let common_name = found.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let mut names: Vec<String> = match found.subject_alternative_name() {
        Ok(names) => names.iter().flat_map(|names| &names.value.general_names).map(name_text).collect(),
        Err(_) => return false,
    };
    names.sort();
    let usages = match found.extended_key_usage() {
        Ok(Some(usages)) => (usages.value.server_auth, usages.value.client_auth),
        _ => return false,
    };
    common_name == wanted.common_name.as_deref()
        && names == wanted.names
        && usages == (wanted.server, wanted.client)
}

fn name_text(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(text) | GeneralName::URI(text) | GeneralName::RFC822Name(text) => {
            (*text).to_owned()
        }
        GeneralName::IPAddress(bytes) => <[u8; 4]>::try_from(*bytes)
            .map(IpAddr::from)
            .or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from))
            .map_or_else(|_| "?".to_owned(), |address| address.to_string()),
        other => other.to_string(),
    }
}
