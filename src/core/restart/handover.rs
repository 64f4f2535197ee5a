//! The restart token across a planned change of leader.
//!
//! A new executor waits for the lifetime of a token, because it does not know what its predecessor has granted. One that
//! moves leadership on purpose does know, and reports that no token is out. That report holds for one change only: from
//! its own term to the next one, led by the member that it chose. After any other change the full wait stays.

use super::token::TOKEN_MS;
use crate::federation::observed::Handover;
use crate::federation::view::View;
use crate::id::{MemberId, Term};

/// What an agent remembers of planned leader changes. Nothing of it is stored.
#[derive(Debug, Default)]
pub(super) struct Handovers {
    /// The transfer that the local executor has begun, and when, local clock.
    begun: Option<(Handover, u64)>,
    /// The last one that ended with no token out.
    completed: Option<Handover>,
    /// For each local member, the last leader that this process saw it follow, and in which term.
    followed: Vec<(MemberId, MemberId, Term)>,
}

impl Handover {
    /// Whether a view shows the leadership that it was meant to begin.
    fn led_to(self, view: &View) -> bool {
        view.leader == Some(self.to) && self.term.0.checked_add(1) == Some(view.term.0)
    }
}

impl Handovers {
    /// The local executor, which knows every token of the federation, is about to move leadership.
    pub(super) fn begin(&mut self, handover: Handover, now: u64) {
        self.begun = Some((handover, now));
    }

    /// What the local observation reports.
    pub(super) const fn completed(&self) -> Option<Handover> {
        self.completed
    }

    /// Takes a fresh view. `token_out`: the last token that this agent has granted is not back.
    pub(super) fn note(&mut self, view: &View, token_out: bool, now: u64) {
        // A transfer that failed must not explain an election much later.
        self.begun = self.begun.filter(|(_, at)| now.saturating_sub(*at) < TOKEN_MS);
        if let Some((handover, _)) = self.begun.take_if(|(handover, _)| !token_out && handover.led_to(view)) {
            self.completed = Some(handover);
        }
        // A recovered etcd has other members, and counts its terms from the start.
        self.completed = self.completed.filter(|handover| view.member(handover.to).is_some());
        self.followed.retain(|(member, ..)| view.member(*member).is_some());
        for status in
            view.reachable(&view.me).into_iter().flat_map(|own| &own.members).flat_map(|m| &m.status)
        {
            if let Some(leader) = status.leader.filter(|leader| *leader != status.member) {
                self.followed.retain(|(member, ..)| *member != status.member);
                self.followed.push((status.member, leader, status.term));
            }
        }
    }

