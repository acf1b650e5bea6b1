//! Metadata messages: route look-ups, and how metadata servers keep their maps current.
//!
//! | caller | receiver | request |
//! |---|---|---|
//! | a router or a client | a metadata server | [`LookUps`]: the tables and partitions of its requests |
//! | a metadata server | each node | [`AskLed`]: the groups that it leads |
//! | a metadata server | the catalogue's leader, and other servers | [`CompareMaps`]: differences from its own map |
//! | any process | a node or a metadata server | [`AskMetadata`]: the list of metadata servers |
//!
//! All describe partitions as [`PartitionLocation`]. The highest [`RouteVersion`] wins, regardless of its source.

use super::{NodeAddress, Table};
use evenkeel_model::{Ballot, Generation, PartitionId, ShardAddr, Slot, TableId};
use rkyv::with::{AsOwned, InlineAsBox, Map};
use rkyv::{Archive, Deserialize, Serialize};
use std::borrow::Cow;

/// The version of a key range's route; the highest wins. Child partitions have higher ids than their parent.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct RouteVersion {
    /// The partition that owns the range.
    pub partition: PartitionId,
    /// Its generation.
    pub generation: Generation,
    /// The membership version; 0 if the route comes from the catalogue rather than the group.
    pub version: u32,
    /// The leader's ballot; 0 if no leader has reported yet.
    pub ballot: Ballot,
}

/// A partition's route: its key range and replicas.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionLocation {
    /// Its table.
    pub table: TableId,
    /// Inclusive lower bound.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` for the last partition.
    pub upper: Option<Vec<u8>>,
    /// The partition id and route version.
    pub word: RouteVersion,
    /// The full replicas, the current or preferred leader first.
    pub copies: Vec<ShardAddr>,
    /// The log replicas.
    pub logs: Vec<ShardAddr>,
}

/// The timeout value that marks [`LookUps`] as background requests. The server may briefly delay their responses to
/// batch them.
pub const LOOKUPS_BACKGROUND_US: u64 = u64::MAX;

/// A batch of route look-ups. Every item request causes one look-up, even on a cache hit.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct LookUps<'a> {
    /// Whether the server must first catch up with the catalogue. Otherwise a newly created table may be missing.
    pub is_sure: bool,
    pub asked: Vec<Lookup<'a>>,
}

/// The look-up for one request.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct Lookup<'a> {
    #[rkyv(with = InlineAsBox)]
    pub table: &'a str,
    /// Which partition to find.
    pub sought: LookupTarget,
    /// The key that goes with it.
    #[rkyv(with = InlineAsBox)]
    pub key: &'a [u8],
}

/// The partition that a request is for.
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum LookupTarget {
    /// None; there is no key.
    Nothing,
    /// The one that owns the encoded key.
    Owner,
    /// The one that owns the greatest keys below the encoded key.
    Below,
    /// The last one; there is no key.
    Last,
    /// The one that owns an item. The sender does not know the table yet, so the key is a stored item that has the key
    /// attributes, maybe among others. If the sort key is missing, the first partition with this partition key is meant.
    Item,
}

/// The response to [`LookUps`]. Nodes also send it, without tables, as a redirect to clients that support this.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct LookupResponse<'a> {
    /// The rows of the tables, each once, as stored items. They have no tags.
    pub tables: Vec<Table<'a>>,
    /// The nodes of the partitions, each once.
    #[rkyv(with = Map<AsOwned>)]
    pub nodes: Vec<Cow<'a, NodeAddress>>,
    /// One result per look-up, in order.
    pub answers: Vec<LookupResult>,
}

/// The response to [`LookUps`] whose [hint](crate::hint) matches the results.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct RoutesUnchanged {}

/// The result of one look-up.
#[derive(Archive, Serialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct LookupResult {
    /// The index into the response's tables; `None` if the table does not exist.
    pub table: Option<u32>,
    /// The route, if requested and found.
    pub route: Option<PartitionLocation>,
}

/// Asks a node which groups it leads. Each metadata server polls each node at a constant rate. Later responses cover
/// what one omits, so no update is lost permanently.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AskLed {
    /// The node's number for the last change received; 0 for none.
    pub after: u64,
    /// The round-robin cursor: the last partition reported.
    pub turn: PartitionId,
}

