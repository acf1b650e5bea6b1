//! Benchmark steps for our engine: one shard on one core with a real disk, without network or replication.
//!
//! As in a single-member group, a write is appended to the WAL and applied once durable.

use super::steps::{self, Io, Outcome, Pick, Picker, Request, Span, Step, Tally};
use crate::error::{BenchError, InPhase};
use evenkeel_driver::{Core, CoreConfig, CoreRuntime, DeviceQueue, DiskConfig, run_core};
use evenkeel_host::queue::{DriveQueue, QueuedDisk};
use evenkeel_host::{BLOCK_BYTES, Runtime};
use evenkeel_load::device::DeviceIo;
use evenkeel_model::{Ballot, ClusterId, Generation, NodeId, PartitionId, ShardId, Timestamp};
use evenkeel_node::shard_engine::{self, ShardEngine};
use evenkeel_storage::{
    CheckpointError, EngineConfig, Entry, Limits, Operation, PageSettings, Position, RangeQuery, Refused,
    RoomNeeded, WalConfig,
};
use std::cell::Cell;
use std::future::Future;
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

const PHASE: &str = "evenkeel";
/// Partitions of the shard, selected by the key's hash prefix.
const PARTITIONS: u64 = 8;
const PARTITION_BITS: u32 = PARTITIONS.ilog2();
const GENERATION: Generation = Generation(1);
const BALLOT: Ballot = Ballot { round: 1, replica: 1 };
/// Smaller than a node's segments, so that even a short run recycles the WAL.
const SEGMENT_BYTES: u64 = 8 << 20;
const SEGMENTS_MIN: u64 = 4;
/// WAL size relative to the memtable budget; the node default.
const WAL_TO_MEMTABLES: u64 = 4;
/// A node's default shares of its memory, in percent.
const MEMTABLE_PERCENT: u64 = 18;
const CACHE_PERCENT: u64 = 54;
const QUERY_ITEMS: usize = 100;
const SPACE_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const PAGE_FILE_STEP_BYTES: u64 = 16 << 20;
const PAGE_FILE_BYTES_MAX: u64 = 4 << 40;
/// How long recovery would retain entry metadata; there is none here.
const METADATA_NS: u64 = 30_000_000_000;
/// The longest delay of a write, as on a leader.
const PACING_WAIT_MAX: Duration = Duration::from_secs(2);
/// Backoff after a failed checkpoint, as in a shard.
const CHECKPOINT_BACKOFF: Duration = Duration::from_millis(100);
/// Value bytes per entry during the initial load. Few, because each retry of a rejected entry rechecks every item.
const LOAD_ENTRY_BYTES: usize = 64 << 10;
const LOAD_ENTRY_ITEMS_MAX: usize = 64;
const SCAN_PAGE_BYTES: usize = 1 << 20;
/// Operations served from memory before a task yields.
const OPERATIONS_PER_TURN: u64 = 32;
/// Writers and readers during flushes.
const FLUSH_WRITERS: u64 = 2;
const FLUSH_READERS: u64 = 2;
/// Writers that fill the memtables beforehand.
const FILL_WRITERS: u64 = 32;
/// Fraction of the memtable budget that is prefilled, and the maximum when flushing starts. Neither triggers a flush.
const FILLED_SHARE: f64 = 0.2;
const IDLE_SHARE_MAX: f64 = 0.5;
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Performs a step in this process. The engine is left open: it ends with the process.
///
/// # Errors
/// The step could not be performed.
pub fn perform(request: Request) -> Result<Outcome, BenchError> {
    let (done, outcome) = std::sync::mpsc::channel();
    let config = CoreConfig::new("bench-engine");
    let run = move |core: Core| async move {
        let began = Instant::now();
        match EvenkeelEngine::open(&core, request).await {
            Ok(own) => {
                let own = Rc::new(own);
                // The receiver is gone only if the process ends.
                let _ = done.send(own.perform(began).await);
                std::future::pending::<()>().await;
            }
            Err(reason) => drop(done.send(Err(reason))),
        }
    };
    let core = run_core(config, run).phase(PHASE)?;
    match outcome.recv() {
        Ok(performed) => performed.phase(PHASE),
        Err(_) => {
            core.join().phase(PHASE)?;
            Err(BenchError::Phase { phase: PHASE, reason: "the core ended early".to_owned() })
        }
    }
}

