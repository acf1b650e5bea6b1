//! Tests of `regions::oracle`.

use evenkeel_sim::regions::oracle::{Fate, NEVER, Oracle, Read, Replica, Value, Write};

/// Clocks are off by up to 10.
fn write(replica: usize, value: Value, at_ns: u64) -> Write {
    let wall_ns = (at_ns - 10, at_ns + 11);
    Write { replica, value, start_ns: at_ns, end_ns: at_ns + 1, wall_ns, ..Write::default() }
}

/// The values that replica 0 may end with.
fn winners(writes: &[Write], other: Fate) -> Vec<Value> {
    let is_allowed = |&value: &Value| {
        let oracle = Oracle {
            replicas: [Fate::Member, other].map(|fate| Replica { created_ns: 0, fate }).into(),
            writes: writes.to_vec(),
            reads: vec![Read { value, start_ns: 900, end_ns: 901, is_final: true, ..Read::default() }],
            watermarks: Vec::new(),
        };
        oracle.check_reads(0).is_ok()
    };
    [None, Some(1), Some(2)].into_iter().filter(is_allowed).collect()
}

#[test]
fn only_concurrent_or_uncertain_writes_leave_a_choice() {
    let after = |second: Write, fate| winners(&[write(0, Some(1), 100), second], fate);
    assert_eq!(after(write(1, Some(2), 105), Fate::Member), [Some(1), Some(2)]);
    assert_eq!(after(write(0, Some(2), 105), Fate::Member), [Some(2)]);
    assert_eq!(after(Write { replaced: Some(1), ..write(1, Some(2), 105) }, Fate::Member), [Some(2)]);
    assert_eq!(after(write(1, None, 200), Fate::Drained), [None]);
    assert_eq!(after(write(1, None, 200), Fate::Lost), [None, Some(1)]);
    assert_eq!(after(Write { end_ns: NEVER, ..write(1, None, 200) }, Fate::Member), [None, Some(1)]);
}

#[test]
fn an_expiry_never_deletes_a_later_write() {
    let lease = Write { expires_ns: Some(300), ..write(0, Some(1), 100) };
    assert_eq!(winners(&[lease.clone(), write(1, Some(2), 200)], Fate::Member), [Some(2)]);
    assert_eq!(winners(&[lease, write(1, Some(2), 400)], Fate::Member), [Some(2)]);
}
