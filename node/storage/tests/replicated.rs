//! The log as consensus writes it: replaced entries, promises, chosen slots, snapshots.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::common::*;
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime, seeds};
use evenkeel_model::{Ballot, Slot, Timestamp};
use evenkeel_storage::{CheckpointError, EngineConfig, Entry, Position, PreparedSnapshot, Refused};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

fn ballot(round: u64) -> Ballot {
    Ballot { round, replica: 1 }
}

fn accepted(round: u64, chosen: u64, entry: Entry) -> Entry {
    Entry { ballot: ballot(round), chosen: Slot(chosen), ..entry }
}

/// Appends an entry chained to the previous slot's.
fn accept(engine: &TestEngine, entry: Entry) {
    let before = engine.position(P1, Slot(entry.slot.0 - 1)).unwrap();
    let checksum = entry.checksum(P1, G1, before.checksum);
    drop(engine.append(P1, entry, checksum).unwrap());
}

fn keys(runtime: &TestRuntime, disk: &MemoryDisk, engine: &TestEngine) -> Vec<String> {
    let text = |(key, image): (Vec<u8>, Vec<u8>)| {
        format!("{}={}", String::from_utf8(key).unwrap(), String::from_utf8(image).unwrap())
    };
    items(runtime, disk, engine, P1).into_iter().map(text).collect()
}

#[test]
fn overwriting_a_slot_truncates_the_log_from_there() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=4 {
        accept(&engine, accepted(1, 0, put(slot, &format!("k{slot}"), b"old")));
    }
    accept(&engine, accepted(2, 1, put(3, "k3", b"new")));
    assert_eq!(engine.end(P1).slot, Slot(3));
    let newest = |key: &[u8]| runtime.block_on(&disk, engine.reader().newest(P1, key)).unwrap();
    assert_eq!(newest(b"k3").image.as_deref(), Some(&b"new"[..]));
    assert_eq!(newest(b"k4").image, None, "what was dropped is not pending any more");
    let bytes = engine.statistics().memtable_bytes;
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.last_slot, found.applied.slot, found.promised), (Slot(3), Slot(1), ballot(2)));
    let pending: Vec<(u64, u64)> =
        found.pending.iter().map(|(entry, _)| (entry.slot.0, entry.ballot.round)).collect();
    assert_eq!(pending, [(2, 2), (3, 2)], "accepting an entry accepts all before it");
    assert_eq!(keys(&runtime, &disk, &engine), ["k1=old"], "only what is known to be chosen is applied");
    assert_eq!(engine.statistics().memtable_bytes, bytes);
    engine.apply_to(P1, Slot(3));
    assert_eq!(keys(&runtime, &disk, &engine), ["k1=old", "k2=old", "k3=new"]);
    assert_eq!(engine.statistics().pending_bytes, 0);
}

#[test]
fn a_promise_in_the_frame_where_a_flush_began_survives_two_restarts() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"meta")).unwrap();
    accept(&engine, accepted(1, 0, put(1, "k", b"v")));
    engine.apply_to(P1, Slot(1));
    runtime.pass(&disk, Duration::from_secs(1));
    // A frame is open when the flush starts, and the flushed state does not include the promise.
    drop(engine.append_next(P2, put(1, "k", b"v")).unwrap());
    engine.trees().set_consistency_point(P1, b"at 1").unwrap();
    drop(engine.promise(P1, ballot(5)).unwrap());
    flush_and_commit(&runtime, &disk, &engine, P1, b"at 1");
    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!(found.promised, ballot(5));

    // The WAL releases unneeded segments.
    engine.apply_to(P2, Slot(1));
    flush_and_commit(&runtime, &disk, &engine, P2, b"at 1");
    drop(engine.append_next(P2, put(2, "k", b"v")).unwrap());
    let (.., found) = restarted(&runtime, &disk, engine);
    assert_eq!(found.promised, ballot(5));
}

