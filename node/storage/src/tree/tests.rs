//! Checks trees against an ordered map: random flushes on an in-memory disk, verifying every page after each.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use super::*;
use crate::space::pages::Pages;
use crate::{
    key_bounds::KeyBounds,
    memtable::Memtable,
    pace::Pacer,
    space::{LogPosition, Manifest, ManifestRow, PagesConfig, RootReference},
};
use evenkeel_host::memory::{MemoryDisk, Random, TestRuntime};
use evenkeel_model::{
    Ballot, ClusterId, Generation, MemberKind, NodeId, ShardId, Slot, Timestamp, item::stored_item_bytes,
    limits::ENCODED_KEY_BYTES_MAX,
};
use std::{collections::BTreeMap, rc::Rc};
use verify::Walk;

const ID: PartitionId = PartitionId(7);
const SEEDS: u64 = 60;

pub(super) type Model = BTreeMap<Vec<u8>, Vec<u8>>;

pub(super) struct World {
    pub(super) random: Random,
    pub(super) disk: MemoryDisk,
    pub(super) runtime: TestRuntime,
    pub(super) pages: Pages<MemoryDisk, TestRuntime>,
    pub(super) layout: TreeLayout,
    pub(super) root: Option<RootReference>,
    pub(super) model: Model,
    /// Whether most flushes are blind.
    may_be_blind: bool,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        World::on(TestRuntime::new(seed), seed)
    }

    pub(super) fn on(runtime: TestRuntime, seed: u64) -> Self {
        let disk = MemoryDisk::automatic();
        let config = PagesConfig {
            cluster: ClusterId(1),
            node: NodeId(1),
            shard: ShardId(0),
            first_bytes: 1 << 20,
            step_bytes: 1 << 20,
            bytes_max: 1 << 30,
            cache_bytes: 256 * 1024,
        };
        let opened = Pages::open(disk.clone(), runtime.clone(), config);
        let (pages, _) = runtime.block_on(&disk, opened).unwrap();
        let limits = [Limits::SMALL, Limits::EAGER, Limits { runs: RunLimits::EAGER, ..Limits::SMALL }]
            [seed as usize % 3];
        let layout = TreeLayout { partition: ID, limits, is_run: false };
        World {
            random: Random(seed),
            disk,
            runtime,
            pages,
            layout,
            root: None,
            model: Model::new(),
            may_be_blind: false,
        }
    }

    pub(super) fn merge(&mut self, changes: &[(Vec<u8>, Option<Vec<u8>>)]) {
        let mut memtable = Memtable::default();
        memtable.set_has_tree();
        for (key, image) in changes {
            memtable.change(Rc::from(&key[..]), image.as_deref().map(Rc::from));
            match image {
                Some(image) => drop(self.model.insert(key.clone(), image.clone())),
                None => drop(self.model.remove(key)),
            }
            // Several generations; the newer ones hide the older ones.
            if self.random.once_in(changes.len() as u64) {
                drop(memtable.pin(Slot(1)));
            }
        }
        let pinned = memtable.pin(Slot(1)).unwrap();
        let purged =
            self.random.once_in(5).then(|| compare::KeyRange { lower: self.key(), upper: Some(self.key()) });
        let purged = purged.filter(|range| Some(&range.lower) < range.upper.as_ref());
        let pages = &self.pages;
        let layout = self.layout;
        let root = self.root;
        let may_be_blind = self.may_be_blind && !self.random.once_in(4);
        let pace = Pacer::new(self.disk.clone(), self.runtime.clone(), Rc::new(|| 0.0));
        self.root = self.runtime.block_on(&self.disk, async {
            let mut batch = pages.batch();
            let flush = Flush {
                pages,
                batch: &mut batch,
                layout,
                pace: &pace,
                shard_ratio: u64::MAX,
                may_be_blind,
                purged,
                budget: RewriteBudget::UNLIMITED,
            };
            let root = flush.run(root, &pinned, &|| ()).await.unwrap();
            let finished = batch.finish().await.unwrap();
            pages.commit_checkpoint(&manifest(root), &mut vec![finished]).await.unwrap();
            root
        });
    }

    /// Walks all pages; none may be invalid, lost or leaked.
    pub(super) fn check(&self) {
        let Some(root) = self.root else {
            assert!(self.model.is_empty());
            return self.check_space(0);
        };
        let mut walk = Walk::new(self.pages.clone(), &root);
        self.runtime.block_on(&self.disk, async {
            while let Some((_, checked)) = walk.step().await {
                checked.unwrap();
            }
        });
        // Short keys are covered by the allowance per item below.
        let long_keys = self.model.keys().map(Vec::len).filter(|bytes| *bytes > 1000);
        let bytes: usize = self.model.values().map(Vec::len).chain(long_keys).sum();
        let item_bytes: u64 = self.model.values().map(|image| stored_item_bytes(image)).sum();
        self.check_space(walk.walked().bytes / BLOCK_BYTES as u64);
        if !root.is_exact() {
            return self.check_range_hashes();
        }
        assert_eq!((root.item_count, root.item_bytes), (self.model.len() as u64, item_bytes));
        assert_eq!(walk.walked().items, self.model.len() as u64);
        let pages = walk.walked().leaves;
        let least = (bytes + self.model.len() * 20) as u64 / 4096;
        let hashes = self.model.iter().map(|(key, image)| item_hash(key, image));
        assert_eq!(root.content_hash(), Some(hashes.fold(0, u128::wrapping_add)));
        assert!(root.has_runs() || pages <= 5 * least + 5, "{pages} leaves for {least} full ones");
    }

    /// Hashes the tree range by range, as replicas do.
    fn check_range_hashes(&self) {
        let mut next = Some(Vec::new());
        while let Some(lower) = next {
            let (divided, hashes) = self.runtime.block_on(&self.disk, async {
                let divided = divide(&self.pages, self.root, compare::KeyRange { lower, upper: None }, 8192)
                    .await
                    .unwrap();
                let hashes = hash_parts(&self.pages, self.pages.pin(), self.root, &divided, || true).await;
                (divided, hashes.unwrap().unwrap())
            });
            let expected = divided.parts().map(|part| {
                let items = self.model.range(part.lower.clone()..).take_while(|(key, _)| part.contains(key));
                items.map(|(key, image)| item_hash(key, image)).fold(0, u128::wrapping_add)
            });
            assert_eq!(hashes, Vec::from_iter(expected));
            next = divided.range.upper;
        }
    }

    fn check_space(&self, blocks: u64) {
        let used = self.pages.used();
        assert_eq!(used.used_blocks, blocks + self.pages.manifest_blocks(), "{used:?}");
    }

    fn read_back(&mut self) {
        let Some(root) = self.root else { return };
        let disk = &self.disk.clone();
        let pages = &self.pages.clone();
        for reverse in [false, true] {
            let mut found = Model::new();
            let mut lower = Vec::new();
            let mut upper = None;
            let mut cursor = Cursor::new(pages, pages.pin(), root, false);
            loop {
                // The limit affects read-ahead, but not the leaves returned.
                let items = [1, 100, u64::MAX][self.random.below(3) as usize];
                let wanted =
                    RangeHint { lower: &lower, upper: upper.as_deref(), reverse, items, bytes: u64::MAX };
                let leaf = self.runtime.block_on(disk, cursor.next(wanted)).unwrap();
                found.extend(leaf.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())));
                let Some(next) = (if reverse { leaf.lower } else { leaf.upper }) else { break };
                if reverse {
                    upper = Some(next);
                } else {
                    assert!(next > lower);
                    lower = next;
                }
            }
            assert!(found == self.model, "the leaves from either side are the model");
            assert!(cursor.has_used_all_leaves(), "what was read ahead was used");
        }
        for _ in 0..50 {
            let key = self.key();
            let found = self.runtime.block_on(disk, get(pages, &root, &key)).unwrap();
            assert_eq!(found.as_deref(), self.model.get(&key).map(|image| &image[..]));
            try_get(pages, &root, &key, |cached| assert_eq!(cached, found.as_deref()));
        }
    }

    pub(super) fn key(&mut self) -> Vec<u8> {
        let number = self.random.below(3000);
        match number % 3 {
            0 => format!("user-{number:06}"),
            1 => format!("user-{:06}-{}", number - 1, "x".repeat((number % 90) as usize)),
            _ => format!("{number}"),
        }
        .into_bytes()
    }

    pub(super) fn changes(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mode = self.random.below(6);
        let count = [1, 10, 300, 1500][self.random.below(4) as usize];
        let start = self.random.below(3000);
        (0..count)
            .map(|index| {
                let key =
                    if mode == 5 { format!("user-{:06}", start + index).into_bytes() } else { self.key() };
                let bytes = if self.random.once_in(300) { 30_000 } else { self.random.below(300) };
                let deleted = [0, 20, 50, 95, 100, 0][mode as usize];
                let kept = self.random.below(100) >= deleted;
                let mut image = vec![self.random.bits() as u8; bytes as usize];
                // From constant to incompressible.
                image
                    .iter_mut()
                    .skip(8)
                    .take(start as usize % 4 * 100)
                    .for_each(|byte| *byte = self.random.bits() as u8);
                // The size in the header, by which runs are weighed.
                if let Some(size) = image.get_mut(4..8) {
                    size.copy_from_slice(&(bytes as u32).to_le_bytes());
                }
                (key, kept.then_some(image))
            })
            .collect()
    }
}

