//! Tests of `watch`.

use evenkeel_sim::watch::{Promise, PromiseChecker};

#[test]
fn a_promise_covers_the_chosen_log_and_never_shrinks() {
    let watch = PromiseChecker::default();
    watch.acknowledged(3, 1, (1, 1), 9);
    watch.acknowledged(3, 1, (1, 1), 7);
    watch.promised(3, 1, (2, 2));
    watch.promised(3, 1, (1, 3));
    assert_eq!(watch.promise(3, 1), Promise { upto: 0, ballot: (2, 2) });
    watch.applied(3, 8);
    watch.applied(3, 5);
    assert_eq!(watch.promise(3, 1).upto, 8);
    assert_eq!(watch.promise(3, 2), Promise::default());
}

#[test]
fn a_number_is_used_once() {
    let watch = PromiseChecker::default();
    [(3, 4), (3, 5), (2, 4)].into_iter().for_each(|(partition, member)| watch.ordered(partition, member));
    assert_eq!(watch.wrong(), None);
    watch.ordered(3, 4);
    assert!(watch.wrong().is_some());
}

#[test]
fn children_hold_the_final_content_of_their_parent() {
    let watch = PromiseChecker::default();
    // A deposed leader had proposed an earlier split.
    assert!(!watch.held(3, 7, 3, 1));
    assert!(!watch.held(3, 9, 3, u128::MAX) && !watch.held(3, 9, 5, 1));
    assert!(watch.held(3, 9, 6, u128::MAX - 1));
    assert_eq!(watch.wrong(), None);
    assert!(watch.held(3, 9, 5, 2), "on another core the half begins with something else");
    assert!(watch.wrong().is_some());
}

#[test]
fn an_index_cursor_never_regresses() {
    let watch = PromiseChecker::default();
    watch.takes(4, 7, 0, 9);
    // A response that was late is no fault.
    watch.takes(4, 7, 0, 5);
    assert_eq!((watch.taken(4, 7), watch.taken(5, 7), watch.wrong()), (9, 0, None));
    watch.takes(4, 7, 9, 8);
    assert!(watch.wrong().is_some());
}

#[test]
fn entries_that_a_later_leader_may_replace_are_not_promised() {
    let watch = PromiseChecker::default();
    watch.acknowledged(3, 1, (1, 1), 9);
    watch.applied(3, 9);
    watch.replaces(3, 1, (1, 1), 4);
    assert_eq!(watch.promise(3, 1).upto, 9, "the same leader has the same entries");
    watch.replaces(3, 1, (2, 2), 6);
    assert_eq!(watch.promise(3, 1).upto, 6);
    watch.acknowledged(3, 1, (2, 2), 8);
    watch.replaces(3, 1, (2, 2), 6);
    assert_eq!(watch.promise(3, 1), Promise { upto: 8, ballot: (2, 2) });
}
