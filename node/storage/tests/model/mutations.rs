//! Mutation tests: disabling a format guarantee must cause the violation that it prevents.

use super::{
    caught,
    common::*,
    fault_profile::FaultProfile,
    world::{End, Step, World, run},
};
use evenkeel_host::{BLOCK_BYTES, FileId, Mutant, memory::TestRuntime};
use evenkeel_model::PartitionId;
use evenkeel_storage::OpenError;
use evenkeel_storage::mutants::{
    ACKNOWLEDGED_UNFLUSHED, CHAIN_IGNORED, CLIP_FORGOTTEN, CONSISTENCY_POINT_OVERRUN, DURABLE_FRAME_IGNORED,
    FOLD_INTERRUPTED, GAP_IGNORED, INSTALLED_UNCOMMITTED, KEY_NOT_IN_FILTER, ONE_PAIR, PAGE_UNCHECKED,
    REMOVAL_OMITTED, REPLAY_STARTS_LATE, RUN_LEFT_OUT, RUNS_REORDERED, SPLIT_RECORD_IGNORED,
    SUPERBLOCK_FIRST, TOMBSTONE_DROPPED,
};
use evenkeel_storage::space::anchor::COPY_BLOCKS;
use std::time::Duration;

/// A mutant that survives this many seeds needs a favoured operation or a script.
const SEEDS: u64 = 20;

const NO_PREFIX: &str = "what was found is not what any";
const SILENT_LOSS: &str = "changed and what was acknowledged is gone";
const NO_CREATION: &str = "expected the creation of partition";

/// Each mutant, a part of the message of its violation, and the operation that its runs favour.
static MUTANTS: [([Mutant; 1], &str, Option<Step>); 15] = [
    ([ACKNOWLEDGED_UNFLUSHED], NO_PREFIX, None),
    ([DURABLE_FRAME_IGNORED], SILENT_LOSS, None),
    ([SUPERBLOCK_FIRST], "expected a manifest chunk", None),
    ([PAGE_UNCHECKED], SILENT_LOSS, None),
    ([CONSISTENCY_POINT_OVERRUN], "after a merge, and was", Some(flush_past_a_consistency_point)),
    ([INSTALLED_UNCOMMITTED], NO_PREFIX, Some(World::install)),
    ([GAP_IGNORED], "is taken for whole", None),
    ([CLIP_FORGOTTEN], "is not what was appended", Some(split_and_read)),
    ([SPLIT_RECORD_IGNORED], NO_CREATION, Some(split_and_read)),
    ([REMOVAL_OMITTED], "free extent", None),
    ([REPLAY_STARTS_LATE], NO_CREATION, None),
    ([TOMBSTONE_DROPPED], "is not what was appended", Some(flush_and_read)),
    ([RUNS_REORDERED], "is not what was appended", Some(flush_and_read)),
    ([KEY_NOT_IN_FILTER], "a get returns", Some(flush_and_read)),
    ([FOLD_INTERRUPTED], "content hash of merged runs", Some(flush_and_read)),
];

fn flush_past_a_consistency_point(world: &mut World, id: PartitionId) -> Result<(), End> {
    world.set_consistency_point(id);
    world.apply_and_compare(id)?;
    world.checkpoint(id);
    world.runtime.pass(&world.disk, Duration::from_millis(20));
    Ok(())
}

fn flush_and_read(world: &mut World, id: PartitionId) -> Result<(), End> {
    world.apply_and_compare(id)?;
    world.checkpoint(id);
    world.runtime.pass(&world.disk, Duration::from_millis(20));
    world.apply_and_compare(id)
}

fn split_and_read(world: &mut World, id: PartitionId) -> Result<(), End> {
    if world.random.once_in(4) {
        world.split(id);
    }
    world.apply_and_compare(id)
}

