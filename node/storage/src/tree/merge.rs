//! Flushes a memtable into a tree, rewriting only the changed pages, those that must move, and some with old keys.

use super::TreeLayout;
use super::builder::Builder;
use super::pages::{TreeError, inner_page, leaf_page};
use super::read_ahead::ReadAhead;
use super::subtree::Subtree;
use crate::{
    memtable::{self, MemtableEntry, entry_bytes},
    pace::Pacer,
    space::{Access, Batch, PageReference, Pages, RootReference},
    tree::leaf::LeafView,
};
use evenkeel_host::{Disk, Runtime};
use std::{cmp::Ordering, collections::VecDeque, iter::from_fn, rc::Rc};

/// Any number of changes may fall into one leaf, as in a queue. The flush may yield after this many bytes of them.
const BYTES_PER_PACE_CHECK: u64 = 8 * 1024;
/// Leaves looked up in the memtable between two chances to yield.
const LEAVES_PER_PACE_CHECK: usize = 32;
/// If 1/N of some adjacent compressed leaves change, all are packed anew. Rewritten alone, many would split in two.
const REPACKED_PART: usize = 4;

/// Applies `changes` to the tree at `root` and returns the new tree; `None` if nothing is left. Pages that
/// are no longer part of it are released. `on_change_flushed` is called for each change when its leaf is in memory.
pub(crate) async fn merge<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    batch: &mut Batch<D, R>,
    layout: TreeLayout,
    root: Option<RootReference>,
    changes: &memtable::Pinned,
    pace: &Pacer<D, R>,
    on_change_flushed: &dyn Fn(),
) -> Result<Option<RootReference>, TreeError> {
    let key_id = batch.key_id();
    let mut builder = Builder::new(batch, layout);
    let Some(root) = root else {
        add_all(&mut builder, changes.range(&[], None), pace, on_change_flushed).await?;
        return Ok(builder.finish().await?);
    };
    assert!(!root.has_runs(), "changes are merged into one layer, not into a stack");
    let mut rest = vec![Subtree::of_root(&root)];
    let mut ahead = ReadAhead::new(pages.clone(), pages.pin_partition(layout.partition), Access::Once);
    // Subtrees come in key order, so one pass over the changes is enough.
    let mut pending = changes.range(&[], None).peekable();
    let mut announced = VecDeque::new();
    while let Some(subtree) = rest.pop() {
        let is_changed = announced.pop_front_if(|next| *next == subtree.child.page).is_some()
            || pending.peek().is_some_and(|(key, _)| subtree.ends_after(key));
        let is_rotated = claim_rewrite(&subtree, key_id, &mut builder.batch().rewrite_bytes);
        let is_moved = builder.batch().moved_pages.overlaps(&subtree.child.page.extent.into());
        if !is_changed && !is_rotated && !is_moved && builder.can_take(subtree.level) {
            builder.take(subtree).await?;
            continue;
        }
        let reference = subtree.child.page;
        builder.batch().release(reference.extent);
        if subtree.level > 0 {
            let page = inner_page(pages, reference).await?;
            let below = subtree.below(&page.view()?);
            if subtree.level == 1 {
                // The loop will make the same claims when it reaches the leaves.
                let mut budget = builder.batch().rewrite_bytes;
                let moved = &builder.batch().moved_pages;
                let mut is_changed = |leaf: &&Subtree| {
                    claim_rewrite(leaf, key_id, &mut budget)
                        || moved.overlaps(&leaf.child.page.extent.into())
                        || changes.range(&leaf.lower, leaf.upper.as_deref()).next().is_some()
                };
                let mut changed = Vec::new();
                for leaves in below.chunks(LEAVES_PER_PACE_CHECK) {
                    changed.extend(leaves.iter().filter(&mut is_changed).map(|leaf| leaf.child.page));
                    pace.yield_if_due().await;
                }
                if layout.limits.compressed_leaf_bytes.is_some() {
                    changed = with_repacked(pages, &below, changed).await?;
                }
                ahead.want(changed.iter().copied());
                announced = changed.into();
            }
            rest.extend(below.into_iter().rev());
        } else {
            let page = ahead.leaf(reference).await?;
            let changes = from_fn(|| pending.next_if(|(key, _)| subtree.ends_after(key)));
            merge_leaf(&mut builder, &page.view()?, changes.inspect(|_| on_change_flushed()), pace).await?;
        }
        pace.yield_if_due().await;
    }
    assert!(pending.peek().is_none(), "the last leaf has no upper bound, so it takes all remaining changes");
    Ok(builder.finish().await?)
}

