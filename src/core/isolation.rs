//! Whether an etcd admits only its own applications (rule I22, docs/internals/isolation.md). Pure.
//!
//! Each certificate of a federation carries its *scope*, and members trust the roots of the sites only with a name
//! constraint to that scope. Certificates of older agents have none, and pass every such constraint until they expire.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::observed::SiteObservation;
use crate::federation::view::View;
use crate::id::{Digest, SiteName};
use crate::reason::{Code, Reason};
use crate::rotation::MemberRoots;

/// The certificates without a scope that a site has issued to federations.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unscoped {
    /// The roots that may have signed one.
    pub roots: Vec<Digest>,
    /// When the last one expires, in seconds since 1970.
    pub until_s: u64,
    /// The same in RFC 3339.
    pub until: SmolStr,
}

/// What each site of the mesh has reported; none from an older agent, which still issues such certificates.
pub type Issuers = BTreeMap<SiteName, Option<Unscoped>>;

/// For each site the CA certificates (PEM) of its users that sign certificates themselves.
pub type UserRoots = BTreeMap<SiteName, String>;

/// Explains the digests of the certificates that the CA bundles of a member contain, or have contained.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleIndex {
    /// Each constrained root, with the root of a site from which it is derived.
    pub constrained: BTreeMap<Digest, Digest>,
    /// The CAs of users, each with whether it is still trusted.
    pub users: BTreeMap<Digest, bool>,
    /// Their certificates, which stay trusted while their site is unreachable.
    pub user_roots: UserRoots,
    /// The roots that verify servers and no client, which a tiebreaker gets. Each with whether the bundle has it now.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub closed: BTreeMap<Digest, bool>,
}

/// How far a change of the bundles has come at one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Delivery {
    /// Its files do not have it.
    Undelivered,
    /// Its etcd needs a restart.
    Unread,
    /// Its etcd has read it, or does not run.
    #[default]
    Read,
}

impl Delivery {
    fn of(held: &MemberRoots, current: impl Fn(&[Digest]) -> bool) -> Self {
        match &held.loaded {
            _ if !current(&held.files) => Self::Undelivered,
            Some(loaded) if !current(loaded) => Self::Unread,
            _ => Self::Read,
        }
    }
}

/// The state of the bundles at one member.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BundleState {
    /// The name constraints.
    pub constraints: Delivery,
    /// The CAs of users, and whether applications are admitted at all.
    pub users: Delivery,
    /// Those of them whose clients it admits.
    pub admitted: Vec<Digest>,
}

impl BundleIndex {
    /// Whether the bundle admits no application.
    pub fn is_closed(&self) -> bool {
        self.closed.values().any(|now| *now)
    }

    /// The answer of a supervisor, with the roots of the sites in place of the constrained ones.
    pub fn resolve(&self, held: &MemberRoots) -> MemberRoots {
        let constrained = |roots: &[Digest]| {
            roots.iter().any(|root| self.constrained.contains_key(root))
                && !self.constrained.values().any(|root| roots.contains(root))
        };
        let users = |roots: &[Digest]| {
            self.users.iter().all(|(root, trusted)| roots.contains(root) == *trusted)
                && roots.iter().any(|root| self.closed.contains_key(root)) == self.is_closed()
        };
        let original =
            |roots: &[Digest]| roots.iter().map(|root| *self.constrained.get(root).unwrap_or(root)).collect();
        MemberRoots {
            files: original(&held.files),
            loaded: held.loaded.as_deref().map(original),
            issuers: original(&held.issuers),
            bundles: BundleState {
                constraints: Delivery::of(held, constrained),
                users: Delivery::of(held, users),
                admitted: held
                    .trusted()
                    .iter()
                    .filter(|root| self.users.contains_key(root))
                    .copied()
                    .collect(),
            },
        }
    }
}

