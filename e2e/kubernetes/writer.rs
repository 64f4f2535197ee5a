//! One application of a cluster: it writes through the only address that it has, the Service for clients of that
//! cluster, from the network of a node, where Services are known.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_harness::net;
use quorate_harness::progress::Progress;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::EtcdTls;
use tokio::sync::oneshot;
use tokio::time::MissedTickBehavior;

use crate::cluster::{Cluster, namespace, until};

/// The pace of one of several writers: fast enough to see short gaps. Pods have priority (lib.sh), so five voters under
/// more load leave the API servers so little of two processors that agents lose their Lease.
const PACE: Duration = Duration::from_millis(50);
/// How long a write may take.
const DEADLINE: Duration = Duration::from_secs(1);
/// Between a failure and the next attempt.
const PAUSE: Duration = Duration::from_millis(10);
/// How long the Service may take to appear, and a writer to stop.
const SOON: Duration = Duration::from_mins(1);
/// How many keys are read at a time.
const PAGE: i64 = 2_000;

/// What the writers of a cluster write: each key once, with a prefix and a value that no earlier writer had.
#[derive(Debug, Clone)]
pub(crate) struct Keys {
    cluster: String,
    value: String,
}

impl Keys {
    fn key(&self, number: usize) -> String {
        format!("application/{}/{}/{number:09}", self.cluster, self.value)
    }

    /// How many of the first `acknowledged` keys a member does not return with their value.
    pub(crate) async fn missing(&self, member: &EtcdClient, acknowledged: usize) -> Result<usize> {
        let (mut from, end) = (self.key(0), self.key(acknowledged));
        let mut found = 0;
        loop {
            let page = member.page(&from, &end, PAGE).await?;
            let Some((last, _)) = page.last() else { return Ok(acknowledged - found) };
            from = format!("{last}\0");
            found += page.iter().filter(|(_, value)| *value == self.value.as_bytes()).count();
        }
    }
}

/// A running writer, in its own thread.
pub(crate) struct Writer {
    pub(crate) keys: Keys,
    pub(crate) progress: Progress,
    shutdown: Shutdown,
    ended: oneshot::Receiver<Result<()>>,
}

/// What its thread needs.
struct Task {
    node: PathBuf,
    /// The name of the Service, and its address.
    service: (String, String),
    tls: EtcdTls,
    keys: Keys,
    progress: Progress,
    shutdown: Shutdown,
}

impl Writer {
    /// Begins to write to a federation, as an application of `cluster`.
    pub(crate) async fn start(cluster: &Cluster, federation: &str, tls: &EtcdTls) -> Result<Self> {
        let name = format!("{federation}-client");
        let service =
            until("the Service for clients", SOON, async || cluster.get(namespace(), "service", &name).await)
                .await?;
        let address = crate::cluster::client_address(&service)?;
        let keys = Keys { cluster: cluster.name.clone(), value: Clock::unix_millis().to_string() };
        let (progress, shutdown) = (Progress::start(), Shutdown::new());
        let task = Task {
            node: cluster.network(),
            service: (format!("https://{name}.{}.svc:2379", namespace()), address),
            tls: tls.clone(),
            keys: keys.clone(),
            progress: progress.clone(),
            shutdown: shutdown.clone(),
        };
        let (end, ended) = oneshot::channel();
        // A thread has one network namespace, so this runtime uses only this thread.
        std::thread::Builder::new().name(format!("writer-{}", cluster.name)).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(write(&task)));
            // After a case that failed there is no receiver.
            let _ = end.send(result);
        })?;
        Ok(Self { keys, progress, shutdown, ended })
    }

    /// The cluster that it writes in.
    pub(crate) fn cluster(&self) -> &str {
        &self.keys.cluster
    }

    /// Waits for ten more acknowledgements.
    pub(crate) async fn go_on(&self) -> Result<()> {
        go_on(self.cluster(), &self.progress).await
    }

    /// Fails if an attempt has failed.
    pub(crate) fn none_failed(&self) -> Result<()> {
        let (failures, last) = (self.progress.failures(), self.progress.last_error());
        anyhow::ensure!(
            failures == 0,
            "{failures} writes have failed in {}, the last with {last:?}",
            self.cluster()
        );
        Ok(())
    }

    /// Stops it after the attempt in flight; how many writes were acknowledged.
    pub(crate) async fn stop(&mut self) -> Result<usize> {
        self.shutdown.start();
        tokio::time::timeout(SOON, &mut self.ended).await.context("a writer does not end")???;
        Ok(self.progress.count())
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shutdown.start();
    }
}

/// Waits for ten more acknowledgements.
pub(crate) async fn go_on(cluster: &str, progress: &Progress) -> Result<()> {
    let before = progress.count();
    let more = until("ten more writes", SOON, async || Ok((progress.count() >= before + 10).then_some(())));
    more.await.with_context(|| format!("the last error in {cluster}: {:?}", progress.last_error()))
}

async fn write(task: &Task) -> Result<()> {
    let Task { node, service: (name, address), tls, keys, progress, shutdown } = task;
    net::enter(node)?;
    let client = EtcdClient::connect_at(name, Some(address), tls).await?.with_deadline(DEADLINE);
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for number in 0.. {
        while let Err(error) = client.put(&keys.key(number), keys.value.as_str()).await {
            progress.failed(error.to_string());
            if shutdown.started() {
                return Ok(());
            }
            // A node that was switched on again has another network, and one that is off has none.
            let _ = net::enter(node);
            tokio::time::sleep(PAUSE).await;
        }
        progress.acknowledged();
        pace.tick().await;
        if shutdown.started() {
            break;
        }
    }
    Ok(())
}