#[test]
fn every_mutant_causes_its_violation() {
    for (mutant, violation, favoured) in &MUTANTS {
        let run = |seed, mutants| run(seed, FaultProfile::Calm, mutants, *favoured).err();
        let detects = |seed: &u64| {
            let error = std::panic::catch_unwind(|| run(*seed, mutant))
                .unwrap_or_else(|panic| panic.downcast_ref().cloned());
            println!("{mutant:?}, seed={seed}: {error:?}");
            error.is_some_and(|error| error.contains(violation))
        };
        let seed =
            (0..SEEDS).find(detects).unwrap_or_else(|| panic!("{mutant:?} does not cause `{violation}`"));
        assert_eq!(run(seed, &[]), None, "seed={seed} fails without {mutant:?}");
    }
}

#[test]
fn a_checkpoint_survives_the_loss_of_one_pair_of_superblocks() {
    for mutants in [&[][..], &[ONE_PAIR]] {
        let (runtime, disk, engine) = started_with(config());
        flush_and_commit(&runtime, &disk, &engine, P1, b"old");
        runtime.set_mutants(mutants);
        flush_and_commit(&runtime, &disk, &engine, P1, b"new");
        let disk = disk.cut_power(|_, _, _| false);
        for block in &COPY_BLOCKS[..2] {
            disk.rot(FileId::Pages, block * BLOCK_BYTES as u64 + 40, 0);
        }
        let (_, recovery) = open(&TestRuntime::new(2), &disk, config()).unwrap();
        let expected = if mutants.is_empty() { b"new" } else { b"old" };
        assert_eq!(recovery.partitions[0].begun.as_deref(), Some(&expected[..]));
    }
}

/// Of two frames in flight only the second lands. The next run appends `later` entries, and crashes too. Returns whether
/// recovery then takes the stale frame for a part of the WAL.
fn replays_a_stale_frame(mutants: &'static [Mutant], earlier: u64, later: u64) -> bool {
    let mut disk = started_with(config()).1.cut_power(|_, _, _| false);
    let mut last = 0;
    for (seed, durable, in_flight) in [(2, earlier, 2), (3, later, 0), (4, 0, 0)] {
        let runtime = TestRuntime::new(seed);
        runtime.set_mutants(mutants);
        let engine = match open(&runtime, &disk, config()) {
            Ok((engine, _)) if engine.end(P1).slot.0 == last => engine,
            Ok(_) => return true,
            Err(OpenError::Corrupt { expected, found, .. }) => {
                assert!(expected.starts_with("a slot"), "expected {expected}, found {found}");
                return true;
            }
            Err(error) => panic!("{error}"),
        };
        let append = |slot| engine.append_next(P1, put(slot, "k", &[1; 3000])).unwrap();
        for _ in 0..durable {
            last += 1;
            runtime.block_on(&disk, append(last)).unwrap();
        }
        disk.set_automatic(false);
        for offset in 1..=in_flight {
            drop(append(last + offset));
            runtime.run_ready();
        }
        if let Some(&second) = disk.in_flight().get(1) {
            disk.complete(second);
        }
        disk = disk.cut_power(|_, _, _| false);
        runtime.stop();
    }
    false
}

/// The run and the chain of checksums back each other up: what one lets through, the other stops.
#[test]
fn the_run_and_the_chain_each_suffice_to_reject_a_stale_frame() {
    // The frames take every position in a segment.
    let replays =
        |mutants| (0..8).any(|earlier| (0..3).any(|later| replays_a_stale_frame(mutants, earlier, later)));
    assert!(replays(&[RUN_LEFT_OUT, CHAIN_IGNORED]));
    for mutants in [&[][..], &[RUN_LEFT_OUT], &[CHAIN_IGNORED]] {
        assert!(!replays(mutants), "{mutants:?}");
        for seed in 0..SEEDS {
            assert_eq!(caught(seed, FaultProfile::Storm, mutants).err(), None, "{mutants:?}, seed={seed}");
        }
    }
}

#[test]
fn a_device_that_lies_about_its_flushes_is_noticed() {
    let caught = (0..60).filter(|&seed| caught(seed, FaultProfile::Lies, &[]).is_err()).count();
    assert!(caught > 20, "{caught} of 60 seeds noticed");
}
