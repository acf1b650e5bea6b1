//! Rows derived from an item write, in the same entry: local index rows, a change for global indexes and the stream,
//! and the TTL row.

use super::ChangeLog;
use super::features::FeaturePlan;
use crate::error::WriteError;
use crate::global::versions::Versioning;
use crate::mutants;
use crate::partition::entry_size::check_item_key;
use crate::partition::write::stamped;
use crate::partition::{Change as ItemChange, Image};
use crate::ttl::{TTL_AGE_MS_MAX, expiry_ms, ttl_key};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::{LocalIndex, StreamView};
use evenkeel_model::changes::{Cause, Change, FeedPosition};
use evenkeel_model::compact::Item;
use evenkeel_model::global::mark_outgoing;
use evenkeel_model::index::{IndexFault, Projection, local_key, projected};
use evenkeel_model::item::{set_aside, stored_item_bytes, system_row_image};
use evenkeel_model::limits::{COLLECTION_BYTES_MAX, ITEM_BYTES_MAX, SORT_KEY_BYTES_MAX};
use evenkeel_model::system_rows::{SystemRange, SystemRow, is_item};
use evenkeel_model::vector::WriteFault;
use evenkeel_model::{ItemError, KeyValue, Slot, StoredHeader, TableId, Timestamp};
use evenkeel_storage::{Operation, Operations};
use std::rc::Rc;

/// The rows derived from a write. Does not allocate while empty.
#[derive(Default)]
pub(crate) struct DerivedRows {
    /// Keys with their images, or `None` for deletes.
    rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Images of changes, which get the next feed positions, and the versioning of those that other regions get.
    changes: Vec<(Vec<u8>, Option<Versioning>)>,
    /// The data size of an item's local index rows.
    indexed_bytes: u64,
}

/// Where a write comes from, which decides what may reject it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// A client request, which must be valid for all indexes.
    Request,
    /// A local write that was validated earlier, possibly under other features.
    Validated(Cause),
    /// Another region.
    Remote,
}

/// An item's index projection, in the compact format and not stamped.
fn held(item: &Item<'_>, projection: &Projection) -> Vec<u8> {
    item.project(projected(projection, std::iter::empty()).as_ref())
}

/// Adds a placeholder for each vector of `item` to its index keys, so that vector indexes find the row to delete.
fn with_placeholders(plan: &FeaturePlan, item: &Item<'_>, keys: Vec<u8>) -> Vec<u8> {
    let present = plan.vectors.iter().filter(|index| item.get(&index.attribute).is_some());
    present.fold(keys, |keys, index| index.with_placeholder(&Item::read(&keys).expect("it was made here")))
}

/// Builds the put of a system row.
pub(crate) fn system_put(key: Vec<u8>, image: &[u8], slot: Slot, timestamp: Timestamp) -> Operation {
    let header = StoredHeader::read(image).expect("it was made here");
    Operation::Put { key: Rc::from(key), image: stamped(image, header, slot, timestamp) }
}

/// An item's sort key value in a local index; `None` if it is not indexed.
fn sort_value(index: &LocalIndex, item: &Item<'_>) -> Result<Option<KeyValue>, IndexFault> {
    let value = index.sort.indexed_value(&index.name, item)?;
    if value.as_ref().is_some_and(|value| value.size_bytes() > SORT_KEY_BYTES_MAX) {
        return Err(IndexFault::Long { index: index.name.clone(), is_sort: true });
    }
    Ok(value)
}

/// The key of the row that an item with this key has in a local index, if it has one.
pub(crate) fn row_key(index: &LocalIndex, item: &Item<'_>, key: &[u8]) -> Option<Vec<u8>> {
    local_key(index.id, &sort_value(index, item).ok()??, key)
}

