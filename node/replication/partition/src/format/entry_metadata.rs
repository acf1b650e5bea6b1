//! Entry metadata: what a log entry carries besides its operations.
//!
//! It is a kind byte, a format version byte and a payload, frozen by tests. Releases up to commit 5fe4256 omitted the
//! two header bytes, and their logs remain readable: there, lasting metadata is a membership, the four bytes `mark` are
//! a consistency point, and anything else is a token.

use crate::format::bytes::{Reader, Writer};
use crate::format::features::{StoredTable, TransactionState};
use crate::format::membership::Membership;
use crate::global::state::GlobalState;
use crate::sessions::TokenMetadata;
use crate::settings;
use crate::split::Split;
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::PartitionSettings;
use evenkeel_storage::Entry;
use std::rc::Rc;
use thiserror::Error;

const VERSION: u8 = 1;

const MEMBERS: u8 = 1;
const TOKEN: u8 = 2;
const CONSISTENCY_POINT: u8 = 3;
const SETTINGS: u8 = 4;
const SPLIT: u8 = 5;
const TABLE: u8 = 6;
const TXN_STATE: u8 = 7;
const GLOBAL: u8 = 8;

const CONSISTENCY_POINT_WITHOUT_KIND: &[u8] = b"mark";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EntryMetadata<'a> {
    /// The new membership, with addresses.
    Members(Membership),
    /// A write's token, and what its response must contain.
    Token(TokenMetadata<'a>),
    /// A consistency point: a flush must end here.
    ConsistencyPoint,
    /// The settings of the table from here on.
    Settings(PartitionSettings),
    /// The log ends here, and the child partitions take over.
    Split(Box<Split>),
    /// The table features from here on.
    Table(Rc<StoredTable>),
    /// The transaction state after this entry.
    TxnState(TransactionState),
    /// The replication state of a global table from here on.
    Global(Rc<GlobalState>),
}

/// Entry metadata from a newer release, which this one cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("entry metadata of kind {kind}, version {version} requires a newer version of Evenkeel")]
pub(crate) struct UnknownMetadata {
    kind: u8,
    version: u8,
}

impl<'a> EntryMetadata<'a> {
    /// An entry with this metadata. The caller fills in its slot, time and operations.
    pub fn entry(&self) -> Entry {
        let mut to = Writer::default();
        match self {
            EntryMetadata::Members(members) => {
                to.raw(&[MEMBERS, VERSION]);
                members.write(&mut to);
            }
            EntryMetadata::Token(token) => {
                to.raw(&[TOKEN, VERSION]);
                token.write(&mut to);
            }
            EntryMetadata::ConsistencyPoint => to.raw(&[CONSISTENCY_POINT, VERSION]),
            EntryMetadata::Settings(known) => {
                to.raw(&[SETTINGS, settings::VERSION]);
                settings::write(known, &mut to);
            }
            EntryMetadata::Split(split) => {
                to.raw(&[SPLIT, VERSION]);
                split.write(&mut to);
            }
            EntryMetadata::Table(table) => {
                to.raw(&[TABLE, VERSION]);
                to.prefixed(&table.stored);
            }
            EntryMetadata::Global(state) => {
                to.raw(&[GLOBAL, VERSION]);
                state.write(&mut to);
            }
            EntryMetadata::TxnState(txn_state) => {
                to.raw(&[TXN_STATE, VERSION]);
                txn_state.write(&mut to);
                to.u64(txn_state.decided.0);
            }
        }
        Entry {
            metadata: to.bytes,
            has_kind: true,
            lasting: !matches!(self, EntryMetadata::Token(_) | EntryMetadata::ConsistencyPoint),
            ..Entry::default()
        }
    }

