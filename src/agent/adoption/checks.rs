//! What prevents the adoption of an external etcd. Pure.

use quorate_api::config::SiteConfig;
use quorate_api::manifest::Manifest;
use quorate_core::adopt::{self, ExternalEtcd};
use quorate_core::federation::flags;
use quorate_core::federation::observed::{MemberList, Status};
use quorate_core::federation::spec::AdoptSpec;
use quorate_core::federation::view::MAX_LAG;
use quorate_core::id::{ClusterId, FederationKey, MemberId, SiteName};
use quorate_core::reason::{Code, Reason};
use quorate_link::etcd::client;
use quorate_link::etcd::convert::{self, version};
use serde::Serialize;

use super::facts::{ExaminedEtcd, ExaminedMember, Facts, PeerAnswer, is_small};
use super::settings;

/// The oldest patch of each minor whose membership changes are known to be sound (docs/internals/etcd.md).
const OLDEST: [(u16, u16, u16); 3] = [(3, 5, 30), (3, 6, 11), (3, 7, 0)];

/// How a check ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Passed.
    Ok,
    /// Only the operator can check it.
    Warn,
    /// It has to be corrected first.
    Missing,
}

/// One check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The subject of the check.
    pub what: &'static str,
    /// How it ended.
    pub verdict: Verdict,
    /// What was found.
    pub found: String,
    /// What the operator has to do; empty if nothing.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub remedy: String,
}

/// A member, for the report.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Its id, hexadecimal.
    pub id: String,
    /// Its name; empty if it was never started.
    pub name: String,
    /// Its peer URLs, separated by commas.
    pub peer_url: String,
    /// The client URL at which it responds.
    pub endpoint: Option<String>,
    /// Its version of etcd.
    pub version: Option<String>,
    /// Whether it is the raft leader.
    pub leader: bool,
    /// Whether it is a learner.
    pub learner: bool,
}

pub(super) fn ok(what: &'static str, found: impl Into<String>) -> Check {
    Check { what, verdict: Verdict::Ok, found: found.into(), remedy: String::new() }
}

pub(super) fn warn(what: &'static str, found: impl Into<String>, remedy: impl Into<String>) -> Check {
    Check { what, verdict: Verdict::Warn, found: found.into(), remedy: remedy.into() }
}

pub(super) fn missing(what: &'static str, found: impl Into<String>, remedy: impl Into<String>) -> Check {
    Check { what, verdict: Verdict::Missing, found: found.into(), remedy: remedy.into() }
}

/// Either what is missing, or that nothing is.
fn all_of(what: &'static str, good: impl Into<String>, found: Vec<String>, remedy: &str) -> Vec<Check> {
    if found.is_empty() {
        return vec![ok(what, good)];
    }
    found.into_iter().map(|found| missing(what, found, remedy)).collect()
}

/// All checks, in the order in which faults are corrected.
pub fn checks(facts: &Facts, key: &FederationKey, site: &SiteName, ca_key: bool) -> Vec<Check> {
    let remedy = "check the URL, --cacert, --cert and --key";
    let silent = facts.silent.iter().map(|(url, error)| format!("{url}: {error}")).collect();
    let mut all = all_of("endpoints", "all that --endpoints names answer", silent, remedy);
    let Some(seen) = &facts.seen else { return all };
    all.extend(cluster(seen, key, site));
    all.extend(health(seen));
    all.extend(versions(seen));
    all.extend(data(seen));
    all.extend(authentication(seen));
    all.extend(kept(seen));
    all.extend(peers(facts, ca_key));
    all.extend(reach(facts));
    if let Some(error) = &facts.no_binary {
        all.push(missing("etcd here", error, "install it in etcdDir of every site"));
    }
    if !ca_key {
        let found = "--peer-ca-key is not given: certificates for the peer side are signed by hand";
        all.push(warn(
            "certificates",
            found,
            "give --peer-ca-key, or sign the requests in <stateDir>/adopt of this site as docs/operate/adopt.md says",
        ));
    }
    let found = "quorate cannot fence other software that changes the members of this etcd";
    all.push(warn(
        "others",
        found,
        "before --yes, stop its operator, its scripts and everything that re-creates its members",
    ));
    all
}