/// Why an item is invalid for an index, with type errors first. A pre-existing violation is ignored, because the index
/// may be newer than the item.
fn fault(plan: &FeaturePlan, old: Option<&Item<'_>>, new: &Item<'_>) -> Option<WriteFault> {
    let features = &plan.table.features;
    let local = features.local.iter().filter_map(|index| {
        let fault = |item: &Item<'_>| sort_value(index, item).err();
        new_fault(old, new, fault)
    });
    let global = plan.secondary.iter().filter_map(|index| {
        let fault = |item: &Item<'_>| index.key()?.indexed_values(&index.name, item).err();
        new_fault(old, new, fault)
    });
    let vectors = plan.vectors.iter().filter_map(|index| index.check_changes(old, new).err());
    let mut first = None;
    for fault in local.chain(global).map(WriteFault::Key).chain(vectors) {
        if fault.precedes_condition() {
            return Some(fault);
        }
        first.get_or_insert(fault);
    }
    first
}

fn new_fault(
    old: Option<&Item<'_>>,
    new: &Item<'_>,
    fault: impl Fn(&Item<'_>) -> Option<IndexFault>,
) -> Option<IndexFault> {
    let found = fault(new)?;
    let before = old.and_then(fault);
    (before.as_ref() != Some(&found)).then_some(found)
}

/// The complete images that readers other than global indexes need.
#[derive(Clone, Copy)]
struct NeededImages {
    old: bool,
    new: bool,
}

/// The change image for global indexes and the stream, if the write affects them. An item of which no reader needs
/// anything has an empty image.
fn change_of(
    plan: &FeaturePlan,
    key: &[u8],
    [old, new]: [Option<&Item<'_>>; 2],
    cause: Cause,
    needed: NeededImages,
) -> Option<Vec<u8>> {
    let stream = plan.stream();
    let is_indexed = [old, new].iter().flatten().any(|item| plan.is_indexed(item));
    if (stream == 0 && !is_indexed) || old.map(Item::body) == new.map(Item::body) {
        return None;
    }
    let indexed = |item: Option<&Item<'_>>| item.map(|item| held(item, &plan.global));
    let changes_index = is_indexed && (plan.global == Projection::All || indexed(old) != indexed(new));
    if stream == 0 && !changes_index {
        return None;
    }
    // Given one image, an index needs the other to see that its row is unchanged.
    let index_compares = is_indexed && !changes_index && (needed.old || needed.new);
    let all = Projection::All;
    let needs_old = needed.old || index_compares;
    let before = old.map(|item| match (needs_old, changes_index) {
        (true, _) => held(item, &all),
        (false, true) => with_placeholders(plan, item, held(item, &plan.global_keys)),
        (false, false) => Vec::new(),
    });
    let of_new =
        if needed.new { Some(&all) } else { (changes_index || index_compares).then_some(&plan.global) };
    let after = new.map(|item| of_new.map_or_else(Vec::new, |kept| held(item, kept)));
    let change = Change {
        cause,
        stream,
        index: TableId::default(),
        key,
        old: before.as_deref(),
        old_is_whole: needs_old,
        new: after.as_deref(),
        new_is_whole: of_new == Some(&all),
    };
    Some(change.encode())
}

impl DerivedRows {
    /// Marks the change of a local write to a global table for other regions.
    pub(crate) fn versioned(mut self, versioning: Option<Versioning>) -> DerivedRows {
        for (_, outgoing) in &mut self.changes {
            *outgoing = versioning.filter(|versioning| versioning.is_local);
        }
        self
    }

    /// Appends the rows to an entry's operations, after its items.
    pub(crate) fn add_to(self, system: &SystemRange, slot: Slot, timestamp: Timestamp, to: &mut Operations) {
        to.extend(self.rows.into_iter().map(|(key, image)| match image {
            Some(image) => system_put(key, &image, slot, timestamp),
            None => Operation::Delete { key: Rc::from(key) },
        }));
        to.extend((0..).zip(self.changes).map(|(ordinal, (image, outgoing))| {
            let key = system.key(SystemRow::Change, &FeedPosition { slot, ordinal }.to_bytes());
            let mut row = system_put(key, &image, slot, timestamp);
            if let (Some(versioning), Operation::Put { image, .. }) = (outgoing, &mut row) {
                mark_outgoing(Rc::get_mut(image).expect("made above"), versioning.at(timestamp));
            }
            row
        }));
    }

    /// Merges in other derived rows of the same entry.
    pub(crate) fn join(&mut self, other: DerivedRows) {
        self.rows.extend(other.rows);
        self.changes.extend(other.changes);
    }

    /// Adds prebuilt change images.
    pub(crate) fn add_changes(&mut self, images: Vec<Vec<u8>>) {
        self.changes.extend(images.into_iter().map(|image| (image, None)));
    }

    /// How much the feed grows.
    pub(crate) fn change_bytes(&self) -> u64 {
        self.changes.iter().map(|(image, _)| image.len() as u64).sum()
    }

    fn add_local(&mut self, plan: &FeaturePlan, key: &[u8], old: Option<&Item<'_>>, new: Option<&Item<'_>>) {
        for (index, projection) in plan.table.features.local.iter().zip(&plan.local) {
            let row = |item: &Item<'_>| {
                let row = row_key(index, item, key)?;
                let mut image = held(item, projection);
                set_aside(&mut image);
                Some((row, image))
            };
            let before = old.and_then(row);
            let after = new.and_then(row);
            self.indexed_bytes += after.as_ref().map_or(0, |(_, image)| stored_item_bytes(image));
            if before == after {
                continue;
            }
            let stays = |gone: &[u8]| after.as_ref().is_some_and(|(row, _)| row == gone);
            let gone = before.map(|(row, _)| row).filter(|row| !stays(row));
            self.rows.extend(gone.map(|row| (row, None)));
            self.rows.extend(after.map(|(row, image)| (row, Some(image))));
        }
    }

    /// Moves an item's TTL row from its old expiry time to the new one.
    fn add_ttl_row(
        &mut self,
        system: &SystemRange,
        key: &[u8],
        old_ms: Option<u64>,
        new_ms: Option<u64>,
        now_ms: u64,
    ) {
        if old_ms == new_ms {
            return;
        }
        let row = |ms: u64| ttl_key(system, ms, key);
        self.rows.extend(old_ms.map(|ms| (row(ms), None)));
        let expires = new_ms.filter(|ms| ms.saturating_add(TTL_AGE_MS_MAX) >= now_ms);
        self.rows.extend(expires.map(|ms| (row(ms), Some(system_row_image(&[])))));
    }
}

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    /// Derives the rows for replacing an item with one that is valid and measured.
    ///
    /// # Errors
    /// A client's item is invalid for an index. For other causes the item is just omitted from that index.
    pub(crate) fn derive_rows(
        self,
        plan: &FeaturePlan,
        key: &[u8],
        old: Option<&Image>,
        new: Option<&[u8]>,
        cause: Cause,
    ) -> Result<DerivedRows, WriteError> {
        let source = if cause == Cause::Request { Source::Request } else { Source::Validated(cause) };
        self.derive(plan, key, old, new, source)
    }

    /// The same. An item validated earlier, possibly under other features, is omitted from indexes for which it is
    /// invalid.
    pub(crate) fn derive(
        self,
        plan: &FeaturePlan,
        key: &[u8],
        old: Option<&Image>,
        new: Option<&[u8]>,
        source: Source,
    ) -> Result<DerivedRows, WriteError> {
        let mut found = DerivedRows::default();
        if !plan.has_derived_rows() {
            return Ok(found);
        }
        let features = &plan.table.features;
        let stored = new;
        let old = old.map(|old| Item::read(old)).transpose()?;
        let new = new.map(Item::read).transpose()?;
        let old = old.as_ref();
        let new = new.as_ref();
        found.add_local(plan, key, old, new);
        let is_checked = source != Source::Request;
        if !is_checked && let Some(new) = new {
            if let Some(fault) = fault(plan, old, new) {
                return Err(fault.into());
            }
            if u64::from(new.header().item_bytes) + found.indexed_bytes > ITEM_BYTES_MAX as u64 {
                return Err(WriteFault::Key(IndexFault::Large).into());
            }
        }
        if let (Source::Request | Source::Remote, Some(new)) = (source, new) {
            self.check_index_space(plan, old, new)?;
        }
        let cause = if let Source::Validated(cause) = source { cause } else { Cause::Request };
        let mut change = change_of(plan, key, [old, new], cause, self.needed_images(plan));
        if source != Source::Remote
            && change.is_none()
            && self.partition.global().has_peers()
            && !self.mutant_enabled(mutants::NOOP_WRITE_NOT_REPLICATED)
        {
            // Only the version changes. As a refill of no index, it reaches only other regions.
            let refill = Change {
                cause: Cause::Refill,
                stream: 0,
                index: TableId::default(),
                key,
                old: None,
                old_is_whole: false,
                new: stored,
                new_is_whole: true,
            };
            change = Some(refill.encode());
        }
        if self.mutant_enabled(mutants::CHANGE_LEFT_OUT) {
            change = None;
        }
        let change = change.map(|image| (image, None));
        if self.mutant_enabled(mutants::CHANGE_DOUBLED) {
            found.changes.extend(change.clone());
        }
        found.changes.extend(change);
        if let Some(expiry) = &features.expiry {
            let due = |item: &Item<'_>| expiry_ms(item, &expiry.attribute);
            let now_ms = self.hub().runtime.wall_ns() / 1_000_000;
            found.add_ttl_row(&self.partition.system, key, old.and_then(due), new.and_then(due), now_ms);
        }
        Ok(found)
    }

    fn needed_images(self, plan: &FeaturePlan) -> NeededImages {
        let (old, new) =
            match plan.table.features.stream.filter(|stream| stream.is_on).map(|stream| stream.view) {
                None | Some(StreamView::KeysOnly) => (false, false),
                Some(StreamView::NewImage) => (false, true),
                Some(StreamView::OldImage) => (true, false),
                Some(StreamView::NewAndOldImages) => (true, true),
            };
        NeededImages { old, new: new || self.partition.global().has_peers() }
    }

    /// Reports a wrongly typed index key even if the write's condition fails, as DynamoDB does. The result of an update
    /// is checked after the condition.
    ///
    /// # Errors
    /// [`WriteError::IndexKey`].
    pub(crate) fn check_types(self, change: ItemChange<'_>, old: Option<&Image>) -> Result<(), WriteError> {
        let plan = self.features.newest().filter(|plan| plan.has_indexes());
        let (Some(plan), ItemChange::Put(item)) = (plan, change) else { return Ok(()) };
        // Other errors are reported after the condition.
        let Ok(item) = Item::check(item) else { return Ok(()) };
        let old = old.map(|old| Item::read(old)).transpose()?;
        match fault(&plan, old.as_ref(), &item) {
            Some(fault) if fault.precedes_condition() => Err(fault.into()),
            _ => Ok(()),
        }
    }

    /// Whether the key's item collection is full.
    ///
    /// # Errors
    /// The key cannot be written now.
    pub(crate) async fn is_full_for(self, key: &[u8]) -> Result<bool, WriteError> {
        // Before any condition is evaluated on incomplete data.
        self.partition.global().check_serving()?;
        // Boxed, because few partitions are that large.
        Ok(self.check_write(key)?
            && Box::pin(self.partition.measure(key)).await.map_err(WriteError::from_read)?
                >= COLLECTION_BYTES_MAX)
    }

    /// Rejects a write if the partition belongs to an index, or an index lags too far. Returns whether the partition is
    /// large enough for an item collection to be full.
    ///
    /// # Errors
    /// [`WriteError::NotForClients`] and [`WriteError::Behind`].
    pub(crate) fn check_write(self, key: &[u8]) -> Result<bool, WriteError> {
        let Some(plan) = self.features.newest() else { return Ok(false) };
        if plan.is_index() {
            return Err(WriteError::NotForClients);
        }
        check_item_key(key)?;
        if !is_item(key) {
            return Err(ItemError::Malformed("the key is reserved for a system row".to_owned()).into());
        }
        let features = &plan.table.features;
        if let Some(lagging) = self.features.lagging(|| self.hub().runtime.now_ns()) {
            let index = features.global.iter().find(|index| index.table == lagging);
            return Err(WriteError::Behind(index.map_or_else(String::new, |index| index.name.clone())));
        }
        Ok(!features.local.is_empty() && self.engine().counts(self.id()).bytes >= COLLECTION_BYTES_MAX)
    }
}
