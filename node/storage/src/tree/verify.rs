//! Verifies every page of a tree, for scrubs and offline inspection.
//!
//! Reads bypass the cache. A bad page is reported and its subtree skipped.

mod reads;

pub(crate) use reads::ReadTotals;

use super::filter::Probe;
use super::inner::{InnerView, Sums};
use super::leaf::LeafView;
use super::page::PageHeader;
use super::pages::TreeError;
use super::subtree::Subtree;
use crate::space::{DecodeError, Extent, Page, Pages, RootReference};
use evenkeel_host::{Disk, FileId, Runtime};
use evenkeel_model::cold::IndirectSort;
use reads::PageReader;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It is unreadable, fails its checksum or is malformed.
    #[error(transparent)]
    Unreadable(#[from] TreeError),
    /// It is well-formed but inconsistent with its position in the tree.
    #[error("{file} at {page}: expected {expected}, found {found}", file = FileId::Pages)]
    OutOfPlace {
        page: Extent,
        /// What its position requires.
        expected: String,
        /// What the page has instead.
        found: String,
    },
}

/// Totals of what a walk has checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VerifyTotals {
    /// Valid leaves.
    pub leaves: u64,
    /// Valid inner pages.
    pub inner_pages: u64,
    /// Bytes of these pages.
    pub bytes: u64,
    /// Items in valid leaves.
    pub items: u64,
    /// Invalid pages.
    pub faults: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifiedPage {
    pub extent: Extent,
    /// Whether a leaf is expected at its position.
    pub is_leaf: bool,
}

/// A walk over the pages of a tree, one page per step.
pub struct Walk<D: Disk, R: Runtime> {
    reader: PageReader<D, R>,
    /// Pages entirely before this key are skipped.
    lower: Vec<u8>,
    /// Pages entirely at or after this key are skipped.
    upper: Option<Vec<u8>>,
    rest: Vec<Subtree>,
    walked: VerifyTotals,
}

impl<D: Disk, R: Runtime> Walk<D, R> {
    /// Starts at the root. The caller must pin the pages.
    pub fn new(pages: Pages<D, R>, root: &RootReference) -> Self {
        Walk {
            reader: PageReader::new(pages),
            lower: Vec::new(),
            upper: None,
            rest: vec![Subtree::of_root(root)],
            walked: VerifyTotals::default(),
        }
    }

    /// Continues at a root, and skips pages that have no keys from `lower` (inclusive) to `upper` (exclusive). Pages that
    /// were read ahead are not read again if that tree has them too.
    pub(crate) fn move_to(&mut self, root: &RootReference, lower: Vec<u8>, upper: Option<Vec<u8>>) {
        self.reader.discard_before(&lower);
        self.rest = vec![Subtree::of_root(root)];
        self.lower = lower;
        self.upper = upper;
    }

    /// The device reads since the last call.
    pub(crate) fn take_reads(&mut self) -> ReadTotals {
        std::mem::take(&mut self.reader.totals)
    }

    /// The lower bound of the keys in the pages still to be checked; `None` if there are no such pages.
    pub fn next_key(&self) -> Option<&[u8]> {
        self.rest.last().filter(|subtree| self.is_wanted(subtree)).map(|subtree| &subtree.lower[..])
    }

    fn is_wanted(&self, subtree: &Subtree) -> bool {
        let is_before = subtree.upper.as_deref().is_some_and(|upper| upper <= &self.lower[..]);
        let is_after = self.upper.as_deref().is_some_and(|upper| upper <= &subtree.lower[..]);
        !is_before && !is_after
    }

    /// Totals of what was checked so far.
    pub fn walked(&self) -> VerifyTotals {
        self.walked
    }

    /// Checks the next page; returns `None` if there is no page left.
    pub async fn step(&mut self) -> Option<(VerifiedPage, Result<(), Fault>)> {
        let subtree = loop {
            let next = self.rest.pop()?;
            if self.is_wanted(&next) {
                break next;
            }
        };
        let checked = self.visit(&subtree).await;
        let extent = subtree.child.page.extent;
        match &checked {
            Ok(()) => self.walked.bytes += extent.bytes() as u64,
            Err(_) => self.walked.faults += 1,
        }
        Some((VerifiedPage { extent, is_leaf: subtree.level == 0 }, checked))
    }

