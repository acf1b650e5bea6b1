//! A shard of partitions on the engine and a disk in memory, whose writes complete when the test says so.

use crate::partition::world::{
    GENERATION, ID, TestPartition, TestShard, descriptor, engine_config, item, place, row, text, text_is,
};
use evenkeel_expression::{Action, ConditionView, Path, SetOperand, Update, UpdateView};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::compact::Item;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{AttributeValue, Attributes, PartitionId, Slot, encode_item};
use evenkeel_partition::{
    Change, CoreConfig, Counts, CreateError, Outcome, RangeRequest, ReadError, RecoverError, Shard,
    WriteError, WriteOptions, Written,
};
use evenkeel_paxos::{Member, MemberId, MemberKind};
use evenkeel_storage::{Engine, EngineConfig, Refused};
use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// The slot of a new partition's first write, after the leader's initial no-op.
const FIRST: Slot = Slot(2);

fn open(runtime: &TestRuntime, disk: &MemoryDisk, memtable_bytes_max: u64) -> TestShard {
    open_log(runtime, disk, memtable_bytes_max, false)
}

/// Opens what is there, or salvages it.
fn open_log(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    memtable_bytes_max: u64,
    is_damaged: bool,
) -> TestShard {
    let config = EngineConfig { memtable_bytes_max, ..engine_config(0) };
    let opened = if is_damaged {
        runtime.block_on(disk, Engine::salvage(disk.clone(), runtime.clone(), config))
    } else {
        runtime.block_on(disk, Engine::open(disk.clone(), runtime.clone(), config))
    };
    let (engine, recovery) = opened.unwrap();
    Shard::open(engine, runtime.clone(), CoreConfig::alone(place(0)), &recovery).unwrap()
}

/// A shard with one partition that owns the keys from 10 to 20, on a disk that completes at once.
fn with_partition(memtable_bytes_max: u64) -> (TestRuntime, MemoryDisk, TestShard, Rc<TestPartition>) {
    with_partition_on(MemoryDisk::automatic(), memtable_bytes_max)
}

/// The same on a disk that was in use before.
fn with_partition_on(
    disk: MemoryDisk,
    memtable_bytes_max: u64,
) -> (TestRuntime, MemoryDisk, TestShard, Rc<TestPartition>) {
    let runtime = TestRuntime::new(1);
    let shard = open(&runtime, &disk, memtable_bytes_max);
    runtime.block_on(&disk, shard.create(ID, &encode_item(&row().to_attributes()))).unwrap();
    let partition = shard.serving(ID, GENERATION).unwrap();
    // Answered once the partition has chosen its first entry.
    assert_eq!(runtime.block_on(&disk, partition.get(&[11])).unwrap(), None);
    (runtime, disk, shard, partition)
}

async fn write(
    partition: &TestPartition,
    key: &[u8],
    change: Change<'_>,
    return_old: bool,
) -> Result<Written, WriteError> {
    match partition
        .write(key, change, WriteOptions { return_old: return_old.into(), ..WriteOptions::default() })
        .await?
    {
        Outcome::Written(written) => Ok(written),
        Outcome::ConditionFailed { .. } => panic!("there is no condition"),
    }
}

async fn put(
    partition: &TestPartition,
    key: &[u8],
    item: &[u8],
    return_old: bool,
) -> Result<Written, WriteError> {
    write(partition, key, Change::Put(item), return_old).await
}

async fn delete(partition: &TestPartition, key: &[u8], return_old: bool) -> Result<Written, WriteError> {
    write(partition, key, Change::Delete, return_old).await
}

fn old_text(written: &Written) -> Option<String> {
    written.old.as_deref().map(text)
}

