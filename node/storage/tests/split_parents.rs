//! Checkpoints taken before a physical split: recovery must recreate the same children.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use crate::common::*;
use evenkeel_host::{
    FileId, Runtime,
    memory::{MemoryDisk, TestRuntime},
};
use evenkeel_model::{Ballot, Generation, PartitionId, Slot, Timestamp};
use evenkeel_storage::{
    CheckpointError, Child, LoadError, NewPartition, OpenError, Operation, PendingTreeSplit, Position,
};
use std::{cell::Cell, collections::BTreeMap, rc::Rc};

const LEFT: PartitionId = PartitionId(20);
const RIGHT: PartitionId = PartitionId(21);
const NEAR: PartitionId = PartitionId(31);
const G2: Generation = Generation(2);

/// An engine, whose partitions have keys of one letter.
struct Shard {
    disk: MemoryDisk,
    runtime: TestRuntime,
    engine: TestEngine,
    /// Earlier starts on this disk.
    starts: u64,
}

impl Shard {
    fn new(disk: MemoryDisk) -> Shard {
        Shard::open(disk, 0).unwrap()
    }

    fn open(disk: MemoryDisk, starts: u64) -> Result<Shard, OpenError> {
        let runtime = TestRuntime::new(starts);
        let (engine, recovery) = open(&runtime, &disk, config())?;
        for found in &recovery.partitions {
            engine.apply_to(found.id, found.last_slot);
        }
        Ok(Shard { disk, runtime, engine, starts })
    }

    /// The shard after a power cut, which loses all that is not durable.
    fn restarted(&self) -> Shard {
        Shard::open(self.disk.cut_power(|_, _, _| false), self.starts + 1).unwrap()
    }

    fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(&self.disk, future)
    }

    fn create(&self, id: PartitionId, generation: Generation, keys: &str) {
        self.run(self.engine.create_partition(id, generation, b"")).unwrap();
        self.write(id, keys);
        self.engine.apply_to(id, Slot(1));
    }

    /// Writes one entry, which is durable then and not applied.
    fn write(&self, id: PartitionId, keys: &str) {
        let put =
            |key: char| Operation::Put { key: Rc::from(key.to_string().as_bytes()), image: Rc::from([7; 9]) };
        let entry = entry(self.engine.end(id).slot.next().0, keys.chars().map(put).collect());
        self.run(self.engine.append_next(id, entry).unwrap()).unwrap();
    }

    fn split(&self, id: PartitionId, key: &str, children: [PartitionId; 2]) {
        let children = children.map(|id| Child { id, generation: G2, meta: b"" });
        self.run(self.engine.split(id, key.as_bytes(), children).unwrap()).unwrap();
    }

    /// Physically splits the only parent.
    fn cut(&self) -> impl Future<Output = Result<(), CheckpointError>> + use<> {
        let [PendingTreeSplit { parent, parts }] = &self.engine.trees().pending_tree_splits()[..] else {
            panic!("there is one")
        };
        let states = vec![Rc::default(); parts.len()];
        let cut = self.engine.trees().split_tree(*parent, &states);
        let engine = self.engine.clone();
        async move {
            cut.await?;
            engine.committer().commit_checkpoint().await
        }
    }

    /// The keys of each partition.
    fn keys(&self) -> BTreeMap<PartitionId, String> {
        let ids = [P1, P2, LEFT, RIGHT, NEAR].into_iter().filter(|id| self.engine.generation(*id).is_some());
        let keys =
            |id| items(&self.runtime, &self.disk, &self.engine, id).into_iter().flat_map(|(key, _)| key);
        ids.map(|id| (id, keys(id).map(char::from).collect())).collect()
    }
}

fn expected<const N: usize>(keys: [(PartitionId, &str); N]) -> BTreeMap<PartitionId, String> {
    keys.map(|(id, keys)| (id, keys.to_owned())).into()
}

/// A partition without WAL records.
fn loaded() -> NewPartition<'static> {
    NewPartition {
        id: P1,
        generation: G1,
        meta: b"",
        state: b"",
        base: Position { slot: Slot(5), checksum: 5 },
        timestamp: Timestamp(5),
        promised: Ballot::default(),
    }
}

