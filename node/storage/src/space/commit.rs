//! Checkpoint commit: atomically replaces the manifest and everything it references.
//!
//! Each step is durable before the next: pages (in finished batches), manifest pieces, superblock copies 1 and 2,
//! copies 3 and 4.

use super::{
    Extent, PageReference, anchor,
    batch::{Chunk, FinishedBatch, cut},
    checksum,
    free::ExtentSet,
    manifest::Manifest,
    pages::{Inner, Pages, SpaceError},
    superblock::{PIECES_MAX, Superblock},
    wait::detach,
};
use crate::{limits::MANIFEST_PIECE_BLOCKS_MAX, mutants};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, Runtime};
use std::rc::Rc;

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
        let inner = &self.inner;
        let room = loop {
            inner.end_of_checkpoint().await;
            inner.check()?;
            let room = Reservation::find(inner, manifest, finished).await?;
            if inner.space.borrow().committing.is_none() {
                break room;
            }
        };
        // No await between here and the start of the commit, so the free map is consistent.
        let PreparedCheckpoint { superblock, chunks } = inner.prepare(manifest, finished, room);
        let sequence = superblock.sequence;
        let checkpoint = Rc::clone(inner);
        let committing = detach(&inner.runtime, async move {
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
        manifest: &Manifest,
        finished: &[FinishedBatch<D, R>],
    ) -> Result<Self, SpaceError> {
        let mut room = Reservation { inner: Rc::clone(inner), pieces: Vec::new() };
        let runs = |one: &FinishedBatch<D, R>| one.allocated.run_count() + one.released.run_count();
        let more = finished.iter().map(runs).sum::<usize>() + 4 * PIECES_MAX;
        let mut blocks_max = MANIFEST_PIECE_BLOCKS_MAX;
        loop {
            let needed = {
                let space = inner.space.borrow();
                let free_bytes_max = space.extents.encoded_free_bytes_max(more);
                manifest.encoded_bytes_max(free_bytes_max).div_ceil(BLOCK_BYTES) as u64
            };
            let have: u64 = room.pieces.iter().map(|piece| u64::from(piece.blocks)).sum();
            if have >= needed {
                return Ok(room);
            }
            let blocks = (needed - have).min(blocks_max.into()) as u32;
            let pieces = &mut room.pieces;
            match inner.allocate(blocks, &mut |extent| pieces.push(extent)).await {
                // The free blocks may be scattered, so smaller pieces are tried.
                Err(SpaceError::Full { .. }) if blocks > 1 => blocks_max = blocks / 2,
                allocated => drop(allocated?),
            }
            if room.pieces.len() > PIECES_MAX {
                return Err(inner.full());
            }
        }
    }

    fn use_up(mut self) -> Vec<Extent> {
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

    fn prepare(
        &self,
        manifest: &Manifest,
        finished: &mut Vec<FinishedBatch<D, R>>,
        room: Reservation<D, R>,
    ) -> PreparedCheckpoint<D> {
        let pieces = room.use_up();
        let blocks: Vec<_> = finished.drain(..).map(FinishedBatch::into_blocks).collect();
        let space = &mut *self.space.borrow_mut();
        assert!(space.committing.is_none(), "one checkpoint commit at a time");
        for (allocated, released) in blocks {
            space.extents.publish(&allocated);
            space.extents.release(released);
        }
        space.extents.publish(&set(&pieces));
        space.extents.release(set(&std::mem::replace(&mut space.manifest, pieces.clone())));
        let sequence = space.extents.begin_checkpoint();
        let bytes = manifest.encode(sequence, &space.extents);
        let blocks_total = space.extents.blocks_total();
        let (pieces, chunks) = self.cut_manifest(&bytes, &pieces);
        self.count(|counts| counts.manifest_bytes += bytes.len() as u64);
        let superblock = Superblock {
            cluster: self.config.cluster,
            node: self.config.node,
            shard: self.config.shard.0.into(),
            sequence,
            blocks_total,
            manifest_bytes: bytes.len() as u64,
            pieces,
        };
        PreparedCheckpoint { superblock, chunks }
    }

    /// Splits the encoded manifest across its pieces, zero-padded.
    fn cut_manifest(&self, bytes: &[u8], extents: &[Extent]) -> (Vec<PageReference>, Vec<Chunk<D>>) {
        let (mut pieces, mut chunks) = (Vec::with_capacity(extents.len()), Vec::new());
        let mut rest = bytes;
        for &extent in extents {
            let (now, later) = rest.split_at(rest.len().min(extent.bytes()));
            rest = later;
            let mut padded = now.to_vec();
            padded.resize(extent.bytes(), 0);
            pieces.push(PageReference { extent, checksum: checksum(&padded) });
            cut(&self.disk, extent, &padded, &mut chunks);
        }
        assert!(rest.is_empty(), "space was allocated for the entire manifest");
        (pieces, chunks)
    }

    async fn write_checkpoint(
        self: &Rc<Self>,
        superblock: &Superblock,
        chunks: Vec<Chunk<D>>,
    ) -> Result<(), DiskError> {
        if self.runtime.mutant_enabled(mutants::SUPERBLOCK_FIRST) {
            anchor::write(&self.disk, superblock).await?;
            return self.write_chunks(chunks).await;
        }
        self.write_chunks(chunks).await?;
        if self.runtime.mutant_enabled(mutants::ONE_PAIR) {
            return anchor::write_copies(&self.disk, superblock, &[0, 1]).await;
        }
        anchor::write(&self.disk, superblock).await
    }

    fn end_checkpoint(
        &self,
        superblock: &Superblock,
        written: Result<(), DiskError>,
    ) -> Result<(), SpaceError> {
        self.space.borrow_mut().committing = None;
        written.map_err(|error| self.fail(error))?;
        self.space.borrow_mut().extents.checkpoint_durable(superblock.sequence);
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
