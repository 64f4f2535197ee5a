//! Makes the users of this site in one etcd, and their Secrets, match the `EtcdUser`s.
//!
//! There is no finalizer. A user whose object is gone is deleted whenever it is found, also after a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kube::ResourceExt as _;
use quorate_agent::fault::Fault;
use quorate_agent::host::Site;
use quorate_api::crd::user::{EtcdUser, User};
use quorate_core::federation::view::View;
use quorate_core::id::{Digest, Epoch, FederationKey};
use quorate_core::isolation;
use quorate_core::users::layout::{Connection, Layout};
use quorate_core::users::{self, Login, UserName};
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::{self, Leaf, Scope};
use quorate_link::tls::EtcdTls;

use super::secrets::{Issued, Secrets};
use super::status::{self, Problem};
use crate::members::MemberObjects;
use crate::names;
use crate::objects::port;

/// Time between two checks of a user. The shortest certificate is due for renewal 40 minutes before it expires.
const RECHECK_MS: u64 = 10 * 60_000;
/// Delay after a failure; doubled each time, up to 64 s.
const RETRY_MS: u64 = 1_000;
/// Users in one pass: a new or deleted one does not wait for the checks of hundreds.
const BATCH: usize = 8;

/// Everything besides its object that a user depends on. After a change all are checked again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Situation {
    /// None while the federation does not exist.
    pub(crate) etcd: Option<(Scope, Epoch)>,
    /// What the Secret of the federation contains, and the file with its roots.
    pub(crate) connection: Option<(Connection, PathBuf)>,
    pub(crate) has_leader: bool,
    /// `spec.etcd.authentication`, and what the status reports of it.
    pub(crate) authentication: (Option<bool>, Option<bool>),
    /// The counts of requests to check all objects, and of changes of roots.
    pub(crate) renewals: (u64, Option<u64>),
}

/// When something is due.
#[derive(Debug, Default)]
struct Timer {
    /// Zero after a change.
    due_ms: u64,
    failures: u32,
}

impl Timer {
    fn set(&mut self, now_ms: u64, retries: bool) {
        self.due_ms = now_ms + if retries { RETRY_MS << self.failures.min(6) } else { RECHECK_MS };
        self.failures = if retries { self.failures + 1 } else { 0 };
    }
}

/// The last check of one object.
#[derive(Debug, Default)]
struct Checked {
    generation: Option<i64>,
    timer: Timer,
    problem: Option<Problem>,
    issued: Option<Issued>,
    /// The certificate of its CA, or an empty text; none until its Secret was read.
    root: Option<String>,
    /// The hash of the password that the etcd of an epoch is known to have.
    password: Option<(Epoch, Digest)>,
}

/// A client with all rights, and whether authentication is enabled.
type Etcd = Result<(EtcdClient, bool), Problem>;

/// The inputs of one pass.
pub(crate) struct Pass<'a> {
    pub(crate) site: &'a Site,
    pub(crate) member_objects: &'a MemberObjects,
    pub(crate) federation: &'a FederationKey,
    pub(crate) objects: &'a [Arc<EtcdUser>],
    pub(crate) view: Option<&'a View>,
    pub(crate) situation: Situation,
}

/// What the passes of one federation remember.
#[derive(Debug, Default)]
pub(crate) struct Reconciler {
    situation: Option<Situation>,
    /// By the uid of the object.
    checked: BTreeMap<Option<String>, Checked>,
    /// For the deletion of users without an object.
    pruning: Timer,
}

impl Reconciler {
    /// The CAs of all users, PEM; none while a Secret is not read.
    pub(crate) fn roots(&self) -> Option<String> {
        self.checked.values().map(|checked| checked.root.as_deref()).collect()
    }

    /// Whether all Secrets were written since the situation has changed.
    pub(crate) fn is_current(&self) -> bool {
        let stale = |checked: &Checked| {
            checked.issued.is_some() && matches!(checked.problem, Some(Problem::SecretFailed(_)))
        };
        self.checked.values().all(|checked| checked.timer.due_ms > 0 && !stale(checked))
    }