#[test]
fn writes_are_read_back_with_their_slot_and_a_rising_timestamp() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, async {
        assert_eq!(put(&partition, &[11], &item("a"), false).await.unwrap().slot, FIRST);
        assert_eq!(put(&partition, &[12], &item("b"), false).await.unwrap().slot, FIRST.next());
        let (a, b) =
            (partition.get(&[11]).await.unwrap().unwrap(), partition.get(&[12]).await.unwrap().unwrap());
        let headers = [&a, &b].map(|stored| Item::check(stored).unwrap().header());
        assert_eq!(headers.map(|header| header.slot), [FIRST, FIRST.next()]);
        assert!(headers[0].timestamp < headers[1].timestamp);
        assert_eq!(partition.counts(), Counts { items: 2, bytes: 10 });
        delete(&partition, &[11], false).await.unwrap();
        assert!(partition.get(&[11]).await.unwrap().is_none());
        assert_eq!(partition.counts(), Counts { items: 1, bytes: 5 });
    });
}

#[test]
fn a_shard_reports_its_leaders_and_their_load() {
    let (runtime, disk, shard, partition) = with_partition(1 << 20);
    let led: Vec<PartitionId> = shard.led().iter().map(|led| led.row().id).collect();
    assert_eq!(led, [ID]);
    let (before, used) = (shard.request_count(), shard.disk_use());
    runtime.block_on(&disk, async {
        put(&partition, &[11], &item("a"), false).await.unwrap();
        partition.get(&[11]).await.unwrap();
        partition.get_eventual(&[11]).await.unwrap();
    });
    assert_eq!((partition.request_count(), shard.request_count()), (before + 3, before + 3));
    assert!(used.used_bytes > 0 && used.spare_bytes > 0, "{used:?}");
}

#[test]
fn an_old_image_is_the_newest_proposed_one_and_comes_when_the_write_is_durable() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    disk.set_automatic(false);
    let answers: Rc<RefCell<Vec<Option<String>>>> = Rc::default();
    for value in ["a", "b", "c"] {
        let (partition, answers) = (partition.clone(), answers.clone());
        runtime.spawn(async move {
            let written = put(&partition, &[11], &item(value), true).await.unwrap();
            answers.borrow_mut().push(old_text(&written));
        });
    }
    runtime.run_ready();
    assert!(answers.borrow().is_empty(), "nothing is answered before it is durable");
    let unread = runtime.block_on(&MemoryDisk::held(), partition.get(&[11])).unwrap();
    assert!(unread.is_none(), "a read does not see what is not durable");
    while disk.complete_oldest() {
        runtime.run_ready();
    }
    assert_eq!(*answers.borrow(), [None, Some("a".to_owned()), Some("b".to_owned())]);
    let last = runtime.block_on(&disk, delete(&partition, &[11], true)).unwrap();
    assert_eq!(old_text(&last), Some("c".to_owned()));
}

#[test]
fn keys_of_others_and_bad_items_are_refused_and_change_nothing() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, async {
        for key in [&[9u8][..], &[20], &[10, 0][..0]] {
            let refused = put(&partition, key, &item("a"), false).await.unwrap_err();
            assert!(matches!(refused, WriteError::NotOwned(ID) | WriteError::KeyBytes(0)), "{refused}");
        }
        assert!(matches!(partition.get(&[20]).await, Err(ReadError::NotOwned(ID))));
        assert!(matches!(put(&partition, &[11], b"noise", false).await, Err(WriteError::Item(_))));
        let long = vec![11; evenkeel_model::limits::ENCODED_KEY_BYTES_MAX + 1];
        assert!(matches!(delete(&partition, &long, false).await, Err(WriteError::KeyBytes(_))));
        assert_eq!(put(&partition, &[11], &item("a"), false).await.unwrap().slot, FIRST);
    });
}

