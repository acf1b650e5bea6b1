//! Tests of out-of-order responses and eviction.

use super::*;
use evenkeel_model::{Ballot, Generation, KeyAttribute, KeySchema, KeyType, PartitionId, encode_item};
use evenkeel_wire::message::{LookupResponse, LookupResult, Table};
use evenkeel_wire::{decode, encode, frame};
use proptest::prelude::*;
use std::borrow::Cow;

fn shard_on(node: u32) -> ShardAddr {
    ShardAddr { node: NodeId(node), shard: ShardId(0) }
}

fn node(id: u32, host: &str) -> NodeAddress {
    NodeAddress { id: NodeId(id), zone: "a".into(), host: host.into(), port_base: 7101, shards: 1 }
}

fn table(id: u64, status: TableStatus) -> Vec<u8> {
    let partition = KeyAttribute { name: "port".into(), key_type: KeyType::S };
    let schema = KeySchema { partition, sort: None };
    let row = TableRow { status, ..TableRow::new(TableId(id), "berths", schema) };
    encode_item(&row.to_attributes())
}

/// A partition of a table, led by a node under a ballot of this round.
fn location(
    table: u64,
    partition: u64,
    range: (&str, Option<&str>),
    round: u64,
    leader: u32,
) -> PartitionLocation {
    let ballot = Ballot { round, replica: 1 };
    let word =
        RouteVersion { partition: PartitionId(partition), generation: Generation(1), version: 0, ballot };
    let others = (1..=3).filter(|node| *node != leader);
    PartitionLocation {
        table: TableId(table),
        lower: range.0.into(),
        upper: range.1.map(|upper| upper.as_bytes().to_vec()),
        word,
        copies: [leader].into_iter().chain(others).map(shard_on).collect(),
        logs: Vec::new(),
    }
}

/// Applies a look-up response for the table "berths" with this row.
fn apply(cache: &mut RouteCache, row: Option<&[u8]>, route: Option<PartitionLocation>) -> LookupOutcome {
    let nodes = (1..=3).map(|id| node(id, "db")).collect();
    apply_in(cache, row, route, nodes)
}

fn apply_in(
    cache: &mut RouteCache,
    row: Option<&[u8]>,
    route: Option<PartitionLocation>,
    nodes: Vec<NodeAddress>,
) -> LookupOutcome {
    let tables: Vec<Table<'_>> = row.iter().map(|&row| Table { row }).collect();
    let nodes = nodes.iter().map(Cow::Borrowed).collect();
    let answers = vec![LookupResult { table: row.map(|_| 0), route }];
    let frame = frame::open(encode(&LookupResponse { tables, nodes, answers }, 1, 0)).unwrap();
    cache.take(["berths"], decode::<LookupResponse>(&frame).unwrap()).remove(0)
}

/// The partition and the leader for a key of table 5.
fn owner(cache: &mut RouteCache, key: &str) -> Option<(u64, u32)> {
    let route = cache.find(TableId(5), LookupTarget::Owner, key.as_bytes())?;
    Some((route.partition.0, route.replicas.first().place.node.0))
}

/// A cache holding these routes of table 5.
fn cache(routes: impl IntoIterator<Item = PartitionLocation>) -> RouteCache {
    let mut cache = RouteCache::new(100);
    let row = table(5, TableStatus::Active);
    for route in routes {
        apply(&mut cache, Some(&row), Some(route));
    }
    cache
}

#[test]
fn the_digest_matches_until_the_table_the_route_or_an_address_changes() {
    let route = |round| location(5, 8, ("c", Some("m")), round, 2);
    let of_server = |status, round, host| {
        let row = table(5, status);
        let nodes = (1..=3).map(|id| Cow::Owned(node(id, host))).collect();
        let answers = vec![LookupResult { table: Some(0), route: Some(route(round)) }; 2];
        RouteDigest::of(&LookupResponse { tables: vec![Table { row: &row }], nodes, answers }).unwrap()
    };
    let lookup =
        |key: &'static str| Lookup { table: "berths", sought: LookupTarget::Owner, key: key.as_bytes() };
    let mut cache = cache([route(1)]);
    let cached = cache.digest(["c", "d"].map(lookup)).unwrap();
    assert_eq!(cached, of_server(TableStatus::Active, 1, "db"));
    assert_ne!(cached, of_server(TableStatus::Deleting, 1, "db"));
    assert_ne!(cached, of_server(TableStatus::Active, 2, "db"));
    assert_ne!(cached, of_server(TableStatus::Active, 1, "moved"));
    assert_eq!(cache.digest(["c", "z"].map(lookup)), None);
}

