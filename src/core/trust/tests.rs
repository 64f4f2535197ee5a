use std::sync::Arc;

use super::*;
use crate::federation::view::Liveness;
use crate::id::PeerUrl;
use crate::membership::scenario::Story;

fn site(name: &str) -> SiteName {
    SiteName::new(name).unwrap()
}

/// East and west vote, and have not read the root of north, which has a learner.
fn joining() -> (View, Desired) {
    let story =
        Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north learner");
    let mut view = story.view();
    for m in &mut view.members[..2] {
        m.options.as_mut().unwrap().trusts = vec![site("east"), site("west")];
    }
    for reported in &mut view.sites {
        Arc::make_mut(reported.observation.as_mut().unwrap()).sponsoring = true;
    }
    (view, story.desired())
}

fn read_north(view: &mut View, at: usize) {
    view.members[at].options.as_mut().unwrap().trusts.push(site("north"));
}

#[test]
fn a_sponsor_is_a_site_with_a_voter_that_all_voters_trust() {
    let found = |change: fn(&mut View)| {
        let ((mut view, desired), north) = (joining(), site("north"));
        change(&mut view);
        sponsors(&view, &desired, &north).map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(found(|_| {}), "east west");
    assert_eq!(found(|view| view.members[1].liveness = Liveness::DeadDeclared), "east");
    assert_eq!(found(|view| drop(view.members[0].options.as_mut().unwrap().trusts.pop())), "east");
    assert_eq!(
        found(|view| Arc::make_mut(view.sites[0].observation.as_mut().unwrap()).sponsoring = false),
        ""
    );
    assert_eq!(
        found(|view| Arc::make_mut(view.sites[1].observation.as_mut().unwrap()).sponsoring = false),
        ""
    );
    let (view, mut desired) = joining();
    assert_eq!(sponsors(&view, &desired, &site("west")).collect::<Vec<_>>(), [&site("east")]);
    desired.adopts = Some(site("east"));
    assert_eq!(sponsors(&view, &desired, &site("north")).count(), 0);
}

#[test]
fn a_sponsor_signs_only_the_names_of_a_listed_member_and_only_while_that_is_needed() {
    let ((mut view, _), north) = (joining(), site("north"));
    let names = |m: &MemberView| (m.slot.clone().unwrap(), m.peer_url.clone());
    let ((own, own_url), (other, other_url)) = (names(&view.members[2]), names(&view.members[1]));
    let server = |slot: &crate::id::Slot, url: &PeerUrl| CertificateKind::PeerServer {
        slot: slot.clone(),
        host: url.host().into(),
    };
    for kind in
        [server(&own, &own_url), CertificateKind::PeerClient { slot: own.clone() }, CertificateKind::Probe]
    {
        assert!(signs(&view, &north, &kind), "{kind:?}");
        assert!(!signs(&view, &site("south"), &kind), "{kind:?}");
    }
    for kind in
        [server(&own, &other_url), server(&other, &own_url), CertificateKind::PeerClient { slot: other }]
    {
        assert!(!signs(&view, &north, &kind), "{kind:?}");
    }
    let mut lost = view.clone();
    lost.members[2].liveness = Liveness::DeadAttested;
    assert!(!signs(&lost, &north, &CertificateKind::Probe));
    read_north(&mut view, 0);
    assert!(signs(&view, &north, &CertificateKind::Probe) && !trusted_by_all(&view, &north));
    read_north(&mut view, 1);
    assert!(!signs(&view, &north, &CertificateKind::Probe) && trusted_by_all(&view, &north));
}

#[test]
fn applications_are_led_to_a_new_site_only_if_no_other_one_serves() {
    let led =
        |view: &View| fallbacks(view, &site("east")).into_iter().map(|slot| slot.site).collect::<Vec<_>>();
    let (mut view, _) = joining();
    view.members[2].learner = false;
    assert_eq!(led(&view), [site("west")]);
    let mut alone = view.clone();
    alone.members[1].liveness = Liveness::DeadDeclared;
    assert_eq!(led(&alone), [site("north")]);
    (0..2).for_each(|at| read_north(&mut view, at));
    assert_eq!(led(&view), [site("west"), site("north")]);
    view.members[1].tiebreaker = true;
    assert_eq!(led(&view), [site("north")]);
}

#[test]
fn a_site_is_trusted_by_all_only_by_their_own_reports() {
    let ((mut view, _), east) = (joining(), site("east"));
    view.members[0].options = None;
    assert!(trusted_by_all(&view, &east), "its own voter does not count");
    assert!(!trusted_by_all(&view, &site("west")));
    view.leader = None;
    assert!(!trusted_by_all(&view, &east));
}

#[test]
fn an_etcd_trusts_a_replaced_site_until_it_has_read_the_new_root() {
    let [own, old, new] = [1, 2, 3].map(|byte| Digest([byte; 32]));
    let roots = Roots { peers: vec![(site("east"), own), (site("north"), new)], all: vec![own, new] };
    assert_eq!((roots.of(&site("north")), roots.of(&site("south"))), (Some(new), None));
    assert_eq!(roots.sites(&[own, old]).collect::<Vec<_>>(), [&site("east")]);
    let judged = |files: &[Digest], loaded: Option<&[Digest]>| {
        let held =
            MemberRoots { files: files.into(), loaded: loaded.map(Into::into), ..MemberRoots::default() };
        (roots.delivered(&held), roots.unread(&held).count(), roots.trusts_replaced(&held))
    };
    assert_eq!(judged(&[own, old], Some(&[own, old])), (false, 0, false));
    assert_eq!(judged(&[own, new], Some(&[own, old])), (true, 1, true));
    assert_eq!(judged(&[own, old, new], Some(&[own, old])), (true, 1, false));
    assert_eq!(judged(&[own, new], Some(&[own])), (true, 1, false));
    assert_eq!(judged(&[own, new], Some(&[own, old, new])), (true, 0, false));
    assert_eq!(judged(&[own, new], None), (true, 0, false));
}