#[test]
fn at_the_budget_puts_are_refused_until_a_checkpoint_has_made_room() {
    let (runtime, disk, _shard, partition) = with_partition(4096);
    let sleeper = runtime.clone();
    runtime.block_on(&disk, async {
        let large = item(&"x".repeat(3000));
        let mut first = pin!(put(&partition, &[11], &large, false));
        let begun = poll_fn(|context| Poll::Ready(first.as_mut().poll(context).is_pending())).await;
        assert!(begun, "it waits for the log");
        let refused = put(&partition, &[12], &large, false).await.unwrap_err();
        assert!(matches!(refused, WriteError::Refused(Refused::MemtableFull { .. })), "{refused}");
        first.await.unwrap();
        sleeper.sleep(Duration::from_millis(10)).await;
        let slot = put(&partition, &[12], &large, false).await.unwrap().slot;
        assert_eq!(slot, Slot(FIRST.0 + 1), "the refused write took no slot");
        assert!(partition.get(&[11]).await.unwrap().is_some(), "it is in the tree now");
    });
}

#[test]
fn a_range_is_read_in_both_directions_and_within_the_partition_only() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, async {
        for key in 11..=15u8 {
            put(&partition, &[key], &item(&key.to_string()), false).await.unwrap();
        }
        let range = |reverse, items_max, bytes_max| {
            let partition = partition.clone();
            async move {
                let request =
                    RangeRequest { lower: &[0], upper: None, reverse, items_max, bytes_max, filter: None };
                let page = partition.range(request).await.unwrap();
                assert_eq!(page.applied, Slot(FIRST.0 + 4));
                (page.items.iter().map(|(key, _)| key[0]).collect::<Vec<u8>>(), page.more)
            }
        };
        assert_eq!(range(false, 100, 1 << 20).await, (vec![11, 12, 13, 14, 15], false));
        assert_eq!(range(true, 2, 1 << 20).await, (vec![15, 14], true));
        // Six bytes an item: the second one reaches seven.
        assert_eq!(range(false, 100, 7).await, (vec![11, 12], true));
    });
}

#[test]
fn everything_acknowledged_is_there_after_a_restart_and_slots_go_on() {
    let (runtime, disk, shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, put(&partition, &[11], &item("a"), false)).unwrap();
    let crashed = disk.cut_power(|_, _, _| false);
    drop((shard, partition));
    runtime.stop();
    let runtime = TestRuntime::new(2);
    crashed.set_automatic(true);
    let shard = open(&runtime, &crashed, 1 << 20);
    let partition = shard.serving(ID, GENERATION).unwrap();
    assert_eq!(*partition.row(), row());
    runtime.block_on(&crashed, async {
        assert_eq!(text(&partition.get(&[11]).await.unwrap().unwrap()), "a");
        let slot = put(&partition, &[12], &item("b"), false).await.unwrap().slot;
        assert_eq!(slot, Slot(FIRST.0 + 2), "the new term began with an entry too");
    });
}

#[test]
fn a_partition_is_created_once_and_dropped_once_and_repeating_either_is_fine() {
    let (runtime, disk, shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, async {
        put(&partition, &[11], &item("a"), false).await.unwrap();
        shard.create(ID, &encode_item(&row().to_attributes())).await.unwrap();
        assert_eq!(partition.counts().items, 1, "creating again leaves what is there");
        let other = PartitionRow { id: PartitionId(8), ..row() };
        assert!(shard.create(ID, &encode_item(&other.to_attributes())).await.is_err());
        shard.drop_partition(ID, GENERATION, Some(MemberId(2))).await.unwrap();
        assert!(shard.serving(ID, GENERATION).is_some(), "the order was for another member");
        shard.drop_partition(ID, GENERATION, Some(MemberId(1))).await.unwrap();
        shard.drop_partition(ID, GENERATION, None).await.unwrap();
        assert!(shard.serving(ID, GENERATION).is_none());
        let late = put(&partition, &[11], &item("b"), false).await.unwrap_err();
        assert!(matches!(late, WriteError::NotOwned(ID)), "{late}");
    });
}

