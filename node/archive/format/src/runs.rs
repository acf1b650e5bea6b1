//! The newest image of each key, spilled as sorted runs to a scratch store when memory is full.
//!
//! ```text
//! changes ──► memory ── full ──► run 1, run 2, …  ── 32 of them ──► one run
//!                └───────────────┴────────────────► merged with a snapshot in key order
//! ```
//!
//! A run is stored in chunks, one object each: a 16-byte checksum, then items and tombstones in part format.

mod merge;

use crate::format::add_item;
use bytes::Bytes;
use evenkeel_host::{ObjectError, Objects};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) use merge::{Merge, MergeError, SnapshotParts};

/// At this many, runs are merged into one. Reading a run holds one chunk in memory.
const RUNS_MAX: usize = 32;
/// A chunk is 1/N of the memory budget, so all runs together use half of it.
const CHUNKS_IN_MEMORY: usize = 2 * RUNS_MAX;
/// Approximate memory overhead per item.
const ITEM_OVERHEAD_BYTES: usize = 96;
const CHECKSUM_BYTES: usize = 16;

/// Images by key; `None` is a tombstone.
type Images = BTreeMap<Box<[u8]>, Option<Box<[u8]>>>;

/// The newest images of keys.
pub(crate) struct LatestImages<'a, S> {
    scratch: &'a S,
    memory: Images,
    memory_bytes: usize,
    memory_bytes_max: usize,
    /// Each run's number and chunk count, oldest first.
    runs: Vec<(u32, u32)>,
    runs_begun: u32,
}

impl<'a, S: Objects> LatestImages<'a, S> {
    pub fn new(scratch: &'a S, memory_bytes_max: usize) -> LatestImages<'a, S> {
        LatestImages {
            scratch,
            memory: BTreeMap::new(),
            memory_bytes: 0,
            memory_bytes_max,
            runs: Vec::new(),
            runs_begun: 0,
        }
    }

    /// Inserts an image or a tombstone.
    pub fn put(&mut self, key: &[u8], image: Option<Box<[u8]>>) {
        let bytes = |image: &Option<Box<[u8]>>| {
            ITEM_OVERHEAD_BYTES + key.len() + image.as_ref().map_or(0, |image| image.len())
        };
        self.memory_bytes += bytes(&image);
        if let Some(former) = self.memory.insert(key.into(), image) {
            self.memory_bytes -= bytes(&former);
        }
    }

    /// Spills if memory is full.
    ///
    /// # Errors
    /// If the scratch store fails.
    pub async fn spill_if_full(&mut self) -> Result<(), MergeError> {
        if self.memory.is_empty() || self.memory_bytes < self.memory_bytes_max {
            return Ok(());
        }
        if self.runs.len() == RUNS_MAX {
            self.compact().await?;
        }
        Ok(self.spill().await?)
    }

    /// Merges everything in key order over a snapshot whose parts are in `store`.
    ///
    /// # Errors
    /// If either store fails.
    pub async fn merged<'b, O: Objects>(
        &mut self,
        store: &'b O,
        base: Option<SnapshotParts>,
    ) -> Result<Merge<'b, O, S>, MergeError>
    where
        'a: 'b,
    {
        if !self.runs.is_empty() {
            self.spill().await?;
        }
        let runs = self.chunks();
        let memory = std::mem::take(&mut self.memory);
        Merge::begin(store, self.scratch, base, runs, memory).await
    }

    /// Deletes all runs. Leftovers are removed when the scratch store is cleared.
    pub async fn clear(&mut self) {
        let chunks = self.chunks();
        self.delete(&chunks).await;
    }

    /// Spills memory to a new run.
    async fn spill(&mut self) -> Result<(), ObjectError> {
        self.begin_run();
        let chunk_bytes = self.chunk_bytes();
        while !self.memory.is_empty() {
            let chunk = first_items(&mut self.memory, chunk_bytes, CHECKSUM_BYTES);
            self.write_chunk(chunk).await?;
        }
        self.memory_bytes = 0;
        Ok(())
    }

    /// Merges all runs into one.
    async fn compact(&mut self) -> Result<(), MergeError> {
        let scratch = self.scratch;
        let former = self.chunks();
        self.begin_run();
        let mut merge = Merge::begin(scratch, scratch, None, former.clone(), Images::new()).await?;
        let mut chunk = vec![0; CHECKSUM_BYTES];
        while let Some((key, image)) = merge.next().await? {
            add_item(&mut chunk, &key, image.as_deref());
            if chunk.len() >= self.chunk_bytes() {
                self.write_chunk(std::mem::replace(&mut chunk, vec![0; CHECKSUM_BYTES])).await?;
            }
        }
        if chunk.len() > CHECKSUM_BYTES {
            self.write_chunk(chunk).await?;
        }
        self.delete(&former).await;
        Ok(())
    }

    /// Deletes the oldest runs, given their chunk names.
    async fn delete(&mut self, runs: &[Vec<String>]) {
        for chunk in runs.iter().flatten() {
            let _ = self.scratch.delete(chunk).await;
        }
        self.runs.drain(..runs.len());
    }

    fn chunk_bytes(&self) -> usize {
        self.memory_bytes_max / CHUNKS_IN_MEMORY
    }

    fn begin_run(&mut self) {
        self.runs.push((self.runs_begun, 0));
        self.runs_begun += 1;
    }

    /// Appends a chunk to the last run. It must start with space for its checksum.
    async fn write_chunk(&mut self, mut chunk: Vec<u8>) -> Result<(), ObjectError> {
        let checksum = xxh3_128(&chunk[CHECKSUM_BYTES..]);
        chunk[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        let (run, chunks) = self.runs.last_mut().expect("a run was begun");
        let name = chunk_name(*run, *chunks);
        // Counted before the write, so that it is always deleted.
        *chunks += 1;
        self.scratch.put(&name, chunk.into()).await
    }

    /// The chunk names of each run.
    fn chunks(&self) -> Vec<Vec<String>> {
        let names = |&(run, chunks): &(u32, u32)| (0..chunks).map(|chunk| chunk_name(run, chunk)).collect();
        self.runs.iter().map(names).collect()
    }
}

fn chunk_name(run: u32, chunk: u32) -> String {
    format!("{run:08x}-{chunk:08x}")
}

/// A chunk's items; `None` if it is corrupt.
fn open_chunk(chunk: &Bytes) -> Option<Bytes> {
    let (checksum, items) = chunk.split_at_checked(CHECKSUM_BYTES)?;
    (checksum == xxh3_128(items).to_le_bytes()).then(|| chunk.slice(CHECKSUM_BYTES..))
}

/// Removes about `bytes` of the first images and encodes them after `room` reserved bytes.
fn first_items(images: &mut Images, bytes: usize, room: usize) -> Vec<u8> {
    let mut items = vec![0; room];
    while items.len() <= room + bytes
        && let Some((key, image)) = images.pop_first()
    {
        add_item(&mut items, &key, image.as_deref());
    }
    items
}
