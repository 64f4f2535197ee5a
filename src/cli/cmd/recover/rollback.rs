//! Finds the state to which `quorate recover --at` goes back, and what is discarded then.

use std::collections::BTreeMap;
use std::io::Seek as _;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_core::condition::{ConditionType, Status};
use quorate_core::id::SiteName;
use quorate_core::reason::Code;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::keyspace::Selection;
use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::cmd::past::{self, Past};
use crate::cmd::snapshot::encryption::PrivateKeys;
use crate::cmd::snapshot::when::When;
use crate::cmd::target::full_name;
use crate::failure::{Exit, Failure};
use crate::output::keys::printable;
use crate::output::progress::Bar;
use crate::output::table::wrap;

/// So many of the keys are named.
const EXAMPLES: usize = 10;

/// An earlier state, compared with the newest backup.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rollback {
    pub(super) epoch: u64,
    pub(super) revision: u64,
    /// In seconds since 1970.
    seen_at: i64,
    /// The newest state in the backups.
    pub(super) present_epoch: u64,
    present_revision: u64,
    /// How many keys were created, changed and deleted since; none if this site cannot read the files.
    discarded: Option<BTreeMap<String, u64>>,
    examples: Vec<String>,
}

impl Rollback {
    pub(super) async fn find(client: &Client, status: &Status, when: &When) -> Result<Self, Failure> {
        when.in_the_past()?;
        let name = full_name(status);
        past::awake(status)?;
        let Some(pod) = client.pod() else { return Self::here(client, status, when).await };
        let (flags, mut output) = (
            [vec!["recover".to_owned(), name, "--describe".to_owned()], when.flags()].concat(),
            tempfile::tempfile()?,
        );
        if pod.run_with(&flags, false, output.try_clone()?.into()).await? != ExitCode::SUCCESS {
            return Err(Failure::message(Exit::Usage, "not rolled back"));
        }
        output.rewind()?;
        Ok(serde_json::from_reader(output).map_err(anyhow::Error::new)?)
    }

    async fn here(client: &Client, status: &Status, when: &When) -> Result<Self, Failure> {
        past::cover(client, status, RestorePoint::Latest).await?;
        let past = Past::open(client, status, &PrivateKeys::default()).await?;
        let hint = "choose a state that exists; for encrypted backups ask a site with the key first, and use --revision at the others";
        let (source, then) = past.find(when).await.map_err(|failure| failure.hint(hint))?;
        let (newest, now) = past.find(&When::default()).await?;
        let mut rollback = Self {
            epoch: then.moment.epoch,
            revision: then.moment.revision,
            seen_at: then.moment.seen,
            present_epoch: now.moment.epoch,
            present_revision: now.moment.revision,
            discarded: None,
            examples: Vec::new(),
        };
        let compared = async {
            let (mut then, _) =
                source.keys(Some(then), Selection::Digests, Arc::new(Bar::strict("reading"))).await?;
            let (mut now, _) =
                newest.keys(Some(now), Selection::Digests, Arc::new(Bar::strict("comparing"))).await?;
            let (mut counts, mut examples) = (BTreeMap::new(), Vec::new());
            while let Some(difference) =
                then.next_difference(&mut now).map_err(|error| source.damaged(error))?
            {
                *counts.entry(difference.word().to_owned()).or_default() += 1;
                if examples.len() < EXAMPLES {
                    examples.push(format!("{}  {}", difference.word(), printable(&difference.key)));
                }
            }
            Ok::<_, Failure>((Some(counts), examples))
        };
        // Another site may have the key, or a good copy. No member stops before one of them has built the data.
        match compared.await {
            Ok(found) => (rollback.discarded, rollback.examples) = found,
            Err(failure) => eprintln!("warning: the keys cannot be compared here: {}", failure.causes()),
        }
        Ok(rollback)
    }

    pub(super) fn text(&self, status: &Status, when: &When, lost: &[SiteName], on_machines: bool) -> String {
        let Self { epoch, revision, seen_at, present_epoch, present_revision, discarded, examples } = self;
        let (name, seen) = (full_name(status), when.show(*seen_at));
        let counts: Vec<_> =
            discarded.iter().flatten().map(|(what, count)| format!("{count} {what}")).collect();
        let keys = match discarded {
            None => String::new(),
            Some(_) if counts.is_empty() => " So far no key differs.".to_owned(),
            Some(_) => format!(" Keys since then: {}, such as", counts.join(", ")),
        };
        let diverged =
            status.conditions.iter().any(|condition| condition.reason == Code::BackupDiverged.name());
        let saved = match status.holds(ConditionType::Quorate) {
            _ if diverged => {
                "etcd has another history than these backups. ITS PRESENT STATE IS NOT BACKED UP, and stays only in the archive of the volumes."
            }
            true => "The present state is backed up first.",
            false => "Without quorum the present state cannot be backed up first.",
        };
        let lost = lost.iter().fold(String::new(), |flags, site| flags + " --lost-site " + site.as_str());
        let mut lines = vec![wrap(
            &format!(
                "{name} will be rolled back to revision {revision}, seen {seen}. EVERYTHING WRITTEN AFTER THAT IS DISCARDED, up to revision {present_revision} so far.{keys}"
            ),
            0,
            110,
        )];
        lines.extend(examples.iter().map(|line| format!("  {line}")));
        lines.extend([String::new(), wrap(&format!("{saved} Then all members are replaced: etcd is unavailable for a moment, and clients list all keys again."), 0, 110)]);
        lines.extend(
            (!diverged)
                .then(|| format!("  to go forward again:  quorate recover {name} --epoch {present_epoch}")),
        );
        lines.extend(on_machines.then(|| {
            format!(
                "  at the other sites:   quorate recover {name} --epoch {epoch} --revision {revision}{lost}"
            )
        }));
        lines.join("\n") + "\n"
    }
}
