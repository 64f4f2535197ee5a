//! The member API: gRPC server for the local agent, over mTLS.
//!
//! The transport authenticates the caller. This module decodes requests and encodes answers.

use std::sync::Arc;

use axum::Router;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use quorate_api::document::format;
use quorate_api::member::member_server::{Member, MemberServer};
use quorate_api::member::{
    BringReply, FenceRequest, GrantRequest, HelloRequest, LogsReply, LogsRequest, PreflightRequest, Question,
    ReadDirRequest, ReleaseRequest, Reply, Report, RestartRequest, RootsRequest, SegmentPart, SegmentRequest,
    StopRequest, VouchRequest, WatchRequest,
};
use quorate_core::federation::member::{Grant, Mark, MemberReport, Process};
use quorate_core::id::{IncarnationId, Index, Term};
use quorate_core::rotation::MemberRoots;
use quorate_link::causes::chain;
use quorate_link::options::Options;
use quorate_link::pki;
use quorate_link::shutdown::Shutdown;
use quorate_snapshot::timeline::Timeline;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::WatchStream;
use tonic::{Request as Call, Response, Status, Streaming};

use crate::guard::Vouched;
use crate::peers::Peers;
use crate::preflight::Preflight;
use crate::process::logs;
use crate::remote::Release;
use crate::supervise::{Answer, Refusal, Request};
use crate::volume::{Fenced, GRANT, Volume};
use crate::{backup_proxy, restore, sample, segment, timeline};

struct Api {
    options: Arc<Options>,
    requests: mpsc::Sender<Request>,
    report: watch::Receiver<MemberReport>,
    release: Release,
    peers: Arc<Peers>,
    shutdown: Shutdown,
    preflight: Preflight,
    times: watch::Receiver<Timeline>,
}

/// The service, ready for the transport.
pub(crate) fn router(
    options: Arc<Options>,
    requests: mpsc::Sender<Request>,
    report: watch::Receiver<MemberReport>,
    release: Release,
    peers: Arc<Peers>,
    shutdown: Shutdown,
) -> Router {
    let (recorded, times) = watch::channel(Timeline::default());
    shutdown.spawn_until(timeline::record(Arc::clone(&options), report.clone(), recorded));
    let api =
        Api { options, requests, report, release, peers, shutdown, preflight: Preflight::default(), times };
    tonic::service::Routes::new(MemberServer::new(api)).prepare().into_axum_router()
}

impl Api {
    async fn ask<T>(&self, request: impl FnOnce(Answer<T>) -> Request) -> Result<T, Status> {
        let ending = || Status::unavailable("the supervisor is stopping; retry when it is back");
        let (answer, answered) = oneshot::channel();
        self.requests.send(request(answer)).await.map_err(|_| ending())?;
        answered.await.map_err(|_| ending())?.map_err(|refusal| status(&refusal))
    }
}

fn status(refusal: &Refusal) -> Status {
    let mut text = refusal.to_string();
    let mut cause = std::error::Error::source(refusal);
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    match refusal {
        Refusal::Grant(_)
        | Refusal::OtherIncarnation { .. }
        | Refusal::Running
        | Refusal::NotRunning(_)
        | Refusal::NotStuck(_)
        | Refusal::Seeded(_) => Status::failed_precondition(text),
        Refusal::NotStarted(_) => Status::unavailable(text),
        Refusal::Archive(crate::archive::Error::Reason(_)) => Status::invalid_argument(text),
        Refusal::Archive(_) | Refusal::Inspect(_) | Refusal::Document(_) => Status::internal(text),
    }
}

fn encode(report: &MemberReport) -> Result<Report, Status> {
    document(format::REPORT, report)
}

pub(crate) fn document(format: &str, document: &impl Serialize) -> Result<Report, Status> {
    let body = serde_json::to_vec(document).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Report { format: format.to_owned(), body, age_ms: 0 })
}

fn incarnation(text: &str) -> Result<IncarnationId, Status> {
    text.parse().map_err(|error| Status::invalid_argument(format!("incarnation: {error}")))
}

#[tonic::async_trait]
impl Member for Api {
    async fn hello(&self, _: Call<HelloRequest>) -> Result<Response<Report>, Status> {
        let report = self.report.borrow().clone();
        encode(&report).map(Response::new)
    }

    async fn grant(&self, call: Call<GrantRequest>) -> Result<Response<Report>, Status> {
        let GrantRequest { format, body } = call.into_inner();
        if format != GRANT {
            return Err(Status::invalid_argument(format!(
                "the grant has format {format:?}, this member reads {GRANT:?}; use agent and member of one version"
            )));
        }
        let grant: Grant = serde_json::from_slice(&body)
            .map_err(|error| Status::invalid_argument(format!("the grant is unreadable: {error}")))?;
        let report = self.ask(|answer| Request::Grant(Box::new(grant), answer)).await?;
        encode(&report).map(Response::new)
    }

    async fn vouch(&self, call: Call<VouchRequest>) -> Result<Response<Report>, Status> {
        let VouchRequest { incarnation: id, term, index } = call.into_inner();
        let mark = Mark { term: Term(term), index: Index(index) };
        let seen = Vouched { incarnation: incarnation(&id)?, mark };
        let report = self.ask(|answer| Request::Vouch(seen, answer)).await?;
        encode(&report).map(Response::new)
    }

