//! Splits partitions, with power cuts at any point. Afterwards there is either the parent or there are both children,
//! and nothing is lost or doubled.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    BLOCK_BYTES, FileId, Runtime,
    memory::{Faults, MemoryDisk, TestRuntime},
};
use evenkeel_model::{Generation, PartitionId, Slot, Timestamp, item::stored_item_bytes};
use evenkeel_storage::{
    CheckpointError, Child, Damage, Durable, EngineConfig, Entry, Operation, PartitionError,
    PendingTreeSplit, RangeQuery, RecoveredPartition, Recovery,
    engine::inspect::{Inspection, inspect},
    tree::page::PAGE_MAGIC,
};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

const ITEMS_PER_ENTRY: usize = 25;

/// The left child of the first split. It has the higher id, to check that children are ordered by key.
const LEFT: PartitionId = PartitionId(21);
const RIGHT: PartitionId = PartitionId(20);
/// The children of the right one.
const NEAR: PartitionId = PartitionId(31);
const FAR: PartitionId = PartitionId(32);
const G2: Generation = Generation(2);

type Model = BTreeMap<Vec<u8>, Vec<u8>>;
/// The last slot and the items of each partition.
type State = BTreeMap<PartitionId, (u64, Model)>;

struct World {
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
    /// The state after each record since the last restart.
    states: Vec<State>,
    /// The last of these that is acknowledged.
    acknowledged: Rc<Cell<usize>>,
    /// Steps of disk and clock until the power is cut.
    steps_left: u64,
}

/// Large enough that no write is rejected.
fn roomy() -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = 1024 * config.wal.segment_bytes;
    config.wal.frames_queued_max = 1000;
    config
}

fn key(number: u32) -> String {
    format!("key {number:05}")
}

fn meta(id: PartitionId) -> Vec<u8> {
    format!("partition {id}").into_bytes()
}

/// The caller's state for a partition.
fn state_of(id: PartitionId) -> Rc<[u8]> {
    Rc::from(format!("{id} knows").as_bytes())
}

