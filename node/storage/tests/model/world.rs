//! One run of the engine against a model that is a list.
//!
//! The model is the list of records in the order in which they were appended. After a crash the engine must
//! hold exactly the result of the first `m` of them, for some `m` that covers everything acknowledged. The
//! test searches for `m`. If no `m` matches, something was lost, left out or invented.

use super::{
    common::*,
    coverage::Coverage,
    facts::{Fact, Model, ModelPartition, SLOT, learn},
    fault_profile::{FaultProfile, is_excused},
};
use evenkeel_host::{
    FileId, Mutant, Runtime,
    memory::{Append, MemoryDisk, Random, TestRuntime},
};
use evenkeel_model::{Generation, PartitionId, Slot};
use evenkeel_storage::{
    CheckpointError, ConsistencyPoint, EngineConfig, OpenError, Operation, PartitionError, ReadError,
    RecoveredPartition, Recovery, Refused, TreeError, space::PageError,
};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

/// Number of operations in a run.
const STEPS: u64 = 500;
/// Minimum number of crashes in a run.
const CRASHES: u64 = 5;
/// Long enough for an idle WAL to write its covering frame and then rewrite it: the disk may have lost both it and the
/// covered frame.
const COVERED_WITHIN: Duration = Duration::from_millis(1_100);
/// Partitions that exist now and then; two of the ids are kept for the results of splits.
pub const PARTITIONS: [PartitionId; 5] =
    [PartitionId(0), PartitionId(4), PartitionId(9), PartitionId(12), PartitionId(17)];

/// Why a run ended before its last step.
#[derive(Debug)]
pub enum End {
    /// Corruption was reported on open, so the run cannot continue.
    Reported,
    /// An invariant was violated.
    Broken(String),
}

pub fn broken(error: impl std::fmt::Display) -> End {
    End::Broken(error.to_string())
}

/// An operation on a partition.
pub type Step = fn(&mut World, PartitionId) -> Result<(), End>;

pub struct World {
    /// Takes the place of a third of the random operations.
    favoured: Option<Step>,
    pub fault_profile: FaultProfile,
    pub mutants: &'static [Mutant],
    seed: u64,
    pub random: Random,
    pub disk: MemoryDisk,
    pub runtime: TestRuntime,
    engine: Option<TestEngine>,
    /// The recovered state at open.
    pub base: Model,
    /// Everything appended since, in order.
    pub facts: Vec<Fact>,
    /// The result of all of these.
    pub newest: Model,
    /// Number of `facts` that are acknowledged.
    pub acknowledged: Rc<RefCell<usize>>,
    pub applied: BTreeMap<PartitionId, Slot>,
    pins: Vec<(TestPinned, ModelPartition)>,
    /// Partitions that may have a tree.
    pub checkpointed: BTreeSet<PartitionId>,
    /// The WAL filled before its last frames were covered, so their corruption is undetectable.
    is_uncovered: bool,
    /// Each partition's newest unflushed consistency point, with its generation.
    pub consistency_points: BTreeMap<PartitionId, (Generation, ConsistencyPoint)>,
    /// The keys that the children of splits may have, in order.
    pub keys: BTreeMap<Generation, Vec<Vec<u8>>>,
    /// Number of successful flushes and checkpoint commits.
    merges: Rc<RefCell<(u64, u64)>>,
    /// Number of physical splits.
    pub cuts: Rc<Cell<u64>>,
    generation: u32,
    pub coverage: Coverage,
}

fn configured(random: &mut Random) -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = 7 * config.wal.segment_bytes;
    config.pages.cache_bytes = 16 * 1024;
    config.wal.writes_in_flight_max = if random.once_in(8) { 1 } else { 2 };
    config.memtable_bytes_max = if random.once_in(3) { 12_000 } else { 200_000 };
    config
}

/// The configuration for recovery. Recovered entries are applied whatever the budgets are.
fn config_of_recovery() -> EngineConfig {
    let mut config = config();
    config.wal.wal_bytes_max = 7 * config.wal.segment_bytes;
    config
}

