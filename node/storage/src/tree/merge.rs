//! Merges changes into one layer, rewriting the changed pages, those that must move, and some with old keys.

use super::TreeLayout;
use super::builder::Builder;
use super::change::Change;
use super::changes::Changes;
use super::inner::Sums;
use super::pages::{TreeError, inner_page, leaf_page};
use super::read_ahead::ReadAhead;
use super::subtree::Subtree;
use crate::{
    pace::Pacer,
    space::{Access, Batch, PageReference, Pages, RootReference},
    tree::leaf::LeafView,
};
use evenkeel_host::{Disk, Runtime};
use std::{cmp::Ordering, collections::VecDeque, iter::from_fn};

/// Any number of changes may fall into one leaf, as in a queue. The flush may yield after this many bytes of them.
const BYTES_PER_PACE_CHECK: u64 = 8 * 1024;
/// What a change counts towards that, beside its key and image.
const CHANGE_OVERHEAD_BYTES: u64 = 64;
/// Leaves looked up in the changes between two chances to yield.
const LEAVES_PER_PACE_CHECK: usize = 32;
/// If 1/N of some adjacent compressed leaves change, all are packed anew. Rewritten alone, many would split in two.
const REPACKED_PART: usize = 4;
/// If a fold changes 1/N of some adjacent leaves, it rewrites all. The others would stay behind as islands in the freed
/// space, and each would cost a write and a read of its own.
const FOLDED_PART: usize = 2;

/// One merge.
pub(super) struct Merge<'a, D: Disk, R: Runtime> {
    pub pages: &'a Pages<D, R>,
    pub batch: &'a mut Batch<D, R>,
    pub layout: TreeLayout,
    pub pace: &'a Pacer<D, R>,
    /// Whether it [rewrites whole ranges](FOLDED_PART).
    pub rewrites_ranges: bool,
    /// Called for each change when its leaf is in memory.
    pub on_change: &'a dyn Fn(),
    /// The sums of the images that blind changes have replaced.
    pub overwritten: Sums,
}