impl World {
    fn new(seed: u64, steps_left: u64) -> World {
        let disk = MemoryDisk::faulty(Faults::crashes_only(seed));
        let runtime = TestRuntime::new(seed);
        let (engine, _) = open(&runtime, &disk, roomy()).unwrap();
        runtime.block_on(&disk, engine.create_partition(P1, G1, &meta(P1))).unwrap();
        let states = vec![State::from([(P1, (0, Model::new()))])];
        World { disk, runtime, engine, states, acknowledged: Rc::default(), steps_left }
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    fn state(&self) -> &State {
        self.states.last().unwrap()
    }

    /// Records the state after a record.
    fn learn(&mut self, state: State, durable: Durable) {
        self.states.push(state);
        let index = self.states.len() - 1;
        let acknowledged = Rc::clone(&self.acknowledged);
        self.runtime.spawn(async move {
            durable.await.unwrap();
            acknowledged.set(index.max(acknowledged.get()));
        });
    }

    /// Gives these items other images and removes every tenth, some at a time. All of it is applied at once.
    fn write(&mut self, id: PartitionId, numbers: Range<u32>, byte: u8) {
        let numbers: Vec<u32> = numbers.collect();
        for numbers in numbers.chunks(ITEMS_PER_ENTRY) {
            let mut state = self.state().clone();
            let (slot, model) = state.get_mut(&id).unwrap();
            *slot += 1;
            let mut operations = Vec::new();
            for &number in numbers {
                let key = key(number).into_bytes();
                if number % 10 == u32::from(byte) {
                    operations.push(Operation::Delete { key: Rc::from(&key[..]) });
                    model.remove(&key);
                } else {
                    let image = vec![byte; 150 + number as usize % 100];
                    operations.push(Operation::Put { key: Rc::from(&key[..]), image: Rc::from(&image[..]) });
                    model.insert(key, image);
                }
            }
            let entry = entry(*slot, operations);
            let slot = Slot(*slot);
            let durable = self.engine.append_next(id, entry).unwrap();
            self.engine.apply_to(id, slot);
            self.learn(state, durable);
        }
    }

    fn split(&mut self, id: PartitionId, at: u32, [left, right]: [PartitionId; 2]) {
        let mut state = self.state().clone();
        let (slot, mut low) = state.remove(&id).unwrap();
        let high = low.split_off(key(at).as_bytes());
        state.extend([(left, (slot, low)), (right, (slot, high))]);
        let metas = [left, right].map(meta);
        let children = [
            Child { id: left, generation: G2, meta: &metas[0] },
            Child { id: right, generation: G2, meta: &metas[1] },
        ];
        let durable = self.engine.split(id, key(at).as_bytes(), children).unwrap();
        self.learn(state, durable);
    }

    /// Lets disk and clock take some steps; `None` if the power is cut meanwhile.
    fn pass(&mut self, steps: u64) -> Option<()> {
        for _ in 0..steps {
            self.steps_left = self.steps_left.checked_sub(1)?;
            self.runtime.run_ready();
            self.runtime.step(&self.disk);
        }
        self.runtime.run_ready();
        Some(())
    }

    /// Waits for a part of the engine's work; `None` if the power is cut meanwhile.
    fn finish(&mut self, task: impl Future<Output = Result<(), CheckpointError>> + 'static) -> Option<()> {
        let is_done = Rc::new(Cell::new(false));
        let reported = Rc::clone(&is_done);
        self.runtime.spawn(async move {
            task.await.unwrap();
            reported.set(true);
        });
        while !is_done.get() {
            self.pass(1)?;
        }
        Some(())
    }

    fn commit_checkpoint(&mut self) -> Option<()> {
        let engine = self.engine.clone();
        self.finish(async move { engine.committer().commit_checkpoint().await })
    }

    fn checkpoint(&mut self, id: PartitionId) -> Option<()> {
        self.finish(self.engine.trees().checkpoint(id, &state_of(id)))?;
        self.commit_checkpoint()
    }

    /// Runs all pending physical splits, as the partition layer does.
    fn split_all(&mut self) -> Option<()> {
        while let Some(PendingTreeSplit { parent, parts }) =
            self.engine.trees().pending_tree_splits().into_iter().next()
        {
            let states: Vec<_> = parts.into_iter().map(state_of).collect();
            self.finish(self.engine.trees().split_tree(parent, &states))?;
        }
        self.commit_checkpoint()
    }

    fn items(&self, id: PartitionId) -> Model {
        items(&self.runtime, &self.disk, &self.engine, id).into_iter().collect()
    }

    fn check(&self) {
        for (id, (slot, model)) in self.state() {
            assert_eq!(self.engine.applied(*id).slot, Slot(*slot));
            assert!(self.items(*id) == *model, "partition {id}");
        }
    }

    /// Cuts the power. What is found then is one of the states, and has everything that was acknowledged.
    fn cut_power(&mut self) -> Recovery {
        self.disk = self.disk.power_off();
        self.runtime.stop();
        self.runtime = TestRuntime::new(self.states.len() as u64);
        let (engine, recovery) = open(&self.runtime, &self.disk, roomy()).unwrap();
        self.engine = engine;
        let mut found = State::new();
        for RecoveredPartition { id, generation, meta: described, last_slot, .. } in &recovery.partitions {
            assert_eq!((*generation, described), (if *id == P1 { G1 } else { G2 }, &meta(*id)));
            self.engine.apply_to(*id, *last_slot);
            found.insert(*id, (last_slot.0, self.items(*id)));
        }
        let index = self.states.iter().rposition(|state| *state == found);
        let acknowledged = self.acknowledged.replace(0);
        assert!(index.is_some_and(|index| index >= acknowledged), "{index:?} of {acknowledged} or more");
        self.states = vec![found];
        recovery
    }

    /// Inspects the files: every page is valid and no block has leaked.
    fn inspect(&self) -> Inspection {
        self.run(self.engine.close()).unwrap();
        let disk = self.disk.power_off();
        let runtime = TestRuntime::new(3);
        let found =
            runtime.block_on(&disk, inspect(disk.clone(), runtime.clone(), None, true, |_| ())).unwrap();
        assert_eq!(found.faults, Vec::<String>::new());
        let trees: u64 = found.manifest.iter().map(|(_, walked)| walked.bytes / BLOCK_BYTES as u64).sum();
        let states = found.manifest.iter().filter(|(row, _)| row.state.is_some()).count() as u64;
        assert_eq!(found.space.used_blocks, trees + states + found.manifest_blocks, "{:?}", found.space);
        found
    }

    /// The partitions in the manifest.
    fn listed(&self) -> Vec<PartitionId> {
        self.inspect().manifest.iter().map(|(row, _)| row.id).collect()
    }
}

/// Writes, splits, writes to the children, splits one of them, then splits physically. `None` on a power cut.
fn play(world: &mut World) -> Option<()> {
    world.write(P1, 0..90, 1);
    world.checkpoint(P1)?;
    world.write(P1, 60..120, 2);
    world.pass(2)?;
    world.split(P1, 70, [LEFT, RIGHT]);
    world.write(LEFT, 50..70, 3);
    world.write(RIGHT, 70..90, 3);
    world.pass(4)?;
    world.split(RIGHT, 100, [NEAR, FAR]);
    world.write(FAR, 100..130, 4);
    world.pass(4)?;
    world.split_all()?;
    world.write(NEAR, 70..80, 5);
    world.checkpoint(LEFT)?;
    world.pass(20)
}

#[test]
fn a_power_cut_at_any_step_leaves_the_parent_or_both_children() {
    let mut seen: BTreeMap<(Vec<PartitionId>, usize), u64> = BTreeMap::new();
    for steps in 0.. {
        println!("steps={steps}");
        let mut world = World::new(steps, steps);
        let is_over = play(&mut world).is_some();
        let recovery = world.cut_power();
        let ids = recovery.partitions.iter().map(|found| found.id).collect();
        *seen.entry((ids, world.engine.trees().pending_tree_splits().len())).or_default() += 1;
        // Resume: finish the remaining logical and physical splits.
        world.steps_left = u64::MAX;
        for (id, at, children) in [(P1, 70, [LEFT, RIGHT]), (RIGHT, 100, [NEAR, FAR])] {
            if world.state().contains_key(&id) {
                world.split(id, at, children);
            }
        }
        world.split_all().unwrap();
        world.check();
        world.cut_power();
        assert_eq!(
            (world.engine.trees().pending_tree_splits(), world.listed()),
            (vec![], vec![LEFT, NEAR, FAR])
        );
        if is_over {
            break;
        }
    }
    let pair = vec![RIGHT, LEFT];
    let thirds = vec![LEFT, NEAR, FAR];
    for expected in [(vec![P1], 0), (pair, 1), (thirds.clone(), 1), (thirds, 0)] {
        assert!(seen.contains_key(&expected), "{expected:?} never happened: {seen:?}");
    }
}

#[test]
fn children_that_share_everything_show_only_what_is_theirs() {
    let mut world = World::new(1, u64::MAX);
    world.write(P1, 0..300, 1);
    world.checkpoint(P1).unwrap();
    world.write(P1, 100..200, 2);
    let total = world.engine.counts(P1).items;
    world.split(P1, 150, [LEFT, RIGHT]);
    assert_eq!((world.engine.generation(P1), world.engine.end(LEFT)), (None, world.engine.end(RIGHT)));
    world.write(LEFT, 100..110, 3);
    world.write(RIGHT, 190..200, 3);
    world.check();
    for id in [LEFT, RIGHT] {
        let model = world.state()[&id].1.clone();
        let query = RangeQuery {
            lower: Vec::new(),
            upper: None,
            reverse: true,
            items_max: usize::MAX,
            bytes_max: usize::MAX,
        };
        let page = world.run(world.engine.reader().range(id, query)).unwrap();
        let found = page.items.iter().rev().map(|(key, _)| key.to_vec());
        assert!(found.eq(model.keys().cloned()), "backwards");
        let pinned = world.engine.reader().pin(id).unwrap();
        let copied = world.run(pinned.items_from(&[], usize::MAX)).unwrap();
        let copied = copied.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec()));
        assert!(copied.eq(model), "a copy for another replica");
        assert!(world.engine.counts(id).items.abs_diff(total / 2) < 20);
        // They have no checkpoints of their own yet.
        let refused = world.run(world.engine.trees().checkpoint(id, b""));
        assert_eq!(refused, Err(CheckpointError::InProgress { id }));
        assert_eq!(
            world.engine.trees().set_consistency_point(id, b""),
            Err(CheckpointError::InProgress { id })
        );
    }
    let pages = world.engine.scrubber().scrub_counts().pages;
    world.run(world.engine.scrubber().scrub_once(1 << 30, |fault| panic!("{fault}")));
    assert!(world.engine.scrubber().scrub_counts().pages > pages);
    world.cut_power();
    world.check();
    assert_eq!(world.listed(), [P1]);
}

