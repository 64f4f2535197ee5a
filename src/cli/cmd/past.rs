//! Finds an earlier state of a federation in its backups, on the host of an agent.

use std::time::Duration;

use quorate_agent::etcd::ClientPort;
use quorate_core::backup;
use quorate_core::condition::{ConditionType, Status};
use quorate_core::reason::Code;
use quorate_link::clock::Clock;
use quorate_snapshot::catalogue::RestorePoint;

use super::snapshot::encryption::PrivateKeys;
use super::snapshot::source::{Found, Source};
use super::snapshot::when::When;
use super::target::full_name;
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::polling::answered;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const BACKUP_TIMEOUT: Duration = Duration::from_mins(5);

/// The backups of a federation.
pub(super) struct Past {
    /// The newest state at this site.
    pub(super) local: Source,
    stored: Vec<Source>,
    pub(super) etcd: Option<ClientPort>,
}

impl Past {
    pub(super) async fn open(client: &Client, status: &Status, keys: &PrivateKeys) -> Result<Self, Failure> {
        let access = client.access(&status.namespace, &status.name).await?;
        access.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
        let identities = keys.with(&access.identities)?;
        let mut all = access.places.iter().map(|place| Source::of(place, status.uid, &identities));
        Ok(Self { local: all.next().unwrap_or_default(), stored: all.collect(), etcd: access.etcd })
    }

    /// A state in the local backups, or else in the store, which may reach further back.
    pub(super) async fn find(&self, when: &When) -> Result<(Source, Found), Failure> {
        let mut failure = Failure::message(Exit::Usage, "there are no backups");
        for (number, source) in
            std::iter::once(&self.local).chain(&self.stored).map(|source| source.at(when)).enumerate()
        {
            match source.find().await {
                Ok(Some(found)) => return Ok((source, found)),
                Ok(None) => {}
                Err(local) if number == 0 => failure = local,
                Err(stored) => failure = failure.also(&stored),
            }
        }
        Err(failure)
    }
}

/// Refuses a federation that hibernates, or begins to.
pub(super) fn awake(status: &Status) -> Result<(), Failure> {
    if status.hibernated.is_none()
        && status.reason.as_ref().is_none_or(|reason| reason.code != Code::Hibernating)
    {
        return Ok(());
    }
    let failure =
        Failure::message(Exit::Unsafe, format!("nothing was changed: {} hibernates", full_name(status)));
    Err(failure.hint("wake it: remove spec.hibernate at every site"))
}

/// Has the latest changes backed up at this site, unless its backups reach beyond a point.
pub(super) async fn cover(client: &Client, status: &Status, point: RestorePoint) -> Result<(), Failure> {
    let (Status { namespace, name, .. }, clock) = (status, Clock::start());
    let view = async || Ok::<_, Failure>(client.view(namespace, name).await?.and_then(|report| report.view));
    let Some(before) = view().await?.filter(|_| status.holds(ConditionType::Quorate)) else { return Ok(()) };
    let covered = backup::reachable(&before).any(|(site, copies)| {
        copies.diverged()
            || *site == before.me
                && match point {
                    RestorePoint::Time(time) => {
                        copies.at_s.cast_signed()
                            > time + backup::Schedule::of(None).changes_s().cast_signed()
                    }
                    RestorePoint::Revision(revision) => copies.last.0.cast_unsigned() >= revision,
                    RestorePoint::Latest => false,
                }
    });
    let Some(wanted) = (if covered { None } else { client.save(namespace, name).await? }) else {
        return Ok(());
    };
    super::snapshots::require_backups(status)?;
    let mut spinner = Spinner::start("backing up the latest changes");
    while clock.elapsed() < BACKUP_TIMEOUT {
        if let Some(view) = answered(&clock, BACKUP_TIMEOUT, &mut spinner, &view).await? {
            if backup::holders(&view, wanted.request, wanted.revision)
                .iter()
                .any(|(site, _)| **site == view.me)
            {
                return Ok(());
            }
            if let Some(problem) = backup::reachable(&view).find_map(|(_, copies)| copies.problem()) {
                spinner.set_message(&format!("backing up the latest changes; {problem}"));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let text = format!("timed out: the latest changes of {} are not backed up", full_name(status));
    Err(Failure::message(Exit::Timeout, text)
        .hint("condition BackupReady in `quorate status` shows what blocks it"))
}