struct EvenkeelEngine {
    core: Core,
    engine: ShardEngine,
    request: Request,
    /// The applied position of each partition.
    applied: Vec<Cell<Position>>,
    /// Each partition's writers wait here in order, as a leader's do, so that only the first polls the engine.
    queues: [tokio::sync::Mutex<()>; PARTITIONS as usize],
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn config(request: &Request) -> EngineConfig {
    let tables = request.memory_bytes * MEMTABLE_PERCENT / 100;
    let wal_bytes_max = (WAL_TO_MEMTABLES * tables).max(SEGMENTS_MIN * SEGMENT_BYTES);
    EngineConfig {
        cluster: ClusterId(1),
        node: NodeId(1),
        shard: ShardId(0),
        wal: WalConfig::new(SEGMENT_BYTES, wal_bytes_max),
        memtable_bytes_max: tables,
        pages: PageSettings {
            step_bytes: PAGE_FILE_STEP_BYTES,
            bytes_max: PAGE_FILE_BYTES_MAX,
            cache_bytes: request.memory_bytes * CACHE_PERCENT / 100,
            limits: Limits { leaf_bytes: request.leaf_bytes, ..Limits::default() },
        },
        metadata_ns: METADATA_NS,
        shrink_recent: |_| (),
        held_log_bytes: 0,
    }
}

fn partition(key: &[u8]) -> PartitionId {
    PartitionId(u64::from(key[0] >> (u8::BITS - PARTITION_BITS)))
}

impl EvenkeelEngine {
    async fn open(core: &Core, request: Request) -> Result<EvenkeelEngine, String> {
        let disk = core.open_disk(&request.directory, DiskConfig::default()).await.map_err(text)?;
        let device = DeviceQueue::or_default(request.directory.metadata().map_err(text)?.dev());
        let drive = Arc::new(DriveQueue::new(device.depth, device.split_bytes));
        let disk = QueuedDisk::new(disk, core.runtime(), &drive);
        let opened = shard_engine::open(disk, core.runtime(), config(&request)).await;
        let (engine, recovery) = opened.map_err(text)?;
        for found in &recovery.partitions {
            engine.apply(found.id, found.last_slot, |_| ControlFlow::Continue(()));
        }
        if recovery.partitions.is_empty() {
            for id in (0..PARTITIONS).map(PartitionId) {
                engine.create_partition(id, GENERATION, b"bench").await.map_err(text)?;
            }
        }
        (0..PARTITIONS).for_each(|id| engine.trees().allow_blind_runs(PartitionId(id), true));
        let applied = (0..PARTITIONS).map(|id| Cell::new(engine.end(PartitionId(id)))).collect();
        Ok(EvenkeelEngine { core: core.clone(), engine, request, applied, queues: Default::default() })
    }

    async fn perform(self: &Rc<Self>, began: Instant) -> Result<Outcome, String> {
        let mut outcome = Outcome::default();
        let first = steps::key(0);
        // Before the initial load the key is absent, but the get takes as long.
        self.engine.reader().get(partition(&first), &first).await.map_err(text)?;
        outcome.open_ms = began.elapsed().as_secs_f64() * 1000.0;
        match self.request.step {
            Step::Get { warm, .. } => self.warm(warm).await?,
            Step::Query { .. } => self.warm(self.request.data.items / super::ITEMS_PER_WARMING_GET).await?,
            // Flush first, so that this step does not pay for an earlier one's writes.
            Step::Put { .. } | Step::Overwrite { .. } => self.checkpoint_all().await?,
            _ => {}
        }
        let before = (Io::now(), self.page_reads(), self.written());
        let device = DeviceIo::of(&self.request.directory);
        match self.request.step.clone() {
            Step::Load => self.load(&mut outcome).await?,
            Step::Put { writers, seconds } | Step::Overwrite { writers, seconds, .. } => {
                self.put_all(&mut outcome, writers, seconds).await;
            }
            Step::Query { seconds } => self.query(&mut outcome, seconds).await?,
            Step::Get { readers, seconds, gets_max, among, .. } => {
                let (span, each) = (Span::of(seconds), gets_max / readers);
                let work = (0..readers).map(|at| self.reader(at, among, each, &span));
                let (tallies, took) = run_all(&self.core, work.collect()).await;
                outcome.take(tallies, took);
            }
            Step::Batches { .. } => {}
            Step::Scan => self.scan(&mut outcome).await?,
            Step::Merge { seconds } => self.flush(&mut outcome, seconds).await?,
            Step::Restart { expected } => self.check_writes(&mut outcome, &expected).await?,
        }
        outcome.io = before.0.since();
        outcome.device_operations =
            device.and_then(|before| Some(before.since(&self.request.directory)?.operations));
        outcome.page_reads = Some(self.page_reads() - before.1);
        outcome.engine_written = Some(self.written() - before.2);
        outcome.record_usage(&self.request.directory);
        outcome.used_bytes = Some(self.used_bytes());
        outcome.folds = Some(self.engine.pages().write_counts().folds as f64 / PARTITIONS as f64);
        Ok(outcome)
    }

