//! A writer in every cluster of a federation, the voters that answer meanwhile, and the proof that nothing that was
//! acknowledged is missing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use jiff::{SignedDuration, Timestamp};
use quorate_harness::sites::LoggedEvent;
use quorate_harness::verify::{Differ, verify};
use quorate_link::etcd::{EtcdClient, Unknown};
use quorate_link::pki::Pair;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::EtcdTls;
use serde_json::json;
use tempfile::TempDir;

use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::mesh;
use crate::writer::{Keys, Writer};

/// The Secret with what clients need comes with the first member.
const SOON: Duration = Duration::from_mins(1);

/// How often the voters are asked whether they have a leader, and how long an answer may take on a busy machine.
const SAMPLE: Duration = Duration::from_millis(100);
const ANSWER: Duration = Duration::from_secs(2);
/// While the leadership is moved, the voters know no leader for one round of votes. This is half an election timeout.
const MOVE: Duration = Duration::from_millis(500);

/// What h2 says of a request after the last one that a server has accepted in its graceful shutdown.
const GOAWAY: &str = "connection error received: not a result of an error";

/// How far from a failed attempt the new term may be seen that explains it: the deadline of a write, and a slow answer.
const NEAR: SignedDuration = SignedDuration::from_secs(3);

static READ_BACK: AtomicUsize = AtomicUsize::new(0);

/// The acknowledged writes that this case has found again.
pub(crate) fn read_back() -> usize {
    READ_BACK.load(Ordering::Relaxed)
}

pub(crate) fn note_read_back(writes: usize) {
    READ_BACK.fetch_add(writes, Ordering::Relaxed);
}

/// Acknowledged writes that are not there any more.
#[derive(Debug)]
pub(crate) struct Lost {
    pub(crate) lost: usize,
    pub(crate) acknowledged: usize,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} acknowledged writes are lost", self.lost, self.acknowledged)
    }
}

impl std::error::Error for Lost {}

/// The clients of a test in the clusters of a federation.
struct Clients {
    /// For each cluster one that leads to a member there, for samples and for reading back.
    members: Vec<EtcdClient>,
    /// The certificates of each cluster's applications.
    tls: Vec<EtcdTls>,
    files: TempDir,
}

/// The running writers.
pub(crate) struct Writes {
    writers: Vec<Writer>,
    written: Written,
    /// Clusters whose writers are not measured, because the case disconnects them from etcd.
    left_out: BTreeSet<String>,
    clients: Clients,
    samples: Samples,
    sampling: Shutdown,
}

/// What the voters have answered.
struct Sampled {
    /// The fewest that answered at one time, and knew a leader.
    fewest: usize,
    /// When each raft term was seen first.
    terms: BTreeMap<u64, Timestamp>,
}

#[derive(Clone)]
struct Samples(Arc<Mutex<Sampled>>);

impl Samples {
    fn lock(&self) -> MutexGuard<'_, Sampled> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether another leader was elected at about this time.
    fn leader_moved(&self, at: Timestamp) -> bool {
        self.lock().terms.values().skip(1).any(|seen| seen.duration_since(at).abs() <= NEAR)
    }
}

/// The results of writers that have stopped.
#[derive(Default)]
struct Written {
    acknowledged: Vec<(Keys, usize)>,
    gaps_ms: BTreeMap<String, u64>,
}

/// Whether this is how a request fails that etcd drops when leadership moves.
fn is_dropped(error: &str) -> bool {
    error.contains(Unknown::Deadline.reason()) || error.contains("raft proposal dropped")
}

/// Whether a voter answers and knows a leader; otherwise the cause. One that knows none is asked once more, after the time
/// of a planned move.
async fn follows(client: &EtcdClient, samples: &Samples) -> Result<(), String> {
    let ask = async || {
        let status = client.with_deadline(ANSWER).status().await.map_err(|error| error.to_string())?;
        samples.lock().terms.entry(status.header.raft_term).or_insert_with(Timestamp::now);
        Ok::<_, String>(status)
    };
    let mut status = ask().await?;
    if status.leader == 0 {
        tokio::time::sleep(MOVE).await;
        status = ask().await?;
    }
    if status.leader == 0 { Err(format!("no leader in term {}", status.header.raft_term)) } else { Ok(()) }
}

