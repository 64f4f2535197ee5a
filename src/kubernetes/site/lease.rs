//! The Lease of the agent's replicas; the decisions are in `quorate_core::lease`.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, PostParams};
use quorate_core::lease::{Claim, LEASE_DURATION_MS, Move, RENEW_MS, Watcher};
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use tokio::sync::Notify;

/// Timeout for an attempt. An API server that disappeared would block a renewal for a minute, and the Lease expires
/// after 15 seconds. The next attempt uses another connection.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);

/// The Lease from the view of one replica.
pub(crate) struct LeaderElection {
    api: Api<Lease>,
    name: String,
    me: String,
    watcher: Watcher,
    clock: Clock,
}

/// The outcome of an attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attempt {
    /// This replica holds the Lease until it expires without a renewal.
    Held,
    /// Another replica holds it.
    Other(String),
    /// The API server did not answer; the holder stays the same.
    Unknown(String),
}

impl LeaderElection {
    /// Creates the state without a request. `me` begins with the name of the pod.
    pub(crate) fn new(api: Api<Lease>, name: &str, me: &str) -> Self {
        Self {
            api,
            name: name.to_owned(),
            me: me.to_owned(),
            watcher: Watcher::default(),
            clock: Clock::start(),
        }
    }

    /// Reads the Lease, and acquires or renews it if that is permitted.
    pub(crate) async fn attempt(&mut self) -> Attempt {
        let silent = || Attempt::Unknown("the API server does not answer".to_owned());
        tokio::time::timeout(RESPONSE_TIMEOUT, self.asked()).await.unwrap_or_else(|_| silent())
    }

    async fn asked(&mut self) -> Attempt {
        let found = match self.api.get_opt(&self.name).await {
            Ok(found) => found,
            Err(error) => return Attempt::Unknown(chain(&error)),
        };
        let holder = found.as_ref().and_then(|lease| lease.spec.as_ref()?.holder_identity.clone());
        let holder = holder.filter(|holder| !holder.is_empty());
        let claim = found.as_ref().map(|lease| Claim {
            holder: holder.clone(),
            version: lease.metadata.resource_version.clone().unwrap_or_default(),
        });
        if self.watcher.judge(claim, &self.me, self.clock.now_ms()) == Move::Wait {
            return Attempt::Other(holder.unwrap_or_default());
        }
        match self.write(found, Some(self.me.clone())).await {
            Ok(()) => Attempt::Held,
            // Another replica was faster.
            Err(kube::Error::Api(status)) if status.code == 409 => Attempt::Other(holder.unwrap_or_default()),
            Err(error) => Attempt::Unknown(chain(&error)),
        }
    }

    async fn write(&self, found: Option<Lease>, holder: Option<String>) -> kube::Result<()> {
        let mut lease = found.unwrap_or_default();
        let now =
            i64::try_from(Clock::unix_millis()).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
        let spec = lease.spec.get_or_insert_default();
        let LeaseSpec {
            holder_identity,
            acquire_time,
            renew_time,
            lease_duration_seconds,
            lease_transitions,
            ..
        } = spec;
        if *holder_identity != holder {
            *acquire_time = now.map(MicroTime);
            *lease_transitions = Some(lease_transitions.unwrap_or_default() + 1);
        }
        *holder_identity = holder;
        *renew_time = now.map(MicroTime);
        *lease_duration_seconds = i32::try_from(LEASE_DURATION_MS / 1_000).ok();
        lease.metadata.name = Some(self.name.clone());
        let parameters = PostParams::default();
        if lease.metadata.resource_version.is_some() {
            self.api.replace(&self.name, &parameters, &lease).await?;
        } else {
            self.api.create(&parameters, &lease).await?;
        }
        Ok(())
    }

    /// Waits until this replica holds the Lease.
    pub(crate) async fn acquire(&mut self) {
        let mut logged = None;
        loop {
            let attempt = self.attempt().await;
            if attempt == Attempt::Held {
                tracing::info!(lease = %self.name, holder = %self.me, "this replica is the active one");
                return;
            }
            if logged.as_ref() != Some(&attempt) {
                tracing::info!(lease = %self.name, ?attempt, "another replica is active, or the holder is unknown");
                logged = Some(attempt);
            }
            tokio::time::sleep(Duration::from_millis(RENEW_MS)).await;
        }
    }

    /// Renews the Lease, and wakes those that wait for a renewal. Ends when another replica holds it, and returns that one.
    pub(crate) async fn renew_loop(&mut self, renewed: &Notify) -> String {
        loop {
            tokio::time::sleep(Duration::from_millis(RENEW_MS)).await;
            match self.attempt().await {
                Attempt::Held => renewed.notify_waiters(),
                Attempt::Other(holder) => return holder,
                Attempt::Unknown(error) => {
                    tracing::debug!(lease = %self.name, error, "the Lease cannot be renewed");
                }
            }
        }
    }

    /// Releases the Lease, so that the next replica does not have to wait until it expires.
    pub(crate) async fn release(&mut self) {
        let Ok(Some(found)) = self.api.get_opt(&self.name).await else { return };
        let ours = found.spec.as_ref().and_then(|spec| spec.holder_identity.as_ref()) == Some(&self.me);
        if ours && let Err(error) = self.write(Some(found), None).await {
            tracing::debug!(lease = %self.name, %error, "cannot release the Lease");
        }
    }
}
