//! The options that last served (docs/internals/rules.md). New members and seeds start with them, and a member whose etcd
//! keeps exiting or hangs after a change goes back to them. Pure.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::member::EtcdOptions;
use crate::federation::observed::Rejected;
use crate::federation::view::{Desired, MemberView, View};
use crate::id::{Digest, MemberId};
use crate::reason::{Code, Reason};
use crate::restart::{space, upgrade};

/// A change whose first voter has not come up after this time counts as rejected.
pub const TRIAL_MS: u64 = 600_000;
/// The same once the operator has taken the change back.
const WITHDRAWN_MS: u64 = 30_000;

/// Part of a site's record while its voters have not proven the effective options.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Served {
    /// The options with which a voter was last seen alive.
    pub options: EtcdOptions,
    /// The spec with whose options a local member has exited, or has not come up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<(Digest, Rejected)>,
}

/// Options without those that belong to one member: its ports and the roots that it has read.
pub fn common(options: &EtcdOptions) -> EtcdOptions {
    EtcdOptions { peer_ports: Vec::new(), trusts: Vec::new(), ..options.clone() }
}

/// What a site keeps after this view. It goes by its own voters, and by the others if it has none. `proven`: whether a
/// local voter has run for long enough to count as working.
pub fn kept(
    view: &View,
    (spec, effective): (Digest, &EtcdOptions),
    before: Option<&Served>,
    proven: impl Fn(&MemberView) -> bool,
) -> Option<Served> {
    let local = |m: &MemberView| m.site() == Some(&view.me) && !m.external();
    let hosts = view.voters().any(|m| local(m) && !m.liveness.dead());
    let voters =
        || view.voters().filter(|m| if hosts { local(m) && !m.liveness.dead() } else { m.liveness.alive() });
    let runs = |m: &MemberView| m.options.as_ref().filter(|_| m.liveness.alive()).map(common);
    let works = |m: &MemberView| runs(m).as_ref() == Some(effective) && (!hosts || proven(m));
    let options = match voters().filter_map(runs).find(|options| options != effective) {
        Some(options) => options,
        None if view.leader.is_some() && voters().all(works) => return None,
        None => before?.options.clone(),
    };
    let holds = |(of, rejected): &(Digest, Rejected)| {
        let disproved = view.member(rejected.member).map_or_else(|| view.leader.is_some(), works);
        *of == spec && !disproved
    };
    Some(Served { options, rejected: before.and_then(|before| before.rejected.clone()).filter(holds) })
}

/// Whether no voter has exited with the effective options; no other one gets them then.
pub fn accepted(view: &View) -> Result<(), Reason> {
    let mut all = view
        .sites
        .iter()
        .filter_map(|site| Some((&site.name, view.reachable(&site.name)?.rejected.as_ref()?)));
    match all.find(|(site, rejected)| view.site_of(rejected.member) == Some(site)) {
        Some((site, rejected)) => Err(Reason::new(Code::OptionsRejected)
            .member(rejected.member)
            .site(site)
            .detail(rejected.line.clone())),
        None => Ok(()),
    }
}

/// The options for a member that starts beside running voters. A quota or a flag that none of them has yet reaches it in
/// its turn, through the restart queue and its checks.
pub fn for_new_member(view: &View, desired: &Desired, m: &MemberView) -> Option<EtcdOptions> {
    let running = || view.voters().filter(|m| m.liveness.alive()).filter_map(|m| m.options.as_ref());
    let accepted = accepted(view).is_ok();
    let wanted = &desired.options;
    let other = running().find(|own| own.flags != wanted.flags);
    let proven = accepted && running().any(|own| own.flags == wanted.flags);
    // The lowest quota raises the alarm for all.
    let quota_bytes = running().map(|own| own.quota_bytes).max()?;
    Some(EtcdOptions {
        version: upgrade::for_new_member(view, desired, m),
        quota_bytes,
        flags: other.filter(|_| !proven).unwrap_or(wanted).flags.clone(),
        ..wanted.clone()
    })
}

