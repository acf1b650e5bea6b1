//! The rows derived from a write, in the same entry.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_expression::{Condition, ConditionView, Update, UpdateView};
use evenkeel_host::{Mutant, Runtime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::{Role, ledger};
use evenkeel_model::changes::{Cause, Change as Recorded, FeedPosition};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{AttributeValue, Slot, TableId};
use evenkeel_partition::mutants::EXPIRY_UNCHECKED;
use evenkeel_partition::{Change, ExpiredRow, Outcome, WriteError, WriteOptions};

/// A key with its old and new value.
type Record = (u8, Option<String>, Option<String>);

/// All changes in the feed at a core, whose items have texts.
pub fn records(world: &mut World, core: usize) -> Vec<Record> {
    let partition = world.partition(core);
    let read = async move { partition.changelog().changes(FeedPosition::default(), 1000, usize::MAX).await };
    let page = world.run(5 * SECOND, read).unwrap().unwrap();
    assert!(page.rows.is_sorted_by_key(|(turn, _)| *turn));
    let record = |image: &[u8]| {
        let (header, change) = Recorded::parse(image).unwrap();
        assert!(header.slot > Slot(0) && change.cause == Cause::Request && change.index == TableId(0));
        (change.key[0], change.old.map(text), change.new.map(text))
    };
    page.rows.iter().map(|(_, image)| record(image)).collect()
}

pub fn record(key: u8, old: &str, new: &str) -> Record {
    let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    (key, some(old), some(new))
}

fn write(
    world: &mut World,
    core: usize,
    key: &[u8],
    item: Vec<u8>,
    condition: Option<Condition>,
) -> Result<Outcome, WriteError> {
    let (partition, key) = (world.partition(core), key.to_vec());
    let condition = condition.map(|condition| condition.encode());
    let written = async move {
        let condition = condition.as_deref().map(|bytes| ConditionView::check(bytes).unwrap());
        partition.write(&key, Change::Put(&item), WriteOptions { condition, ..WriteOptions::default() }).await
    };
    world.run(5 * SECOND, written).unwrap()
}

#[test]
fn each_item_change_is_in_the_feed_once_across_failovers() {
    for seed in seeds(10) {
        let (mut world, leader) = World::with_leader(seed);
        put(&mut world, leader, 11, "before").unwrap().unwrap();
        renew(&mut world, leader, 5, stream(5)).unwrap();
        for value in ["a", "a", "b"] {
            put(&mut world, leader, 11, value).unwrap().unwrap();
        }
        let partition = world.partition(leader);
        world.run(5 * SECOND, async move { partition.delete(&[12]).await }).unwrap().unwrap();
        let mut expected = vec![record(11, "before", "a"), record(11, "a", "b")];
        assert_eq!(records(&mut world, leader), expected);
        // The next leader may have the row of the table in its log only.
        renew(&mut world, leader, 6, stream(5)).unwrap();
        world.crash(leader);
        let next = world.leader();
        put(&mut world, next, 12, "c").unwrap().unwrap();
        let partition = world.partition(next);
        world.run(5 * SECOND, async move { partition.delete(&[11]).await }).unwrap().unwrap();
        expected.extend([record(12, "", "c"), record(11, "b", "")]);
        assert_eq!(records(&mut world, next), expected);
        world.start(leader);
        world.settle(&[0, 1, 2]);
        let all = rows(&mut world, leader);
        assert!((0..3).all(|core| rows(&mut world, core) == all), "rows beside items are copied too");
        let next = world.leader();
        renew(&mut world, next, 7, TableFeatures::default()).unwrap();
        put(&mut world, next, 12, "d").unwrap().unwrap();
        assert_eq!(records(&mut world, next), expected, "the stream is off");
    }
}

#[test]
fn a_change_holds_what_indexes_need_and_is_left_out_if_nothing_changes_for_them() {
    let (mut world, leader) = World::with_leader(2);
    renew(&mut world, leader, 5, by_group(9)).unwrap();
    let some = |text: &str| AttributeValue::S(text.to_owned());
    let of =
        |group: &str, more: &str| item_of(&[("group", some(group)), ("id", some("x")), ("more", some(more))]);
    let outside = item_of(&[("id", some("x")), ("more", some("1"))]);
    for item in [outside.clone(), of("a", "1"), of("a", "2"), of("b", "2"), outside] {
        write(&mut world, leader, &[11], item, None).unwrap();
    }
    let partition = world.partition(leader);
    let read = async move { partition.changelog().changes(FeedPosition::default(), 10, usize::MAX).await };
    let page = world.run(5 * SECOND, read).unwrap().unwrap();
    let key = |group: &str| Some(item_of(&[("group", some(group))]));
    let held = |group: &str| Some(item_of(&[("group", some(group)), ("id", some("x"))]));
    let expected = [
        (Some(item_of(&[])), held("a")),
        (key("a"), held("b")),
        (key("b"), Some(item_of(&[("id", some("x"))]))),
    ];
    let found = page.rows.iter().map(|(_, image)| Recorded::parse(image).unwrap().1);
    let found = found.map(|change| (change.old.map(<[u8]>::to_vec), change.new.map(<[u8]>::to_vec)));
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

#[test]
fn an_item_that_cannot_stand_in_an_index_is_refused_and_a_wrong_type_before_the_condition() {
    let (mut world, leader) = World::with_leader(3);
    let wrong = item_of(&[("group", number(1))]);
    write(&mut world, leader, &[11], wrong.clone(), None).unwrap();
    renew(&mut world, leader, 5, by_group(9)).unwrap();
    let refused = |outcome: Result<Outcome, WriteError>| match outcome {
        Err(WriteError::IndexKey(fault)) => fault.to_string(),
        other => panic!("{other:?}"),
    };
    let present = || Some(Condition::equals("group", AttributeValue::Null));
    for condition in [None, present()] {
        let text = refused(write(&mut world, leader, &[12], wrong.clone(), condition));
        assert!(text.contains("Type mismatch for Index Key group Expected: S Actual: N"), "{text}");
    }
    let empty = item_of(&[("group", AttributeValue::S(String::new()))]);
    let failed = write(&mut world, leader, &[12], empty.clone(), present()).unwrap();
    assert!(matches!(failed, Outcome::ConditionFailed { .. }));
    assert!(refused(write(&mut world, leader, &[12], empty, None)).contains("IndexKey: group"));

    let mut update = |attribute: &'static str, value: AttributeValue| {
        let (partition, program) = (world.partition(leader), Update::set(attribute, value).encode());
        let key_item = item_of(&[("id", number(1))]);
        let updated = async move {
            let program = UpdateView::check(&program).unwrap();
            let change = Change::Update { program, key_item: &key_item };
            partition.write(&[11], change, WriteOptions::default()).await
        };
        world.run(5 * SECOND, updated).unwrap()
    };
    let text = refused(update("group", AttributeValue::S(String::new())));
    assert!(text.contains("The update expression attempted to update a secondary index key"), "{text}");
    let text = refused(update("group", AttributeValue::Null));
    assert!(text.ends_with("to update the secondary index key to unsupported type"), "{text}");
    update("more", number(2)).expect("the item was there before the index");
}

#[test]
fn only_its_table_writes_to_an_index() {
    let (mut world, leader) = World::with_leader(4);
    renew(&mut world, leader, 5, TableFeatures { role: Role::Index, ..TableFeatures::default() }).unwrap();
    let refused = put(&mut world, leader, 11, "a").unwrap();
    assert!(matches!(refused, Err(WriteError::NotForClients)), "{refused:?}");
}

#[test]
fn clients_cannot_write_system_rows() {
    let (mut world, leader) = World::with_leader(5);
    let head = margin().key(SystemRow::Head, &[]);
    let refused = write(&mut world, leader, &head, item("a"), None);
    assert!(matches!(refused, Err(WriteError::Item(_))), "{refused:?}");
}

#[test]
fn the_expiry_time_of_an_item_is_recorded() {
    let (mut world, leader) = World::with_leader(6);
    renew(&mut world, leader, 5, expiry()).unwrap();
    let late = 10_000_000_000;
    // A TTL far in the past is ignored, and so is a string.
    let times = [
        (number(late), Some(late)),
        (number(late + 1), Some(late + 1)),
        (number(7), None),
        (AttributeValue::S("8".into()), None),
        (number(late), Some(late)),
    ];
    let due = |world: &mut World| -> Vec<Vec<u8>> {
        let own = rows(world, leader).into_iter().filter_map(|(key, _)| {
            let (kind, rest) = margin().parse(&key).map(|(kind, rest)| (kind, rest.to_vec()))?;
            (kind == SystemRow::Due).then_some(rest)
        });
        own.collect()
    };
    for (until, seconds) in times {
        write(&mut world, leader, &[11], item_of(&[("until", until)]), None).unwrap();
        let expected = seconds.map(|seconds: u64| [&(seconds * 1000).to_be_bytes()[..], &[11]].concat());
        assert_eq!(due(&mut world), Vec::from_iter(expected));
    }
    let partition = world.partition(leader);
    world.run(5 * SECOND, async move { partition.delete(&[11]).await }).unwrap().unwrap();
    assert!(due(&mut world).is_empty());
}

#[test]
fn expired_token_claims_are_deleted_in_one_entry_and_transactions_are_left_to_be_settled() {
    const UNTIL_S: u64 = 10_000_000_000;
    let (mut world, leader) = World::with_leader(7);
    renew(&mut world, leader, 5, TableFeatures { role: Role::Ledger, ..expiry() }).unwrap();
    for (key, until_s) in [(11, UNTIL_S), (12, UNTIL_S), (13, UNTIL_S + 1)] {
        write(&mut world, leader, &[key], item_of(&[("until", number(until_s))]), None).unwrap();
    }
    let pending = item_of(&[(ledger::STATE, ledger::State::Pending.value()), ("until", number(UNTIL_S))]);
    write(&mut world, leader, &[14], pending, None).unwrap();
    let partition = world.partition(leader);
    let sweeping = async move {
        let (tenure, before) = (partition.tenure().unwrap(), partition.applied());
        let swept = partition.ttl().sweep(tenure, &ExpiredRow::default(), UNTIL_S * 1000, 10).await.unwrap();
        assert_eq!((swept.expired, swept.ledger), (0, vec![vec![14]]));
        assert_eq!(partition.applied().0, before.0 + 1);
        for key in 11..=14 {
            assert_eq!(partition.get(&[key]).await.unwrap().is_some(), key > 12, "{key}");
        }
    };
    world.run(5 * SECOND, sweeping).unwrap();
}

/// Runs a TTL sweep while the item's TTL is being extended. Returns whether the item survives.
fn stays_when_renewed(mutants: &'static [Mutant]) -> bool {
    const UNTIL_S: u64 = 10_000_000_000;
    let mut world = World::new(7, 1 << 20);
    world.runtime.set_mutants(mutants);
    let leader = world.leader();
    renew(&mut world, leader, 5, expiry()).unwrap();
    write(&mut world, leader, &[11], item_of(&[("until", number(UNTIL_S))]), None).unwrap();
    let partition = world.partition(leader);
    let (renewing, renewed) = (partition.clone(), item_of(&[("until", number(UNTIL_S + 1))]));
    world.runtime.spawn(async move { renewing.put(&[11], &renewed).await.unwrap() });
    // The write is proposed, but the applied item is still expired.
    assert!(world.until(SECOND, |_| partition.report().end > partition.applied()));
    let sweeping = async move {
        let tenure = partition.tenure().unwrap();
        partition.ttl().sweep(tenure, &ExpiredRow::default(), UNTIL_S * 1000, 10).await.unwrap();
        partition.get(&[11]).await.unwrap().is_some()
    };
    world.run(5 * SECOND, sweeping).unwrap()
}

#[test]
fn an_item_that_is_being_renewed_does_not_expire() {
    assert!(stays_when_renewed(&[]));
    assert!(!stays_when_renewed(&[EXPIRY_UNCHECKED]));
}
