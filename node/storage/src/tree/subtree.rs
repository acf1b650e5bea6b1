//! A page with the key range that its position in a tree gives it.

use super::inner::{self, BLIND_STACK_LEVEL, Child, Sums};
use super::routes::Routes;
use crate::space::RootReference;

/// An unchanged subtree: a page, and the range of keys that it covers.
#[derive(Clone, Debug)]
pub(super) struct Subtree {
    pub(super) child: Child,
    /// Levels of pages below the page.
    pub(super) level: usize,
    /// The lower bound of its keys, inclusive; empty if there is none.
    pub(super) lower: Vec<u8>,
    /// The upper bound of its keys, exclusive; `None` if there is none.
    pub(super) upper: Option<Vec<u8>>,
    /// Its filter, if it is the leaf of a run.
    pub(super) filter: Vec<u8>,
}

impl Subtree {
    /// A whole tree.
    pub(super) fn of_root(root: &RootReference) -> Self {
        let sums = Sums { items: root.item_count, bytes: root.item_bytes, hash: root.hash_sum };
        let child = Child { page: root.page, sums, key_id: root.key_id };
        Subtree::unbounded(child, root.height as usize)
    }

    /// A page without bounds.
    pub(super) fn unbounded(child: Child, level: usize) -> Self {
        Subtree { child, level, lower: Vec::new(), upper: None, filter: Vec::new() }
    }

    /// Whether its children are layers, each of which covers all keys.
    pub(super) fn is_stack(&self) -> bool {
        self.level >= usize::from(BLIND_STACK_LEVEL)
    }

    /// Whether this subtree's range ends after `key`.
    pub(super) fn ends_after(&self, key: &[u8]) -> bool {
        self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// The trees below an inner page, in order.
    pub(super) fn below(&self, page: &inner::InnerView<'_>) -> Vec<Subtree> {
        if self.is_stack() {
            let layer = |(index, (_, height))| Subtree::unbounded(page.child(index), height as usize);
            return Routes::Complete(*page).layers().enumerate().map(layer).collect();
        }
        let bound = |index| if index < page.count() { page.separator(index) } else { self.upper.clone() };
        let each = |index| Subtree {
            child: page.child(index),
            level: self.level - 1,
            lower: page.separator(index).unwrap_or_else(|| self.lower.clone()),
            upper: bound(index + 1),
            filter: page.extra(index).to_vec(),
        };
        (0..page.count()).map(each).collect()
    }

    /// The reference to this subtree as a tree of its own.
    pub(super) fn root(self) -> RootReference {
        let Child { page, sums, key_id } = self.child;
        RootReference {
            page,
            key_id,
            height: u32::try_from(self.level).expect("trees are shallow"),
            item_count: sums.items,
            item_bytes: sums.bytes,
            hash_sum: sums.hash,
        }
    }
}