    fn used_bytes(&self) -> u64 {
        self.engine.pages().used().used_blocks * BLOCK_BYTES as u64
    }

    /// Runs the writers, and samples the space in use meanwhile.
    async fn put_all(self: &Rc<Self>, outcome: &mut Outcome, writers: u64, seconds: f64) {
        self.core.spawn(run_checkpoints(self.engine.clone(), self.core.runtime()));
        let (span, mut samples) = (Span::of(seconds), vec![self.used_bytes()]);
        let work = (0..writers).map(|at| self.writer(at, writers, &span));
        let sample = async {
            loop {
                self.core.sleep(SPACE_SAMPLE_INTERVAL).await;
                samples.push(self.used_bytes());
            }
        };
        let written = evenkeel_host::join::unless(sample, run_all(&self.core, work.collect())).await;
        let (tallies, took) = written.expect("sampling never ends");
        outcome.take(tallies, took);
        outcome.mean_used_bytes = Some(samples.iter().sum::<u64>() / samples.len() as u64);
    }

    async fn query(&self, outcome: &mut Outcome, seconds: f64) -> Result<(), String> {
        let (span, mut random, mut tally) = (Span::of(seconds), self.request.random(0), Tally::default());
        let query = async |_| {
            let (number, began) = (random.uniform(self.request.data.items), Instant::now());
            let (lower, items_max) = (steps::key(number).to_vec(), QUERY_ITEMS);
            let query =
                RangeQuery { lower, upper: None, reverse: false, items_max, bytes_max: SCAN_PAGE_BYTES };
            let page = self.engine.reader().range(partition(&query.lower), query).await.map_err(text)?;
            tally.get(began, number, page.items.first().map(|(_, value)| &value[..]));
            Ok::<(), String>(())
        };
        span.repeat(async |time| self.core.sleep(time).await, query).await?;
        outcome.take(vec![tally], span.start.elapsed());
        Ok(())
    }

    fn page_reads(&self) -> u64 {
        self.engine.pages().cache_counts().device_reads
    }

    /// Bytes written to the WAL and pages.
    fn written(&self) -> u64 {
        self.engine.statistics().frame_bytes + self.engine.pages().write_counts().bytes
    }

    /// Delays a write while the engine is congested, as a leader does, so that writers slow to the rate of the flushes.
    async fn pace(&self, id: PartitionId, bytes: u64) {
        let began = Instant::now();
        let _turn = self.queues[id.0 as usize].lock().await;
        let has_room = || self.engine.shortage(id, RoomNeeded::Heavy(bytes)).is_none();
        if !has_room() {
            let max_wait = PACING_WAIT_MAX.saturating_sub(began.elapsed());
            self.core.runtime().within(max_wait, self.engine.until_space(has_room)).await;
        }
    }

    /// Paces and writes an entry, retrying until it is accepted, and counts the rejections.
    async fn write(
        &self,
        id: PartitionId,
        operations: Vec<Operation>,
        refused: &mut u64,
    ) -> Result<(), String> {
        let bytes = (operations.len() * self.request.data.user_bytes()) as u64;
        let mut entry = Entry { ballot: BALLOT, operations: operations.into(), ..Entry::default() };
        self.pace(id, bytes).await;
        loop {
            let end = self.engine.end(id);
            entry.slot = end.slot.next();
            entry.timestamp = Timestamp(entry.slot.0);
            entry.chosen = self.applied(id).get().slot;
            match self.engine.admits(id, [&entry]) {
                Ok(()) => {
                    let slot = entry.slot;
                    let checksum = entry.checksum(id, GENERATION, end.checksum);
                    let durable = self.engine.append(id, entry, checksum).map_err(text)?;
                    durable.await.map_err(text)?;
                    self.engine.apply(id, slot, |_| ControlFlow::Continue(()));
                    let applied = self.applied(id);
                    applied.set(Position { slot: slot.max(applied.get().slot), checksum: 0 });
                    return Ok(());
                }
                Err(Refused::TooLarge { .. }) => return Err("an entry is too large".to_owned()),
                Err(_) => {
                    *refused += 1;
                    let _turn = self.queues[id.0 as usize].lock().await;
                    self.engine.until_space(|| self.engine.admits(id, [&entry]).is_ok()).await;
                }
            }
        }
    }

