//! The items that a search holds for its response. Ranking needs only keys and scores, so their bytes can be limited.

use evenkeel_expression::SelectionView;
use evenkeel_model::ItemError;
use evenkeel_model::compact::Item;
use evenkeel_model::vector::VectorIndex;
use evenkeel_vectors::Hit;
use std::rc::Rc;

/// Which parts of its best rows a search returns.
#[derive(Clone, Copy)]
pub struct HitItems<'a> {
    pub selection: SelectionView<'a>,
    /// Whether items keep their packed vectors.
    pub with_vector: bool,
    /// The limit of all items together, also during the search. A single item may exceed it.
    pub bytes_max: usize,
    pub overflow: ItemOverflow,
}

/// What a search does with items beyond its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemOverflow {
    /// The worst hits have only a key and a score.
    Omit,
    /// Every hit has its item, and the searched range ends before the first one that does not fit.
    EndRange,
}

impl HitItems<'_> {
    pub(super) fn select(&self, index: &VectorIndex, row: &[u8]) -> Result<Box<[u8]>, ItemError> {
        let full_item = Item::read(row)?;
        if !self.with_vector {
            return Ok(Box::from(&*self.selection.apply(&index.item_of_row(&full_item, false))));
        }
        // A path to one component selects nothing of a packed vector. The client then selects.
        let selected = self.selection.apply(row);
        let has_vector = Item::read(&selected)
            .is_ok_and(|item| item.get(&index.attribute) == full_item.get(&index.attribute));
        Ok(Box::from(if has_vector { &*selected } else { row }))
    }

    /// Frees items until the rest is within the limit. `hits` are best first.
    pub(super) fn trim(&self, hits: &mut [Hit]) {
        let held = |hit: &Hit| hit.item.as_deref().map_or(0, <[u8]>::len);
        let mut bytes: usize = hits.iter().map(held).sum();
        if bytes <= self.bytes_max {
            return;
        }
        let mut holders: Vec<&mut Hit> = hits.iter_mut().filter(|hit| hit.item.is_some()).collect();
        if self.overflow == ItemOverflow::EndRange {
            holders.sort_by(|one, other| one.key.cmp(&other.key));
        }
        // The first item stays, so that every request makes progress.
        for hit in holders.into_iter().skip(1).rev() {
            bytes -= held(hit);
            hit.item = None;
            if bytes <= self.bytes_max {
                break;
            }
        }
    }

    /// If the range must end early, removes the hits beyond its new end, and returns that. It is above the range's
    /// start, because an item is freed only in favour of a smaller key.
    pub(super) fn end_range(&self, hits: &mut Vec<Hit>) -> Option<Rc<[u8]>> {
        if self.overflow == ItemOverflow::Omit {
            return None;
        }
        let end = hits.iter().filter(|hit| hit.item.is_none()).map(|hit| Rc::clone(&hit.key)).min()?;
        hits.retain(|hit| hit.key < end);
        Some(end)
    }
}