/// The same checks that the agent makes before the adoption.
fn cluster(seen: &ExaminedEtcd, key: &FederationKey, site: &SiteName) -> Vec<Check> {
    let statuses = seen.members.iter().filter_map(|m| m.status.as_ref());
    let statuses: Vec<Status> = statuses.map(|s| convert::status(s, None, true)).collect();
    let list = list(seen);
    let adopt = AdoptSpec {
        cluster: site.clone(),
        cluster_id: ClusterId(seen.cluster),
        endpoints: Vec::new(),
        peer_ca: String::new(),
        mode: None,
    };
    let external = ExternalEtcd { statuses: &statuses, list: seen.stale.is_none().then_some(&list) };
    let found = adopt::obstacles(&adopt, &key.name, external);
    if found.is_empty() {
        // Each of the list has answered.
        return vec![ok("members", format!("{} of cluster {:x}", statuses.len(), seen.cluster))];
    }
    let check = |reason: &Reason| {
        let absent = seen.members.iter().find(|member| {
            reason.code == Code::AdoptEndpointMissing && reason.member == Some(MemberId(member.listed.id))
        });
        absent.map_or_else(|| missing("members", reason.to_string(), reason.code.remedy()), silent)
    };
    found.iter().map(check).collect()
}

/// A listed member that did not respond. It still counts for the quorum of the etcd.
fn silent(member: &ExaminedMember) -> Check {
    let client::Member { id, name, peer_urls, client_urls, .. } = &member.listed;
    // A member publishes its name at its first start.
    if name.is_empty() {
        let found = format!("member {id:x} at {} was added and never started", peer_urls.join(", "));
        return missing("members", found, format!("start it, or remove it: etcdctl member remove {id:x}"));
    }
    let found = format!("member {id:x} ({name}) does not respond at {}", client_urls.join(", "));
    let remedy = "start it, or name a client URL that leads to it in --endpoints; if its host is permanently lost: etcdctl member remove";
    missing("members", found, format!("{remedy} {id:x}"))
}

fn health(seen: &ExaminedEtcd) -> Vec<Check> {
    let mut found = Vec::new();
    let statuses = || seen.members.iter().filter_map(|m| Some((m.listed.id, m.status.as_ref()?)));
    let leader = statuses().map(|(_, s)| (s.leader, s.header.raft_term)).max_by_key(|(_, term)| *term);
    let commit = statuses().map(|(_, s)| s.raft_index).max().unwrap_or_default();
    for (id, status) in statuses() {
        if status.leader == 0 {
            found.push(format!("member {id:x} has no leader"));
        } else if Some((status.leader, status.header.raft_term)) != leader {
            found.push(format!("member {id:x} follows another leader"));
        }
        if commit.saturating_sub(status.applied_index) > MAX_LAG {
            found.push(format!("member {id:x} is {} entries behind", commit - status.applied_index));
        }
        let errors = status.errors.iter().filter(|error| !error.contains("alarm:"));
        found.extend(errors.map(|error| format!("member {id:x} reports {error}")));
        if status.downgrade_to.is_some() {
            found.push(format!("member {id:x} is in a downgrade"));
        }
    }
    let whole = seen.members.iter().all(|m| m.status.is_some());
    let good = if whole {
        "one leader, all members up to date"
    } else {
        "one leader, and the members that answer are up to date"
    };
    let mut all = all_of("health", good, found, "repair the etcd first");
    let alarms = seen.alarms.iter().map(|alarm| format!("{} of member {}", alarm.kind.name(), alarm.member));
    all.extend(all_of(
        "alarms",
        "none",
        alarms.collect(),
        "end the alarm first; docs/runbooks/alarm.md says how",
    ));
    all
}

