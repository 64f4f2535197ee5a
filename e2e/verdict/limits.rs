//! The table `e2e/limits.yaml`, and the comparison of figures with it.

use std::fmt;

use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use serde_json::Value;

const TABLE: &str = include_str!("../limits.yaml");

/// The limits of one suite or benchmark.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Section {
    /// Its name.
    pub name: String,
    /// The suite that they belong to, if that has another name.
    pub suite: Option<String>,
    /// The command that checks them.
    pub command: String,
    /// Under which conditions they hold.
    pub conditions: String,
    /// The limits.
    pub limits: Vec<Limit>,
}

/// The limit of one figure.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limit {
    /// The key of the figure in the last line of the command. It ends in its unit.
    pub figure: String,
    /// What it measures.
    pub what: String,
    at_most: Option<f64>,
    at_least: Option<f64>,
    /// What the product should reach, in the form of the limit. A figure that misses only this fails nothing.
    target: Option<f64>,
    times: Option<String>,
    above: Option<String>,
}

/// The whole table.
pub fn table() -> Result<Vec<Section>> {
    parse(TABLE)
}

/// The table with this text.
pub fn parse(text: &str) -> Result<Vec<Section>> {
    let sections: Vec<Section> = serde_saphyr::from_str(text).context("e2e/limits.yaml")?;
    let unclear =
        |limit: &&Limit| limit.at_most.is_some() == limit.at_least.is_some() || !limit.number().is_finite();
    if let Some(limit) = sections.iter().flat_map(|section| &section.limits).find(unclear) {
        bail!("e2e/limits.yaml: {} needs a number in either at_most or at_least", limit.figure);
    }
    for section in &sections {
        let named = |name: &String| sections.iter().filter(|other| other.name == *name).count();
        let name = section.suite.iter().chain([&section.name]).find(|name| named(name) != 1);
        if let Some(name) = name {
            bail!("e2e/limits.yaml: there must be exactly one section with the name {name}");
        }
    }
    Ok(sections)
}

/// One section of the table.
pub fn section(name: &str) -> Result<Section> {
    let found = table()?.into_iter().find(|section| section.name == name);
    found.with_context(|| format!("e2e/limits.yaml has no section {name}"))
}

/// The sections that hold for a suite.
pub fn of_suite(suite: &str) -> Result<Vec<Section>> {
    Ok(table()?
        .into_iter()
        .filter(|section| section.suite.as_ref().unwrap_or(&section.name) == suite)
        .collect())
}

/// Checks a figure that a case judges by itself.
pub fn check(figure: &str, value: u64) -> Result<()> {
    let misses = section("cases")?.limit(figure)?.misses(&serde_json::json!({ figure: value }));
    misses.first().map_or(Ok(()), |miss| Err(anyhow::anyhow!("{miss}")))
}

impl Section {
    /// The limit of a figure.
    pub fn limit(&self, figure: &str) -> Result<&Limit> {
        let found = self.limits.iter().find(|limit| limit.figure == figure);
        found.with_context(|| format!("e2e/limits.yaml has no limit for {figure} in {}", self.name))
    }

    /// What is wrong with the figures of a run. A `partial` run need not have all of them.
    pub fn misses(&self, figures: &Value, partial: bool) -> Vec<String> {
        let expected = self.limits.iter().filter(|limit| !partial || !figures[&limit.figure].is_null());
        expected.flat_map(|limit| limit.misses(figures)).collect()
    }

    /// The figures of a run that miss their targets, each beside its target and its limit.
    pub fn missed_targets(&self, figures: &Value) -> Vec<String> {
        let measured = self.limits.iter().filter(|limit| !figures[&limit.figure].is_null());
        let missed = |limit: &Limit| {
            let misses = limit
                .target()?
                .beyond(figures, &|target| format!("the target is {target}, the limit {limit}"));
            Some(misses)
        };
        measured.filter_map(missed).flatten().collect()
    }

    /// Everything of the section on which a verdict depends: neither its texts nor its targets.
    pub fn numbers(&self) -> String {
        let limits: Vec<_> = self.limits.iter().map(|limit| format!("{} {limit}", limit.figure)).collect();
        format!("{} {}", self.suite.as_ref().unwrap_or(&self.name), limits.join(", "))
    }
}

impl Limit {
    /// The number in the table.
    pub fn number(&self) -> f64 {
        self.at_most.or(self.at_least).unwrap_or(f64::NAN)
    }

    /// The same with the number of the target, if there is one.
    pub fn target(&self) -> Option<Self> {
        let target = self.target?;
        Some(Self {
            at_most: self.at_most.and(Some(target)),
            at_least: self.at_least.and(Some(target)),
            ..self.clone()
        })
    }

    fn misses(&self, figures: &Value) -> Vec<String> {
        self.beyond(figures, &|limit| format!("must be {limit}"))
    }

