//! The table of limits as a page.

use std::fmt::Write as _;

use anyhow::Result;
use quorate_verdict::limits::table;

use crate::NOTE;

pub(crate) fn page() -> Result<String> {
    let mut text = format!(
        "{NOTE}# Limits of tests and benchmarks\n\nA command fails if one of its figures is missing or beyond its limit. \
         A limit is what quorate has reached, with room\nfor the noise of a measurement. A target is what it should \
         reach; a missed target is printed and fails nothing.\nBoth are set in `e2e/limits.yaml`, and \
         [measurements](measurements.md) has the figures that were reached.\n"
    );
    for section in table()? {
        writeln!(text, "\n## {}\n", section.name)?;
        writeln!(text, "Checked by {}. Conditions: {}.\n", section.command, section.conditions)?;
        writeln!(text, "| figure | what it measures | limit | target |\n| --- | --- | --- | --- |")?;
        for limit in &section.limits {
            let target = limit.target().map_or_default(|target| target.to_string());
            writeln!(text, "| `{}` | {} | {limit} | {target} |", limit.figure, limit.what)?;
        }
    }
    Ok(text)
}
