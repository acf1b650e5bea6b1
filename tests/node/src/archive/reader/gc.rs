//! Garbage collection deletes unneeded objects and keeps every guaranteed restore possible.

use super::history::{CLUSTER, Content, Fixture, History, TABLE, put, random_table, whole};
use super::rebuild::{all_limits, rebuilt, wanted};
use bytes::Bytes;
use evenkeel_archive::names::{Folder, GapName, PartName, backups, table_folder};
use evenkeel_archive::{GcCounts, RebuildLimit, RebuildRequest, Window, collect_garbage};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{Random, StoreFaults, seeds};
use evenkeel_model::catalogue::{PartitionRow, SequenceRow, sequence_key, table_key};
use evenkeel_model::{
    Attribute, AttributeValue, Attributes, Backup, BackupKind, JobId, Part, PartitionId, Slot, Source,
    TableId, Timestamp, encode_item,
};
use evenkeel_storage::Operation;
use std::rc::Rc;

const HOUR_NS: u64 = 3600 * 1_000_000_000;
const DAY_NS: u64 = 24 * HOUR_NS;
const DAY_MS: u64 = DAY_NS / 1_000_000;

/// Stores a partition in small logs, with many snapshots.
fn archive(fixture: &Fixture, history: &History, random: &mut Random) {
    fixture.put_parent(history);
    let (mut at, steps) = (0, history.steps.len());
    while at < steps {
        let to = (at + 1 + random.below(4) as usize).min(steps);
        fixture.put([history.log_of(at, to)]);
        at = to;
        if random.once_in(2) {
            fixture.put(history.base(at - 1, random.bits(), random.once_in(2)));
        }
    }
}

/// A backup of all partitions that there were at a time.
fn backup(table: &[History], time: Timestamp, number: u32, expires_ms: Option<u64>) -> Backup {
    let was_there =
        |history: &&History| history.begin.time <= time && !(history.is_over && history.time() <= time);
    let part = |history: &History| {
        let Folder { cluster, table, partition } = history.folder();
        let (lower, upper) = (history.row.lower.clone(), history.row.upper.clone());
        Part { lower, upper, source: Source { cluster, table, partition, time } }
    };
    Backup {
        id: JobId { ms: 1, random: number },
        name: "backup".to_owned(),
        kind: BackupKind::User,
        table: Vec::new(),
        time,
        items: 0,
        bytes: 0,
        expires_ms,
        parts: table.iter().filter(was_there).map(part).collect(),
    }
}

fn put_backup(fixture: &Fixture, backup: &Backup) {
    fixture.put([(format!("{}{}", backups(CLUSTER), backup.id), Bytes::from(backup.encode()))]);
}

#[test]
fn interrupted_gc_keeps_all_retained_data() {
    for seed in seeds(20) {
        let (random, fixture) = (&mut Random(seed), Fixture::new(seed));
        let table = random_table(random, DAY_NS);
        table.iter().for_each(|history| archive(&fixture, history, random));
        let now = table.iter().map(|history| history.time().0).max().unwrap_or_default() + DAY_NS;
        let from = random.below(now);
        let mut promised: Vec<RebuildRequest> = Vec::new();
        for history in table.iter().filter(|history| !history.is_over) {
            let is_promised =
                |until: &RebuildLimit| !matches!(until, RebuildLimit::Time(time) if time.0 < from);
            let untils =
                all_limits(history).into_iter().filter(|until| !matches!(until, RebuildLimit::Slot(_)));
            promised.extend(untils.filter(is_promised).map(|until| wanted(history, until)));
        }
        for number in 0..random.below(4) as u32 {
            let backup = backup(&table, Timestamp(1 + random.below(now)), number, None);
            put_backup(&fixture, &backup);
            let part = |part: &Part| RebuildRequest::of(&part.source, &part.lower, part.upper.as_deref());
            promised.extend(backup.parts.iter().map(part));
        }
        let all = |fixture: &Fixture| -> Vec<Option<Content>> {
            promised
                .iter()
                .map(|wanted| rebuilt(fixture, wanted, 1000).ok().map(|(_, items)| items))
                .collect()
        };
        let before = all(&fixture);
        let windows = [Window { table: TABLE, from_ms: from / 1_000_000 }];
        loop {
            fixture.store.set_faults(StoreFaults { failed_ppm: 30_000, ..StoreFaults::default() });
            let collected =
                fixture.run(collect_garbage(&fixture.store, CLUSTER, &windows, 0, now / 1_000_000));
            fixture.store.set_faults(StoreFaults::default());
            let after = all(&fixture);
            for (wanted, (before, after)) in promised.iter().zip(before.iter().zip(&after)) {
                assert!(before.is_none() || before == after, "seed={seed}: {wanted:?} is not as before");
            }
            if collected.is_ok() {
                break;
            }
        }
    }
}

/// A partition with one entry per day.
fn daily(history: &mut History, days: u64) {
    for _ in 0..days {
        history.write(Timestamp(history.time().0 + DAY_NS), &[put(b"key", b"")], &[]);
    }
}

/// Deletes what is not needed for the times from a day on.
fn collected(fixture: &Fixture, from_day: u64, now_ms: u64) -> GcCounts {
    let windows = [Window { table: TABLE, from_ms: from_day * DAY_MS }];
    fixture.run(collect_garbage(&fixture.store, CLUSTER, &windows, 0, now_ms)).unwrap()
}