#[test]
fn only_looked_up_routes_are_cached() {
    let mut cache = cache([location(5, 8, ("c", Some("m")), 1, 2)]);
    assert_eq!(
        ["b", "c", "l", "m"].map(|key| owner(&mut cache, key)),
        [None, Some((8, 2)), Some((8, 2)), None]
    );
    let mut below = |key: &str| cache.find(TableId(5), LookupTarget::Below, key.as_bytes()).is_some();
    assert_eq!([below("c"), below("d"), below("m"), below("n")], [false, true, true, false]);
    assert!(cache.find(TableId(5), LookupTarget::Last, b"").is_none());
    assert!(cache.find(TableId(6), LookupTarget::Owner, b"d").is_none());
    assert_eq!(cache.table("berths").map(|row| row.id), Some(TableId(5)));
    assert_eq!(cache.table("ships"), None);
}

#[test]
fn the_greatest_route_version_wins_and_an_equal_one_changes_nothing() {
    let all_keys = |round, leader| location(5, 8, ("", None), round, leader);
    let mut cache = cache([all_keys(2, 1)]);
    let cached = cache.find(TableId(5), LookupTarget::Owner, b"").unwrap();
    cached.replicas.prefer(&cache.target(shard_on(3)).unwrap());
    let row = table(5, TableStatus::Active);
    for (round, leader, expected) in [(2, 1, 3), (1, 2, 3), (3, 2, 2)] {
        let answered = apply(&mut cache, Some(&row), Some(all_keys(round, leader)));
        assert_eq!(owner(&mut cache, "k"), Some((8, expected)), "round {round}");
        assert!(answered.route.is_some(), "the caller may have nothing better");
    }
}

#[test]
fn children_take_over_the_range_of_their_parent() {
    let mut cache = cache([location(5, 8, ("b", Some("x")), 9, 1), location(5, 20, ("f", Some("m")), 1, 2)]);
    let owners = |cache: &mut RouteCache| ["a", "b", "f", "m", "x"].map(|key| Some(owner(cache, key)?.0));
    assert_eq!(owners(&mut cache), [None, Some(8), Some(20), Some(8), None]);
    let row = table(5, TableStatus::Active);
    apply(&mut cache, Some(&row), Some(location(5, 8, ("b", Some("x")), 9, 1)));
    assert_eq!(owners(&mut cache), [None, Some(8), Some(20), Some(8), None], "a server has not heard of it");
    apply(&mut cache, Some(&row), Some(location(5, 30, ("", None), 1, 2)));
    assert_eq!(owners(&mut cache), [Some(30); 5]);
}

#[test]
fn least_recently_used_routes_are_evicted() {
    let parts = [("", Some("b")), ("b", Some("c")), ("c", Some("d"))];
    let mut cache = cache((10..).zip(parts).map(|(id, range)| location(5, id, range, 1, 1)));
    cache.set_max(3);
    let used = [owner(&mut cache, "a"), owner(&mut cache, "b")];
    assert_eq!(used, [Some((10, 1)), Some((11, 1))], "all of them have room");
    apply(&mut cache, Some(&table(5, TableStatus::Active)), Some(location(5, 13, ("d", None), 1, 1)));
    assert_eq!([owner(&mut cache, "a"), owner(&mut cache, "b")], used);
    assert_eq!([owner(&mut cache, "c"), owner(&mut cache, "d")], [None, Some((13, 1))]);
}

#[test]
fn a_disabled_cache_costs_no_more_after_being_full() {
    let mut cache = cache([location(5, 10, ("", Some("m")), 1, 1), location(5, 11, ("m", None), 1, 1)]);
    cache.set_max(0);
    assert_eq!((owner(&mut cache, "a"), cache.table("berths")), (None, None));
    let row = table(5, TableStatus::Active);
    for _ in 0..3 {
        let answered = apply(&mut cache, Some(&row), Some(location(5, 10, ("", Some("m")), 1, 1)));
        assert!(answered.table.is_some() && answered.route.is_some(), "a request can go by the answer alone");
        assert_eq!((owner(&mut cache, "a"), cache.table("berths")), (None, None));
        assert_eq!(cache.routes.capacity(), 1, "a miss has no free entries to search through");
    }
}

#[test]
fn the_newest_table_row_wins() {
    let all_keys = |table| location(table, table + 1, ("", None), 1, 1);
    let id = |row: Option<Arc<TableRow>>| row.map(|row| row.id.0);
    let mut cache = cache([all_keys(5)]);
    let mut report = |id, status| {
        let answered = apply(&mut cache, Some(&table(id, status)), Some(all_keys(id)));
        (answered.table.map(|row| row.id.0), cache.table("berths").map(|row| row.id.0))
    };
    assert_eq!(report(5, TableStatus::Creating), (Some(5), Some(5)), "it is ACTIVE by now");
    assert_eq!(report(9, TableStatus::Active), (Some(9), Some(9)), "it was made anew");
    assert_eq!(report(5, TableStatus::Active), (Some(9), Some(9)), "a server has not heard of it");
    assert_eq!(report(9, TableStatus::Deleting), (Some(9), None));
    assert_eq!(report(12, TableStatus::Creating), (Some(12), None));
    assert_eq!(report(12, TableStatus::Active), (Some(12), Some(12)));
    assert_eq!((owner(&mut cache, "a"), id(apply(&mut cache, None, None).table)), (None, None));
    assert_eq!(cache.table("berths"), None, "it is gone");
}

