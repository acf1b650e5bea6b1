//! Checkpoint commit: atomically replaces the manifest and everything it references.
//!
//! Each step is durable before the next: pages (in finished batches), manifest pieces, superblock copies 1 and 2,
//! copies 3 and 4.

use super::{
    Extent, PageReference, anchor,
    batch::{Chunk, FinishedBatch, cut},
    free::ExtentSet,
    manifest::{EncodedManifest, Manifest},
    pages::{Inner, Pages, SpaceError},
    pins::Origin,
    superblock::{PIECES_MAX, Superblock},
    wait::detach,
};
use crate::background::IoClass;
use crate::{encryption::PAGE_FILE, limits::MANIFEST_PIECE_BLOCKS_MAX, mutants};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, Runtime, Slicer};
use std::{collections::VecDeque, iter::repeat_n, rc::Rc};
use xxhash_rust::xxh3::Xxh3Default;

/// Blocks of a manifest that are copied and checksummed between two chances to yield.
const BLOCKS_PER_STEP: u32 = 8;

/// A checkpoint that is encoded but not yet written.
struct PreparedCheckpoint<D: Disk> {
    superblock: Superblock,
    chunks: Vec<Chunk<D>>,
}

impl<D: Disk, R: Runtime> Pages<D, R> {
    /// Commits `manifest` with the pages of `finished` and returns its sequence, after waiting for any commit in
    /// progress. Blocks released by these batches are freed once no older pin remains. If space runs out, `finished` is
    /// untouched and the call may be retried; otherwise it is drained.
    pub async fn commit_checkpoint(
        &self,
        manifest: &Manifest,
        finished: &mut Vec<FinishedBatch<D, R>>,
    ) -> Result<u64, SpaceError> {
        self.commit_encoded(self.encode(manifest).await, finished).await
    }

    pub(super) async fn encode(&self, manifest: &Manifest) -> EncodedManifest {
        let slicer = self.slicer();
        let mut encoded = EncodedManifest::new(manifest);
        for () in manifest.encode_body(&mut encoded) {
            slicer.yield_if_due().await;
        }
        encoded
    }

    /// Commits a complete delta, or a full manifest that lacks only its free map.
    pub(super) async fn commit_encoded(
        &self,
        encoded: EncodedManifest,
        finished: &mut Vec<FinishedBatch<D, R>>,
    ) -> Result<u64, SpaceError> {
        let inner = &self.inner;
        let slicer = self.slicer();
        let reserved = loop {
            inner.end_of_checkpoint().await;
            inner.check()?;
            let reserved = Reservation::find(inner, &encoded, finished).await?;
            if inner.space.borrow().committing.is_none() {
                break reserved;
            }
        };
        // No await until `committing` is set. From then on only this commit changes the free map.
        let pieces = reserved.consume();
        let finished = std::mem::take(finished);
        let sequence = self.durable() + 1;
        let checkpoint = Rc::clone(inner);
        // Detached, because a caller that gave up midway would leave the free map half updated.
        let committing = detach(&inner.runtime, async move {
            checkpoint.runtime.set_task_name("checkpoint");
            checkpoint.update_free_map(finished, &pieces, encoded.is_delta(), &slicer).await;
            let PreparedCheckpoint { superblock, chunks } =
                checkpoint.prepare(encoded, &pieces, &slicer).await;
            assert_eq!(superblock.sequence, sequence, "no other commit has run since this one began");
            let written = checkpoint.write_checkpoint(&superblock, chunks).await;
            checkpoint.end_checkpoint(&superblock, written)
        });
        inner.space.borrow_mut().committing = Some(committing.clone());
        committing.done().await.map(|()| sequence)
    }
}

/// Blocks allocated for a manifest; freed on drop if unused.
struct Reservation<D: Disk, R: Runtime> {
    inner: Rc<Inner<D, R>>,
    pieces: Vec<Extent>,
}

