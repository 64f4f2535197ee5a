//! The record of a federation and the marks of its slots, in Secrets (docs/internals/agreement.md).

mod deleted;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::Client;
use kube::api::{Api, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use quorate_agent::adapters::Records;
use quorate_agent::fault::Fault;
use quorate_agent::store::{MARK, RECORD};
use quorate_core::controller::Loaded;
use quorate_core::federation::member::{IncarnationState, OutsideMark};
use quorate_core::id::{Digest, FederationKey, IncarnationId, Slot};
use quorate_core::intent::record::Record;
use quorate_link::causes::chain;
use quorate_link::durable;
use quorate_link::repeats::Failing;
use quorate_link::shutdown::Shutdown;
use tokio::sync::Mutex;

use crate::client::refusal;
use crate::members::MemberObjects;
use crate::names::{self, MARK_KEY, RECORD_KEY};
use crate::watch::record_watch::RecordWatch;

/// The outcome of a write without an answer within this time is unknown.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between two attempts to read.
const READ_RETRY: Duration = Duration::from_secs(1);
/// The error while the record is missing and nothing is written.
const DELETED: &str = "the record was deleted; it is restored first";

/// The Secrets with the record and the marks of one federation.
/// A write replaces only the version that was read, so that a write by another replica is detected and
/// never overwritten.
pub(crate) struct SecretRecords {
    secrets: Api<Secret>,
    claims: Api<PersistentVolumeClaim>,
    member_objects: MemberObjects,
    /// The incarnation and state with which kubelet was last made to refresh the mark in the pod of each slot.
    written_marks: Mutex<BTreeMap<Slot, (IncarnationId, IncarnationState)>>,
    record_watch: RecordWatch,
    pub(crate) federation: FederationKey,
    /// Stops the agent.
    shutdown: Shutdown,
    state: Mutex<State>,
}

/// The known state of the Secret.
#[derive(Default)]
struct State {
    /// The agent's own count of the versions.
    count: u64,
    /// The version of the Secret; none if it does not exist.
    at: Option<SecretVersion>,
    /// The digest of the record at the last read or write.
    pub(crate) text: Option<Digest>,
    /// The digests of the records whose writes have had no answer since then. Any of them may have taken effect. None
    /// was reported to a site, so they may be replaced.
    unsure: BTreeSet<Digest>,
    /// A write found no Secret.
    gone: bool,
}

impl State {
    /// Whether this agent has read or written a record with this digest last, or may have written it since.
    fn is_ours(&self, text: Digest) -> bool {
        self.text == Some(text) || self.unsure.contains(&text)
    }
}

/// One version of the Secret.
#[derive(Debug, Clone, PartialEq, Eq)]
struct SecretVersion {
    uid: String,
    version: String,
}

impl SecretVersion {
    fn of(secret: &Secret) -> Option<Self> {
        let ObjectMeta { uid, resource_version, .. } = &secret.metadata;
        Some(Self { uid: uid.clone()?, version: resource_version.clone()? })
    }
}

/// The result of reading the Secret.
struct Read {
    loaded: Loaded,
    at: Option<SecretVersion>,
    pub(crate) text: Option<Digest>,
}

/// The outcome of a write.
enum WriteOutcome {
    /// It is durable.
    Written(Option<SecretVersion>),
    /// The Secret has a newer version.
    Conflict,
    /// The Secret does not exist any more.
    Gone,
}

/// One key of a Secret.
fn data(data: Option<BTreeMap<String, ByteString>>, key: &str) -> Option<Vec<u8>> {
    data?.remove(key).map(|ByteString(text)| text)
}

/// Names the agent as the field manager.
fn parameters() -> PostParams {
    PostParams { field_manager: Some(names::MANAGER.to_owned()), ..PostParams::default() }
}

/// The name of a key of a Secret in error messages.
fn place(secret: &str, key: &str) -> String {
    format!("Secret {secret}/{key}")
}

impl SecretRecords {
    pub(crate) fn new(
        client: &Client,
        member_objects: MemberObjects,
        record_watch: RecordWatch,
        federation: &FederationKey,
        shutdown: Shutdown,
    ) -> Self {
        let namespace = federation.namespace.as_str();
        Self {
            secrets: Api::namespaced(client.clone(), namespace),
            claims: Api::namespaced(client.clone(), namespace),
            member_objects,
            written_marks: Mutex::default(),
            record_watch,
            federation: federation.clone(),
            shutdown,
            state: Mutex::default(),
        }
    }

    /// Without a Secret: if there are volumes, the record was lost (docs/internals/agreement.md).
    async fn absent(&self) -> kube::Result<Loaded> {
        let label = format!("{}={}", names::FEDERATION, self.federation.name);
        let claims = self.claims.list(&ListParams::default().labels(&label).limit(1)).await?;
        Ok(if claims.items.is_empty() { Loaded::Fresh } else { Loaded::Missing })
    }

    /// Reads the Secret with its version.
    async fn read(&self) -> kube::Result<Read> {
        let name = names::record(&self.federation.name);
        let Some(secret) = self.secrets.get_opt(&name).await? else {
            return Ok(Read { loaded: self.absent().await?, at: None, text: None });
        };
        let (at, place) = (SecretVersion::of(&secret), place(&name, RECORD_KEY));
        let Some(text) = data(secret.data, RECORD_KEY) else {
            return Ok(Read { loaded: Loaded::Unreadable(format!("{place} is not there")), at, text: None });
        };
        let loaded = match durable::decode::<Record>(Path::new(&place), RECORD, &text) {
            Ok(record) => Loaded::Found(Box::new(record), 0),
            Err(error) => Loaded::Unreadable(chain(&error)),
        };
        Ok(Read { loaded, at, text: Some(Digest::of(&text)) })
    }

    /// The version that may be overwritten after a conflict: the Secret contains a record of this agent, and only
    /// labels or annotations have changed. Anything else means that another agent is active; this one stops, and has to
    /// read all its state again after the next start.
    async fn conflict(&self, state: &State) -> Result<Option<SecretVersion>, Fault> {
        match self.read().await {
            Ok(Read { at, text: Some(text), .. }) if state.is_ours(text) => Ok(at),
            Ok(_) => Err(self.end()),
            Err(error) => Err(refusal(&error)),
        }
    }

    /// Stops this agent, because another one of this Kubernetes cluster has written.
    pub(crate) fn end(&self) -> Fault {
        tracing::error!(federation = %self.federation, "another agent of this site changed the record; this one stops");
        self.shutdown.start();
        Fault::new("the record was changed by another agent of this cluster")
    }

    fn encode(&self, record: &Record) -> Result<Vec<u8>, Fault> {
        let place = place(&names::record(&self.federation.name), RECORD_KEY);
        durable::encode(Path::new(&place), RECORD, record).map_err(|error| Fault::from_error(&error))
    }

    /// Writes a record over a version of the Secret, or creates the Secret.
    async fn send(&self, text: &[u8], over: Option<&SecretVersion>) -> Result<WriteOutcome, Fault> {
        let name = names::record(&self.federation.name);
        let mut secret = self.secret(&name, "record", Some((RECORD_KEY, text.to_vec())));
        secret.metadata.resource_version = over.map(|at| at.version.clone());
        let written = async {
            match over {
                Some(_) => self.secrets.replace(&name, &parameters(), &secret).await,
                None => self.secrets.create(&parameters(), &secret).await,
            }
        };
        match tokio::time::timeout(WRITE_TIMEOUT, written).await {
            Ok(Ok(written)) => Ok(WriteOutcome::Written(SecretVersion::of(&written))),
            Ok(Err(kube::Error::Api(status))) if status.code == 409 => Ok(WriteOutcome::Conflict),
            Ok(Err(kube::Error::Api(status))) if status.code == 404 && over.is_some() => {
                Ok(WriteOutcome::Gone)
            }
            Ok(Err(error)) => Err(refusal(&error)),
            Err(_) => Err(Fault::new(format!("no answer to a write of {}", place(&name, RECORD_KEY)))),
        }
    }

    /// Builds the Secret to write.
    pub(crate) fn secret(&self, name: &str, kind: &str, content: Option<(&str, Vec<u8>)>) -> Secret {
        let mut labels = names::labels(&self.federation.name);
        labels.insert(names::KIND.to_owned(), kind.to_owned());
        Secret {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                labels: Some(labels),
                ..ObjectMeta::default()
            },
            data: content.map(|(key, text)| BTreeMap::from([(key.to_owned(), ByteString(text))])),
            ..Secret::default()
        }
    }
}

