//! A partition's data: memtable, tree, pending changes and flush state. A log replica has no data; only its entries'
//! memory is counted.

use super::pending::Pending;
use crate::{
    engine::{ConsistencyPoint, Counts, Damage, Entry, Frozen, LatestImage, Operation},
    error::TooManyFrozen,
    limits::RECENT_ENTRY_OVERHEAD_BYTES,
    memtable::{Memtable, Pinned, entry_bytes},
    space::{ManifestRow, RootReference},
};
use evenkeel_model::{MemberKind, Slot};
use std::rc::Rc;

#[derive(Debug, Default)]
pub(crate) struct Content {
    is_log_replica: bool,
    memtable: Memtable,
    pending: Pending,
    tree: Option<RootReference>,
    epoch: u64,
    checkpoint: Option<ManifestRow>,
    checkpoint_version: u64,
    is_flushing: bool,
    pending_point: Option<Frozen>,
    last_point: Option<ConsistencyPoint>,
    retry_at_ns: u64,
    damage: Option<Damage>,
}

impl Content {
    pub(super) fn new(kind: MemberKind) -> Content {
        Content { is_log_replica: kind == MemberKind::Log, ..Content::default() }
    }

    /// The content as a checkpoint has recorded it.
    pub(super) fn of(checkpoint: ManifestRow) -> Content {
        let mut memtable = Memtable::default();
        memtable.set_has_tree();
        let kind = checkpoint.kind;
        Content { memtable, tree: checkpoint.root, checkpoint: Some(checkpoint), ..Content::new(kind) }
    }

    pub(crate) fn is_log_replica(&self) -> bool {
        self.is_log_replica
    }

    pub(super) fn kind(&self) -> MemberKind {
        if self.is_log_replica { MemberKind::Log } else { MemberKind::Storage }
    }

    pub(crate) fn memtable(&self) -> &Memtable {
        &self.memtable
    }

    /// The tree; `None` while empty.
    pub(crate) fn tree(&self) -> Option<RootReference> {
        self.tree
    }

    /// Increases when all data is replaced, invalidating any flush started earlier.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Memtable bytes once all pending entries are applied.
    pub(crate) fn bytes(&self) -> u64 {
        self.memtable.bytes().saturating_add_signed(self.pending.growth())
    }

