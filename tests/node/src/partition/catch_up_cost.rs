//! The cost of catching up follows what a replica has missed, not what it stores.

use crate::harness::{SECOND, TestEngine};
use crate::partition::world::*;
use evenkeel_host::{BLOCK_BYTES, Runtime, join::at_most};
use evenkeel_model::PartitionId;
use evenkeel_partition::{Body, CoreConfig, TransferCounts};
use evenkeel_storage::{EngineConfig, RangeQuery};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const KIB: u64 = 1024;
const RECEIVER: usize = 2;

fn large_wal(_: &mut EngineConfig, core: &mut CoreConfig) {
    (core.check_interval_ns, core.piece_bytes) = (1 << 50, 128 << 10);
}

fn small_wal(engine: &mut EngineConfig, core: &mut CoreConfig) {
    large_wal(engine, core);
    (engine.wal.segment_bytes, engine.wal.wal_bytes_max) = (128 << 10, 1 << 20);
    (engine.wal.frame_bytes, engine.wal.frame_bytes_max) = (32 << 10, 64 << 10);
    engine.pages.step_bytes = 260 << 10;
}

fn key(number: u64) -> [u8; 3] {
    [12, (number >> 8) as u8, number as u8]
}

/// Groups on three cores. [`ID`] is not among them.
struct Cluster {
    world: World,
    ids: Vec<PartitionId>,
}

impl Cluster {
    fn new(partitions: u64, tail_bytes: u64, tuning: Tuning) -> Cluster {
        let mut world = World::tuned(1, tail_bytes, None, tuning);
        world.schedule.instant_disks = true;
        let ids: Vec<_> = (100..100 + partitions).map(PartitionId).collect();
        for core in 0..3 {
            ids.iter().for_each(|&id| world.create_of(id, core, descriptor(core).into()));
        }
        world.pass(3 * SECOND);
        Cluster { world, ids }
    }

    fn engine(&self, core: usize) -> TestEngine {
        self.world.engine(core).clone()
    }

    fn counts(&self, core: usize) -> TransferCounts {
        self.world.shard(core).transfer_counts()
    }

    /// Writes the keys in every partition, interleaved. A size of 0 deletes them.
    fn write(&mut self, keys: impl Iterator<Item = u64> + 'static, bytes: u64, clients: usize) {
        let shards: Vec<_> =
            (0..3).filter(|&core| self.world.is_up(core)).map(|core| self.world.shard(core)).collect();
        let leader = |&id: &PartitionId| shards.iter().find_map(|shard| shard.get_led(id)).unwrap();
        let (leaders, runtime): (Vec<_>, _) =
            (self.ids.iter().map(leader).collect(), self.world.runtime.clone());
        let writes = async move {
            let (item, runtime) = (&item(&"x".repeat(bytes as usize)), &runtime);
            let pairs = keys.flat_map(|number| leaders.iter().map(move |leader| (leader, key(number))));
            let writes = pairs.map(|(leader, key)| async move {
                while if bytes == 0 { leader.delete(&key).await } else { leader.put(&key, item).await }
                    .is_err()
                {
                    runtime.sleep(Duration::from_millis(5)).await;
                }
            });
            at_most(clients, writes).await;
        };
        self.world.run(60 * SECOND, writes).unwrap();
        self.world.pass(2 * SECOND);
    }

    /// Recycles a small WAL with writes to another partition.
    fn recycle_wal(&mut self) {
        let ids = std::mem::replace(&mut self.ids, vec![PartitionId(99)]);
        for core in 0..3 {
            if self.world.is_up(core) && self.world.shard(core).serving(self.ids[0], GENERATION).is_none() {
                self.world.create_of(self.ids[0], core, descriptor(core).into());
            }
        }
        self.world.pass(3 * SECOND);
        self.write(std::iter::repeat_n(0, 60), 20 * KIB, 1);
        self.ids = ids;
    }

    fn stop_receiver(&mut self) {
        self.world.crash(RECEIVER);
        self.world.pass(3 * SECOND);
    }

    fn restart_senders(&mut self) {
        for core in 0..2 {
            self.world.crash(core);
            self.world.start(core);
        }
        self.world.pass(3 * SECOND);
    }

    /// The virtual time that a catch-up takes over a fast link.
    fn time_catch_up(&mut self) -> Duration {
        let start_ns = self.world.runtime.now_ns();
        self.catch_up(0, Duration::ZERO);
        Duration::from_nanos(self.world.runtime.now_ns() - start_ns)
    }

