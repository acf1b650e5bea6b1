//! A file on the in-memory disk, with durable and cached sectors.

use super::faults::SectorOutcome;
use crate::disk::BLOCK_BYTES;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
};

/// Size of a sector, the unit of atomic writes.
pub const SECTOR_BYTES: usize = 512;

/// Sectors by their number in the file.
pub(super) type Sectors = BTreeMap<usize, Rc<[u8]>>;

#[derive(Clone, Debug, Default)]
pub(super) struct File {
    /// Shared copy-on-write with the disk that this one was derived from.
    pub(super) durable: Rc<Vec<u8>>,
    /// Written but not synced.
    pub(super) cached: Sectors,
    /// Offsets of the blocks that take no space.
    pub(super) holes: BTreeSet<u64>,
}

impl File {
    pub(super) fn durable(bytes: Vec<u8>) -> File {
        File { durable: Rc::new(bytes), ..File::default() }
    }

    /// The disk space that the file takes.
    pub(super) fn allocated_bytes(&self) -> u64 {
        (self.durable.len() - self.holes.len() * BLOCK_BYTES) as u64
    }

    /// Makes a hole from `from` to `to`.
    pub(super) fn punch(&mut self, from: u64, to: u64) {
        assert!(to <= self.durable.len() as u64, "holes lie inside their file");
        self.extend(from, to);
        self.holes.extend((from..to).step_by(BLOCK_BYTES));
    }

    /// The durable bytes, to be changed.
    pub(super) fn medium(&mut self) -> &mut Vec<u8> {
        Rc::make_mut(&mut self.durable)
    }

    /// All of the file as it would be read now.
    pub(super) fn visible(&self) -> Vec<u8> {
        self.read(0, self.durable.len())
    }

    /// Reads whole sectors from `offset`.
    pub(super) fn read(&self, offset: usize, bytes: usize) -> Vec<u8> {
        let mut content = self.durable[offset..offset + bytes].to_vec();
        for (sector, written) in self.cached.range(sectors(offset as u64, bytes)) {
            content[sector * SECTOR_BYTES - offset..][..SECTOR_BYTES].copy_from_slice(written);
        }
        content
    }

    /// Writes sectors into the volatile cache.
    pub(super) fn cache(&mut self, offset: u64, bytes: &[u8]) {
        for (sector, bytes) in sectors(offset, bytes.len()).zip(bytes.chunks(SECTOR_BYTES)) {
            self.cached.insert(sector, Rc::from(bytes));
        }
    }

    /// Writes through to the medium.
    pub(super) fn write_through(&mut self, offset: u64, bytes: &[u8]) {
        let start = position(offset);
        self.medium()[start..start + bytes.len()].copy_from_slice(bytes);
        for sector in sectors(offset, bytes.len()) {
            self.cached.remove(&sector);
        }
    }

    /// Makes the sectors durable that were cached when `flushed` was taken; later writes stay cached.
    pub(super) fn flush(&mut self, flushed: &Sectors) {
        for (sector, bytes) in flushed {
            // It is no longer cached: a later write-through or sync was faster, with newer bytes.
            let Some(now) = self.cached.get(sector) else { continue };
            if Rc::ptr_eq(now, bytes) {
                self.cached.remove(sector);
            }
            self.medium()[sector * SECTOR_BYTES..][..SECTOR_BYTES].copy_from_slice(bytes);
        }
    }

    /// Writes zeros from `from` to `to` on the medium, growing the file if needed.
    pub(super) fn extend(&mut self, from: u64, to: u64) {
        self.holes.retain(|hole| !(from..to).contains(hole));
        let from = position(from);
        let to = position(to);
        // Unoptimised, `resize` and `fill` loop over every byte.
        let length = self.durable.len();
        let old = from.min(length)..to.min(length);
        self.medium()[old.clone()].copy_from_slice(&vec![0; old.len()]);
        self.medium().extend_from_slice(&vec![0; to.saturating_sub(length)]);
        for sector in from / SECTOR_BYTES..to / SECTOR_BYTES {
            self.cached.remove(&sector);
        }
    }

    /// Changes one bit, on the medium and in the cached copy if there is one.
    pub(super) fn flip(&mut self, at: u64, bit: u32) {
        let at = position(at);
        self.medium()[at] ^= 1 << (bit % 8);
        if let Some(cached) = self.cached.get_mut(&(at / SECTOR_BYTES)) {
            let mut bytes = cached.to_vec();
            bytes[at % SECTOR_BYTES] ^= 1 << (bit % 8);
            *cached = Rc::from(bytes);
        }
    }
}

/// Stores the sectors of a write in `bytes`, the whole file, as far as `landings` allows.
pub(super) fn land(bytes: &mut [u8], offset: u64, written: &[u8], landings: &[SectorOutcome]) {
    let start = position(offset);
    for (index, landing) in landings.iter().enumerate() {
        let count = match landing {
            SectorOutcome::Nothing => 0,
            SectorOutcome::Whole => SECTOR_BYTES,
            SectorOutcome::Prefix(count) => *count,
        };
        let sector = index * SECTOR_BYTES..index * SECTOR_BYTES + count;
        bytes[start + sector.start..start + sector.end].copy_from_slice(&written[sector]);
    }
}

pub(super) fn position(offset: u64) -> usize {
    usize::try_from(offset).expect("files are memory")
}

pub(super) fn sectors(offset: u64, bytes: usize) -> Range<usize> {
    let first = position(offset) / SECTOR_BYTES;
    first..first + bytes / SECTOR_BYTES
}