    /// Memory of a log replica's retained entries.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        if self.is_log_replica { self.bytes() } else { 0 }
    }

    /// Item count and size; an estimate while the memtable may shadow tree items.
    pub(crate) fn counts(&self) -> Counts {
        self.memtable.counts_over(self.tree_counts())
    }

    /// Whether it certainly has no items. Deleted ones may count until they are flushed and folded.
    pub(crate) fn is_empty(&self) -> bool {
        self.tree_counts().items == 0 && self.memtable.adds_no_items()
    }

    /// Item count and size of the tree alone.
    pub(crate) fn tree_counts(&self) -> Counts {
        self.tree.map_or(Counts::default(), |root| root.counts())
    }

    /// Maximum number of bytes that `operations` add; 0 if they only remove or shrink.
    pub(crate) fn growth(&self, operations: &[Operation]) -> u64 {
        let each = |operation: &Operation| match operation {
            Operation::Put { key, image } => {
                let before = self.pending.cost(key).unwrap_or_else(|| self.memtable.replaceable_bytes(key));
                entry_bytes(key, Some(image)).saturating_sub(before)
            }
            Operation::Delete { .. } => 0,
        };
        operations.iter().map(each).sum()
    }

    /// The newest in-memory image of a key, applied or not. `None` means that the tree must be consulted.
    pub(crate) fn newest(&self, key: &[u8]) -> Option<LatestImage> {
        let in_memtable = || Some(LatestImage { image: self.memtable.get(key)?.clone(), pending: None });
        self.pending.newest(key).or_else(in_memtable)
    }

    /// Charges the memory of a pending or retained entry.
    pub(super) fn charge(&mut self, entry: &Entry) {
        if self.is_log_replica {
            self.pending.hold(entry.operations.iter().map(waiting_bytes).sum());
        } else {
            self.pending.charge(entry, &self.memtable);
        }
    }

    /// Forgets the pending changes, until their entries are charged again.
    pub(super) fn clear_pending(&mut self) {
        self.pending = Pending::default();
    }

    /// Applies an operation that was pending.
    pub(crate) fn apply(&mut self, operation: Operation) {
        if self.is_log_replica {
            self.pending.release(waiting_bytes(&operation));
            return;
        }
        let key = Rc::clone(parts(&operation).0);
        match operation {
            Operation::Put { key, image } => self.memtable.change(key, Some(image)),
            Operation::Delete { key } => self.memtable.change(key, None),
        }
        self.pending.settle(key, &self.memtable);
    }

    /// Splits at `key` into two children that share memtable and tree. Nothing may be pending.
    pub(super) fn split(self, key: &[u8]) -> [Content; 2] {
        assert!(!self.is_log_replica, "only content is split");
        let tree = self.tree;
        self.memtable.split(key).map(|memtable| Content { memtable, tree, ..Content::default() })
    }

    /// Replaces the content.
    pub(crate) fn replace(&mut self, tree: Option<RootReference>) {
        self.memtable = Memtable::default();
        self.tree = tree;
        if tree.is_some() {
            self.memtable.set_has_tree();
        }
        self.epoch += 1;
        self.pending_point = None;
        self.last_point = None;
        self.damage = None;
        self.retry_at_ns = 0;
    }

    /// Shares all of a memtable that is about to be discarded, so that it can be freed gradually.
    pub(crate) fn retire_memtable(&mut self) -> Pinned {
        self.memtable.retire()
    }

    /// Takes a snapshot of the memtable, applied up to `slot`.
    pub(crate) fn pin(&mut self, slot: Slot) -> Result<Pinned, TooManyFrozen> {
        self.memtable.pin(slot)
    }

    /// The manifest row from the last flush.
    pub(crate) fn checkpoint(&self) -> Option<&ManifestRow> {
        self.checkpoint.as_ref()
    }

    /// Increases whenever the manifest row is replaced.
    pub(crate) fn checkpoint_version(&self) -> u64 {
        self.checkpoint_version
    }

    /// Call it within `Partitions::counted`, which records the change for the next manifest.
    pub(crate) fn set_checkpoint(&mut self, checkpoint: ManifestRow) {
        self.checkpoint_version += 1;
        self.checkpoint = Some(checkpoint);
    }

    /// Marks the manifest row as corrupt, if `row` is still current.
    pub(crate) fn mark_damaged(&mut self, row: &ManifestRow) -> bool {
        let checkpoint = self.checkpoint.as_mut().filter(|checkpoint| *checkpoint == row);
        checkpoint.map(ManifestRow::mark_damaged).is_some()
    }

    /// Whether a flush is running or blocked.
    pub(crate) fn is_flushing(&self) -> bool {
        self.is_flushing
    }

    pub(crate) fn begin_flush(&mut self) {
        self.is_flushing = true;
    }

    pub(crate) fn end_flush(&mut self) {
        self.is_flushing = false;
    }

    /// Installs a flush's tree, which includes the frozen state.
    pub(crate) fn flushed(
        &mut self,
        frozen: &Pinned,
        checkpoint: ManifestRow,
        point: Option<ConsistencyPoint>,
    ) {
        assert!(self.is_flushing, "only the flush in progress installs a tree");
        self.take_tree(frozen, checkpoint.root);
        self.last_point = point.or(self.last_point);
        self.set_checkpoint(checkpoint);
    }

    /// Installs a tree with the same items as that of the manifest row. Call it within `Partitions::counted`.
    pub(crate) fn rewritten(&mut self, tree: Option<RootReference>) {
        assert!(self.is_flushing, "a rewrite blocks flushes, which would replace the same tree");
        let row = self.checkpoint.take().expect("only the tree of a manifest row is rewritten");
        self.set_checkpoint(ManifestRow { root: tree, ..row });
        self.tree = tree;
    }

    /// Installs a tree that includes the frozen state.
    pub(crate) fn take_tree(&mut self, frozen: &Pinned, tree: Option<RootReference>) {
        self.memtable.flushed(frozen);
        self.tree = tree;
    }

    /// Records that memtable and tree are no longer shared.
    pub(super) fn unshare(&mut self) {
        self.memtable.unshare();
    }

    /// Defers flushes until `until_ns`, after an unreadable page.
    pub(crate) fn back_off(&mut self, until_ns: u64) {
        self.retry_at_ns = until_ns;
    }

    pub(crate) fn is_backed_off(&self, now_ns: u64) -> bool {
        now_ns < self.retry_at_ns
    }

    /// Whether a consistency point is pending.
    pub(crate) fn has_pending_point(&self) -> bool {
        self.pending_point.is_some()
    }

    pub(crate) fn set_pending_point(&mut self, pending_point: Frozen) {
        assert!(pending_point.is_consistency_point);
        assert!(self.pending_point.is_none(), "the earlier consistency point is flushed first");
        self.pending_point = Some(pending_point);
    }

    /// Takes the pending consistency point's state, minus what has been flushed since.
    pub(crate) fn take_pending_point(&mut self) -> Option<Frozen> {
        let mut pending_point = self.pending_point.take()?;
        pending_point.memtable = self.memtable.unflushed(pending_point.memtable);
        Some(pending_point)
    }

    /// The last flushed consistency point.
    pub(crate) fn last_point(&self) -> Option<ConsistencyPoint> {
        self.last_point
    }

    pub(crate) fn damage(&self) -> Option<&Damage> {
        self.damage.as_ref()
    }

    /// Records corruption; returns whether it is new. It replaces a read error, which could be cleared.
    pub(crate) fn record_damage(&mut self, damage: Damage) -> bool {
        let is_new = self.damage.is_none();
        if self.damage.as_ref().is_none_or(|earlier| earlier.read_error().is_some()) {
            self.damage = Some(damage);
        }
        is_new
    }

    /// Clears the damage and resumes flushes if it is only a read error, and returns whether it was.
    pub(crate) fn clear_read_error(&mut self) -> bool {
        let is_cleared = self.damage.take_if(|damage| damage.read_error().is_some()).is_some();
        if is_cleared {
            self.retry_at_ns = 0;
        }
        is_cleared
    }

    pub(super) fn shrink(&mut self) {
        self.pending.shrink();
    }
}