/// The options for a member that starts while no voter is seen, such as the seed of a recovery.
pub fn for_lone_member(served: Option<&Served>, wanted: &EtcdOptions) -> EtcdOptions {
    let Some(Served { options, .. }) = served else { return wanted.clone() };
    let (version, flags) = (options.version.clone(), options.flags.clone());
    EtcdOptions { version, flags, quota_bytes: options.quota_bytes, ..wanted.clone() }
}

/// The options for a voter that is started again with a grant. Its site has kept none if it was down when the spec changed.
pub fn for_stopped_voter(
    view: &View,
    desired: &Desired,
    served: Option<&Served>,
    member: MemberId,
) -> EtcdOptions {
    let beside =
        view.member(member).filter(|_| served.is_none()).and_then(|m| for_new_member(view, desired, m));
    beside.unwrap_or_else(|| for_lone_member(served, &desired.options))
}

/// Whether a voter that has not answered since its start has failed with the options that it `tried`. `declared` are those
/// of the local spec, which does not become effective while a single voter is down.
pub fn hangs(
    served: &EtcdOptions,
    tried: &EtcdOptions,
    declared: Option<&EtcdOptions>,
    silent_ms: u64,
) -> bool {
    let is_withdrawn = declared.is_some_and(|declared| {
        ![&served.version, &declared.version].contains(&&tried.version)
            || ![&served.flags, &declared.flags].contains(&&tried.flags)
            || ![served.quota_bytes, declared.quota_bytes].contains(&tried.quota_bytes)
    });
    common(tried) != *served && silent_ms >= if is_withdrawn { WITHDRAWN_MS } else { TRIAL_MS }
}

/// A local member whose etcd keeps exiting, or hangs.
#[derive(Debug, Clone, Copy)]
pub struct Failing<'a> {
    /// Its id.
    pub member: MemberId,
    /// The version with which it is started.
    pub version: &'a SmolStr,
    /// All of its options, unless it has been failing since before the agent started.
    pub options: Option<&'a EtcdOptions>,
}

/// What is tried next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    /// The options that last served. Those of the spec count as rejected until a member runs with them.
    Back(EtcdOptions),
    /// The options of the spec: they may be the repair, or the data may be converted already.
    Forward(EtcdOptions),
}

/// Other options for a failing member, if there are any. While both fail, they take turns.
pub fn attempt(
    view: &View,
    desired: &Desired,
    served: Option<&Served>,
    failing: Failing<'_>,
) -> Option<Attempt> {
    let other = |options: &EtcdOptions| failing.options.is_none_or(|own| common(own) != *options);
    let alive = view.voters().filter(|m| m.liveness.alive() && m.id != failing.member);
    let format = alive.filter_map(|m| m.storage).map(|storage| storage.minor).max();
    let back = served.map(|served| {
        let converted = format > Some(upgrade::minor(&served.options.version));
        let version = if converted { failing.version } else { &served.options.version };
        EtcdOptions { version: version.clone(), ..served.options.clone() }
    });
    if let Some(back) = back.filter(other) {
        return Some(Attempt::Back(back));
    }
    // A version and a quota that it was not given before have not passed their checks.
    let given = served.is_some_and(|served| served.rejected.is_some());
    let fits = view.leader.is_some() && space::quota(view, desired.options.quota_bytes).is_ok();
    let quota_bytes = if fits {
        desired.options.quota_bytes
    } else {
        for_stopped_voter(view, desired, served, failing.member).quota_bytes
    };
    let runnable = given
        && upgrade::refusal(view, desired).is_none()
        && format <= Some(upgrade::minor(&desired.options.version));
    let version = if runnable { &desired.options.version } else { failing.version };
    let forward = EtcdOptions { version: version.clone(), quota_bytes, ..desired.options.clone() };
    other(&forward).then_some(Attempt::Forward(forward))
}

#[cfg(test)]
mod tests;
