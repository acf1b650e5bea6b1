//! Disks of unequal size: a leader rejects what its quorum could not take, and leaves a disk that alone is full.

use super::world::{World, descriptor, item, partition_key, place, renew, stream};
use crate::harness::{SECOND, holds_unless};
use evenkeel_host::Runtime;
use evenkeel_model::key::encode_key;
use evenkeel_model::{KeyValue, MemberKind, ReplicaDescriptor, Timestamp};
use evenkeel_partition::mutants::FULL_FOLLOWERS_IGNORED;
use evenkeel_partition::{Action, Change, CoreConfig, Preparation, PrepareOutcome, WriteClass, WriteError};
use evenkeel_storage::{EngineConfig, Limits};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

const ITEM_BYTES: usize = 64 << 10;
const ITEMS_PER_MIB: u64 = 16;
/// Page file limits in MiB.
const SMALL: u64 = 20;
const LARGE: u64 = 96;
/// The core that leads first.
const LEADER: usize = 2;
const SPARE: usize = 3;
/// Their items together exceed the reserve of a small disk.
const WRITERS: u64 = 64;

/// The result of a write; `None` if it got no response.
type Response = Option<Result<(), WriteError>>;

/// Limits the page files of cores 0 to 2.
fn limits<const A: u64, const B: u64, const C: u64>(engine: &mut EngineConfig, config: &mut CoreConfig) {
    let core = (0..=SPARE).find(|&core| place(core) == config.place).unwrap();
    engine.pages.bytes_max = [A, B, C, LARGE][core] << 20;
    engine.pages.limits = Limits::default();
    engine.memtable_bytes_max = 8 << 20;
}

fn key(number: u64) -> Vec<u8> {
    encode_key(&partition_key("full"), Some(&KeyValue::N(number.into())))
}

/// A group, and a client that writes numbered items.
struct Table {
    world: World,
    /// Incompressible. Items are too large to share a page, so they can all be alike.
    item: Vec<u8>,
    /// The items from 0 up to this number were written.
    count: u64,
}

impl Table {
    fn new<const A: u64, const B: u64, const C: u64>() -> Table {
        let mut world = World::tuned(1, 1 << 20, None, limits::<A, B, C>);
        world.schedule.instant_disks = true;
        let letter = |_| char::from(b' ' + (world.runtime.random() % 95) as u8);
        let item = item(&(0..ITEM_BYTES).map(letter).collect::<String>());
        let mut table = Table { world, item, count: 0 };
        table.lead_at(LEADER);
        table
    }

    fn lead_at(&mut self, leader: usize) {
        let leads = |world: &World| {
            (0..3).for_each(|core| _ = world.partition(core).pass_lead(descriptor(leader).member));
            world.partition(leader).serves()
        };
        assert!(self.world.until(10 * SECOND, leads), "{}", self.world.describe(leader));
    }

    /// Puts the next item, once.
    fn put(&mut self, core: usize) -> Response {
        let partition = self.world.partition(core);
        let (key, item) = (key(self.count), self.item.clone());
        let response = self.world.run(5 * SECOND, async move { partition.put(&key, &item).await });
        self.count += u64::from(matches!(response, Some(Ok(()))));
        response
    }

    fn delete(&mut self, core: usize, number: u64) -> Response {
        let partition = self.world.partition(core);
        self.world.run(5 * SECOND, async move { partition.delete(&key(number)).await })
    }

    /// Prepares to put this item, or to delete one.
    fn prepare(&mut self, transaction: u128, item: Option<Vec<u8>>) -> Result<PrepareOutcome, WriteError> {
        let partition = self.world.partition(LEADER);
        let time = Timestamp(self.world.runtime.wall_ns());
        let prepared = async move {
            let key = key(0);
            let change = Some(item.as_deref().map_or(Change::Delete, Change::Put));
            let action = Action { key: &key, change, condition: None, return_old_on_failure: false };
            let preparation = Preparation {
                transaction,
                time,
                is_alone: false,
                request: (transaction, 1),
                has_first: false,
                call: Some(1),
                actions: vec![action],
            };
            partition.transactions().prepare(&preparation).await
        };
        self.world.run(5 * SECOND, prepared).expect("it is answered")
    }

