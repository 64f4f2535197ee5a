//! A federation that is deleted at one site, at all sites, and declared again.

use super::*;

fn agreed(play: &Play, name: &str) -> Condition {
    play.condition(name, ConditionType::SpecAgreed)
}

fn running(play: &Play) -> [usize; 3] {
    THREE.map(|name| play.running(name))
}

/// Every site reports the deletion, and no member runs.
fn deleted(play: &Play) -> bool {
    running(play) == [0; 3] && THREE.iter().all(|name| play.reason(name) == Some(Code::Deleted))
}

#[test]
fn a_spec_that_is_missing_stops_nothing() {
    let mut play = Play::three(&THREE);
    play.set("west").cr = None;
    play.keeps(30, |p| p.status("east").arithmetic.alive == 3);
    assert_eq!(agreed(&play, "east").reason, "SpecAbsent");
}

#[test]
fn members_stop_only_when_it_is_deleted_at_all_sites_and_resume_when_it_is_declared_again() {
    let mut play = Play::three(&THREE);
    let before = (play.listed(), play.status("east").uid);

    // East is leader and the first by name: the site that differs is named anyway.
    play.delete(&["east"]);
    play.wait(30);
    let west = agreed(&play, "west");
    assert!(west.reason == "SpecDeleted" && west.message.contains("site east"), "{west:?}");
    assert_eq!(agreed(&play, "east").reason, "DeletionWaits");
    play.delete(&["north"]);
    play.keeps(30, |p| running(p) == [1; 3]);
    assert!(agreed(&play, "east").message.contains("site west"), "{:?}", agreed(&play, "east"));

    // The last one is deleted while another site is unreachable.
    play.set("north").setup.agent_cut = true;
    play.wait(10);
    play.delete(&["west"]);
    play.keeps(30, |p| running(p) == [1; 3]);
    play.set("north").setup.agent_cut = false;
    play.until(20, deleted);
    play.keeps(30, |p| p.0.sites.iter().all(|site| !site.volumes[0].placed));

    // An agent that starts does not know why there is no spec.
    play.set("north").deleted = false;
    play.restart("north");
    play.keeps(10, |p| p.running("north") == 0);

    play.apply(&THREE, &over(&THREE));
    play.settle(3, 30);
    assert_eq!((play.listed(), play.status("west").uid), before);
    assert_eq!((play.bootstrap_limit(), play.calls().len()), (1, 4), "no step was needed");
}

#[test]
fn one_site_declares_it_again_and_starts_only_its_own_member() {
    let mut play = Play::three(&THREE);
    play.delete(&THREE);
    play.until(20, deleted);
    play.apply(&["west"], &over(&THREE));
    play.wait(20);
    assert_eq!((running(&play), play.bootstrap_limit()), ([0, 0, 1], 1));
    assert_eq!(agreed(&play, "west").reason, "SpecDeleted");
}

#[test]
fn volumes_without_any_record_are_not_overwritten() {
    let mut play = Play::three(&THREE);
    play.delete(&THREE);
    play.until(20, deleted);
    for name in THREE {
        play.set(name).store.record = None;
        play.restart(name);
    }
    play.apply(&THREE, &over(&THREE));
    let refused = |p: &Play| {
        let named = |name| p.status(name).reason.map(|reason| (reason.code, reason.site));
        THREE.into_iter().all(|name| named(name) == Some((Code::VolumesWithoutRecord, Some(site(name)))))
    };
    play.until(20, refused);
    play.keeps(120, |p| refused(p) && p.bootstrap_limit() == 1);
    let remedy = Code::VolumesWithoutRecord.remedy();
    assert!(remedy.contains("resume") && remedy.contains("restore"));
}
