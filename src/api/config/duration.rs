//! Durations such as `90s`, `10m` or `1h`.

use std::time::Duration;

use serde::Serializer;

const UNITS: [(&str, u64); 3] = [("h", 3_600), ("m", 60), ("s", 1)];

/// Reads whole seconds.
pub(super) fn read(text: &str) -> Option<Duration> {
    let duration =
        text.parse::<jiff::SignedDuration>().ok().filter(|duration| duration.subsec_nanos() == 0)?;
    duration.try_into().ok()
}

/// Writes it in the largest unit that leaves a whole number.
pub(super) fn write<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    let seconds = duration.as_secs();
    let fits = |(_, unit): &&(&str, u64)| seconds > 0 && seconds.is_multiple_of(*unit);
    let (name, unit) = UNITS.iter().find(fits).copied().unwrap_or(("s", 1));
    serializer.serialize_str(&format!("{}{name}", seconds / unit))
}

/// The same for one that is left out if there is none.
#[expect(clippy::ref_option, reason = "serde asks for it")]
pub(super) fn write_some<S: Serializer>(
    duration: &Option<Duration>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    write(&duration.unwrap_or_default(), serializer)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_read_is_written() {
        for text in ["90s", "10m", "1h", "0s"] {
            let written = write(&read(text).unwrap(), serde_json::value::Serializer).unwrap();
            assert_eq!(written, text);
        }
        assert_eq!(read("5400s"), read("1h30m"));
        for bad in ["", "10", "m", "-1s", "1.5s", "99999999999999999999s", "99999999999999999h"] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
