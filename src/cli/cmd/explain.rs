//! `quorate explain`, and the sections of `docs/reference/reasons.md`.

use std::fmt::Write as _;
use std::process::ExitCode;

use quorate_core::condition::Status;
use quorate_core::reason::{Code, Reason, Rule};
use quorate_core::remedy;
use serde_json::{Value, json};

use super::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::table::{table, wrap};
use crate::output::{Plain, json, print};

/// Explain a reason or rule, with the remedy.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate explain                          # all reasons
  $ quorate explain LostMemberUnconfirmed
  $ quorate explain I3                       # a rule, with its reasons
  $ quorate explain QuorumLost -o json")]
pub(super) struct Args {
    /// A reason from a condition, an event or a metric, or a rule (I1 to I22)
    reason: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) fn run(args: &Args) -> Outcome {
    let Args { reason, output } = args;
    let asked = ask(reason.as_deref())?;
    let plain = || Value::from(asked.codes().into_iter().map(plain).collect::<Vec<_>>());
    print(&match output {
        Plain::Json => json::json(&plain())?,
        Plain::Yaml => json::yaml(&plain())?,
        Plain::Table => asked.text(),
    });
    Ok(ExitCode::SUCCESS)
}

/// The subject.
enum Asked {
    All,
    One(Code),
    Rule(Rule),
}

impl Asked {
    fn codes(&self) -> Vec<Code> {
        match self {
            Self::All => Code::ALL.to_vec(),
            Self::One(code) => vec![*code],
            Self::Rule(rule) => Code::ALL.iter().copied().filter(|code| code.rule() == Some(*rule)).collect(),
        }
    }

    fn text(&self) -> String {
        let pages = || self.codes().into_iter().map(describe).collect::<Vec<_>>().join("\n");
        match self {
            Self::All => list(),
            Self::One(_) => pages(),
            Self::Rule(rule) => format!("{rule}: {}\n\n{}", rule.title(), pages()),
        }
    }
}

fn ask(reason: Option<&str>) -> Result<Asked, Failure> {
    let Some(word) = reason else { return Ok(Asked::All) };
    if let Some(code) = Code::find(word) {
        return Ok(Asked::One(code));
    }
    if let Some(rule) = Rule::ALL.into_iter().find(|rule| rule.to_string().eq_ignore_ascii_case(word)) {
        return Ok(Asked::Rule(rule));
    }
    let near = nearest(word);
    let hint = match near.as_slice() {
        [] => "`quorate explain` lists them all".to_owned(),
        near => format!("did you mean {}?", near.join(" or ")),
    };
    Err(Failure::message(Exit::Usage, format!("there is no reason {word:?}")).hint(hint))
}

/// What a reason means, on one line.
pub fn meaning(code: Code) -> String {
    code.meaning().split_whitespace().collect::<Vec<_>>().join(" ")
}

fn paragraphs(code: Code) -> Vec<(&'static str, String)> {
    let mut all = vec![("meaning", meaning(code))];
    if let Some(rule) = code.rule() {
        all.push(("rule", format!("{rule}: {}", rule.title())));
    }
    all.push(("message", placeholders(code.template())));
    all.push(("automatic", code.meanwhile().to_owned()));
    all.push(("remedy", placeholders(code.remedy())));
    all
}

fn describe(code: Code) -> String {
    const INDENT: usize = 13;
    let mut text = format!("{}\n", code.name());
    for (name, content) in paragraphs(code) {
        let _ = writeln!(text, "  {name:<11}{}", wrap(&content, INDENT, 110).trim_start());
    }
    let widest = code.diagnostic_commands().iter().map(|(command, _)| command.len()).max().unwrap_or(0);
    for (i, (command, shows)) in code.diagnostic_commands().iter().enumerate() {
        let name = if i == 0 { "see also" } else { "" };
        let _ = writeln!(text, "  {name:<11}{command:<widest$}   {shows}");
    }
    if let Some(runbook) = code.runbook() {
        let _ = writeln!(text, "  {:<11}docs/runbooks/{runbook}.md", "runbook");
    }
    text
}

fn plain(code: Code) -> Value {
    json!({
        "reason": code.name(),
        "rule": code.rule().map(|rule| rule.to_string()),
        "meaning": meaning(code),
        "message": placeholders(code.template()),
        "meanwhile": code.meanwhile(),
        "remedy": placeholders(code.remedy()),
        "remedies": remedy::of(&Reason::new(code), &Status::default()),
        "look": code.diagnostic_commands().iter().map(|(command, shows)| json!({"command": command, "shows": shows})).collect::<Vec<_>>(),
        "runbook": code.runbook().map(|page| format!("docs/runbooks/{page}.md")),
    })
}

/// The placeholders of a message as a reader sees them.
pub fn placeholders(template: &str) -> String {
    let text = template.replace("{member}", "<member>").replace("{site}", "<site>");
    text.replace("{have}", "<n>").replace("{need}", "<needed>").replace("{place}", "<place>")
}

fn list() -> String {
    let row = |code: &Code| {
        let rule = code.rule().map_or_default(|rule| rule.to_string());
        vec![code.name().to_owned(), rule, meaning(*code)]
    };
    table(0, &["REASON", "RULE", "MEANING"], Code::ALL.iter().map(row).collect())
}

fn nearest(word: &str) -> Vec<&'static str> {
    const NEAR: f64 = 0.8;
    let word = word.to_lowercase();
    let mut scored: Vec<(f64, &str)> = Code::ALL
        .iter()
        .map(|code| (strsim::jaro_winkler(&word, &code.name().to_lowercase()), code.name()))
        .filter(|(score, _)| *score >= NEAR)
        .collect();
    scored.sort_by(|a, b| b.0.total_cmp(&a.0));
    scored.into_iter().take(3).map(|(_, name)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn explain(reason: Option<&str>) -> Result<String, Failure> {
        ask(reason).map(|asked| asked.text())
    }

    #[test]
    fn reasons_and_rules_are_explained() {
        insta::assert_snapshot!("reason", explain(Some("lostmemberunconfirmed")).unwrap());
        insta::assert_snapshot!("rule", explain(Some("i12")).unwrap());
        insta::assert_snapshot!("list", explain(None).unwrap());
    }

    /// The commands that are named can be typed.
    #[test]
    fn the_diagnostic_commands_exist() {
        use clap::CommandFactory as _;
        for (command, _) in Code::ALL.iter().flat_map(|code| code.diagnostic_commands()) {
            let typed = command.replace("NAME", "west");
            let parsed = crate::cmd::Cli::command().try_get_matches_from(typed.split_whitespace());
            assert!(parsed.is_ok(), "{command}: {parsed:?}");
        }
    }

    #[test]
    fn a_typing_error_is_met_with_the_nearest_names() {
        insta::assert_snapshot!("typo", explain(Some("LostMemberUncomfirmed")).unwrap_err());
        insta::assert_snapshot!("nonsense", explain(Some("xyzzy")).unwrap_err());
    }
}
