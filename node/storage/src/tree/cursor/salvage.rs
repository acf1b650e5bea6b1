//! Reads what is left of a window in which pages are unreadable.
//!
//! A key's newest readable entry is current unless an unreadable page of a newer layer may hold the key. A page's bounds
//! and filter are stored above it, so they tell which keys those are.

use super::{Cursor, Layer, PageProof, Surroundings};
use crate::engine::KeyAndImage;
use crate::space::Extent;
use crate::tree::filter::Probe;
use crate::tree::pages::{TreeError, inner_page};
use crate::tree::read::RangeHint;
use crate::tree::runs::Stack;
use crate::tree::subtree::Subtree;
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

#[derive(Clone, Debug)]
pub struct UnreadablePage {
    pub extent: Extent,
    pub error: TreeError,
    /// The lower bound of its keys, inclusive; empty if there is none.
    pub lower: Vec<u8>,
    /// Their upper bound, exclusive; `None` if there is none.
    pub upper: Option<Vec<u8>>,
    /// How to check another replica's rows against it; `None` if its hash sum would prove nothing.
    pub proof: Option<PageProof>,
    layer: usize,
    filter: Vec<u8>,
}

/// A key range in which pages are unreadable.
#[derive(Debug, Default)]
pub struct DamagedRange {
    /// The pages, at most one per layer. Each covers the whole range.
    pub pages: Vec<UnreadablePage>,
    /// The rows that are known to be current, in key order.
    pub rows: Vec<KeyAndImage>,
    /// The newest readable entries of keys that one of the pages may hold, in key order.
    pub uncertain: Vec<UncertainEntry>,
    /// If only one page is unreadable: what the other layers have of the keys that it may hold, in key order.
    pub surroundings: Vec<Surroundings>,
    /// The images that newer entries replace, by key and then oldest first.
    pub(crate) hidden: Vec<KeyAndImage>,
    /// The keys that are known to be deleted, in order.
    deleted: Vec<Rc<[u8]>>,
}

/// A readable entry that an unreadable page of a newer layer may replace.
#[derive(Debug)]
pub struct UncertainEntry {
    pub key: Rc<[u8]>,
    /// `None` for a tombstone.
    pub image: Option<Rc<[u8]>>,
}

impl UnreadablePage {
    fn new(at: Subtree, error: TreeError, layer: usize, proof: Option<PageProof>) -> Self {
        let Subtree { child, lower, upper, filter, .. } = at;
        UnreadablePage { extent: child.page.extent, error, lower, upper, proof, layer, filter }
    }

    /// Whether a key within its bounds passes its filter.
    ///
    /// A range read skips a leaf by the prefix alone, so that must pass too for all reads to agree.
    pub fn may_hold(&self, key: &[u8]) -> bool {
        Probe::of_prefix(key).passes(&self.filter) && Probe::of_key(key).passes(&self.filter)
    }
}

impl DamagedRange {
    /// Whether the current state of a key in this range is unknown.
    pub fn lacks(&self, key: &[u8]) -> bool {
        self.pages.iter().any(|page| page.may_hold(key))
            && self.rows.binary_search_by(|(other, _)| other[..].cmp(key)).is_err()
            && self.deleted.binary_search_by(|other| other[..].cmp(key)).is_err()
    }

    pub fn uncertain_entry(&self, key: &[u8]) -> Option<&UncertainEntry> {
        let index = self.uncertain.binary_search_by(|entry| entry.key[..].cmp(key)).ok()?;
        Some(&self.uncertain[index])
    }
}

impl<D: Disk, R: Runtime> Cursor<D, R> {
    /// Reads the first window of a range with a new cursor. It is intact if no pages are listed.
    pub(crate) async fn salvage(&mut self, wanted: RangeHint<'_>) -> DamagedRange {
        let root = self.layers[0].root;
        let proof = root.content_hash().map(PageProof::exact);
        self.salvage_layers(wanted).await.unwrap_or_else(|error| DamagedRange {
            pages: vec![UnreadablePage::new(Subtree::of_root(&root), error, 0, proof)],
            ..DamagedRange::default()
        })
    }

    /// Fails if the stack is unreadable.
    async fn salvage_layers(&mut self, wanted: RangeHint<'_>) -> Result<DamagedRange, TreeError> {
        let stack = Stack::read(self.layers[0].ahead.pages(), Some(self.layers[0].root)).await?;
        if self.layers[0].root.has_runs() {
            self.open_stack().await?;
        }
        let mut range = DamagedRange::default();
        for (index, layer) in self.layers.iter_mut().enumerate() {
            let Err(error) = layer.seek(wanted, self.item_bytes).await else { continue };
            layer.leaf = None;
            let (at, error) = layer.failed_page(wanted.lower, error).await;
            let run = index.checked_sub(usize::from(stack.base.is_some())).map(|index| &stack.runs[index]);
            let proof = PageProof::of(at.child.sums.hash, run);
            range.pages.push(UnreadablePage::new(at, error, index, proof));
        }
        for versions in self.versions(wanted)?.chunk_by(|one, other| one.key == other.key) {
            let (newest, older) = versions.split_last().expect("no chunk is empty");
            let key = Rc::clone(&newest.key);
            let hidden = older.iter().filter_map(|version| version.change.image);
            range.hidden.extend(hidden.map(|image| (Rc::clone(&key), Rc::from(image))));
            if let [page] = &range.pages[..]
                && page.may_hold(&key)
            {
                range.surroundings.push(Surroundings::of(versions, page.layer));
            }
            let is_uncertain =
                range.pages.iter().any(|page| page.layer > newest.layer && page.may_hold(&key));
            match newest.change.image {
                image if is_uncertain => {
                    range.uncertain.push(UncertainEntry { key, image: image.map(Rc::from) })
                }
                Some(image) => range.rows.push((key, Rc::from(image))),
                None => range.deleted.push(key),
            }
        }
        Ok(range)
    }
}

impl<D: Disk, R: Runtime> Layer<D, R> {
    /// The page at which the seek of a key has failed with `error`. A seek skips sums and filters, so this descends again.
    /// If a page further up fails now, that one is returned.
    async fn failed_page(&self, key: &[u8], error: TreeError) -> (Subtree, TreeError) {
        let level = self.at.as_ref().expect("a seek begins at the root").level;
        let mut at = Subtree::of_root(&self.root);
        while at.level > level {
            let page = inner_page(self.ahead.pages(), at.child.page).await;
            match page.and_then(|page| Ok(at.below(&page.view()?))) {
                Ok(children) => {
                    let child = children.into_iter().find(|child| child.ends_after(key));
                    at = child.expect("the last child ends with its parent");
                }
                Err(error) => return (at, error),
            }
        }
        (at, error)
    }
}