#[test]
fn promises_and_acceptances_come_back_as_they_were_written() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=3 {
        accept(&engine, accepted(1, 0, put(slot, "k", b"v")));
    }
    drop(engine.promise(P1, ballot(5)).unwrap());
    let upto = engine.position(P1, Slot(2)).unwrap();
    drop(engine.accepted(P1, ballot(4), upto, Slot(1)).unwrap());
    let (_, _, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.promised, found.applied.slot), (ballot(5), Slot(1)));
    let rounds: Vec<u64> = found.pending.iter().map(|(entry, _)| entry.ballot.round).collect();
    assert_eq!(rounds, [4, 1]);
    assert_eq!(engine.end(P1), engine.position(P1, Slot(3)).unwrap());
}

#[test]
fn recovery_returns_recent_metadata_and_the_last_lasting_of_each_kind() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=5u64 {
        let mut entry = put(slot, "k", b"v");
        entry.timestamp.0 = 600 * slot;
        entry.metadata = format!("note {slot}").into_bytes().into();
        entry.lasting = slot <= 3;
        entry.has_kind = slot == 1;
        entry.chosen = Slot(slot - 1);
        accept(&engine, entry);
    }
    let (.., found) = restarted(&runtime, &disk, engine);
    let lasting: Vec<&[u8]> = found.lasting.iter().map(|entry| &entry.metadata[..]).collect();
    assert_eq!(lasting, [b"note 1", b"note 3"]);
    let recent: Vec<u64> = found.recent.iter().map(|entry| entry.slot.0).collect();
    assert_eq!(recent, [4], "a thousand nanoseconds before the last applied one");
    assert_eq!(&found.pending[0].0.metadata[..], b"note 5");
}

/// A prepared snapshot with these keys and the caller's state.
fn prepared(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: &TestEngine,
    keys: &[&str],
) -> PreparedSnapshot<MemoryDisk, TestRuntime> {
    let mut items = keys.iter().map(|key| (Rc::from(key.as_bytes()), Rc::from(*b"s")));
    runtime.block_on(disk, async {
        let content = engine.trees().load_content(P1, async || items.next()).await.unwrap();
        engine.trees().prepare(P1, content, b"state").await.unwrap()
    })
}

#[test]
fn a_snapshot_is_installed_atomically() {
    for steps in 0..=3 {
        let (runtime, disk, engine) = started_with(config());
        accept(&engine, accepted(1, 0, put(1, "k1", b"old")));
        accept(&engine, accepted(1, 1, put(2, "k2", b"old")));
        engine.apply_to(P1, Slot(1));
        let base = Position { slot: Slot(9), checksum: 99 };
        if steps >= 1 {
            drop(prepared(&runtime, &disk, &engine, &["given up"]));
        }
        if steps == 2 {
            drop(prepared(&runtime, &disk, &engine, &["a", "b", "c"]));
        }
        if steps == 3 {
            let ready = prepared(&runtime, &disk, &engine, &["a", "b", "c"]);
            let installed = ready.install(base, Timestamp(7)).unwrap();
            assert_eq!(keys(&runtime, &disk, &engine), ["a=s", "b=s", "c=s"]);
            let refused = engine.promise(P1, ballot(3)).err();
            assert_eq!(refused, Some(Refused::Sealed), "before it is durable nothing is written behind it");
            runtime.block_on(&disk, installed.until_durable()).unwrap();
            accept(&engine, accepted(2, 9, put(10, "d", b"t")));
        }
        let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
        if steps < 3 {
            assert_eq!((found.applied.slot, found.last_slot, found.begun), (Slot(1), Slot(2), None));
            assert_eq!(keys(&runtime, &disk, &engine), ["k1=old"], "after {steps} steps");
            continue;
        }
        assert_eq!((found.applied, found.last_slot), (base, Slot(10)));
        assert_eq!(found.begun.as_deref(), Some(&b"state"[..]));
        engine.apply_to(P1, Slot(10));
        assert_eq!(keys(&runtime, &disk, &engine), ["a=s", "b=s", "c=s", "d=t"]);
    }
}

