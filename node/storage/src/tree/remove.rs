//! Removes a key range from a tree. Only the pages on the paths to its two ends are read and rewritten.

use super::TreeLayout;
use super::builder::Builder;
use super::compare::KeyRange;
use super::pages::{TreeError, inner_page, leaf_page};
use super::subtree::Subtree;
use crate::space::{Batch, Pages, RootReference};
use evenkeel_host::{Disk, Runtime};

/// Returns the tree without `range`; `None` if nothing is left.
pub(super) async fn remove<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    layout: TreeLayout,
    root: &RootReference,
    range: &KeyRange,
) -> Result<Option<RootReference>, TreeError> {
    let is_after = |key: &[u8]| range.upper.as_deref().is_some_and(|upper| upper <= key);
    batch.make_readable(root.page).await?;
    let mut builder = Builder::new(batch, layout);
    let mut rest = vec![Subtree::of_root(root)];
    let mut key = Vec::new();
    let slicer = pages.slicer();
    while let Some(subtree) = rest.pop() {
        if !subtree.ends_after(&range.lower) || is_after(&subtree.lower) {
            builder.take(batch, subtree).await?;
            continue;
        }
        batch.release(subtree.child.page.extent);
        if subtree.level > 0 {
            let page = inner_page(pages, subtree.child.page).await?;
            rest.extend(subtree.below(&page.view()?).into_iter().rev());
        } else if subtree.lower < range.lower
            || range.upper.as_ref().is_some_and(|end| subtree.ends_after(end))
        {
            let page = leaf_page(pages, subtree.child.page).await?;
            let leaf = page.view()?;
            let removed = leaf.indexes(&range.lower, range.upper.as_deref());
            for index in (0..removed.start).chain(removed.end..leaf.count()) {
                let change = leaf.change(index, &mut key);
                builder.add(batch, &key, change).await?;
            }
        }
        slicer.yield_if_due().await;
    }
    Ok(builder.finish(batch).await?)
}
