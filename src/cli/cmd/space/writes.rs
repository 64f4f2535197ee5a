//! `quorate space --writes`: who writes, from the backups at this site.

use std::fmt::Write as _;
use std::io::ErrorKind;
use std::sync::Arc;

use quorate_backup::remote::Meter;
use quorate_backup::{Error, store, work};
use quorate_core::condition::Status;
use quorate_link::causes::chain;
use quorate_link::clock::{Clock, rfc3339};
use quorate_snapshot::artefact::Artefact;
use quorate_snapshot::keyspace::writes::{Busy, Counter, Periods, Writes, spans};
use serde::Serialize;

use super::SHOWN;
use crate::client::Client;
use crate::cmd::past::Past;
use crate::cmd::snapshot::encryption::PrivateKeys;
use crate::cmd::snapshot::etcd::failed;
use crate::cmd::snapshots::require_backups;
use crate::cmd::target::full_name;
use crate::failure::Failure;
use crate::output::progress::Bar;
use crate::output::table::{bytes, table, wrap};

/// The longest period, s: ten years.
const LONGEST_S: i64 = 315_360_000;
/// Gaps that the text names; the JSON has all.
const GAPS: usize = 5;

/// Revisions whose changes are not counted.
#[derive(Debug, Serialize)]
struct Gap {
    epoch: u64,
    first: u64,
    last: u64,
    /// They were made before this time.
    until: String,
}

/// The writes of two periods.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    federation: String,
    /// The length of each period.
    seconds: i64,
    /// When the later period begins.
    since: String,
    /// When the newest backup was made: later writes are not counted.
    backed_up_at: String,
    #[serde(flatten)]
    writes: Writes,
    gaps: Vec<Gap>,
}

/// The seconds of a period such as `15m`, `1h30m` or `2d`.
pub(super) fn period(text: &str) -> Result<i64, String> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let duration = text.parse::<jiff::Span>().ok().and_then(|span| span.to_duration(days).ok());
    let seconds =
        duration.map(|duration| duration.as_secs()).filter(|seconds| (1..=LONGEST_S).contains(seconds));
    seconds.ok_or_else(|| {
        "expected a length of time from one second to ten years, such as 15m, 1h or 2d".to_owned()
    })
}

fn time(seconds: i64) -> String {
    rfc3339(seconds.max(0).cast_unsigned())
}

/// A file that is missing or cut off is a gap like any other.
fn unless_lost(opened: Result<Artefact, Error>) -> Result<Option<Artefact>, Failure> {
    let is_lost = |error: &Error| match error {
        Error::Store(store::Error::Unreadable { source, .. }) => source.kind() == ErrorKind::NotFound,
        Error::File { source, .. } => {
            matches!(source, quorate_snapshot::Error::Damaged(_) | quorate_snapshot::Error::Checksum)
        }
        _ => false,
    };
    match opened {
        Err(error) if is_lost(&error) => {
            eprintln!("warning: the writes in this file are not counted: {}", chain(&error));
            Ok(None)
        }
        opened => opened.map(Some).map_err(failed),
    }
}

impl Report {
    /// Reads the last so many seconds, and as many before them.
    pub(super) async fn read(
        client: &Client,
        status: &Status,
        keys: &PrivateKeys,
        (seconds, depth): (i64, u8),
    ) -> Result<Self, Failure> {
        require_backups(status)?;
        let source = Past::open(client, status, keys).await?.local;
        let location = source.location().await?;
        let (_, files) = location.backup(source.of.as_deref()).map_err(failed)?;
        let since = Clock::unix_seconds().cast_signed() - seconds;
        let (spans, meter) =
            (spans(files, since - seconds), Arc::new(Bar::strict("reading")) as Arc<dyn Meter>);
        meter.total(spans.iter().filter_map(|span| span.file).map(|file| file.size).sum());
        let damaged = |error| source.damaged(error);
        let (mut counter, mut gaps) =
            (Counter::new([since - seconds, since], depth.into()).map_err(damaged)?, Vec::new());
        for span in spans {
            let artefact = match span.file {
                Some(file) => unless_lost(location.artefact(file, &meter).await)?,
                None => None,
            };
            let Some((file, artefact)) = span.file.cloned().zip(artefact) else {
                let (first, last) = span.revisions.into_inner();
                gaps.push(Gap { epoch: span.epoch, first, last, until: time(span.ended.saturating_add(1)) });
                continue;
            };
            let revisions = span.revisions;
            counter = work(move || counter.read(&artefact, &file, &revisions).map(|()| counter))
                .await
                .map_err(damaged)?;
        }
        Ok(Self {
            federation: full_name(status),
            seconds,
            since: time(since),
            backed_up_at: time(files.iter().map(|file| file.created).max().unwrap_or(0)),
            writes: work(move || counter.finish(SHOWN)).await.map_err(damaged)?,
            gaps,
        })
    }