/// Asks all voters at once, ten times a second.
fn sample(clients: Vec<EtcdClient>, samples: Samples) -> Shutdown {
    let shutdown = Shutdown::new();
    let answers = shutdown.clone();
    shutdown.spawn_until(async move {
        let mut beat = tokio::time::interval(SAMPLE);
        loop {
            beat.tick().await;
            let (clients, samples) = (clients.clone(), samples.clone());
            // The next sample does not wait for these answers.
            answers.spawn_until(async move {
                let answers =
                    futures::future::join_all(clients.iter().map(|one| follows(one, &samples))).await;
                let following = answers.iter().flatten().count();
                let mut all = samples.lock();
                if following < all.fewest {
                    eprintln!("{}: {following} voters follow a leader: {answers:?}", Timestamp::now());
                    all.fewest = following;
                }
            });
        }
    });
    shutdown
}

/// A client with the Secret of its cluster, at a member of that cluster.
async fn client(cluster: &Cluster, federation: &str, files: &TempDir) -> Result<(EtcdClient, EtcdTls)> {
    let members = json!({"quorate.dev/federation": federation, "app.kubernetes.io/component": "member"});
    let address = cluster.expose("writes", &members, 2379).await?;
    let secret = format!("{federation}-client-tls");
    let secret =
        until("the Secret for clients", SOON, async || cluster.secret(namespace(), &secret).await).await?;
    let folder = files.path().join(&cluster.name);
    std::fs::create_dir(&folder)?;
    for (name, content) in secret {
        std::fs::write(folder.join(name), content)?;
    }
    let pair = Pair { cert: folder.join("tls.crt"), key: folder.join("tls.key") };
    let tls = EtcdTls::load(folder.join("ca.crt"), pair)?;
    // The Service may still lead to an earlier etcd of the case, and a connection stays where it was made.
    let client = until("a member of this etcd behind the Service", SOON, async || {
        let client = EtcdClient::connect_at("https://localhost:2379", Some(&address), &tls).await?;
        let id = format!("{:x}", client.status().await?.header.member_id);
        let status = mesh::status(cluster, federation).await?;
        let members = status["members"].as_array().map_or_default(Vec::as_slice);
        Ok(members.iter().any(|member| member["id"] == id.as_str()).then_some(client))
    });
    Ok((client.await?, tls))
}

impl Clients {
    async fn of(clusters: &[Cluster], federation: &str) -> Result<Self> {
        let mut clients = Self { members: Vec::new(), tls: Vec::new(), files: tempfile::tempdir()? };
        for cluster in clusters {
            let (member, tls) = client(cluster, federation, &clients.files).await?;
            clients.members.push(member);
            clients.tls.push(tls);
        }
        Ok(clients)
    }

    /// Starts an application in each of these clusters.
    async fn write(&self, clusters: &[Cluster], federation: &str) -> Result<Vec<Writer>> {
        let mut writers = Vec::new();
        for (cluster, tls) in clusters.iter().zip(&self.tls) {
            writers.push(Writer::start(cluster, federation, tls).await?);
        }
        Ok(writers)
    }
}

impl Writes {
    /// Begins to write in each of these clusters.
    pub(crate) async fn start(clusters: &[Cluster], federation: &str) -> Result<Self> {
        let clients = Clients::of(clusters, federation).await?;
        // A new Service has no endpoints for a moment: that does not count as a missing voter.
        for client in &clients.members {
            until("an answer of each voter", SOON, async || Ok(Some(client.status().await?))).await?;
        }
        let writers = clients.write(clusters, federation).await?;
        let samples =
            Samples(Arc::new(Mutex::new(Sampled { fewest: clients.members.len(), terms: BTreeMap::new() })));
        let sampling = sample(clients.members.clone(), samples.clone());
        let (written, left_out) = (Written::default(), BTreeSet::new());
        let started = Self { writers, written, left_out, clients, samples, sampling };
        started.go_on().await?;
        Ok(started)
    }

    /// Replaces the writers by those of other clusters.
    pub(crate) async fn go_to(&mut self, clusters: &[Cluster], federation: &str) -> Result<()> {
        let clients = Clients::of(clusters, federation).await?;
        self.stop().await?;
        self.writers = clients.write(clusters, federation).await?;
        self.sampling.start();
        self.sampling = sample(clients.members.clone(), self.samples.clone());
        self.clients = clients;
        Ok(())
    }

    /// From now on the writer of this cluster is neither awaited nor measured, because the case disconnects it from
    /// etcd. Its acknowledged writes are verified all the same.
    pub(crate) fn leave_out(&mut self, cluster: &Cluster) {
        self.left_out.insert(cluster.name.clone());
    }

    /// Waits for ten more acknowledgements in each cluster.
    pub(crate) async fn go_on(&self) -> Result<()> {
        for writer in self.writers.iter().filter(|writer| !self.left_out.contains(writer.cluster())) {
            writer.go_on().await?;
        }
        Ok(())
    }

