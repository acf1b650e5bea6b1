//! Proves that an older replica has exactly what an unreadable page held, by the hash sum in the page's parent.
//!
//! That sum is over the page's images, less the images that its exact entries replace. The older replica's rows must add up
//! to it. They can do so by chance only if 128-bit hashes collide.
//!
//! The sum also covers images that newer runs have replaced. An exact entry records that image's hash, but a blind one does
//! not. It is then guessed among the older replica's versions of the key. A wrong guess can only fail the proof, because no
//! hash of one key makes up for that of another.

use super::Version;
use crate::tree::runs::Run;
use evenkeel_model::log::item_hash;
use std::collections::HashSet;
use std::rc::Rc;

/// The search tries this many subsets of each half of the alternatives: all, if there are up to 28.
const SUBSETS_MAX: usize = 1 << 14;

/// The part of a page's hash sum that is not accounted for yet. A key without an image counts as 0.
#[derive(Clone, Debug)]
pub struct PageProof {
    rest: u128,
    is_blind: bool,
    /// What each other guess would add to `rest`.
    alternatives: Vec<u128>,
}

/// What the readable layers have of a key that an unreadable page may hold.
#[derive(Debug)]
pub struct Surroundings {
    pub key: Rc<[u8]>,
    /// The hash of the image that the page's entry would replace.
    below: u128,
    /// The oldest entry that would replace the page's.
    above: Option<Above>,
}

#[derive(Clone, Copy, Debug)]
enum Above {
    Exact { replaced: u128 },
    Blind { image: u128 },
}

impl Surroundings {
    /// `versions` are those of one key, oldest first. The page is in `layer`.
    pub(super) fn of(versions: &[Version<'_>], layer: usize) -> Surroundings {
        let hash = |version: &Version<'_>| version.change.image_sums(&version.key).hash;
        let (below, above) = versions.split_at(versions.partition_point(|version| version.layer < layer));
        let above = above.first().map(|version| {
            if version.change.is_blind {
                Above::Blind { image: hash(version) }
            } else {
                Above::Exact { replaced: version.change.replaced.unwrap_or_default().hash }
            }
        });
        Surroundings { key: Rc::clone(&versions[0].key), below: below.last().map_or(0, hash), above }
    }
}

impl PageProof {
    pub(super) fn exact(sum: u128) -> PageProof {
        PageProof { rest: sum, is_blind: false, alternatives: Vec::new() }
    }

    /// For a page of this run, or of the base.
    pub(super) fn of(sum: u128, run: Option<&Run>) -> Option<PageProof> {
        match run {
            // Compacting a blind put and a delete leaves a tombstone that adds nothing to the sum, so it would be overlooked.
            Some(run) if run.is_blind && run.tier > 0 => None,
            _ => Some(PageProof { is_blind: run.is_some_and(|run| run.is_blind), ..PageProof::exact(sum) }),
        }
    }

    /// Accounts for what the damaged replica has of a key. Call it once for each that has surroundings.
    pub fn add_surroundings(&mut self, around: &Surroundings) {
        self.rest = self.rest.wrapping_add(around.below);
        if let Some(Above::Exact { replaced }) = around.above {
            self.assume(replaced, around.below);
        }
    }

    /// Accounts for what the older replica has of a key that the page may hold: its `current` image, and all its
    /// `versions`, oldest first. Call it once for each such key.
    pub fn add_candidate(
        &mut self,
        key: &[u8],
        current: Option<&[u8]>,
        versions: &[Rc<[u8]>],
        around: Option<&Surroundings>,
    ) {
        let below = around.map_or(0, |around| around.below);
        match around.and_then(|around| around.above) {
            None => self.assume(current.map_or(0, |image| item_hash(key, image)), below),
            Some(Above::Exact { .. }) => {}
            Some(Above::Blind { image: newer }) => {
                let hashes = versions.iter().map(|image| item_hash(key, image));
                let mut guesses = hashes.take_while(|hash| *hash != newer).chain([0]);
                let first = guesses.next().expect("the last guess is that there was no image");
                self.assume(first, below);
                for other in guesses {
                    self.add_alternative(first.wrapping_sub(other));
                }
            }
        }
    }

    /// Assumes that a key has this image in the page's layer.
    fn assume(&mut self, image: u128, below: u128) {
        self.rest = self.rest.wrapping_sub(image);
        // Most puts of a blind run do not subtract what they replace. Its samples do.
        if self.is_blind && image != 0 && below != 0 && image != below {
            self.rest = self.rest.wrapping_sub(below);
            self.add_alternative(below);
        }
    }

    fn add_alternative(&mut self, change: u128) {
        if self.alternatives.len() < SUBSETS_MAX {
            self.alternatives.push(change);
        }
    }

    /// Whether the candidates' current images are those of the damaged tree, for all keys that no newer run has.
    pub fn holds(&self) -> bool {
        if self.rest == 0 {
            return true;
        }
        let (left, right) = self.alternatives.split_at(self.alternatives.len() / 2);
        let left: HashSet<u128> = subset_sums(left).collect();
        subset_sums(right).any(|sum| left.contains(&self.rest.wrapping_add(sum).wrapping_neg()))
    }
}

/// The sums of the smallest subsets.
fn subset_sums(terms: &[u128]) -> impl Iterator<Item = u128> {
    // Each with the index of the first term that may still be added.
    let mut subsets = vec![(0u128, 0)];
    let mut extended = 0;
    while extended < subsets.len() && subsets.len() < SUBSETS_MAX {
        let (sum, first) = subsets[extended];
        subsets.extend((first..terms.len()).map(|index| (sum.wrapping_add(terms[index]), index + 1)));
        extended += 1;
    }
    subsets.into_iter().map(|(sum, _)| sum)
}