/// The key of an operation, and the image that the key has after it.
pub(super) fn parts(operation: &Operation) -> (&Rc<[u8]>, Option<&Rc<[u8]>>) {
    match operation {
        Operation::Put { key, image } => (key, Some(image)),
        Operation::Delete { key } => (key, None),
    }
}

/// Memory of an operation retained by a log replica.
fn waiting_bytes(operation: &Operation) -> u64 {
    cost(operation) + RECENT_ENTRY_OVERHEAD_BYTES
}

/// Upper bound on an operation's memtable memory.
pub(crate) fn cost(operation: &Operation) -> u64 {
    let (key, image) = parts(operation);
    entry_bytes(key, image.map(|image| &image[..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::PageError;
    use crate::tree::{TreeError, verify::Fault};
    use evenkeel_host::{BLOCK_BYTES, DiskError, FileId};

    #[test]
    fn flushes_resume_when_failed_reads_succeed_and_not_when_another_fails() {
        let error = DiskError::of_read(FileId::Pages, 0, BLOCK_BYTES, &std::io::ErrorKind::Other.into());
        let unreadable = Damage::Page(Fault::Unreadable(TreeError::Page(PageError::Disk(error))));
        let mut content = Content::default();
        assert!(content.record_damage(unreadable.clone()));
        content.back_off(10);
        assert!(!content.record_damage(unreadable));
        assert!(content.is_backed_off(9));
        assert!(content.clear_read_error());
        assert!(!content.is_backed_off(9));
    }
}
