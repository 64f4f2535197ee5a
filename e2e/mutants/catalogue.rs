//! The mutants that cargo-mutants lists and the disabled conditions, by function.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use quorate_core::id::Digest;
use serde::Deserialize;

use crate::{Failure, conditions};

/// One mutant: a piece of a function is replaced.
#[derive(Debug, Clone)]
pub(crate) struct Mutant {
    /// The replaced range, in bytes of the file.
    pub(crate) place: Range<usize>,
    pub(crate) replacement: String,
    /// A description, for output and to find the mutant again when lines have moved.
    pub(crate) what: String,
}

/// A function with all its mutants.
#[derive(Debug)]
pub(crate) struct Function {
    /// Relative to the folder of the crate: `membership/plan.rs`.
    pub(crate) file: String,
    pub(crate) name: String,
    /// From its first comment, attribute or keyword to the last brace, in bytes of the file.
    pub(crate) span: Range<usize>,
    /// Digest of its text without comments.
    pub(crate) digest: String,
    pub(crate) mutants: Vec<Mutant>,
}

#[derive(Deserialize)]
struct Listed {
    file: String,
    function: Option<ListedFunction>,
    span: Span,
    replacement: String,
    name: String,
}

#[derive(Deserialize)]
struct ListedFunction {
    function_name: String,
    span: Span,
}

#[derive(Deserialize)]
struct Span {
    start: Position,
    end: Position,
}

/// Both count from one, the column in characters.
#[derive(Deserialize)]
struct Position {
    line: usize,
    column: usize,
}

impl Span {
    fn bytes(&self, text: &str) -> Range<usize> {
        self.start.byte(text)..self.end.byte(text)
    }
}

impl Position {
    fn byte(&self, text: &str) -> usize {
        let before: usize = text.split_inclusive('\n').take(self.line - 1).map(str::len).sum();
        before + text[before..].chars().take(self.column - 1).map(char::len_utf8).sum::<usize>()
    }
}

/// Reads the functions from the output of `cargo mutants --list --json`. A nested function is part of the outer one.
pub(crate) fn read(list: &str, core: &Path) -> Result<Vec<Function>, Failure> {
    let listed: Vec<Listed> = serde_json::from_str(list)?;
    let mut files: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
    for mutant in listed {
        let file = mutant.file.strip_prefix("src/core/").ok_or("not of the core")?.to_owned();
        files.entry(file).or_default().push(mutant);
    }
    let mut functions = Vec::new();
    for (file, listed) in files {
        let text = std::fs::read_to_string(core.join(&file))?;
        functions.extend(of_file(&file, &text, listed)?);
    }
    Ok(functions)
}

fn of_file(file: &str, text: &str, mut listed: Vec<Listed>) -> Result<Vec<Function>, Failure> {
    let mut functions: Vec<Function> = Vec::new();
    listed.sort_by_key(|mutant| mutant.function.as_ref().map(|f| (f.span.start.line, f.span.start.column)));
    for mutant in listed {
        let Some(function) = &mutant.function else {
            return Err(
                format!("{}: a constant cannot be tried; write the number itself", mutant.name).into()
            );
        };
        let (span, place) = (function.span.bytes(text), mutant.span.bytes(text));
        if functions.last().is_none_or(|last| span.start >= last.span.end) {
            functions.push(Function {
                file: file.to_owned(),
                name: function.function_name.clone(),
                digest: Digest::of(code(&text[span.clone()]).as_bytes()).short(),
                span,
                mutants: Vec::new(),
            });
        }
        let what = described(text, &place, &mutant.replacement);
        let last = functions.last_mut().ok_or("no function")?;
        last.mutants.push(Mutant { place, replacement: mutant.replacement, what });
    }
    if conditions::FILES.contains(&file) {
        for (place, replacement) in conditions::mutants(text)? {
            // Conditions in tests are in none of the functions.
            if let Some(function) = functions.iter_mut().find(|function| function.span.contains(&place.start))
            {
                let what = described(text, &place, replacement);
                function.mutants.push(Mutant { place, replacement: replacement.to_owned(), what });
            }
        }
    }
    Ok(functions)
}

/// The lines that are not comments.
fn code(text: &str) -> String {
    text.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

/// `<= for < at 10 in: if alive < quorum {`; longer replaced texts are left out.
fn described(text: &str, place: &Range<usize>, replacement: &str) -> String {
    let start = text[..place.start].rfind('\n').map_or(0, |at| at + 1);
    let end = text[place.start..].find('\n').map_or(text.len(), |at| place.start + at);
    let column = text[start..place.start].trim_start().chars().count() + 1;
    let (line, old) = (text[start..end].trim(), &text[place.clone()]);
    if old.is_empty() {
        format!("{replacement}at {column} in: {line}")
    } else if old.contains('\n') || old.len() > 30 {
        format!("{} for all from: {line}", shown(replacement))
    } else {
        format!("{} for {old} at {column} in: {line}", shown(replacement))
    }
}

fn shown(replacement: &str) -> &str {
    if replacement.is_empty() { "nothing" } else { replacement }
}
