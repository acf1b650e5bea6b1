//! Manifest deltas, which make the cost of a checkpoint follow what has changed.
//!
//! ```text
//! superblock ──► delta ──► delta ──► full manifest
//! ```
//!
//! A full manifest replaces the chain once the deltas would outgrow it. Over time that at most doubles the blocks written,
//! and a start reads at most twice the manifest. `docs/internals/page-file.md` has the layout.

use super::codec::{DecodeError, Reader};
use super::free::ExtentSet;
use super::manifest::{DecodedManifest, MANIFEST_VERSION_OF_DELTA, encode_page};
use super::open::corrupt;
use super::superblock::{Superblock, read_reference};
use super::{Extents, FinishedBatch, Manifest, PageReference, Pages, SpaceError, checksum};
use crate::error::OpenError;
use crate::mutants;
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::CollectByInsert;
use std::collections::BTreeMap;

/// The deltas of even the smallest manifest may take this many blocks.
const DELTA_BLOCKS_MIN: u64 = 8;

/// The current full manifest and its deltas.
#[derive(Debug)]
pub(super) struct Chain {
    pub(super) pieces: Vec<PageReference>,
    /// The checkpoint that a delta would continue; `None` if the next manifest must be a full one.
    last: Option<Superblock>,
    /// Blocks left for further deltas.
    budget: u64,
}

impl Chain {
    pub(super) fn new(pieces: Vec<PageReference>) -> Self {
        Chain { pieces, last: None, budget: 0 }
    }

    pub(super) fn blocks(&self) -> u64 {
        blocks(&self.pieces)
    }

    /// Adds the manifest of a checkpoint.
    pub(super) fn push(&mut self, superblock: &Superblock, is_delta: bool) {
        if let Some(last) = &self.last {
            assert_eq!(superblock.sequence, last.sequence + 1, "checkpoints are numbered without gaps");
            assert!(superblock.blocks_total >= last.blocks_total, "the page file never shrinks");
        }
        if is_delta {
            assert!(self.last.is_some(), "the first manifest after a start is a full one");
            self.budget = self.budget.saturating_sub(blocks(&superblock.pieces));
        } else {
            self.pieces.clear();
            self.budget = blocks(&superblock.pieces).max(DELTA_BLOCKS_MIN);
        }
        self.pieces.extend(&superblock.pieces);
        self.last = Some(superblock.clone());
    }
}

fn blocks(pieces: &[PageReference]) -> u64 {
    pieces.iter().map(|piece| u64::from(piece.extent.blocks)).sum()
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Like [`commit_checkpoint`](Self::commit_checkpoint), but `changes` has only the changed rows, no history, and a memo
    /// only if that has changed. Returns `None`, and does nothing, if a full manifest is due. No other commit may run.
    pub(crate) async fn commit_delta(
        &self,
        changes: &Manifest,
        removed: &[PartitionId],
        finished: &mut Vec<FinishedBatch<D, R>>,
    ) -> Result<Option<u64>, SpaceError> {
        if changes.bookmarks.is_none() {
            return Ok(None);
        }
        let Some(previous) = self.inner.space.borrow().manifest.last.clone() else { return Ok(None) };
        let slicer = self.slicer();
        let mut encoded = self.encode(changes).await;
        encoded.version = MANIFEST_VERSION_OF_DELTA;
        let bytes = encoded.tail();
        bytes.extend(previous.blocks_total.to_le_bytes());
        bytes.extend(previous.manifest_bytes.to_le_bytes());
        bytes.extend((previous.pieces.len() as u32).to_le_bytes());
        for &piece in &previous.pieces {
            encode_page(piece, bytes);
        }
        let removed = if self.inner.runtime.mutant_enabled(mutants::REMOVAL_OMITTED) { &[] } else { removed };
        bytes.extend((removed.len() as u32).to_le_bytes());
        bytes.extend(removed.iter().flat_map(|id| id.0.to_le_bytes()));
        bytes.extend((finished.len() as u32).to_le_bytes());
        for set in finished.iter().flat_map(|batch| [&batch.allocated, &batch.released]) {
            let mut next = Some(0);
            while let Some(from) = next {
                next = set.encode_step(from, encoded.tail());
                slicer.yield_if_due().await;
            }
        }
        if !self.admits_delta((self.layout().stored_bytes(encoded.bytes()) / BLOCK_BYTES) as u64) {
            return Ok(None);
        }
        let sequence = self.commit_encoded(encoded, finished).await?;
        assert_eq!(sequence, previous.sequence + 1, "a delta continues the last checkpoint");
        Ok(Some(sequence))
    }

    fn admits_delta(&self, blocks: u64) -> bool {
        let space = self.inner.space.borrow();
        // On a full disk, deltas must not use up the space for the full manifest that frees them.
        let has_space = self.inner.can_grow(&space)
            || space.extents.used().free_blocks >= 2 * (space.manifest.blocks() + blocks);
        let retires_keys =
            self.cipher().is_some_and(|cipher| cipher.oldest_key_id != cipher.next_oldest_key_id);
        has_space && !retires_keys && blocks <= space.manifest.budget
    }

    /// Reads the manifest back from the device. If it is corrupt, returns false and makes the next one a full one.
    pub(crate) async fn verify_manifest(&self) -> bool {
        self.inner.end_of_checkpoint().await;
        let pieces = self.inner.space.borrow().manifest.pieces.clone();
        for piece in pieces {
            self.admit_read(piece.extent.bytes()).await;
            if read_piece(&self.inner.disk, &piece).await.is_err() {
                let chain = &mut self.inner.space.borrow_mut().manifest;
                if chain.pieces.contains(&piece) {
                    chain.budget = 0;
                    return false;
                }
            }
        }
        true
    }
}