/// The response to [`AskLed`]: changes, newest first, then other partitions round-robin. Its size is bounded.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct LedResponse {
    /// Chosen at random when the node started. Changes are counted anew then.
    pub incarnation: u64,
    /// For [`AskLed::after`].
    pub upto: u64,
    /// For [`AskLed::turn`].
    pub turn: PartitionId,
    /// The routes, as their leaders report them.
    pub groups: Vec<PartitionLocation>,
}

/// A part of a map that can be compared by itself.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MapPart {
    /// The rows of tables, nodes and users, by their keys in the catalogue.
    Rows,
    /// Which partitions there are, by table and lower bound. Only the leader of the catalogue knows.
    Routes,
    /// The same partitions with their members. The highest route version wins.
    Words,
}

/// A range of a map, and a hash of what is there.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct HashedRange {
    /// Inclusive lower bound.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    /// The sum of the hashes of all entries in it; 0 if there are none.
    pub hash: u64,
}

/// Asks what differs from the sender's map.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct CompareMaps {
    /// What is compared.
    pub part: MapPart,
    /// Whether to long-poll until something differs, for up to half the timeout.
    pub waits: bool,
    /// Ranges with the hashes that the sender has.
    pub ranges: Vec<HashedRange>,
}

/// The response to [`CompareMaps`]. Ranges in which nothing differs are left out.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MapsCompared {
    /// The slot of the catalogue as of which this holds.
    pub slot: Slot,
    /// Ranges that need a finer comparison.
    pub differing: Vec<HashedRange>,
    /// Ranges with their full content.
    pub told: Vec<MapRange>,
}

/// A range of a map with its content.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MapRange {
    /// Inclusive lower bound.
    pub lower: Vec<u8>,
    /// Exclusive upper bound; `None` if unbounded.
    pub upper: Option<Vec<u8>>,
    /// Rows, if these are compared.
    pub rows: Vec<MapRow>,
    /// Partitions, if these are compared.
    pub routes: Vec<PartitionLocation>,
}

/// A row of the catalogue in a map.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct MapRow {
    /// Its encoded key.
    pub key: Vec<u8>,
    /// The row, as a stored item.
    pub row: Vec<u8>,
}

/// Requests the list of metadata servers and the receiver's status.
#[derive(Archive, Serialize, Clone, Copy, Debug)]
pub struct AskMetadata {}

/// The response to [`AskMetadata`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataState {
    /// The servers that serve look-ups.
    pub servers: Vec<MetadataServer>,
    /// Whether the responding core is one of them and its map is complete.
    pub is_whole: bool,
    /// The slot of the catalogue as of which its map holds.
    pub slot: Slot,
    /// Tables in its map.
    pub tables: u64,
    /// Partitions in its map.
    pub partitions: u64,
    /// Memory that these take.
    pub partition_bytes: u64,
    /// Look-ups served since startup, counting each one in a [`LookUps`].
    pub look_ups: u64,
    /// Item requests received since startup, counting every attempt.
    pub requests: u64,
}

impl MetadataState {
    /// The hint that precedes the message if the cluster's zones are regions. It cannot be the start of an address.
    pub const STRETCHED: &[u8] = b"\0zones are regions";
}

/// A metadata server's address.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq, Hash)]
pub struct MetadataServer {
    /// `host:port`, with brackets around an IPv6 address.
    pub address: String,
    /// Its shard, if it runs on a storage node; `None` for a dedicated server.
    pub place: Option<ShardAddr>,
}