#[test]
fn an_install_keeps_only_entries_that_chain_to_the_snapshot() {
    for (has_content, same, last) in [(true, true, 4), (true, false, 2), (false, true, 4), (false, false, 2)]
    {
        let (runtime, disk, engine) = started_with(config());
        for slot in 1..=4 {
            accept(&engine, accepted(1, 0, put(slot, "k", b"v")));
        }
        let mut base = engine.position(P1, Slot(2)).unwrap();
        base.checksum ^= u128::from(!same);
        if has_content {
            let installed = prepared(&runtime, &disk, &engine, &["s"]).install(base, Timestamp(7)).unwrap();
            runtime.block_on(&disk, installed.until_durable()).unwrap();
        } else {
            drop(engine.begin(P1, base, Timestamp(7), b"state").unwrap());
        }
        assert_eq!((engine.end(P1).slot, engine.position(P1, Slot(2))), (Slot(last), Some(base)));
        let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
        assert_eq!((found.last_slot, found.applied), (Slot(last), base));
        assert_eq!(found.begun.as_deref(), Some(&b"state"[..]));
        engine.apply_to(P1, Slot(last));
        let mut expected = vec!["k=v"; usize::from(same)];
        if has_content {
            expected.push("s=s");
        }
        assert_eq!(keys(&runtime, &disk, &engine), expected);
    }
}

#[test]
fn an_install_waits_for_the_running_flush_and_blocks_new_ones() {
    let (runtime, disk, engine) = started_with(config());
    accept(&engine, accepted(1, 0, put(1, "k1", b"old")));
    engine.apply_to(P1, Slot(1));
    let merge = engine.trees().checkpoint(P1, b"old");
    let mut items = [(Rc::from(*b"a"), Rc::from(*b"s"))].into_iter();
    let content = runtime.block_on(&disk, engine.trees().load_content(P1, async || items.next())).unwrap();
    let mut preparing = Box::pin(engine.trees().prepare(P1, content, b"state"));
    let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
    assert!(preparing.as_mut().poll(context).is_pending());
    runtime.block_on(&disk, merge).unwrap();
    let ready = runtime.block_on(&disk, preparing).unwrap();
    let base = Position { slot: Slot(9), checksum: 99 };
    let installed = ready.install(base, Timestamp(7)).unwrap();
    // A commit that started earlier records the old data.
    runtime.block_on(&disk, installed.until_durable()).unwrap();
    let refused = runtime.block_on(&disk, engine.trees().checkpoint(P1, b"old"));
    assert_eq!(refused, Err(CheckpointError::InProgress { id: P1 }));
    drop(installed);
    runtime.block_on(&disk, engine.trees().checkpoint(P1, b"new")).unwrap();
    let (.., found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.applied, found.begun.as_deref()), (base, Some(&b"state"[..])));
}

#[test]
fn a_checkpoint_that_began_before_an_install_does_not_make_it_durable() {
    let (runtime, disk, engine) = started_with(config());
    accept(&engine, accepted(1, 0, put(1, "k1", b"old")));
    engine.apply_to(P1, Slot(1));
    runtime.block_on(&disk, engine.trees().checkpoint(P1, b"old")).unwrap();
    let ready = prepared(&runtime, &disk, &engine, &["a"]);
    let checkpoint = engine.committer().commit_checkpoint();
    let mut checkpoint = Box::pin(checkpoint);
    let context = &mut std::task::Context::from_waker(std::task::Waker::noop());
    assert!(checkpoint.as_mut().poll(context).is_pending());
    runtime.run_ready();
    let installed = ready.install(Position { slot: Slot(9), checksum: 99 }, Timestamp(7)).unwrap();
    runtime.block_on(&disk, checkpoint).unwrap();
    assert_eq!(engine.promise(P1, ballot(3)).err(), Some(Refused::Sealed), "that checkpoint began earlier");
    runtime.block_on(&disk, installed.until_durable()).unwrap();
    assert!(engine.promise(P1, ballot(3)).is_ok());
}

