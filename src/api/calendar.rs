//! When maintenance windows open. The time zones are part of the program, so that all sites agree whatever their hosts
//! have installed.

use cronexpr::{Crontab, FallbackTimezoneOption, ParseOptions};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SignedDuration, Timestamp};
use quorate_core::federation::spec::{SpecError, WindowSpec};
use quorate_core::federation::view::Opening;
use quorate_core::id::Uid;

/// A week.
const MOST_HOURS: u32 = 168;
/// No clock change is larger, in practice.
const CLOCK_CHANGE: SignedDuration = SignedDuration::from_hours(2);

/// A valid window. Its times are local ones, and are treated as UTC until the zone is applied.
struct Window {
    start: Crontab,
    zone: TimeZone,
    length: SignedDuration,
}

impl Window {
    /// The error is the field and what is wrong with it.
    fn of(WindowSpec { start, hours, time_zone }: &WindowSpec) -> Result<Self, (&'static str, String)> {
        let fields: Vec<&str> = start.split_whitespace().collect();
        let wrong = |why: String| ("start", format!("{start:?} {why}"));
        match fields.as_slice() {
            _ if start.contains("TZ=") => {
                return Err(wrong("must not name a time zone; use timeZone".to_owned()));
            }
            [_, _, _, _, _] => {}
            [_, five @ ..] if five.len() == 5 => {
                return Err(wrong(format!("has six fields; without seconds it is {:?}", five.join(" "))));
            }
            _ => return Err(wrong("must have five fields: minute, hour, day, month, weekday".to_owned())),
        }
        // A zone in the text, even UTC, would be looked up in the files of the host, and the image has none.
        let mut options = ParseOptions::default();
        options.fallback_timezone_option = FallbackTimezoneOption::UTC;
        let parsed = cronexpr::parse_crontab_with(&fields.join(" ").to_uppercase(), options);
        let cause = |error: cronexpr::Error| {
            error.to_string().rsplit('^').next().unwrap_or_default().trim().to_owned()
        };
        let start = parsed.map_err(|error| wrong(format!("cannot be read: {}", cause(error))))?;
        // The search covers four years, and so a leap day.
        start
            .find_next(cronexpr::jiff::Timestamp::UNIX_EPOCH)
            .map_err(|_| wrong("never occurs".to_owned()))?;
        if !(1..=MOST_HOURS).contains(hours) {
            return Err(("hours", format!("{hours} is not between 1 and {MOST_HOURS}")));
        }
        let name = time_zone.as_deref().unwrap_or("UTC");
        let zone = crate::moment::zone(name);
        let zone =
            zone.ok_or_else(|| ("timeZone", format!("{name:?} is no IANA name such as Europe/Berlin")))?;
        Ok(Self { start, zone, length: SignedDuration::from_hours((*hours).into()) })
    }

    /// A local time that does not exist is the next instant that does; one that occurs twice counts the first time.
    fn instant(&self, local: jiff::civil::DateTime) -> Option<Timestamp> {
        let ambiguous = self.zone.to_ambiguous_timestamp(local);
        let earlier = ambiguous.earlier().ok()?;
        match ambiguous.offset() {
            AmbiguousOffset::Gap { .. } => Some(self.zone.following(earlier).next()?.timestamp()),
            AmbiguousOffset::Unambiguous { .. } | AmbiguousOffset::Fold { .. } => Some(earlier),
        }
    }

    /// The start of the first occurrence that ends after a time.
    fn until_after(&self, after: Timestamp) -> Option<Timestamp> {
        let earliest = after.checked_sub(self.length).ok()?;
        let local = self.zone.to_datetime(earliest).checked_sub(CLOCK_CHANGE).ok()?;
        // cronexpr has a version of jiff of its own, so times pass as seconds.
        let from =
            cronexpr::jiff::Timestamp::from_second(TimeZone::UTC.to_timestamp(local).ok()?.as_second());
        let starts = self.start.iter_after(from.ok()?).ok()?;
        starts
            .map_while(|start| Timestamp::from_second(start.ok()?.timestamp().as_second()).ok())
            .filter_map(|start| self.instant(TimeZone::UTC.to_datetime(start)))
            .find(|start| *start > earliest)
    }
}

/// Replaces a macro of cron by its five fields, so that both have the same digest.
pub(crate) fn expand(window: &mut WindowSpec) {
    let fields = match window.start.trim().to_lowercase().as_str() {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ => return,
    };
    fields.clone_into(&mut window.start);
}

