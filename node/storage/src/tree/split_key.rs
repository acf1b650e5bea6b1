//! Finds the key that halves a tree's size, using the sums in inner pages. Reads one path for the midpoint and one for
//! each clipped end. Range sizes are computed the same way.

use super::compare::{Side, sums_before};
use super::pages::{TreeError, inner_page, leaf_page};
use super::runs::Stack;
use super::subtree::Subtree;
use crate::{
    key_bounds::KeyBounds,
    space::{Pages, RootReference},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;

/// The bytes of items between two keys of a tree. This reads a path for each of them.
pub(crate) async fn range_bytes<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: &RootReference,
    lower: &[u8],
    upper: &[u8],
) -> Result<u64, TreeError> {
    let side = Side { pages, root: Some(*root) };
    let before = sums_before(&side, lower).await?.bytes;
    Ok(sums_before(&side, upper).await?.bytes.saturating_sub(before))
}

/// The key that halves the bytes of a part of a tree. `None` if there is none with something on both sides.
pub(crate) async fn split_key<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: &RootReference,
    bounds: &KeyBounds,
) -> Result<Option<Vec<u8>>, TreeError> {
    // Runs are a small part, and are spread much like the base.
    let Some(root) = &Stack::read(pages, Some(*root)).await?.base else { return Ok(None) };
    let side = Side { pages, root: Some(*root) };
    let begin = if bounds.lower.is_empty() { 0 } else { sums_before(&side, &bounds.lower).await?.bytes };
    let end = match &bounds.upper {
        Some(upper) => sums_before(&side, upper).await?.bytes,
        None => root.item_bytes,
    };
    let middle = begin + (end - begin) / 2;
    let mut at = Subtree::of_root(root);
    let mut before = 0;
    while at.level > 0 {
        let page = inner_page(pages, at.child.page).await?;
        for subtree in at.below(&page.view()?) {
            let bytes = subtree.child.sums.bytes;
            at = subtree;
            if before + bytes > middle {
                break;
            }
            before += bytes;
        }
    }
    let page = leaf_page(pages, at.child.page).await?;
    let view = page.view()?;
    let items = (0..view.count()).map(|index| {
        let (prefix, rest, image) = view.item(index);
        ([prefix, rest].concat(), stored_item_bytes(image))
    });
    // The nearest item boundary, including the leaf's end.
    let boundaries = items.chain(at.upper.map(|upper| (upper, 0))).map(|(key, bytes)| {
        let offset = before;
        before += bytes;
        (offset, key)
    });
    let inside = boundaries.filter(|(offset, _)| begin < *offset && *offset < end);
    Ok(inside.min_by_key(|(offset, _)| offset.abs_diff(middle)).map(|(_, key)| key))
}