    /// Puts items until there are `mib` of them, or retries do not help. Returns the last response.
    fn fill(&mut self, core: usize, mib: u64) -> Response {
        let mut failures = 0;
        while self.count < mib * ITEMS_PER_MIB {
            match self.put(core) {
                Some(Ok(())) => failures = 0,
                // A flush may still free some space.
                Some(Err(_)) if failures < 5 => {
                    failures += 1;
                    self.world.pass(Duration::from_millis(300));
                }
                last => return last,
            }
        }
        Some(Ok(()))
    }

    /// Fills the followers, and checks that puts are rejected before anything is written.
    #[track_caller]
    fn fill_quorum(&mut self) {
        let last = self.fill(LEADER, LARGE);
        assert!(matches!(last, Some(Err(WriteError::QuorumFull))), "{last:?}; {}", self.describe());
        self.assert_quorum_full();
    }

    #[track_caller]
    fn assert_quorum_full(&mut self) {
        let end = self.world.partition(LEADER).report().end;
        let response = self.put(LEADER);
        assert!(matches!(response, Some(Err(WriteError::QuorumFull))), "{response:?}; {}", self.describe());
        assert_eq!(self.world.partition(LEADER).report().end, end);
        assert!(self.world.partition(LEADER).rejects_puts() && !self.world.shard(LEADER).is_disk_full());
    }

    fn describe(&self) -> String {
        let world = &self.world;
        let cores = (0..3).filter(|&core| world.is_up(core));
        let states = cores.map(|core| (world.describe(core), world.shard(core).is_disk_full()));
        format!("{} items, and whether each core is full: {:#?}", self.count, states.collect::<Vec<_>>())
    }
}

#[test]
fn two_full_followers_reject_puts_and_take_all_deletes() {
    let mut table = Table::new::<64, 64, 96>();
    table.fill_quorum();
    assert!(table.count > 40 * ITEMS_PER_MIB, "{}", table.describe());
    for number in 0..table.count {
        let response = table.delete(LEADER, number);
        assert!(matches!(response, Some(Ok(()))), "delete {number}: {response:?}; {}", table.describe());
    }
    let has_space = table.world.until(30 * SECOND, |world| !world.partition(LEADER).rejects_puts());
    assert!(has_space, "{}", table.describe());
    table.put(LEADER).unwrap().unwrap();
    table.world.settle(&[0, 1, 2]);
}

#[test]
fn no_put_blocks_the_deletes_behind_it() {
    holds_unless(&[FULL_FOLLOWERS_IGNORED], |mutants| {
        let mut table = Table::new::<SMALL, SMALL, LARGE>();
        table.world.runtime.set_mutants(mutants);
        table.fill(LEADER, LARGE);
        matches!(table.delete(LEADER, 0), Some(Ok(())))
    });
}

#[test]
fn many_writers_do_not_overrun_the_reserve() {
    let mut table = Table::new::<SMALL, SMALL, LARGE>();
    // On a link, a report arrives before the acknowledgement that follows it. This network's jitter is less than this.
    let delay = Duration::from_micros(200);
    table.world.network.shaper.replace(Some(Box::new(move |_, _, _| Some(delay))));
    let writers = Rc::new(Cell::new(WRITERS));
    for writer in 0..WRITERS {
        let partition = table.world.partition(LEADER);
        let runtime = table.world.runtime.clone();
        let (item, writers) = (table.item.clone(), writers.clone());
        table.world.runtime.spawn(async move {
            for number in (writer..).step_by(WRITERS as usize) {
                while super::world::shortage(&partition, &runtime, WriteClass::Heavy, ITEM_BYTES).is_some() {
                    runtime.sleep(Duration::from_millis(1)).await;
                }
                match partition.put(&key(number), &item).await {
                    Ok(()) => {}
                    Err(error) if error.is_disk_full() => break,
                    Err(_) => runtime.sleep(Duration::from_millis(1)).await,
                }
            }
            writers.update(|count| count - 1);
        });
    }
    let is_over = table.world.until(10 * SECOND, |_| writers.get() == 0);
    assert!(is_over, "{} writers are stuck; {}", writers.get(), table.describe());
    let response = table.delete(LEADER, 0);
    assert!(matches!(response, Some(Ok(()))), "{response:?}; {}", table.describe());
}

