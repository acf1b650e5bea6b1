//! Partitions of an engine and their items: written, read, restarted, dropped.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::{FileId, memory::TestRuntime};
use evenkeel_model::{ClusterId, Generation, NodeId, ShardId, Slot, Timestamp};
use evenkeel_storage::{
    EngineConfig, OpenError, Operation, PartitionError, Position, RangeQuery, ReadError,
    limits::MEMTABLE_ITEM_OVERHEAD_BYTES,
};
use std::rc::Rc;

#[test]
fn what_is_applied_is_read_and_survives_a_restart() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.append_next(P1, put(1, "a", b"1")).unwrap()).unwrap();
    runtime.block_on(&disk, engine.append_next(P1, put(2, "b", b"2")).unwrap()).unwrap();
    runtime.block_on(&disk, engine.append_next(P1, delete(3, "a")).unwrap()).unwrap();
    assert_eq!(items(&runtime, &disk, &engine, P1), [], "nothing is applied yet");
    engine.apply_to(P1, Slot(2));
    assert_eq!(runtime.block_on(&disk, engine.reader().get(P1, b"a")).unwrap().as_deref(), Some(&b"1"[..]));
    engine.apply_to(P1, Slot(3));
    assert_eq!(runtime.block_on(&disk, engine.reader().get(P1, b"a")).unwrap(), None);
    let expected = vec![(b"b".to_vec(), b"2".to_vec())];
    assert_eq!(items(&runtime, &disk, &engine, P1), expected);
    runtime.block_on(&disk, engine.close()).unwrap();

    let disk = disk.cut_power(|_, _, _| false);
    let runtime = TestRuntime::new(2);
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    let [partition] = &recovery.partitions[..] else { panic!("{:?}", recovery.partitions) };
    assert_eq!((partition.id, partition.generation, &partition.meta[..]), (P1, G1, &b"meta"[..]));
    assert_eq!((partition.last_slot, partition.last_timestamp), (Slot(3), Timestamp(1003)));
    assert_eq!(partition.applied, Position::default(), "the log does not say that any of it is chosen");
    assert_eq!((recovery.entries, recovery.torn_tail), (3, None));
    assert_eq!(items(&runtime, &disk, &engine, P1), []);
    engine.apply_to(P1, Slot(3));
    assert_eq!(items(&runtime, &disk, &engine, P1), expected);
    runtime.block_on(&disk, engine.append_next(P1, put(4, "c", b"3")).unwrap()).unwrap();
}

#[test]
fn operations_of_one_entry_are_applied_in_order() {
    let (runtime, disk, engine) = started_with(config());
    let key: Rc<[u8]> = Rc::from(*b"k");
    let put = |image: &[u8]| Operation::Put { key: Rc::clone(&key), image: Rc::from(image) };
    let operations = vec![put(b"1"), Operation::Delete { key: Rc::clone(&key) }, put(b"22")];
    runtime.block_on(&disk, engine.append_next(P1, entry(1, operations)).unwrap()).unwrap();
    engine.apply_to(P1, Slot(1));
    assert_eq!(items(&runtime, &disk, &engine, P1), [(b"k".to_vec(), b"22".to_vec())]);
    assert_eq!(engine.statistics().memtable_bytes, 32 + 32 + MEMTABLE_ITEM_OVERHEAD_BYTES);
}