#[test]
fn applied_entries_are_kept_for_others_up_to_a_size() {
    let (.., engine) = started_with(config());
    engine.set_entry_cache_bytes(P1, 3 * 200);
    for slot in 1..=10 {
        accept(&engine, accepted(1, slot - 1, put(slot, "k", &[7; 100])));
        engine.apply_to(P1, Slot(slot));
    }
    assert!(engine.entry(P1, Slot(3)).is_none());
    let (entry, checksum) = engine.entry(P1, Slot(9)).unwrap();
    assert_eq!(checksum, entry.checksum(P1, G1, engine.position(P1, Slot(8)).unwrap().checksum));
    engine.set_entry_cache_bytes(P1, 0);
    assert!(engine.entry(P1, Slot(10)).is_none());
    assert_eq!(engine.position(P1, Slot(10)), Some(engine.end(P1)));
}

#[test]
fn cached_entries_are_evicted_for_memtables_oldest_first() {
    let disk = MemoryDisk::automatic();
    let runtime = TestRuntime::new(1);
    let max = 64 * 1024;
    let (engine, _) = open(&runtime, &disk, EngineConfig { memtable_bytes_max: max, ..config() }).unwrap();
    for id in [P1, P2] {
        runtime.block_on(&disk, engine.create_partition(id, G1, b"")).unwrap();
        engine.set_entry_cache_bytes(id, 1 << 20);
    }
    let write = |id, slot, key: &str| {
        drop(engine.append_next(id, put(slot, key, &[7; 1000])).unwrap());
        engine.apply_to(id, Slot(slot));
        let statistics = engine.statistics();
        assert!(statistics.memtable_bytes + statistics.recent_bytes <= max, "{statistics:?}");
        runtime.run_ready();
    };
    let first = |id| (1..).find(|&slot| engine.entry(id, Slot(slot)).is_some()).unwrap();
    for slot in 1..=10 {
        write(P1, slot, "k");
    }
    assert_eq!(first(P1), 1, "there is room for all");
    for slot in 1..=100 {
        write(P2, slot, "k");
    }
    assert!(engine.entry(P1, Slot(10)).is_none(), "they are older than all that is kept");
    let before = first(P2);
    for slot in 101..=130 {
        write(P2, slot, &format!("k{slot}"));
    }
    assert!(130 - first(P2) < (100 - before) / 2, "memtables have taken their memory");
    assert_eq!(engine.charge_state_bytes(P1, max), max / 4, "more than all may together: its share");
    assert!(engine.statistics().memtable_bytes_max < max);
    assert_eq!(engine.charge_state_bytes(P1, 0), max / 2);
}

/// The log in memory: the entry in each slot, and how far the log is chosen.
#[derive(Clone, Default)]
struct Model {
    log: Vec<(String, String, u64)>,
    chosen: usize,
    promised: u64,
}

impl Model {
    fn items(&self, upto: usize) -> Vec<String> {
        let content: BTreeMap<_, _> =
            self.log[..upto].iter().map(|(key, image, _)| (key.clone(), image.clone())).collect();
        content.iter().map(|(key, image)| format!("{key}={image}")).collect()
    }
}