#[test]
fn a_window_keeps_the_newest_verified_snapshot_a_spare_and_their_logs() {
    let (fixture, mut history) = (Fixture::new(1), History::new(whole(5)));
    daily(&mut history, 40);
    let logs: Vec<_> = (0..8).map(|log| history.log_of(5 * log, 5 * log + 5)).collect();
    let bases: Vec<_> = [4, 14, 24, 29, 34].map(|step| history.base(step, 1, step != 29)).into();
    fixture.put(logs.clone());
    bases.iter().for_each(|base| fixture.put(base.clone()));
    let gaps = [1, 32].map(|day| GapName {
        from: Timestamp(day * DAY_NS),
        to: Timestamp(day * DAY_NS + 1),
        partition: PartitionId(5),
    });
    fixture.put(gaps.map(|gap| (gap.in_folder(history.folder()), Bytes::new())));
    // The window shrinks by a day. By day 31 there are snapshots of days 5, 15, 25 and 30, the last unconfirmed.
    let done = collected(&fixture, 32, 0);
    let stays: Vec<&String> =
        logs[3..].iter().chain(bases[1..].iter().flatten()).map(|(name, _)| name).collect();
    let names = fixture.store.names();
    assert!(stays.iter().all(|name| names.contains(name)), "{names:?}");
    assert_eq!(names.len(), stays.len() + 1, "and the later gap: {names:?}");
    assert_eq!(done.objects, 3 + 2 + 1);
}

#[test]
fn a_parent_is_deleted_when_neither_child_needs_it() {
    let (fixture, mut history) = (Fixture::new(1), History::new(whole(1)));
    daily(&mut history, 3);
    let mut children = history.split(b"m".to_vec(), [2, 3]);
    fixture.put([history.log_of(0, 4)]);
    fixture.put(history.base(1, 1, true));
    for half in &mut children {
        fixture.put_parent(half);
        half.write(Timestamp(half.time().0 + DAY_NS), &[], &[]);
        fixture.put([half.log_of(0, 1)]);
    }
    let is_there =
        || fixture.store.names().iter().any(|name| name.starts_with(&history.folder().to_string()));
    fixture.put(children[0].base(0, 1, true));
    collected(&fixture, 30, 0);
    assert!(is_there(), "the right half has nothing else");
    fixture.put(children[1].base(0, 1, true));
    collected(&fixture, 3, 0);
    assert!(is_there(), "the window begins before the split");
    collected(&fixture, 30, 0);
    assert!(!is_there());
    for half in &children {
        let (_, items) =
            rebuilt(&fixture, &RebuildRequest::all(half.folder(), RebuildLimit::End), 0).unwrap();
        assert_eq!(items, half.last().content);
    }
}

#[test]
fn unfinished_snapshots_and_replaced_objects_expire() {
    let (fixture, history) = (Fixture::new(1), History::new(whole(5)));
    let part = PartName { slot: Slot(5), writer: 1, number: 0 }.in_folder(history.folder());
    let kept = part.replace("/part/", "/kept/");
    fixture.put([&part, &kept].map(|name| (name.clone(), Bytes::from_static(b"items"))));
    let now_ms = fixture.runtime.wall_ns() / 1_000_000;
    assert_eq!(collected(&fixture, 0, now_ms + DAY_MS), GcCounts::default());
    assert_eq!(collected(&fixture, 0, now_ms + 3 * DAY_MS), GcCounts { objects: 1, bytes: 5 });
    assert_eq!(fixture.store.names(), [kept]);
    assert_eq!(collected(&fixture, 0, now_ms + 8 * DAY_MS), GcCounts { objects: 1, bytes: 5 });
}

#[test]
fn a_table_is_collected_when_no_row_window_or_backup_needs_it() {
    let fixture = Fixture::new(1);
    let mut catalogue =
        History::new(PartitionRow { table: TableId::CATALOGUE, ..whole(PartitionId::CATALOGUE.0) });
    let row = Operation::Put {
        key: Rc::from(sequence_key()),
        image: Rc::from(encode_item(&SequenceRow { last: 9 }.to_attributes())),
    };
    catalogue.write(Timestamp(1), &[row], &[]);
    fixture.put([catalogue.log_of(0, 1)]);
    // Table 12 may be newer than the catalogue snapshot.
    for (table, partition) in [(TABLE, 5), (TableId(12), 13)] {
        let mut history = History::new(PartitionRow { table, ..whole(partition) });
        daily(&mut history, 3);
        fixture.put([history.log_of(0, 3)]);
        if table == TABLE {
            put_backup(&fixture, &backup(&[history], Timestamp(2 * DAY_NS), 1, Some(50 * DAY_MS)));
        }
    }
    let has =
        |table| fixture.store.names().iter().any(|name| name.starts_with(&table_folder(CLUSTER, table)));
    collected(&fixture, 30, 40 * DAY_MS);
    assert!(has(TABLE), "there is a backup");
    assert_eq!(collected(&fixture, 30, 50 * DAY_MS).objects, 2);
    assert!(!has(TABLE) && has(TableId(12)) && has(TableId::CATALOGUE));
    let table = Attribute { name: "sk".to_owned(), value: AttributeValue::S("odd".to_owned()) };
    let row = encode_item(&Attributes::new(vec![table]));
    catalogue.write(
        Timestamp(2),
        &[Operation::Put { key: Rc::from(table_key("odd")), image: Rc::from(row) }],
        &[],
    );
    fixture.put([catalogue.log_of(1, 2)]);
    let mut unknown = History::new(whole(5));
    daily(&mut unknown, 3);
    fixture.put([unknown.log_of(0, 3)]);
    collected(&fixture, 30, 50 * DAY_MS);
    assert!(has(TABLE), "no table is taken for gone while a row cannot be read");
}