    /// Decodes an entry's metadata, if any.
    pub fn of(entry: &'a Entry) -> Result<Option<EntryMetadata<'a>>, UnknownMetadata> {
        let (kind, version, bytes) = match &entry.metadata[..] {
            [] => return Ok(None),
            [kind, version, bytes @ ..] if entry.has_kind => (*kind, *version, bytes),
            CONSISTENCY_POINT_WITHOUT_KIND if !entry.lasting => (CONSISTENCY_POINT, VERSION, &[][..]),
            bytes => (if entry.lasting { MEMBERS } else { TOKEN }, VERSION, bytes),
        };
        let mut from = Reader::new(bytes);
        let metadata = match (kind, version) {
            (MEMBERS, VERSION) => Membership::read(&mut from).map(EntryMetadata::Members),
            (TOKEN, VERSION) => TokenMetadata::read(&mut from).map(EntryMetadata::Token),
            (CONSISTENCY_POINT, VERSION) => Some(EntryMetadata::ConsistencyPoint),
            (SETTINGS, settings::VERSION) => settings::read(&mut from).map(EntryMetadata::Settings),
            (SPLIT, VERSION) => Split::read(&mut from).map(|split| EntryMetadata::Split(Box::new(split))),
            (TABLE, VERSION) => {
                let table = from.prefixed().and_then(|stored| StoredTable::parse(stored).ok());
                table.map(|table| EntryMetadata::Table(Rc::new(table)))
            }
            (GLOBAL, VERSION) => {
                GlobalState::read(&mut from).map(|state| EntryMetadata::Global(Rc::new(state)))
            }
            (TXN_STATE, VERSION) => {
                TransactionState::read(&mut from).zip(from.u64()).map(|(txn_state, decided)| {
                    EntryMetadata::TxnState(TransactionState { decided: Timestamp(decided), ..txn_state })
                })
            }
            _ => None,
        };
        match metadata {
            Some(metadata) if from.is_empty() => Ok(Some(metadata)),
            _ => Err(UnknownMetadata { kind, version }),
        }
    }

    pub fn members(entry: &'a Entry) -> Option<Membership> {
        match EntryMetadata::of(entry) {
            Ok(Some(EntryMetadata::Members(members))) => Some(members),
            _ => None,
        }
    }

    pub fn split(entry: &'a Entry) -> Option<Box<Split>> {
        match EntryMetadata::of(entry) {
            Ok(Some(EntryMetadata::Split(split))) => Some(split),
            _ => None,
        }
    }

    pub fn settings(entry: &'a Entry) -> Option<PartitionSettings> {
        match EntryMetadata::of(entry) {
            Ok(Some(EntryMetadata::Settings(settings))) => Some(settings),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::features::tests::table;
    use crate::sessions::RequestToken;
    use evenkeel_model::catalogue::{PartitionRow, PlannedSplit, Throughput};
    use evenkeel_model::item::ReturnContent;
    use evenkeel_model::{
        Generation, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, encode_item,
    };
    use evenkeel_paxos::{MemberId, MemberKind};
    use evenkeel_storage::MetadataBytes;

    fn members() -> Membership {
        let place = ShardAddr { node: NodeId(0x11), shard: ShardId(0x21) };
        Membership::first(&[ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place }])
    }

    fn token() -> TokenMetadata<'static> {
        let token = RequestToken { session: 7, sequence: 0x21, lowest: 0x11 };
        TokenMetadata { token, new: ReturnContent::Item, old: Some(b"old") }
    }

    fn settings() -> PartitionSettings {
        let throughput = Some(Throughput { read_units: 0x11, write_units: 0x12 });
        PartitionSettings { version: 0x21, throughput, ..PartitionSettings::default() }
    }

    /// The child rows of a partition with these members.
    fn children() -> [PartitionRow; 2] {
        let descriptors: Vec<ReplicaDescriptor> = members().descriptors().collect();
        let parent = PartitionRow { id: PartitionId(9), ..PartitionRow::catalogue(descriptors.clone()) };
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        parent.halves(&split, Generation(0x31), &descriptors)
    }

    fn split() -> EntryMetadata<'static> {
        let configuration = members().configuration.last().unwrap();
        let members = Membership { configuration, ..members() };
        EntryMetadata::Split(Box::new(Split { members, children: children().map(Into::into) }))
    }

    const MEMBERS_BYTES: &str = "000000000100000001000000010000000100210011000000";
    /// The same members, in a second version that reserves the greatest number.
    const LAST_MEMBERS_BYTES: &str = "02000000ffffffff01000000010000000100210011000000";
    const TOKEN_BYTES: &str =
        "070000000000000000000000000000002100000000000000110000000000000001000000040000006f6c64";
    const SETTINGS_BYTES: &str =
        "2100000000000000011100000000000000011200000000000000000000000000000000000000000000000000";