impl<D: Disk, R: Runtime> Reservation<D, R> {
    /// Allocates enough pieces for the manifest, allowing for the resulting change in its free map.
    async fn find(
        inner: &Rc<Inner<D, R>>,
        encoded: &EncodedManifest,
        finished: &[FinishedBatch<D, R>],
    ) -> Result<Self, SpaceError> {
        let mut reserved = Reservation { inner: Rc::clone(inner), pieces: Vec::new() };
        let extent_count =
            |one: &FinishedBatch<D, R>| one.allocated.extent_count() + one.released.extent_count();
        let more = finished.iter().map(extent_count).sum::<usize>() + 4 * PIECES_MAX;
        let mut blocks_max = MANIFEST_PIECE_BLOCKS_MAX;
        loop {
            let needed = {
                let space = inner.space.borrow();
                let free_bytes_max =
                    if encoded.is_delta() { 0 } else { space.extents.encoded_free_bytes_max(more) };
                (inner.layout().stored_bytes(encoded.bytes() + free_bytes_max) / BLOCK_BYTES) as u64
            };
            let have: u64 = reserved.pieces.iter().map(|piece| u64::from(piece.blocks)).sum();
            if have >= needed {
                return Ok(reserved);
            }
            let blocks = (needed - have).min(blocks_max.into()) as u32;
            let pieces = &mut reserved.pieces;
            match inner.allocate(blocks, &mut |extent| pieces.push(extent)).await {
                // The free blocks may be scattered, so smaller pieces are tried.
                Err(SpaceError::Full { .. }) if blocks > 1 => blocks_max = blocks / 2,
                allocated => drop(allocated?),
            }
            if reserved.pieces.len() > PIECES_MAX {
                return Err(inner.full());
            }
        }
    }

    fn consume(mut self) -> Vec<Extent> {
        std::mem::take(&mut self.pieces)
    }
}