/// The changes of one checkpoint.
pub(super) struct Delta {
    own: Superblock,
    pub(super) previous: Superblock,
    changes: Manifest,
    removed: Vec<PartitionId>,
    /// The allocated and the released blocks of each batch.
    batches: Vec<(ExtentSet, ExtentSet)>,
}

impl Delta {
    /// Decodes the manifest of checkpoint `own`; `None` if it is a full one.
    pub(super) fn decode(bytes: &[u8], own: &Superblock) -> Result<Option<Delta>, DecodeError> {
        if bytes.get(4..8) != Some(&MANIFEST_VERSION_OF_DELTA.to_le_bytes()) {
            return Ok(None);
        }
        let reader = &mut Reader::new(bytes);
        let (changes, _) = Manifest::decode_body(reader, own.sequence, own.blocks_total)?;
        let blocks_total = reader.u64("blocks total")?;
        let manifest_bytes = reader.u64("manifest bytes")?;
        let pieces = decode_list(reader, |reader| read_reference(reader, blocks_total))?;
        let fits = manifest_bytes.div_ceil(BLOCK_BYTES as u64) <= blocks(&pieces);
        if own.sequence < 2 || blocks_total > own.blocks_total || pieces.is_empty() || !fits {
            return Err(reader.fault("previous manifest", manifest_bytes));
        }
        let previous =
            Superblock { sequence: own.sequence - 1, blocks_total, manifest_bytes, pieces, ..*own };
        let removed = decode_list(reader, |reader| reader.u64("partition").map(PartitionId))?;
        let set = |reader: &mut Reader<'_>| Extents::decode_free(reader, own.blocks_total);
        let batches = decode_list(reader, |reader| Ok((set(reader)?, set(reader)?)))?;
        reader.rest_is_zero("trailing bytes of the manifest")?;
        Ok(Some(Delta { own: own.clone(), previous, changes, removed, batches }))
    }

    fn update_free_map(&self, free: &mut ExtentSet) -> Result<(), DecodeError> {
        if self.previous.blocks_total < self.own.blocks_total {
            free.insert(self.previous.blocks_total..self.own.blocks_total);
        }
        let pieces = self.own.pieces.iter().map(|piece| piece.extent.into());
        for extent in self.batches.iter().flat_map(|(allocated, _)| allocated.iter()).chain(pieces) {
            if !free.contains(&extent) {
                return Err(DecodeError { what: "allocated extent", at: 0, found: extent.start });
            }
            free.remove(extent);
        }
        for extent in self.batches.iter().flat_map(|(_, released)| released.iter()) {
            if free.overlaps(&extent) {
                return Err(DecodeError { what: "released extent", at: 0, found: extent.start });
            }
            free.insert(extent);
        }
        Ok(())
    }
}

fn decode_list<T>(
    reader: &mut Reader<'_>,
    decode: impl Fn(&mut Reader<'_>) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    (0..reader.u32("list length")?).map(|_| decode(reader)).collect()
}

/// Applies deltas, oldest first, to a full manifest.
pub(super) fn apply(
    full: DecodedManifest,
    deltas: impl Iterator<Item = Delta>,
) -> Result<DecodedManifest, DecodeError> {
    let DecodedManifest { mut manifest, mut free } = full;
    let mut rows: BTreeMap<_, _> = manifest.partitions.drain(..).map(|row| (row.id, row)).collect_by_insert();
    for delta in deltas {
        delta.update_free_map(&mut free)?;
        let Delta { mut changes, removed, .. } = delta;
        for id in removed {
            rows.remove(&id);
        }
        rows.extend(changes.partitions.drain(..).map(|row| (row.id, row)));
        let memo = if changes.memo.is_empty() { manifest.memo } else { changes.memo };
        manifest = Manifest { history: manifest.history, memo, ..changes };
    }
    manifest.partitions = rows.into_values().collect();
    Ok(DecodedManifest { manifest, free })
}

pub(super) async fn read_piece<D: Disk>(disk: &D, piece: &PageReference) -> Result<D::Buffer, OpenError> {
    let extent = piece.extent;
    let read = disk.read(FileId::Pages, extent.offset(), disk.page_buffer(extent.bytes())).await?;
    let found = checksum(&read);
    if found != piece.checksum {
        let expected = format!("a manifest chunk with checksum {:016x}", piece.checksum);
        return Err(corrupt(extent.offset(), expected, format!("checksum {found:016x}")));
    }
    Ok(read)
}
