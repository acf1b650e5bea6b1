//! Raw disk baselines: durable appends and random 4 KiB reads.
//!
//! Reads use plain direct I/O from threads, so they measure only the device and the kernel.

use super::children::Settings;
use super::steps::{Latencies, Random, Span, Tally};
use crate::baseline;
use crate::error::{BenchError, InPhase};
use crate::tally::PhaseResult;
use std::cell::Cell;
use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

const PHASE: &str = "read floor";
const FILE: &str = "reads";
const BLOCK_BYTES: usize = evenkeel_host::BLOCK_BYTES;
const FILL_BYTES: usize = 1 << 20;
/// Frames of one item of 1 KiB.
const FRAME_BYTES: usize = 4 << 10;

/// The baselines of each round.
pub(super) struct Baselines {
    directory: PathBuf,
    blocks: Blocks,
    pub(super) appends: Vec<PhaseResult>,
    pub(super) reads: Vec<Latencies>,
    pub(super) many_reads: Vec<Latencies>,
    /// The sync strategy.
    pub(super) strategy: String,
}

impl Baselines {
    /// Makes a file to read from, as large as the data.
    pub(super) fn new(directory: PathBuf, settings: Settings) -> Result<Baselines, BenchError> {
        let data_bytes = settings.data.items * settings.data.value_bytes as u64;
        let blocks = Blocks::create(&directory, data_bytes)?;
        let (appends, reads, many_reads) = Default::default();
        Ok(Baselines { directory, blocks, appends, reads, many_reads, strategy: String::new() })
    }

    pub(super) fn measure(&mut self, seconds: f64, reads_max: u64) -> Result<(), BenchError> {
        let lasts = Duration::from_secs_f64(seconds);
        let (append, strategy) =
            baseline::measure(self.directory.join("log"), FRAME_BYTES, None, lasts, None)?;
        self.strategy = format!("{strategy:?}");
        self.appends.push(append);
        // As many reads as the engines' cold gets, with no time limit.
        self.reads.push(self.blocks.read(None, 1, reads_max, Duration::MAX)?);
        self.many_reads.push(self.blocks.read(None, super::MANY, reads_max, Duration::MAX)?);
        Ok(())
    }
}

/// A file for random direct reads.
pub(crate) struct Blocks {
    file: File,
    count: u64,
    /// Rounds so far. Each reads different offsets.
    rounds: Cell<u64>,
}

impl Blocks {
    /// Creates a file of at least this size.
    ///
    /// # Errors
    /// If it cannot be written or does not support direct I/O.
    pub(crate) fn create(directory: &Path, bytes: u64) -> Result<Blocks, BenchError> {
        let path = directory.join(FILE);
        let fault = |source| BenchError::File { path: path.clone(), source };
        std::fs::create_dir_all(directory).map_err(fault)?;
        let fill = File::create(&path).map_err(fault)?;
        let block = vec![0x5a; FILL_BYTES];
        for megabyte in 0..bytes.div_ceil(FILL_BYTES as u64) {
            fill.write_all_at(&block, megabyte * FILL_BYTES as u64).map_err(fault)?;
        }
        fill.sync_all().map_err(fault)?;
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(&path).map_err(fault)?;
        Ok(Blocks { file, count: bytes / BLOCK_BYTES as u64, rounds: Cell::new(0) })
    }

    /// Reads blocks from several threads, each at a rate or back to back, up to a count or time limit.
    ///
    /// # Errors
    /// The first read that failed.
    pub(crate) fn read(
        &self,
        per_second: Option<f64>,
        readers: u64,
        reads_max: u64,
        lasts: Duration,
    ) -> Result<Latencies, BenchError> {
        let round = self.rounds.replace(self.rounds.get() + 1);
        let (file, count) = (&self.file, self.count);
        let span = Span::new(lasts).at_most(reads_max / readers).paced(per_second);
        let tallies: Vec<Tally> = thread::scope(|scope| {
            let read = |reader| {
                let (random, span) = (Random(round * super::MANY + reader), span.clone());
                scope.spawn(move || read_some(file, count, random, span))
            };
            let threads: Vec<_> = (0..readers).map(read).collect();
            threads.into_iter().map(|thread| thread.join().expect("a reader does not panic")).collect()
        });
        Tally::summary_of_gets(tallies, span.start.elapsed()).phase(PHASE)
    }
}

fn read_some(file: &File, blocks: u64, mut random: Random, span: Span) -> Tally {
    let mut tally = Tally::default();
    // Direct I/O needs a block-aligned buffer.
    let mut memory = vec![0; 2 * BLOCK_BYTES];
    let at = memory.as_ptr().align_offset(BLOCK_BYTES);
    let block = &mut memory[at..at + BLOCK_BYTES];
    let result = span.repeat_blocking(|| {
        let (offset, began) = (random.uniform(blocks) * BLOCK_BYTES as u64, Instant::now());
        file.read_exact_at(block, offset).map(|()| tally.read(began))
    });
    tally.ended(result)
}
