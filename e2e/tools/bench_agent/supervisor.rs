//! The member API of a supervisor whose etcd has been running for a long time.

use std::fs::File;
use std::sync::LazyLock;

use quorate_api::document::format;
use quorate_api::member::member_server::Member;
use quorate_api::member::{
    BringReply, FenceRequest, GrantRequest, HelloRequest, LogsReply, LogsRequest, PreflightRequest, Question,
    ReadDirRequest, ReleaseRequest, Reply, Report, RestartRequest, RootsRequest, SegmentPart, SegmentRequest,
    StopRequest, VouchRequest, WatchRequest,
};
use quorate_core::rotation::MemberRoots;
use quorate_link::options::Certificates;
use quorate_link::pki;
use quorate_member::sample;
use quorate_snapshot::bolt::{Db, Edit, Rows};
use quorate_snapshot::mvcc::{Change, Compaction, hash_kv};
use quorate_snapshot::segment::{FullWriter, Header, Kind};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::{IntervalStream, WatchStream};
use tonic::{Request, Response, Status, Streaming};

use crate::fleet::Federation;
use crate::fleet::REVISION;
use crate::member::MemberRef;

/// The supervisor of one member, and the state folder in which the agent has the files of its Secret.
pub(crate) struct Supervisor(pub(crate) MemberRef, pub(crate) std::path::PathBuf);

impl Supervisor {
    fn report(&self) -> Result<Response<Report>, Status> {
        report(&self.0, self.0.runs()).map(Response::new)
    }
}

fn report(place: &MemberRef, runs: bool) -> Result<Report, Status> {
    let report = place.federation().report(place.index, runs);
    let body = serde_json::to_vec(&report).map_err(|error| Status::internal(error.to_string()))?;
    Ok(Report { format: format::REPORT.to_owned(), body, age_ms: 0 })
}

/// The database of an etcd with a single key.
fn database() -> anyhow::Result<File> {
    let change =
        Change { key: b"k", mod_revision: REVISION.0.cast_unsigned(), value: b"v", ..Change::default() };
    let database = tempfile::tempfile()?;
    let mut edit = Edit::create(&database, 4_096);
    edit.replace(b"key", &Rows::from([change.row(0)]))?;
    edit.commit()?;
    Ok(database)
}

/// HashKV of this database, with which backups are compared.
pub(crate) static HASH: LazyLock<u32> = LazyLock::new(|| {
    let hash = || -> anyhow::Result<u32> {
        let database = database()?;
        let db = Db::open(&database, database.metadata()?.len())?;
        let all = hash_kv(&db, &db.buckets()?, Compaction::at(0), REVISION.0.cast_unsigned())?;
        Ok(all.hash)
    };
    hash().unwrap_or_default()
});

/// The database as a backup file.
fn backup(of: &Federation, epoch: u32) -> anyhow::Result<Vec<u8>> {
    let header = Header {
        kind: Kind::Full,
        federation: of.uid.0.to_be_bytes(),
        epoch,
        cluster_id: of.cluster.0,
        page_size: 4_096,
    };
    Ok(FullWriter::new(Vec::new(), &header)?.database(&database()?)?.1)
}

/// An idle federation needs no change, so such a request is a bug in the agent. The agent logs the error.
fn unexpected<T>(what: &str) -> Result<Response<T>, Status> {
    eprintln!("unexpected: {what}");
    Err(Status::failed_precondition(format!("{what}: this member is simulated")))
}

#[tonic::async_trait]
impl Member for Supervisor {
    type SegmentStream = tokio_stream::Iter<std::option::IntoIter<Result<SegmentPart, Status>>>;

    /// The data never change, so there is nothing to back up after the first file.
    async fn segment(&self, call: Request<SegmentRequest>) -> Result<Response<Self::SegmentStream>, Status> {
        let SegmentRequest { epoch, after, .. } = call.into_inner();
        let all = || {
            backup(self.0.federation(), epoch)
                .map(|data| SegmentPart { data })
                .map_err(|e| Status::internal(e.to_string()))
        };
        Ok(Response::new(tokio_stream::iter(after.is_none().then(all))))
    }

    async fn bring(&self, _: Request<Streaming<SegmentPart>>) -> Result<Response<BringReply>, Status> {
        unexpected("bring")
    }

    type LendStream = futures::stream::BoxStream<'static, Result<Question, Status>>;

    /// The call stays open, but nobody uses the backup port.
    async fn lend(&self, call: Request<Streaming<Reply>>) -> Result<Response<Self::LendStream>, Status> {
        Ok(Response::new(Box::pin(call.into_inner().filter_map(|_| None))))
    }

    type WatchStream = std::pin::Pin<Box<dyn tokio_stream::Stream<Item = Result<Report, Status>> + Send>>;

    async fn hello(&self, _: Request<HelloRequest>) -> Result<Response<Report>, Status> {
        self.report()
    }

    async fn watch(&self, call: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let place = self.0.clone();
        let runs = WatchStream::new(place.member().runs.subscribe());
        let reports = runs.map(move |runs| report(&place, runs));
        if !call.into_inner().samples {
            return Ok(Response::new(Box::pin(reports)));
        }
        let (place, beat) = (self.0.clone(), IntervalStream::new(tokio::time::interval(sample::PERIOD)));
        let samples =
            beat.filter_map(move |_| place.runs().then(|| (place.federation().sample(place.index), 1)));
        Ok(Response::new(Box::pin(reports.merge(sample::encode_reports(samples)))))
    }

    async fn vouch(&self, _: Request<VouchRequest>) -> Result<Response<Report>, Status> {
        self.report()
    }

    async fn read_dir(&self, _: Request<ReadDirRequest>) -> Result<Response<Report>, Status> {
        self.report()
    }

    async fn grant(&self, _: Request<GrantRequest>) -> Result<Response<Report>, Status> {
        unexpected(&format!("a grant for {}", self.0.member().name))
    }

    async fn release(&self, _: Request<ReleaseRequest>) -> Result<Response<Report>, Status> {
        self.report()
    }

    async fn stop(&self, _: Request<StopRequest>) -> Result<Response<Report>, Status> {
        unexpected(&format!("a stop of {}", self.0.member().name))
    }

    async fn preflight(&self, _: Request<PreflightRequest>) -> Result<Response<Report>, Status> {
        unexpected(&format!("a check of the data of {}", self.0.member().name))
    }

    async fn restart(&self, _: Request<RestartRequest>) -> Result<Response<Report>, Status> {
        unexpected(&format!("a restart of {}", self.0.member().name))
    }

    async fn roots(&self, _: Request<RootsRequest>) -> Result<Response<Report>, Status> {
        let (key, name) = (&self.0.federation().manifest.key, &self.0.member().name);
        let folder = quorate_agent::store::folder(&self.1, key).join("members").join(name);
        let held = pki::held(&Certificates::in_folder(&folder))
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let body = serde_json::to_vec(&MemberRoots { loaded: Some(held.files.clone()), ..held });
        let body = body.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(Report { format: format::HELD.to_owned(), body, age_ms: 0 }))
    }

    async fn fence(&self, _: Request<FenceRequest>) -> Result<Response<Report>, Status> {
        unexpected(&format!("a fence for {}", self.0.member().name))
    }

    async fn logs(&self, _: Request<LogsRequest>) -> Result<Response<LogsReply>, Status> {
        Ok(Response::new(LogsReply::default()))
    }
}
