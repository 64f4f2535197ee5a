//! The flags that name an earlier state, and how such a state is printed.

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use quorate_api::moment::{parse, show};
use quorate_link::clock::Clock;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::moment::{Moment, Nearest};

use crate::failure::{Exit, Failure};

/// Names a state; without a flag the newest one.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cmd) struct When {
    /// The state at this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "at")]
    pub(in crate::cmd) revision: Option<u64>,
    /// The state at this time: 8:00, "yesterday 17:30", "10m ago", "2026-12-01 08:00 Europe/Berlin", 2026-12-01T08:00:00Z
    #[arg(long, value_name = "TIME", value_parser = time)]
    pub(in crate::cmd) at: Option<ZonedDateTime>,
    /// The epoch of that state; each restore begins one [default: the latest one that has it]
    #[arg(long, value_name = "NUMBER")]
    pub(in crate::cmd) epoch: Option<u64>,
}

pub(super) fn time(text: &str) -> Result<ZonedDateTime, String> {
    let now = Timestamp::try_from(Clock::wall()).unwrap_or_default().to_zoned_datetime(TimeZone::system());
    parse(text, Some(&now))
}

impl When {
    pub(in crate::cmd) fn point(&self) -> RestorePoint {
        match (self.revision, &self.at) {
            (Some(revision), _) => RestorePoint::Revision(revision),
            (None, Some(at)) => RestorePoint::Time(at.timestamp().as_second()),
            (None, None) => RestorePoint::Latest,
        }
    }

    /// The same for a command on another host, which has another clock and zone.
    pub(in crate::cmd) fn flags(&self) -> Vec<String> {
        let at = self.at.as_ref().map(|at| format!("--at={}", self.show(at.timestamp().as_second())));
        let numbers = [("revision", self.revision), ("epoch", self.epoch)];
        numbers
            .into_iter()
            .filter_map(|(name, number)| Some(format!("--{name}={}", number?)))
            .chain(at)
            .collect()
    }

    /// A time in the zone in which the operator has written theirs.
    pub(in crate::cmd) fn show(&self, seconds: i64) -> String {
        show(seconds, &self.at.as_ref().map_or_else(TimeZone::system, |at| at.time_zone().clone()))
    }

    pub(in crate::cmd) fn describe(&self, Moment { epoch, revision, seen }: Moment) -> String {
        let epoch = if epoch > 1 { format!(" of epoch {epoch}") } else { String::new() };
        format!("revision {revision}{epoch}, seen {}", self.show(seen))
    }

    /// Why the state cannot be had, with those that can.
    pub(super) fn missing(&self, place: &str, Nearest { before, after }: Nearest) -> String {
        let wanted = match self.point() {
            RestorePoint::Time(time) => self.show(time),
            _ => format!("revision {}", self.revision.unwrap_or_default()),
        };
        let nearest = [("earlier", before), ("later", after)].map(|(side, moment)| {
            moment.map_or_default(|moment| format!("; the nearest {side} one is {}", self.describe(moment)))
        });
        format!("{place} holds no backup of the state at {wanted}{}", nearest.concat())
    }

    /// Refuses a time that has not come yet: its zone is probably wrong.
    pub(in crate::cmd) fn in_the_past(&self) -> Result<(), Failure> {
        match self.point() {
            RestorePoint::Time(time) if time > Clock::unix_seconds().cast_signed() => {
                Err(Failure::message(Exit::Usage, format!("{} is in the future", self.show(time)))
                    .hint("check its zone"))
            }
            _ => Ok(()),
        }
    }
}
