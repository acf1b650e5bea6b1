//! The replicated feature state: table features, transaction state and replication to other regions.
//!
//! As with settings, all replicas derive it from the same entries. The last entry metadata of each kind wins.
//!
//! ```text
//! table          length u32, then the table row without tags, as a stored item
//! transactions   prepared items after this entry u32; flags u8: 1 if there may be transaction tokens, 2 if bytes are
//!                reserved (from WAL version 9); with flag 2, the reserved bytes u64;
//!                decision time u64 if the entry commits prepared items, or 0
//! state          omitted if empty; else version u8, transactions without the last field, table as above but with
//!                length + 1, or 0; in version 2, then the replication state (`format/global.rs`)
//! ```

use crate::error::InvalidRow;
use crate::format::bytes::{Reader, Writer};
use crate::format::entry_metadata::EntryMetadata;
use crate::global::state::GlobalState;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::catalogue::streams::remnant_of;
use evenkeel_model::{ItemView, Timestamp};
use std::rc::Rc;

const VERSION: u8 = 1;
const VERSION_GLOBAL: u8 = 2;

const HAS_TOKENS: u8 = 1;
const HAS_RESERVATION: u8 = 2;

/// The feature state as of the last applied entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FeatureState {
    /// The table row, if the table has features.
    pub table: Option<Rc<StoredTable>>,
    pub txn_state: TransactionState,
    /// The replication state, if the table is or was global.
    pub global: Option<Rc<GlobalState>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransactionState {
    /// The number of prepared items.
    pub prepared: u32,
    /// Whether there may be transaction tokens.
    pub has_tokens: bool,
    /// The disk space that the commits of the prepared items will take. Releases up to 0.4.0 may leave it 0.
    pub reserved_bytes: u64,
    /// The decision time, if the entry commits prepared items. A point-in-time restore uses it instead of the entry's
    /// time, so that it includes all of a transaction or none. Stored only in entry metadata.
    pub decided: Timestamp,
}

/// A table's row, as its partitions know it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredTable {
    pub row: TableRow,
    /// The row as it is stored.
    pub stored: Vec<u8>,
    /// Whether it is the row of a deleted table's remnant.
    pub is_deleted: bool,
}

impl StoredTable {
    pub fn parse(stored: &[u8]) -> Result<StoredTable, InvalidRow> {
        let row = TableRow::from_attributes(&ItemView::check(stored)?.to_attributes())?;
        Ok(StoredTable { is_deleted: remnant_of(&row.name).is_some(), row, stored: stored.to_vec() })
    }
}

