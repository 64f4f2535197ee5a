//! Compares the sender and the federation of a message with the certificate of its connection.

use quorate_api::peer::Envelope;
use quorate_core::controller::Sender;
use quorate_core::id::{Epoch, FederationKey, ObjectName, SiteName};
use quorate_link::identity::Identity;
use quorate_link::transport::serve::PeerIdentity;

use super::{Mesh, PROTOCOL};

/// Why a message is refused; one word for the metric, the detail for the log only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

fn refuse<T>(reason: &'static str, detail: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal { reason, detail: detail.into() })
}

/// A message from a verified sender.
pub(super) struct Checked {
    /// None in messages about the connection as a whole.
    pub(super) federation: Option<FederationKey>,
    /// The uid and epoch of the federation, as the sender knows them.
    pub(super) from: Sender,
    pub(super) boot: Vec<u8>,
    pub(super) seq: u64,
}

/// The site in the certificate.
pub(super) fn certified(mesh: &Mesh, peer: Option<&PeerIdentity>) -> Result<SiteName, Refusal> {
    let Some(PeerIdentity { identity: Identity::Agent { site }, source, not_after: _ }) = peer else {
        return refuse("NotAnAgent", "the certificate names no agent");
    };
    let allowed = mesh.from.is_empty() || mesh.from.iter().any(|cidr| cidr.contains(source.ip()));
    if !allowed && !mesh.proxies.lock().contains(&source.ip()) {
        return refuse("OutsidePeerCidrs", source.to_string());
    }
    SiteName::new(site).or_else(|error| refuse("NotAnAgent", error.to_string()))
}

/// Checks an envelope against the certificate's site.
pub(super) fn check(mesh: &Mesh, site: &SiteName, envelope: Option<&Envelope>) -> Result<Checked, Refusal> {
    let Some(envelope) = envelope else { return refuse("NoEnvelope", "") };
    let Envelope {
        mesh: id,
        namespace,
        name,
        federation_uid,
        epoch,
        sender_site,
        boot_id,
        seq,
        proto_min,
        proto_max,
    } = envelope;
    if *id != mesh.id {
        return refuse("OtherMesh", short(id));
    }
    if sender_site != site.as_str() {
        return refuse("SenderMismatch", format!("{} says it is {}", site, short(sender_site)));
    }
    if *proto_max < PROTOCOL.0 || *proto_min > PROTOCOL.1 {
        return refuse(
            "Protocol",
            format!("{proto_min} to {proto_max}, we speak {} to {}", PROTOCOL.0, PROTOCOL.1),
        );
    }
    if !mesh.remember(site, *proto_max) {
        return refuse("PeerDowngraded", format!("protocol {proto_max}, it spoke a higher one before"));
    }
    let federation = match (namespace.as_str(), name.as_str()) {
        ("", "") => None,
        (namespace, name) => match (ObjectName::new(namespace), ObjectName::new(name)) {
            (Ok(namespace), Ok(name)) => Some(FederationKey { namespace, name }),
            _ => return refuse("BadName", short(namespace)),
        },
    };
    let from = Sender { uid: federation_uid.parse().ok(), epoch: Epoch(*epoch) };
    Ok(Checked { federation, from, boot: boot_id.clone(), seq: *seq })
}

/// Text of an unverified sender, truncated for the log.
fn short(text: &str) -> String {
    text.chars().take(64).collect()
}