    /// Does some of the work that is due; returns the time until there is more.
    pub(crate) async fn run(&mut self, pass: &Pass<'_>) -> Duration {
        let clock = pass.site.clock;
        let due = self.due(pass, clock.now_ms());
        let prunes = self.pruning.due_ms <= clock.now_ms();
        // The return of a leader is another situation: a hibernated etcd needs no attempts meanwhile.
        let may_succeed = pass.situation.has_leader;
        if prunes || !due.is_empty() {
            let etcd = pass.connect().await;
            if prunes {
                let result = pass.prune(&etcd).await;
                if let Some(problem) = result.as_ref().err().filter(|_| self.pruning.failures == 3) {
                    tracing::warn!(federation = %pass.federation, %problem, "deleted EtcdUsers may still have access");
                }
                self.pruning.set(clock.now_ms(), may_succeed && result.is_err());
            }
            for object in due {
                let checked = self.checked.entry(object.uid()).or_default();
                checked.problem = pass.check(object, &etcd, checked).await.err();
                checked.generation = object.metadata.generation;
                let lasts = matches!(
                    checked.problem,
                    None | Some(Problem::InvalidSpec(_) | Problem::AuthenticationOff)
                );
                checked.timer.set(clock.now_ms(), may_succeed && !lasts);
            }
        }
        let mut next_ms = self.pruning.due_ms;
        for object in pass.objects {
            let checked = self.checked.entry(object.uid()).or_default();
            next_ms = next_ms.min(checked.timer.due_ms);
            if checked.generation == object.metadata.generation && !pass.report(object, checked).await {
                next_ms = next_ms.min(clock.now_ms() + RETRY_MS);
            }
        }
        Duration::from_millis(next_ms.saturating_sub(clock.now_ms()))
    }

    /// Notes what has changed, and returns the next objects to check. Those whose status is behind come first.
    fn due<'a>(&mut self, pass: &Pass<'a>, now_ms: u64) -> Vec<&'a EtcdUser> {
        let changed = self.situation.replace(pass.situation.clone()).as_ref() != Some(&pass.situation);
        let (mut before, mut due) = (std::mem::take(&mut self.checked), Vec::new());
        for object in pass.objects {
            let mut checked = before.remove(&object.uid()).unwrap_or_default();
            if changed || checked.generation != object.metadata.generation {
                checked.timer = Timer::default();
            }
            if checked.timer.due_ms <= now_ms {
                let observed = object.status.as_ref().and_then(|status| status.observed_generation);
                due.push(((observed == object.metadata.generation, checked.timer.due_ms), object.as_ref()));
            }
            self.checked.insert(object.uid(), checked);
        }
        if changed || !before.is_empty() {
            self.pruning = Timer::default();
        }
        due.sort_by_key(|(order, _)| *order);
        due.into_iter().take(BATCH).map(|(_, object)| object).collect()
    }
}