evenkeel_model::from_archived!(
    ArchivedRouteVersion as RouteVersion,
    ArchivedPartitionLocation as PartitionLocation,
    ArchivedAskLed as AskLed,
    ArchivedLedResponse as LedResponse,
    ArchivedMapPart as MapPart,
    ArchivedHashedRange as HashedRange,
    ArchivedCompareMaps as CompareMaps,
    ArchivedMapsCompared as MapsCompared,
    ArchivedMetadataState as MetadataState
);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode, frame};
    use evenkeel_model::{NodeId, ShardId};

    fn place(node: u32) -> ShardAddr {
        ShardAddr { node: NodeId(node), shard: ShardId(1) }
    }

    fn location() -> PartitionLocation {
        let ballot = Ballot { round: 1 << 40, replica: 2 };
        let word = RouteVersion { partition: PartitionId(7), generation: Generation(9), version: 3, ballot };
        let lower = b"a".to_vec();
        let upper = Some(b"b".to_vec());
        PartitionLocation {
            table: TableId(5),
            lower,
            upper,
            word,
            copies: vec![place(1), place(2)],
            logs: vec![place(3)],
        }
    }

    #[test]
    fn route_versions_order_by_split_then_by_leader() {
        let word = location().word;
        let half = RouteVersion { partition: PartitionId(8), ..RouteVersion::default() };
        let swapped = RouteVersion { version: 4, ballot: Ballot::default(), ..word };
        let elected = RouteVersion { ballot: Ballot { replica: 3, ..word.ballot }, ..word };
        assert!(half > swapped && swapped > elected && elected > word && word > RouteVersion::default());
    }

    #[test]
    fn lookup_messages_round_trip() {
        let asked = vec![Lookup { table: "orders", sought: LookupTarget::Owner, key: b"key" }];
        let frame = frame::open(encode(&LookUps { is_sure: true, asked }, 1, 0)).unwrap();
        let read = decode::<LookUps>(&frame).unwrap();
        let look_up = &read.asked[0];
        assert_eq!((read.is_sure, &*look_up.table, &*look_up.key), (true, "orders", &b"key"[..]));
        assert!(matches!(look_up.sought, ArchivedLookupTarget::Owner));

        let answer = LookupResult { table: Some(0), route: Some(location()) };
        let tables = vec![Table { row: b"row" }];
        let nodes = Vec::new();
        let frame =
            frame::open(encode(&LookupResponse { tables, nodes, answers: vec![answer] }, 1, 0)).unwrap();
        let read = decode::<LookupResponse>(&frame).unwrap();
        assert_eq!(&*read.tables[0].row, b"row");
        assert_eq!(read.answers[0].route.as_ref().map(PartitionLocation::from), Some(location()));
    }

    #[test]
    fn metadata_sync_messages_round_trip() {
        let asked = AskLed { after: 1 << 50, turn: PartitionId(3) };
        let frame = frame::open(encode(&asked, 1, 0)).unwrap();
        assert_eq!(AskLed::from(decode::<AskLed>(&frame).unwrap()), asked);
        let led = LedResponse { incarnation: 4, upto: 5, turn: PartitionId(6), groups: vec![location()] };
        let frame = frame::open(encode(&led, 1, 0)).unwrap();
        assert_eq!(LedResponse::from(decode::<LedResponse>(&frame).unwrap()), led);

        let range = HashedRange { lower: b"a".to_vec(), upper: None, hash: 1 << 60 };
        for part in [MapPart::Rows, MapPart::Routes, MapPart::Words] {
            let question = CompareMaps { part, waits: true, ranges: vec![range.clone()] };
            let frame = frame::open(encode(&question, 1, 0)).unwrap();
            assert_eq!(CompareMaps::from(decode::<CompareMaps>(&frame).unwrap()), question);
        }
        let rows = vec![MapRow { key: b"k".to_vec(), row: b"r".to_vec() }];
        let told = MapRange { lower: b"a".to_vec(), upper: None, rows, routes: vec![location()] };
        let compared = MapsCompared { slot: Slot(9), differing: vec![range], told: vec![told] };
        let frame = frame::open(encode(&compared, 1, 0)).unwrap();
        assert_eq!(MapsCompared::from(decode::<MapsCompared>(&frame).unwrap()), compared);
    }

    #[test]
    fn metadata_state_round_trips() {
        let server = |place| MetadataServer { address: "db1:7101".to_owned(), place };
        let servers = vec![server(Some(place(1))), server(None)];
        let state = MetadataState { servers, is_whole: true, look_ups: 1 << 40, ..MetadataState::default() };
        let frame = frame::open(encode(&state, 1, 0)).unwrap();
        assert_eq!(MetadataState::from(decode::<MetadataState>(&frame).unwrap()), state);
    }
}