impl<D: Disk, R: Runtime> Drop for Reservation<D, R> {
    fn drop(&mut self) {
        self.inner.space.borrow_mut().extents.abandon(&set(&self.pieces));
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    pub(super) async fn end_of_checkpoint(&self) {
        let committing = self.space.borrow().committing.clone();
        if let Some(committing) = committing {
            // Its own caller gets the result. A failure that stops everything is checked for below.
            let _ = committing.done().await;
        }
    }

    /// Publishes and releases the blocks of the batches and manifests.
    async fn update_free_map(
        &self,
        finished: Vec<FinishedBatch<D, R>>,
        pieces: &[Extent],
        is_delta: bool,
        slicer: &Slicer<R>,
    ) {
        let mut released = Vec::with_capacity(finished.len());
        for batch in finished {
            let origin = batch.origin;
            let (allocated, replaced) = batch.into_blocks();
            released.push((origin, replaced));
            for blocks in allocated.into_steps() {
                self.space.borrow_mut().extents.publish(&blocks);
                slicer.yield_if_due().await;
            }
        }
        self.space.borrow_mut().extents.publish(&set(pieces));
        if !is_delta {
            let replaced: Vec<_> =
                self.space.borrow().manifest.pieces.iter().map(|piece| piece.extent).collect();
            released.push((Origin::Manifest, set(&replaced)));
        }
        // Only now: one batch may release what another has allocated.
        for (origin, replaced) in released {
            for blocks in replaced.into_steps() {
                self.space.borrow_mut().extents.release(origin, blocks);
                slicer.yield_if_due().await;
            }
        }
    }

    async fn prepare(
        &self,
        mut encoded: EncodedManifest,
        pieces: &[Extent],
        slicer: &Slicer<R>,
    ) -> PreparedCheckpoint<D> {
        let sequence = self.space.borrow_mut().extents.begin_checkpoint();
        // Later growth is not part of this checkpoint.
        let blocks_total = self.space.borrow().extents.blocks_total();
        assert!((1..=PIECES_MAX).contains(&pieces.len()), "a superblock can list the manifest's pieces");
        for &piece in pieces {
            assert!(
                self.space.borrow().extents.is_referenced(piece),
                "a restart would reuse the manifest's {piece}"
            );
        }
        let is_delta = encoded.is_delta();
        // A delta still needs the keys of the manifests before it.
        let key_id = self.cipher.as_ref().map_or(0, |cipher| {
            if is_delta { cipher.oldest_key_id.get() } else { cipher.next_oldest_key_id.get() }
        });
        let mut next = if is_delta { None } else { Some(0) };
        while let Some(from) = next {
            next = self.space.borrow().extents.free_map().encode_step(from, encoded.tail());
            slicer.yield_if_due().await;
        }
        let manifest_bytes = encoded.bytes() as u64;
        let (pieces, chunks) =
            self.split_manifest(encoded.finish(sequence, blocks_total), pieces, slicer).await;
        self.count(|counts| counts.manifest_bytes += manifest_bytes);
        let superblock = Superblock {
            key_id,
            cluster: self.config.cluster,
            node: self.config.node,
            shard: self.config.shard.0.into(),
            sequence,
            blocks_total,
            manifest_bytes,
            pieces,
        };
        self.space.borrow_mut().manifest.push(&superblock, is_delta);
        PreparedCheckpoint { superblock, chunks }
    }

    /// Splits the encoded manifest across its pieces, zero-padded.
    async fn split_manifest(
        &self,
        parts: Vec<Vec<u8>>,
        extents: &[Extent],
        slicer: &Slicer<R>,
    ) -> (Vec<PageReference>, Vec<Chunk<D>>) {
        let mut pieces = Vec::with_capacity(extents.len());
        let mut chunks = Vec::new();
        let mut parts = VecDeque::from(parts);
        let mut bytes = Vec::new();
        for &extent in extents {
            let mut checksum = Box::new(Xxh3Default::new());
            for offset in (0..extent.blocks).step_by(BLOCKS_PER_STEP as usize) {
                let blocks = BLOCKS_PER_STEP.min(extent.blocks - offset);
                let step = Extent { first_block: extent.first_block + u64::from(offset), blocks };
                let content_bytes = self.layout().content_bytes(step.bytes());
                while bytes.len() < content_bytes {
                    match parts.pop_front() {
                        Some(part) => bytes.extend(part),
                        None => bytes.resize(content_bytes, 0),
                    }
                }
                if let Some(cipher) = &self.cipher {
                    bytes.splice(content_bytes..content_bytes, repeat_n(0, step.bytes() - content_bytes));
                    cipher.encrypt_blocks(PAGE_FILE, step.offset(), 0, &mut bytes[..step.bytes()]);
                }
                checksum.update(&bytes[..step.bytes()]);
                cut(&self.disk, step, bytes.drain(..step.bytes()).as_slice(), &mut chunks);
                slicer.yield_if_due().await;
            }
            pieces.push(PageReference { extent, checksum: checksum.digest() });
        }
        let is_complete = bytes.is_empty() && parts.iter().all(Vec::is_empty);
        assert!(is_complete, "space was allocated for the entire manifest");
        (pieces, chunks)
    }

    async fn write_checkpoint(
        self: &Rc<Self>,
        superblock: &Superblock,
        chunks: Vec<Chunk<D>>,
    ) -> Result<(), DiskError> {
        if self.runtime.mutant_enabled(mutants::SUPERBLOCK_FIRST) {
            anchor::write(&self.disk, superblock).await?;
            return self.write_chunks(IoClass::Checkpoint, chunks, true).await;
        }
        // The manifest is durable before a superblock points to it.
        self.write_chunks(IoClass::Checkpoint, chunks, true).await?;
        let pair_count = if self.runtime.mutant_enabled(mutants::ONE_PAIR) { 1 } else { 2 };
        // One pair at a time, so that a power cut can tear only one and the other still names an intact checkpoint.
        for pair in &anchor::PAIRS[..pair_count] {
            self.background.admit_writes(IoClass::Checkpoint, pair.len() * BLOCK_BYTES, pair.len()).await;
            anchor::write_unsynced(&self.disk, superblock, pair).await?;
            self.sync().await?;
        }
        Ok(())
    }

    fn end_checkpoint(
        &self,
        superblock: &Superblock,
        written: Result<(), DiskError>,
    ) -> Result<(), SpaceError> {
        self.space.borrow_mut().committing = None;
        // After a failed write it is unknown which checkpoint a restart would find, so no block may be reused.
        written.map_err(|error| self.fail(error))?;
        // Only now has the last superblock copy stopped referring to the released blocks.
        self.space.borrow_mut().extents.checkpoint_durable(superblock.sequence);
        if let Some(cipher) = &self.cipher {
            cipher.oldest_key_id.set(superblock.key_id);
        }
        self.count(|counts| counts.checkpoints += 1);
        Ok(())
    }
}

fn set(extents: &[Extent]) -> ExtentSet {
    let mut set = ExtentSet::new();
    for &extent in extents {
        set.insert(extent.into());
    }
    set
}
