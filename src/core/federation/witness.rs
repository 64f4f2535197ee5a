//! A linearizable read at any member proves the quorum, also while the agent beside the leader is away. Such a proof
//! serves the status, the backups and a move of the leader. It permits no membership change (rule I8).

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::federation::observed::SiteObservation;
use crate::federation::view::{Liveness, MemberView, View};
use crate::id::{ClusterId, MemberId, Term};
use crate::membership::links;
use crate::reason::{Code, Reason};

/// The leadership under which a member has served a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witness {
    /// The leader.
    pub leader: MemberId,
    /// Its term.
    pub term: Term,
}

/// The newest proof in the reports of the reachable sites.
pub(super) fn newest<'a>(
    reports: impl Iterator<Item = &'a SiteObservation>,
    cluster: Option<ClusterId>,
) -> Option<Witness> {
    let ours = reports.flat_map(SiteObservation::witnesses).filter(|status| Some(status.cluster) == cluster);
    let newest = ours.max_by_key(|status| status.term)?;
    Some(Witness { leader: newest.leader?, term: newest.term })
}

/// The view with the leader that a witness names, in which the members are alive that serve under it.
pub fn seen(view: &View) -> Cow<'_, View> {
    let Some(Witness { leader, term }) = view.witness else { return Cow::Borrowed(view) };
    let judged = |m: &MemberView| {
        let status = view.report(m).and_then(|local| local.status.as_ref());
        let follows = status.filter(|status| (status.leader, status.term) == (Some(leader), term));
        let liveness = match (m.liveness, follows) {
            (Liveness::Unknown(_) | Liveness::DeadDeclared, Some(status)) if status.ready || m.learner => {
                Liveness::Alive
            }
            (Liveness::Unknown(Code::QuorumLost), Some(_)) => Liveness::Unknown(Code::MemberStalled),
            (Liveness::Unknown(Code::QuorumLost), None) => Liveness::Unknown(Code::LearnerUnreachable),
            (other, _) => other,
        };
        // A linearizable read waits until its member has applied everything.
        MemberView { liveness, lag: liveness.alive().then_some(0), ..m.clone() }
    };
    let members = view.members.iter().map(judged).collect();
    Cow::Owned(View { leader: Some(leader), term, members, ..view.clone() })
}

/// Why nothing can be changed although etcd has a quorum; none if it has none.
pub fn unmanaged(view: &View) -> Option<Reason> {
    let Some(Witness { leader, .. }) = view.witness else {
        let missing = view.voters().find(|m| view.leader.is_some() && !m.liveness.alive())?;
        let silent = view.site(missing.site()?).filter(|site| !site.reachable());
        let reason = silent.map_or_else(
            || crate::membership::plan::missing(view, missing),
            |site| Reason::new(Code::PeerUnreachable).site(&site.name).numbers(site.age_ms.unwrap_or(0), 0),
        );
        return Some(reason.member(missing.id));
    };
    let site = view.site_of(leader);
    let cut = view.member(leader).and_then(|leader| links::partition(view, &view.me, leader));
    let code = match site.and_then(|site| view.reachable(site)) {
        Some(_) => Code::MemberUnresponsive,
        None => Code::ExecutorUnavailable,
    };
    Some(cut.unwrap_or_else(|| Reason::new(code).member(leader).maybe_site(site)))
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::membership::safety;

    /// The view of b while the agent of the leader at a is away. The member at c serves no reads.
    pub(crate) fn witnessed() -> View {
        let mut view = links::tests::view("abc", &[]);
        (view.me, view.leader, view.own_leads) = (view.sites[1].name.clone(), None, false);
        (view.witness, view.sites[0].age_ms) = (Some(Witness { leader: MemberId(1), term: Term(9) }), None);
        for (number, site) in view.sites.iter_mut().enumerate() {
            let status =
                Arc::make_mut(site.observation.as_mut().unwrap()).members[0].status.as_mut().unwrap();
            (status.leader, status.term, status.ready) = (Some(MemberId(1)), Term(9), number == 1);
            view.members[number].liveness = Liveness::Unknown(Code::QuorumLost);
        }
        view
    }

    #[test]
    fn only_the_members_that_serve_under_the_witnessed_leader_are_alive() {
        let view = witnessed();
        let seen = seen(&view);
        assert_eq!((seen.leader, seen.term), (Some(MemberId(1)), Term(9)));
        assert_eq!(seen.members.iter().map(|m| m.liveness.alive()).collect::<Vec<_>>(), [false, true, false]);
        assert_eq!(safety::i11_quorum_lost_hands_off(&view).unwrap_err().code, Code::ExecutorUnavailable);
    }

    #[test]
    fn beside_a_leader_the_missing_agent_is_named() {
        let mut view = links::tests::view("abc", &[]);
        view.members[2].liveness = Liveness::Unknown(Code::MemberUnresponsive);
        assert_eq!(unmanaged(&view).unwrap().code, Code::MemberUnresponsive);
        view.sites[2].age_ms = None;
        let text = unmanaged(&view).unwrap().to_string();
        assert_eq!(text, "PeerUnreachable: no message from the agent of site c yet");
    }
}
