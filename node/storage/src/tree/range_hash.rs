//! Hashes key ranges by reading their items, for trees whose blind runs leave the content hash unknown.

use super::compare::KeyRange;
use super::item_hash;
use super::pages::{TreeError, routing_page};
use super::read::RangeHint;
use super::read_ahead::ReadAhead;
use super::runs::Stack;
use super::subtree::Subtree;
use super::versions::Versions;
use crate::space::{Access, Pages, Pin, RootReference};
use evenkeel_host::{Disk, Runtime};

/// The most parts of a range, and the most bytes of their bounds. Both travel in one message.
const PARTS_MAX: usize = 256;
const BOUNDS_BYTES_MAX: usize = 64 * 1024;
/// A hash may yield after this many bytes. An item counts as at least 1/N of that.
const BYTES_PER_YIELD: usize = 32 * 1024;
const ITEMS_PER_YIELD: usize = 64;

/// A key range in adjacent parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DividedRange {
    pub range: KeyRange,
    /// The lower bounds of all parts but the first, ascending.
    pub cuts: Vec<Vec<u8>>,
}

impl DividedRange {
    /// The parts, in order.
    pub fn parts(&self) -> impl Iterator<Item = KeyRange> {
        let lowers = [&self.range.lower].into_iter().chain(&self.cuts);
        let uppers = self.cuts.iter().map(Some).chain([self.range.upper.as_ref()]);
        lowers.zip(uppers).map(|(lower, upper)| KeyRange { lower: lower.clone(), upper: upper.cloned() })
    }
}

/// Divides the start of `range` into a limited number of parts, each with about `part_bytes` of the base's leaves. Reads only
/// inner pages.
pub(crate) async fn divide<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: Option<RootReference>,
    mut range: KeyRange,
    part_bytes: u64,
) -> Result<DividedRange, TreeError> {
    let base = Stack::read(pages, root).await?.base.filter(|base| base.height > 0);
    let mut cuts: Vec<Vec<u8>> = Vec::new();
    let mut bytes = 0;
    let mut bounds_bytes = 0;
    let mut next = Some(range.lower.clone());
    while let Some((base, lower)) = base.zip(next.take()) {
        let mut parent = Subtree::of_root(&base);
        RangeHint::from(&lower[..]).descend_to_parent(pages, &mut parent).await?;
        let page = routing_page(pages, parent.child.page).await?;
        let view = page.view()?;
        for index in view.find(&lower)..view.count() {
            let end = if index + 1 < view.count() { view.separator(index + 1) } else { parent.upper.clone() };
            next = end.filter(|end| range.contains(end));
            let Some(end) = &next else { break };
            bytes += view.reference(index).extent.bytes() as u64;
            if bytes >= part_bytes {
                bytes = 0;
                bounds_bytes += end.len();
                if cuts.len() + 1 == PARTS_MAX || bounds_bytes > BOUNDS_BYTES_MAX {
                    range.upper = next.take();
                    break;
                }
                cuts.push(end.clone());
            }
        }
    }
    Ok(DividedRange { range, cuts })
}

/// The sum of the visible items' hashes in each part. `None` once `may_continue` says no.
pub(crate) async fn hash_parts<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    pin: Pin<D, R>,
    root: Option<RootReference>,
    divided: &DividedRange,
    may_continue: impl Fn() -> bool,
) -> Result<Option<Vec<u128>>, TreeError> {
    let stack = Stack::read(pages, root).await?;
    let ahead = ReadAhead::new(pages.clone(), pin, Access::Once);
    let mut versions =
        Versions::open(&ahead, stack.roots().map(|root| (*root, u64::MAX)), &divided.range).await?;
    let mut hashes = vec![0u128; divided.cuts.len() + 1];
    let mut part = 0;
    let mut bytes = 0;
    while let Some(key) = versions.key() {
        part += divided.cuts[part..].iter().take_while(|cut| ***cut <= *key).count();
        let image = versions.changes().last().and_then(|(_, newest)| newest.image);
        if let Some(image) = image {
            hashes[part] = hashes[part].wrapping_add(item_hash(key, image));
        }
        bytes += image.map_or(0, <[u8]>::len).max(BYTES_PER_YIELD / ITEMS_PER_YIELD);
        versions.advance().await?;
        if bytes >= BYTES_PER_YIELD {
            bytes = 0;
            if !may_continue() {
                return Ok(None);
            }
            pages.runtime().yield_if_due().await;
        }
    }
    Ok(Some(hashes))
}
