//! The errors of adapters, and the stream of bytes that such an error can interrupt.

use futures::stream::BoxStream;
use quorate_core::controller::Failure;
use quorate_core::reason::Reason;

/// Why an adapter failed; the loop retries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    text: String,
    /// The host problem that caused it, if there is one; without the site.
    pub problem: Option<Reason>,
}

impl Fault {
    /// From a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), problem: None }
    }

    /// From an error, with its causes.
    pub fn from_error(error: &(dyn std::error::Error + 'static)) -> Self {
        Self { text: crate::chain(error), problem: quorate_link::host::problem(error) }
    }

    /// The same with the name of what has failed.
    #[must_use]
    pub fn of(self, what: &impl std::fmt::Display) -> Self {
        Self { text: format!("{what}: {}", self.text), ..self }
    }

    /// From a host problem.
    pub fn host(problem: Reason) -> Self {
        Self { text: problem.to_string(), problem: Some(problem) }
    }
}

/// Why a backup file was not received.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Interrupted {
    /// These changes are no longer available: a full backup is needed.
    #[error("{0}")]
    Gone(String),
    /// Any other error.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// The bytes of a file, as a stream.
pub type ByteStream = BoxStream<'static, Result<Vec<u8>, Interrupted>>;

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self { text: fault.text, problem: fault.problem }
    }
}
