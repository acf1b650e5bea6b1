//! Incremental snapshots: only the items written after the receiver's last applied slot are sent.
//!
//! Every item carries the slot of its write. For each older item the sender lists a 4-byte fingerprint. The receiver walks
//! its own items in key order and keeps those listed; the others have been deleted or overwritten. Correctness rests on
//! neither slots nor fingerprints: each piece must add up to the sender's content hash.
//!
//! This module does no IO.

use crate::message::PieceDelta;
use evenkeel_model::{Slot, item::StoredHeader};
use evenkeel_storage::{KeyAndImage, item_hash};
use std::collections::VecDeque;

impl PieceDelta {
    pub(super) fn new(since: Slot) -> PieceDelta {
        PieceDelta { since, unchanged: Vec::new(), content_hash: 0 }
    }

    /// Adds the sender's next item. Returns whether it must be sent, being written after `since`.
    pub(super) fn add(&mut self, (key, image): &KeyAndImage, since: Slot) -> bool {
        let hash = item_hash(key, image);
        self.content_hash = self.content_hash.wrapping_add(hash);
        let is_unchanged = StoredHeader::read(image).is_ok_and(|header| header.slot <= since);
        if is_unchanged {
            self.unchanged.push(hash as u32);
        }
        !is_unchanged
    }
}

/// Rebuilds the items of one piece.
#[derive(Default)]
pub(super) struct PieceMerge {
    sent: VecDeque<KeyAndImage>,
    unchanged: VecDeque<u32>,
    /// The next unchanged item, once found.
    kept: Option<KeyAndImage>,
    /// The sender's hash minus those of the items so far; `None` in a full snapshot.
    missing_hash: Option<u128>,
}

impl PieceMerge {
    pub fn new(sent: VecDeque<KeyAndImage>, delta: Option<PieceDelta>) -> PieceMerge {
        let (unchanged, missing_hash) =
            delta.map(|delta| (delta.unchanged.into(), delta.content_hash)).unzip();
        PieceMerge { sent, unchanged: unchanged.unwrap_or_default(), kept: None, missing_hash }
    }

    /// Whether a local item must be offered before the next one is taken.
    pub fn needs_local(&self) -> bool {
        self.kept.is_none() && !self.unchanged.is_empty()
    }

    /// Offers the receiver's next item, which is dropped unless it is listed next.
    pub fn offer(&mut self, item: KeyAndImage) {
        let hash = item_hash(&item.0, &item.1);
        if self.unchanged.pop_front_if(|next| *next == hash as u32).is_some() {
            self.missing_hash = self.missing_hash.map(|missing| missing.wrapping_sub(hash));
            self.kept = Some(item);
        }
    }

    /// The next item in key order.
    pub fn take(&mut self) -> Option<KeyAndImage> {
        let sent = self.sent.pop_front_if(|(key, _)| self.kept.as_ref().is_none_or(|(kept, _)| *key < *kept));
        let Some((key, image)) = sent else { return self.kept.take() };
        self.missing_hash = self.missing_hash.map(|missing| missing.wrapping_sub(item_hash(&key, &image)));
        Some((key, image))
    }

    /// Whether the items taken are exactly the sender's.
    pub fn is_verified(&self) -> bool {
        self.missing_hash.is_none_or(|missing| missing == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::rc::Rc;

    #[test]
    fn a_fingerprint_collision_fails_verification() {
        let item = |image: u8| -> KeyAndImage { (Rc::from([1]), Rc::from([image])) };
        for local in [1, 2] {
            let unchanged = vec![item_hash(&[1], &[local]) as u32];
            let content_hash = item_hash(&[1], &[1]);
            let mut merge = PieceMerge::new(
                VecDeque::new(),
                Some(PieceDelta { since: Slot(1), unchanged, content_hash }),
            );
            merge.offer(item(local));
            assert_eq!(merge.take(), Some(item(local)));
            assert_eq!(merge.is_verified(), local == 1);
        }
    }
}
