//! No case is lost on the way: `baseline.txt` lists the cases that have to exist.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, catalog};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[Case::new("every_listed_case_exists_with_its_minors", exists).on(&[Minor::V3_6]).gate(&[Minor::V3_6])],
);

fn exists(_: Minor) -> Result<Outcome> {
    let all = catalog(crate::all());
    for line in include_str!("baseline.txt").lines().filter(|line| !line.starts_with('#')) {
        let mut columns = line.split(' ');
        let (name, minors) =
            columns.next().zip(columns.next()).with_context(|| format!("not a case: {line}"))?;
        let (_, has) =
            all.iter().find(|(known, _)| known == name).with_context(|| format!("no case {name}"))?;
        for minor in minors.split(',') {
            ensure!(has.contains(&minor.parse()?), "{name} does not run on etcd {minor}");
        }
    }
    Ok(Outcome::default())
}
