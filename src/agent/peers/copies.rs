//! Copies of backups between agents (docs/internals/backup.md).

use std::time::Duration;

use futures::{StreamExt as _, stream};
use quorate_api::document::{self, format};
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::peer::{Document, KeepPart};
use quorate_backup::journal::folder;
use quorate_backup::store::Store;
use quorate_core::backup::tail::Receipt;
use quorate_core::controller::Sender;
use quorate_core::id::{FileId, SiteName};
use quorate_link::transport::{Channel, dial};
use quorate_snapshot::manifest::Entry;
use tokio::sync::watch;
use tonic::Streaming;

use super::{FederationPeers, Rpc, Standbys};
use crate::fault::Fault;
use crate::local_backups::Offer;
use crate::local_backups::tail::Head;

/// Bytes per message.
const PART: u64 = 256 << 10;
/// A full snapshot takes long on a slow link; a broken connection is noticed earlier.
const TRANSFER_TIMEOUT: Duration = Duration::from_hours(2);

const BEAT_TIMEOUT: Duration = Duration::from_secs(5);

impl FederationPeers {
    /// The connection to the agent of another site.
    pub fn channel_to(&self, site: &SiteName) -> Result<Channel, Fault> {
        let channel = self.mesh.channel(site);
        channel.ok_or_else(|| Fault::new(format!("{site} is not a configured peer")))
    }

    /// The standby replicas of this site, by pod name.
    pub fn standbys(&self) -> watch::Receiver<Standbys> {
        self.mesh.standbys.subscribe()
    }

    /// Which of these files the other agent does not have.
    pub async fn lacks(&self, to: &Channel, from: Sender, offer: &Offer) -> Result<Vec<FileId>, Fault> {
        let question = (format::COPIES, offer);
        self.call((to, from), Rpc::Copies, question, format::COPIES).await.map_err(Fault::new)
    }

    /// Sends the file of an entry from a store; complete when the other side returns its SHA-256.
    pub async fn send_file(
        &self,
        to: &Channel,
        from: Sender,
        entry: &Entry,
        store: Store,
    ) -> Result<(), Fault> {
        let segment = entry.segment.clone().ok_or_else(|| Fault::new("the entry names no file"))?;
        let body = document::encode(entry).map_err(|error| Fault::from_error(&error))?;
        let envelope = Some(self.mesh.envelope(Some(&self.key), from));
        let entry_part = Document { envelope, format: format::COPY.to_owned(), body };
        let first = KeepPart { entry: Some(entry_part), data: Vec::new() };
        let place = format!("{}/{}", folder(&entry.federation), segment.key);
        // A read error ends the stream early, and then the other side rejects the file.
        let parts = stream::unfold(0, move |offset| {
            let (store, place, end) = (store.clone(), place.clone(), (offset + PART).min(segment.size));
            async move {
                let data = store.range(&place, offset..end).await.ok().filter(|_| offset < end)?;
                Some((KeepPart { entry: None, data: data.into() }, end))
            }
        });
        let mut request = tonic::Request::new(stream::iter([first]).chain(parts));
        request.set_timeout(TRANSFER_TIMEOUT);
        let answer = PeerClient::new(to.clone()).keep(request).await;
        let Document { envelope: _, format: given, body } =
            answer.map_err(|status| Fault::new(dial::failure(&status)))?.into_inner();
        let sha256: String =
            document::decode(format::COPY, &given, &body).map_err(|error| Fault::from_error(&error))?;
        if sha256 == segment.sha256 { Ok(()) } else { Err(Fault::new("the stored checksum differs")) }
    }
}

impl FederationPeers {
    /// Sends a beat to the standby, with the bytes of its piece.
    pub(crate) async fn send_beat(
        &self,
        to: &Channel,
        from: Sender,
        head: &Head,
        bytes: &[u8],
    ) -> Result<Receipt, Fault> {
        let body = document::encode(head).map_err(|error| Fault::from_error(&error))?;
        let envelope = Some(self.mesh.envelope(Some(&self.key), from));
        let entry = Some(Document { envelope, format: format::TAIL.to_owned(), body });
        let rest = bytes.chunks(256 << 10).map(|data| KeepPart { entry: None, data: data.to_vec() });
        let parts: Vec<_> = [KeepPart { entry, data: Vec::new() }].into_iter().chain(rest).collect();
        let mut request = tonic::Request::new(stream::iter(parts));
        // The link has to carry 100 KiB a second.
        request.set_timeout(BEAT_TIMEOUT + Duration::from_millis(bytes.len() as u64 / 100));
        let answer = PeerClient::new(to.clone()).tail(request).await;
        let answer = answer.map_err(|status| Fault::new(dial::failure(&status)))?.into_inner();
        document::decode(format::TAIL, &answer.format, &answer.body)
            .map_err(|error| Fault::from_error(&error))
    }
}

/// The bytes that follow an entry.
pub(crate) fn parts(
    stream: Streaming<KeepPart>,
) -> impl futures::Stream<Item = Result<Vec<u8>, Fault>> + Send {
    stream.map(|part| part.map(|part| part.data).map_err(|status| Fault::new(dial::failure(&status))))
}
