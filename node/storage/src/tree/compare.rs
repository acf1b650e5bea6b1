//! Finds the key ranges in which two trees differ, using subtree sums to skip equal parts.
//!
//! Sums are independent of page boundaries, and one root-to-leaf path gives the prefix sum at a key. One tree, the
//! *guide*, is bisected. The other tree's sum over the same range is the difference of two prefix sums; if they match,
//! the range is skipped. Each difference costs one path per bisection step. Equal trees need no reads.
//!
//! The trees may be on different nodes. Their sums must be [exact](RootReference::is_exact).

use super::inner::{InnerView, Sums};
use super::leaf::LeafView;
use super::pages::TreeError;
use super::subtree::Subtree;
use crate::space::{DecodeError, Page, PageKind, PageReference, Pages, RootReference};
use evenkeel_host::{Disk, Runtime};
use std::{future::Future, ops::Deref};

pub trait PageSource {
    /// The bytes of a page.
    type Page: Deref<Target = [u8]>;

    /// The page; it must match the checksum in its reference.
    fn page(
        &self,
        reference: PageReference,
        kind: PageKind,
    ) -> impl Future<Output = Result<Self::Page, TreeError>>;
}

impl<D: Disk, R: Runtime> PageSource for Pages<D, R> {
    type Page = Page<D::Buffer>;

    async fn page(&self, reference: PageReference, kind: PageKind) -> Result<Self::Page, TreeError> {
        self.slicer().yield_if_due().await;
        Ok(self.read(reference, kind).await?)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The lower bound, inclusive.
    pub lower: Vec<u8>,
    /// The upper bound, exclusive; `None` if there is none.
    pub upper: Option<Vec<u8>>,
}

impl KeyRange {
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        *self.lower <= *key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// Whether it ends at this upper bound or later.
    pub(crate) fn reaches(&self, upper: Option<&[u8]>) -> bool {
        self.upper.as_deref().is_none_or(|own| upper.is_some_and(|upper| upper <= own))
    }

    pub(crate) fn covers(&self, other: &KeyRange) -> bool {
        self.lower <= other.lower && self.reaches(other.upper.as_deref())
    }
}

/// One of the trees: its pages, and its root unless it is empty.
pub struct Side<'a, S> {
    pub pages: &'a S,
    pub root: Option<RootReference>,
}

/// The ranges of keys that contain all differences of two trees, in order and without overlap. Each range holds at
/// least one difference and is about as small as a leaf, unless one of the trees has nothing there.
///
/// # Errors
/// A page could not be read.
pub async fn differences<A: PageSource, B: PageSource>(
    one: &Side<'_, A>,
    other: &Side<'_, B>,
) -> Result<Vec<KeyRange>, TreeError> {
    let items = |root: &Option<RootReference>| root.map_or(0, |root| root.item_count);
    // The larger tree has smaller leaves for the same keys, so it is the guide.
    if items(&one.root) >= items(&other.root) { guided(one, other).await } else { guided(other, one).await }
}

/// Adjacent pages of the guide's oldest layer, and the sums that this layer should have before them and up to their end:
/// those of the other tree, less those of the guide's newer layers.
struct Span {
    pages: Vec<Subtree>,
    before: Sums,
    upto: Sums,
}

async fn guided<A: PageSource, B: PageSource>(
    guide: &Side<'_, A>,
    other: &Side<'_, B>,
) -> Result<Vec<KeyRange>, TreeError> {
    let mut found: Vec<KeyRange> = Vec::new();
    let Some(root) = &guide.root else { return Ok(found) };
    if other
        .root
        .is_some_and(|other| Subtree::of_root(&other).child.sums == Subtree::of_root(root).child.sums)
    {
        return Ok(found);
    }
    let mut newer = layers(guide).await?;
    let root = newer.remove(0);
    let upto = other.root.as_ref().map_or(Sums::default(), |root| Subtree::of_root(root).child.sums);
    let upto = newer.iter().fold(upto, |sums, layer| sums.minus(layer.child.sums));
    let other_layers = layers(other).await?;
    let mut rest = vec![Span { pages: vec![root], before: Sums::default(), upto }];
    while let Some(Span { mut pages, before, upto }) = rest.pop() {
        let sums = pages.iter().fold(Sums::default(), |sums, page| sums.plus(page.child.sums));
        if before.plus(sums) == upto {
            continue;
        }
        if pages.len() > 1 {
            let behind = pages.split_off(pages.len() / 2);
            let middle = sums_in(other.pages, &other_layers, &behind[0].lower).await?;
            let middle = middle.minus(sums_in(guide.pages, &newer, &behind[0].lower).await?);
            rest.push(Span { pages: behind, before: middle, upto });
            rest.push(Span { pages, before, upto: middle });
            continue;
        }
        let page = pages.pop().expect("a span has pages");
        if page.level > 0 {
            let bytes = guide.pages.page(page.child.page, PageKind::Inner).await?;
            let pages = page.below(&inner(&bytes, page.child.page)?);
            rest.push(Span { pages, before, upto });
        } else {
            coalesce(&mut found, KeyRange { lower: page.lower, upper: page.upper });
        }
    }
    Ok(found)
}

/// Appends a range, coalescing it with the previous one if adjacent.
pub fn coalesce(found: &mut Vec<KeyRange>, range: KeyRange) {
    match found.last_mut() {
        Some(last) if last.upper.as_ref() == Some(&range.lower) => last.upper = range.upper,
        _ => found.push(range),
    }
}

/// A tree's base and runs, oldest first.
async fn layers<S: PageSource>(tree: &Side<'_, S>) -> Result<Vec<Subtree>, TreeError> {
    match tree.root.as_ref().map(Subtree::of_root) {
        Some(root) if root.is_stack() => {
            let bytes = tree.pages.page(root.child.page, PageKind::Inner).await?;
            Ok(root.below(&inner(&bytes, root.child.page)?))
        }
        root => Ok(root.into_iter().collect()),
    }
}

/// The sums of everything in a tree before a key. This reads one path per layer.
pub(super) async fn sums_before<S: PageSource>(tree: &Side<'_, S>, key: &[u8]) -> Result<Sums, TreeError> {
    sums_in(tree.pages, &layers(tree).await?, key).await
}

async fn sums_in<S: PageSource>(pages: &S, layers: &[Subtree], key: &[u8]) -> Result<Sums, TreeError> {
    let mut sums = Sums::default();
    let mut item_key = Vec::new();
    for layer in layers {
        let mut reference = layer.child.page;
        for _ in 0..layer.level {
            let bytes = pages.page(reference, PageKind::Inner).await?;
            let view = inner(&bytes, reference)?;
            let index = view.find(key);
            sums = (0..index).fold(sums, |sums, index| sums.plus(view.child(index).sums));
            reference = view.child(index).page;
        }
        let bytes = pages.page(reference, PageKind::Leaf).await?;
        let (_, view) = LeafView::open(&bytes).map_err(|fault| malformed(reference, fault))?;
        for index in 0..view.first_at(key) {
            sums = sums.plus(view.change(index, &mut item_key).sums(&item_key));
        }
    }
    Ok(sums)
}

fn inner(bytes: &[u8], reference: PageReference) -> Result<InnerView<'_>, TreeError> {
    Ok(InnerView::open(bytes).map_err(|fault| malformed(reference, fault))?.1)
}

fn malformed(reference: PageReference, fault: DecodeError) -> TreeError {
    let extent = reference.extent;
    TreeError::Malformed { block: extent.first_block, blocks: extent.blocks, fault }
}

#[cfg(test)]
#[path = "compare_tests.rs"]
mod tests;