impl World {
    fn new(seed: u64, fault_profile: FaultProfile, mutants: &'static [Mutant]) -> Self {
        let is_lying = fault_profile == FaultProfile::Lies;
        let calm = FaultProfile::Calm.faults(seed);
        let disk = if is_lying { MemoryDisk::held() } else { MemoryDisk::faulty(calm) };
        World {
            favoured: None,
            fault_profile,
            mutants,
            seed,
            random: Random(seed),
            disk,
            runtime: TestRuntime::new(seed),
            engine: None,
            base: Model::new(),
            facts: Vec::new(),
            newest: Model::new(),
            acknowledged: Rc::default(),
            applied: BTreeMap::new(),
            pins: Vec::new(),
            checkpointed: BTreeSet::new(),
            is_uncovered: false,
            consistency_points: BTreeMap::new(),
            keys: BTreeMap::new(),
            merges: Rc::default(),
            cuts: Rc::default(),
            generation: 0,
            coverage: Coverage::default(),
        }
    }

    /// Accepts a failure that the fault profile explains; any other fails the run.
    fn excuse(&mut self, error: &TreeError) -> Result<(), End> {
        let is_explained = match error {
            TreeError::Page(PageError::Disk(_)) => self.fault_profile == FaultProfile::Errors,
            TreeError::Page(PageError::Corrupt { .. }) => !self.disk.damage().is_empty(),
            _ => false,
        };
        if !is_explained {
            return Err(broken(error));
        }
        self.coverage.reads_refused += 1;
        Ok(())
    }

    /// Ends the run because the engine does not open or cannot be read, if damage explains that.
    fn end(&mut self, error: OpenError) -> End {
        match error {
            OpenError::Corrupt { .. } if !self.disk.damage().is_empty() => End::Reported,
            error => broken(error),
        }
    }

    pub fn engine(&self) -> TestEngine {
        self.engine.clone().expect("the engine is open")
    }

    fn open(&mut self) -> Result<(), End> {
        let mut config = configured(&mut self.random);
        if self.has_runs() {
            config.pages.limits = evenkeel_storage::Limits::EAGER;
        }
        // A storm has no checkpoints, and so no bookmarks.
        config.wal.retains = self.fault_profile != FaultProfile::Storm && !self.seed.is_multiple_of(3);
        self.disk.set_lying(self.fault_profile == FaultProfile::Lies);
        self.disk.set_faults(FaultProfile::Calm.faults(self.seed));
        self.runtime.set_mutants(self.mutants);
        let opened = open(&self.runtime, &self.disk, config.clone());
        let is_lost = self.is_uncovered && !self.disk.damage().is_empty();
        let least = if is_lost { 0 } else { *self.acknowledged.borrow() };
        let (engine, recovery) = match opened {
            Ok(opened) => opened,
            Err(error) => {
                let end = self.end(error);
                if matches!(end, End::Reported) {
                    let disk = self.disk.clone();
                    let candidates = self.candidates(least);
                    self.salvage(&disk, config, &candidates)?;
                }
                return Err(end);
            }
        };
        self.checkpointed.extend(&recovery.flushed_partitions);
        self.coverage.cuts += u64::from(recovery.torn_tail.is_some());
        self.coverage.cuts_with_whole_frames +=
            u64::from(recovery.torn_tail.as_ref().is_some_and(|cut| cut.frames_intact > 0));
        self.coverage.splits_found += u64::from(!engine.trees().pending_tree_splits().is_empty());
        let found = match found(&self.runtime, &self.disk, &engine, &recovery) {
            Ok(found) => found,
            Err(ReadError::Tree(error)) => {
                self.excuse(&error)?;
                return Err(End::Reported);
            }
            Err(error) => return Err(broken(error)),
        };
        let mut model = self.base.clone();
        let mut matching = None;
        let mut lesser = None;
        for count in 0..=self.facts.len() {
            if model == found {
                let known = if count >= least { &mut matching } else { &mut lesser };
                *known = Some((count, model.clone()));
            }
            if let Some(fact) = self.facts.get(count) {
                learn(&mut model, fact);
            }
        }
        let Some((count, model)) = matching else {
            let lives = recovery.partitions.iter().map(|one| (one.id.0, one.generation.0, one.last_slot.0));
            return Err(End::Broken(format!(
                "what was found is not what any {least} to {} records make, but of {:?}: {:?} (id, generation, slot), \
                 cut {:?}, damage {:?}",
                self.facts.len(),
                lesser.map(|(count, _)| count),
                lives.collect::<Vec<_>>(),
                recovery.torn_tail,
                self.disk.damage(),
            )));
        };
        self.coverage.lost_tail += u64::from(count < self.facts.len());
        self.applied = model.iter().map(|(id, partition)| (*id, partition.last_slot)).collect();
        self.newest = model.clone();
        self.base = model;
        self.is_uncovered = false;
        self.facts.clear();
        self.consistency_points.clear();
        self.acknowledged = Rc::default();
        self.engine = Some(engine);
        self.disk.set_faults(self.fault_profile.faults(self.seed));
        Ok(())
    }