#[test]
fn a_transaction_is_rejected_at_prepare_unless_it_only_deletes() {
    let mut table = Table::new::<SMALL, SMALL, LARGE>();
    table.fill_quorum();
    let put = table.prepare(1, Some(item("new")));
    assert!(matches!(put, Err(WriteError::QuorumFull)), "{:?}", put.err());
    let delete = table.prepare(2, None);
    assert!(delete.is_ok() && table.world.partition(LEADER).rejects_puts(), "{:?}", delete.err());
}

#[test]
fn a_restarted_leader_learns_of_idle_full_followers() {
    let mut table = Table::new::<SMALL, SMALL, LARGE>();
    table.fill_quorum();
    table.world.restart(LEADER);
    table.world.pass(3 * SECOND);
    table.lead_at(LEADER);
    table.assert_quorum_full();
    // Any member may take over from a draining leader, since none would have a quorum with space.
    table.lead_at(0);
    table.world.pass(15 * SECOND);
    assert!(table.world.partition(0).serves(), "{}", table.describe());
}

#[test]
fn one_full_follower_stops_puts_only_while_the_other_is_stalled_or_down() {
    let mut table = Table::new::<SMALL, LARGE, LARGE>();
    let last = table.fill(LEADER, SMALL + 1);
    assert!(
        matches!(last, Some(Ok(()))) && table.world.shard(0).is_disk_full(),
        "{last:?}; {}",
        table.describe()
    );
    // Its heartbeats go on.
    table.world.network.shaper.replace(Some(Box::new(|_, to, _| (to != 1).then_some(Duration::ZERO))));
    table.delete(LEADER, 0);
    table.world.pass(SECOND);
    table.assert_quorum_full();
    table.world.network.shaper.take();
    table.world.pass(2 * SECOND);
    table.world.crash(1);
    table.world.pass(2 * SECOND);
    table.assert_quorum_full();
    table.world.start(1);
    table.world.pass(5 * SECOND);
    let leader = table.world.leader();
    let response = table.put(leader);
    assert!(matches!(response, Some(Ok(()))), "{response:?}; {}", table.describe());
}

#[test]
fn a_log_replica_does_not_stand_in_for_a_full_follower() {
    let mut table = Table::new::<SMALL, LARGE, LARGE>();
    let world = &mut table.world;
    world.crash(1);
    world.start(SPARE);
    let member = world.reserve_number(LEADER);
    let add = ReplicaDescriptor { member, kind: MemberKind::Log, place: place(SPARE) };
    world.create(SPARE, add.into());
    world.swap(LEADER, descriptor(1).member, add, 10 * SECOND);
    table.fill_quorum();
    table.delete(LEADER, 0).unwrap().unwrap();
}

#[test]
fn a_delete_whose_stream_record_does_not_fit_on_the_quorum_is_rejected() {
    let mut table = Table::new::<SMALL, SMALL, LARGE>();
    renew(&mut table.world, LEADER, 1, stream(1)).unwrap();
    table.fill_quorum();
    let response = table.delete(LEADER, 0);
    assert!(
        matches!(response, Some(Err(WriteError::StreamFull { is_global: false, .. }))),
        "{response:?}; {}",
        table.describe()
    );
}

#[test]
fn a_full_leader_hands_over_and_does_not_get_leadership_back() {
    let mut table = Table::new::<LARGE, LARGE, SMALL>();
    table.fill(LEADER, LARGE);
    let leader = table.world.leader();
    assert_ne!(leader, LEADER, "{}", table.describe());
    let tenure = table.world.partition(leader).tenure();
    assert!(!table.world.partition(leader).pass_lead(descriptor(LEADER).member));
    let last = table.fill(leader, SMALL + 1);
    assert!(matches!(last, Some(Ok(()))), "{last:?}; {}", table.describe());
    table.world.pass(15 * SECOND);
    assert_eq!(table.world.partition(leader).tenure(), tenure, "{}", table.describe());
}
