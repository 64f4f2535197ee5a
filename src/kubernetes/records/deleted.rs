//! Handles the deletion of the record while the agent runs.
//!
//! The copy in memory may be written again only if it is the latest version. A newer one may contain promises to other
//! sites, and a site that forgets a promise could acknowledge two membership changes at once (rules I1 and I18). Being
//! the active replica is no proof: a replica that was paused may write before it notices that another one is active.
//! The proof:
//!
//! 1. A Secret without a record is created, which fails if there is one. An agent that starts now does not mistake it
//!    for a record, and asks the other sites.
//! 2. The watch has delivered every version up to that Secret, in order and without a gap. The last record among them
//!    is the latest that any replica has written. It is compared with what this replica read or wrote last.
//! 3. The record replaces exactly that version of the Secret. This fails if another client has written meanwhile.
//!
//! In every other case the record counts as lost, and is rebuilt from those of the other sites.

use k8s_openapi::api::core::v1::Secret;
use quorate_agent::fault::Fault;
use quorate_core::controller::Loaded;
use quorate_core::id::Digest;
use quorate_core::intent::record::Record;

use super::{SecretRecords, SecretVersion, State, WRITE_TIMEOUT, WriteOutcome, data, parameters};
use crate::client::refusal;
use crate::names::{self, RECORD_KEY};

impl SecretRecords {
    /// Whether the Secret that this agent knows was deleted.
    pub(super) fn is_gone(&self, state: &State) -> bool {
        let (namespace, name) = (self.federation.namespace.as_str(), names::record(&self.federation.name));
        state.gone
            || state.at.as_ref().is_some_and(|at| self.record_watch.is_deleted(namespace, &name, &at.uid))
    }

    /// Writes the record again if it is proven by the record watch to be the latest; otherwise it counts as missing.
    pub(super) async fn write_again(&self, record: &Record, forgets: bool) -> Result<Loaded, Fault> {
        let mut state = self.state.lock().await;
        if forgets && self.absent().await.map_err(|error| refusal(&error))? == Loaded::Fresh {
            *state = State::default();
            return Ok(Loaded::Fresh);
        }
        let text = self.encode(record)?;
        let sent = Digest::of(&text);
        state.unsure.insert(sent);
        let ours = |text: Digest| state.is_ours(text);
        let secret = self.place_held().await?;
        let at = SecretVersion::of(&secret).ok_or_else(|| Fault::new("a Secret without uid and version"))?;
        let (namespace, name) = (self.federation.namespace.as_str(), names::record(&self.federation.name));
        let newest = match data(secret.data, RECORD_KEY) {
            // An operator with a copy, or another agent, has written a record first.
            Some(there) if !ours(Digest::of(&there)) => return Err(self.end()),
            Some(_) => true,
            None => self.record_watch.last(namespace, &name, &at.uid, WRITE_TIMEOUT).await.is_some_and(ours),
        };
        if !newest {
            *state = State { at: Some(at), ..State::default() };
            return Ok(Loaded::Missing);
        }
        match self.send(&text, Some(&at)).await? {
            WriteOutcome::Written(at) => {
                let count = state.count;
                *state = State { count, at, text: Some(sent), ..State::default() };
                Ok(Loaded::Found(Box::new(record.clone()), count))
            }
            // The next attempt reads what the other client has written.
            WriteOutcome::Conflict => Err(Fault::new("the record is changed while it is restored")),
            WriteOutcome::Gone => Err(Fault::new(super::DELETED)),
        }
    }

    /// The existing Secret, or a new one without a record.
    async fn place_held(&self) -> Result<Secret, Fault> {
        let name = names::record(&self.federation.name);
        let empty = self.secret(&name, "record", None);
        let made = async {
            match self.secrets.create(&parameters(), &empty).await {
                Err(kube::Error::Api(status)) if status.code == 409 => self.secrets.get(&name).await,
                other => other,
            }
        };
        match tokio::time::timeout(WRITE_TIMEOUT, made).await {
            Ok(made) => made.map_err(|error| refusal(&error)),
            Err(_) => Err(Fault::new(format!("no answer to a write of Secret {name}"))),
        }
    }
}