#[test]
fn a_range_is_read_in_both_directions_and_in_pages() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=9 {
        drop(engine.append_next(P1, put(slot, &format!("k{slot}"), b"12345678")).unwrap());
    }
    engine.apply_to(P1, Slot(9));
    let keys = |lower: &str, upper: Option<&str>, reverse, items_max, bytes_max| {
        let upper = upper.map(|upper| upper.as_bytes().to_vec());
        let query = RangeQuery { lower: lower.as_bytes().to_vec(), upper, reverse, items_max, bytes_max };
        let page = runtime.block_on(&disk, engine.reader().range(P1, query)).unwrap();
        let keys: Vec<String> =
            page.items.iter().map(|(key, _)| String::from_utf8(key.to_vec()).unwrap()).collect();
        (keys.join(" "), page.more)
    };
    assert_eq!(keys("k3", Some("k6"), false, 100, 1000), ("k3 k4 k5".into(), false));
    assert_eq!(keys("k3", Some("k6"), true, 100, 1000), ("k5 k4 k3".into(), false));
    assert_eq!(keys("k3", None, false, 2, 1000), ("k3 k4".into(), true));
    assert_eq!(keys("", Some("k3"), true, 1, 1000), ("k2".into(), true));
    assert_eq!(
        keys("", None, false, 100, 11),
        ("k1 k2".into(), true),
        "the item that reaches the limit is in"
    );
    assert_eq!(keys("k8", None, false, 2, 20), ("k8 k9".into(), false), "nothing follows the last item");
    assert_eq!(keys("k6", Some("k3"), false, 100, 1000), (String::new(), false));
    let query = RangeQuery { lower: vec![], upper: None, reverse: false, items_max: 1, bytes_max: 1 };
    assert_eq!(runtime.block_on(&disk, engine.reader().range(P2, query)), Err(ReadError::Unknown { id: P2 }));
}

#[test]
fn partitions_are_created_once_and_dropped_in_their_generation() {
    let (runtime, disk, engine) = started_with(config());
    let wait = |future| runtime.block_on(&disk, future);
    let again = engine.create_partition(P1, Generation(2), b"");
    assert_eq!(runtime.block_on(&disk, again), Err(PartitionError::Exists { id: P1, generation: G1 }));
    let wrong = engine.drop_partition(P1, Generation(2));
    assert_eq!(
        runtime.block_on(&disk, wrong),
        Err(PartitionError::Unknown { id: P1, generation: Generation(2) })
    );
    drop(engine.append_next(P1, put(1, "k", b"old")).unwrap());
    engine.apply_to(P1, Slot(1));
    drop(engine.drop_partition(P1, G1));
    drop(engine.create_partition(P1, Generation(2), b"two"));
    wait(engine.append_next(P1, put(1, "new", b"new")).unwrap()).unwrap();
    engine.apply_to(P1, Slot(1));
    assert_eq!(items(&runtime, &disk, &engine, P1), [(b"new".to_vec(), b"new".to_vec())]);
    let runtime = TestRuntime::new(2);
    let disk = disk.cut_power(|_, _, _| false);
    let (engine, recovery) = open(&runtime, &disk, config()).unwrap();
    assert_eq!(recovery.partitions[0].generation, Generation(2));
    assert_eq!(recovery.partitions[0].meta, b"two");
    engine.apply_to(P1, Slot(1));
    assert_eq!(items(&runtime, &disk, &engine, P1), [(b"new".to_vec(), b"new".to_vec())]);
}

#[test]
fn files_of_another_cluster_node_or_shard_are_refused_by_name() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.close()).unwrap();
    let file = FileId::Pages;
    let opened = |config: EngineConfig| open(&TestRuntime::new(2), &disk, config).err();
    assert_eq!(
        opened(EngineConfig { cluster: ClusterId(9), ..config() }),
        Some(OpenError::WrongCluster { file, expected: ClusterId(9), found: ClusterId(0xC1) })
    );
    assert_eq!(
        opened(EngineConfig { node: NodeId(9), ..config() }),
        Some(OpenError::WrongNode { file, expected: NodeId(9), found: NodeId(3) })
    );
    assert_eq!(
        opened(EngineConfig { shard: ShardId(9), ..config() }),
        Some(OpenError::WrongShard { file, expected: ShardId(9), found: 1 })
    );
    let mut other = config();
    other.wal.segment_bytes *= 2;
    assert!(matches!(opened(other), Some(OpenError::Config { .. })));
    let mut other = config();
    other.wal.writes_in_flight_max = 3;
    assert!(matches!(opened(other), Some(OpenError::Config { .. })));
    assert_eq!(opened(config()), None);
}
