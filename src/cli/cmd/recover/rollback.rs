//! Finds the state to which `quorate recover --at` goes back, and what is discarded then.

use std::collections::BTreeMap;
use std::io::Seek as _;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_core::backup::Needs;
use quorate_core::condition::{ConditionType, Status};
use quorate_core::federation::spec::RestoreSpec;
use quorate_core::reason::Code;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::chain::ENDED_LEASE_TTL;
use quorate_snapshot::keyspace::Selection;
use serde::{Deserialize, Serialize};

use super::preflight;
use crate::client::Client;
use crate::cmd::past::{self, Past};
use crate::cmd::snapshot::encryption::PrivateKeys;
use crate::cmd::snapshot::source::{Found, Source};
use crate::cmd::snapshot::when::When;
use crate::cmd::target::full_name;
use crate::failure::{Exit, Failure};
use crate::output::keys::printable;
use crate::output::progress::Bar;
use crate::output::table::{count, wrap};

/// So many of the keys are named.
const EXAMPLES: usize = 10;

/// An earlier state, compared with the newest backup.
#[derive(Debug, Default, Serialize, Deserialize)]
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
    /// What that state needs; none if this site cannot read the files.
    #[serde(default)]
    pub(super) needs: Option<Needs>,
    /// What has happened to users since, by name; none likewise.
    #[serde(default)]
    users: Option<BTreeMap<String, String>>,
    /// How many keys of that state have a lease whose time to live is a guess, and some of them.
    #[serde(default)]
    guessed_keys: usize,
    #[serde(default)]
    guessed_examples: Vec<String>,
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
            ..Self::default()
        };
        // Another site may have the key, or a good copy. No member stops before one of them has built the data.
        let exact = When { revision: Some(rollback.revision), epoch: Some(rollback.epoch), at: None };
        if let Err(failure) = rollback.compare((&source.at(&exact), then), (&newest, now), status).await {
            eprintln!("warning: the data cannot be examined here: {}", failure.causes());
        }
        Ok(rollback)
    }

    async fn compare(
        &mut self,
        (source, then): (&Source, Found),
        (newest, now): (&Source, Found),
        status: &Status,
    ) -> Result<(), Failure> {
        let outline = source.outline(source.find().await?).await?;
        self.needs = Some(preflight::needs(source, &outline, status).await?);
        let present = newest.outline(newest.find().await?).await?;
        let users = outline.accounts.changes(&present.accounts).into_iter();
        self.users = Some(users.map(|(name, word)| (name, word.to_owned())).collect());
        let (mut then, _) =
            source.keys(Some(then), Selection::Digests, Arc::new(Bar::strict("reading"))).await?;
        let (mut now, _) =
            newest.keys(Some(now), Selection::Digests, Arc::new(Bar::strict("comparing"))).await?;
        let mut counts = BTreeMap::new();
        while let Some(difference) = then.next_difference(&mut now).map_err(|error| source.damaged(error))? {
            *counts.entry(difference.word().to_owned()).or_default() += 1;
            if self.examples.len() < EXAMPLES {
                self.examples.push(format!("{}  {}", difference.word(), printable(&difference.key)));
            }
            // Such a lease has ended since, so all its keys differ.
            if difference
                .before
                .as_ref()
                .is_some_and(|key| key.lease != 0 && !outline.leases.contains(&key.lease))
            {
                self.guessed_keys += 1;
                self.guessed_examples
                    .extend((self.guessed_keys <= EXAMPLES).then(|| printable(&difference.key)));
            }
        }
        self.discarded = Some(counts);
        Ok(())
    }

    /// What happens to users and to leases.
    fn notes(&self, restore: &RestoreSpec, is_present_known: bool) -> Vec<String> {
        let changes: Vec<_> =
            self.users.iter().flatten().map(|(name, word)| format!("{name} was {word}")).collect();
        let since =
            if changes.is_empty() { String::new() } else { format!(" Since then {}.", changes.join(", ")) };
        let users = match (restore.earlier_users, is_present_known) {
            (Some(true), _) => {
                "USERS AND ROLES GO BACK TOO: deleted users and replaced passwords are valid again, and later users are gone. If authentication was off then, it is off for a moment."
            }
            (_, true) => "Users and roles stay as they are now; --earlier-users takes them back too.",
            (_, false) => {
                "Users and roles are those of the newest backup: a user that was deleted after it is admitted again."
            }
        };
        let leases = (self.guessed_keys > 0).then(|| {
            format!(
                "The backups lack the time to live of leases that ended before the next backup. They get {ENDED_LEASE_TTL} s, and then {} will go: {}",
                count(self.guessed_keys, "key"),
                self.guessed_examples.join(", ")
            )
        });
        [format!("{users}{since}")]
            .into_iter()
            .chain(leases)
            .flat_map(|note| [String::new(), wrap(&note, 0, 110)])
            .collect()
    }

    pub(super) fn text(
        &self,
        status: &Status,
        when: &When,
        restore: &RestoreSpec,
        on_machines: bool,
    ) -> String {
        let Self { epoch, revision, seen_at, present_epoch, present_revision, discarded, examples, .. } =
            self;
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
            false => {
                "Without quorum the present state cannot be backed up first. LATER WRITES THAN THAT ARE DISCARDED TOO, and going forward does not bring them back. To keep what surviving members have, first run quorate recover without a time."
            }
        };
        let users = if restore.earlier_users == Some(true) { " --earlier-users" } else { "" };
        let lost = restore
            .lost_sites
            .iter()
            .flatten()
            .fold(users.to_owned(), |flags, site| flags + " --lost-site " + site.as_str());
        let mut lines = vec![wrap(
            &format!(
                "{name} will be rolled back to revision {revision}, seen {seen}. EVERYTHING WRITTEN AFTER THAT IS DISCARDED, up to revision {present_revision} so far.{keys}"
            ),
            0,
            110,
        )];
        lines.extend(examples.iter().map(|line| format!("  {line}")));
        lines.extend(self.notes(restore, status.holds(ConditionType::Quorate) && !diverged));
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
