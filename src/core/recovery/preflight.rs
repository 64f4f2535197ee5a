//! Whether a site could run the data of a restore (rule I30). Agents ask before they stop a member, and `quorate recover`
//! asks before it writes anything. Pure.

use smol_str::SmolStr;

use crate::backup::Needs;
use crate::federation::member::EtcdOptions;
use crate::federation::observed::{SiteObservation, Version};
use crate::reason::{Code, Reason};
use crate::restart::space::LOG;
use crate::restart::upgrade::minor;

/// What a site offers to the first member of a new etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    /// The lower one of the version of the spec, and the one that last served: a seed starts with the second, and goes on
    /// to the first.
    pub version: SmolStr,
    /// The lower one of the two quotas.
    pub quota: u64,
    /// The version whose program the seed would run.
    pub starts: SmolStr,
    /// What was found when that program ran, if it has.
    pub program: Option<Result<Version, Reason>>,
    /// Free bytes on the volume of a member, which keeps the old data in its archive; none without a member.
    pub free: Option<u64>,
}

impl Offer {
    /// The offer of a site whose seed would start with these options, under a spec that has the `wanted` ones.
    pub fn new(starts: &EtcdOptions, wanted: &EtcdOptions, site: &SiteObservation) -> Self {
        let older = if minor(&starts.version) < minor(&wanted.version) { starts } else { wanted };
        let installed = site.installed.as_ref().filter(|installed| installed.version == starts.version);
        Self {
            version: older.version.clone(),
            starts: starts.version.clone(),
            quota: starts.quota_bytes.min(wanted.quota_bytes),
            // An old supervisor is replaced together with its member.
            program: installed
                .map(|installed| installed.found.clone())
                .filter(|found| !found.as_ref().is_err_and(|reason| reason.code == Code::SupervisorOutdated)),
            free: site.members.iter().filter_map(|m| Some(m.volume?.free)).min(),
        }
    }

    /// Every check: its subject, and what was found or why it fails.
    pub fn checks(
        &self,
        Needs { minor: needed, size }: Needs,
    ) -> Vec<(&'static str, Result<String, Reason>)> {
        let Self { version, quota, program, free, .. } = self;
        let readable = match needed.filter(|needed| *needed > minor(version)) {
            Some(needed) => Err(Reason::new(Code::BackupNewer)
                .detail(format!("the data need etcd 3.{needed}, and the spec names {version}"))),
            None => Ok(format!("etcd {version} reads the data")),
        };
        let fits = |limit: u64, need: u64, code, what: &str| {
            let found = format!("about {} MiB, {what} {} MiB", size.div_ceil(1 << 20), limit >> 20);
            if need < limit { Ok(found) } else { Err(Reason::new(code).numbers(need, limit)) }
        };
        let mut all = vec![("version", readable)];
        all.extend(program.clone().map(|found| ("program", found.map(|found| format!("{found} runs")))));
        all.push(("quota", fits(*quota, size, Code::RestoreTooLarge, "and the quota is")));
        all.extend(free.map(|free| {
            ("room", fits(free, size.saturating_add(LOG), Code::NoRoomToRestore, "and the volume has"))
        }));
        all
    }

    /// The first check that fails.
    pub fn refusal(&self, needs: Needs) -> Option<Reason> {
        self.checks(needs).into_iter().find_map(|(_, found)| found.err())
    }
}

#[test]
fn the_data_have_to_suit_the_options_of_now_and_those_of_the_spec() {
    let options = |version: &str, quota_bytes| EtcdOptions {
        version: version.into(),
        quota_bytes,
        ..crate::membership::scenario::Story::read("wish a").desired().options
    };
    let site = SiteObservation::empty(crate::id::SiteName::new("a").unwrap());
    let (low, high, needs) = (options("3.5", 100), options("3.6", 101), Needs { minor: Some(6), size: 100 });
    let refusal = |offer: &Offer, needs| offer.refusal(needs).map(|reason| reason.code);
    for offer in [Offer::new(&low, &high, &site), Offer::new(&high, &low, &site)] {
        assert_eq!(refusal(&offer, needs), Some(Code::BackupNewer));
        assert_eq!(refusal(&offer, Needs { minor: None, ..needs }), Some(Code::RestoreTooLarge));
    }
    let fit = Offer::new(&high, &high, &site);
    assert_eq!(refusal(&Offer { free: Some(LOG + 101), ..fit.clone() }, needs), None);
    assert_eq!(refusal(&Offer { free: Some(LOG + 100), ..fit.clone() }, needs), Some(Code::NoRoomToRestore));
    let missing = Offer { program: Some(Err(Code::EtcdMissing.into())), ..fit };
    assert_eq!(refusal(&missing, needs), Some(Code::EtcdMissing));
}
