//! Splits a tree at given keys. Only the pages on the path to a split key are rewritten, each as two.
//!
//! Those pages may be nearly empty; the next flush that reaches them merges them with neighbours.

use super::builder::Builder;
use super::pages::{TreeError, inner_page, leaf_page};
use super::runs::{Run, Stack};
use super::subtree::Subtree;
use super::{Limits, TreeLayout};
use crate::{
    key_bounds::KeyBounds,
    space::{Batch, Pages, RootReference},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;

/// The pieces of a tree, without a page in common.
#[derive(Debug)]
pub(crate) struct Pieces {
    /// The tree of each partition; `None` for one without items.
    pub(crate) of_children: Vec<Option<RootReference>>,
    /// The ranges between them, owned by no partition.
    pub(crate) unowned: Vec<RootReference>,
}

/// Splits a tree into the ranges of the given partitions, in key order. Releases the pages on the split paths and syncs
/// their replacements.
pub(crate) async fn split_tree<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    limits: Limits,
    root: Option<RootReference>,
    parts: &[(PartitionId, KeyBounds)],
) -> Result<Pieces, TreeError> {
    let stack = Stack::read(pages, root).await?;
    let mut pieces = split_layer(pages, batch, limits, stack.base, false, parts).await?;
    let Some(root) = root.filter(RootReference::has_runs) else { return Ok(pieces) };
    batch.release(root.page.extent);
    let mut stacks: Vec<_> =
        pieces.of_children.drain(..).map(|base| Stack { base, runs: Vec::new() }).collect();
    for run in stack.runs {
        let Pieces { of_children, unowned } =
            split_layer(pages, batch, limits, Some(run.root), true, parts).await?;
        let count = (of_children.iter().flatten().count() + unowned.len()) as u64;
        for (stack, piece) in stacks.iter_mut().zip(of_children) {
            stack.runs.extend(piece.map(|root| Run { root, weight: run.weight / count, ..run }));
        }
        pieces.unowned.extend(unowned);
    }
    for (stack, (partition, _)) in stacks.iter().zip(parts) {
        pieces.of_children.push(stack.write(batch, *partition).await?);
    }
    batch.flush().await?;
    Ok(pieces)
}

/// The same for a base or one run.
async fn split_layer<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    limits: Limits,
    root: Option<RootReference>,
    is_run: bool,
    parts: &[(PartitionId, KeyBounds)],
) -> Result<Pieces, TreeError> {
    let mut rest = root;
    let mut begins = &[][..];
    let mut pieces = Pieces { of_children: Vec::with_capacity(parts.len()), unowned: Vec::new() };
    for (partition, bounds) in parts {
        let layout = TreeLayout { partition: *partition, limits, is_run };
        if *bounds.lower != *begins {
            let [between, after] = split(pages, batch, layout, rest, &bounds.lower).await?;
            pieces.unowned.extend(between);
            rest = after;
        }
        let [piece, after] = match &bounds.upper {
            Some(upper) => split(pages, batch, layout, rest, upper).await?,
            None => [rest, None],
        };
        pieces.of_children.push(piece);
        rest = after;
        begins = bounds.upper.as_deref().unwrap_or_default();
    }
    pieces.unowned.extend(rest);
    Ok(pieces)
}

/// Returns the trees of the items before `key` and of the rest; `None` if empty. New pages are synced.
async fn split<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    layout: TreeLayout,
    root: Option<RootReference>,
    key: &[u8],
) -> Result<[Option<RootReference>; 2], TreeError> {
    let Some(root) = &root else { return Ok([None, None]) };
    let mut at = Subtree::of_root(root);
    let mut before = Vec::new();
    // Collected from the root down; the deeper subtrees come first in key order.
    let mut after: Vec<Vec<Subtree>> = Vec::new();
    let mut cut_leaf = None;
    loop {
        batch.release(at.child.page.extent);
        if at.level == 0 {
            cut_leaf = Some(leaf_page(pages, at.child.page).await?);
            break;
        }
        let page = inner_page(pages, at.child.page).await?;
        let mut below = at.below(&page.view()?);
        let is_before = |one: &Subtree| one.upper.as_deref().is_some_and(|upper| upper <= key);
        let mut rest = below.split_off(below.partition_point(is_before));
        before.append(&mut below);
        // The last child has the page's upper bound, which is after the key.
        let cuts = rest.first().is_some_and(|first| &first.lower[..] < key);
        let next = if cuts { Some(rest.remove(0)) } else { None };
        after.push(rest);
        match next {
            Some(next) => at = next,
            None => break,
        }
    }
    let view = cut_leaf.as_ref().map(|page| page.view()).transpose()?;
    let cut = view.as_ref().map_or(0, |view| view.first_at(key));
    let change = |index, key: &mut Vec<u8>| view.as_ref().expect("it is one of its items").change(index, key);
    let mut item_key = Vec::new();
    let mut builder = Builder::new(batch, layout);
    for subtree in before {
        builder.take(batch, subtree).await?;
    }
    for index in 0..cut {
        let change = change(index, &mut item_key);
        builder.add(batch, &item_key, change).await?;
    }
    let before = builder.finish(batch).await?;
    let mut builder = Builder::new(batch, layout);
    for index in cut..view.as_ref().map_or(0, |view| view.count()) {
        let change = change(index, &mut item_key);
        builder.add(batch, &item_key, change).await?;
    }
    for subtree in after.into_iter().rev().flatten() {
        builder.take(batch, subtree).await?;
    }
    let after = builder.finish(batch).await?;
    batch.flush().await?;
    Ok([before, after])
}
