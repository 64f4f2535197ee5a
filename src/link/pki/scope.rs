//! Binds certificates to one federation with X.509 name constraints (docs/internals/isolation.md).

use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use quorate_core::id::{Digest, FederationKey, Uid};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, PCBit, Tag};

use super::{Error, Root};
use crate::identity;
use crate::tls::pem::certificates;

/// The first byte of a scope. No host has an address in 7100::/8: the IETF keeps that range unassigned.
const RANGE: u8 = 0x71;
/// The IPv6 networks in which hosts have addresses, ::/2 and 8000::/1, as the first bytes of address and mask.
const HOSTS: [(u8, u8); 2] = [(0x00, 0xc0), (0x80, 0x80)];
const MAIL_DOMAIN: &str = "@scope.quorate.invalid";
const NAME_CONSTRAINTS: [u64; 4] = [2, 5, 29, 30];
const EXTENDED_KEY_USAGE: [u64; 4] = [2, 5, 29, 37];
const SERVER_AUTH: [u64; 9] = [1, 3, 6, 1, 5, 5, 7, 3, 1];
/// The tags of `rfc822Name` and `iPAddress` in a `GeneralName`.
const MAILBOX: u64 = 1;
const ADDRESS: u64 = 7;

/// The name of one federation in certificates: a hash of its namespace, name and uid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scope(Ipv6Addr);

impl Scope {
    /// The scope of a federation. A spec can choose its uid, but not its namespace.
    pub fn of(federation: &FederationKey, uid: Uid) -> Self {
        let mut bytes = [RANGE; 16];
        bytes[1..].copy_from_slice(&Digest::of(format!("{federation}/{uid}").as_bytes()).0[..15]);
        Self(bytes.into())
    }

    /// Its usual form. Go, OpenSSL and rustls all enforce constraints on addresses.
    pub fn address(self) -> IpAddr {
        self.0.into()
    }

    /// Its form at peer ports, where etcd would compare an address with the source of the connection.
    pub(super) fn mailbox(self) -> String {
        format!("{:032x}{MAIL_DOMAIN}", self.0.to_bits())
    }

    /// Whether the certificates of every federation may contain an address.
    pub fn is_host(address: &IpAddr) -> bool {
        match address {
            IpAddr::V4(_) => true,
            IpAddr::V6(address) => HOSTS.iter().any(|(network, mask)| address.octets()[0] & mask == *network),
        }
    }

    /// The scope in a certificate.
    pub(crate) fn within(certificate: &X509Certificate<'_>) -> Option<Self> {
        let names = certificate.subject_alternative_name().ok()??;
        names.value.general_names.iter().find_map(|name| match name {
            GeneralName::IPAddress(bytes @ [RANGE, ..]) => {
                Some(Self(<[u8; 16]>::try_from(*bytes).ok()?.into()))
            }
            GeneralName::RFC822Name(mailbox) => {
                Some(Self(u128::from_str_radix(mailbox.strip_suffix(MAIL_DOMAIN)?, 16).ok()?.into()))
            }
            _ => None,
        })
    }

    /// A bundle of roots as trust anchors that refuse every other scope, in the same order. The result is the same at
    /// each call. It needs no key, since the signature of a trust anchor takes no part in a verification (RFC 5280, 6.1).
    pub fn constrain(self, kind: Root, bundle: &str) -> Result<String, Error> {
        self.anchors(kind, bundle, false)
    }

    /// The same for client roots, as anchors of servers only: etcd refuses every client certificate below them.
    pub fn constrain_to_servers(self, bundle: &str) -> Result<String, Error> {
        self.anchors(Root::Client, bundle, true)
    }