    fn applied(&self, id: PartitionId) -> &Cell<Position> {
        &self.applied[usize::try_from(id.0).expect("there are few partitions")]
    }

    async fn put(&self, pick: Pick, tally: &mut Tally) -> Result<(), String> {
        let key = steps::key(pick.number);
        let image = self.request.data.value(pick.number, pick.version);
        let operations = vec![Operation::Put { key: key[..].into(), image: image.into() }];
        self.write(partition(&key), operations, &mut tally.refused).await
    }

    fn writer(self: &Rc<Self>, at: u64, of: u64, span: &Span) -> Work {
        Box::pin(Rc::clone(self).overwrite(at, of, self.request.writer_span(span, of)))
    }

    fn reader(self: &Rc<Self>, at: u64, among: u64, gets_max: u64, span: &Span) -> Work {
        Box::pin(Rc::clone(self).read(at, among, self.request.reader_span(span, gets_max)))
    }

    /// Overwrites items until the span is over.
    async fn overwrite(self: Rc<Self>, at: u64, of: u64, span: Span) -> Tally {
        let (mut tally, mut picker) = (Tally::default(), Picker::new(&self.request, at, of));
        let put = async |_| {
            let (pick, began) = (picker.pick(), Instant::now());
            self.put(pick, &mut tally).await.map(|()| tally.put(span.start, began, pick))
        };
        let result = span.repeat(async |time| self.core.sleep(time).await, put).await;
        tally.ended(result)
    }

    /// Gets some of the first items until the span is over.
    async fn read(self: Rc<Self>, at: u64, among: u64, span: Span) -> Tally {
        let (mut tally, mut random, mut gets) = (Tally::default(), self.request.random(at), 0);
        let get = async |_| {
            let number = random.uniform(among);
            let (key, began) = (steps::key(number), Instant::now());
            let found = self.engine.reader().get(partition(&key), &key).await.map_err(text)?;
            tally.get(began, number, found.as_deref());
            if gets % OPERATIONS_PER_TURN == 0 {
                self.core.yield_now().await;
            }
            gets += 1;
            Ok::<(), String>(())
        };
        let result = span.repeat(async |time| self.core.sleep(time).await, get).await;
        tally.ended(result)
    }

    /// Reads some items, so that their pages are in memory.
    async fn warm(&self, items: u64) -> Result<(), String> {
        for number in 0..items {
            let key = steps::key(number);
            self.engine.reader().get(partition(&key), &key).await.map_err(text)?;
        }
        Ok(())
    }

    /// Puts every item, many at a time, and ends when all of them are in trees.
    async fn load(self: &Rc<Self>, outcome: &mut Outcome) -> Result<(), String> {
        self.core.spawn(run_checkpoints(self.engine.clone(), self.core.runtime()));
        let work = (0..PARTITIONS).map(|id| Box::pin(Rc::clone(self).loader(PartitionId(id))) as Work);
        let (tallies, took) = run_all(&self.core, work.collect()).await;
        outcome.take(tallies, took);
        // Write stalls do not matter here.
        outcome.refused = 0;
        self.engine.stop_checkpoints();
        self.checkpoint_all().await
    }

    /// Puts the items of one partition.
    async fn loader(self: Rc<Self>, id: PartitionId) -> Tally {
        let (mut tally, data) = (Tally::default(), self.request.data);
        let entry_items = (LOAD_ENTRY_BYTES / data.value_bytes).clamp(1, LOAD_ENTRY_ITEMS_MAX);
        let first_byte = (id.0 as u8) << (u8::BITS - PARTITION_BITS);
        let put = |number| Operation::Put {
            key: steps::key(number)[..].into(),
            image: data.value(number, 0).into(),
        };
        let mut puts =
            data.in_key_order(first_byte..=first_byte | (u8::MAX >> PARTITION_BITS)).map(put).peekable();
        while puts.peek().is_some() {
            if let Err(reason) = self.write(id, puts.by_ref().take(entry_items).collect(), &mut 0).await {
                tally.fault(reason);
                break;
            }
        }
        tally
    }

    /// Flushes and checkpoints all applied writes.
    async fn checkpoint_all(&self) -> Result<(), String> {
        for id in (0..PARTITIONS).map(PartitionId) {
            loop {
                match shard_engine::flush(&self.engine, id).await {
                    Ok(()) => break,
                    // The background task is already checkpointing.
                    Err(CheckpointError::InProgress { .. }) => self.core.sleep(CHECKPOINT_BACKOFF).await,
                    Err(error) => return Err(text(error)),
                }
            }
        }
        shard_engine::commit_checkpoint(&self.engine).await.map_err(text)
    }

