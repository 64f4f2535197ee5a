//! What the distance of a tiebreaker costs.

use super::{Finding, Severity, finding};
use crate::condition::Status;
use crate::federation::view::View;
use crate::membership::placement::WORTH_US;

/// A note for each tiebreaker that is farther from the other voters than they are from each other.
pub(super) fn distance(status: &Status, view: &View) -> Vec<Finding> {
    let sites =
        |tiebreaker: bool| view.voters().filter(move |m| m.tiebreaker == tiebreaker).filter_map(|m| m.site());
    let farthest = |from| sites(false).filter_map(|to| view.distance(from, to)).max();
    let near_us = sites(false).filter_map(farthest).max().unwrap_or(0);
    let note = |site| {
        let far_us = farthest(site).filter(|far_us| far_us.saturating_sub(near_us) >= WORTH_US)?;
        let (far, near) = (far_us.div_ceil(1_000), near_us.div_ceil(1_000));
        let timers = status.timing.as_ref().filter(|timing| timing.rtt_ms.is_some()).map(|timing| {
            format!(
                "; the election timeout of all voters follows the longest way, and is {} ms",
                timing.election_ms
            )
        });
        let message = format!(
            "the tiebreaker is {far} ms away. A write waits {near} ms for the network, {far} ms while it needs the \
             tiebreaker for a majority, and {} ms while the tiebreaker leads{}",
            2 * far,
            timers.unwrap_or_default()
        );
        let place = format!("{}/{} at site {site}", status.namespace, status.name);
        Some(finding(
            Severity::Note,
            "distance",
            &place,
            &message,
            "if that is too slow, use a nearer machine",
        ))
    };
    sites(true).filter_map(note).collect()
}