    fn anchors(self, kind: Root, bundle: &str, servers_only: bool) -> Result<String, Error> {
        let (permitted, mut text) = (self.subtrees(kind), String::new());
        let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
        for root in certificates(Path::new(kind.file_name()), bundle.as_bytes())? {
            let anchor =
                constrained(&root, &permitted, servers_only).map_err(|_| identity::Error::Certificate)?;
            text.push_str(&pem::encode_config(&pem::Pem::new("CERTIFICATE", anchor), lines));
        }
        Ok(text)
    }

    /// The content of `permittedSubtrees`.
    fn subtrees(self, kind: Root) -> Vec<u8> {
        let subtree = |tag, base: &[u8]| {
            sequence(&[yasna::construct_der(|der| {
                der.write_tagged_implicit(Tag::context(tag), |der| der.write_bytes(base));
            })])
        };
        if kind == Root::Peer {
            return subtree(MAILBOX, self.mailbox().as_bytes());
        }
        let wide = |first: u8| (u128::from(first) << 120).to_be_bytes();
        let hosts = HOSTS.map(|(network, mask)| [wide(network), wide(mask)].concat());
        let (all_ipv4, own) = (vec![0; 8], [self.0.octets(), [0xff; 16]].concat());
        [all_ipv4, own].iter().chain(&hosts).flat_map(|network| subtree(ADDRESS, network)).collect()
    }
}

fn items(sequence: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |der| der.collect_sequence_of(|item: BERReader<'_, '_>| item.read_der()))
}

fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|der| {
        der.write_sequence(|der| items.iter().for_each(|item| der.next().write_der(item)));
    })
}

/// An element without its tag and length.
fn content(element: &[u8]) -> ASN1Result<Vec<u8>> {
    yasna::parse_der(element, |der| Ok(der.read_tagged_der()?.value().to_vec()))
}

fn tagged(number: u64, content: Vec<u8>) -> Vec<u8> {
    let element = TaggedDerValue::from_tag_pc_and_bytes(Tag::context(number), PCBit::Constructed, content);
    yasna::construct_der(|der| der.write_tagged_der(&element))
}

/// Adds permitted subtrees to a CA certificate. Its other bytes stay, as do the constraints that an issuer has given it.
fn constrained(root: &[u8], permitted: &[u8], servers_only: bool) -> ASN1Result<Vec<u8>> {
    let invalid = || ASN1Error::new(ASN1ErrorKind::Invalid);
    let encoded = |oid: &[u64]| yasna::construct_der(|der| der.write_oid(&ObjectIdentifier::from_slice(oid)));
    let (oid, usage) = (encoded(&NAME_CONSTRAINTS), encoded(&EXTENDED_KEY_USAGE));
    let mut certificate = items(root)?;
    let body = certificate.first_mut().ok_or_else(invalid)?;
    let mut fields = items(body)?;
    let (mut extensions, mut constraints) = (Vec::new(), Vec::new());
    for extension in items(&content(&fields.pop().ok_or_else(invalid)?)?)? {
        match items(&extension)?.as_slice() {
            [id, .., value] if *id == oid => constraints = items(&content(value)?)?,
            [id, ..] if servers_only && *id == usage => {}
            _ => extensions.push(extension),
        }
    }
    let has_permitted = constraints.first().is_some_and(|first| first.starts_with(&[0xa0]));
    let given = if has_permitted { content(&constraints.remove(0))? } else { Vec::new() };
    constraints.insert(0, tagged(0, [&given, permitted].concat()));
    let critical = yasna::construct_der(|der| der.write_bool(true));
    extensions.push(sequence(&[
        oid,
        critical,
        yasna::construct_der(|der| der.write_bytes(&sequence(&constraints))),
    ]));
    if servers_only {
        let purposes = yasna::construct_der(|der| der.write_bytes(&sequence(&[encoded(&SERVER_AUTH)])));
        extensions.push(sequence(&[usage, purposes]));
    }
    fields.push(tagged(3, sequence(&extensions)));
    *body = sequence(&fields);
    Ok(sequence(&certificate))
}

#[cfg(test)]
mod tests;