    /// Adds a WAL record to the model and tracks its acknowledgement.
    pub fn learned<E: std::fmt::Debug>(
        &mut self,
        fact: Fact,
        durable: impl Future<Output = Result<(), E>> + 'static,
    ) {
        learn(&mut self.newest, &fact);
        self.facts.push(fact);
        let count = self.facts.len();
        let acknowledged = Rc::clone(&self.acknowledged);
        let may_fail = self.fault_profile == FaultProfile::Errors;
        self.runtime.spawn(async move {
            match durable.await {
                Ok(()) => {
                    let mut known = acknowledged.borrow_mut();
                    *known = count.max(*known);
                }
                Err(error) => assert!(may_fail, "{error:?}"),
            }
        });
    }

    fn append(&mut self, id: PartitionId) {
        if self.is_stopped() {
            return;
        }
        let Some(partition) = self.newest.get(&id) else { return };
        let slot = partition.last_slot.next();
        let generation = partition.generation;
        let mut changes = Vec::new();
        for _ in 0..=self.random.below(3) {
            let key = self.some_key(generation);
            let bytes = if self.random.once_in(15) { 9000 } else { self.random.below(600) };
            let mut image = (!self.random.once_in(4)).then(|| vec![self.random.bits() as u8; bytes as usize]);
            // A huge size in the header would make every run due for a fold.
            image.iter_mut().flatten().take(8).skip(5).for_each(|byte| *byte = 0);
            changes.push((key, image));
        }
        let operation = |(key, image): &(Vec<u8>, Option<Vec<u8>>)| match image {
            Some(image) => Operation::Put { key: Rc::from(&key[..]), image: Rc::from(&image[..]) },
            None => Operation::Delete { key: Rc::from(&key[..]) },
        };
        let mut entry = entry(slot.0, changes.iter().map(operation).collect());
        // It makes no difference which entries are applied while the log is read, and which later.
        entry.chosen = Slot(self.random.below(slot.0 + 1));
        match self.engine().append_next(id, entry) {
            Ok(durable) => self.learned(Fact::Appended(id, changes), durable),
            Err(
                Refused::QueueFull | Refused::TooManyPending | Refused::Sealed | Refused::SegmentNotReady,
            ) => {
                self.coverage.busy += 1;
            }
            Err(Refused::LogFull { .. } | Refused::DiskFull | Refused::StreamFull) => {
                self.coverage.log_full += 1
            }
            Err(Refused::MemtableFull { used, max }) => {
                // A restart with a smaller budget can leave the memtables beyond the overdraft for deletes.
                let tombstone_bytes: u64 = changes.iter().map(|(key, _)| key.len() as u64 + 128).sum();
                let limit = max + 2 * evenkeel_storage::limits::OVERDRAFT_BYTES_MIN;
                let has_put = changes.iter().any(|(_, image)| image.is_some());
                assert!(has_put || used + tombstone_bytes > limit, "a delete is rejected at {used} of {max}");
                self.coverage.memtable_full += 1;
            }
            Err(Refused::AboveShare { .. }) => self.coverage.above_share += 1,
            Err(Refused::TooLarge { .. }) => self.coverage.too_large += 1,
        }
    }