    async fn visit(&mut self, subtree: &Subtree) -> Result<(), Fault> {
        let page = self.reader.read(subtree, self.rest.iter().rev()).await.map_err(TreeError::from)?;
        if subtree.level == 0 {
            let items = Self::check_leaf(subtree, &page.decompressed())?;
            self.walked.leaves += 1;
            // A run's count can be negative.
            self.walked.items = self.walked.items.wrapping_add(items);
        } else {
            let below = Self::check_inner(subtree, &page)?;
            self.walked.inner_pages += 1;
            let wanted: Vec<_> = below.into_iter().rev().filter(|child| self.is_wanted(child)).collect();
            self.rest.extend(wanted);
            sort_descending(&mut self.rest);
        }
        Ok(())
    }

    fn check_leaf(subtree: &Subtree, page: &Page<D::Buffer>) -> Result<u64, Fault> {
        let (header, view) = LeafView::open(page).map_err(|fault| malformed(subtree, fault))?;
        Self::check_header(subtree, header)?;
        let mut sums = Sums::default();
        let mut last: Option<Vec<u8>> = None;
        for index in 0..view.count() {
            let mut key = Vec::new();
            let change = view.change(index, &mut key);
            check_key(subtree, last.as_deref(), &key)?;
            let passes = |probe: Probe| probe.passes(&subtree.filter);
            if view.is_run() && !(passes(Probe::of_key(&key)) && passes(Probe::of_prefix(&key))) {
                let key = format!("key {}", key.escape_ascii());
                return Err(out_of_place(
                    subtree,
                    &format_args!("keys that pass its filter"),
                    &format_args!("{key}"),
                ));
            }
            sums = sums.plus(change.sums(&key));
            last = Some(key);
        }
        check_sums(subtree, sums)?;
        Ok(sums.items)
    }

    fn check_inner(subtree: &Subtree, page: &Page<D::Buffer>) -> Result<Vec<Subtree>, Fault> {
        let (header, view) = InnerView::open(page).map_err(|fault| malformed(subtree, fault))?;
        Self::check_header(subtree, header)?;
        let below = subtree.below(&view);
        if !subtree.is_stack() {
            let mut last: Option<&[u8]> = None;
            for child in below.iter().skip(1) {
                check_key(subtree, last, &child.lower)?;
                last = Some(&child.lower);
            }
        }
        check_sums(subtree, below.iter().fold(Sums::default(), |sums, child| sums.plus(child.child.sums)))?;
        Ok(below)
    }

    /// Checks the header. The partition id may differ, since children inherit their parent's pages.
    fn check_header(subtree: &Subtree, header: PageHeader) -> Result<(), Fault> {
        let expected = PageHeader { level: subtree.level as u8, ..header };
        if header == expected { Ok(()) } else { Err(out_of_place(subtree, &expected, &header)) }
    }
}

/// Interleaves the pages of a base and its runs, so that a key describes the position of a walk.
fn sort_descending(pages: &mut [Subtree]) {
    pages.sort_indirect_by(|one, other| other.lower.cmp(&one.lower));
}

fn malformed(subtree: &Subtree, fault: DecodeError) -> Fault {
    let Extent { first_block: block, blocks } = subtree.child.page.extent;
    TreeError::Malformed { block, blocks, fault }.into()
}

fn out_of_place(subtree: &Subtree, expected: &impl std::fmt::Debug, found: &impl std::fmt::Debug) -> Fault {
    Fault::OutOfPlace {
        page: subtree.child.page.extent,
        expected: format!("{expected:?}"),
        found: format!("{found:?}"),
    }
}

/// Checks that keys ascend and stay within their page's bounds.
fn check_key(subtree: &Subtree, last: Option<&[u8]>, key: &[u8]) -> Result<(), Fault> {
    let rises = last.is_none_or(|last| last < key);
    let inside = key >= &subtree.lower[..] && subtree.upper.as_deref().is_none_or(|upper| key < upper);
    if rises && inside {
        return Ok(());
    }
    let expected = match last {
        Some(last) if !rises => format!("a key after {}", last.escape_ascii()),
        _ => format!(
            "keys from {} to {}",
            subtree.lower.escape_ascii(),
            subtree.upper.as_deref().unwrap_or(b"the end").escape_ascii()
        ),
    };
    let found = format!("key {}", key.escape_ascii());
    Err(Fault::OutOfPlace { page: subtree.child.page.extent, expected, found })
}

fn check_sums(subtree: &Subtree, found: Sums) -> Result<(), Fault> {
    let expected = subtree.child.sums;
    if found == expected { Ok(()) } else { Err(out_of_place(subtree, &expected, &found)) }
}