    async fn release(&self, _: Call<ReleaseRequest>) -> Result<Response<Report>, Status> {
        self.release.send_modify(|count| *count += 1);
        let report = self.report.borrow().clone();
        encode(&report).map(Response::new)
    }

    type WatchStream = BoxStream<'static, Result<Report, Status>>;

    async fn watch(&self, call: Call<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let shutdown = self.shutdown.clone();
        let reports = WatchStream::new(self.report.clone()).map(|report| encode(&report));
        let WatchRequest { samples, routes } = call.into_inner();
        let routes = (!routes.is_empty()).then(|| serde_json::from_slice(&routes)).transpose();
        let routes = routes
            .map_err(|error| Status::invalid_argument(format!("the routes are unreadable: {error}")))?;
        let lacking = Some(self.peers.follow(routes)).filter(|lacking| !lacking.members.is_empty());
        let reports = stream::iter(lacking.map(|lacking| document(format::ROUTES, &lacking))).chain(reports);
        let samples = if samples {
            sample::encode_reports(sample::samples(Arc::clone(&self.options), self.report.clone())).boxed()
        } else {
            stream::pending().boxed()
        };
        let reported = stream::select(reports, samples).take_until(async move { shutdown.signalled().await });
        Ok(Response::new(reported.boxed()))
    }

    async fn stop(&self, call: Call<StopRequest>) -> Result<Response<Report>, Status> {
        let StopRequest { incarnation: id, archive } = call.into_inner();
        let incarnation = incarnation(&id)?;
        let archive = (!archive.is_empty()).then_some(archive);
        let report = self.ask(|answer| Request::Stop { incarnation, archive, answer }).await?;
        encode(&report).map(Response::new)
    }

    async fn preflight(&self, _: Call<PreflightRequest>) -> Result<Response<Report>, Status> {
        let verdict = self.preflight.run(&self.options).await.map_err(Status::unavailable)?;
        document(format::PREFLIGHT, &verdict).map(Response::new)
    }

    async fn restart(&self, call: Call<RestartRequest>) -> Result<Response<Report>, Status> {
        let RestartRequest { incarnation: id, defragment, still_ms } = call.into_inner();
        let incarnation = incarnation(&id)?;
        let request = |answer| match still_ms {
            0 => Request::Restart { incarnation, defragment, answer },
            _ => Request::RestartStuck(incarnation, std::time::Duration::from_millis(still_ms), answer),
        };
        let report = self.ask(request).await?;
        encode(&report).map(Response::new)
    }

    async fn roots(&self, _: Call<RootsRequest>) -> Result<Response<Report>, Status> {
        // The files first: an etcd that starts after the question below reads these or newer ones.
        let held = pki::held(&self.options.certificates).map_err(|error| Status::internal(chain(&error)))?;
        document(format::HELD, &MemberRoots { loaded: self.ask(Request::Roots).await?, ..held })
            .map(Response::new)
    }

    async fn fence(&self, call: Call<FenceRequest>) -> Result<Response<Report>, Status> {
        let FenceRequest { incarnation: id, reason } = call.into_inner();
        let fenced = Fenced { incarnation: incarnation(&id)?, reason };
        let report = self.ask(|answer| Request::Fence { fenced, answer }).await?;
        encode(&report).map(Response::new)
    }

    async fn read_dir(&self, _: Call<ReadDirRequest>) -> Result<Response<Report>, Status> {
        let report = self.ask(Request::ReadDir).await?;
        encode(&report).map(Response::new)
    }

    async fn logs(&self, call: Call<LogsRequest>) -> Result<Response<LogsReply>, Status> {
        let lines = usize::try_from(call.into_inner().lines).unwrap_or(logs::LINES).min(logs::LINES);
        let lines = self.ask(|answer| Request::Logs(lines, answer)).await?;
        Ok(Response::new(LogsReply { lines }))
    }
    type SegmentStream = BoxStream<'static, Result<SegmentPart, Status>>;

    async fn segment(&self, call: Call<SegmentRequest>) -> Result<Response<Self::SegmentStream>, Status> {
        let SegmentRequest { epoch, after, alone, fenced } = call.into_inner();
        if fenced {
            if self.report.borrow().process != Process::Fenced {
                return Err(Status::failed_precondition("the member is not fenced"));
            }
            return segment::of_fenced(&self.options, epoch).await.map(Response::new);
        }
        let times = self.times.borrow().after(after.unwrap_or(0));
        segment::made(&self.options, epoch, after, alone, times).await.map(Response::new)
    }

    async fn bring(&self, call: Call<Streaming<SegmentPart>>) -> Result<Response<BringReply>, Status> {
        let volume = Volume::new(self.options.volume.clone(), self.options.outside_mark.clone());
        let path = restore::receive_backup(&volume, call.into_inner()).await?;
        Ok(Response::new(BringReply { path: path.display().to_string() }))
    }

    type LendStream = BoxStream<'static, Result<Question, Status>>;

    async fn lend(&self, call: Call<Streaming<Reply>>) -> Result<Response<Self::LendStream>, Status> {
        backup_proxy::serve(&self.options, call.into_inner(), &self.shutdown).await.map(Response::new)
    }
}