    /// Restarts the receiver, waits for it and compares the data. Returns the bytes of operations and pieces sent to it.
    fn catch_up(&mut self, ns_per_byte: u64, latency: Duration) -> u64 {
        let (sent, busy_until_ns) = (Rc::new(Cell::new(0)), Cell::new(0));
        let (runtime, counter) = (self.world.runtime.clone(), sent.clone());
        self.world.network.shaper.replace(Some(Box::new(move |_, to, message| {
            let bytes = match &message.body {
                _ if to != RECEIVER => return Some(Duration::ZERO),
                Body::Piece(piece) => piece.bytes(),
                Body::Consensus { entries, .. } => {
                    entries.iter().flat_map(|entry| &entry.operations).count() as u64 * KIB
                }
                _ => 0,
            };
            counter.update(|sum| sum + bytes);
            // The extra time exceeds the network's jitter, so messages stay in order as on a real link.
            busy_until_ns.update(|until_ns| runtime.now_ns().max(until_ns) + bytes * ns_per_byte + 110_000);
            Some(latency + Duration::from_nanos(busy_until_ns.get() - runtime.now_ns()))
        })));
        self.world.start(RECEIVER);
        for id in self.ids.clone() {
            let (one, other) = (self.engine(0), self.engine(RECEIVER));
            assert!(self.world.until(60 * SECOND, |_| one.applied(id) == other.applied(id)));
            let all = || RangeQuery {
                lower: Vec::new(),
                upper: None,
                reverse: false,
                items_max: usize::MAX,
                bytes_max: usize::MAX,
            };
            let is_equal = async move {
                one.reader().range(id, all()).await.unwrap().items
                    == other.reader().range(id, all()).await.unwrap().items
            };
            assert_eq!(self.world.run(SECOND, is_equal), Some(true));
        }
        self.world.pass(SECOND / 10);
        sent.get()
    }

    fn bytes_read_back(&self) -> u64 {
        (0..2).map(|core| self.engine(core).statistics().bytes_read_back).sum()
    }

    fn file_bytes(&self) -> u64 {
        let used = self.engine(RECEIVER).pages().used();
        (used.used_blocks + used.free_blocks + used.pending_blocks + used.pinned_blocks) * BLOCK_BYTES as u64
    }
}

#[test]
fn within_the_wal_bytes_sent_and_read_follow_the_puts_missed() {
    const MISSED: u64 = 1440;
    for (partitions, clients, tail_bytes) in [(3, 64, 0), (48, 64, 0), (48, 1, 0), (48, 64, 1 << 20)] {
        let mut cluster = Cluster::new(partitions, tail_bytes, |engine, core| {
            large_wal(engine, core);
            core.read_back_bytes = 1 << 20;
        });
        cluster.write(0..480 / partitions, KIB, 16);
        cluster.stop_receiver();
        cluster.write(0..MISSED / partitions, KIB, clients);
        let read_before = cluster.bytes_read_back();
        // The link is so slow that consensus would resend what is still queued.
        let sent = cluster.catch_up(600, Duration::ZERO);
        let read = cluster.bytes_read_back() - read_before;
        println!(
            "{partitions} partitions, {clients} clients: missed {}, sent {sent}, read {read}",
            MISSED * KIB
        );
        assert_eq!((cluster.counts(RECEIVER).installed, read > 0), (0, tail_bytes == 0));
        assert!(sent <= MISSED * KIB * 3 / 2 && read <= 2 * MISSED * KIB);
    }
}

#[test]
fn the_wal_serves_a_catch_up_after_its_owners_have_flushed_and_restarted() {
    let mut cluster = Cluster::new(3, 0, |engine, core| {
        small_wal(engine, core);
        (engine.wal.wal_bytes_max, engine.memtable_bytes_max) = (8 << 20, 256 << 10);
        core.read_back_bytes = 1 << 20;
    });
    cluster.write(0..400, KIB, 16);
    cluster.stop_receiver();
    cluster.write(0..300, KIB, 16);
    cluster.restart_senders();
    let sent = cluster.catch_up(0, Duration::ZERO);
    println!("missed {}, sent {sent}, read {}", 900 * KIB, cluster.bytes_read_back());
    assert_eq!(cluster.counts(RECEIVER).installed, 0);
    assert!(sent <= 1000 * KIB);
}

#[test]
fn replicas_that_wait_for_the_window_start_no_election() {
    let mut cluster = Cluster::new(32, 1 << 20, large_wal);
    cluster.stop_receiver();
    cluster.write(0..10, KIB, 16);
    let ballots = |cluster: &Cluster| {
        let shard = cluster.world.shard(0);
        Vec::from_iter(cluster.ids.iter().map(|&id| shard.serving(id, GENERATION).unwrap().ballot()))
    };
    let before = ballots(&cluster);
    cluster.catch_up(20_000, Duration::ZERO);
    assert_eq!(ballots(&cluster), before);
}

