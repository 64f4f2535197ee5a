//! The status of an `EtcdUser`.

use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_api::crd;
use quorate_api::crd::user::{EtcdUser, EtcdUserStatus};
use quorate_core::condition::{Condition, ConditionStatus};
use quorate_core::id::SiteName;
use serde_json::json;

use super::secrets::Issued;
use crate::client::now;
use crate::names;

/// Why a user is not ready.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Problem {
    #[error("{0}; nothing was changed")]
    InvalidSpec(String),
    #[error(
        "no FederatedEtcd with the name in spec.federation runs in this namespace; create it, or check its status"
    )]
    NoFederation,
    #[error(
        "etcd's authentication is off, so any credentials permit everything; set spec.etcd.authentication of the FederatedEtcd to true in every cluster"
    )]
    AuthenticationOff,
    #[error("Secret {0} is not this user's, and is left as it is; choose another spec.secret.name")]
    SecretConflict(String),
    #[error("the Secret cannot be written: {0}")]
    SecretFailed(#[from] Fault),
    #[error("the user cannot be checked in etcd: {0}; see the status of the FederatedEtcd")]
    EtcdUnavailable(String),
    #[error(
        "a member at site {0} has not read the CA of this user; members are restarted for it in turn, if their agents are up to date"
    )]
    RootsUnread(SiteName),
}

impl From<quorate_link::etcd::Error> for Problem {
    fn from(error: quorate_link::etcd::Error) -> Self {
        Self::EtcdUnavailable(error.to_string())
    }
}

impl Problem {
    const fn reason(&self) -> &'static str {
        match self {
            Self::InvalidSpec(_) => "InvalidSpec",
            Self::NoFederation => "NoFederation",
            Self::AuthenticationOff => "AuthenticationOff",
            Self::SecretConflict(_) => "SecretConflict",
            Self::SecretFailed(_) => "SecretFailed",
            Self::EtcdUnavailable(_) => "EtcdUnavailable",
            Self::RootsUnread(_) => "RootsUnread",
        }
    }
}

/// The next status. What it says about the Secrets stays unless they were `issued` again.
fn next(object: &EtcdUser, issued: Option<&Issued>, problem: Option<&Problem>) -> EtcdUserStatus {
    let mut status = object.status.clone().unwrap_or_default();
    if let Some(Issued { username, secrets, expires }) = issued.cloned() {
        (status.username, status.secrets, status.expires) = (Some(username), secrets, expires);
    }
    let value = match problem {
        None => ConditionStatus::True,
        Some(Problem::EtcdUnavailable(_)) => ConditionStatus::Unknown,
        Some(_) => ConditionStatus::False,
    };
    let message =
        problem.map_or_else(|| "the Secret gives the rights of the spec".to_owned(), Problem::to_string);
    let since =
        status.conditions.pop().filter(|old| old.status == value).and_then(|old| old.last_transition_time);
    status.observed_generation = object.metadata.generation;
    status.conditions = vec![Condition {
        observed_generation: object.metadata.generation,
        last_transition_time: since.or_else(|| Some(now())),
        ..Condition::new("Ready".to_owned(), value, problem.map_or("Ready", Problem::reason), message)
    }];
    status
}

/// Writes it unless the object has it; false if that has to be tried again.
pub(super) async fn write(
    api: &Api<EtcdUser>,
    object: &EtcdUser,
    issued: Option<&Issued>,
    problem: Option<&Problem>,
) -> bool {
    let (status, name) = (next(object, issued, problem), object.name_any());
    if object.status.as_ref() == Some(&status) {
        return true;
    }
    let patch = json!({"apiVersion": crd::API_VERSION, "kind": "EtcdUser", "metadata": {"uid": object.uid()}, "status": status});
    let written =
        api.patch_status(&name, &PatchParams::apply(names::MANAGER).force(), &Patch::Apply(patch)).await;
    written.inspect_err(|error| tracing::debug!(user = name, %error, "cannot write the status")).is_ok()
}