    /// The values that are missing or beyond this number; `wanted` puts the number into words.
    fn beyond(&self, figures: &Value, wanted: &dyn Fn(&Self) -> String) -> Vec<String> {
        let other = |name: &Option<String>, neutral: f64| match name {
            Some(name) => figures[name].as_f64().ok_or_else(|| format!("the figure {name} is missing")),
            None => Ok(neutral),
        };
        match (other(&self.times, 1.0), other(&self.above, 0.0)) {
            (Ok(times), Ok(above)) => self.compare(
                &self.figure,
                &figures[&self.figure],
                self.number() * times + above,
                &wanted(self),
            ),
            (Err(missing), _) | (_, Err(missing)) => vec![missing],
        }
    }

    fn compare(&self, name: &str, value: &Value, bound: f64, wanted: &str) -> Vec<String> {
        if let Some(parts) = value.as_object().filter(|parts| !parts.is_empty()) {
            let part = |(key, value)| self.compare(&format!("{name}.{key}"), value, bound, wanted);
            return parts.iter().flat_map(part).collect();
        }
        let Some(found) = value.as_f64() else { return vec![format!("the figure {name} is missing")] };
        let kept = if self.at_most.is_some() { found <= bound } else { found >= bound };
        if kept { Vec::new() } else { vec![format!("{name} is {found}, and {wanted}: {}", self.what)] }
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = if self.at_most.is_some() { "at most" } else { "at least" };
        write!(f, "{side} {}", self.number())?;
        if let Some(other) = &self.times {
            return write!(f, " times `{other}`");
        }
        let units = [("_ms", " ms"), ("_us", " µs"), ("_s", " s"), ("_mib", " MiB"), ("_kib", " KiB")];
        f.write_str(units.iter().find(|(end, _)| self.figure.ends_with(end)).map_or("", |(_, unit)| unit))?;
        self.above.as_ref().map_or(Ok(()), |other| write!(f, " more than `{other}`"))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn misses(limit: &str, figures: &Value, partial: bool) -> Vec<String> {
        let text =
            format!("{{name: a, command: b, conditions: c, limits: [{{figure: gap_ms, what: d, {limit}}}]}}");
        serde_saphyr::from_str::<Section>(&text).unwrap().misses(figures, partial)
    }

    #[test]
    fn a_figure_is_held_to_its_limit() {
        for (limit, kept, missed) in [
            ("at_most: 300", 300, 301),
            ("at_least: 300", 300, 299),
            ("at_most: 1.5, times: bare", 150, 151),
            ("at_most: 4, above: bare", 104, 105),
        ] {
            assert_eq!(misses(limit, &json!({"gap_ms": kept, "bare": 100}), false), [""; 0], "{limit}");
            assert_eq!(misses(limit, &json!({"gap_ms": missed, "bare": 100}), true).len(), 1, "{limit}");
        }
    }

    #[test]
    fn a_missed_target_is_named_and_fails_nothing() {
        let text = "[{name: a, command: b, conditions: c, limits: [{figure: full_x, what: d, at_least: 7, target: 15}]}]";
        let section = parse(text).unwrap().remove(0);
        let (slow, fast) = (json!({"full_x": 8}), json!({"full_x": 15}));
        assert_eq!(
            section.missed_targets(&slow),
            ["full_x is 8, and the target is at least 15, the limit at least 7: d"]
        );
        assert!(section.misses(&slow, false).is_empty() && section.missed_targets(&fast).is_empty());
    }

    #[test]
    fn a_table_that_would_guard_nothing_is_refused() {
        let section = |head: &str, limit: &str| {
            format!("- {{{head}, command: b, conditions: c, limits: [{{figure: x, what: d, {limit}}}]}}\n")
        };
        let good = section("name: a", "at_most: 1");
        assert!(parse(&(good.clone() + &section("name: b, suite: a", "at_most: 1"))).is_ok());
        for (head, limit) in
            [("name: a", "at_most: 1"), ("name: b, suite: c", "at_most: 1"), ("name: b", "at_most: .inf")]
        {
            assert!(parse(&(good.clone() + &section(head, limit))).is_err(), "{head} {limit}");
        }
    }

    #[test]
    fn each_part_of_a_figure_counts() {
        let figures = json!({"gap_ms": {"east": 1, "north": null, "west": {"late": 301}}});
        assert_eq!(
            misses("at_most: 300", &figures, true),
            ["the figure gap_ms.north is missing", "gap_ms.west.late is 301, and must be at most 300 ms: d"]
        );
    }

    #[test]
    fn a_missing_figure_is_a_miss_unless_only_a_part_was_run() {
        for figures in [json!({}), json!({"gap_ms": null}), json!({"gap_ms": {}}), json!({"gap_ms": "1"})] {
            assert_eq!(misses("at_most: 300", &figures, false), ["the figure gap_ms is missing"]);
        }
        assert_eq!(misses("at_most: 300", &json!({}), true), [""; 0]);
        assert_eq!(
            misses("at_most: 2, times: bare", &json!({"gap_ms": 1}), true),
            ["the figure bare is missing"]
        );
    }

    #[test]
    fn a_case_cannot_check_a_figure_that_the_table_lacks() {
        assert!(check("snapshot_memory_mib", 1).is_ok());
        assert!(check("snapshot_memory_mib", 1 << 20).is_err());
        assert!(check("no_such_figure", 1).is_err());
    }
}