#[test]
fn a_tree_split_copies_one_path_and_the_changed_leaves() {
    let mut world = World::new(1, u64::MAX);
    world.write(P1, 0..1500, 1);
    world.checkpoint(P1).unwrap();
    world.split(P1, 700, [LEFT, RIGHT]);
    let before = world.engine.pages().write_counts().pages;
    world.split_all().unwrap();
    // Two of the pages hold caller state.
    let written = world.engine.pages().write_counts().pages - before - 2;
    let leaves: Vec<_> = world.inspect().manifest.iter().map(|(_, walked)| walked.leaves).collect();
    assert!(leaves.iter().all(|leaves| *leaves > 20), "{leaves:?}");
    assert!((2..=6).contains(&written), "{written} pages");
}

#[test]
fn a_child_that_no_longer_needs_its_parent_releases_it() {
    for (dropped, installed) in [(vec![LEFT], None), (vec![RIGHT], Some(LEFT)), (vec![LEFT, RIGHT], None)] {
        let mut world = World::new(2, u64::MAX);
        world.write(P1, 0..200, 1);
        world.checkpoint(P1).unwrap();
        world.write(P1, 50..150, 2);
        world.split(P1, 100, [LEFT, RIGHT]);
        world.write(LEFT, 0..10, 3);
        for id in &dropped {
            world.run(world.engine.drop_partition(*id, G2)).unwrap();
            let mut state = world.state().clone();
            state.remove(id);
            world.states.push(state);
            world.acknowledged.set(world.states.len() - 1);
        }
        if let Some(id) = installed {
            let (slot, model) = world.state()[&id].clone();
            let mut copy = model.into_iter().map(|(key, image)| (Rc::from(key), Rc::from(image)));
            let engine = world.engine.clone();
            let base = engine.end(id);
            assert_eq!(base.slot, Slot(slot));
            world.run(async {
                let content = engine.trees().load_content(id, async || copy.next()).await.unwrap();
                let prepared = engine.trees().prepare(id, content, &state_of(id)).await.unwrap();
                assert!(engine.trees().pending_tree_splits().is_empty(), "a cut waits for the copy");
                prepared.install(base, Timestamp(1)).unwrap().until_durable().await.unwrap();
            });
        }
        let rest: BTreeSet<_> = world.state().keys().copied().collect();
        let parts: Vec<_> = world
            .engine
            .trees()
            .pending_tree_splits()
            .into_iter()
            .flat_map(|unsplit| unsplit.parts)
            .collect();
        let sharing: Vec<_> = rest.iter().copied().filter(|id| installed != Some(*id)).collect();
        assert_eq!(parts, sharing);
        world.cut_power();
        world.check();
        world.split_all().unwrap();
        world.check();
        world.cut_power();
        assert_eq!(world.listed(), rest.into_iter().collect::<Vec<_>>());
    }
}

