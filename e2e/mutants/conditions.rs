//! Mutants that disable a condition of a safety rule. cargo-mutants only changes operators, so it has none for
//! `if record.missing { return Err(..) }`.

use std::ops::Range;

use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};
use syn::{Expr, ExprIf};

use crate::Failure;

/// The files with the safety rules, relative to the crate.
pub(crate) const FILES: [&str; 6] = [
    "ballot.rs",
    "executor/mod.rs",
    "identity.rs",
    "intent/record.rs",
    "membership/safety.rs",
    "recovery.rs",
];

/// The bytes to replace and their replacement: each `if` is made false, and true unless it binds names.
pub(crate) fn mutants(text: &str) -> Result<Vec<(Range<usize>, &'static str)>, Failure> {
    let mut found = Conditions::default();
    found.visit_file(&syn::parse_file(text)?);
    Ok(found.0)
}

#[derive(Default)]
struct Conditions(Vec<(Range<usize>, &'static str)>);

impl<'a> Visit<'a> for Conditions {
    fn visit_expr_if(&mut self, node: &'a ExprIf) {
        let place = node.cond.span().byte_range();
        if binds(&node.cond) {
            self.0.push((place.start..place.start, "false && "));
        } else {
            self.0.extend([(place.clone(), "false"), (place, "true")]);
        }
        visit::visit_expr_if(self, node);
    }
}

fn binds(condition: &Expr) -> bool {
    match condition {
        Expr::Binary(chain) => binds(&chain.left) || binds(&chain.right),
        other => matches!(other, Expr::Let(_)),
    }
}

#[test]
fn every_condition_is_disabled() -> Result<(), Failure> {
    let text = "fn é() { if a || b { if c && let Some(d) = e {} } }";
    let changed =
        |(place, new): (Range<usize>, &str)| [&text[..place.start], new, &text[place.end..]].concat();
    let expected = [
        "fn é() { if false { if c && let Some(d) = e {} } }",
        "fn é() { if true { if c && let Some(d) = e {} } }",
        "fn é() { if a || b { if false && c && let Some(d) = e {} } }",
    ];
    assert_eq!(mutants(text)?.into_iter().map(changed).collect::<Vec<_>>(), expected);
    Ok(())
}
