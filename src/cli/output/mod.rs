//! Output: tables, JSON and YAML, and a spinner while a command waits.

pub mod json;
pub mod keys;
pub mod progress;
pub mod table;

use std::ffi::OsStr;

/// The output format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Text
    #[default]
    Table,
    /// Text with more columns
    Wide,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// The output format of commands without a wide one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Plain {
    /// Text
    #[default]
    Table,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

/// Quotes a word for a shell.
pub fn quote(word: &OsStr) -> String {
    format!("'{}'", word.to_string_lossy().replace('\'', r"'\''"))
}

/// Prints to stdout. A reader that has gone away (`| head`) is no error.
pub fn print(text: &str) {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    // There is no other place to report an error of stdout.
    let _ = out.write_all(text.as_bytes()).and_then(|()| out.flush());
}