    fn create_or_drop(&mut self, id: PartitionId) {
        if self.is_stopped() {
            return;
        }
        let present = self.newest.get(&id).map(|partition| partition.generation);
        let engine = self.engine();
        match present {
            None => {
                let generation = self.next_generation();
                let meta = ModelPartition::new(id, generation).meta;
                let future = engine.create_partition(id, generation, &meta);
                if let Some(future) = not_refused(future) {
                    self.applied.insert(id, Slot(0));
                    self.learned(Fact::Created(id, generation), future);
                }
            }
            Some(generation) => {
                if let Some(future) = not_refused(engine.drop_partition(id, generation)) {
                    self.applied.remove(&id);
                    self.learned(Fact::Dropped(id), future);
                }
            }
        }
    }

    /// A generation that no partition has had before.
    pub fn next_generation(&mut self) -> Generation {
        self.generation += 1;
        Generation(self.generation)
    }

    /// The data of a partition's current incarnation once `slot` is applied.
    pub fn at_slot(&self, id: PartitionId, slot: Slot) -> ModelPartition {
        let generation = self.newest[&id].generation;
        let mut partition = self.base.get(&id).filter(|known| known.generation == generation).cloned();
        for fact in &self.facts {
            match (fact, &mut partition) {
                (Fact::Created(of, started), _) if *of == id && *started == generation => {
                    partition = Some(ModelPartition::new(id, generation));
                }
                (Fact::Made(_, made), _) => {
                    let this = made.iter().find(|(of, made)| *of == id && made.generation == generation);
                    partition = this.map(|(_, made)| made.clone()).or(partition);
                }
                (Fact::Appended(of, changes), Some(partition)) if *of == id && partition.last_slot < slot => {
                    partition.change(changes);
                }
                _ => {}
            }
        }
        partition.expect("the partition exists")
    }

    /// Applies a part of what was appended and compares everything that can be read.
    pub fn apply_and_compare(&mut self, id: PartitionId) -> Result<(), End> {
        self.compare_consistency_points()?;
        let Some(partition) = self.newest.get(&id) else { return Ok(()) };
        let from = self.applied[&id];
        let to = Slot(from.0 + self.random.below(partition.last_slot.0 - from.0 + 1));
        let engine = self.engine();
        engine.apply_to(id, to);
        self.applied.insert(id, to);
        let model = self.at_slot(id, to);
        let expected: Items = model.items.clone().into_iter().collect();
        match try_items(&self.runtime, &self.disk, &engine, id) {
            Ok(items) if items == expected => {}
            Ok(_) => return Err(End::Broken(format!("partition {id} is not what was appended up to {to}"))),
            Err(ReadError::Tree(error)) => self.excuse(&error)?,
            Err(error) => return Err(broken(error)),
        }
        if let Some((key, image)) = expected.get(to.0 as usize % expected.len().max(1)) {
            match self.runtime.block_on(&self.disk, engine.reader().get(id, key)) {
                Err(ReadError::Tree(error)) => self.excuse(&error)?,
                Ok(Some(found)) if *found == **image => {}
                _ => return Err(broken("a get returns something else than a range")),
            }
        }
        if !self.checkpointed.contains(&id) {
            // The memtable's effect on the tree's counts is an estimate.
            let sizes = expected.iter().map(|(_, image)| evenkeel_model::item::stored_item_bytes(image));
            let counts = engine.counts(id);
            assert_eq!((counts.items, counts.bytes), (expected.len() as u64, sizes.sum::<u64>()));
        }
        self.pin(id, model);
        Ok(())
    }

    fn pin(&mut self, id: PartitionId, model: ModelPartition) {
        if self.random.once_in(3)
            && let Ok(pinned) = self.engine().reader().pin(id)
        {
            self.pins.push((pinned, model));
        }
    }

    /// The caller's current state for a partition.
    pub fn state(&self, id: PartitionId) -> Vec<u8> {
        let mut state = self.newest[&id].meta.clone();
        state.extend(format!("{SLOT}{}", self.applied[&id]).bytes());
        state
    }