    /// Whether the predecessor of the local leader has reported that no token is out.
    ///
    /// This process must have seen its member follow that predecessor. Otherwise an earlier agent of this site may have
    /// received the same report, and granted a token since.
    pub(super) fn received(&self, view: &View) -> bool {
        self.followed.iter().any(|&(to, predecessor, term)| {
            let handover = Handover { term, to };
            let reported = view.site_of(predecessor).and_then(|site| view.reachable(site)?.handover);
            reported == Some(handover) && handover.led_to(view)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::membership::scenario::Story;
    use crate::reason::Code;
    use crate::restart::token::{TokenRequest, Tokens};

    const SITES: [&str; 3] = ["east", "west", "north"];
    const TO_WEST: Handover = Handover { term: Term(7), to: MemberId(2) };
    const NOW: u64 = 2 * TOKEN_MS;

    /// The view of the site of member `me` while member `leader` leads in a term.
    fn view(me: usize, leader: u64, term: u64) -> View {
        let mut view =
            Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\n").view();
        view.me = SITES[me - 1].parse().unwrap();
        (view.leader, view.term, view.own_leads) = (Some(MemberId(leader)), Term(term), leader == me as u64);
        let observations = view.sites.iter_mut().filter_map(|site| site.observation.as_mut());
        for status in observations.flat_map(|o| &mut Arc::make_mut(o).members).flat_map(|m| &mut m.status) {
            (status.leader, status.term) = (Some(MemberId(leader)), Term(term));
        }
        view
    }

    fn reported_by(site: &str, handover: Handover, mut view: View) -> View {
        let site = view.sites.iter_mut().find(|s| s.name.as_str() == site).unwrap();
        Arc::make_mut(site.observation.as_mut().unwrap()).handover = Some(handover);
        view
    }

    fn grant(tokens: &mut Tokens, view: &View, member: u64, now: u64) -> Result<(), Code> {
        tokens.note(view, now);
        let request = TokenRequest { member: MemberId(member), spare: false, windowed: false };
        tokens.grant(view, request, false, now).map(drop).map_err(|reason| reason.code)
    }

    /// The executor at east, which has led since a time.
    fn east(since: u64) -> Tokens {
        let mut tokens = Tokens::default();
        tokens.note(&view(1, 1, 7), since);
        tokens
    }

    /// What it reports after it has moved leadership to west and then seen a view.
    fn report(mut tokens: Tokens, after: &View, at: u64) -> Option<Handover> {
        tokens.hand_over(MemberId(2), NOW);
        tokens.note(after, at);
        tokens.handover()
    }

    #[test]
    fn a_handover_is_reported_only_once_the_transferee_leads_in_the_next_term() {
        assert_eq!(report(east(0), &view(1, 2, 8), NOW + TOKEN_MS - 1), Some(TO_WEST));
        assert_eq!(report(east(0), &view(1, 2, 8), NOW + TOKEN_MS), None, "an election, long after");
        assert_eq!(report(east(0), &view(1, 1, 7), NOW), None, "it has not happened yet");
        assert_eq!(report(east(0), &view(1, 3, 8), NOW), None, "another member has won");
        assert_eq!(report(east(0), &view(1, 2, 9), NOW), None, "there was a term in between");
        assert_eq!(report(east(NOW - TOKEN_MS + 1), &view(1, 2, 8), NOW), None, "it is not sure itself");
    }

    #[test]
    fn a_token_that_is_out_delays_the_report() {
        let mut tokens = east(0);
        assert_eq!(grant(&mut tokens, &view(1, 1, 7), 3, NOW), Ok(()));
        tokens.hand_over(MemberId(2), NOW);
        let mut after = view(1, 2, 8);
        tokens.note(&after, NOW + 1);
        assert_eq!(tokens.handover(), None);
        after.members[2].options.as_mut().unwrap().quota_bytes += 1;
        tokens.note(&after, NOW + 2);
        assert_eq!(tokens.handover(), Some(TO_WEST));
        // Not even with a view from before the transfer does it grant another one.
        assert_eq!(grant(&mut tokens, &view(1, 1, 7), 3, 10 * NOW), Err(Code::NotExecutor));
        let mut recovered = view(1, 1, 7);
        recovered.members[1].id = MemberId(4);
        assert_eq!(grant(&mut tokens, &recovered, 3, 11 * NOW), Ok(()), "the same term of another cluster");
    }

    /// The answer of the agent at west, which has seen the first view, some time after it has seen the second one.
    fn successor(before: &View, after: &View, later_ms: u64) -> Result<(), Code> {
        let mut tokens = Tokens::default();
        tokens.note(before, 0);
        tokens.note(after, NOW);
        grant(&mut tokens, after, 1, NOW + later_ms)
    }

    #[test]
    fn the_successor_waits_only_as_between_any_two_restarts() {
        let (before, after) = (view(2, 1, 7), reported_by("east", TO_WEST, view(2, 2, 8)));
        assert_eq!(successor(&before, &after, after.settle_ms - 1), Err(Code::TooSoon));
        assert_eq!(successor(&before, &after, after.settle_ms), Ok(()));
    }

    #[test]
    fn each_local_member_remembers_its_leader() {
        let (mut before, after) = (view(2, 1, 7), reported_by("east", TO_WEST, view(2, 2, 8)));
        let third = before.sites[1].observation.as_ref().unwrap().members.clone();
        Arc::make_mut(before.sites[2].observation.as_mut().unwrap()).members.extend(third);
        assert_eq!(successor(&before, &after, after.settle_ms), Ok(()));
    }

    #[test]
    fn a_successor_relies_on_the_report_for_as_long_as_a_token_is_valid() {
        let mut tokens = Tokens::default();
        tokens.note(&view(2, 1, 7), 0);
        tokens.note(&reported_by("east", TO_WEST, view(2, 2, 8)), NOW);
        assert_eq!([TOKEN_MS - 1, TOKEN_MS].map(|ms| tokens.relies_on_handover(NOW + ms)), [true, false]);
        assert!(!east(NOW).relies_on_handover(NOW));
    }

    #[test]
    fn elections_delay_only_a_restart_that_needs_a_margin() {
        let unstable = View { leader_changes: 2, ..view(1, 1, 7) };
        let request = TokenRequest { member: MemberId(2), spare: false, windowed: false };
        let refusal =
            |margin| east(0).grant_with(&unstable, request, false, margin, NOW).err().map(|why| why.code);
        assert_eq!([1, 0].map(refusal), [Some(Code::LeaderUnstable), None]);
    }

    #[test]
    fn after_any_other_change_the_full_wait_stays() {
        let (before, leads) = (view(2, 1, 7), view(2, 2, 8));
        let reported = |site, handover| reported_by(site, handover, leads.clone());
        let cases = [
            ("no report", &before, leads.clone()),
            ("by a site that did not lead", &before, reported("north", TO_WEST)),
            ("for another member", &before, reported("east", Handover { to: MemberId(3), ..TO_WEST })),
            ("for another term", &before, reported("east", Handover { term: Term(6), ..TO_WEST })),
            ("a term in between", &before, reported_by("east", TO_WEST, view(2, 2, 9))),
            ("a restarted agent", &leads, reported("east", TO_WEST)),
        ];
        for (case, before, after) in cases {
            let at = if before.own_leads { 0 } else { NOW };
            let mut tokens = Tokens::default();
            tokens.note(before, 0);
            tokens.note(&after, at);
            assert_eq!(grant(&mut tokens, &after, 1, at + TOKEN_MS - 1), Err(Code::TokenUnsure), "{case}");
            assert_eq!(grant(&mut tokens, &after, 1, at + TOKEN_MS), Ok(()), "{case}");
        }
    }

    #[test]
    fn a_successor_can_hand_over_again_but_keeps_nothing_for_a_later_term() {
        let mut tokens = Tokens::default();
        tokens.note(&view(2, 1, 7), 0);
        tokens.note(&reported_by("east", TO_WEST, view(2, 2, 8)), 1);
        tokens.hand_over(MemberId(3), 2);
        tokens.note(&view(2, 3, 9), 3);
        assert_eq!(tokens.handover(), Some(Handover { term: Term(8), to: MemberId(3) }));
        let again = reported_by("east", TO_WEST, view(2, 2, 10));
        tokens.note(&again, 4);
        assert_eq!(grant(&mut tokens, &again, 1, TOKEN_MS), Err(Code::TokenUnsure));
    }
}