impl Pass<'_> {
    /// Connects through the Service for clients, which also serves while this site has no member.
    async fn connect(&self) -> Etcd {
        let unavailable = |error: &dyn std::error::Error| Problem::EtcdUnavailable(error.to_string());
        let (Some((_, roots)), true) = (&self.situation.connection, self.situation.has_leader) else {
            return Err(Problem::EtcdUnavailable("it has no leader".to_owned()));
        };
        let pair = self.site.pki.etcd_client_pair();
        self.site.pki.ensure(&Leaf::AgentEtcdClient, &pair).map_err(|error| unavailable(&error))?;
        let tls = EtcdTls::load(roots.clone(), pair).map_err(|error| unavailable(&error))?;
        let url = format!("https://{}:{}", names::clients_host(self.federation), port::MEMBER.client);
        let client = EtcdClient::connect(&url, &tls).await?;
        let enabled = client.auth_enabled().await?;
        Ok((client, enabled))
    }

    /// The names that the user of an object has with either login.
    fn names(&self, object: &EtcdUser) -> Vec<UserName> {
        [Login::Certificate, Login::Password]
            .into_iter()
            .flat_map(|login| object.username(&self.site.config.site, login))
            .collect()
    }

    /// Deletes the users of this site that have no object.
    async fn prune(&self, etcd: &Etcd) -> Result<(), Problem> {
        let (client, _) = etcd.clone()?;
        let kept: BTreeSet<UserName> = self.objects.iter().flat_map(|object| self.names(object)).collect();
        for user in client.managed_users().await? {
            if user.site == self.site.config.site && !kept.contains(&user) {
                client.delete_user(&user).await?;
                tracing::info!(federation = %self.federation, %user, "user deleted");
            }
        }
        Ok(())
    }

    /// Writes the Secret first, so that etcd never has a password that is stored nowhere.
    async fn check(&self, object: &EtcdUser, etcd: &Etcd, checked: &mut Checked) -> Result<(), Problem> {
        let user = object.user(&self.site.config.site);
        let (layout, desired) =
            user.as_ref().map_or_default(|user| (user.layout, user.layout.secrets(&user.secret)));
        let secrets = Secrets::read(self.member_objects, self.federation, object, &desired).await?;
        let present = secrets.credentials(layout);
        let own = self.names(object).iter().any(|name| name.to_string() == present.username);
        checked.root = Some(present.authority.clone().filter(|_| own).unwrap_or_default().cert);
        let user = user.map_err(Problem::InvalidSpec)?;
        if let Some(name) = &secrets.taken {
            return Err(Problem::SecretConflict(name.clone()));
        }
        let Situation { etcd: Some((scope, epoch)), connection: Some((connection, _)), .. } = &self.situation
        else {
            return Err(Problem::NoFederation);
        };
        // Credentials that are in use are renewed whatever the state of etcd.
        if present.username != user.name.to_string()
            && !users::may_issue(etcd.clone()?.1, self.situation.authentication.0)
        {
            return Err(Problem::AuthenticationOff);
        }
        let credentials = self.site.pki.scoped(*scope).credentials(
            &user.name,
            user.validity,
            layout == Layout::Kamaji,
            present,
        );
        let credentials = credentials.map_err(|error| Fault::from_error(&error))?;
        checked.issued = Some(secrets.write(&user, &credentials, connection).await?);
        checked.root = Some(credentials.authority.unwrap_or_default().cert);
        let (client, enabled) = etcd.clone()?;
        let (name, password) = (&credentials.username, credentials.password.as_deref());
        let created = client.apply_user(name, &user.rights, password).await?;
        let stored = password.map(|password| (*epoch, Digest::of(password.as_bytes())));
        if let Some(password) = password.filter(|_| !created && checked.password != stored) {
            client.ensure_password(name, password).await?;
        }
        checked.password = stored;
        self.end_other_login(object, &user, &client).await?;
        if enabled { Ok(()) } else { Err(Problem::AuthenticationOff) }
    }

    /// Deletes the user that an earlier spec with another login has had.
    async fn end_other_login(
        &self,
        object: &EtcdUser,
        user: &User,
        client: &EtcdClient,
    ) -> Result<(), Problem> {
        match self.names(object).iter().find(|name| **name != user.name) {
            Some(other) if object.metadata.generation > Some(1) => Ok(client.delete_user(other).await?),
            _ => Ok(()),
        }
    }

    async fn report(&self, object: &EtcdUser, checked: &Checked) -> bool {
        let root = checked.root.as_deref().and_then(|root| pki::digests(root).pop());
        let distrusting = self.view.zip(root).and_then(|(view, root)| isolation::distrusting(view, root));
        let problem = checked.problem.clone().or_else(|| distrusting.cloned().map(Problem::RootsUnread));
        status::write(
            &self.member_objects.api(self.federation),
            object,
            checked.issued.as_ref(),
            problem.as_ref(),
        )
        .await
    }
}