    pub(super) fn text(&self) -> String {
        let Self { federation, seconds, since, backed_up_at, writes: Writes { total, prefixes, keys }, gaps } =
            self;
        let row = |name: &str, Periods { now, before }: &Periods| {
            let columns =
                [now, before].map(|one| [one.puts.to_string(), one.deletes.to_string(), bytes(one.bytes)]);
            std::iter::once(shortened(name)).chain(columns.concat()).collect()
        };
        let rows = |all: &[Busy]| all.iter().map(|one| row(&one.name, &one.writes)).collect::<Vec<_>>();
        let columns =
            |first| [first, "PUTS", "DELETES", "SIZE", "PUTS BEFORE", "DELETES BEFORE", "SIZE BEFORE"];
        let length = format!("{:#}", jiff::SignedDuration::from_secs(*seconds));
        let head = format!(
            "{federation}: the writes of the last {length}, from {since} on, beside those of the {length} before. Writes after the newest backup, of {backed_up_at}, are not counted."
        );
        let mut text = format!("{}\n\n", wrap(&head, 0, 110));
        if keys.is_empty() {
            text.push_str("The backups have no write in these periods.\n");
        } else {
            text += &table(2, &columns("PREFIX"), [rows(prefixes), vec![row("(all)", total)]].concat());
            text += "\n";
            text += &table(2, &columns("KEY"), rows(keys));
        }
        if !gaps.is_empty() {
            text.push_str("\nThe backups at this site lack these changes, or their times:\n");
        }
        for Gap { epoch, first, last, until } in gaps.iter().take(GAPS) {
            let _ = writeln!(text, "  revisions {first} to {last} of epoch {epoch}, before {until}");
        }
        if gaps.len() > GAPS {
            let _ = writeln!(text, "  and {} more gaps, which `-o json` lists", gaps.len() - GAPS);
        }
        text
    }
}

/// A name that fits into a table: both ends of a long one.
fn shortened(name: &str) -> String {
    const END: usize = 60;
    let all: Vec<char> = name.chars().collect();
    if all.len() <= 2 * END {
        return name.to_owned();
    }
    all.iter().take(END).chain(&['…']).chain(all.iter().skip(all.len() - END + 1)).collect()
}

#[test]
fn a_long_key_keeps_both_ends() {
    let fits = "ä".repeat(120);
    assert_eq!(shortened(&fits), fits);
    assert_eq!(shortened(&format!("/{fits}z")), format!("/{}…{}z", "ä".repeat(59), "ä".repeat(58)));
}

#[test]
fn a_period_is_a_length_of_time() {
    assert_eq!(["90s", "1h30m", "2d", "1 hour"].map(period), [90, 5_400, 172_800, 3_600].map(Ok));
    for text in ["", "10", "0s", "-1h", "1h ago", "8:00x", "1 month", "99999999h"] {
        assert!(period(text).is_err(), "{text}");
    }
}

#[test]
fn only_a_file_that_is_lost_counts_as_a_gap() {
    let unreadable =
        |kind: ErrorKind| store::Error::Unreadable { name: String::new(), source: kind.into() }.into();
    let cut_off = Error::File { name: String::new(), source: quorate_snapshot::Error::Damaged("cut off") };
    let encrypted = Error::KeyMissing { name: String::new(), recipients: Vec::new() };
    let errors =
        [unreadable(ErrorKind::NotFound), cut_off, unreadable(ErrorKind::PermissionDenied), encrypted];
    assert_eq!(errors.map(|error| unless_lost(Err(error)).is_ok()), [true, true, false, false]);
}
