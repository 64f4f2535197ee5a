//! Combines all mutants in one source text: each function selects its original body or one of its mutants.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::Path;

use crate::Failure;
use crate::catalogue::{Function, Mutant};

/// The woven files. Each mutant has a number, from one.
#[derive(Debug, Default)]
pub(crate) struct Woven {
    pub(crate) files: BTreeMap<String, String>,
    /// File and lines of each mutant; lines count from one.
    arms: BTreeMap<usize, (String, Range<usize>)>,
    /// Index of function and mutant for each number.
    origins: BTreeMap<usize, (usize, usize)>,
}

impl Woven {
    /// The mutants that can be tried.
    pub(crate) fn numbers(&self) -> Vec<usize> {
        self.origins.keys().copied().collect()
    }

    /// Index of the function and of its mutant.
    pub(crate) fn origin(&self, number: usize) -> (usize, usize) {
        self.origins[&number]
    }

    /// How many mutants of a function can be tried.
    pub(crate) fn number_of(&self, function: usize) -> usize {
        self.origins.values().filter(|(of, _)| *of == function).count()
    }

    /// The mutant at a line.
    pub(crate) fn at(&self, file: &str, line: usize) -> Option<usize> {
        let here = |(_, (of, lines)): &(&usize, &(String, Range<usize>))| of == file && lines.contains(&line);
        self.arms.iter().find(here).map(|(number, _)| *number)
    }
}

/// Weaves the mutants of some functions, except those in `left_out`, which do not compile. Numbers do not depend on it.
pub(crate) fn weave(
    functions: &[&Function],
    core: &Path,
    left_out: &BTreeSet<usize>,
) -> Result<Woven, Failure> {
    let mut woven = Woven::default();
    let (mut number, mut texts) = (0, BTreeMap::new());
    let mut order: Vec<usize> = (0..functions.len()).collect();
    order.sort_by_key(|i| (&functions[*i].file, functions[*i].span.start));
    for i in order {
        let function = functions[i];
        let (text, done, out) = match texts.entry(&function.file) {
            std::collections::btree_map::Entry::Occupied(entry) => entry.into_mut(),
            std::collections::btree_map::Entry::Vacant(entry) => {
                entry.insert((std::fs::read_to_string(core.join(&function.file))?, 0, String::new()))
            }
        };
        out.push_str(&text[*done..function.span.start]);
        *done = function.span.end;
        let body =
            body_of(&text[function.span.clone()]).ok_or_else(|| format!("{}: no body", function.name))?;
        let (signature, start) = (&text[function.span.start..][..body], function.span.start + body);
        let _ = writeln!(out, "{signature} {{ match crate::woven::chosen({i}) {{");
        for (index, mutant) in function.mutants.iter().enumerate() {
            number += 1;
            if left_out.contains(&number) {
                continue;
            }
            let first = out.matches('\n').count() + 1;
            arm(out, &number.to_string(), signature, &changed(text, start..function.span.end, mutant));
            woven.arms.insert(number, (function.file.clone(), first..out.matches('\n').count() + 1));
            woven.origins.insert(number, (i, index));
        }
        arm(out, "_", signature, &text[start..function.span.end]);
        out.push_str("} }");
    }
    for (file, (text, done, mut out)) in texts {
        out.push_str(&text[done..]);
        // The selection happens at run time, so neither the function nor its callers can be `const`.
        woven.files.insert(file.clone(), out.replace("const fn", "fn"));
    }
    Ok(woven)
}

/// One arm of the selection. With `-> impl Trait` each arm has another type, so the values are boxed.
fn arm(out: &mut String, number: &str, signature: &str, body: &str) {
    let _ = match signature.split_once("-> impl ") {
        None => writeln!(out, "{number} => {body}"),
        Some((_, bounds)) => {
            writeln!(out, "{number} => Box::new({body}) as Box<dyn {} + '_>,", bounds.trim())
        }
    };
}

fn changed(text: &str, body: Range<usize>, mutant: &Mutant) -> String {
    [&text[body.start..mutant.place.start], &mutant.replacement, &text[mutant.place.end..body.end]].concat()
}

/// Where the body of a function begins: at the first brace after its comments, attributes and parameters.
fn body_of(function: &str) -> Option<usize> {
    let mut at = 0;
    for line in function.split_inclusive('\n') {
        let text = line.trim_start();
        if !text.starts_with("//") && !text.starts_with('#') {
            let mut depth = 0;
            let opens_body = |letter| {
                depth += i32::from(letter == '(') - i32::from(letter == ')');
                letter == '{' && depth == 0
            };
            return function[at..].find(opens_body).map(|brace| at + brace);
        }
        at += line.len();
    }
    None
}
