//! The work beside the task whose results are inputs: keys, probes, DNS, and requests that change no watched object.
//!
//! A call contains everything that its result depends on. So it is made once, and again when it differs or has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use quorate_agent::fault::Fault;
use quorate_api::crd::ClientTlsStatus;
use quorate_api::workload::ProvidedTls;
use quorate_core::controller::Supervised;
use quorate_core::id::{SiteName, Slot};
use quorate_link::pki::Scope;
use quorate_link::tls::provided::Provided;

use super::inputs::Facts;
use super::plan::Need;
use crate::objects::Id;

/// Interval of certificate checks; leaf certificates are renewed at two thirds of their ninety days.
const RENEW_MS: u64 = 30 * 60_000;
/// Interval in which host names of load balancers are resolved. One with rotating addresses has new ones each time.
const RESOLVE_MS: u64 = 10_000;
/// Intervals in which members are asked for their roots: while one lacks some, and otherwise.
const SURVEY_MS: [u64; 2] = [5_000, 60_000];
/// A write whose effect no watch has reported within this time is repeated.
pub(super) const CONFIRM_MS: u64 = 10_000;

/// The files of a Secret.
pub(crate) type Files = BTreeMap<String, ByteString>;

/// The part of the agent that has keys and connections.
pub(crate) trait Local: Send + Sync {
    fn work(self: Arc<Self>, work: Work) -> BoxFuture<'static, Result<Reply, Fault>>;
    /// The files that were issued for a member, or else for applications.
    fn files(&self, slot: Option<&Slot>) -> Result<Files, Fault>;
    /// Is told the facts after each reconcile.
    fn reconciled(&self, before: &Facts, now: &Facts);
}

/// What happens to the copy of the credentials for an external etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Adoption {
    Copy,
    /// The record may still adopt after `spec.adopt` was removed.
    CopyWhileActive,
    Keep,
    Remove,
}

/// The URLs of members for applications.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Endpoints {
    pub(crate) serving: BTreeSet<String>,
    /// Those of all slots, once they are known.
    pub(crate) possible: Option<BTreeSet<String>>,
}

impl Endpoints {
    /// A member that is down for a while stays in the list: clients skip it by themselves, and rarely read it again.
    pub(crate) fn after(&self, before: &str) -> String {
        let before = before.trim().split(',').filter(|url| !url.is_empty());
        let all: BTreeSet<&str> = before.chain(self.serving.iter().map(String::as_str)).collect();
        let stays = |url: &&str| self.possible.as_ref().is_none_or(|possible| possible.contains(*url));
        all.into_iter().filter(stays).collect::<Vec<_>>().join(",")
    }
}

/// The certificates and `member.json` of a member.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct MemberFiles {
    pub(crate) member: Supervised,
    pub(crate) address: IpAddr,
    /// Further names of the client Service.
    pub(crate) names: Vec<String>,
    pub(crate) provided: Option<Arc<Provided>>,
    /// The other sites whose applications are admitted; while these are unknown, the same ones as before.
    pub(crate) shared: Option<Vec<SiteName>>,
    pub(crate) checks: u64,
}

/// A call of [`Local`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Work {
    /// Reads the Secrets that the spec names. Without a valid spec `keep` is set, and members keep their certificates.
    ReadSecrets {
        tls: Option<Box<ProvidedTls>>,
        keep: bool,
        adoption: Adoption,
        checks: u64,
    },
    IssueMember(Box<MemberFiles>),
    IssueClient {
        scope: Scope,
        endpoints: Endpoints,
        provided: Option<Arc<Provided>>,
        checks: u64,
    },
    /// Tests a remote member with the request of an application.
    Probe {
        slot: Slot,
        address: SocketAddr,
        url: String,
    },
    Resolve(String),
    /// Asks the members, whose files have these digests, whether they admit exactly the provided clients.
    Survey {
        provided: Option<Arc<Provided>>,
        files: Vec<(Slot, u64)>,
    },
    /// Closes the connections of other sites to a local member, because this condition has held for so long.
    Release {
        local: Slot,
        condition: Timer,
        after_ms: u64,
    },
}

