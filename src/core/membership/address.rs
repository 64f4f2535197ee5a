//! Which voters get another peer URL, and whether it is verified (rule I16).

use crate::federation::view::View;
use crate::id::{MemberId, PeerUrl};
use crate::membership::safety::PROVEN_MS;

/// The desired changes: voter, new URL, and whether the agents of all other voters have reached the voter there for as
/// long as a step requires.
///
/// etcd's peer port reveals the cluster id, but not the member id. The member is proven by its certificate: the host in
/// it is that of the slot, and the probing agent trusts only the root of the slot's own site.
pub fn url_changes(view: &View) -> Vec<(MemberId, PeerUrl, bool)> {
    let desired = view.voters().filter_map(|m| {
        let url = m.moves_to.as_ref().filter(|url| **url != m.peer_url)?;
        Some((m.id, url.clone()))
    });
    desired
        .map(|(id, url)| {
            let mut others = view.voters().filter(|other| other.id != id);
            let proven = others.all(|other| {
                let reported = other.site().and_then(|site| view.reachable(site));
                reported.is_some_and(|o| {
                    let good = |r: &crate::federation::observed::Reached| {
                        r.member == id && r.peer_url == url && r.good_ms >= PROVEN_MS
                    };
                    o.reached.iter().any(good)
                })
            });
            (id, url, proven)
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::federation::change::Change::UpdateUrl;
    use crate::federation::observed::Reached;
    use crate::membership::plan;
    use crate::membership::scenario::Story;
    use crate::membership::step::{Decision, StepKind};
    use crate::reason::Code;

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\n";

    fn view(story: &str, reached: &[(&str, u64)]) -> View {
        let mut view = Story::read(story).view();
        let url = PeerUrl("https://main-west-0.new.test:2680".into());
        view.members[1].moves_to = Some(url.clone());
        for (site, good_ms) in reached {
            let site = view.sites.iter_mut().find(|s| s.name.as_str() == *site).unwrap();
            let reached = Reached { member: MemberId(2), peer_url: url.clone(), good_ms: *good_ms };
            Arc::make_mut(site.observation.as_mut().unwrap()).reached.push(reached);
        }
        view
    }

    fn decide(story: &str, reached: &[(&str, u64)]) -> Decision {
        let view = view(story, reached);
        let mut desired = Story::read(story).desired();
        desired.url_changes = url_changes(&view);
        plan::next(&view, &desired)
    }

    #[test]
    fn every_other_voter_must_have_reached_the_new_url_for_a_while() {
        let good = [("east", PROVEN_MS), ("north", PROVEN_MS)];
        let Decision::Step(step) = decide(THREE, &good) else { panic!("{:?}", decide(THREE, &good)) };
        assert!(matches!(step.kind, StepKind::Change(UpdateUrl { member: MemberId(2), .. })));
        for reached in [&[][..], &good[..1], &[("east", PROVEN_MS), ("north", PROVEN_MS - 1)][..]] {
            assert_eq!(decide(THREE, reached).reason().unwrap().code, Code::UpdateUnproven, "{reached:?}");
        }
        let silent = THREE.replace("member 3 north", "member 3 north unknown");
        let reason = decide(&silent, &good).reason().cloned().unwrap();
        assert_eq!((reason.code, reason.member), (Code::UpdateWhileDegraded, Some(MemberId(3))));
        // A learner's URL is not changed.
        assert_eq!(
            url_changes(&view("wish east west\nmember 2 west leader\nmember 3 east learner\n", &[])),
            []
        );
    }

    #[test]
    fn the_listed_url_is_no_change() {
        let mut view = view(THREE, &[]);
        view.members[1].moves_to = Some(view.members[1].peer_url.clone());
        assert_eq!(url_changes(&view), []);
    }
}