    fn bytes(hex: &str) -> Vec<u8> {
        (0..hex.len() / 2).map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).unwrap()).collect()
    }

    #[test]
    fn the_bytes_of_entry_metadata_are_frozen() {
        let txn_state =
            TransactionState { prepared: 5, has_tokens: true, reserved_bytes: 0, decided: Timestamp(0x0302) };
        let reserving = TransactionState { reserved_bytes: 0x0504, ..txn_state };
        for (metadata, frozen) in [
            (EntryMetadata::Members(members()), format!("0101{MEMBERS_BYTES}")),
            (EntryMetadata::Token(token()), format!("0201{TOKEN_BYTES}")),
            (EntryMetadata::ConsistencyPoint, "0301".to_owned()),
            (EntryMetadata::Settings(settings()), format!("0401{SETTINGS_BYTES}")),
            (EntryMetadata::TxnState(txn_state), "070105000000010203000000000000".to_owned()),
            (EntryMetadata::TxnState(reserving), "0701050000000304050000000000000203000000000000".to_owned()),
        ] {
            let entry = metadata.entry();
            assert_eq!(entry.metadata[..], bytes(&frozen), "{metadata:?}");
            assert_eq!(EntryMetadata::of(&entry), Ok(Some(metadata)));
        }
        assert_eq!(EntryMetadata::of(&Entry::default()), Ok(None));
    }

    #[test]
    fn a_split_holds_the_last_members_and_the_stored_rows_of_both_children() {
        let entry = split().entry();
        let rows = children().map(|row| encode_item(&row.to_attributes()));
        let prefixed = |row: &[u8]| [&(row.len() as u32).to_le_bytes()[..], row].concat();
        let frozen = [bytes("0501"), bytes(LAST_MEMBERS_BYTES), prefixed(&rows[0]), prefixed(&rows[1])];
        assert_eq!(entry.metadata[..], frozen.concat());
        assert!(entry.lasting);
        assert_eq!(EntryMetadata::of(&entry), Ok(Some(split())));
        assert_eq!(crate::children_of(true, &entry.metadata), Some(children()));
        for end in [2, 20, 30, entry.metadata.len() - 1] {
            let cut = Entry { metadata: MetadataBytes::from_slice(&entry.metadata[..end]), ..entry.clone() };
            assert_eq!(
                EntryMetadata::of(&cut),
                Err(UnknownMetadata { kind: SPLIT, version: VERSION }),
                "{end}"
            );
        }
    }

    #[test]
    fn table_features_are_encoded_as_the_stored_row() {
        let known = table(7);
        let entry = EntryMetadata::Table(known.clone()).entry();
        let length = (known.stored.len() as u32).to_le_bytes();
        assert_eq!(entry.metadata[..], [&[TABLE, VERSION][..], &length, &known.stored].concat());
        assert!(entry.lasting && EntryMetadata::TxnState(TransactionState::default()).entry().lasting);
        assert_eq!(EntryMetadata::of(&entry), Ok(Some(EntryMetadata::Table(known))));
    }

    #[test]
    fn typical_write_metadata_is_stored_inline() {
        let metadata = EntryMetadata::Token(TokenMetadata { old: None, ..token() }).entry().metadata;
        assert!(!metadata.spilled(), "{} bytes", metadata.len());
    }

    #[test]
    fn metadata_without_a_kind_is_decoded() {
        let without =
            |metadata: Vec<u8>, lasting| Entry { metadata: metadata.into(), lasting, ..Entry::default() };
        assert_eq!(EntryMetadata::members(&without(bytes(MEMBERS_BYTES), true)), Some(members()));
        assert_eq!(
            EntryMetadata::of(&without(bytes(TOKEN_BYTES), false)),
            Ok(Some(EntryMetadata::Token(token())))
        );
        assert_eq!(
            EntryMetadata::of(&without(b"mark".to_vec(), false)),
            Ok(Some(EntryMetadata::ConsistencyPoint))
        );
    }

    #[test]
    fn metadata_of_a_newer_release_is_rejected() {
        for metadata in [vec![9, 1], vec![3, 2], vec![3, 1, 0], vec![1, 1, 7]] {
            let entry = Entry { metadata: metadata.clone().into(), has_kind: true, ..Entry::default() };
            assert_eq!(
                EntryMetadata::of(&entry),
                Err(UnknownMetadata { kind: metadata[0], version: metadata[1] })
            );
        }
    }
}