#[test]
fn a_flush_that_began_before_the_split_serves_both_children() {
    for steps in [0, 2] {
        let mut world = World::new(steps, u64::MAX);
        world.write(P1, 0..200, 1);
        world.checkpoint(P1).unwrap();
        world.write(P1, 50..150, 2);
        let merged = Rc::new(Cell::new(None));
        let reported = Rc::clone(&merged);
        let flushing = world.engine.trees().checkpoint(P1, &state_of(P1));
        world.runtime.spawn(async move { reported.set(Some(flushing.await)) });
        world.pass(steps).unwrap();
        world.write(P1, 90..110, 3);
        world.split(P1, 100, [LEFT, RIGHT]);
        assert!(world.engine.trees().pending_tree_splits().is_empty(), "the merge comes first");
        world.write(LEFT, 60..70, 4);
        let before = world.engine.statistics().memtable_bytes;
        let result = loop {
            if let Some(result) = merged.take() {
                break result;
            }
            world.pass(1).unwrap();
        };
        assert_eq!(result, Ok(()));
        assert!(world.engine.statistics().memtable_bytes < before / 2, "the tables have less to keep");
        world.check();
        world.commit_checkpoint().unwrap();
        world.cut_power();
        world.check();
        assert_eq!(
            world.engine.trees().pending_tree_splits(),
            [PendingTreeSplit { parent: P1, parts: vec![LEFT, RIGHT] }]
        );
        world.split_all().unwrap();
        world.cut_power();
        assert_eq!(world.listed(), [RIGHT, LEFT]);
    }
}

