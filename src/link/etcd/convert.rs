//! Converts the answers of etcd to the types of `quorate-core`.

use super::client;
use quorate_core::federation::observed::{Alarm, AlarmKind, ListedMember, MemberList, Status, Version};
use quorate_core::id::{ClusterId, Index, MemberId, PeerUrl, Revision, Term};

/// A member list.
pub fn members<'a>(members: impl IntoIterator<Item = &'a client::Member>) -> MemberList {
    MemberList::new(
        members
            .into_iter()
            .map(|m| ListedMember {
                id: MemberId(m.id),
                name: m.name.as_str().into(),
                peer_url: PeerUrl(m.peer_urls.join(",").into()),
                learner: m.is_learner,
            })
            .collect(),
    )
}

/// An alarm in etcd's text form: `memberID:1 alarm:NOSPACE`, without the id if it is 0.
fn alarm(text: &str) -> Option<Alarm> {
    let value = |name: &str| text.split_whitespace().find_map(|word| word.strip_prefix(name));
    let kind = if value("alarm:")? == "CORRUPT" { AlarmKind::Corrupt } else { AlarmKind::NoSpace };
    let member = value("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0);
    Some(Alarm { member: MemberId(member), kind })
}

/// A status, with the member's own list if it was read, and whether the member is ready.
pub fn status(status: &client::Status, list: Option<&client::MemberList>, ready: bool) -> Status {
    let alarms: Vec<Alarm> = status.errors.iter().filter_map(|text| alarm(text)).collect();
    Status {
        cluster: ClusterId(status.header.cluster_id),
        member: MemberId(status.header.member_id),
        leader: (status.leader != 0).then_some(MemberId(status.leader)),
        term: Term(status.header.raft_term),
        index: Index(status.raft_index),
        applied: Index(status.applied_index),
        revision: Revision(status.header.revision),
        db_size: u64::try_from(status.db_size).unwrap_or(0),
        db_in_use: u64::try_from(status.db_in_use).ok(),
        version: version(&status.version),
        storage: (!status.storage_version.is_empty()).then(|| version(&status.storage_version)),
        learner: status.is_learner,
        alarm: !alarms.is_empty(),
        faulty: alarms.len() < status.errors.len(),
        alarms,
        list: list.map(|list| members(&list.members).digest()),
        ready,
        downgrading: status.downgrade_to.is_some(),
    }
}

/// `3.6.16` in numbers.
pub fn version(text: &str) -> Version {
    let mut numbers = text.split(['.', '-', '+']).map(|part| part.parse().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    Version { major: next(), minor: next(), patch: next() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_problems_are_read() {
        assert_eq!(version("3.6.16"), Version { major: 3, minor: 6, patch: 16 });
        assert_eq!(version("3.7.0-rc.1").minor, 7);
        let mut status = client::Status {
            header: client::Header::default(),
            version: "3.6.16".to_owned(),
            db_size: 1,
            db_in_use: 1,
            db_quota: 0,
            leader: 0,
            raft_index: 0,
            applied_index: 0,
            errors: vec!["memberID:1 alarm:NOSPACE ".to_owned()],
            is_learner: false,
            storage_version: String::new(),
            downgrade_to: None,
        };
        let found = super::status(&status, None, true);
        assert!(found.alarm && !found.faulty && found.leader.is_none());
        assert_eq!(found.alarms, [Alarm { member: MemberId(1), kind: AlarmKind::NoSpace }]);
        let no_member = Alarm { member: MemberId(0), kind: AlarmKind::Corrupt };
        assert_eq!(alarm("alarm:CORRUPT "), Some(no_member));
        assert_eq!(alarm("memberID:12  alarm:CORRUPT"), Some(Alarm { member: MemberId(12), ..no_member }));
        status.errors = vec!["etcdserver: no leader".to_owned()];
        let found = super::status(&status, None, true);
        assert!(!found.alarm && found.faulty);
    }
}
