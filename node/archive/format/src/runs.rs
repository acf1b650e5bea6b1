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
const PIECES_IN_MEMORY: usize = 2 * RUNS_MAX;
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
    pub async fn make_room(&mut self) -> Result<(), MergeError> {
        if self.memory.is_empty() || self.memory_bytes < self.memory_bytes_max {
            return Ok(());
        }
        if self.runs.len() == RUNS_MAX {
            self.unite().await?;
        }
        Ok(self.write_down().await?)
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
            self.write_down().await?;
        }
        let (runs, memory) = (self.pieces(), std::mem::take(&mut self.memory));
        Merge::begin(store, self.scratch, base, runs, memory).await
    }

    /// Deletes all runs. Leftovers are removed when the scratch store is cleared.
    pub async fn clear(&mut self) {
        let pieces = self.pieces();
        self.delete(&pieces).await;
    }

    /// Spills memory to a new run.
    async fn write_down(&mut self) -> Result<(), ObjectError> {
        self.begin_run();
        let piece_bytes = self.piece_bytes();
        while !self.memory.is_empty() {
            let piece = first_items(&mut self.memory, piece_bytes, CHECKSUM_BYTES);
            self.write_piece(piece).await?;
        }
        self.memory_bytes = 0;
        Ok(())
    }

    /// Merges all runs into one.
    async fn unite(&mut self) -> Result<(), MergeError> {
        let (scratch, former) = (self.scratch, self.pieces());
        self.begin_run();
        let mut merge = Merge::begin(scratch, scratch, None, former.clone(), Images::new()).await?;
        let mut piece = vec![0; CHECKSUM_BYTES];
        while let Some((key, image)) = merge.next().await? {
            add_item(&mut piece, &key, image.as_deref());
            if piece.len() >= self.piece_bytes() {
                self.write_piece(std::mem::replace(&mut piece, vec![0; CHECKSUM_BYTES])).await?;
            }
        }
        if piece.len() > CHECKSUM_BYTES {
            self.write_piece(piece).await?;
        }
        self.delete(&former).await;
        Ok(())
    }

    /// Deletes the oldest runs, given their chunk names.
    async fn delete(&mut self, runs: &[Vec<String>]) {
        for piece in runs.iter().flatten() {
            let _ = self.scratch.delete(piece).await;
        }
        self.runs.drain(..runs.len());
    }

    fn piece_bytes(&self) -> usize {
        self.memory_bytes_max / PIECES_IN_MEMORY
    }

    fn begin_run(&mut self) {
        self.runs.push((self.runs_begun, 0));
        self.runs_begun += 1;
    }

    /// Appends a chunk to the last run. It must start with space for its checksum.
    async fn write_piece(&mut self, mut piece: Vec<u8>) -> Result<(), ObjectError> {
        let checksum = xxh3_128(&piece[CHECKSUM_BYTES..]);
        piece[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        let (run, pieces) = self.runs.last_mut().expect("a run was begun");
        let name = piece_name(*run, *pieces);
        // Counted before the write, so that it is always deleted.
        *pieces += 1;
        self.scratch.put(&name, piece.into()).await
    }

    /// The chunk names of each run.
    fn pieces(&self) -> Vec<Vec<String>> {
        let names = |&(run, pieces): &(u32, u32)| (0..pieces).map(|piece| piece_name(run, piece)).collect();
        self.runs.iter().map(names).collect()
    }
}

fn piece_name(run: u32, piece: u32) -> String {
    format!("{run:08x}-{piece:08x}")
}

/// A chunk's items; `None` if it is corrupt.
fn open_piece(piece: &Bytes) -> Option<Bytes> {
    let (checksum, items) = piece.split_at_checked(CHECKSUM_BYTES)?;
    (checksum == xxh3_128(items).to_le_bytes()).then(|| piece.slice(CHECKSUM_BYTES..))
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