#[test]
fn a_watcher_is_woken_by_a_change_or_its_timeout() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    let seen: Rc<RefCell<Option<Slot>>> = Rc::default();
    let watcher = (partition.clone(), seen.clone());
    runtime.spawn(async move {
        *watcher.1.borrow_mut() = Some(watcher.0.changed(Slot(1), Duration::from_secs(3600)).await);
    });
    runtime.run_ready();
    assert_eq!(*seen.borrow(), None);
    runtime.block_on(&disk, put(&partition, &[11], &item("a"), false)).unwrap();
    runtime.run_ready();
    assert_eq!(*seen.borrow(), Some(FIRST));
    let unchanged = partition.changed(FIRST, Duration::from_millis(5));
    assert_eq!(runtime.block_on(&disk, unchanged), FIRST);
}

#[test]
fn a_write_returns_its_billed_sizes() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    let (short, long) = (item("a"), item("abc"));
    let sizes = |change, return_old| {
        let written = runtime.block_on(&disk, write(&partition, &[11], change, return_old)).unwrap();
        (written.sizes.old, written.sizes.new)
    };
    assert_eq!(sizes(Change::Put(&short), false), (None, Some(5)), "the item was not read before");
    assert_eq!(sizes(Change::Put(&long), true), (Some(5), Some(7)));
    assert_eq!(sizes(Change::Delete, true), (Some(7), Some(0)));
}

#[test]
fn a_condition_sees_the_newest_proposed_item_and_its_failure_waits_for_it() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    disk.set_automatic(false);
    let answers: Rc<RefCell<Vec<String>>> = Rc::default();
    for (value, wanted) in [("a", None), ("b", Some("a")), ("c", Some("a")), ("d", Some("b"))] {
        let (partition, answers) = (partition.clone(), answers.clone());
        runtime.spawn(async move {
            let condition = wanted.map(text_is);
            let options = WriteOptions {
                condition: condition.as_deref().map(|bytes| ConditionView::check(bytes).unwrap()),
                return_old_on_failure: true,
                ..WriteOptions::default()
            };
            let outcome = partition.write(&[11], Change::Put(&item(value)), options).await.unwrap();
            answers.borrow_mut().push(match outcome {
                Outcome::Written(_) => format!("{value} written"),
                Outcome::ConditionFailed { old, .. } => format!("{value} failed for {}", text(&old.unwrap())),
            });
        });
    }
    runtime.run_ready();
    assert!(answers.borrow().is_empty(), "nothing is durable yet: {:?}", answers.borrow());
    while disk.complete_oldest() {
        runtime.run_ready();
    }
    let found = runtime.block_on(&disk, partition.get(&[11])).unwrap().unwrap();
    assert_eq!(text(&found), "d");
    let mut answers = answers.borrow().clone();
    answers.sort();
    assert_eq!(answers, ["a written", "b written", "c failed for b", "d written"]);
}

#[test]
fn an_update_changes_the_item_or_makes_it_from_its_key() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    let mut update = Update::default();
    let value = update.operand(SetOperand::Value(AttributeValue::S("new".to_owned())));
    update.actions.push(Action::Set(Path::attribute("text"), value));
    update.actions.push(Action::Add(Path::attribute("count"), AttributeValue::N(1.into())));
    let program = update.encode();
    let key_item = encode_item(&Attributes::from_iter([("pk", AttributeValue::N(11.into()))]));
    runtime.block_on(&disk, async {
        for count in 1..=3u64 {
            let change =
                Change::Update { program: UpdateView::check(&program).unwrap(), key_item: &key_item };
            let options = WriteOptions {
                return_old: ReturnContent::Item,
                return_new: ReturnContent::Item,
                ..WriteOptions::default()
            };
            let Outcome::Written(written) = partition.write(&[11], change, options).await.unwrap() else {
                panic!("there is no condition")
            };
            assert_eq!((written.slot, written.old.is_some()), (Slot(FIRST.0 + count - 1), count > 1));
            let new = Item::check(&written.new.unwrap()).unwrap().to_attributes();
            let expected = [
                ("pk", AttributeValue::N(11.into())),
                ("text", AttributeValue::S("new".to_owned())),
                ("count", AttributeValue::N(count.into())),
            ];
            assert_eq!(new, Attributes::from_iter(expected));
        }
    });
}