#[test]
fn a_tree_split_applies_only_to_the_reported_children() {
    let mut world = World::new(4, u64::MAX);
    world.write(P1, 0..100, 1);
    world.split(P1, 50, [LEFT, RIGHT]);
    assert_eq!(world.run(world.engine.trees().split_tree(P2, &[])), Err(CheckpointError::Gone { id: P2 }));
    let states = [state_of(LEFT), state_of(RIGHT)];
    let unasked = world.run(world.engine.trees().split_tree(P1, &states));
    assert_eq!(unasked, Err(CheckpointError::InProgress { id: P1 }));
    assert_eq!(
        world.engine.trees().pending_tree_splits(),
        [PendingTreeSplit { parent: P1, parts: vec![LEFT, RIGHT] }]
    );
    world.split(LEFT, 20, [NEAR, FAR]);
    let outdated = world.run(world.engine.trees().split_tree(P1, &states));
    assert_eq!(outdated, Err(CheckpointError::InProgress { id: P1 }));
    assert_eq!(
        world.engine.trees().pending_tree_splits(),
        [PendingTreeSplit { parent: P1, parts: vec![NEAR, FAR, RIGHT] }]
    );
    assert_eq!(world.run(world.engine.trees().split_tree(P1, &[NEAR, FAR, RIGHT].map(state_of))), Ok(()));
    world.check();
}

#[test]
fn a_child_split_during_a_tree_split_shares_its_new_pages() {
    const LAST: PartitionId = PartitionId(9);
    for is_dropped in [false, true] {
        let mut world = World::new(7, u64::MAX);
        world.write(P1, 0..150, 1);
        world.checkpoint(P1).unwrap();
        world.write(P1, 0..100, 2);
        world.split(P1, 50, [LEFT, RIGHT]);
        assert_eq!(world.engine.trees().pending_tree_splits().len(), 1);
        let splitting = world.engine.trees().split_tree(P1, &[LEFT, RIGHT].map(state_of));
        world.write(RIGHT, 90..110, 3);
        world.split(RIGHT, 100, [NEAR, FAR]);
        world.write(FAR, 100..120, 4);
        world.split(FAR, 120, [P2, LAST]);
        world.write(LAST, 120..125, 5);
        let mut expected = PendingTreeSplit { parent: RIGHT, parts: vec![NEAR, P2, LAST] };
        if is_dropped {
            // This aborts the physical split, which must be redone for all children.
            world.run(world.engine.drop_partition(LEFT, G2)).unwrap();
            let mut state = world.state().clone();
            state.remove(&LEFT);
            world.states.push(state);
            world.acknowledged.set(world.states.len() - 1);
            expected.parent = P1;
        }
        assert!(world.engine.trees().pending_tree_splits().is_empty());
        let result = if is_dropped { Err(CheckpointError::Gone { id: P1 }) } else { Ok(()) };
        assert_eq!(world.run(splitting), result);
        world.check();
        assert_eq!(world.engine.trees().pending_tree_splits(), [expected.clone()]);
        world.commit_checkpoint().unwrap();
        world.cut_power();
        world.check();
        assert_eq!(world.engine.trees().pending_tree_splits(), [expected]);
        world.split_all().unwrap();
        world.check();
        world.cut_power();
        let rest: Vec<_> = world.state().keys().copied().collect();
        assert_eq!(world.listed(), rest);
    }
}

