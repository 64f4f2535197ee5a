//! Mutants that disable a condition of a safety rule. cargo-mutants only changes operators, so it has none for
//! `if record.missing { return Err(..) }`.

use std::ops::Range;

use syn::spanned::Spanned as _;
use syn::visit::{self, Visit};
use syn::{Arm, Expr, ExprIf, ExprMethodCall};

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

/// The bytes to replace and their replacement: each `if` is made false, and true unless it binds names; a
/// `match` arm that refuses permits instead, and a `filter` keeps everything.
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

    fn visit_arm(&mut self, node: &'a Arm) {
        self.0.extend(refusal(&node.body).map(|call| (call.span().byte_range(), "Ok(())")));
        visit::visit_arm(self, node);
    }

    fn visit_expr_method_call(&mut self, node: &'a ExprMethodCall) {
        if node.method == "filter" {
            self.0.push((node.args.span().byte_range(), "|_| true"));
        }
        visit::visit_expr_method_call(self, node);
    }
}

/// The `Err(..)` or `refused(..)` that an expression ends with.
fn refusal(body: &Expr) -> Option<&Expr> {
    match body {
        Expr::Return(value) => refusal(value.expr.as_ref()?),
        Expr::Block(block) => match block.block.stmts.last()? {
            syn::Stmt::Expr(last, _) => refusal(last),
            _ => None,
        },
        Expr::Call(call) => {
            let named = |name: &str| matches!(&*call.func, Expr::Path(path) if path.path.is_ident(name));
            (named("Err") || named("refused")).then_some(body)
        }
        _ => None,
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
    let cases: [(&str, &[&str]); 4] = [
        ("if é || b {}", &["if false {}", "if true {}"]),
        ("if c && let Some(d) = e {}", &["if false && c && let Some(d) = e {}"]),
        ("match a { A => { return Err(e); } B => f() }", &["match a { A => { return Ok(()); } B => f() }"]),
        ("role.filter(same)", &["role.filter(|_| true)"]),
    ];
    for (body, expected) in cases {
        let text = format!("fn f() {{ {body} }}");
        let changed = |(at, new): (Range<usize>, &str)| {
            [&text[9..at.start], new, &text[at.end..text.len() - 2]].concat()
        };
        assert_eq!(mutants(&text)?.into_iter().map(changed).collect::<Vec<_>>(), expected);
    }
    Ok(())
}