#[test]
fn a_filter_leaves_items_out_but_limits_count_them() {
    let (runtime, disk, _shard, partition) = with_partition(1 << 20);
    runtime.block_on(&disk, async {
        for key in 11..16u8 {
            put(&partition, &[key], &item(if key % 2 == 0 { "even" } else { "odd" }), false).await.unwrap();
        }
        let filter = text_is("even");
        let request = RangeRequest {
            lower: &[0],
            items_max: 3,
            filter: Some(ConditionView::check(&filter).unwrap()),
            ..RangeRequest::all()
        };
        let page = partition.range(request).await.unwrap();
        let keys: Vec<u8> = page.items.iter().map(|(key, _)| key[0]).collect();
        assert_eq!((keys, page.scanned, page.more), (vec![12], 3, true));
        assert_eq!(page.last.as_deref(), Some(&[13][..]));
    });
}

/// A shard that has lost one frame of its log. Frame 0 has the partition's creation, and frame n the write of key 10 +
/// n, up to 16.
fn with_a_lost_frame(lost: usize) -> (TestRuntime, MemoryDisk, TestShard) {
    let (runtime, disk, shard, partition) = with_partition(1 << 20);
    let last = || disk.history().last().map(|written| (written.file, written.offset)).unwrap();
    // The log begins with a frame of its own, and the next one has the creation.
    let (log, _) = last();
    let creation = disk.history().into_iter().filter(|written| written.file == log).nth(1).unwrap();
    let mut frames = vec![(log, creation.offset)];
    for key in 11..17 {
        runtime.block_on(&disk, put(&partition, &[key], &item("x"), false)).unwrap();
        frames.push(last());
    }
    drop(partition);
    runtime.pass(&disk, Duration::from_millis(20));
    drop(shard);
    runtime.stop();
    let disk = disk.cut_power(|_, _, _| false);
    let (file, offset) = frames[lost];
    disk.rot(file, offset + 200, 1);
    let runtime = TestRuntime::new(2);
    let shard = open_log(&runtime, &disk, 1 << 20, true);
    (runtime, disk, shard)
}

#[test]
fn a_sole_replica_with_lost_records_is_rejected_until_the_loss_is_accepted() {
    let (runtime, disk, shard) = with_a_lost_frame(3);
    assert!(shard.serving(ID, GENERATION).is_none());
    let [broken] = shard.broken()[..] else { panic!("{:?}", shard.broken()) };
    assert!(broken.is_only);
    assert_eq!(broken.missing.to_string(), "slot 4 of its log");
    let stored = encode_item(&row().to_attributes());
    let again = runtime.block_on(&disk, shard.create(ID, &stored));
    assert!(matches!(again, Err(CreateError::Forgotten { .. })), "{again:?}");
    runtime.block_on(&disk, shard.accept_loss(ID)).unwrap();
    let twice = runtime.block_on(&disk, shard.accept_loss(ID));
    assert!(matches!(twice, Err(RecoverError::Intact(ID))), "{twice:?}");

    // Only the lost write is missing. The partition accepts writes and is intact after every later restart.
    let partition = shard.serving(ID, GENERATION).unwrap();
    runtime.block_on(&disk, put(&partition, &[18], &item("y"), false)).unwrap();
    drop((partition, shard));
    runtime.stop();
    let disk = disk.cut_power(|_, _, _| false);
    let runtime = TestRuntime::new(3);
    let shard = open_log(&runtime, &disk, 1 << 20, true);
    assert_eq!(shard.broken(), []);
    let partition = shard.serving(ID, GENERATION).unwrap();
    let found: Vec<u8> =
        (11..19).filter(|&key| runtime.block_on(&disk, partition.get(&[key])).unwrap().is_some()).collect();
    assert_eq!(found, [11, 12, 14, 15, 16, 18]);
}