    /// Starts a background checkpoint, after any pending physical splits.
    pub fn checkpoint(&mut self, id: PartitionId) {
        self.split_trees();
        if !self.newest.contains_key(&id) {
            return;
        }
        // Blind and exact runs alternate.
        let is_blind = self.has_runs() && self.seed / 8 % 2 == 1 && !self.applied[&id].0.is_multiple_of(4);
        self.engine().trees().allow_blind_runs(id, is_blind);
        let merge = self.engine().trees().checkpoint(id, &self.state(id));
        self.checkpointed.insert(id);
        let merges = Rc::clone(&self.merges);
        let fault_profile = self.fault_profile;
        self.runtime.spawn(async move {
            match merge.await {
                Ok(()) => merges.borrow_mut().0 += 1,
                Err(
                    CheckpointError::Gone { .. }
                    | CheckpointError::InProgress { .. }
                    | CheckpointError::Pinned(_),
                ) => {}
                Err(error) => assert!(is_excused(fault_profile, &error), "{error}"),
            }
        });
    }

    pub fn commit_checkpoint(&mut self) {
        let engine = self.engine();
        let merges = Rc::clone(&self.merges);
        let fault_profile = self.fault_profile;
        self.runtime.spawn(async move {
            match engine.committer().commit_checkpoint().await {
                Ok(()) => merges.borrow_mut().1 += 1,
                Err(error) => assert!(is_excused(fault_profile, &error), "{error}"),
            }
        });
    }

    fn unpin(&mut self) -> Result<(), End> {
        if self.pins.is_empty() {
            return Ok(());
        }
        let index = self.random.below(self.pins.len() as u64) as usize;
        let (pinned, model) = self.pins.swap_remove(index);
        let page = match self.runtime.block_on(&self.disk, pinned.items_from(&[], usize::MAX)) {
            Ok(page) => page,
            Err(ReadError::Tree(error)) => return self.excuse(&error),
            Err(error) => return Err(broken(error)),
        };
        let found: Items = page.items.iter().map(|(key, image)| (key.to_vec(), image.to_vec())).collect();
        if found == model.items.into_iter().collect::<Items>() {
            return Ok(());
        }
        Err(End::Broken("what is pinned has changed".to_owned()))
    }

    /// Whether nothing more can be written until the engine is opened again.
    pub fn is_stopped(&self) -> bool {
        let engine = self.engine();
        engine.log_failure().is_some() || engine.pages().failed().is_some()
    }

    fn complete_one(&mut self) {
        let inflight = self.disk.in_flight();
        if !inflight.is_empty() {
            self.disk.complete(inflight[self.random.below(inflight.len() as u64) as usize]);
        }
    }

    pub fn crash(&mut self) -> Result<(), End> {
        self.before_the_end();
        let mode = self.random.below(5);
        let mut random = self.random.clone();
        self.random.bits();
        let mut lands = |append: &Append, index: usize, count: usize| match mode {
            0 => false,
            1 => random.once_in(2),
            2 => index < append.submitted as usize * 7 % (count + 1),
            _ => append.submitted.is_multiple_of(2),
        };
        let is_killed = self.random.once_in(4);
        self.coverage.kills += u64::from(is_killed);
        self.coverage.crashes += 1;
        self.disk = match mode {
            _ if is_killed => self.disk.kill_process(&mut lands),
            4 => self.disk.power_off(),
            _ => self.disk.cut_power(&mut lands),
        };
        self.restart()
    }

    /// Collects an engine's statistics before it is closed.
    fn before_the_end(&mut self) {
        if self.fault_profile == FaultProfile::Damage {
            // The last frame is indistinguishable from an unacknowledged one unless a later frame confirms it.
            self.disk.set_faults(FaultProfile::Calm.faults(self.seed));
            self.runtime.pass(&self.disk, COVERED_WITHIN);
        }
        let engine = self.engine();
        let statistics = engine.statistics();
        self.is_uncovered = statistics.frames_uncovered + statistics.writes_in_flight > 0;
        self.coverage.stopped += u64::from(self.is_stopped());
        self.coverage.all_files += u64::from(self.disk.file_ids().len() == 8);
        self.coverage.wraps += engine.statistics().segments_recycled;
        self.coverage.evictions += engine.pages().cache_counts().evictions;
        let written = engine.pages().write_counts();
        self.coverage.sorted_runs += written.runs;
        self.coverage.compactions += written.compactions;
        self.coverage.folds += written.folds;
        self.pins.clear();
    }