#[test]
fn cleared_tables_are_cached_again_with_their_next_route() {
    let all_keys = || location(5, 8, ("", None), 1, 1);
    let mut cache = cache([all_keys()]);
    cache.clear_tables();
    assert_eq!((cache.table("berths"), owner(&mut cache, "a")), (None, None));
    apply(&mut cache, Some(&table(5, TableStatus::Active)), Some(all_keys()));
    assert!(cache.table("berths").is_some() && owner(&mut cache, "a") == Some((8, 1)));
}

#[test]
fn no_request_goes_to_a_former_node_address() {
    let mut cache = cache([location(5, 8, ("", Some("m")), 1, 1)]);
    let elsewhere = PartitionLocation { copies: vec![shard_on(2)], ..location(5, 9, ("m", None), 1, 2) };
    let row = table(5, TableStatus::Active);
    apply(&mut cache, Some(&row), Some(elsewhere));
    let again = location(5, 8, ("", Some("m")), 1, 1);
    let answered = apply_in(&mut cache, Some(&row), Some(again), vec![node(1, "new")]);
    assert_eq!(&*answered.route.unwrap().replicas.first().address, "new:7101");
    assert_eq!([owner(&mut cache, "a"), owner(&mut cache, "z")], [Some((8, 1)), Some((9, 2))]);
    assert_eq!(&*cache.target(shard_on(1)).unwrap().address, "new:7101");
    assert_eq!(cache.target(shard_on(7)), None);
}

#[test]
fn a_node_that_gains_shards_keeps_its_routes() {
    let mut cache = cache([location(5, 8, ("", None), 2, 1)]);
    let added = cache.target(ShardAddr { shard: ShardId(1), ..shard_on(1) });
    assert_eq!(&*added.unwrap().address, "db:7102");
    let stale = location(5, 8, ("", None), 1, 2);
    let grown = NodeAddress { shards: 2, ..node(1, "db") };
    apply_in(&mut cache, Some(&table(5, TableStatus::Active)), Some(stale), vec![grown]);
    assert_eq!(owner(&mut cache, "a"), Some((8, 1)));
}

#[test]
fn a_redirects_owner_is_cached_unless_stale() {
    let mut cache = cache([location(5, 8, ("", None), 5, 1)]);
    let mut name = |route: Option<PartitionLocation>| {
        let tables = Vec::new();
        let nodes = vec![Cow::<NodeAddress>::Owned(node(3, "db"))];
        let answers = vec![LookupResult { table: None, route }];
        let frame = frame::open(encode(&LookupResponse { tables, nodes, answers }, 1, 0)).unwrap();
        let route = cache.apply_owner(decode::<LookupResponse>(&frame).unwrap())?;
        Some((route.partition.0, route.replicas.first().place.node.0))
    };
    assert_eq!(name(None), None);
    assert_eq!(name(Some(location(5, 8, ("", None), 4, 2))), None, "the node is behind");
    assert_eq!(name(Some(location(5, 8, ("", None), 5, 3))), Some((8, 3)), "a better guess of who leads");
    assert_eq!(name(Some(location(5, 20, ("m", None), 1, 2))), Some((20, 2)));
    assert_eq!(name(Some(location(6, 30, ("", None), 1, 2))), Some((30, 2)), "even of an unknown table");
    assert_eq!([owner(&mut cache, "a"), owner(&mut cache, "z")], [Some((8, 3)), Some((20, 2))]);
}

proptest! {
    #[test]
    fn a_key_resolves_to_its_newest_reported_owner(
        answers in proptest::collection::vec((0u8..9, 1u8..9, 1u64..30), 1..40),
    ) {
let mut cache = RouteCache::new(100);
let row = table(5, TableStatus::Active);
        // By key; 0 for none.
        let mut newest = [0; 20];
        for (lower, length, partition) in answers {
            let upper = lower + length;
            let key = |at: u8| char::from(b'a' + at).to_string();
            let range = (key(lower), key(upper));
            apply(&mut cache, Some(&row), Some(location(5, partition, (&range.0, Some(&range.1)), 1, 1)));
            let keys = usize::from(lower)..usize::from(upper);
            if newest[keys.clone()].iter().all(|known| *known < partition) {
                newest[keys].fill(partition);
            }
            for (at, newest) in (0..).zip(newest) {
                let found = owner(&mut cache, &key(at)).map_or(0, |(partition, _)| partition);
                prop_assert_eq!(found, newest, "key {}", at);
            }
        }
    }
}