#[test]
fn a_sole_replica_recovers_its_lost_description() {
    let (runtime, disk, shard) = with_a_lost_frame(0);
    let [broken] = shard.broken()[..] else { panic!("{:?}", shard.broken()) };
    assert_eq!((broken.member, broken.is_only), (None, false));
    let refused = runtime.block_on(&disk, shard.accept_loss(ID));
    assert!(matches!(refused, Err(RecoverError::HasOthers(ID))), "{refused:?}");

    shard.restore_row(ID, &encode_item(&row().to_attributes()), descriptor(0));
    runtime.block_on(&disk, shard.accept_loss(ID)).unwrap();
    let partition = shard.serving(ID, GENERATION).unwrap();
    for key in 11..17 {
        assert!(runtime.block_on(&disk, partition.get(&[key])).unwrap().is_some(), "{key}");
    }
}

#[test]
fn an_unadmitted_member_is_replaced_by_a_later_one() {
    let member = |number| Member { id: MemberId(number), kind: MemberKind::Storage };
    let initial_members = [0, 1, 2].map(descriptor);
    let stored = encode_item(&row().to_attributes());
    for (made, stays) in [([4, 4, 7, 4], [4, 4, 7, 7]), ([1, 4, 7, 1], [1, 1, 1, 1])] {
        let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
        let shard = open(&runtime, &disk, 1 << 20);
        let here = made.map(|number| {
            let created =
                runtime.block_on(&disk, shard.create_member(ID, &stored, &initial_members, member(number)));
            let here = shard.serving(ID, GENERATION).unwrap().member();
            let is_refused = matches!(created, Err(CreateError::Present { asked, .. }) if asked > here);
            assert_eq!(is_refused, number > here.0, "{created:?}");
            here.0
        });
        assert_eq!(here, stays);
    }
}

#[test]
fn a_quarantined_replica_is_saved_at_the_start_and_replaced_only_on_request() {
    let (runtime, disk, _shard, _) = with_partition(1 << 20);
    runtime.stop();
    let (runtime, disk) = (TestRuntime::new(2), disk.cut_power(|_, _, _| false));
    let mut config = engine_config(0);
    // Only pinned segments stay live.
    config.wal.retains = false;
    let opening = Engine::open(disk.clone(), runtime.clone(), config);
    let (engine, recovery) = runtime.block_on(&disk, opening).unwrap();
    engine.quarantine(&recovery.partitions[0]);
    let shard = Shard::open(engine, runtime.clone(), CoreConfig::alone(place(0)), &recovery).unwrap();
    runtime.pass(&disk, Duration::from_secs(1));
    assert_eq!(shard.statistics().segments_live, 1, "it does not pin the WAL");
    assert!(shard.serving(ID, GENERATION).is_none() && shard.broken().is_empty());
    assert_eq!((shard.quarantined(), shard.lineage(ID)), (vec![ID], vec![ID]));
    assert!(matches!(runtime.block_on(&disk, shard.accept_loss(ID)), Err(RecoverError::Quarantined(_))));

    let (stored, member) =
        (encode_item(&row().to_attributes()), Member { id: MemberId(9), kind: MemberKind::Storage });
    let initial_members =
        [evenkeel_model::ReplicaDescriptor { member: MemberId(1), kind: member.kind, place: place(0) }];
    let replace = || runtime.block_on(&disk, shard.create_member(ID, &stored, &initial_members, member));
    assert!(matches!(replace(), Err(CreateError::Quarantined { .. })));
    shard.allow_rebuild(ID);
    replace().unwrap();
    assert!(!shard.is_quarantined(ID) && shard.serving(ID, GENERATION).is_some());
}
