//! Newest images of keys that do not fit into memory, as sorted runs in a store beside the archive.
//!
//! ```text
//! changes ──► memory ── full ──► run 1, run 2, …  ── 32 of them ──► one run
//!                └───────────────┴────────────────► merged with a base in the order of keys
//! ```
//!
//! A run has pieces, which are objects: a checksum of 16 bytes, then items as parts have them, deletions included.

mod merge;

use crate::form::add_item;
use bytes::Bytes;
use evenkeel_host::{ObjectError, Objects};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_128;

pub(crate) use merge::{BaseParts, Merge, MergeFault};

/// Runs that are merged into one before there are more. Each takes a piece of memory while it is read.
const RUNS_MAX: usize = 32;
/// A piece has this part of the memory, so that all runs together take half of it.
const PIECES_IN_MEMORY: usize = 2 * RUNS_MAX;
/// What an item takes in memory besides its key and image, about.
const ITEM_ROOM_BYTES: usize = 96;
const CHECKSUM_BYTES: usize = 16;

/// Images by their keys; nothing for items that are deleted.
type Images = BTreeMap<Box<[u8]>, Option<Box<[u8]>>>;

/// The newest images of keys.
pub(crate) struct Newest<'a, S> {
    scratch: &'a S,
    memory: Images,
    memory_bytes: usize,
    memory_bytes_max: usize,
    /// The number of each run and how many pieces it has, the oldest first.
    runs: Vec<(u32, u32)>,
    runs_begun: u32,
}

impl<'a, S: Objects> Newest<'a, S> {
    pub fn new(scratch: &'a S, memory_bytes_max: usize) -> Newest<'a, S> {
        Newest {
            scratch,
            memory: BTreeMap::new(),
            memory_bytes: 0,
            memory_bytes_max,
            runs: Vec::new(),
            runs_begun: 0,
        }
    }

    /// Takes in an image, or the deletion of an item.
    pub fn put(&mut self, key: &[u8], image: Option<Box<[u8]>>) {
        let bytes = |image: &Option<Box<[u8]>>| {
            ITEM_ROOM_BYTES + key.len() + image.as_ref().map_or(0, |image| image.len())
        };
        self.memory_bytes += bytes(&image);
        if let Some(former) = self.memory.insert(key.into(), image) {
            self.memory_bytes -= bytes(&former);
        }
    }

    /// Makes room if there is none left.
    ///
    /// # Errors
    /// Those of the store beside the archive.
    pub async fn make_room(&mut self) -> Result<(), MergeFault> {
        if self.memory.is_empty() || self.memory_bytes < self.memory_bytes_max {
            return Ok(());
        }
        if self.runs.len() == RUNS_MAX {
            self.unite().await?;
        }
        Ok(self.write_down().await?)
    }

    /// Everything in the order of keys, over a base, whose parts are in `store`.
    ///
    /// # Errors
    /// Those of both stores.
    pub async fn merged<'b, O: Objects>(
        &mut self,
        store: &'b O,
        base: Option<BaseParts>,
    ) -> Result<Merge<'b, O, S>, MergeFault>
    where
        'a: 'b,
    {
        if !self.runs.is_empty() {
            self.write_down().await?;
        }
        let (runs, memory) = (self.pieces(), std::mem::take(&mut self.memory));
        Merge::begin(store, self.scratch, base, runs, memory).await
    }

    /// Deletes all runs. What cannot be deleted goes when the store beside the archive is emptied.
    pub async fn clear(&mut self) {
        let pieces = self.pieces();
        self.delete(&pieces).await;
    }

    /// Makes a run of what is in memory.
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

    /// Makes one run of all.
    async fn unite(&mut self) -> Result<(), MergeFault> {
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

    /// Deletes the oldest runs, which have these pieces.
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

    /// Adds a piece to the last run. There is room for its checksum in front.
    async fn write_piece(&mut self, mut piece: Vec<u8>) -> Result<(), ObjectError> {
        let checksum = xxh3_128(&piece[CHECKSUM_BYTES..]);
        piece[..CHECKSUM_BYTES].copy_from_slice(&checksum.to_le_bytes());
        let (run, pieces) = self.runs.last_mut().expect("a run was begun");
        let name = piece_name(*run, *pieces);
        // Counted before it is there, so that it is deleted in any case.
        *pieces += 1;
        self.scratch.put(&name, piece.into()).await
    }

    /// The names of the pieces of each run.
    fn pieces(&self) -> Vec<Vec<String>> {
        let names = |&(run, pieces): &(u32, u32)| (0..pieces).map(|piece| piece_name(run, piece)).collect();
        self.runs.iter().map(names).collect()
    }
}

fn piece_name(run: u32, piece: u32) -> String {
    format!("{run:08x}-{piece:08x}")
}

/// The items of a piece, unless it is damaged.
fn open_piece(piece: &Bytes) -> Option<Bytes> {
    let (checksum, items) = piece.split_at_checked(CHECKSUM_BYTES)?;
    (checksum == xxh3_128(items).to_le_bytes()).then(|| piece.slice(CHECKSUM_BYTES..))
}

/// Takes the first images, about so many bytes of them, and writes them behind some room.
fn first_items(images: &mut Images, bytes: usize, room: usize) -> Vec<u8> {
    let mut items = vec![0; room];
    while items.len() <= room + bytes
        && let Some((key, image)) = images.pop_first()
    {
        add_item(&mut items, &key, image.as_deref());
    }
    items
}
