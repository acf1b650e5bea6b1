//! Which groups a shard includes in its heartbeats.

use crate::harness::{GENERATION, SECOND, TestShard, open_alone, place, small_engine};
use evenkeel_control::heartbeat::Reporter;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{PartitionId, encode_item};
use evenkeel_wire::message::GroupReport;

/// A shard that leads partitions 1 to 20.
fn shard(runtime: &TestRuntime, disk: &MemoryDisk) -> TestShard {
    let shard = open_alone(runtime, disk, small_engine(place(0), 1 << 20));
    for id in (1..=20).map(PartitionId) {
        let row = PartitionRow { id, ..PartitionRow::catalogue(Vec::new()) };
        runtime.block_on(disk, shard.create(id, &encode_item(&row.to_attributes()))).unwrap();
        // Answered once it leads.
        runtime.block_on(disk, shard.serving(id, GENERATION).unwrap().get(&[1])).unwrap();
    }
    shard
}

#[test]
fn changed_groups_are_reported_until_acknowledged_and_others_in_turn() {
    let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
    let shard = shard(&runtime, &disk);
    let (news, mut reporter, mut now_ns) = (shard.watch_led(), Reporter::new(place(0), 1), 0);
    let upto = std::cell::Cell::new(0);
    let mut report = |reporter: &mut Reporter| {
        now_ns += SECOND.as_nanos() as u64;
        let report = reporter.report(&shard, &news, 0, 0, now_ns);
        upto.set(report.upto);
        let ids =
            |groups: &[GroupReport]| -> Vec<u64> { groups.iter().map(|group| group.partition.0).collect() };
        (ids(&report.changed), ids(&report.led), report.load.leaders)
    };
    let none = Vec::<u64>::new;
    let but = |left_out: u64, upto: u64| (1..=upto).filter(|id| *id != left_out).collect::<Vec<_>>();
    assert_eq!(report(&mut reporter), (none(), but(0, 16), 20));
    assert_eq!(report(&mut reporter), (none(), vec![17, 18, 19, 20], 20));

    let changed = shard.serving(PartitionId(7), GENERATION).unwrap();
    runtime.block_on(&disk, changed.membership().reserve_number()).unwrap();
    assert_eq!(report(&mut reporter), (vec![7], but(7, 17), 20));
    assert_eq!(report(&mut reporter), (vec![7], vec![18, 19, 20], 20));
    reporter.on_ack(upto.get());
    assert_eq!(report(&mut reporter), (none(), but(0, 16), 20));

    runtime.block_on(&disk, shard.drop_partition(PartitionId(9), GENERATION, None)).unwrap();
    assert_eq!(report(&mut reporter), (none(), vec![17, 18, 19, 20], 19));
    assert_eq!(report(&mut reporter), (none(), but(9, 17), 19));
}
