//! A user of an API server: it creates small objects and watches them.
//!
//! Several requests are in flight, as with every API server in use. etcd drops a request without an answer if a
//! follower forwards it while leadership moves; its client waits for its own deadline, while etcd serves all others.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use kube::core::PartialObjectMeta;
use kube::runtime::{WatchStreamExt as _, watcher};
use quorate_harness::progress::Progress;
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use tokio::time::MissedTickBehavior;

use crate::cluster::{Cluster, until};
use crate::{server, writer};

/// Clients at the same time.
const CLIENTS: u32 = 4;
/// Time between two objects of one client: often enough to see short gaps, and seldom enough to leave the machine to etcd.
const PACE: Duration = Duration::from_millis(200);
/// How long a request may take.
const DEADLINE: Duration = Duration::from_secs(1);
/// Between a failure and the next attempt.
const PAUSE: Duration = Duration::from_millis(10);
/// After this time the watch is resumed with another request, s. It counts as dead slightly later if no event came.
const WATCH: u32 = 10;
/// Until the API server answers for the first time.
const UP: Duration = Duration::from_mins(3);
/// Until everything can be read back.
const SOON: Duration = Duration::from_mins(2);
/// Until the watch has reported what is in the list.
const SEEN: Duration = Duration::from_secs(30);
/// Objects of a page.
const PAGE: u32 = 1_000;
/// The label of the objects of one user.
const LABEL: &str = "user";

/// Numbers of objects.
type Numbers = BTreeSet<usize>;

/// A client that creates objects at one API server all the time, and watches them.
pub(super) struct User {
    pub(super) cluster: String,
    pub(super) progress: Progress,
    /// What its objects have in common.
    name: String,
    objects: Api<ConfigMap>,
    created: Arc<Mutex<Numbers>>,
    seen: Arc<Mutex<Numbers>>,
    creating: Shutdown,
    watching: Shutdown,
}

/// Acknowledged objects that are not where they have to be.
#[derive(Debug)]
pub(super) struct Missing {
    listed: usize,
    watched: usize,
    /// In either.
    pub(super) lost: usize,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { listed, watched, lost } = self;
        write!(f, "{lost}, of which {listed} are not in the list and {watched} were not in the watch")
    }
}

impl User {
    /// Begins when the API server of this cluster answers.
    pub(super) async fn start(cluster: &Cluster) -> Result<Self> {
        let objects: Api<ConfigMap> = Api::namespaced(server::client(cluster).await?, "default");
        let all = ListParams::default().limit(1);
        until("an API server that reaches etcd", UP, async || Ok(Some(objects.list_metadata(&all).await?)))
            .await?;
        let user = Self {
            cluster: cluster.name.clone(),
            progress: Progress::start(),
            name: format!("user-{}", Clock::unix_millis()),
            objects,
            created: Arc::default(),
            seen: Arc::default(),
            creating: Shutdown::new(),
            watching: Shutdown::new(),
        };
        // A watch has connections of its own: the timeout of a request ends the connection that it was on.
        let watched = Api::namespaced(server::client(cluster).await?, "default");
        user.watching.spawn_until(watch(watched, user.name.clone(), Arc::clone(&user.seen)));
        for client in 0..CLIENTS {
            let (objects, created) = (user.objects.clone(), Arc::clone(&user.created));
            let (progress, shutdown, name) =
                (user.progress.clone(), user.creating.clone(), user.name.clone());
            user.creating.spawn(async move {
                tokio::time::sleep(PACE * client / CLIENTS).await;
                create(objects, (name, client), (progress, created), shutdown).await;
            });
        }
        Ok(user)
    }

    /// Waits for ten more objects.
    pub(super) async fn go_on(&self) -> Result<()> {
        writer::go_on(&self.cluster, &self.progress).await
    }

    /// Stops, and looks for everything that was acknowledged, in a list and in what the watch has shown.
    pub(super) async fn missing(self) -> Result<Missing> {
        self.creating.finish(2 * DEADLINE).await;
        let created = self.created.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let listed = until("a list of all objects", SOON, async || self.list().await.map(Some)).await?;
        let unseen = || {
            let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            created.difference(&seen).copied().collect::<Numbers>()
        };
        // What it has not reported in time is missing.
        let all = until("the watch", SEEN, async || Ok(unseen().is_empty().then_some(())));
        let unseen = if all.await.is_ok() { Numbers::new() } else { unseen() };
        self.watching.start();
        let unlisted: Numbers = created.difference(&listed).copied().collect();
        let lost = unlisted.union(&unseen).count();
        Ok(Missing { listed: unlisted.len(), watched: unseen.len(), lost })
    }

    /// The objects that are there. A list that names no version is consistent.
    async fn list(&self) -> Result<Numbers> {
        let mut page = ListParams::default().labels(&format!("{LABEL}={}", self.name)).limit(PAGE);
        let mut found = Numbers::new();
        loop {
            let objects = self.objects.list_metadata(&page).await?;
            found.extend(objects.items.iter().filter_map(|object| number(&object.metadata)));
            match objects.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => page = page.continue_token(&token),
                None => return Ok(found),
            }
        }
    }
}

/// The number at the end of an object's name.
fn number(metadata: &ObjectMeta) -> Option<usize> {
    metadata.name.as_deref()?.rsplit('-').next()?.parse().ok()
}

async fn create(
    objects: Api<ConfigMap>,
    (name, client): (String, u32),
    (progress, created): (Progress, Arc<Mutex<Numbers>>),
    shutdown: Shutdown,
) {
    let mut pace = tokio::time::interval(PACE);
    // Each client keeps its turn. Otherwise they all send at the same moments after the first pause of etcd.
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for number in (client as usize..).step_by(CLIENTS as usize) {
        let metadata = ObjectMeta {
            name: Some(format!("{name}-{number}")),
            labels: Some([(LABEL.to_owned(), name.clone())].into()),
            ..ObjectMeta::default()
        };
        let object = ConfigMap { metadata, ..ConfigMap::default() };
        loop {
            if shutdown.started() {
                return;
            }
            match tokio::time::timeout(DEADLINE, objects.create(&PostParams::default(), &object)).await {
                Ok(Ok(_)) => break,
                // An earlier attempt, whose response was lost, has created it.
                Ok(Err(kube::Error::Api(status))) if status.reason == "AlreadyExists" => break,
                Ok(Err(error)) => progress.failed(error.to_string()),
                Err(_) => progress.failed(format!("no answer within {DEADLINE:?}")),
            }
            tokio::time::sleep(PAUSE).await;
        }
        created.lock().unwrap_or_else(PoisonError::into_inner).insert(number);
        progress.acknowledged();
        pace.tick().await;
    }
}

/// Resumes from the last resource version after each interruption. If that version has expired it lists the objects
/// again, as all clients of Kubernetes do.
async fn watch(objects: Api<PartialObjectMeta<ConfigMap>>, name: String, seen: Arc<Mutex<Numbers>>) {
    let config = watcher::Config::default().labels(&format!("{LABEL}={name}")).timeout(WATCH);
    let events = watcher(objects, config).applied_objects();
    let mut events = std::pin::pin!(events);
    while let Some(event) = events.next().await {
        // The watcher retries after an error. Its default backoff grows beyond `SEEN` while a cluster is off.
        let Ok(object) = event else {
            tokio::time::sleep(PACE).await;
            continue;
        };
        seen.lock().unwrap_or_else(PoisonError::into_inner).extend(number(&object.metadata));
    }
}