#[test]
fn pending_tree_splits_are_reported() {
    let mut world = World::new(5, u64::MAX);
    world.write(P1, 0..100, 1);
    world.commit_checkpoint().unwrap();
    let engine = world.engine.clone();
    let notified = Rc::new(Cell::new(0));
    let reported = Rc::clone(&notified);
    world.runtime.spawn(async move {
        while let Some(due) = engine.schedule().checkpoints_due().await {
            assert!(due.is_empty(), "the tables are far from full");
            reported.set(reported.get() + 1);
            for PendingTreeSplit { parent, parts } in engine.trees().pending_tree_splits() {
                let states: Vec<_> = parts.into_iter().map(state_of).collect();
                engine.trees().split_tree(parent, &states).await.unwrap();
            }
            engine.committer().commit_checkpoint().await.unwrap();
        }
    });
    world.pass(20).unwrap();
    let before = notified.get();
    world.split(P1, 50, [LEFT, RIGHT]);
    world.pass(200).unwrap();
    assert!(notified.get() > before && world.engine.trees().pending_tree_splits().is_empty());
    world.engine.stop_checkpoints();
    world.cut_power();
    assert_eq!(world.listed(), [RIGHT, LEFT]);
}

/// An entry with metadata, whose first byte is its kind if it is lasting. All earlier entries are chosen.
fn with_metadata(slot: u64, metadata: &str, lasting: bool) -> Entry {
    let metadata = metadata.as_bytes().into();
    Entry { metadata, lasting, has_kind: lasting, chosen: Slot(slot - 1), ..put(slot, "key", b"image") }
}

#[test]
fn both_children_recover_the_parents_metadata_until_the_tree_split() {
    let World { disk, runtime, engine, .. } = World::new(6, u64::MAX);
    for entry in [
        with_metadata(1, "1 members", true),
        with_metadata(2, "2 settings", true),
        with_metadata(3, "outcome", false),
    ] {
        runtime.block_on(&disk, engine.append_next(P1, entry).unwrap()).unwrap();
    }
    engine.apply_to(P1, Slot(3));
    let children = [LEFT, RIGHT].map(|id| Child { id, generation: G2, meta: b"" });
    runtime.block_on(&disk, engine.split(P1, b"key", children).unwrap()).unwrap();
    for entry in [with_metadata(4, "1 members of the right", true), with_metadata(5, "", false)] {
        runtime.block_on(&disk, engine.append_next(RIGHT, entry).unwrap()).unwrap();
    }
    let disk = disk.power_off();
    runtime.stop();
    let runtime = TestRuntime::new(7);
    let (engine, recovery) = open(&runtime, &disk, roomy()).unwrap();
    let [right, left] = &recovery.partitions[..] else { panic!("{recovery:?}") };
    for (found, id, applied, last, expected) in [
        (right, RIGHT, 4, 5, ["2 settings", "1 members of the right", "outcome"]),
        (left, LEFT, 3, 3, ["1 members", "2 settings", "outcome"]),
    ] {
        let metadata = found.lasting.iter().chain(&found.recent).map(|entry| &entry.metadata[..]);
        assert!(metadata.eq(expected.map(str::as_bytes)), "{found:?}");
        assert_eq!((found.id, found.applied.slot, found.last_slot), (id, Slot(applied), Slot(last)));
    }
    engine.apply_to(RIGHT, Slot(5));
    runtime.block_on(&disk, async {
        assert_eq!(engine.trees().pending_tree_splits().len(), 1);
        engine.trees().split_tree(P1, &[LEFT, RIGHT].map(state_of)).await.unwrap();
        engine.committer().commit_checkpoint().await.unwrap();
    });
    let disk = disk.power_off();
    let runtime = TestRuntime::new(8);
    let (_, recovery) = open(&runtime, &disk, roomy()).unwrap();
    assert_eq!(recovery.partitions.len(), 2);
    for found in recovery.partitions {
        assert_eq!((found.begun.as_deref(), found.lasting.len()), (Some(&state_of(found.id)[..]), 0));
    }
}