impl TransactionState {
    pub fn write(self, to: &mut Writer) {
        to.u32(self.prepared);
        let flags = if self.has_tokens { HAS_TOKENS } else { 0 };
        if self.reserved_bytes == 0 {
            to.u8(flags);
        } else {
            to.u8(flags | HAS_RESERVATION);
            to.u64(self.reserved_bytes);
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<TransactionState> {
        let prepared = from.u32()?;
        let flags = from.u8().filter(|flags| flags & !(HAS_TOKENS | HAS_RESERVATION) == 0)?;
        let reserved_bytes = if flags & HAS_RESERVATION == 0 { 0 } else { from.u64()? };
        let has_tokens = flags & HAS_TOKENS != 0;
        Some(TransactionState { prepared, has_tokens, reserved_bytes, decided: Timestamp(0) })
    }

    fn is_any(self) -> bool {
        self != TransactionState::default()
    }
}

impl FeatureState {
    pub fn is_none(&self) -> bool {
        *self == FeatureState::default()
    }

    pub fn needs_workers(&self) -> bool {
        let has_features = |table: &StoredTable| table.row.features.role != Role::Index;
        self.txn_state.is_any() || self.table.as_deref().is_some_and(has_features)
    }

    /// The initial state of a child partition. Nothing is prepared at a split.
    pub fn for_child(&self) -> FeatureState {
        FeatureState {
            table: self.table.clone(),
            global: self.global.clone(),
            txn_state: TransactionState { prepared: 0, reserved_bytes: 0, ..self.txn_state },
        }
    }

    /// Applies an entry's metadata. Returns whether the leader has new background work.
    pub fn pass(&mut self, metadata: &EntryMetadata<'_>) -> bool {
        let needed_it = self.needs_workers();
        match metadata {
            EntryMetadata::Table(table) => {
                let is_newer = |known: &Rc<StoredTable>| known.row.version < table.row.version;
                if self.table.as_ref().is_none_or(is_newer) {
                    self.table = Some(table.clone());
                    self.global.take_if(|_| table.is_deleted);
                }
            }
            EntryMetadata::TxnState(txn_state) => {
                self.txn_state = TransactionState { decided: Timestamp(0), ..*txn_state }
            }
            EntryMetadata::Global(state) => self.global = Some(state.clone()),
            _ => return false,
        }
        !needed_it && self.needs_workers()
    }

    /// Appends it after the settings in an encoded state. Older releases stop reading before it.
    pub fn write(&self, to: &mut Writer) {
        to.u8(if self.global.is_some() { VERSION_GLOBAL } else { VERSION });
        self.txn_state.write(to);
        to.optional(self.table.as_ref().map(|table| &table.stored[..]));
        if let Some(global) = &self.global {
            global.write(to);
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<FeatureState> {
        match from.u8() {
            None => Some(FeatureState::default()),
            Some(version @ (VERSION | VERSION_GLOBAL)) => {
                let txn_state = TransactionState::read(from)?;
                let table = match from.optional()? {
                    Some(stored) => Some(Rc::new(StoredTable::parse(stored).ok()?)),
                    None => None,
                };
                let global = if version == VERSION { None } else { Some(Rc::new(GlobalState::read(from)?)) };
                Some(FeatureState { table, txn_state, global })
            }
            Some(_) => None,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use evenkeel_model::catalogue::features::{Expiry, TableFeatures};
    use evenkeel_model::{KeyAttribute, KeySchema, KeyType, TableId, encode_item};

    /// The row of a table whose items expire.
    pub fn table(version: u64) -> Rc<StoredTable> {
        let partition = KeyAttribute { name: "id".into(), key_type: KeyType::S };
        let features = TableFeatures {
            version,
            expiry: Some(Expiry { attribute: "until".into() }),
            ..TableFeatures::default()
        };
        let row = TableRow {
            version,
            features,
            ..TableRow::new(TableId(3), "sessions", KeySchema { partition, sort: None })
        };
        Rc::new(StoredTable { stored: encode_item(&row.to_attributes()), row, is_deleted: false })
    }

    #[test]
    fn the_newest_row_and_last_transaction_state_win() {
        let mut features = FeatureState::default();
        assert!(features.is_none() && !features.needs_workers());
        assert!(features.pass(&EntryMetadata::Table(table(5))), "there is something to see to");
        assert!(
            !features.pass(&EntryMetadata::Table(table(4)))
                && !features.pass(&EntryMetadata::ConsistencyPoint)
        );
        assert_eq!(features.table, Some(table(5)));
        let txn_state = TransactionState { prepared: 2, has_tokens: true, ..TransactionState::default() };
        let metadata = EntryMetadata::TxnState(TransactionState { decided: Timestamp(9), ..txn_state });
        features.pass(&metadata);
        assert_eq!(features.txn_state, txn_state, "when something was decided is said of one entry");
        assert_eq!(crate::decided_in(true, &metadata.entry().metadata), Some(Timestamp(9)));
        let reserving = TransactionState { reserved_bytes: 70, decided: Timestamp(9), ..txn_state };
        let entry = EntryMetadata::TxnState(reserving).entry();
        assert_eq!(crate::decided_in(true, &entry.metadata), Some(Timestamp(9)));
        assert_eq!(crate::decided_in(true, &EntryMetadata::ConsistencyPoint.entry().metadata), None);
        assert_eq!(features.for_child().txn_state, TransactionState { prepared: 0, ..txn_state });
        features.pass(&EntryMetadata::TxnState(TransactionState::default()));
        assert_eq!(
            features,
            FeatureState { global: None, table: Some(table(5)), txn_state: TransactionState::default() }
        );
    }

    #[test]
    fn feature_state_round_trips_and_rejects_truncation() {
        let txn_state = TransactionState { prepared: 7, ..TransactionState::default() };
        let reserving = TransactionState { reserved_bytes: 70, ..txn_state };
        for features in [
            FeatureState::default(),
            FeatureState { global: None, table: None, txn_state },
            FeatureState { global: None, table: None, txn_state: reserving },
            FeatureState { global: None, table: Some(table(5)), txn_state },
            FeatureState { global: None, table: Some(table(5)), txn_state: TransactionState::default() },
        ] {
            let mut to = Writer::default();
            features.write(&mut to);
            assert_eq!(FeatureState::read(&mut Reader::new(&to.bytes)), Some(features));
            for end in 1..to.bytes.len() {
                assert_eq!(FeatureState::read(&mut Reader::new(&to.bytes[..end])), None);
            }
        }
        assert_eq!(FeatureState::read(&mut Reader::new(&[])), Some(FeatureState::default()));
    }
}