    fn restart(&mut self) -> Result<(), End> {
        self.engine = None;
        self.runtime.stop();
        self.runtime = TestRuntime::new(self.random.bits());
        self.open()
    }

    fn close(&mut self) -> Result<(), End> {
        self.before_the_end();
        let engine = self.engine();
        if self.is_stopped() || self.runtime.block_on(&self.disk, engine.close()).is_err() {
            if self.fault_profile == FaultProfile::Errors {
                return self.crash();
            }
            return Err(End::Broken("the log has stopped".to_owned()));
        }
        assert_eq!(*self.acknowledged.borrow(), self.facts.len(), "closing writes everything");
        let is_covered = engine.statistics().frames_uncovered == 0;
        drop(engine);
        self.disk = self.disk.cut_power(|_, _, _| false);
        self.coverage.clean_stops += 1;
        // If the disk is damaged already, it is not known which damage was found.
        let is_to_be_damaged = is_covered && self.disk.damage().is_empty();
        for _ in 0..if is_to_be_damaged { 4 } else { 0 } {
            self.damage_one_byte()?;
        }
        self.restart()
    }

    /// Corrupts one byte in a copy of a closed WAL: either it is reported or nothing is lost.
    fn damage_one_byte(&mut self) -> Result<(), End> {
        let disk = self.disk.cut_power(|_, _, _| false);
        let files = disk.file_ids();
        let is_of_pages = self.random.once_in(2) && files.contains(&FileId::Pages);
        let file =
            if is_of_pages { FileId::Pages } else { files[self.random.below(files.len() as u64) as usize] };
        let mut bytes = disk.content(file);
        let mut at = 0;
        // Most of a file is zeros without meaning.
        for _ in 0..16 {
            at = self.random.below(bytes.len() as u64) as usize;
            if bytes[at] != 0 {
                break;
            }
        }
        bytes[at] ^= 1 << self.random.below(8);
        disk.set_content(file, bytes);
        disk.set_faults(FaultProfile::Calm.faults(self.seed));
        disk.set_lying(self.fault_profile == FaultProfile::Lies);
        let runtime = TestRuntime::new(1);
        runtime.set_mutants(self.mutants);
        match open(&runtime, &disk, config_of_recovery()) {
            Err(OpenError::Corrupt { .. }) => {
                self.coverage.damage_reported += 1;
                let all = [self.newest.clone()];
                self.salvage(&disk, config_of_recovery(), &all)?;
            }
            Ok((engine, recovery)) => match found(&runtime, &disk, &engine, &recovery) {
                Ok(found) if found == self.newest => self.coverage.damage_harmless += 1,
                Err(ReadError::Tree(_)) => self.coverage.damage_reported += 1,
                _ => {
                    let gone = format!("byte {at} of {file} changed and what was acknowledged is gone");
                    return Err(End::Broken(gone));
                }
            },
            Err(error) => return Err(broken(error)),
        }
        runtime.stop();
        Ok(())
    }

    fn step(&mut self) -> Result<(), End> {
        if self.is_stopped() && self.random.once_in(8) {
            return self.crash();
        }
        if self.fault_profile == FaultProfile::Storm {
            let id = PARTITIONS[self.random.below(3) as usize];
            return self.step_in_storm(id);
        }
        let id = PARTITIONS[self.random.below(PARTITIONS.len() as u64) as usize];
        self.rotate_keys();
        if let Some(favoured) = self.favoured
            && self.random.once_in(3)
        {
            return favoured(self, id);
        }
        match self.random.below(52) {
            0 => {
                for _ in 0..self.random.below(60) {
                    self.append(id);
                }
            }
            1..=17 => self.append(id),
            18..=19 => self.create_or_drop(id),
            20..=23 => self.apply_and_compare(id)?,
            24 => self.unpin()?,
            25..=29 => self.runtime.run_ready(),
            30..=36 => self.complete_one(),
            37 => self.runtime.pass(&self.disk, Duration::from_millis(self.random.below(30))),
            38 => self.crash()?,
            39 => self.checkpoint(id),
            40 => self.commit_checkpoint(),
            45 if self.random.once_in(2) => self.split(id),
            45 if self.random.once_in(2) => self.load(id)?,
            45 => self.install(id)?,
            48..=50 => self.set_consistency_point(id),
            46 => self.checkpoint(id),
            47 => self.commit_checkpoint(),
            41..=44 => drop(self.disk.complete_oldest()),
            _ if self.random.once_in(4) => self.close()?,
            _ if self.has_runs() => self.stack_runs(id)?,
            _ => {}
        }
        Ok(())
    }

