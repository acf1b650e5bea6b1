//! Slab allocator for pages: block-multiple slots in 1 MiB regions.
//!
//! A general-purpose allocator prepends a header, which wastes up to a block per block-aligned allocation: 50% for a
//! two-block page. Slabs have no such overhead.
//!
//! Each region holds slots of one size. Free slots in the lowest-addressed region are reused first, so that other
//! regions drain. An empty region is freed unless it is the last one with free slots.
//!
//! Regions are mapped directly, so that the kernel merges neighbours. Alignment to their size would leave gaps, and a
//! cache of 64 GiB would then exhaust `vm.max_map_count`.
#![expect(unsafe_code, reason = "aligned allocation")]

use evenkeel_host::{BLOCK_BYTES, BURST_BYTES};
use std::{
    alloc::{Layout, handle_alloc_error},
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ptr::NonNull,
    rc::Rc,
};

const REGION_BYTES: usize = 1 << 20;
/// Largest page slot: too few larger ones would fit in a region.
const SLOT_BLOCKS_MAX: usize = 32;
/// Blocks per write burst. A few bursts are always in use, so their memory is pooled too.
const BURST_BLOCKS: usize = BURST_BYTES / BLOCK_BYTES;

/// The regions of one core.
#[derive(Debug, Default)]
pub struct Slabs {
    classes: RefCell<Classes>,
}

#[derive(Debug, Default)]
struct Classes {
    /// Indexed by the number of blocks of their slots, less one.
    pages: [Class; SLOT_BLOCKS_MAX],
    bursts: Class,
}

impl Classes {
    /// The regions with slots of this many blocks, if there is such a class.
    fn of(&mut self, blocks: usize) -> Option<&mut Class> {
        match blocks {
            BURST_BLOCKS => Some(&mut self.bursts),
            _ => self.pages.get_mut(blocks.checked_sub(1)?),
        }
    }
}

/// Regions with slots of one length, indexed by address.
#[derive(Debug, Default)]
struct Class {
    regions: BTreeMap<usize, Region>,
    /// Addresses of the regions with free slots.
    non_full: BTreeSet<usize>,
}

#[derive(Debug)]
struct Region {
    start: NonNull<u8>,
    /// Freed slots.
    free: Vec<u16>,
    /// This slot and all later ones have never been used.
    unused_from: usize,
    used: usize,
}

/// A slot, which is returned when this is dropped.
#[derive(Debug)]
pub struct Slot {
    slabs: Rc<Slabs>,
    start: NonNull<u8>,
    blocks: usize,
}

impl Region {
    fn new() -> Region {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: an anonymous mapping at an address of the kernel's choice affects no other memory.
        let mapped = unsafe { libc::mmap(std::ptr::null_mut(), REGION_BYTES, access, flags, -1, 0) };
        let start = NonNull::new(mapped.cast()).filter(|_| mapped != libc::MAP_FAILED);
        let Some(start) = start else { handle_alloc_error(Layout::new::<[u8; REGION_BYTES]>()) };
        Region { start, free: Vec::new(), unused_from: 0, used: 0 }
    }

    fn address(&self) -> usize {
        self.start.as_ptr() as usize
    }
}

impl Drop for Region {
    fn drop(&mut self) {
        assert_eq!(self.used, 0, "slots keep their region");
        // SAFETY: `start` came from `mmap` with this length, is freed once, and no slot is in use.
        unsafe { libc::munmap(self.start.as_ptr().cast(), REGION_BYTES) };
    }
}

impl Slabs {
    /// Allocates a slot of `bytes`, a multiple of the block size. May contain stale data. `None` if there is no such
    /// size class.
    pub fn slot(self: &Rc<Self>, bytes: usize) -> Option<Slot> {
        let blocks = bytes / BLOCK_BYTES;
        let mut classes = self.classes.borrow_mut();
        let class = classes.of(blocks)?;
        let start = class.take(blocks);
        Some(Slot { slabs: Rc::clone(self), start, blocks })
    }

