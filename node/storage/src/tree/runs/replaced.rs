//! Finds out which images a run's changes replace: by reading each, or by reading a sample and guessing the others.
//!
//! The guesses repeat what the sample found: the share of puts that overwrite an item, and the ratio of old to new size. They
//! have no error if all puts insert, or all overwrite items of the same size.

use super::{Flush, Stack, flush::Located};
use crate::space::Access;
use crate::tree::change::Change;
use crate::tree::filter::Probe;
use crate::tree::get::get_in;
use crate::tree::inner::Sums;
use crate::tree::pages::{LeafPage, TreeError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::{is_system_row, stored_item_bytes};
use xxhash_rust::xxh3::xxh3_64;

/// Changes whose leaves are read in the order of their blocks. That reads each leaf once, and neighbours together.
const SORTED_CHANGES: usize = 512;
/// Larger items are neither guessed nor sampled. A few of them would decide the estimate of a partition's size.
const GUESSED_BYTES_MAX: u64 = 32 * 1024;

/// Puts that are sampled together.
///
/// Keys that a run has already are sampled apart from the others. They are nearly always overwrites, and compactions correct
/// their guesses early. In a common sample, the errors of the others would then no longer cancel out.
#[derive(Default)]
struct Stratum {
    /// The indexes of its changes.
    members: Vec<usize>,
}

/// What a sample has found.
#[derive(Default)]
struct Sample {
    puts: u64,
    overwrites: u64,
    /// The sizes of the overwritten items, and of those that took their place.
    old_bytes: u64,
    new_bytes: u64,
}

impl Stratum {
    /// One member in `interval`, and at least one. The first is chosen by a hash, so that no pattern of keys biases them.
    fn sampled(&self, changes: &[&Located<'_>], interval: usize) -> impl Iterator<Item = usize> {
        let hash = self.members.first().map_or(0, |&first| xxh3_64(changes[first].key));
        let first = hash as usize % self.members.len().clamp(1, interval);
        self.members.iter().copied().skip(first).step_by(interval)
    }

    /// Fills in the members that are still blind, from those that were read.
    fn guess(&self, entries: &mut [Change<'_>]) {
        let bytes_of = |entry: &Change<'_>| entry.image.map_or(0, stored_item_bytes);
        let mut sample = Sample::default();
        for entry in self.members.iter().map(|&index| &entries[index]).filter(|entry| !entry.is_blind) {
            sample.puts += 1;
            if let Some(replaced) = entry.replaced {
                sample.overwrites += 1;
                sample.old_bytes += replaced.bytes.min(GUESSED_BYTES_MAX);
                sample.new_bytes += bytes_of(entry);
            }
        }
        // Overwrites are spread evenly, so that the counts of any key range are estimates too.
        let mut due = sample.puts / 2;
        for &index in &self.members {
            let entry = &mut entries[index];
            if entry.is_blind {
                due += sample.overwrites;
                if due >= sample.puts {
                    due -= sample.puts;
                    let bytes = bytes_of(entry) * sample.old_bytes / sample.new_bytes.max(1);
                    entry.replaced = Some(Sums { items: 1, bytes: bytes.min(GUESSED_BYTES_MAX), hash: 0 });
                }
            }
        }
    }
}

impl Located<'_> {
    /// Whether its image, or those in the leaf that may have its key, are too large for a guess.
    fn is_large(&self, image: &[u8]) -> bool {
        let size = self.candidate().size;
        stored_item_bytes(image).max(size.bytes / size.items.max(1)) > GUESSED_BYTES_MAX
    }
}

impl<D: Disk, R: Runtime> Flush<'_, D, R> {
    /// The changes as entries of a run. `on_read` is called for each one whose replaced image is read.
    pub(super) async fn run_entries<'a>(
        &self,
        stack: &Stack,
        changes: &[&Located<'a>],
        is_blind: bool,
        on_read: &dyn Fn(),
    ) -> Result<Vec<Change<'a>>, TreeError> {
        let mut read = Vec::new();
        let mut strata: [Stratum; 2] = Default::default();
        for (index, change) in changes.iter().enumerate() {
            match change.image {
                // A delete must be known to free space.
                None => read.push(index),
                Some(_) if !is_blind => read.push(index),
                // These are not counted, so there is nothing to guess.
                Some(image) if is_system_row(image) => {}
                Some(image) if change.is_large(image) => read.push(index),
                Some(_) => strata[usize::from(change.in_run.is_some())].members.push(index),
            }
        }
        let interval = self.layout.limits.runs.sample_interval;
        read.extend(strata.iter().flat_map(|stratum| stratum.sampled(changes, interval)));
        let blind = |change: &&Located<'a>| Change { image: change.image, replaced: None, is_blind: true };
        let mut entries: Vec<_> = changes.iter().map(blind).collect();
        self.read_replaced(stack, changes, read, &mut entries, on_read).await?;
        for stratum in &strata {
            stratum.guess(&mut entries);
        }
        Ok(entries)
    }

    /// Makes the entries at these indexes exact.
    async fn read_replaced(
        &self,
        stack: &Stack,
        changes: &[&Located<'_>],
        mut indexes: Vec<usize>,
        entries: &mut [Change<'_>],
        on_read: &dyn Fn(),
    ) -> Result<(), TreeError> {
        let page_of = |index: usize| changes[index].candidate().page;
        let mut ahead = self.read_ahead(Access::Once);
        let mut last = None;
        for chunk in indexes.chunks_mut(SORTED_CHANGES) {
            chunk.sort_by_cached_key(|&index| page_of(index).extent.first_block);
            ahead.want(
                chunk.iter().map(|&index| page_of(index)).filter(|&page| last.replace(page) != Some(page)),
            );
            self.pace.yield_if_due().await;
        }
        let mut current: Option<LeafPage<D>> = None;
        for index in indexes {
            let Located { key, in_run, .. } = changes[index];
            let page = page_of(index);
            let leaf = match current.take().filter(|leaf| leaf.0.reference == page) {
                Some(leaf) => leaf,
                None => ahead.leaf(page).await?,
            };
            entries[index].replaced = match current.insert(leaf).view()?.find(key) {
                None if in_run.is_some() => {
                    let mut layers = stack.roots().rev().map(|root| (root.page, root.height));
                    let old = get_in(self.pages, &mut layers, key, Some(Probe::of_key(key))).await?;
                    old.map(|(_, old)| Sums::of_item(key, &old))
                }
                found => found.and_then(|old| old.image).map(|old| Sums::of_item(key, old)),
            };
            entries[index].is_blind = false;
            on_read();
            self.pace.yield_if_due().await;
        }
        Ok(())
    }
}
