//! Writes on real nodes, in virtual time.

use evenkeel_caller::mutants::SPARE_ROW_OUTLIVES_SESSION;
use evenkeel_history::{Image, Request};
use evenkeel_partition::mutants::TOKEN_NOT_BOUND;
use evenkeel_sim::scripted::progress::clones::{self, wrong_keys};
use evenkeel_sim::scripted::progress::writes::{Method, WriteScene};

const KEYS: usize = WriteScene::KEYS;

#[test]
fn each_write_takes_its_durable_rounds_and_log_entries() {
    let mut scene = WriteScene::new(1, false);
    let all = Vec::from_iter(0..3 * KEYS);
    // This caches the routes, and leaves a spare ledger row.
    (0..10).for_each(|_| _ = scene.put(Method::Transaction, &all));
    let (round, entries) = scene.put(Method::Batch, &[0]);
    assert_eq!(entries, 1);
    let [put, put_if] = [Request::Put { value: 1 }, Request::PutIf { expected: Image::Value(1), value: 2 }];
    for (method, keys, expected) in [
        (Method::Single(put), &[0][..], (1, 1)),
        (Method::Single(put_if), &[0], (1, 1)),
        (Method::Single(Request::Increment { by: 1 }), &[0], (1, 1)),
        (Method::Single(Request::Delete), &[0], (1, 1)),
        (Method::Batch, &all[..], (1, all.len() as u64)),
        (Method::Transaction, &[0, 1], (2, 2)),
        (Method::Transaction, &[0, KEYS], (3, 8)),
    ] {
        let (took, entries) = scene.put(method, keys);
        let rounds = took.div_duration_f64(round).round() as u64;
        assert_eq!((rounds, entries), expected, "{method:?} of {keys:?} takes {took:?}, and a put {round:?}");
        assert!(matches!(method, Method::Single(_)) || keys.iter().all(|key| scene.has_last_value(*key)));
    }
}

#[test]
fn no_late_copy_of_a_batch_overwrites_a_later_one() {
    let mut scene = WriteScene::new(1, true);
    let all = Vec::from_iter(0..3 * KEYS);
    for turn in 0..12 {
        scene.put(Method::Batch, &all);
        assert!(all.iter().all(|key| scene.has_last_value(*key)), "batch {turn}");
    }
}

#[test]
fn each_write_of_the_clones_of_a_snapshot_is_applied_once() {
    for (method, mutant) in [
        (clones::Method::Updates, &[TOKEN_NOT_BOUND]),
        (clones::Method::Batch, &[TOKEN_NOT_BOUND]),
        (clones::Method::Transaction, &[SPARE_ROW_OUTLIVES_SESSION]),
    ] {
        assert_eq!(wrong_keys(method, 1, &[]), [0; 0], "{method:?}");
        assert!(!wrong_keys(method, 1, mutant).is_empty(), "{method:?} with {mutant:?}");
    }
}