#[test]
fn a_damaged_page_damages_all_who_share_it() {
    let mut world = World::new(8, u64::MAX);
    world.write(P1, 0..400, 1);
    world.checkpoint(P1).unwrap();
    world.split(P1, 200, [LEFT, RIGHT]);
    world.run(world.engine.close()).unwrap();
    let blocks = world.disk.content(FileId::Pages);
    let blocks = blocks.chunks(BLOCK_BYTES).enumerate();
    for (at, _) in blocks.filter(|(_, block)| block[..4] == PAGE_MAGIC.to_le_bytes()) {
        world.disk.rot(FileId::Pages, (at * BLOCK_BYTES) as u64 + 50, 1);
    }
    let runtime = TestRuntime::new(9);
    let (engine, _) = open(&runtime, &world.disk, roomy()).unwrap();
    assert_eq!(engine.trees().pending_tree_splits().len(), 1);
    let cut = runtime.block_on(&world.disk, engine.trees().split_tree(P1, &[LEFT, RIGHT].map(state_of)));
    assert!(matches!(cut, Err(CheckpointError::Tree(_))), "{cut:?}");
    assert!([LEFT, RIGHT].iter().all(|id| matches!(engine.damage().damage(*id), Some(Damage::Page(_)))));
    assert_eq!(runtime.block_on(&world.disk, engine.damage().damaged()), Some(vec![LEFT, RIGHT]));
    assert!(engine.trees().pending_tree_splits().is_empty(), "it is tried again after a while");
}

/// Checks that a partition's midpoint balances both sides to within one item.
fn check_middle(world: &World, id: PartitionId) {
    let middle = world.run(world.engine.reader().split_key(id)).unwrap().unwrap();
    let bytes = |(_, image): (&Vec<u8>, &Vec<u8>)| stored_item_bytes(image);
    let model = &world.state()[&id].1;
    let all: u64 = model.iter().map(bytes).sum();
    let largest = model.iter().map(bytes).max().unwrap();
    let before: u64 = model.range(..middle).map(bytes).sum();
    assert!(before.abs_diff(all / 2) <= largest, "{before} of {all}");
}

#[test]
fn the_middle_bisects_the_bytes_wherever_they_are() {
    let mut world = World::new(9, u64::MAX);
    assert_eq!(world.run(world.engine.reader().split_key(P1)), Ok(None));
    world.write(P1, 1..2, 0);
    assert_eq!(world.run(world.engine.reader().split_key(P1)), Ok(None), "one item is not halved");
    world.write(P1, 0..1200, 1);
    check_middle(&world, P1);
    world.checkpoint(P1).unwrap();
    check_middle(&world, P1);
    let lower = key(100).into_bytes();
    let upper = key(300).into_bytes();
    let between = world.state()[&P1].1.range(lower.clone()..upper.clone());
    let bytes: u64 = between.map(|(_, image)| stored_item_bytes(image)).sum();
    assert!(bytes > 0);
    assert_eq!(world.run(world.engine.reader().range_bytes(P1, &lower, &upper)), Ok(bytes));
    world.split(P1, 300, [LEFT, RIGHT]);
    for id in [LEFT, RIGHT] {
        check_middle(&world, id);
    }
    world.split_all().unwrap();
    for id in [LEFT, RIGHT] {
        check_middle(&world, id);
    }
}

#[test]
fn a_child_does_not_take_the_place_of_another_partition() {
    let mut world = World::new(10, u64::MAX);
    world.write(P1, 0..10, 1);
    world.run(world.engine.create_partition(LEFT, G1, b"")).unwrap();
    let children = [LEFT, RIGHT].map(|id| Child { id, generation: G2, meta: b"" });
    let refused = world.engine.split(P1, key(5).as_bytes(), children).err();
    assert_eq!(refused, Some(PartitionError::Exists { id: LEFT, generation: G1 }));
    world.check();
    assert_eq!(world.items(P1).len(), 9);
}
