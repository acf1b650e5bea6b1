//! The ledger of multi-partition transactions: a hidden table with one row per unfinished transaction.
//!
//! The row decides the transaction. Only three writes apply to it: a put if absent, and a change of `state` from
//! [`State::Pending`] to either outcome. It is deleted once all participants have finished, or after [`KEPT_SECONDS`].

use crate::catalogue::reader::RowError;
use crate::catalogue::{Reader, integer, integer_in, map, text};
use crate::key::{KeyAttribute, KeySchema, KeyType, KeyValue, encode_key};
use crate::value::{AttributeValue, Attributes};

/// The attribute that identifies a transaction: 16 bytes, big-endian.
pub const ID: &str = "id";
/// The attribute with the transaction's state.
pub const STATE: &str = "state";
/// The attribute with the commit time, in Unix nanoseconds. It is written with the committed state.
pub const DECIDED: &str = "decided";
/// The attribute by which rows expire, in seconds since the Unix epoch.
pub const GONE_AT: &str = "gone_at";
/// TTL of a row. Longer than a participant can be down before it is replaced.
pub const KEPT_SECONDS: u64 = 24 * 3600;

/// The state of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Undecided.
    Pending,
    /// All its writes take effect.
    Committed,
    /// None of its writes takes effect.
    Cancelled,
}

/// An unfinished transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerRow {
    /// Its random id.
    pub id: u128,
    /// Its state.
    pub state: State,
    /// The participants: a table and one key for each partition. They are unknown in a row that was opened in advance, until
    /// it is committed. That is stored as an empty list.
    pub groups: Option<Vec<(String, Vec<u8>)>>,
    /// Its time by the coordinator's clock, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// When the row expires, in seconds since the Unix epoch.
    pub gone_at: u64,
}

/// When the transaction of a row was committed, in nanoseconds since the Unix epoch; 0 if it was not.
pub fn decided_in(row: &Attributes) -> u64 {
    row.get(DECIDED).and_then(integer_in).unwrap_or_default()
}

/// The ledger's key schema.
pub fn schema() -> KeySchema {
    KeySchema { partition: KeyAttribute { name: ID.to_owned(), key_type: KeyType::B }, sort: None }
}

/// The encoded key of a transaction's row.
pub fn key(id: u128) -> Vec<u8> {
    encode_key(&KeyValue::B(id.to_be_bytes().to_vec()), None)
}

/// The key attribute of a transaction's row, from which an update makes an item.
pub fn key_attributes(id: u128) -> Attributes {
    [(ID, AttributeValue::B(id.to_be_bytes().to_vec()))].into_iter().collect()
}

impl State {
    /// The stored value.
    pub fn value(self) -> AttributeValue {
        text(match self {
            State::Pending => "pending",
            State::Committed => "committed",
            State::Cancelled => "cancelled",
        })
    }
}

impl LedgerRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let group = |(table, key): &(String, Vec<u8>)| {
            map([("table", text(table)), ("key", AttributeValue::B(key.clone()))])
        };
        let own = [
            (STATE, self.state.value()),
            ("groups", AttributeValue::L(self.groups.iter().flatten().map(group).collect())),
            ("time", integer(self.time)),
            (GONE_AT, integer(self.gone_at)),
        ];
        let id = (ID, AttributeValue::B(self.id.to_be_bytes().to_vec()));
        own.into_iter().chain([id]).collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<LedgerRow, RowError> {
        let row = Reader::new(attributes);
        let id = row.binary(ID)?.try_into().map_err(|_| RowError { attribute: ID })?;
        let states = [State::Pending, State::Committed, State::Cancelled];
        let state = states.into_iter().find(|state| attributes.get(STATE) == Some(&state.value()));
        let groups = row.maps("groups", |group| Ok((group.text("table")?, group.binary("key")?)))?;
        Ok(LedgerRow {
            id: u128::from_be_bytes(id),
            state: state.ok_or(RowError { attribute: STATE })?,
            groups: (!groups.is_empty()).then_some(groups),
            time: row.integer("time")?,
            gone_at: row.integer(GONE_AT)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::encode_item_key;

    #[test]
    fn a_ledger_row_round_trips() {
        for state in [State::Pending, State::Committed, State::Cancelled] {
            let groups = vec![("orders".to_owned(), vec![1, 2]), ("stock".to_owned(), Vec::new())];
            let groups = (state == State::Committed).then_some(groups);
            let row = LedgerRow { id: 5 << 100, state, groups, time: 1 << 60, gone_at: 7 };
            let attributes = row.to_attributes();
            assert_eq!(encode_item_key(&schema(), &attributes), Some(key(row.id)));
            assert_eq!(encode_item_key(&schema(), &key_attributes(row.id)), Some(key(row.id)));
            let names = ["gone_at", "groups", "id", "state", "time"];
            assert!(attributes.iter().map(|attribute| attribute.name.as_str()).eq(names));
            assert_eq!(LedgerRow::from_attributes(&attributes), Ok(row));
        }
        assert_eq!(LedgerRow::from_attributes(&Attributes::default()), Err(RowError { attribute: ID }));
    }

    #[test]
    fn only_a_committed_row_has_a_decision_time() {
        let committed = [(DECIDED, integer(1 << 60))].into_iter().collect();
        assert_eq!((decided_in(&committed), decided_in(&key_attributes(5))), (1 << 60, 0));
    }
}