/// The mistakes in the windows of a spec.
pub fn errors(windows: &[WindowSpec]) -> impl Iterator<Item = SpecError> {
    windows.iter().enumerate().filter_map(|(i, window)| {
        let (field, message) = Window::of(window).err()?;
        Some(SpecError { path: format!("spec.maintenance.windows[{i}].{field}"), message })
    })
}

/// The first opening that lasts beyond a time, in seconds since 1970. Each federation begins at its own minute in the
/// first half of a window: a site may have a thousand with the same one.
pub fn opening(windows: &[WindowSpec], uid: Uid, until_s: u64) -> Option<Opening> {
    let until = Timestamp::from_second(until_s.try_into().ok()?).ok()?;
    let begin = |window: Window| {
        let minutes = uid.0 % u128::try_from(window.length.as_mins() / 2).ok()?;
        window.until_after(until)?.checked_add(SignedDuration::from_mins(minutes.try_into().ok()?)).ok()
    };
    let first = windows.iter().filter_map(|window| begin(Window::of(window).ok()?)).min()?;
    Some(Opening { unix_s: first.as_second().try_into().ok()?, text: first.to_string().into() })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn window(start: &str, hours: u32, zone: Option<&str>) -> WindowSpec {
        WindowSpec { start: start.to_owned(), hours, time_zone: zone.map(str::to_owned) }
    }

    fn opens(windows: &[WindowSpec], uid: u128, until: &str) -> String {
        let until = until.parse::<Timestamp>().unwrap().as_second().try_into().unwrap();
        opening(windows, Uid(uid), until).unwrap().text.to_string()
    }

    #[test]
    fn the_opening_is_the_earliest_that_has_not_ended() {
        let saturday = [window("0 2 * * sat", 4, Some("Europe/Berlin"))];
        assert_eq!(opens(&saturday, 0, "2026-12-23T12:00:00Z"), "2026-12-26T01:00:00Z");
        assert_eq!(opens(&saturday, 0, "2026-12-26T04:59:59Z"), "2026-12-26T01:00:00Z");
        assert_eq!(opens(&saturday, 0, "2026-12-26T05:00:00Z"), "2027-01-02T01:00:00Z");
        let both = [saturday[0].clone(), window("30 22 * * 0", 1, None)];
        assert_eq!(opens(&both, 0, "2026-12-26T05:00:00Z"), "2026-12-27T22:30:00Z");
    }

    #[test]
    fn a_start_that_is_skipped_comes_next_and_one_that_repeats_counts_once() {
        let daily = [window("30 2 * * *", 1, Some("Europe/Berlin"))];
        assert_eq!(opens(&daily, 0, "2027-03-28T00:00:00Z"), "2027-03-28T01:00:00Z");
        assert_eq!(opens(&daily, 0, "2027-03-28T01:59:00Z"), "2027-03-28T01:00:00Z");
        assert_eq!(opens(&daily, 0, "2027-10-31T00:00:00Z"), "2027-10-31T00:30:00Z");
        assert_eq!(opens(&daily, 0, "2027-10-31T01:30:00Z"), "2027-11-01T01:30:00Z");
    }

    #[test]
    fn a_thousand_federations_begin_at_different_minutes() {
        let mut begin: BTreeMap<String, u32> = BTreeMap::new();
        for number in 0..1_000_u128 {
            let uid = number.wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
            *begin.entry(opens(&[window("0 2 * * *", 4, None)], uid, "2026-12-26T00:00:00Z")).or_default() +=
                1;
        }
        assert!(begin.values().all(|same| *same <= 50), "{begin:?}");
        assert!(
            begin.keys().all(|at| ("2026-12-26T02".."2026-12-26T04").contains(&at.as_str())),
            "{begin:?}"
        );
    }

    #[test]
    fn mistakes_name_their_field_and_what_was_meant() {
        for (window, field, words) in [
            (window("0 0 2 * * sat", 4, None), "start", "\"0 2 * * sat\""),
            (window("CRON_TZ=UTC 0 2 * * sat", 4, None), "start", "use timeZone"),
            (window("@every 1h", 4, None), "start", "five fields"),
            (window("0 25 * * *", 4, None), "start", "cannot be read"),
            (window("0 2 30 2 *", 4, None), "start", "never occurs"),
            (window("0 2 * * *", 0, None), "hours", "between 1 and 168"),
            (window("0 2 * * *", 4, Some("Berlin")), "timeZone", "IANA"),
        ] {
            let error = errors(&[window]).next().unwrap();
            assert_eq!(error.path, format!("spec.maintenance.windows[0].{field}"));
            assert!(error.message.contains(words) && !error.message.contains('\n'), "{error}");
        }
        assert_eq!(errors(&[window("0 2 29 feb *", 168, None)]).next(), None);
    }
}
