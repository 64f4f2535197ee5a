//! Failures of commands: the error, a hint, and an exit code for scripts.

use std::fmt;
use std::process::ExitCode;

/// The exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// An unexpected error.
    Bug = 1,
    /// Wrong arguments, file or name.
    Usage = 2,
    /// Refused as unsafe.
    Unsafe = 3,
    /// No answer.
    Unreachable = 4,
    /// Timed out.
    Timeout = 5,
}

/// For the help of the whole program.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  unexpected error
  2  wrong arguments, file or name
  3  refused as unsafe
  4  no answer from an agent or etcd
  5  timed out";

/// Why a command did not do what was asked.
#[derive(Debug)]
pub struct Failure {
    /// The kind of failure.
    pub exit: Exit,
    error: anyhow::Error,
    hint: Option<String>,
}

impl Failure {
    /// An error of a kind.
    pub fn new(exit: Exit, error: impl Into<anyhow::Error>) -> Self {
        Self { exit, error: error.into(), hint: None }
    }

    /// A message of a kind, without a cause.
    pub fn message(exit: Exit, message: impl fmt::Display + fmt::Debug + Send + Sync + 'static) -> Self {
        Self::new(exit, anyhow::Error::msg(message))
    }

    /// Adds what to do about it.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// What has happened, without the hint.
    pub fn causes(&self) -> String {
        format!("{:#}", self.error)
    }

    /// What to do about it.
    pub fn remedy(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    /// Adds why an alternative has failed too.
    #[must_use]
    pub fn also(self, other: &Self) -> Self {
        Self { error: anyhow::anyhow!("{:#}\n  {:#}", self.error, other.error), ..self }
    }

    /// Prints the chain of causes once, the hint, and gives the exit code.
    pub fn report(&self) -> ExitCode {
        eprintln!("{self}");
        ExitCode::from(self.exit as u8)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "error: {:#}", self.error)?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self::new(Exit::Bug, error)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::Bug, error)
    }
}