fn manifest(root: Option<RootReference>) -> Manifest {
    let partition = ManifestRow {
        id: ID,
        generation: Generation(1),
        kind: MemberKind::Storage,
        meta: Rc::from([]),
        state: None,
        applied: Slot(1),
        promised: Ballot::default(),
        timestamp: Timestamp(1),
        checksum: 1,
        log: LogPosition::default(),
        root,
        is_damaged: false,
    };
    Manifest { partitions: vec![partition], ..Manifest::default() }
}

#[test]
fn random_merges_keep_to_the_model_and_lose_no_page() {
    for seed in evenkeel_host::memory::seeds(SEEDS) {
        println!("seed={seed}");
        let mut world = World::new(seed);
        world.may_be_blind = seed % 2 == 1;
        for _ in 0..12 {
            let changes = world.changes();
            world.merge(&changes);
            world.check();
            world.read_back();
        }
        let all: Vec<_> = world.model.keys().map(|key| (key.clone(), None)).collect();
        world.merge(&all);
        world.check();
        assert_eq!(world.root.filter(|root| !root.has_runs()), None);
    }
}

#[test]
fn a_split_gives_each_child_its_items_and_leaks_no_page() {
    for seed in evenkeel_host::memory::seeds(SEEDS) {
        println!("seed={seed}");
        let mut world = World::new(seed);
        for _ in 0..3 {
            let changes = world.changes();
            world.merge(&changes);
        }
        let mut keys: Vec<_> = (0..world.random.below(5)).map(|_| world.key()).collect();
        keys.sort();
        let mut clips = vec![KeyBounds::default()];
        for key in keys {
            let last = clips.pop().unwrap();
            clips.extend(last.split(&key));
        }
        // Leave some ranges without a partition.
        clips.retain(|_| !world.random.once_in(4));
        let parts: Vec<_> = (1..).map(PartitionId).zip(clips).collect();
        let pages = &world.pages;
        let root = world.root;
        let roots = world.runtime.block_on(&world.disk, async {
            let mut batch = pages.batch();
            let pieces = split_tree(pages, &mut batch, world.layout.limits, root, &parts).await.unwrap();
            for piece in &pieces.unowned {
                assert_eq!(release(pages, &mut batch, piece).await, 0);
            }
            let finished = batch.finish().await.unwrap();
            let row = |((id, _), root): (&(PartitionId, KeyBounds), &Option<RootReference>)| ManifestRow {
                id: *id,
                ..manifest(*root).partitions.remove(0)
            };
            let partitions = parts.iter().zip(&pieces.of_children).map(row).collect();
            let manifest = Manifest { partitions, ..Manifest::default() };
            pages.commit_checkpoint(&manifest, &mut vec![finished]).await.unwrap();
            pieces.of_children
        });
        let mut blocks = 0;
        for ((_, bounds), root) in parts.iter().zip(roots) {
            let (lower, upper) = bounds.within(&[], None);
            let is_inside = |key: &[u8]| key >= lower && upper.is_none_or(|upper| key < upper);
            let items: Vec<_> = world.model.iter().filter(|(key, _)| is_inside(key)).collect();
            assert_eq!(root.map_or(0, |root| root.item_count), items.len() as u64);
            let Some(root) = root else { continue };
            let mut walk = Walk::new(pages.clone(), &root);
            world.runtime.block_on(&world.disk, async {
                while let Some((_, checked)) = walk.step().await {
                    checked.unwrap();
                }
                for (key, image) in items {
                    assert_eq!(get(pages, &root, key).await.unwrap().as_deref(), Some(&image[..]));
                }
            });
            blocks += walk.walked().bytes / BLOCK_BYTES as u64;
        }
        world.check_space(blocks);
    }
}

#[test]
fn the_longest_keys_keep_a_tree_low() {
    for seed in evenkeel_host::memory::seeds(6) {
        println!("seed={seed}");
        let mut world = World::new(seed);
        world.layout.limits = Limits::default();
        let lengths = [ENCODED_KEY_BYTES_MAX, 8200, 5000, 10];
        for count in [4, 1, 150, 3, 60, 1, 1, 30] {
            let mut change = || {
                // Neighbours differ in their last byte only, so separators are as long as keys.
                let family = world.random.below(1 + seed % 4) as usize;
                let mut key = vec![family as u8; lengths[family] - 1];
                key.push(world.random.bits() as u8);
                (key, (!world.random.once_in(4)).then(|| vec![0; 40]))
            };
            let changes: Vec<_> = (0..count).map(|_| change()).collect();
            world.merge(&changes);
            world.check();
            world.read_back();
            let height = world.root.map_or(0, |root| root.height);
            assert!(height <= 4, "{} items take {height} levels", world.model.len());
        }
    }
}