#[test]
fn a_recreated_parent_does_not_hide_its_children() {
    let shard = Shard::new(MemoryDisk::automatic());
    shard.create(P1, G1, "abcdef");
    shard.split(P1, "c", [LEFT, RIGHT]);
    // One child reuses the first parent's id.
    shard.split(RIGHT, "e", [NEAR, P1]);
    let load = shard.engine.trees().load(NewPartition { id: RIGHT, ..loaded() }, async || None);
    assert_eq!(shard.run(load), Err(LoadError::Exists { id: RIGHT }));
    for generation in [G2, Generation(3)] {
        let shard = shard.restarted();
        shard.create(RIGHT, generation, "xyz");
        let all = expected([(LEFT, "ab"), (NEAR, "cd"), (P1, "ef"), (RIGHT, "xyz")]);
        let busy = CheckpointError::InProgress { id: RIGHT };
        assert_eq!(shard.run(shard.engine.trees().checkpoint(RIGHT, b"")), Err(busy.clone()));
        let copied = shard.run(async {
            let content = shard.engine.trees().load_content(RIGHT, async || None).await.unwrap();
            shard.engine.trees().prepare(RIGHT, content, b"").await.err()
        });
        assert_eq!(copied, Some(busy));
        shard.run(shard.engine.committer().commit_checkpoint()).unwrap();
        let shard = shard.restarted();
        assert_eq!(shard.keys(), all);
        shard.run(shard.cut()).unwrap();
        let shard = shard.restarted();
        assert_eq!((shard.keys(), shard.engine.trees().pending_tree_splits()), (all.clone(), vec![]));
        shard.run(shard.engine.trees().checkpoint(RIGHT, b"")).unwrap();
        shard.run(shard.engine.committer().commit_checkpoint()).unwrap();
        assert_eq!(shard.restarted().keys(), all);
    }
}

#[test]
fn a_child_is_omitted_only_once_its_removal_is_durable() {
    for is_written in [false, true] {
        let shard = Shard::new(MemoryDisk::held());
        shard.create(P1, G1, "abcdef");
        shard.split(P1, "c", [LEFT, RIGHT]);
        // Because of this entry, the right child's row refers only to durable frames.
        shard.write(RIGHT, "g");
        let dropped = shard.engine.drop_partition(LEFT, G2);
        let is_cut = Rc::new(Cell::new(false));
        let reported = Rc::clone(&is_cut);
        let cut = shard.cut();
        shard.runtime.spawn(async move {
            cut.await.unwrap();
            reported.set(true);
        });
        for _ in 0..100 {
            shard.runtime.run_ready();
            shard.runtime.next_timer();
        }
        assert_eq!(
            (shard.disk.in_flight().len(), is_cut.get()),
            (1, false),
            "the checkpoint waits for the WAL"
        );
        if is_written {
            shard.run(dropped).unwrap();
            shard.run(shard.engine.committer().commit_checkpoint()).unwrap();
            assert!(is_cut.get());
            assert_eq!(shard.restarted().keys(), expected([(RIGHT, "cdefg")]));
        } else {
            assert_eq!(shard.restarted().keys(), expected([(LEFT, "ab"), (RIGHT, "cdefg")]));
        }
    }
}

#[test]
fn a_lost_child_is_detected() {
    let shard = Shard::new(MemoryDisk::automatic());
    let mut items = "abcdef".bytes().map(|key| (Rc::from([key]), Rc::from([7; 9])));
    shard.run(shard.engine.trees().load(loaded(), async || items.next())).unwrap();
    // It pins the WAL from here on.
    shard.create(P2, G1, "x");
    shard.split(P1, "c", [LEFT, RIGHT]);
    shard.run(shard.cut()).unwrap();
    let other = shard.restarted();
    let shard = shard.restarted();
    assert_eq!(shard.keys(), expected([(LEFT, "ab"), (RIGHT, "cdef"), (P2, "x")]));
    // This page file lacks the left child, and only the other WAL has its drop record.
    other.run(other.engine.drop_partition(LEFT, G2)).unwrap();
    other.run(other.engine.committer().commit_checkpoint()).unwrap();
    assert_eq!(other.restarted().keys(), expected([(RIGHT, "cdef"), (P2, "x")]));
    "yz".chars().for_each(|key| shard.write(P2, &key.to_string()));
    let disk = shard.disk.cut_power(|_, _, _| false);
    disk.set_content(FileId::Pages, other.disk.content(FileId::Pages));
    let Err(OpenError::Corrupt { expected, found, .. }) = Shard::open(disk, 2).map(|shard| shard.keys())
    else {
        panic!("its absence went unnoticed")
    };
    assert_eq!(expected, format!("its parent partition {P1}, or its deletion"));
    assert!(found.starts_with("only the split that created it"), "{found}");
}
