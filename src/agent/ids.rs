//! The source of fresh ids.

/// A random UUID from the operating system's seeded generator.
pub(crate) fn uuid() -> u128 {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().as_u128()
}