impl Records for SecretRecords {
    /// An error of the API server does not mean that the record is missing, so the read is retried until it succeeds.
    async fn load(&self) -> Loaded {
        let mut state = self.state.lock().await;
        let failing = Failing::default();
        loop {
            match self.read().await {
                Ok(Read { loaded, at, text }) => {
                    if failing.is_over() {
                        tracing::info!(federation = %self.federation, "the record is read");
                    }
                    let count = if matches!(loaded, Loaded::Found(..)) { state.count } else { 0 };
                    *state = State { count, at, text, ..State::default() };
                    return match loaded {
                        Loaded::Found(record, _) => Loaded::Found(record, count),
                        other => other,
                    };
                }
                Err(error) => {
                    let (federation, error) = (&self.federation, chain(&error));
                    if failing.is_new(&error) {
                        tracing::warn!(%federation, error, "cannot read the record; retrying");
                    }
                    tokio::time::sleep(READ_RETRY).await;
                }
            }
        }
    }

    async fn store(&self, record: &Record, expected: u64) -> Result<u64, Fault> {
        let mut state = self.state.lock().await;
        if state.count != expected {
            return Err(Fault::new("the record was changed concurrently; it is read again"));
        }
        if self.is_gone(&state) {
            return Err(Fault::new(DELETED));
        }
        let text = self.encode(record)?;
        let sent = Digest::of(&text);
        state.unsure.insert(sent);
        let mut written = self.send(&text, state.at.as_ref()).await?;
        if matches!(written, WriteOutcome::Conflict) {
            state.at = self.conflict(&state).await?;
            written = self.send(&text, state.at.as_ref()).await?;
        }
        match written {
            WriteOutcome::Written(at) => {
                *state = State { count: state.count + 1, at, text: Some(sent), ..State::default() };
                Ok(state.count)
            }
            WriteOutcome::Conflict => Err(Fault::new("the record is changed while it is written")),
            WriteOutcome::Gone => {
                state.gone = true;
                Err(Fault::new(DELETED))
            }
        }
    }