#[test]
fn random_logs_of_many_ballots_survive_restarts() {
    for seed in seeds(300) {
        println!("seed={seed}");
        let mut random = Random(seed);
        let (mut runtime, mut disk, mut engine) = started_with(config());
        let mut model = Model::default();
        for step in 0..120u64 {
            match random.below(12) {
                0 => {
                    model.promised += random.below(3);
                    drop(engine.promise(P1, ballot(model.promised)).unwrap());
                }
                1..=3 => {
                    model.chosen += random.below((model.log.len() - model.chosen) as u64 + 1) as usize;
                    engine.apply_to(P1, Slot(model.chosen as u64));
                }
                4 => runtime.pass(&disk, Duration::from_millis(random.below(20))),
                5 if random.once_in(3) => {
                    let found;
                    (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
                    assert_eq!(found.last_slot.0 as usize, model.log.len(), "seed={seed} step={step}");
                    assert_eq!(found.promised.round, model.promised, "seed={seed} step={step}");
                    assert!(found.applied.slot.0 as usize <= model.chosen);
                    let rounds: Vec<u64> =
                        found.pending.iter().map(|(entry, _)| entry.ballot.round).collect();
                    let expected: Vec<u64> =
                        model.log[found.applied.slot.0 as usize..].iter().map(|entry| entry.2).collect();
                    assert_eq!(rounds, expected, "seed={seed} step={step}");
                    engine.apply_to(P1, Slot(model.chosen as u64));
                }
                _ => {
                    let from = if random.once_in(4) { model.chosen } else { model.log.len() };
                    let at = from + random.below((model.log.len() - from) as u64 + 1) as usize;
                    let key = format!("k{}", random.below(6));
                    let image = format!("{step}");
                    let entry = put(at as u64 + 1, &key, image.as_bytes());
                    accept(&engine, accepted(model.promised, model.chosen as u64, entry));
                    model.log.truncate(at);
                    let round = model.promised;
                    model.log.iter_mut().skip(model.chosen).for_each(|entry| entry.2 = entry.2.max(round));
                    model.log.push((key, image, round));
                }
            }
            let found = keys(&runtime, &disk, &engine);
            assert_eq!(found, model.items(model.chosen), "seed={seed} step={step}");
        }
    }
}

#[test]
fn a_checkpoint_knows_the_ballot_that_was_promised_by_accepting_an_entry() {
    let (runtime, disk, engine) = started_with(config());
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"meta")).unwrap();
    accept(&engine, accepted(2, 0, put(1, "k1", b"one")));
    engine.apply_to(P1, Slot(1));
    // Write until the WAL no longer needs the entry.
    for slot in 1..=20 {
        drop(engine.append_next(P2, put(slot, "filler", &[7; 4096])).unwrap());
        runtime.pass(&disk, Duration::from_millis(1));
    }
    engine.apply_to(P2, Slot(20));
    for id in [P1, P2] {
        runtime.block_on(&disk, engine.trees().checkpoint(id, b"state")).unwrap();
    }
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    runtime.pass(&disk, Duration::from_millis(50));
    assert!(engine.statistics().segments_live < 3, "{:?}", engine.statistics());
    let (_, _, _, found) = restarted(&runtime, &disk, engine);
    assert_eq!((found.applied.slot, found.promised), (Slot(1), ballot(2)));
}

/// A WAL with a partition's earlier incarnation, its drop, and the start of the current one.
fn come_back(applied: u64, more: u64) -> (TestRuntime, MemoryDisk, TestEngine) {
    let (runtime, disk, engine) = started_with(config());
    // Pins the WAL from its start.
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"other")).unwrap();
    for slot in 1..=4 {
        accept(&engine, accepted(1, slot - 1, put(slot, &format!("former{slot}"), b"v")));
    }
    runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
    runtime.block_on(&disk, engine.create_partition(P1, G1, b"meta")).unwrap();
    for slot in 1..=applied {
        accept(&engine, accepted(2, slot - 1, put(slot, &format!("k{slot}"), b"v")));
    }
    engine.apply_to(P1, Slot(applied));
    flush_and_commit(&runtime, &disk, &engine, P1, b"");
    for slot in applied + 1..=applied + more {
        accept(&engine, accepted(2, slot, put(slot, &format!("k{slot}"), b"v")));
    }
    (runtime, disk, engine)
}

#[test]
fn a_recreated_partition_inherits_nothing_from_its_old_incarnation() {
    for (applied, more) in [(0, 0), (0, 2), (1, 0), (2, 2), (6, 0), (6, 1)] {
        let (runtime, disk, engine) = come_back(applied, more);
        let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
        let end = applied + more;
        assert_eq!(found.last_slot, Slot(end), "{applied} and {more}");
        engine.apply_to(P1, Slot(end));
        let expected: Vec<String> = (1..=end).map(|slot| format!("k{slot}=v")).collect();
        assert_eq!(keys(&runtime, &disk, &engine), expected, "{applied} and {more}");
        runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
        let (.., found) = restarted(&runtime, &disk, engine);
        assert_eq!(found.id, P2, "its end counts");
    }
}

