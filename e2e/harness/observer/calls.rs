//! The calls that the etcds have received, as their own gRPC servers count them.
//!
//! A leader often ends right after it has handed over, before the next poll of its metrics. Successful transfers of
//! leadership are therefore counted in the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_link::clock::Clock;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{EVERY, Observer};
use crate::sites::UP;

/// Metrics come from this host and take milliseconds; a stopped process never answers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// The calls that change the membership.
const MEMBERSHIP: [&str; 4] = ["MemberAdd", "MemberPromote", "MemberRemove", "MemberUpdate"];
/// Other calls that only quorate and operators make.
const OTHERS: [&str; 2] = ["MoveLeader", "Defragment"];

#[derive(Debug, Default)]
pub(super) struct Seen {
    polling: bool,
    /// By process: its address and when it was started.
    by_process: BTreeMap<(String, String), Calls>,
    /// By log, which may be deleted later.
    transfers: BTreeMap<PathBuf, u64>,
}

/// Calls that etcds have received, by method and result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Calls(BTreeMap<(String, String), u64>);

impl Calls {
    /// How many arrived.
    pub fn received(&self, method: &str) -> u64 {
        self.answered(method, "")
    }

    /// How many were answered with this code.
    pub fn answered(&self, method: &str, code: &str) -> u64 {
        self.0.get(&(method.to_owned(), code.to_owned())).copied().unwrap_or(0)
    }

    /// The calls since `before`.
    #[must_use]
    pub fn since(&self, before: &Self) -> Self {
        let less = |(key, count): (&(String, String), &u64)| {
            (key.clone(), count.saturating_sub(before.0.get(key).copied().unwrap_or(0)))
        };
        Self(self.0.iter().map(less).filter(|(_, count)| *count > 0).collect())
    }
}

impl Observer {
    /// All calls up to now. From the first question on the metrics are polled, so that calls to an etcd that ends
    /// later still count.
    pub async fn calls(&self) -> Calls {
        let first = !std::mem::replace(&mut self.seen().calls.polling, true);
        if first {
            let observer = self.clone();
            self.shutdown.spawn_until(async move {
                loop {
                    tokio::time::sleep(EVERY).await;
                    observer.poll_calls(REQUEST_TIMEOUT).await;
                }
            });
        }
        // No earlier poll stands in for the first one: the calls that it misses would later count as new.
        self.poll_calls(if first { UP } else { REQUEST_TIMEOUT }).await;
        let transfers = self.transfers();
        let seen = &mut self.seen().calls;
        seen.transfers.extend(transfers);
        let mut sum = Calls::default();
        for (key, count) in seen.by_process.values().flat_map(|calls| &calls.0) {
            *sum.0.entry(key.clone()).or_default() += count;
        }
        sum.0.insert(("MoveLeader".to_owned(), "OK".to_owned()), seen.transfers.values().sum());
        sum
    }

    async fn poll_calls(&self, timeout: Duration) {
        let etcds = self.etcds();
        let urls: BTreeSet<&str> = etcds.iter().filter_map(|etcd| etcd.flag("listen-metrics-urls")).collect();
        let mut scrapes = Vec::new();
        for url in urls {
            scrapes.push(async move {
                Some((url, tokio::time::timeout(timeout, metrics(url)).await.ok()?.ok()?))
            });
        }
        for (url, text) in futures::future::join_all(scrapes).await.into_iter().flatten() {
            if let Some((started, calls)) = read(&text) {
                self.seen().calls.by_process.insert((url.to_owned(), started), calls);
            }
        }
    }

    /// Checks that no etcd has received a membership call since `before`.
    pub async fn untouched_since(&self, before: &Calls) -> Result<()> {
        let calls = self.calls().await.since(before);
        let sent: Vec<_> = MEMBERSHIP.iter().filter(|method| calls.received(method) > 0).collect();
        ensure!(sent.is_empty(), "membership calls were sent: {sent:?}, {calls:?}");
        Ok(())
    }

    /// The same for some time to come.
    pub async fn stays_untouched(&self, before: &Calls, duration: Duration) -> Result<()> {
        let clock = Clock::start();
        while clock.elapsed() < duration {
            self.untouched_since(before).await?;
            tokio::time::sleep(EVERY).await;
        }
        self.untouched_since(before).await
    }
}

/// The metrics of an etcd. It answers as soon as it serves, with or without a leader.
pub async fn metrics(url: &str) -> Result<String> {
    let address = url.strip_prefix("http://").context("no http URL")?;
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut text = Vec::new();
    stream.read_to_end(&mut text).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// When the process was started, and its calls.
fn read(metrics: &str) -> Option<(String, Calls)> {
    let value = |name: &str| {
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')).map(str::to_owned)
    };
    let started = value("process_start_time_seconds")?;
    let mut calls = Calls::default();
    for line in metrics.lines() {
        let (Some((name, rest)), Some((_, count))) = (line.split_once('{'), line.rsplit_once("} ")) else {
            continue;
        };
        let label = |label: &str| {
            let (_, rest) = rest.split_once(&format!("{label}=\""))?;
            rest.split('"').next().map(str::to_owned)
        };
        let code = match name {
            "grpc_server_started_total" => Some(String::new()),
            "grpc_server_handled_total" => label("grpc_code"),
            _ => None,
        };
        let (Some(code), Some(method)) = (code, label("grpc_method")) else { continue };
        let ours = MEMBERSHIP.contains(&method.as_str()) || OTHERS.contains(&method.as_str());
        // Large ones are written as 1.2e+06.
        let count = count.parse::<f64>().ok().and_then(|count| format!("{count:.0}").parse::<u64>().ok());
        if let (true, Some(count)) = (ours, count) {
            *calls.0.entry((method, code)).or_default() += count;
        }
    }
    Some((started, calls))
}
