use super::*;
use crate::backup::{File, FileState, Listed};
use crate::id::{FileId, MemberId, Term};

const EPOCH: Epoch = Epoch(1);
const RUN: Run = Run { member: MemberId(1), term: Term(2), starts: 1, pid: None };

/// One set, whose files end at these revisions.
fn sets(ends: &[i64]) -> Sets {
    let (mut sets, mut first) = (Sets::default(), 0);
    for (last, id) in ends.iter().zip(1..) {
        let (first, last) = (Revision(std::mem::replace(&mut first, last + 1)), Revision(*last));
        let (id, state) = (FileId(id), FileState::Whole);
        let file = File { id, seq: 0, size: 1, first, last, made_s: 0, modified_s: 0, state };
        let (set, auth) = (FileId(1), Auth::default());
        sets.add(&Listed {
            file,
            set,
            epoch: EPOCH,
            cluster: None,
            auth,
            hash: None,
            served: None,
            keys: None,
        });
    }
    sets
}

fn piece(first: i64, last: i64) -> Piece {
    Piece { epoch: EPOCH, first: Revision(first), last: Revision(last), keys: None }
}

fn with(pieces: &[Piece]) -> Tail {
    Tail { pieces: pieces.to_vec(), ..Tail::default() }
}

fn at(ms: i64) -> Stamp {
    Stamp { boot: 7, ms }
}

fn beat(revision: i64, read: Stamp) -> Beat {
    Beat { epoch: EPOCH, revision: Revision(revision), auth: None, read: Some(read) }
}

#[test]
fn pieces_count_up_to_a_gap_and_only_with_the_keys_of_the_set() {
    let other_keys = Piece { keys: Some(Digest::of(b"key")), ..piece(21, 30) };
    let tail = with(&[piece(5, 8), piece(9, 12), piece(13, 20), other_keys, piece(31, 40)]);
    assert_eq!(tail.reach(&sets(&[10])), Some((EPOCH, Revision(20))));
    assert_eq!(tail.obsolete(&sets(&[10])), [piece(5, 8)]);
    assert_eq!(tail.reach(&sets(&[10, 30])), Some((EPOCH, Revision(40))));
    assert_eq!(tail.reach(&Sets::default()), None);
}

#[test]
fn the_way_of_a_late_beat_counts_as_part_of_the_window() {
    let (sets, mut tail, mut feed) = (sets(&[10]), Tail::default(), Feed::default());
    let first = feed.beat((EPOCH, Revision(10)), None, 500);
    let receipt = tail.take(&sets, &first, at(1_000));
    assert_eq!(tail.window(&sets, 1_000).keys_ms, None, "nothing tells when that was read");
    feed.answered(RUN, &first, receipt, (500, 600));
    // The read begins 900 ms after the receipt, and its beat is on its way for a minute.
    let second = feed.beat((EPOCH, Revision(10)), Some(Auth::default()), 1_500);
    let receipt = tail.take(&sets, &second, at(62_000));
    assert_eq!(tail.window(&sets, 63_000), Window { keys_ms: Some(61_100), users_ms: Some(61_100) });
    feed.answered(RUN, &second, receipt, (1_500, 61_600));
    assert!(feed.window(61_600).keys_ms >= Some(61_600 - 1_500));
}

#[test]
fn a_read_counts_once_its_revision_is_here_and_no_longer_when_that_is_lost() {
    let mut tail = with(&[piece(11, 12)]);
    tail.take(&sets(&[10]), &beat(12, at(100)), at(200));
    tail.take(&sets(&[10]), &beat(15, at(1_100)), at(1_200));
    tail.take(&sets(&[10]), &beat(19, at(2_100)), at(2_200));
    assert_eq!(tail.window(&sets(&[10]), 3_000).keys_ms, Some(2_900));
    assert_eq!(tail.window(&sets(&[10, 16]), 3_000).keys_ms, Some(1_900));
    tail.pieces.clear();
    assert_eq!(tail.window(&sets(&[10]), 3_000).keys_ms, None);
}

#[test]
fn the_clock_of_an_earlier_start_and_other_users_prove_nothing() {
    let (sets, mut tail) = (sets(&[10]), Tail::default());
    tail.take(&sets, &beat(10, Stamp { boot: 6, ms: 100 }), at(200));
    assert_eq!(tail.window(&sets, 200), Window::default());
    let auth = Some(Auth { enabled: true, revision: 3 });
    tail.take(&sets, &Beat { auth, ..beat(10, at(300)) }, at(400));
    assert_eq!(tail.window(&sets, 400), Window { keys_ms: Some(100), users_ms: None });
    assert_eq!(tail.take(&sets, &Beat { epoch: Epoch(2), ..beat(10, at(500)) }, at(600)), None);
}

#[test]
fn a_new_run_sends_the_whole_tail_again_and_a_long_way_is_left_to_the_files() {
    let mut feed = Feed::default();
    assert_eq!(feed.piece_after(RUN, Revision(30), Revision(10)), None);
    let receipt =
        Receipt { saved: Revision(10), reach: Revision(20), window: Window::default(), stamp: at(0) };
    feed.answered(RUN, &beat(20, at(0)), Some(receipt), (0, 0));
    let after =
        |run, revision, own| feed.piece_after(run, Revision(revision), Revision(own)).map(|after| after.0);
    assert_eq!([after(RUN, 20, 10), after(RUN, 30, 10)], [None, Some(20)]);
    assert_eq!(after(Run { starts: 2, ..RUN }, 30, 10), Some(10));
    assert_eq!([after(RUN, 20_000, 20), after(RUN, 20_000, 21)], [Some(20), None]);
}
