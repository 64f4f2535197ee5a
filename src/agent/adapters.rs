//! The traits in which machines and Kubernetes differ. A failed request yields a missing value, never an old one.

use std::ffi::OsString;
use std::future::Future;

use futures::future::BoxFuture;
use quorate_core::controller::{Loaded, RemoteMembers, Serving, Supervised};
use quorate_core::federation::member::{Grant, OutsideMark};
use quorate_core::federation::observed::{MemberEndpoint, Placed, Version};
use quorate_core::id::{PeerUrl, Revision, SiteName, Slot, Uid};
use quorate_core::intent::record::Record;
use quorate_core::reason::Reason;
use quorate_link::pki::{Announced, SitePki};

use crate::fault::Fault;
use crate::supervisors::Supervisors;

/// The host of the local members: it gives them addresses and certificates, and runs their supervisors.
pub trait Runtime: Send + Sync + 'static {
    /// The connections to the supervisors.
    fn supervisors(&self) -> &Supervisors;
    /// Allocates an address for each of these slots that has none. It is durable when this returns, and never changes
    /// while a member uses it.
    fn place(&self, slots: &[Slot]) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Creates certificates and starts a supervisor, or adopts the running one. Idempotent.
    fn supervise(&self, wanted: &Supervised) -> impl Future<Output = Result<(), Fault>> + Send;
    /// The addresses of a slot's member; none until they are allocated.
    fn serving(&self, slot: &Slot) -> Option<Serving>;
    /// Whether the served peer URLs of a voter that is listed with this one have to change.
    fn strays(&self, slot: &Slot, listed: &PeerUrl) -> bool;
    /// Applies what [`Runtime::strays`] detects to addresses and certificates, not to listeners of a running etcd.
    fn follow(&self, slot: &Slot, listed: &PeerUrl) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Supervises all earlier members again, without the record: the guard checks each data directory first.
    /// Fails if a member that may be intact has no supervisor yet.
    fn resume(&self) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Sends a grant. A running etcd is restarted if the grant has other settings.
    fn grant(&self, grant: &Grant) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Replaces a supervisor of another version, which restarts its etcd too. False if it stays.
    fn replace_supervisor(&self, _slot: &Slot) -> impl Future<Output = Result<bool, Fault>> + Send {
        std::future::ready(Ok(false))
    }
    /// Runs the program that a member of this version would be started with, and returns the version that it reports.
    fn inspect(&self, version: &str) -> impl Future<Output = Result<Version, Reason>> + Send;
    /// Stops the supervisor of a slot; its address stays.
    fn suspend(&self, slot: &Slot) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Stops the supervisor of a slot.
    fn retire(&self, slot: &Slot) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Stops all supervisors and their etcds, unless they are pods; deletes nothing.
    fn stop_all(&self) -> impl Future<Output = ()> + Send;
    /// The environment variables with the credentials of this name for a store; none stands for those of the agent.
    /// Fails if the federation may not use the store with them.
    fn credentials(
        &self,
        url: &str,
        name: Option<&str>,
    ) -> impl Future<Output = Result<Option<Variables>, Fault>> + Send;
    /// The text with the private keys of this name.
    fn identities(&self, name: &str) -> impl Future<Output = Result<String, Fault>> + Send;
    /// Whether specs may come from people who must not read everything that the agent can (rule I22).
    fn has_tenants(&self) -> bool {
        false
    }
    /// Whether the uid is not enough to claim backups without a label, because specs may come from tenants.
    fn needs_proof_of_ownership(&self) -> bool {
        false
    }
    /// The CAs of the local users, PEM; none while they are not read.
    fn user_roots(&self) -> Option<String> {
        Some(String::new())
    }
    /// The local slots whose host wants to evict their member for a while: their node is being drained.
    fn leaving(&self) -> Vec<Slot>;
    /// The local slots whose members need a new pod. [`Runtime::permit_eviction`] replaces it.
    fn outdated(&self) -> Vec<Slot> {
        Vec::new()
    }
    /// The local slots whose volumes are on nodes that were deleted a while ago.
    fn stranded(&self) -> Vec<Slot> {
        Vec::new()
    }
    /// Deletes the volume of such a slot, so that it gets an empty one.
    fn abandon_volume(&self, _slot: &Slot) -> impl Future<Output = Result<(), Fault>> + Send {
        std::future::ready(Ok(()))
    }
    /// Whether the host only starts an eviction that is permitted already: a cluster with an autoscaler.
    fn autoscaled(&self) -> bool {
        false
    }
    /// The revision that `spec.bootstrap.from` has to reach, if the owner of the federation has approved that backup.
    fn supplies_data(&self) -> impl Future<Output = Option<Revision>> + Send {
        async { None }
    }
    /// Free bytes for new members; none where each gets a volume of its own.
    fn room(&self) -> Option<u64> {
        None
    }
    /// The subfolder of a slot's folder with its certificates.
    fn certificates(&self) -> &'static str {
        "pki"
    }
    /// Whether etcd's program comes with the image of the supervisor.
    fn images(&self) -> bool {
        false
    }
    /// Permits the host to evict the member of this slot and of no other; none = of no slot.
    fn permit_eviction(&self, slot: Option<&Slot>) -> impl Future<Output = Result<(), Fault>> + Send;
    /// The addresses at which other sites reach the local members, where the peer URLs are not enough.
    fn endpoints(&self) -> Vec<MemberEndpoint>;
    /// The addresses at which the local members reach each other, where the peer URLs are not enough.
    fn local_endpoints(&self) -> Vec<MemberEndpoint> {
        Vec::new()
    }
    /// The nodes of the local members, if the site has several.
    fn nodes(&self) -> Vec<Placed> {
        Vec::new()
    }
    /// Passes on what is known about the members of other sites. Does not block.
    fn reach(&self, others: RemoteMembers);
    /// Sets the sites whose applications use this etcd; empty if it does not exist or is being deleted. Does not block.
    fn share(&self, uid: Option<Uid>, sites: Vec<SiteName>);
    /// Renews certificates and bundles that have changed, without waiting for the next periodic check.
    fn renew(&self);
    /// Whether the certificates that the host hands to applications were written after the last change of any roots.
    fn applications_current(&self) -> bool {
        true
    }
    /// Whether the certificates of a slot stay valid for more than a day, or a quarter of their lifetime (rule I9).
    fn certificates_good(&self, slot: &Slot) -> bool;
}

