//! Text files that users write, in any supported encoding.

use std::path::Path;

use crate::failure::{Exit, Failure};

/// Reads a text file and detects its encoding.
pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    let bytes = std::fs::read(path).map_err(|error| {
        let error = anyhow::Error::new(error).context(format!("cannot read {}", path.display()));
        Failure::new(Exit::Usage, error)
    })?;
    decode(&path.display().to_string(), &bytes)
}

/// Decodes bytes and detects their encoding; `name` is their origin, for errors.
pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<String, Failure> {
    quorate_api::text::decode(bytes).map_err(|problem| {
        let line = problem.line.map_or_default(|line| format!(":{line}"));
        Failure::message(Exit::Usage, format!("{name}{line}: {}", problem.message))
    })
}