    async fn scan(&self, outcome: &mut Outcome) -> Result<(), String> {
        let began = Instant::now();
        for id in (0..PARTITIONS).map(PartitionId) {
            let mut lower = Vec::new();
            loop {
                let (reverse, items_max, bytes_max) = (false, usize::MAX, SCAN_PAGE_BYTES);
                let query = RangeQuery { lower, upper: None, reverse, items_max, bytes_max };
                let page = self.engine.reader().range(id, query).await.map_err(text)?;
                for (key, value) in &page.items {
                    outcome.scanned(key, value);
                }
                let Some((last, _)) = page.items.last().filter(|_| page.more) else { break };
                // The next key in order.
                lower = [&last[..], &[0]].concat();
            }
        }
        outcome.seconds = began.elapsed().as_secs_f64();
        Ok(())
    }

    async fn check_writes(&self, outcome: &mut Outcome, expected: &[(u64, u64)]) -> Result<(), String> {
        for &(number, version) in expected {
            let key = steps::key(number);
            let found = self.engine.reader().get(partition(&key), &key).await.map_err(text)?;
            outcome.found(number, version, found.as_deref(), self.request.data);
        }
        Ok(())
    }

    /// Measures puts and gets without a flush, then while all partitions are flushed.
    async fn flush(self: &Rc<Self>, outcome: &mut Outcome, seconds: f64) -> Result<(), String> {
        // Otherwise memtable contents from earlier steps would end the idle phase immediately.
        self.checkpoint_all().await?;
        let fill = Span::endless();
        let work = (0..FILL_WRITERS).map(|at| self.writer(at, FILL_WRITERS, &fill));
        tokio::join!(run_all(&self.core, work.collect()), self.end_when_filled(&fill, FILLED_SHARE));
        let idle = Span::of(seconds);
        let ((idle, took), ()) =
            tokio::join!(self.mixed(idle.clone()), self.end_when_filled(&idle, IDLE_SHARE_MAX));
        let (puts, gets) = Tally::summaries(idle, took)?;
        let span = Span::endless();
        let merged = async {
            let least = Span::of(seconds);
            let mut merged = self.checkpoint_all().await;
            while merged.is_ok() && !least.is_over() {
                merged = self.checkpoint_all().await;
            }
            span.stop();
            merged
        };
        let ((merging, took), merged) = tokio::join!(self.mixed(span.clone()), merged);
        merged?;
        outcome.merging = Some(Tally::summaries(merging, took)?);
        (outcome.puts, outcome.gets) = (Some(puts), Some(gets));
        Ok(())
    }

    /// Ends the period when the memtables reach `share` of their budget.
    async fn end_when_filled(&self, span: &Span, share: f64) {
        while !span.is_over() {
            let statistics = self.engine.statistics();
            if statistics.memtable_bytes as f64 >= share * statistics.memtable_bytes_max as f64 {
                span.stop();
            }
            self.core.sleep(POLL_INTERVAL).await;
        }
    }

    /// A few writers and readers.
    async fn mixed(self: &Rc<Self>, span: Span) -> (Vec<Tally>, Duration) {
        let of = FLUSH_WRITERS;
        let writers = (0..of).map(|at| self.writer(at, of, &span));
        let among = self.request.data.items;
        let readers = (0..FLUSH_READERS).map(|at| self.reader(at, among, u64::MAX, &span));
        run_all(&self.core, writers.chain(readers).collect()).await
    }
}

/// Runs checkpoints as needed until the engine stops, as a shard does.
async fn run_checkpoints(engine: ShardEngine, runtime: CoreRuntime) {
    while let Some(due) = engine.schedule().checkpoints_due().await {
        let mut failed = false;
        for id in due {
            failed |= shard_engine::flush(&engine, id).await.is_err();
        }
        failed |= shard_engine::commit_checkpoint(&engine).await.is_err();
        if failed {
            runtime.sleep(CHECKPOINT_BACKOFF).await;
        }
    }
}

type Work = Pin<Box<dyn Future<Output = Tally>>>;

/// Runs tasks concurrently. Returns their statistics and the elapsed time.
async fn run_all(core: &Core, work: Vec<Work>) -> (Vec<Tally>, Duration) {
    let (ended, mut tallies) = mpsc::unbounded_channel();
    let start = Instant::now();
    for task in work {
        let ended = ended.clone();
        core.spawn(async move {
            // The receiver waits for all tasks.
            let _ = ended.send(task.await);
        });
    }
    drop(ended);
    let mut all = Vec::new();
    while let Some(tally) = tallies.recv().await {
        all.push(tally);
    }
    (all, start.elapsed())
}
