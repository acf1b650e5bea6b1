//! Messages that configure table features (indexes, stream, TTL) and propagate them to partitions.

use super::SettingsChange;
use super::{Billing, CreateTable, UpdateTable};
use evenkeel_model::catalogue::features::StreamView;
use evenkeel_model::{Generation, PartitionId};
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

/// [`CreateTable`](super::CreateTable) with table features.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CreateFullTable<'a> {
    pub table: CreateTable,
    pub settings: SettingsChange,
    /// Its features, encoded by `model::catalogue::TableFeatures::encode`. The control plane fills in versions, hidden tables
    /// and times.
    #[rkyv(with = InlineAsBox)]
    pub features: &'a [u8],
    /// Billing modes of its global indexes, by name. The default is the table's.
    pub billings: Vec<(String, Billing)>,
}

/// Creates a table, its resource policy and its SSESpecification in one catalogue entry.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CreateTableWithPolicy<'a> {
    pub table: CreateFullTable<'a>,
    /// The policy, encoded by `policy::StoredPolicy::encode`; empty for none.
    pub policy: Vec<u8>,
    /// The value of the table's [`SSE_ROW`](super::SSE_ROW).
    pub sse_key: Option<String>,
}

/// [`UpdateTable`](super::UpdateTable) with feature changes. Unset fields are unchanged.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct UpdateFullTable {
    /// The other changes.
    pub change: UpdateTable,
    pub settings: SettingsChange,
    /// A global index to create or delete.
    pub index: Option<IndexChange>,
    /// New billing modes of global indexes, by name.
    pub billings: Vec<(String, Billing)>,
    pub stream: Option<StreamChange>,
    pub expiry: Option<ExpiryChange>,
}

/// A change to a table's global indexes.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum IndexChange {
    /// Creates the index encoded by `model::catalogue::features::GlobalIndex::encode`.
    Create(Vec<u8>),
    /// Deletes the named index.
    Delete(String),
}

/// A change to a table's stream.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamChange {
    /// Enables a new stream.
    On(StreamView),
    /// Disables the stream.
    Off,
}

/// A change to a table's TTL.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum ExpiryChange {
    /// Enables TTL on this attribute.
    On(String),
    /// Disables TTL.
    Off,
}

/// Asks the control plane to create the transaction ledger, unless it exists.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct MakeLedger {}

/// Sends a table's features to a partition's leader. Returns [`Done`](super::Done) once the group has chosen them or
/// newer ones.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct RenewDuties<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The row of its table, without tags, as a stored item.
    #[rkyv(with = InlineAsBox)]
    pub row: &'a [u8],
}

/// Asks a core what time it is.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskClock {}

/// The response to [`AskClock`].
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct Clock {
    /// By its wall clock, in nanoseconds since the Unix epoch.
    pub wall_ns: u64,
}

impl<'a> From<&'a ArchivedRenewDuties<'_>> for RenewDuties<'a> {
    fn from(archived: &'a ArchivedRenewDuties<'_>) -> RenewDuties<'a> {
        RenewDuties {
            partition: (&archived.partition).into(),
            generation: (&archived.generation).into(),
            row: &archived.row,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};

    #[test]
    fn feature_updates_round_trip() {
        let order = RenewDuties { partition: PartitionId(7), generation: Generation(2), row: b"row" };
        let frame = frame::open(encode(&order, 1, 0)).unwrap();
        assert_eq!(RenewDuties::from(decode::<RenewDuties>(&frame).unwrap()), order);
    }

    #[test]
    fn a_change_of_a_table_names_only_what_is_changed() {
        let stream = Some(StreamChange::On(StreamView::NewImage));
        let index = Some(IndexChange::Delete("byCustomer".to_owned()));
        let change = UpdateFullTable { index, stream, ..UpdateFullTable::default() };
        let frame = frame::open(encode(&change, 1, 0)).unwrap();
        let read = decode::<UpdateFullTable>(&frame).unwrap();
        assert!(read.expiry.is_none() && read.billings.is_empty());
        assert!(
            matches!(read.index.as_ref(), Some(ArchivedIndexChange::Delete(name)) if name.as_str() == "byCustomer")
        );
        let Some(ArchivedStreamChange::On(view)) = read.stream.as_ref() else { panic!("it is switched on") };
        assert_eq!(StreamView::from(view), StreamView::NewImage);
    }
}
