//! Streams samples of the running etcd's status, so that an agent does not have to keep a connection to each etcd and
//! poll it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use quorate_api::document::format;
use quorate_api::member::Report;
use quorate_core::federation::member::{MemberReport, Process};
use quorate_core::federation::observed::Sample;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::etcd::{EtcdClient, Sampler};
use quorate_link::options::Options;
use quorate_link::tls::EtcdTls;
use tokio::sync::watch;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::Status;

use crate::api::document;
use crate::process::command;
use crate::root;

/// Interval between two samples. Together with the two seconds between the agents' pings this stays well below the 5 s
/// after which an agent counts as unreachable (docs/internals/rules.md).
pub const PERIOD: Duration = Duration::from_millis(1_500);

/// A sample, and the time since its measurement began, ms.
pub type Aged = (Sample, u64);

/// Encodes samples as reports. A sample that equals the previous one is sent with an empty body.
pub fn encode_reports(samples: impl Stream<Item = Aged>) -> impl Stream<Item = Result<Report, Status>> {
    let mut last = Vec::new();
    samples.map(move |(sample, age_ms)| {
        let mut report = Report { age_ms, ..document(format::SAMPLE, &sample)? };
        if report.body == last {
            report.body = Vec::new();
        } else {
            last.clone_from(&report.body);
        }
        Ok(report)
    })
}

struct Listener {
    options: Arc<Options>,
    report: watch::Receiver<MemberReport>,
    beat: Interval,
    /// Created when it is needed.
    sampler: Option<Sampler>,
}

/// Samples of the etcd for as long as the stream exists. While etcd does not serve clients, or does not answer the
/// supervisor, there are none: then the agent polls etcd itself.
pub(crate) fn samples(
    options: Arc<Options>,
    report: watch::Receiver<MemberReport>,
) -> impl Stream<Item = Aged> {
    let mut beat = tokio::time::interval(PERIOD);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let listener = Listener { options, report, beat, sampler: None };
    stream::unfold(listener, |mut listener| async {
        loop {
            listener.beat.tick().await;
            if listener.report.borrow().process != Process::Running {
                continue;
            }
            if listener.sampler.is_none() {
                listener.sampler = sampler(&listener.options).await;
            }
            let Some(sampler) = &listener.sampler else { continue };
            let begin = Clock::start();
            if let Some(sample) = sampler.sample().await {
                return Some(((sample, begin.now_ms()), listener));
            }
            // The certificate of etcd may have been replaced by a provided one, with other names and roots.
            listener.sampler = None;
        }
    })
}

async fn sampler(options: &Options) -> Option<Sampler> {
    Some(Sampler::new(client(options).await?, command::metrics(options)))
}

/// A client of the local etcd with all permissions, even if etcd has users.
pub(crate) async fn client(options: &Options) -> Option<EtcdClient> {
    client_at(options, options.address(options.ports.client)).await
}

/// A client for an etcd that listens on another address.
pub(crate) async fn client_at(options: &Options, address: SocketAddr) -> Option<EtcdClient> {
    let (url, roots) = options.server()?;
    let address = address.to_string();
    let tls = EtcdTls::load(roots, root::pair(options));
    let tls = tls.inspect_err(|error| tracing::warn!(error = chain(error), "cannot load certificates"));
    let client = EtcdClient::connect_at(&url, Some(&address), &tls.ok()?).await;
    client.inspect_err(|error| tracing::warn!(error = chain(error), "cannot connect to etcd")).ok()
}