/// The changed leaves of a parent, and those between them if they are [packed anew](REPACKED_PART).
async fn with_repacked<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    leaves: &[Subtree],
    changed: Vec<PageReference>,
) -> Result<Vec<PageReference>, TreeError> {
    let [first, .., last] = changed[..] else { return Ok(changed) };
    let from_first = leaves.iter().map(|leaf| leaf.child.page).skip_while(|page| *page != first);
    let span: Vec<_> = from_first.take_while(|page| *page != last).chain([last]).collect();
    let is_dense = changed.len() < span.len() && changed.len() * REPACKED_PART >= span.len();
    let is_repacked = is_dense && leaf_page(pages, first).await?.0.page.len() > first.extent.bytes();
    Ok(if is_repacked { span } else { changed })
}

/// Whether a page is rewritten because its subtree has a key older than `key_id`. Leaves are charged to `budget`.
fn claim_rewrite(subtree: &Subtree, key_id: u32, budget: &mut u64) -> bool {
    let is_due = *budget > 0 && subtree.child.key_id < key_id;
    if is_due && subtree.level == 0 {
        *budget = budget.saturating_sub(subtree.child.page.extent.bytes() as u64);
    }
    is_due
}

async fn add_all<'a, D: Disk, R: Runtime>(
    builder: &mut Builder<'_, D, R>,
    changes: impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
    pace: &Pacer<D, R>,
    on_change_flushed: &dyn Fn(),
) -> Result<(), TreeError> {
    let mut bytes = 0;
    let mut last_key = None;
    for (key, entry) in changes {
        assert!(last_key < Some(key), "a memtable yields each key once, in order");
        last_key = Some(key);
        on_change_flushed();
        if let Some(image) = entry {
            builder.add(key, image).await?;
        }
        if is_check_due(&mut bytes, key, entry) {
            pace.yield_if_due().await;
        }
    }
    Ok(())
}

/// Adds a change to the bytes since the last pace check, and resets them if the next is due.
fn is_check_due(bytes: &mut u64, key: &[u8], entry: &MemtableEntry) -> bool {
    *bytes += entry_bytes(key, entry.as_deref());
    if *bytes < BYTES_PER_PACE_CHECK {
        return false;
    }
    *bytes = 0;
    true
}

/// Adds the items of a leaf, merged with the changes to them.
async fn merge_leaf<'a, D: Disk, R: Runtime>(
    builder: &mut Builder<'_, D, R>,
    leaf: &LeafView<'_>,
    pending: impl Iterator<Item = (&'a Rc<[u8]>, &'a MemtableEntry)>,
    pace: &Pacer<D, R>,
) -> Result<(), TreeError> {
    let mut pending = pending.peekable();
    let mut index = 0;
    let mut bytes = 0;
    let mut key = Vec::new();
    loop {
        let below = if index < leaf.count() {
            let (prefix, rest, image) = leaf.item(index);
            key.clear();
            key.extend_from_slice(prefix);
            key.extend_from_slice(rest);
            Some(image)
        } else {
            None
        };
        let order = match (below, pending.peek()) {
            (Some(_), Some((above, _))) => key[..].cmp(above),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => return Ok(()),
        };
        if let (Ordering::Less, Some(image)) = (order, below) {
            builder.add(&key, image).await?;
            index += 1;
            continue;
        }
        index += usize::from(order == Ordering::Equal);
        let (key, entry) = pending.next().expect("a change is next in order");
        if let Some(image) = entry {
            builder.add(key, image).await?;
        }
        if is_check_due(&mut bytes, key, entry) {
            pace.yield_if_due().await;
        }
    }
}
