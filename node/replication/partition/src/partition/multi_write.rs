//! Writes several items and system rows in one entry. The caller holds their latches and has checked their locks.

use super::encoding::EncodedItem;
use super::write::{Proposal, stamped};
use super::{Image, Partition};
use crate::changelog::derived_rows::{DerivedRows, Source, system_put};
use crate::error::WriteError;
use crate::format::entry_metadata::EntryMetadata;
use crate::format::features::TransactionState;
use crate::global::versions::Versioning;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::{Cause, Head};
use evenkeel_model::compact::Format;
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{ItemError, Slot, StoredHeader, Timestamp};
use evenkeel_storage::{self as storage, Entry, Operation, Operations};
use std::rc::Rc;

/// The replacement of one item.
pub(crate) struct Write {
    pub key: Rc<[u8]>,
    /// The newest image before.
    pub before: Option<Image>,
    /// A valid and measured item in either format; `None` for a delete.
    pub item: Option<Vec<u8>>,
    pub cause: Cause,
    /// Required in a global table.
    pub versioning: Option<Versioning>,
}

impl Write {
    /// The item to store.
    fn encoded(&self, format: Format) -> Result<Option<EncodedItem<'_>>, ItemError> {
        let Some(item) = &self.item else { return Ok(None) };
        Ok(Some((format.convert(item), StoredHeader::read(item)?)))
    }

    /// Appends the [encoded](Self::encoded) item, or its delete.
    fn add_to(
        &self,
        item: Option<EncodedItem<'_>>,
        system: &SystemRange,
        slot: Slot,
        timestamp: Timestamp,
        to: &mut Operations,
    ) {
        let key = self.key.clone();
        match (item, self.versioning) {
            (Some((item, header)), versioning) => {
                let mut image = stamped(&item, header, slot, timestamp);
                if let Some(versioning) = versioning {
                    versioning.stamp(&mut image, timestamp);
                }
                to.push(Operation::Put { key, image });
            }
            (None, None) => to.push(Operation::Delete { key }),
            (None, Some(versioning)) => {
                // Deleting an absent key would lower the item count until the next flush.
                if self.before.is_some() {
                    to.push(Operation::Delete { key });
                }
                versioning.add_tombstone(&self.key, system, slot, timestamp, to);
            }
        }
    }
}

/// Additional rows and metadata of the same entry.
#[derive(Default)]
pub(crate) struct ExtraRows {
    /// Keys with their images, to be stamped. The head of the feed may be among them if its latch is held.
    pub put: Vec<(Vec<u8>, Vec<u8>)>,
    /// Keys of rows to delete.
    pub delete: Vec<Vec<u8>>,
    /// Images of changes, which get the next feed positions.
    pub changes: Vec<Vec<u8>>,
    /// The transaction state after the entry, if it changes.
    pub txn_state: Option<TransactionState>,
    /// Who has admitted the entry before.
    pub source: storage::Source,
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Proposes the writes with their derived rows, like [`Partition::write`]. The items were validated earlier, and
    /// are omitted from any index for which they are invalid.
    ///
    /// # Errors
    /// See [`WriteError`]; nothing was done.
    pub(crate) fn propose_many(
        &self,
        writes: &[Write],
        extra: ExtraRows,
        tenure: u64,
    ) -> Result<Proposal, WriteError> {
        self.check_open()?;
        self.check_tenure(tenure)?;
        if self.features.is_deleted()
            && (!writes.is_empty() || extra.txn_state.is_some_and(|state| state.prepared > 0))
        {
            return Err(WriteError::NotOwned(self.row.id));
        }
        let ExtraRows { put, delete, changes, txn_state, source } = extra;
        let items = writes.iter().map(|write| write.encoded(self.item_format()));
        let items = items.collect::<Result<Vec<_>, ItemError>>()?;
        let mut more = DerivedRows::default();
        if let Some(plan) = self.features.newest() {
            for (Write { key, before, cause, versioning, .. }, item) in writes.iter().zip(&items) {
                self.global().check_versioning(*versioning)?;
                let item = item.as_ref().map(|(item, _)| &item[..]);
                let is_local = versioning.is_none_or(|versioning| versioning.is_local);
                let source = if is_local { Source::Validated(*cause) } else { Source::Remote };
                let rows = self.changelog().derive(&plan, key, before.as_ref(), item, source)?;
                more.join(rows.versioned(*versioning));
            }
        }
        more.add_changes(changes);
        let change_bytes = more.change_bytes();
        let head_key = self.system.key(SystemRow::Head, &[]);
        let head = put.iter().find(|(key, _)| *key == head_key);
        let head = head.map(|(_, image)| Head::decode(image).expect("it was made here"));
        let proposed = self.propose_next_as(source, &mut self.group.borrow_mut(), |slot, timestamp| {
            let mut operations = Operations::with_capacity(writes.len());
            for (write, item) in writes.iter().zip(items) {
                write.add_to(item, &self.system, slot, timestamp, &mut operations);
            }
            more.add_to(&self.system, slot, timestamp, &mut operations);
            operations.extend(put.into_iter().map(|(key, image)| system_put(key, &image, slot, timestamp)));
            operations.extend(delete.into_iter().map(|key| Operation::Delete { key: Rc::from(key) }));
            let metadata =
                txn_state.map_or_else(Entry::default, |txn_state| EntryMetadata::TxnState(txn_state).entry());
            Entry { slot, timestamp, operations, ..metadata }
        });
        let slot = proposed.map_err(|refused| self.write_error(refused))?;
        if change_bytes > 0 {
            self.features.record_changes(slot, change_bytes, self.hub.runtime.now_ns());
        }
        for write in
            writes.iter().filter(|write| write.versioning.is_some_and(|versioning| versioning.is_local))
        {
            self.global().record_outgoing(slot, &write.key, write.item.as_deref());
        }
        if head.is_some() {
            self.features.set_head(head);
        }
        if writes.iter().any(|write| write.item.is_none()) {
            self.locks.record_delete(slot);
        }
        Ok(Proposal { slot, tenure })
    }
}