    /// The lock is held only by a write, which notices it itself.
    fn gone(&self) -> bool {
        self.state.try_lock().is_ok_and(|state| self.is_gone(&state))
    }

    async fn restore(&self, record: &Record, forgets: bool) -> Result<Loaded, Fault> {
        self.write_again(record, forgets).await
    }

    async fn mark(&self, slot: &Slot, mark: &OutsideMark) -> Result<(), Fault> {
        let slot_name = slot.name(&self.federation.name);
        let name = names::highwater(&slot_name);
        let place = place(&name, MARK_KEY);
        let text =
            durable::encode(Path::new(&place), MARK, mark).map_err(|error| Fault::from_error(&error))?;
        let mut secret = self.secret(&name, "highwater", Some((MARK_KEY, text)));
        secret
            .metadata
            .labels
            .get_or_insert_default()
            .insert(names::MEMBER.to_owned(), slot_name.to_string());
        let parameters = PatchParams::apply(names::MANAGER).force();
        let written = self.secrets.patch(&name, &parameters, &Patch::Apply(&secret)).await;
        written.map_err(|error| refusal(&error))?;
        // The supervisor starts nothing before it sees a new incarnation or state; a higher mark is not urgent.
        let now = (mark.incarnation, mark.state);
        if self.written_marks.lock().await.insert(slot.clone(), now) != Some(now) {
            self.member_objects.refresh_secrets(&self.federation, &slot_name, &secret).await;
        }
        Ok(())
    }

    async fn marked(&self, slot: &Slot) -> Option<OutsideMark> {
        let name = names::highwater(&slot.name(&self.federation.name));
        let secret = self.secrets.get_opt(&name).await.ok().flatten()?;
        let text = data(secret.data, MARK_KEY)?;
        durable::decode(Path::new(&place(&name, MARK_KEY)), MARK, &text).ok()
    }
}