fn versions(seen: &ExaminedEtcd) -> Vec<Check> {
    let all =
        || seen.members.iter().filter_map(|m| Some((m.listed.id, version(&m.status.as_ref()?.version))));
    let mut found = Vec::new();
    let first = all().next().map(|(_, v)| (v.major, v.minor));
    for (id, v) in all() {
        if Some((v.major, v.minor)) != first {
            found.push(format!("member {id:x} runs {v}, others another minor"));
        }
        let oldest = OLDEST.into_iter().find(|(major, minor, _)| (*major, *minor) == (v.major, v.minor));
        match oldest {
            Some((.., patch)) if v.patch >= patch => {}
            Some((major, minor, patch)) => {
                found.push(format!("member {id:x} runs {v}; {major}.{minor}.{patch} or newer is needed"));
            }
            None => found.push(format!("member {id:x} runs {v}; only 3.5, 3.6 and 3.7 are supported")),
        }
    }
    let good = all().next().map_or_default(|(_, v)| v.to_string());
    all_of("versions", good, found, "upgrade the etcd first, all members to one version")
}

fn data(seen: &ExaminedEtcd) -> Vec<Check> {
    let voters: Vec<&ExaminedMember> = seen.members.iter().filter(|m| !m.listed.is_learner).collect();
    if voters.iter().filter_map(|m| m.status.as_ref()).any(|status| !is_small(status)) {
        return vec![ok(
            "data",
            "not compared: reading them would block writes of such a large etcd; the agents compare one member at a time",
        )];
    }
    let hashes: Vec<(u32, i64)> = voters.iter().filter_map(|m| m.hash).collect();
    let mut found = Vec::new();
    if hashes
        .iter()
        .any(|(hash, compacted)| hashes.iter().any(|(other, same)| same == compacted && other != hash))
    {
        found.push("HashKV differs between members at one revision".to_owned());
    }
    let remedy =
        "replace the member whose data differ first; docs/runbooks/divergent-data.md says how to find it";
    let whole = hashes.len() == voters.len()
        && hashes.iter().all(|(_, compacted)| Some(*compacted) == hashes.first().map(|h| h.1));
    let mut all = if whole || !found.is_empty() {
        all_of("data", "equal on all members", found, remedy)
    } else {
        Vec::new()
    };
    if !whole {
        let found = "not all members could be compared at one revision";
        all.push(warn("data", found, "try again; each agent compares before each step anyway"));
    }
    all
}

fn authentication(seen: &ExaminedEtcd) -> Vec<Check> {
    vec![match seen.auth {
        Some((false, _)) => ok("authentication", "off"),
        Some((true, true)) => ok("authentication", "on, and the user of --cert has the role root"),
        Some((true, false)) => missing(
            "authentication",
            "on, but the user of --cert does not have the role root",
            "etcdctl user grant-role USER root, where USER is the common name of that certificate",
        ),
        None => warn(
            "authentication",
            "unknown: the etcd did not answer",
            "it must be off, or the user of --cert must have the role root",
        ),
    }]
}

/// Members of one etcd should have the same settings; the new ones get them from the spec.
fn kept(seen: &ExaminedEtcd) -> Vec<Check> {
    const WHAT: &str = "settings";
    let lines = seen.members.iter().filter_map(|m| Some((m.listed.id, m.command_line.as_ref()?)));
    let read: Vec<_> = lines.map(|(id, line)| (id, settings::of(line))).collect();
    let Some((_, (first, lost))) = read.first() else {
        let remedy = "compare the flags of the old members with spec.etcd";
        return vec![warn(WHAT, "the members do not report their flags", remedy)];
    };
    let names = flags::of(first).join(", ");
    let mut all = vec![ok(WHAT, if names.is_empty() { "defaults" } else { &names })];
    let remedy = "spec.etcd has no such field: do without the flag before the old members are removed";
    all.extend(lost.iter().map(|flag| warn(WHAT, format!("{flag} cannot be kept"), remedy)));
    let others = read.iter().filter(|(_, (settings, _))| settings != first);
    let remedy = "choose one set of flags for all members";
    all.extend(others.map(|(id, _)| warn(WHAT, format!("member {id:x} has other flags"), remedy)));
    all
}