    /// Fails if an attempt of a running writer had failed when an agent logged an event.
    pub(crate) fn none_failed_before(&self, event: &LoggedEvent) -> Result<()> {
        let early = |writer: &&Writer| writer.progress.first_failure().is_some_and(|at| at < event.timestamp);
        self.writers.iter().filter(early).try_for_each(Writer::none_failed)
    }

    /// Fails if an attempt of a running writer has failed.
    pub(crate) fn none_failed(&self) -> Result<()> {
        self.writers.iter().try_for_each(Writer::none_failed)
    }

    /// Fails for any failed write but one of each writer that etcd drops at a move of leadership: silently if a follower
    /// has forwarded it, otherwise with an error. The voters must show a new term then. Returns how many it has dropped.
    pub(crate) fn none_failed_but_dropped(&self) -> Result<usize> {
        self.dropped_apart_from(0)
    }

    /// The same across one rolling restart, in which one request of each writer may also cross the GOAWAY of a stopping
    /// member. That one was not processed. So this proves that no write fails for grpc-go, which sends it again unnoticed.
    pub(crate) fn none_failed_in_a_restart(&self) -> Result<usize> {
        self.dropped_apart_from(1)
    }

    fn dropped_apart_from(&self, goaways: usize) -> Result<usize> {
        let all: Vec<_> =
            self.writers.iter().map(|writer| (writer.cluster(), writer.progress.errors())).collect();
        eprintln!("failed attempts: {all:?}; terms: {:?}", self.samples.lock().terms);
        let mut sum = 0;
        for (cluster, errors) in all {
            let dropped: Vec<_> = errors
                .iter()
                .filter(|(at, error)| is_dropped(error) && self.samples.leader_moved(*at))
                .map(|(at, _)| *at)
                .collect();
            // The old leader refuses a write each time that it is repeated, until the move is over.
            let is_one = dropped.iter().all(|at| at.duration_since(dropped[0]).unsigned_abs() <= MOVE);
            let unsent = errors.iter().filter(|(_, error)| error.ends_with(GOAWAY)).count();
            anyhow::ensure!(
                is_one && unsent <= goaways && dropped.len() + unsent == errors.len(),
                "writes have failed in {cluster}: {errors:?}"
            );
            sum += usize::from(!dropped.is_empty());
        }
        Ok(sum)
    }

    /// The fewest voters that answered at one time, and knew a leader.
    pub(crate) fn fewest(&self) -> usize {
        self.samples.lock().fewest
    }

    /// Stops the writers, and records what was acknowledged.
    async fn stop(&mut self) -> Result<()> {
        for mut writer in std::mem::take(&mut self.writers) {
            if !self.left_out.contains(writer.cluster()) {
                let gap = writer.progress.longest_gap(Duration::ZERO).as_millis();
                self.written.gaps_ms.insert(writer.cluster().to_owned(), u64::try_from(gap)?);
            }
            let acknowledged = writer.stop().await?;
            self.written.acknowledged.push((writer.keys.clone(), acknowledged));
        }
        Ok(())
    }

    /// Stops, and reads everything that was acknowledged through each cluster.
    pub(crate) async fn kept(self) -> Result<Measured> {
        self.go_on().await?;
        self.done().await?.kept().await
    }

    /// Stops.
    pub(crate) async fn done(mut self) -> Result<Done> {
        self.sampling.start();
        self.stop().await?;
        let first = self.clients.members.first().context("no client")?;
        let revision = until("the last revision", SOON, async || Ok(Some(first.barrier().await?))).await?;
        Ok(Done { clients: self.clients, written: self.written, revision })
    }
}

/// Writers that have stopped.
pub(crate) struct Done {
    clients: Clients,
    written: Written,
    /// This revision includes all acknowledged writes.
    pub(crate) revision: i64,
}

impl Done {
    /// Reads everything that was acknowledged through each cluster, and compares the data of all.
    pub(crate) async fn kept(self) -> Result<Measured> {
        let (members, Written { acknowledged, gaps_ms }) = (&self.clients.members, self.written);
        let total = acknowledged.iter().map(|(_, count)| count).sum();
        // A cluster may still be starting, and each has to answer. Only that is waited for: a wrong answer is final.
        let read = until("an answer of every cluster", SOON, async || {
            for member in members {
                let mut lost = 0;
                for (keys, count) in &acknowledged {
                    lost += keys.missing(member, *count).await?;
                }
                if lost > 0 {
                    return Ok(Some(Err(Lost { lost, acknowledged: total }.into())));
                }
            }
            // Without keys of its own it only compares the hashes of all members.
            match verify(members, 0).await {
                Err(error) if !error.is::<Differ>() => Err(error),
                compared => Ok(Some(compared)),
            }
        });
        read.await??;
        note_read_back(total);
        Ok(Measured { gaps_ms, ..Measured::default() })
    }
}
