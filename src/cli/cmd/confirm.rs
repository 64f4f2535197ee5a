//! Asks the operator before a command changes something.

use std::io::{BufRead as _, IsTerminal as _};

use crate::failure::{Exit, Failure};
use crate::output::Plain;

/// Fails with `refusal` and its hint, unless the answer is yes or was given with `--yes`.
pub(super) fn ask(
    question: &str,
    yes: bool,
    output: Plain,
    (refusal, hint): (&str, &str),
) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() || output != Plain::Table {
        let text = format!("{refusal}: cannot ask for confirmation without a terminal");
        return Err(Failure::message(Exit::Usage, text).hint(hint));
    }
    eprint!("\n{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    if matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
        return Ok(());
    }
    Err(Failure::message(Exit::Usage, refusal.to_owned()).hint(hint))
}