#[test]
fn entries_after_a_snapshot_are_dropped_with_their_partition() {
    let (runtime, disk, engine) = started_with(config());
    // Pins the WAL from its start.
    runtime.block_on(&disk, engine.create_partition(P2, G1, b"other")).unwrap();
    accept(&engine, accepted(1, 0, put(1, "k1", b"old")));
    let base = Position { slot: Slot(9), checksum: 99 };
    let installed = prepared(&runtime, &disk, &engine, &["a"]).install(base, Timestamp(7)).unwrap();
    runtime.block_on(&disk, installed.until_durable()).unwrap();
    drop(installed);
    accept(&engine, accepted(2, 9, put(10, "d", b"t")));
    runtime.block_on(&disk, engine.drop_partition(P1, G1)).unwrap();
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    let (.., found) = restarted(&runtime, &disk, engine);
    assert_eq!(found.id, P2, "its end explains the hole in its log");
}

#[test]
fn a_flush_ends_at_the_consistency_point_with_its_caller_state() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=5 {
        accept(&engine, accepted(1, slot - 1, put(slot, &format!("k{slot}"), b"v")));
    }
    engine.apply_to(P1, Slot(1));
    let before = engine.trees().checkpoint(P1, b"at 1");
    engine.apply_to(P1, Slot(3));
    engine.trees().set_consistency_point(P1, b"at 3").unwrap();
    assert!(
        matches!(engine.trees().set_consistency_point(P1, b"again"), Err(CheckpointError::InProgress { .. })),
        "it is not merged yet"
    );
    engine.apply_to(P1, Slot(4));
    runtime.block_on(&disk, before).unwrap();
    assert_eq!(engine.trees().last_consistency_point(P1), None);
    assert_eq!(runtime.block_on(&disk, engine.schedule().checkpoints_due()), Some(vec![P1]));
    runtime.block_on(&disk, engine.trees().checkpoint(P1, b"at 4")).unwrap();
    let at_point = engine.trees().last_consistency_point(P1).unwrap();
    assert_eq!(at_point.slot, Slot(3));
    runtime.block_on(&disk, engine.committer().commit_checkpoint()).unwrap();
    let counts = engine.flush_counts();
    assert_eq!((counts.flushes, counts.consistency_points, counts.consistency_points_skipped), (2, 1, 1));

    let (runtime, disk, engine, found) = restarted(&runtime, &disk, engine);
    assert_eq!(found.begun.as_deref(), Some(&b"at 3"[..]));
    assert_eq!((found.applied.slot, found.last_slot), (Slot(4), Slot(5)));
    assert_eq!(
        engine.trees().last_consistency_point(P1),
        None,
        "which slots were marked is not written down"
    );
    engine.apply_to(P1, Slot(5));
    assert_eq!(keys(&runtime, &disk, &engine), ["k1=v", "k2=v", "k3=v", "k4=v", "k5=v"]);

    // A tree of another shape, made at other times, has the same hash at the same slot.
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=3 {
        accept(&engine, accepted(1, slot - 1, put(slot, &format!("k{slot}"), b"v")));
        engine.apply_to(P1, Slot(slot));
        if slot == 3 {
            engine.trees().set_consistency_point(P1, b"at 3").unwrap();
        }
        runtime.block_on(&disk, engine.trees().checkpoint(P1, b"")).unwrap();
    }
    assert_eq!(engine.trees().last_consistency_point(P1), Some(at_point));
}

#[test]
fn installing_a_snapshot_clears_the_consistency_point() {
    let (runtime, disk, engine) = started_with(config());
    for slot in 1..=2 {
        accept(&engine, accepted(1, slot - 1, put(slot, "k", b"v")));
    }
    engine.apply_to(P1, Slot(2));
    engine.trees().set_consistency_point(P1, b"at 2").unwrap();
    let content = runtime.block_on(&disk, engine.trees().load_content(P1, async || None)).unwrap();
    let prepared = runtime.block_on(&disk, engine.trees().prepare(P1, content, b"at 9")).unwrap();
    let installed = prepared.install(Position { slot: Slot(9), checksum: 7 }, Timestamp(9)).unwrap();
    runtime.block_on(&disk, installed.until_durable()).unwrap();
    drop(installed);
    runtime.block_on(&disk, engine.trees().checkpoint(P1, b"later")).unwrap();
    assert_eq!(
        (engine.trees().last_consistency_point(P1), engine.flush_counts().consistency_points),
        (None, 0)
    );
}