#[test]
fn a_rejected_message_of_a_new_leader_frees_the_window() {
    let mut cluster = Cluster::new(16, 1 << 20, large_wal);
    cluster.stop_receiver();
    cluster.write(0..1, KIB, 16);
    cluster.restart_senders();
    cluster.world.pass(3 * SECOND);
    cluster.write(1..3, 16 * KIB, 4);
    assert!(cluster.time_catch_up() < 3 * SECOND);
}

#[test]
fn replicas_that_never_respond_do_not_delay_the_catch_up_of_others() {
    let mut cluster = Cluster::new(4, 1 << 20, large_wal);
    let ids = std::mem::replace(&mut cluster.ids, (50..62).map(PartitionId).collect());
    for core in 0..2 {
        cluster.ids.iter().for_each(|&id| cluster.world.create_of(id, core, descriptor(core).into()));
    }
    cluster.world.pass(5 * SECOND);
    cluster.write(0..2, 16 * KIB, 4);
    cluster.world.pass(10 * SECOND);
    cluster.ids = ids;
    cluster.stop_receiver();
    cluster.write(0..2, 16 * KIB, 4);
    assert!(cluster.time_catch_up() < 3 * SECOND);
}

#[test]
fn beyond_the_wal_only_changed_items_are_sent_and_the_file_grows_by_two_partitions_at_most() {
    const PARTITIONS: u64 = 6;
    for items in [100, 1000] {
        let mut cluster = Cluster::new(PARTITIONS, 0, small_wal);
        cluster.write(0..items, KIB, 32);
        cluster.recycle_wal();
        let file_bytes = cluster.file_bytes();
        cluster.stop_receiver();
        cluster.write((0..20).map(move |at| at * items / 20 + 1).chain([5000]), KIB, 32);
        cluster.write((0..items).step_by(17).chain(40..50).chain([items - 1]), 0, 32);
        cluster.recycle_wal();
        let sent = cluster.catch_up(0, Duration::ZERO);
        let (counts, growth) = (cluster.counts(RECEIVER), cluster.file_bytes().saturating_sub(file_bytes));
        println!("{items} items: sent {sent}, file grew by {growth} from {file_bytes}");
        assert!(counts.incremental >= PARTITIONS && counts.mismatches == 0, "{counts:?}");
        assert!(sent <= 2 * PARTITIONS * 21 * KIB);
        assert!(growth <= 2 * items * 4096 / 3, "a leaf holds three items");
    }
}

#[test]
fn divergent_or_corrupt_replicas_get_full_snapshots() {
    for (case, mismatches) in [("divergent", 1), ("corrupt", 0)] {
        let mut cluster = Cluster { ids: vec![ID], ..Cluster::new(0, 0, small_wal) };
        cluster.write(0..300, KIB, 32);
        cluster.recycle_wal();
        if case == "divergent" {
            cluster.world.tamper(RECEIVER, &key(200), &item("wrong"));
        }
        cluster.stop_receiver();
        cluster.write(0..5, KIB, 1);
        cluster.recycle_wal();
        if case == "corrupt" {
            cluster.world.corrupt_leaves(RECEIVER);
        }
        assert!(cluster.catch_up(0, Duration::ZERO) >= 300 * KIB, "{case}");
        assert_eq!(cluster.counts(RECEIVER).mismatches, mismatches, "{case}");
    }
}

#[test]
fn a_snapshot_has_4_mib_in_flight_unless_its_rate_is_limited() {
    let transfer = |tuning| {
        let mut cluster = Cluster::new(1, 0, tuning);
        cluster.stop_receiver();
        // With the overwrites, a snapshot is smaller than the log.
        cluster.write((0..100).chain(0..10), 64 * KIB, 4);
        let start_ns = cluster.world.runtime.now_ns();
        cluster.catch_up(0, Duration::from_millis(20));
        let in_flight = (0..2).map(|core| cluster.counts(core).in_flight_bytes_max).max().unwrap();
        (in_flight >= 4 << 20, (cluster.world.runtime.now_ns() - start_ns) / 1_000_000_000)
    };
    assert_eq!(transfer(large_wal), (true, 0));
    assert_eq!(transfer(|_, core| core.snapshot_bytes_per_second = Rc::new(|| 1 << 20)), (false, 6));
}
