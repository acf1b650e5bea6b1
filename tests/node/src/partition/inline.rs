//! Reads and writes without a task.

use crate::partition::world::{MARK_INTERVAL, TestPartition, World, add_one, item, put, text, text_is};
use evenkeel_expression::ConditionView;
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_partition::{Change, PendingWrites, RequestToken, WriteError, WriteOptions};
use std::cell::RefCell;
use std::rc::Rc;
use std::task::{Context, Waker};
use std::time::Duration;

const KEY: [u8; 1] = [15];
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Writer {
    pending: PendingWrites<MemoryDisk, TestRuntime, &'static str>,
    completed: RefCell<Vec<(&'static str, Result<(), WriteError>)>>,
}

impl Writer {
    fn start(world: &World) -> Rc<Writer> {
        let (writer, runtime) = (Rc::new(Writer::default()), world.runtime.clone());
        let own = writer.clone();
        world.runtime.spawn(async move {
            own.pending
                .run(&runtime, |value, write| {
                    own.completed.borrow_mut().push((value, write.result.map(drop)))
                })
                .await;
        });
        writer
    }

    /// Returns whether the put needed no task.
    fn put(&self, partition: &Rc<TestPartition>, value: &'static str, options: WriteOptions<'_>) -> bool {
        let item = item(value);
        let Some(ready) = partition.try_write(&KEY, Change::Put(&item), &options) else { return false };
        self.pending.push(partition, ready.propose().unwrap(), value);
        true
    }
}

fn read(partition: &TestPartition, is_consistent: bool) -> Option<String> {
    partition.try_get(&KEY, is_consistent, |item| item.map_or_else(String::new, text))
}

#[test]
fn writes_complete_in_order_and_conditions_see_them_before_reads_do() {
    let (mut world, leader) = World::with_leader(1);
    put(&mut world, leader, KEY[0], "a").unwrap().unwrap();
    let (partition, writer, is_b) = (world.partition(leader), Writer::start(&world), text_is("b"));
    let if_b =
        WriteOptions { condition: Some(ConditionView::check(&is_b).unwrap()), ..WriteOptions::default() };
    let once = WriteOptions {
        token: Some(RequestToken { session: 1, sequence: 1, lowest: 0 }),
        ..WriteOptions::default()
    };
    assert!(!writer.put(&partition, "early", if_b));
    assert!(writer.put(&partition, "b", once) && writer.put(&partition, "c", if_b));
    assert!(!writer.put(&partition, "b", once), "its first attempt is pending");
    assert!(!writer.put(&world.partition((leader + 1) % 3), "at a follower", WriteOptions::default()));
    assert_eq!(read(&partition, true).unwrap(), "a");

    assert!(world.until(TIMEOUT, |_| writer.completed.borrow().len() == 2));
    assert!(matches!(writer.completed.borrow()[..], [("b", Ok(())), ("c", Ok(()))]));
    assert_eq!(read(&partition, true).unwrap(), "c");
    assert!(!writer.put(&partition, "b", once), "its first attempt is applied");
}

#[test]
fn an_isolated_leader_acknowledges_no_write_and_stops_serving_consistent_reads() {
    let (mut world, leader) = World::with_leader(2);
    put(&mut world, leader, KEY[0], "a").unwrap().unwrap();
    let (partition, writer) = (world.partition(leader), Writer::start(&world));
    world.cut_off(leader, true);
    assert!(writer.put(&partition, "b", WriteOptions::default()));
    assert!(world.until(TIMEOUT, |_| !writer.completed.borrow().is_empty()));
    assert!(matches!(writer.completed.borrow()[..], [("b", Err(WriteError::Unknown))]));
    assert_eq!((read(&partition, true), read(&partition, false).as_deref()), (None, Some("a")));
}

#[test]
fn a_put_does_not_overtake_an_update_that_is_reading_its_item() {
    let (mut world, leader) = World::with_leader(3);
    put(&mut world, leader, KEY[0], "a").unwrap().unwrap();
    // Enough for several leaves, so that opening the replica does not read the item's.
    for key in (11..19).flat_map(|first| (0..8).map(move |second| [first, second])) {
        let (partition, item) = (world.partition(leader), item(&"x".repeat(4_000)));
        world.run(TIMEOUT, async move { partition.put(&key, &item).await }).unwrap().unwrap();
    }
    let is_flushed = |world: &World| (0..3).all(|core| world.partition(core).report().point.is_some());
    assert!(world.until(4 * MARK_INTERVAL, is_flushed));
    world.pass(TIMEOUT);
    for core in 0..3 {
        world.restart(core);
    }
    let leader = world.leader();
    let (partition, writer) = (world.partition(leader), Writer::start(&world));
    assert_eq!(read(&partition, false), None, "the item is on disk only");

    let mut update = Box::pin(add_one(&partition, &KEY, WriteOptions::default()));
    assert!(update.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    assert!(!writer.put(&partition, "b", WriteOptions::default()));
    drop(update);
    assert!(writer.put(&partition, "b", WriteOptions::default()));
}