/// Environment variables. They contain secrets and are never logged.
pub type Variables = Vec<(OsString, OsString)>;

/// The durable record of one federation, and the high-water marks outside the member volumes.
pub trait Records: Send + Sync + 'static {
    /// Reads the record with its version.
    fn load(&self) -> impl Future<Output = Loaded> + Send;
    /// Replaces the record if it still has the version; returns the new version once the record is durable.
    fn store(&self, record: &Record, version: u64) -> impl Future<Output = Result<u64, Fault>> + Send;
    /// Whether the record that this agent knows was deleted by another client.
    fn gone(&self) -> bool {
        false
    }
    /// Whether the stored record is not the one that was read or written last: it has appeared, is gone, or was replaced.
    fn changed(&self) -> bool {
        self.gone()
    }
    /// Writes a deleted record again: `Found`. `Missing` if another agent may have written a newer one. With `forgets`
    /// nothing is written if there is no volume either: `Fresh`.
    fn restore(&self, record: &Record, forgets: bool) -> impl Future<Output = Result<Loaded, Fault>> + Send {
        let _ = (record, forgets);
        async { Ok(self.load().await) }
    }
    /// Writes the high-water mark of a slot.
    fn mark(&self, slot: &Slot, mark: &OutsideMark) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Reads the high-water mark of a slot.
    fn marked(&self, slot: &Slot) -> impl Future<Output = Option<OutsideMark>> + Send;
}

/// The durable copy of the CA roots of a site whose state folder does not outlive the agent.
pub trait RootStore: Send + Sync {
    /// Whether the roots come from another issuer, so that quorate cannot rotate them.
    fn has_issuer(&self) -> bool;
    /// Stores the files of the site's own roots.
    fn store_local<'a>(
        &'a self,
        pki: &'a SitePki,
        files: Vec<(String, Vec<u8>)>,
    ) -> BoxFuture<'a, Result<(), Fault>>;
    /// Stores which certificates without a scope the site has issued.
    fn store_unscoped<'a>(&'a self, pki: &'a SitePki) -> BoxFuture<'a, Result<(), Fault>>;
    /// Stores the roots that another site has announced.
    fn store_announced<'a>(
        &'a self,
        site: &'a SiteName,
        announced: &'a Announced,
    ) -> BoxFuture<'a, Result<(), Fault>>;
}
