//! A rollback whose lines come and go at any site at any time, to data that a seed may be unable to read or to run (rule I30).

use quorate_core::backup::Needs;
use quorate_core::federation::spec::{RestoreMode, RestoreSpec, Spec};
use quorate_core::id::Confirmed;
use quorate_core::reason::Rule;

use crate::rng::Rng;
use crate::site::Cr;
use crate::world::World;

impl World {
    pub(crate) fn roll_back(&mut self, rng: &mut Rng) {
        let record = self.leading_site().and_then(|s| self.sites[s].store.record.clone());
        let confirm =
            record.and_then(|record| Some(Confirmed { uid: record.uid?, epoch: record.epoch.next() }));
        let Some((confirm, before)) = confirm.zip(self.scenario.current.clone()) else { return };
        let restore =
            RestoreSpec { revision: Some(1), ..RestoreSpec::new(RestoreMode::Snapshot, confirm, &[]) };
        let Some(lines) = Cr::new(Spec { restore: Some(restore), ..Spec::clone(&before.spec) }, &self.key)
        else {
            return;
        };
        self.announce("Rollback");
        self.setup.needs = match rng.below(8) {
            0 => Needs { minor: Some(99), size: 0 },
            1 => Needs { minor: None, size: 1 << 50 },
            _ => Needs::default(),
        };
        let percent = [0, 0, 60, 100][usize::try_from(rng.below(4)).unwrap_or(0)];
        self.setup.keyless = (0..self.sites.len()).filter(|_| rng.chance(percent)).collect();
        self.count((!self.can_run_rollback()).then_some(Rule::I30));
        // What the operator goes back to, if a remedy asks for that.
        self.scenario.first = Some(lines.clone());
        let mut lacking: Vec<_> =
            (0..self.sites.len()).filter(|s| before.spec.has_site(&self.names[*s])).collect();
        let sites = lacking.clone();
        for _ in 0..rng.range(1, 16) {
            let s = lacking
                .first()
                .copied()
                .filter(|_| rng.chance(70))
                .unwrap_or_else(|| sites[usize::try_from(rng.below(sites.len() as u64)).unwrap_or(0)]);
            let has_lines = rng.chance(80);
            self.note(
                || format!("the lines of a rollback {}", if has_lines { "come" } else { "go" }),
                Some(s),
            );
            self.sites[s].cr = Some(if has_lines { &lines } else { &before }.clone());
            lacking.retain(|other| !has_lines || *other != s);
            self.confirm_rollback(lacking.is_empty());
            if rng.chance(10) {
                self.restart_agent(s, 1_000);
            }
            self.run_until(self.now + rng.below(2_500));
        }
        let is_meant = rng.chance(50);
        self.confirm_rollback(is_meant);
        self.apply_spec(if is_meant { lines } else { before });
        self.run_until(self.now + 30_000);
        self.setup.keyless.clear();
        // A remedy may have led the operator back to the lines.
        self.confirm_rollback(self.scenario.current.as_ref().is_some_and(|cr| cr.spec.restore.is_some()));
    }

    fn can_run_rollback(&self) -> bool {
        self.setup.needs == Needs::default() && self.setup.keyless.len() < self.sites.len()
    }

    /// Members may be stopped once every site has had the lines, and only for data that a seed can run.
    fn confirm_rollback(&mut self, everywhere: bool) {
        self.truth.rolls_back |= everywhere && self.can_run_rollback() && self.truth.conf.is_some();
        self.truth.disaster |= self.truth.rolls_back;
    }
}