/// What a site publishes about the clients that its members admit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Admission {
    /// Why one of them admits certificates of other federations, or may do so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exposure: Option<Reason>,
    /// The CAs of its users, PEM; none while its agent has not read them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_roots: Option<String>,
    /// The CAs of users of any site that all of them trust.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub admitted: Vec<Digest>,
    /// Whether etcd's authentication is enabled, if the leader is here and the spec sets that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authentication: Option<bool>,
}

/// Why a member with constrained roots still admits certificates that a site of the mesh has issued to others.
pub fn issued_by(site: &SiteName, issuers: &Issuers, trusted: &[Digest], unix_s: u64) -> Option<Reason> {
    let reason = match issuers.get(site) {
        None => Reason::new(Code::IsolationUnknown).detail("its agent has not reported"),
        Some(None) => Reason::new(Code::UnscopedIssuer),
        Some(Some(Unscoped { roots, until_s, until })) => {
            let valid = unix_s < *until_s && roots.iter().any(|root| trusted.contains(root));
            valid
                .then(|| Reason::new(Code::UnscopedCertificates).numbers(*until_s, 0).detail(until.clone()))?
        }
    };
    Some(reason.site(site))
}

/// The exposure that lasts longest. An end is named only if nothing is unknown.
pub fn longest(exposures: impl Iterator<Item = Reason>) -> Option<Reason> {
    let order =
        [Code::UnscopedCertificates, Code::IsolationUnknown, Code::RootsUnconstrained, Code::UnscopedIssuer];
    exposures.max_by_key(|reason| (order.iter().position(|code| *code == reason.code), reason.have))
}

/// Whether the members admit only certificates of this federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IsolationStatus {
    /// True if every member is known to refuse the certificates that quorate has issued to other federations.
    pub isolated: bool,
    /// When the last such certificate that is admitted expires. Absent if none is admitted, or if no end is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The reason code, for `quorate explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The explanation, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// The sites with members, each with its observation if that is recent.
fn hosts(view: &View) -> impl Iterator<Item = (&SiteName, Option<&SiteObservation>)> {
    let members = view.members.iter().filter(|m| !m.liveness.dead() && !m.external());
    members.filter_map(|m| m.site()).map(|site| (site, view.reachable(site)))
}

/// The status; none without members.
pub fn status(view: &View) -> Option<IsolationStatus> {
    hosts(view).next()?;
    let exposure =
        longest(hosts(view).filter_map(|(site, observation)| match observation.map(|o| &o.admission) {
            None => Some(Reason::new(Code::IsolationUnknown).site(site).detail("its agent is unreachable")),
            Some(None) => Some(Reason::new(Code::UnscopedIssuer).site(site)),
            Some(Some(admission)) => admission.exposure.clone(),
        }));
    let ending = exposure.as_ref().filter(|reason| reason.code == Code::UnscopedCertificates);
    Some(IsolationStatus {
        isolated: exposure.is_none(),
        until: ending.and_then(|reason| reason.detail.as_deref()).map(str::to_owned),
        reason: exposure.as_ref().map(|reason| reason.code.name().to_owned()),
        message: exposure.map(|reason| format!("{reason}; {}", reason.code.remedy())),
    })
}

/// Whether etcd's authentication is enabled, as the agent of the leader has read it.
pub fn authentication(view: &View) -> Option<bool> {
    view.reachable(view.site_of(view.leader?)?)?.admission.as_ref()?.authentication
}

/// A reachable site to whose members local applications may be led, and which does not trust the CA of a user yet.
pub fn distrusting(view: &View, root: Digest) -> Option<&SiteName> {
    let serves =
        |o: &&SiteObservation| o.site == view.me || o.endpoints.iter().any(|e| !e.clients.is_empty());
    let trusts = |o: &SiteObservation| o.admission.as_ref().is_some_and(|a| a.admitted.contains(&root));
    hosts(view)
        .filter_map(|(_, observation)| observation)
        .filter(|o| !view.members.iter().any(|m| m.tiebreaker && m.site() == Some(&o.site)))
        .filter(serves)
        .find(|o| !trusts(o))
        .map(|o| &o.site)
}

#[cfg(test)]
mod tests;