    /// Whether leaves are compressed and flushes write runs. That is independent of the fault profile.
    fn has_runs(&self) -> bool {
        self.seed / 4 % 2 == 1
    }

    /// Flushes a few small memtables in a row, which leads to compactions and folds. The last flush is left running.
    fn stack_runs(&mut self, id: PartitionId) -> Result<(), End> {
        for _ in 0..self.random.below(8) {
            self.append(id);
            self.commit_checkpoint();
            self.runtime.pass(&self.disk, Duration::from_millis(20));
            self.apply_and_compare(id)?;
            self.checkpoint(id);
        }
        Ok(())
    }

    fn step_in_storm(&mut self, id: PartitionId) -> Result<(), End> {
        match self.random.below(16) {
            0 if !self.newest.contains_key(&id) => self.create_or_drop(id),
            0..=7 => self.append(id),
            8..=11 => self.runtime.run_ready(),
            12..=14 => self.complete_one(),
            _ => {
                self.crash()?;
                if self.random.once_in(2) {
                    self.crash()?;
                }
            }
        }
        Ok(())
    }

    /// Runs all steps, with at least the required number of crashes.
    fn play(&mut self) -> Result<(), End> {
        self.open()?;
        for _ in 0..STEPS {
            self.step()?;
        }
        while self.coverage.crashes < CRASHES {
            (0..20).try_for_each(|_| self.step())?;
            self.crash()?;
        }
        self.close()
    }
}

/// Everything that an engine recovered.
fn found(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: &TestEngine,
    recovery: &Recovery,
) -> Result<Model, ReadError> {
    recovery.partitions.iter().map(|partition| read_back(runtime, disk, engine, partition)).collect()
}

/// Everything that an engine recovered of a partition.
pub fn read_back(
    runtime: &TestRuntime,
    disk: &MemoryDisk,
    engine: &TestEngine,
    partition: &RecoveredPartition,
) -> Result<(PartitionId, ModelPartition), ReadError> {
    let RecoveredPartition { id, generation, last_slot, .. } = *partition;
    engine.apply_to(id, last_slot);
    let items = try_items(runtime, disk, engine, id)?.into_iter().collect();
    let found = ModelPartition { meta: partition.meta.clone(), generation, last_slot, items };
    let is_known = partition.begun.as_ref().is_none_or(|state| found.knows(state));
    assert!(is_known, "a state of another partition");
    Ok((id, found))
}

/// A record's future, unless the WAL rejected it immediately.
fn not_refused<F: Future<Output = Result<(), PartitionError>>>(
    future: F,
) -> Option<impl Future<Output = Result<(), PartitionError>>> {
    let mut future = Box::pin(future);
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    match future.as_mut().poll(&mut context) {
        std::task::Poll::Ready(Err(PartitionError::Refused(_))) => None,
        std::task::Poll::Ready(other) => panic!("{other:?}"),
        std::task::Poll::Pending => Some(future),
    }
}

/// Runs one seed; returns its coverage counts or the violated invariant.
pub fn run(
    seed: u64,
    fault_profile: FaultProfile,
    mutants: &'static [Mutant],
    favoured: Option<Step>,
) -> Result<Coverage, String> {
    let mut world = World { favoured, ..World::new(seed, fault_profile, mutants) };
    match world.play() {
        Ok(()) => {}
        Err(End::Reported) => world.coverage.reported += 1,
        Err(End::Broken(what)) => return Err(what),
    }
    world.runtime.stop();
    (world.coverage.merges, world.coverage.checkpoints) = *world.merges.borrow();
    world.coverage.wholes_cut = world.cuts.get();
    world.coverage.faults = world.disk.fault_counts();
    Ok(world.coverage)
}