fn peers(facts: &Facts, ca_key: bool) -> Vec<Check> {
    let closed = |(url, answer): (&String, &PeerAnswer)| match answer {
        PeerAnswer::Closed(why) => Some(format!("{url}: {why}")),
        PeerAnswer::Open | PeerAnswer::Vouched | PeerAnswer::Silent(_) => None,
    };
    let good = if ca_key { "accept certificates of --peer-ca" } else { "have certificates of --peer-ca" };
    let found: Vec<String> = facts.peer_ports.iter().filter_map(closed).collect();
    let silent = |(url, answer): (&String, &PeerAnswer)| match answer {
        PeerAnswer::Silent(why) => Some(missing(
            "peer ports",
            format!("{url}: {why}"),
            "start that member, or open its peer port for this site",
        )),
        PeerAnswer::Open | PeerAnswer::Vouched | PeerAnswer::Closed(_) => None,
    };
    let mut all: Vec<Check> = facts.peer_ports.iter().filter_map(silent).collect();
    if all.is_empty() || !found.is_empty() {
        let remedy = "--peer-ca must be the CA of their certificates and of their --peer-trusted-ca-file";
        all.extend(all_of("peer ports", good, found, remedy));
    }
    all
}

fn reach(facts: &Facts) -> Vec<Check> {
    if let Some(error) = &facts.agent {
        let found = format!("the agent of this site did not answer ({error})");
        return vec![warn("reach", found, "start the agents, and run this again")];
    }
    let closed = facts.reach.iter().flat_map(|(url, sites)| {
        let blocked = sites.iter().filter_map(|(site, why)| Some((site, why.as_ref()?)));
        blocked.map(move |(site, why)| format!("{url} from {site}: {why}"))
    });
    let sites = facts.reach.values().next().map_or(0, std::collections::BTreeMap::len);
    all_of(
        "reach",
        format!("peer ports, from {sites} sites"),
        closed.collect(),
        "open the peer ports for every site",
    )
}

/// What cannot be tested from here.
pub fn names(wanted: &Manifest, site: &SiteConfig) -> Vec<Check> {
    let own = wanted.layout.slots.iter().find(|slot| slot.site == site.site);
    let example = own.map(|slot| format!("{}.{}", slot.name(&wanted.key.name), site.peer_domain));
    let found = match example {
        Some(example) => {
            format!(
                "the hosts of the etcd must resolve and reach {example} and the same names of the other sites"
            )
        }
        None => "the hosts of the etcd must resolve and reach the peer URLs of all sites".to_owned(),
    };
    vec![warn("way back", found, "a learner that they do not reach is removed after five minutes")]
}

/// The minor that they run.
pub fn minor(seen: &ExaminedEtcd) -> Option<String> {
    let status = seen.members.iter().find_map(|m| m.status.as_ref())?;
    let version = version(&status.version);
    Some(format!("{}.{}", version.major, version.minor))
}

/// The members, for the report.
pub fn members(seen: &ExaminedEtcd) -> Vec<Member> {
    let member = |m: &ExaminedMember| Member {
        id: format!("{:x}", m.listed.id),
        name: m.listed.name.clone(),
        peer_url: m.listed.peer_urls.join(","),
        endpoint: m.endpoint.clone(),
        version: m.status.as_ref().map(|s| s.version.clone()),
        leader: m.status.as_ref().is_some_and(|s| s.leader == m.listed.id),
        learner: m.listed.is_learner,
    };
    seen.members.iter().map(member).collect()
}

/// The list as the agents will read it.
pub(super) fn list(seen: &ExaminedEtcd) -> MemberList {
    convert::members(seen.members.iter().map(|m| &m.listed))
}