impl<D: Disk, R: Runtime> Merge<'_, D, R> {
    /// Applies `changes` to the tree at `root` and returns the new tree; `None` if nothing is left. Pages that are no
    /// longer part of it are released.
    pub async fn apply(
        &mut self,
        root: Option<RootReference>,
        changes: &impl Changes,
    ) -> Result<Option<RootReference>, TreeError> {
        let mut builder = Builder::new(self.batch, self.layout);
        // Subtrees come in key order, so one pass over the changes is enough.
        let mut pending = changes.within(&[], None).peekable();
        let Some(root) = root else {
            self.merge_leaf(&mut builder, None, pending).await?;
            return Ok(builder.finish(self.batch).await?);
        };
        assert!(!root.has_runs(), "changes are merged into one layer, not into a stack");
        self.batch.make_readable(root.page).await?;
        let key_id = self.batch.key_id();
        let mut rest = vec![Subtree::of_root(&root)];
        let mut ahead =
            ReadAhead::new(self.pages.clone(), self.pages.pin_partition(self.layout.partition), Access::Once);
        let mut announced = VecDeque::new();
        while let Some(subtree) = rest.pop() {
            let reference = subtree.child.page;
            let is_changed = announced.pop_front_if(|next| *next == reference).is_some()
                || pending.peek().is_some_and(|(key, _)| subtree.ends_after(key));
            let is_rotated = claim_rewrite(&subtree, key_id, &mut self.batch.rewrite_bytes);
            let is_moved = self.batch.moved_pages.overlaps(&reference.extent.into());
            if !is_changed && !is_rotated && !is_moved && builder.can_take(subtree.level) {
                builder.take(self.batch, subtree).await?;
                continue;
            }
            self.batch.release(reference.extent);
            if subtree.level > 0 {
                let page = inner_page(self.pages, reference).await?;
                let below = subtree.below(&page.view()?);
                if subtree.level == 1 {
                    announced = self.leaves_to_rewrite(&below, changes).await?;
                    ahead.want(announced.iter().copied());
                }
                rest.extend(below.into_iter().rev());
            } else {
                let page = ahead.leaf(reference).await?;
                let changes = from_fn(|| pending.next_if(|(key, _)| subtree.ends_after(key)));
                self.merge_leaf(&mut builder, Some(page.view()?), changes).await?;
            }
            self.pace.yield_if_due().await;
        }
        assert!(
            pending.peek().is_none(),
            "the last leaf has no upper bound, so it takes all remaining changes"
        );
        Ok(builder.finish(self.batch).await?)
    }

    /// The changed leaves of a parent, and those between them if that pays.
    async fn leaves_to_rewrite(
        &self,
        leaves: &[Subtree],
        changes: &impl Changes,
    ) -> Result<VecDeque<PageReference>, TreeError> {
        let has_changes = |lower: &[u8], upper: Option<&[u8]>| changes.within(lower, upper).next().is_some();
        // The merge will make the same claims when it reaches the leaves.
        let mut budget = self.batch.rewrite_bytes;
        let mut changed = Vec::new();
        for (index, leaf) in leaves.iter().enumerate() {
            if claim_rewrite(leaf, self.batch.key_id(), &mut budget)
                || self.batch.moved_pages.overlaps(&leaf.child.page.extent.into())
                || has_changes(&leaf.lower, leaf.upper.as_deref())
            {
                changed.push(index);
            }
            if (index + 1).is_multiple_of(LEAVES_PER_PACE_CHECK) {
                self.pace.yield_if_due().await;
            }
        }
        let page_of = |index: usize| leaves[index].child.page;
        if let [mut first, .., mut last] = changed[..] {
            if self.rewrites_ranges {
                // The range continues into the neighbouring parents.
                if has_changes(&[], Some(&leaves[0].lower)) {
                    first = 0;
                }
                if leaves[leaves.len() - 1].upper.as_deref().is_some_and(|end| has_changes(end, None)) {
                    last = leaves.len() - 1;
                }
            }
            let span = last - first + 1;
            let is_folded = self.rewrites_ranges && changed.len() * FOLDED_PART >= span;
            let may_repack = self.layout.limits.compressed_leaf_bytes.is_some()
                && changed.len() < span
                && changed.len() * REPACKED_PART >= span;
            if is_folded || may_repack && self.is_compressed(page_of(first)).await? {
                return Ok((first..=last).map(page_of).collect());
            }
        }
        Ok(changed.into_iter().map(page_of).collect())
    }

    async fn is_compressed(&self, leaf: PageReference) -> Result<bool, TreeError> {
        Ok(leaf_page(self.pages, leaf).await?.0.page.len() > leaf.extent.bytes())
    }

    /// Adds the entries of a leaf, if there is one, merged with the changes to them.
    async fn merge_leaf<'a>(
        &mut self,
        builder: &mut Builder,
        leaf: Option<LeafView<'_>>,
        changes: impl Iterator<Item = (&'a [u8], Change<'a>)>,
    ) -> Result<(), TreeError> {
        let mut changes = changes.peekable();
        let mut old_key = Vec::new();
        let mut index = 0;
        let mut next_old = |key: &mut Vec<u8>| {
            index += 1;
            leaf.filter(|leaf| index <= leaf.count()).map(|leaf| leaf.change(index - 1, key))
        };
        let mut old = next_old(&mut old_key);
        let mut bytes = 0;
        loop {
            let order = match (old, changes.peek()) {
                (Some(_), Some((key, _))) => old_key[..].cmp(key),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return Ok(()),
            };
            if let (Ordering::Less, Some(kept)) = (order, old) {
                builder.add(self.batch, &old_key, kept).await?;
                old = next_old(&mut old_key);
                continue;
            }
            let (key, change) = changes.next().expect("a change is next in order");
            if let (Ordering::Equal, Some(replaced)) = (order, old) {
                if change.is_blind {
                    self.overwritten = self.overwritten.plus(replaced.image_sums(key));
                }
                old = next_old(&mut old_key);
            }
            (self.on_change)();
            builder.add(self.batch, key, change).await?;
            bytes += CHANGE_OVERHEAD_BYTES + change.weight(key);
            if bytes >= BYTES_PER_PACE_CHECK {
                bytes = 0;
                self.pace.yield_if_due().await;
            }
        }
    }
}

/// Whether a page is rewritten because its subtree has a key older than `key_id`. Leaves are charged to `budget`.
fn claim_rewrite(subtree: &Subtree, key_id: u32, budget: &mut u64) -> bool {
    let is_due = *budget > 0 && subtree.child.key_id < key_id;
    if is_due && subtree.level == 0 {
        *budget = budget.saturating_sub(subtree.child.page.extent.bytes() as u64);
    }
    is_due
}
