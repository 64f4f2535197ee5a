//! Quantities as Kubernetes writes them: `8Gi`, `500m`.

use serde::de::Error as _;
use serde::{Deserialize as _, Deserializer};
use serde_json::Value;

/// A quantity as a number: an integer or a decimal, then `k`, `Ki`, … or an exponent.
pub fn amount(quantity: &str) -> Option<f64> {
    let end =
        quantity.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(quantity.len());
    let (number, unit) = quantity.split_at(end);
    let power = |units: &str, unit: char| units.find(unit).and_then(|n| i32::try_from(n + 1).ok());
    let factor = match unit.as_bytes() {
        [] => 1.0,
        [b'm'] => 1e-3,
        [unit] => 1_000_f64.powi(power("kMGTPE", char::from(*unit))?),
        [unit, b'i'] => 1_024_f64.powi(power("KMGTPE", char::from(*unit))?),
        _ => 10_f64.powi(unit.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    Some(number.parse::<f64>().ok()? * factor)
}

/// A number of bytes, given as a whole number or as a quantity.
pub fn bytes(value: &Value) -> Result<u64, String> {
    // `500m` is half a byte, and never what was meant.
    let parsed =
        || format!("{:.0}", amount(value.as_str().filter(|text| !text.ends_with('m'))?)?).parse().ok();
    let bytes = value.as_u64().or_else(parsed).filter(|bytes| i64::try_from(*bytes).is_ok());
    bytes.ok_or_else(|| format!("{value} must be a number of bytes, or a size such as 8Gi or 500M"))
}

/// Reads a field with [`bytes`]. It is written as a number, so its spelling does not change a digest.
pub(super) fn optional_bytes<'de, D: Deserializer<'de>>(field: D) -> Result<Option<u64>, D::Error> {
    Option::<Value>::deserialize(field)?.as_ref().map(bytes).transpose().map_err(D::Error::custom)
}