    /// Bytes of all regions.
    #[cfg(test)]
    fn bytes(&self) -> usize {
        let classes = self.classes.borrow();
        let regions = |class: &Class| class.regions.len();
        (classes.pages.iter().map(regions).sum::<usize>() + regions(&classes.bursts)) * REGION_BYTES
    }
}

impl Class {
    fn take(&mut self, blocks: usize) -> NonNull<u8> {
        let slots = REGION_BYTES / (blocks * BLOCK_BYTES);
        let address = self.non_full.first().copied().unwrap_or_else(|| {
            let region = Region::new();
            let address = region.address();
            self.regions.insert(address, region);
            self.non_full.insert(address);
            address
        });
        let region = self.regions.get_mut(&address).expect("a region with room is there");
        let index = match region.free.pop() {
            Some(index) => usize::from(index),
            None => {
                region.unused_from += 1;
                region.unused_from - 1
            }
        };
        region.used += 1;
        if region.used == slots {
            self.non_full.remove(&address);
        }
        // SAFETY: the slot lies inside its region, whose bytes are at least `slots` times a slot's.
        unsafe { region.start.add(index * blocks * BLOCK_BYTES) }
    }

    fn release(&mut self, start: NonNull<u8>, blocks: usize) {
        let owner = self.regions.range_mut(..=start.as_ptr() as usize).next_back();
        let (&address, region) = owner.expect("a slot keeps its region");
        let index = (start.as_ptr() as usize - address) / (blocks * BLOCK_BYTES);
        region.free.push(u16::try_from(index).expect("a region has few slots"));
        region.used -= 1;
        let is_empty = region.used == 0;
        self.non_full.insert(address);
        if is_empty && self.non_full.len() > 1 {
            self.non_full.remove(&address);
            self.regions.remove(&address);
        }
    }
}

impl Slot {
    /// Address of the slot, which has as many bytes as were requested.
    pub fn start(&self) -> NonNull<u8> {
        self.start
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut classes = self.slabs.classes.borrow_mut();
        classes.of(self.blocks).expect("a slot is of a class").release(self.start, self.blocks);
    }
}

const _: () = assert!(REGION_BYTES / BLOCK_BYTES <= u16::MAX as usize);
const _: () = assert!(BURST_BLOCKS > SLOT_BLOCKS_MAX && BURST_BYTES <= REGION_BYTES);

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn reused_slots_are_aligned_and_disjoint() {
        let slabs = Rc::new(Slabs::default());
        let mut kept: Vec<Slot> = Vec::new();
        for round in 0..3000_usize {
            let blocks = if round % 50 == 0 { BURST_BLOCKS } else { 1 + round * 7 % SLOT_BLOCKS_MAX };
            let slot = slabs.slot(blocks * BLOCK_BYTES).unwrap();
            assert_eq!(slot.start().as_ptr() as usize % BLOCK_BYTES, 0);
            kept.push(slot);
            if round % 3 == 0 {
                kept.swap_remove(round * 31 % kept.len());
            }
        }
        let mut seen = HashSet::new();
        for slot in &kept {
            for block in 0..slot.blocks {
                assert!(
                    seen.insert(slot.start().as_ptr() as usize + block * BLOCK_BYTES),
                    "two slots overlap"
                );
            }
        }
    }

    #[test]
    fn regions_share_their_kernel_mappings() {
        let regions: Vec<Region> = (0..4096).map(|_| Region::new()).collect();
        let mappings = std::fs::read_to_string("/proc/self/maps").unwrap().lines().count();
        assert!(mappings < regions.len() / 2, "{mappings}");
    }

    #[test]
    fn pages_use_only_their_size_and_empty_regions_are_freed() {
        let slabs = Rc::new(Slabs::default());
        let slots: Vec<_> = (0..4096).map(|_| slabs.slot(2 * BLOCK_BYTES).unwrap()).collect();
        assert_eq!(slabs.bytes(), 4096 * 2 * BLOCK_BYTES);
        drop(slots);
        assert_eq!(slabs.bytes(), REGION_BYTES);
        assert!(slabs.slot((SLOT_BLOCKS_MAX + 1) * BLOCK_BYTES).is_none());
    }
}
