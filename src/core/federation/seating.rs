//! Which ordinal a desired member gets if the site already has members. A spec names zones, and a member permanently
//! keeps its address, which contains its ordinal: a voter that should be in another zone needs another ordinal than the
//! one that it replaces (docs/internals/rules.md, replace live).

use crate::id::Slot;

/// The desired slots, each with the ordinal of an existing member in its zone, else with one that its site has planned
/// there, else with a free one. Agents agree on the result once they know the list and the offers of that site.
pub fn seated(wanted: &[Slot], there: &[Slot], planned: &[Slot]) -> Vec<Slot> {
    let (mut open, mut seats) = (wanted.to_vec(), Vec::new());
    for (known, exact) in [(there, true), (there, false), (planned, true), (planned, false)] {
        open.retain(|slot| {
            let fits = |other: &Slot| {
                other == slot || (!exact && other.site == slot.site && other.zone == slot.zone)
            };
            let seat = known.iter().find(|other| fits(other) && !seats.contains(*other));
            seats.extend(seat.cloned());
            seat.is_none()
        });
    }
    // The volume of a slot that was only planned may be bound to its zone already.
    let used = [there, planned].concat();
    for slot in open {
        seats.push(Slot { ordinal: free(&slot, &used, &seats, wanted), ..slot });
    }
    seats.sort();
    seats
}

/// The ordinal of the spec, or the lowest one that is neither taken nor going to be.
fn free(slot: &Slot, there: &[Slot], seats: &[Slot], wanted: &[Slot]) -> u32 {
    let taken = |ordinal: u32| {
        let same = |other: &Slot| other.site == slot.site && other.ordinal == ordinal;
        there.iter().chain(seats).any(same) || wanted.iter().any(|other| other != slot && same(other))
    };
    let lowest = || (0..=u32::MAX).find(|ordinal| !taken(*ordinal)).unwrap_or(slot.ordinal);
    if taken(slot.ordinal) { lowest() } else { slot.ordinal }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(words: &[&str]) -> Vec<Slot> {
        let slot = |word: &&str| {
            let (site, rest) = word.split_once('/').unwrap();
            let (zone, ordinal) = rest.rsplit_once('-').unwrap();
            serde_json::from_value(
                serde_json::json!({"site": site, "zone": zone, "ordinal": ordinal.parse::<u32>().unwrap()}),
            )
            .unwrap()
        };
        words.iter().map(slot).collect()
    }

    fn seats(wanted: &[&str], there: &[&str]) -> Vec<String> {
        seated(&slots(wanted), &slots(there), &[]).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_spec_decides_where_no_member_is() {
        assert_eq!(seats(&["a/x-0", "a/y-1"], &[]), ["a/x-0", "a/y-1"]);
        assert_eq!(seats(&["a/x-0", "a/y-1"], &["b/x-0", "b/y-1"]), ["a/x-0", "a/y-1"]);
    }

    #[test]
    fn another_zone_gets_another_ordinal_and_keeps_it() {
        let wanted = ["a/x-0", "a/y-1", "a/w-2"];
        let before = ["a/x-0", "a/y-1", "a/z-2"];
        assert_eq!(seats(&wanted, &before), ["a/x-0", "a/y-1", "a/w-3"]);
        assert_eq!(seats(&wanted, &[&before[..], &["a/w-3"]].concat()), ["a/x-0", "a/y-1", "a/w-3"]);
        assert_eq!(seats(&wanted, &["a/x-0", "a/y-1", "a/w-3"]), ["a/x-0", "a/y-1", "a/w-3"]);
        // That member is lost and no longer listed: its address is free again.
        assert_eq!(seats(&wanted, &["a/x-0", "a/y-1"]), ["a/x-0", "a/y-1", "a/w-2"]);
        // And back.
        assert_eq!(seats(&before, &["a/x-0", "a/y-1", "a/w-3"]), ["a/x-0", "a/y-1", "a/z-2"]);
    }

    #[test]
    fn zones_in_another_order_move_no_member() {
        assert_eq!(
            seats(&["a/x-0", "a/z-1", "a/y-2"], &["a/x-0", "a/y-1", "a/z-2"]),
            ["a/x-0", "a/y-1", "a/z-2"]
        );
    }

    #[test]
    fn two_of_one_zone_are_distinguished() {
        let wanted = ["a/x-0", "a/x-1"];
        assert_eq!(seats(&wanted, &["a/x-1"]), ["a/x-0", "a/x-1"]);
        assert_eq!(seats(&["a/x-0"], &["a/x-0", "a/x-1"]), ["a/x-0"]);
        assert_eq!(seats(&["a/x-0"], &["a/x-1"]), ["a/x-1"], "the one that is there is as good");
        assert_eq!(seats(&["a/x-0", "a/y-1", "a/z-2"], &["a/x-0"]), ["a/x-0", "a/y-1", "a/z-2"]);
    }

    #[test]
    fn the_executor_follows_the_offer_of_a_site_unless_a_member_is_there() {
        let seat = |there: &[&str], planned: &[&str]| {
            seated(&slots(&["a/x-0"]), &slots(there), &slots(planned))[0].to_string()
        };
        assert_eq!(seat(&[], &["a/y-0"]), "a/x-1", "the site, after a change of the zone");
        assert_eq!(seat(&[], &["a/x-1"]), "a/x-1", "the executor, with its offer");
        assert_eq!(seat(&["a/x-1"], &["a/x-0"]), "a/x-1");
    }

    #[test]
    fn all_zones_may_change_at_once() {
        assert_eq!(seats(&["a/u-0", "a/v-1"], &["a/x-0", "a/y-1"]), ["a/u-2", "a/v-3"]);
    }
}
