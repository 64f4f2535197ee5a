//! Announces the CA roots of this site to all others, and passes their announcements on to a [`RootsFollower`].

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_api::document::{self, format};
use quorate_api::peer::Document;
use quorate_api::peer::peer_client::PeerClient;
use quorate_core::controller::Sender;
use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason};
use quorate_core::rotation::Demand;
use quorate_link::pki::Announced;
use quorate_link::transport::Channel;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::Mesh;
use crate::fault::Fault;

/// The callee asks the supervisors of all its members.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// On Kubernetes the roots of all sites share one Secret. This is enough for a hundred rotations.
const LIMIT: usize = 64 << 10;

/// Receives the announcements of other sites.
pub(crate) trait RootsFollower: Send + Sync {
    /// Trusts the announced roots, and returns why the demand of that site does not hold here yet.
    fn follow<'a>(
        &'a self,
        from: &'a SiteName,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Vec<Reason>, Fault>>;
}

impl Mesh {
    /// From now on the announcements of other sites are answered.
    pub(crate) fn answer_rotations(&self, follower: Weak<dyn RootsFollower>) {
        self.rotator.get_or_init(|| follower);
    }

    /// Has the bundles of applications written again.
    pub(crate) fn roots_changed(&self) {
        self.client_roots.send_modify(|count| *count += 1);
    }

    /// Reads the trust folder again; true if it has other roots.
    pub(crate) fn reread_roots(&self) -> bool {
        let now = Arc::new(self.pki.trust().digests());
        let mut known = self.roots.lock();
        let changed = *known != now;
        if changed {
            *known = now;
        }
        changed
    }

    /// Sends the message to every peer; returns why its demand is not known to hold there.
    pub(crate) async fn announce(&self, message: &Message) -> Vec<Reason> {
        let ask = async |(site, channel): (SiteName, Channel)| {
            let answer = tokio::time::timeout(REQUEST_TIMEOUT, self.send_roots(channel, message)).await;
            let answer = answer.unwrap_or_else(|_| Err("its agent does not answer".to_owned()));
            let waits = answer.unwrap_or_else(|why| vec![Reason::new(Code::RootsUnknown).detail(why)]);
            waits.into_iter().take(NAMED).map(|reason| reason.site(&site)).collect::<Vec<_>>()
        };
        futures::future::join_all(self.channels().into_iter().map(ask)).await.concat()
    }

    async fn send_roots(&self, channel: Channel, message: &Message) -> Result<Vec<Reason>, String> {
        let body = document::encode(message).map_err(|error| error.to_string())?;
        let envelope = Some(self.envelope(None, Sender::default()));
        let request = Document { envelope, format: format::ROTATION.to_owned(), body };
        let reply = PeerClient::new(channel).roots(request).await.map_err(|status| match status.code() {
            tonic::Code::Unimplemented => "its agent is of an older version".to_owned(),
            tonic::Code::FailedPrecondition => status.message().to_owned(),
            _ => format!("its agent does not answer: {}", status.message()),
        })?;
        let Document { format: reported, body, .. } = reply.into_inner();
        document::decode(format::ROTATION_REPLY, &reported, &body).map_err(|error| error.to_string())
    }

    /// Answers the announcement of a site.
    pub(super) async fn take_roots(&self, site: &SiteName, reported: &Document) -> Result<Document, Status> {
        let rotator = self.rotator.get().and_then(Weak::upgrade);
        let rotator = rotator.ok_or_else(|| Status::unavailable("the agent is starting"))?;
        let message = (reported.body.len() <= LIMIT)
            .then(|| document::decode(format::ROTATION, &reported.format, &reported.body));
        let Some(Ok(message)) = message else {
            self.refuse(site.as_str(), "BadDocument", "an announcement of roots");
            return Err(Status::invalid_argument("BadDocument"));
        };
        let waits = rotator.follow(site, &message).await;
        let waits = waits.map_err(|fault| Status::failed_precondition(fault.to_string()))?;
        let body = document::encode(&waits).map_err(|error| Status::internal(error.to_string()))?;
        let envelope = Some(self.envelope(None, Sender::default()));
        Ok(Document { envelope, format: format::ROTATION_REPLY.to_owned(), body })
    }
}

/// Reasons that one site reports.
pub(crate) const NAMED: usize = 10;
/// What a site sends to the others.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) announced: Announced,
    pub(crate) demand: Demand,
}