/// Something that is done once.
#[derive(Clone, PartialEq)]
pub(crate) enum Call {
    Local(Work),
    /// Adds the finalizer to the `FederatedEtcd` with this uid, or removes it from its position.
    Hold {
        uid: String,
        remove: Option<usize>,
    },
    /// Writes or removes `status.clientTls` of the `FederatedEtcd` with this uid.
    ReportTls {
        uid: String,
        status: Option<Box<ClientTlsStatus>>,
    },
    /// Whether the client Service exists, although it is not quorate's. It is marked for the end of the adoption.
    FindClientService,
    /// Whether the namespace has a LimitRange.
    FindLimitRange {
        refusal: Option<String>,
        checks: u64,
    },
    /// Routes clients to the pod of a slot, or away from it.
    Route {
        pod: Pod,
        serves: bool,
    },
    /// Resizes the pod of a set in place, or marks it for a planned restart. The reply is whether it may have these.
    Resize {
        set: Box<StatefulSet>,
        need: Need,
        checks: u64,
    },
    /// Expands the volume of a pod, if it is smaller. The reply is false if that is refused.
    Grow {
        pod: Pod,
        size: String,
    },
    /// The node to which the volume of a pod is bound.
    FindNode(Pod),
}

/// The pod of a slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pod {
    pub(crate) slot: String,
    pub(crate) uid: Option<String>,
}

/// The one node that can use a volume has this value in this label; without a label it is its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BoundNode {
    pub(crate) claim_uid: String,
    pub(crate) label: Option<String>,
    pub(crate) value: String,
}

/// The result of a call.
#[derive(Clone)]
pub(crate) enum Reply {
    Done,
    Whether(bool),
    /// The certificate of the client ports unless it is quorate's, and why the named one cannot be used.
    Certificate(Option<Arc<Provided>>, Option<String>),
    /// A digest of the files.
    Files(u64),
    Addresses(Vec<IpAddr>),
    /// Why a member does not admit exactly the provided clients yet.
    Pending(Option<String>),
    Node(Option<BoundNode>),
}

/// A call that was made.
#[derive(Clone)]
pub(crate) struct Answer {
    pub(crate) call: Call,
    pub(crate) reply: Reply,
    pub(crate) at_ms: u64,
}

impl Answer {
    /// When the call is repeated; never if its result cannot change unnoticed.
    pub(super) fn expires_ms(&self) -> Option<u64> {
        let lasts_ms = match (&self.call, &self.reply) {
            (Call::Local(Work::IssueMember(_) | Work::IssueClient { .. }), _)
            | (Call::Grow { .. } | Call::Resize { .. }, Reply::Whether(false)) => RENEW_MS,
            (Call::Local(Work::Resolve(_)), _) => RESOLVE_MS,
            (_, Reply::Pending(pending)) => SURVEY_MS[usize::from(pending.is_none())],
            (
                Call::Hold { .. } | Call::ReportTls { .. } | Call::Route { .. } | Call::FindClientService,
                _,
            ) => CONFIRM_MS,
            _ => return None,
        };
        Some(self.at_ms + lasts_ms)
    }
}

/// A condition whose duration matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Timer {
    /// Nothing needs this object.
    Unused(Id),
    /// This remote member serves applications.
    Serves(Slot),
    /// Every other site with applications has a member that serves them.
    AllServe,
    /// The pod of this slot has no room with the resources that an autoscaler has recommended.
    NoRoom(Slot),
    /// The node with the volume of this slot does not exist.
    Stranded(Slot),
}

#[test]
fn a_list_of_members_keeps_who_is_away_and_drops_who_has_left() {
    let urls = |text: &str| text.split(',').map(str::to_owned).collect();
    let mut endpoints = Endpoints { serving: urls("east"), possible: None };
    assert_eq!((endpoints.after(""), endpoints.after("west\n")), ("east".into(), "east,west".into()));
    endpoints.possible = Some(urls("east,north"));
    assert_eq!(endpoints.after("north,west"), "east,north");
}
