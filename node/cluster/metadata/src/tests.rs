//! Tests of lookups and map synchronization.

mod model;

use crate::{Comparison, Map};
use evenkeel_model::catalogue::{
    NodeRow, PartitionRow, TableRow, node_key, partition_key, table_key, user_key, users_prefix,
};
use evenkeel_model::key::encode_key;
use evenkeel_model::{
    AttributeValue, Attributes, Ballot, ItemView, KeyAttribute, KeySchema, KeyType, KeyValue, MemberId,
    MemberKind, NodeId, NodeStatus, Number, PartitionId, ReplicaDescriptor, ShardAddr, ShardId, Slot,
    TableId, encode_item,
};
use evenkeel_wire::message::{LookUps, Lookup, LookupTarget, MapPart, PartitionLocation, RouteVersion};
use evenkeel_wire::{decode, encode, frame};

const PARTS: [MapPart; 3] = [MapPart::Rows, MapPart::Routes, MapPart::Words];

fn place(node: u32) -> ShardAddr {
    ShardAddr { node: NodeId(node), shard: ShardId(0) }
}

fn put_table(map: &mut Map, id: u64, name: &str) {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let schema =
        KeySchema { partition: attribute("port", KeyType::S), sort: Some(attribute("number", KeyType::N)) };
    let tags = [("team".to_owned(), "sea".to_owned())].into();
    let row = TableRow { created_ms: 1, tags, ..TableRow::new(TableId(id), name, schema) };
    map.put(&table_key(name), &encode_item(&row.to_attributes())).unwrap();
}

fn put_partition(map: &mut Map, table: u64, id: u64, lower: &[u8]) {
    let descriptor = |member: u32| {
        let kind = if member == 3 { MemberKind::Log } else { MemberKind::Storage };
        ReplicaDescriptor { member: MemberId(member), kind, place: place(member) }
    };
    let row = PartitionRow {
        table: TableId(table),
        lower: lower.to_vec(),
        id: PartitionId(id),
        ..PartitionRow::catalogue(vec![descriptor(1), descriptor(2), descriptor(3)])
    };
    map.put(&partition_key(PartitionId(id)), &encode_item(&row.to_attributes())).unwrap();
}

fn put_node(map: &mut Map, id: u32) {
    let row = NodeRow {
        id: NodeId(id),
        zone: "a".to_owned(),
        host: format!("db{id}"),
        port_base: 7101,
        shards: 1,
        store: 0,
        replaces: None,
        life: NodeStatus::Up,
        since_ms: 0,
    };
    map.put(&node_key(NodeId(id)), &encode_item(&row.to_attributes())).unwrap();
}

/// Table 5, "berths", of the partitions 6 and 7.
fn berths() -> Map {
    let mut map = Map::new();
    for node in 1..=3 {
        put_node(&mut map, node);
    }
    put_partition(&mut map, 5, 6, b"");
    put_partition(&mut map, 5, 7, b"m");
    put_table(&mut map, 5, "berths");
    map
}

fn owner(map: &Map, table: u64, key: &[u8]) -> Option<u64> {
    map.owner(TableId(table), key).map(|found| found.word.partition.0)
}

fn route_version_of(map: &Map, key: &[u8], version: u32, leader: u32) -> PartitionLocation {
    let known = map.owner(TableId(5), key).unwrap();
    let word = RouteVersion { version, ballot: Ballot { round: 1, replica: leader }, ..known.word };
    PartitionLocation { word, copies: vec![place(leader)], ..known }
}

#[test]
fn a_key_leads_to_its_partition_whatever_was_written_first() {
    let mut map = berths();
    put_table(&mut map, 1, "later");
    put_partition(&mut map, 1, 2, b"");
    assert_eq!([b"" as &[u8], b"lz", b"m", b"z"].map(|key| owner(&map, 5, key)), [6, 6, 7, 7].map(Some));
    assert_eq!((owner(&map, 1, b"z"), owner(&map, 4, b""), owner(&map, 9, b"")), (Some(2), None, None));
    let uppers: [Option<&[u8]>; 4] = [None, Some(b"z"), Some(b"m"), Some(b"")];
    let below = uppers.map(|upper| map.below(TableId(5), upper).map(|found| found.word.partition.0));
    assert_eq!(below, [Some(7), Some(7), Some(6), None]);
    let first = map.owner(TableId(5), b"").unwrap();
    assert_eq!(
        (first.upper.as_deref(), first.copies.len(), first.logs),
        (Some(b"m" as &[u8]), 2, vec![place(3)])
    );
    assert_eq!((map.table_count(), map.partition_count()), (2, 3));
    assert!(map.partition_bytes() > 0);
}

#[test]
fn the_children_take_the_place_of_a_partition_and_a_deleted_table_leaves_nothing() {
    let mut map = berths();
    put_partition(&mut map, 5, 8, b"m");
    put_partition(&mut map, 5, 9, b"r");
    map.remove(&partition_key(PartitionId(7)));
    assert_eq!([b"a", b"m", b"r"].map(|key| owner(&map, 5, key)), [6, 8, 9].map(Some));
    put_table(&mut map, 10, "berths");
    assert_eq!((owner(&map, 5, b"a"), map.partition_count()), (None, 0), "the table was made anew");
    assert_eq!([5, 10].map(|table| map.made_ms(TableId(table))), [None, Some(1)]);
    put_partition(&mut map, 10, 11, b"");
    map.remove(&table_key("berths"));
    assert_eq!((map.table_count(), map.partition_count()), (0, 0));
    // What is left of a table that was never finished.
    put_partition(&mut map, 12, 13, b"");
    map.remove(&partition_key(PartitionId(13)));
    put_table(&mut map, 12, "later");
    assert_eq!(owner(&map, 12, b""), None);
}

#[test]
fn the_newest_route_version_wins_and_only_the_catalogue_adds_partitions() {
    let mut map = berths();
    let newer = route_version_of(&map, b"a", 2, 1);
    let older = route_version_of(&map, b"a", 1, 2);
    assert!(map.merge_route(&newer) && !map.merge_route(&older) && !map.merge_route(&newer));
    put_partition(&mut map, 5, 6, b"");
    assert_eq!(map.owner(TableId(5), b"a"), Some(newer.clone()), "its row is older");
    let strange = PartitionLocation { lower: b"c".to_vec(), ..newer.clone() };
    let split = PartitionLocation { word: RouteVersion { partition: PartitionId(8), ..newer.word }, ..newer };
    assert!(!map.merge_route(&strange) && !map.merge_route(&split));
}

#[test]
fn lookups_are_answered_in_order_and_name_each_table_and_node_once() {
    let map = berths();
    let text = |text: &str| AttributeValue::S(text.to_owned());
    let number = AttributeValue::N(Number::from(7));
    let whole =
        encode_item(&Attributes::from_iter([("port", text("Hull")), ("number", number), ("x", text("y"))]));
    let part = encode_item(&Attributes::from_iter([("port", text("Hull"))]));
    let unknown = encode_item(&Attributes::from_iter([("harbour", text("Hull"))]));
    let key = encode_key(&KeyValue::S("Hull".to_owned()), Some(&KeyValue::N(Number::from(7))));
    /// A table, a lookup target, a key, and the expected partition if the table exists.
    type Question<'a> = (&'static str, LookupTarget, &'a [u8], Option<Option<u64>>);
    let queries: [Question<'_>; 9] = [
        ("berths", LookupTarget::Owner, b"a", Some(Some(6))),
        ("berths", LookupTarget::Below, b"m", Some(Some(6))),
        ("berths", LookupTarget::Last, b"", Some(Some(7))),
        ("absent", LookupTarget::Owner, b"a", None),
        ("berths", LookupTarget::Nothing, b"", Some(None)),
        ("berths", LookupTarget::Item, &whole, Some(owner(&map, 5, &key))),
        ("berths", LookupTarget::Item, &part, Some(owner(&map, 5, &key))),
        ("berths", LookupTarget::Item, &unknown, Some(None)),
        ("berths", LookupTarget::Item, b"no item", Some(None)),
    ];
    let asked = queries.iter().map(|&(table, sought, key, _)| Lookup { table, sought, key }).collect();
    let frame = frame::open(encode(&LookUps { is_sure: false, asked }, 1, 0)).unwrap();
    let reply = map.look_up(decode::<LookUps>(&frame).unwrap());
    let found = reply.answers.iter().map(|found| {
        let route = found.route.as_ref().map(|route| route.word.partition.0);
        found.table.map(|_| route)
    });
    assert!(found.eq(queries.iter().map(|query| query.3)));
    let tags = ItemView::parse(reply.tables[0].row).unwrap().get("tags").is_some();
    assert_eq!((reply.tables.len(), reply.nodes.len(), tags), (1, 3, false));

    // Reused buffers leave no trace of earlier batches, whatever their sizes.
    let mut buffers = crate::LookupBuffers::default();
    for (skipped, count) in [40, 1, 17, 0, 16, 33, 33].into_iter().enumerate() {
        let batch = queries.iter().zip(&reply.answers).cycle().skip(skipped).take(count);
        let asked =
            batch.clone().map(|(&(table, sought, key, _), _)| Lookup { table, sought, key }).collect();
        let frame = frame::open(encode(&LookUps { is_sure: false, asked }, 1, 0)).unwrap();
        let response = map.look_up_in(decode::<LookUps>(&frame).unwrap(), &mut buffers);
        assert!(response.answers.iter().eq(batch.map(|(_, expected)| expected)), "batch {skipped}");
        buffers.recycle(response);
    }
}

/// Syncs one map with another. Returns the number of requests.
fn follow(follower: &mut Map, leader: &Map) -> usize {
    let mut queries = 0;
    for part in PARTS {
        let mut comparison = Comparison::new(part);
        while let Some(question) = comparison.question(follower, false) {
            let reply = leader.compare(&question, Slot(9));
            assert_eq!(reply.slot, Slot(9));
            comparison.take(follower, &reply);
            queries += 1;
        }
    }
    queries
}

#[test]
fn maps_converge_with_few_requests_if_little_differs() {
    let mut leader = berths();
    for table in (1_000..21_000).step_by(10) {
        put_table(&mut leader, table, &format!("table{table}"));
        put_partition(&mut leader, table, table + 1, b"");
        put_partition(&mut leader, table, table + 2, b"m");
    }
    let mut follower = Map::new();
    follow(&mut follower, &leader);
    assert_eq!((follower.table_count(), follower.partition_count()), (2_001, 4_002));
    assert_eq!(follower.owner(TableId(1_000), b"z"), leader.owner(TableId(1_000), b"z"));
    assert_eq!(follow(&mut follower, &leader), PARTS.len(), "equal maps ask once for each part");

    let update = route_version_of(&leader, b"a", 1, 2);
    assert!(leader.merge_route(&update));
    leader.remove(&table_key("table9000"));
    put_partition(&mut leader, 5, 30_000, b"m");
    let queries = follow(&mut follower, &leader);
    assert!(queries <= 4 * PARTS.len(), "{queries} questions");
    assert_eq!((follower.owner(TableId(5), b"a"), owner(&follower, 5, b"m")), (Some(update), Some(30_000)));
    assert_eq!((follower.table_count(), owner(&follower, 9_000, b"")), (2_000, None));
    assert_eq!(follow(&mut follower, &leader), PARTS.len());
}

#[test]
fn an_older_route_version_is_ignored() {
    let mut one = berths();
    let other = berths();
    let update = route_version_of(&one, b"a", 1, 2);
    assert!(one.merge_route(&update));
    follow(&mut one, &other);
    assert_eq!(one.owner(TableId(5), b"a"), Some(update));
}

#[test]
fn response_size_is_bounded_regardless_of_row_size() {
    let mut leader = Map::new();
    let mut follower = Map::new();
    for user in 0..40 {
        let secret = AttributeValue::B(vec![user; 100_000]);
        leader
            .put(&user_key(&user.to_string()), &encode_item(&Attributes::from_iter([("x", secret)])))
            .unwrap();
    }
    let mut comparison = Comparison::new(MapPart::Rows);
    while let Some(question) = comparison.question(&follower, false) {
        let reply = leader.compare(&question, Slot(9));
        assert!(encode(&reply, 1, 0).len() < 1_500_000);
        assert!(comparison.take(&mut follower, &reply) > 0);
    }
    assert!(follower.rows(&users_prefix()).eq(leader.rows(&users_prefix())));
}

#[test]
fn a_row_of_a_newer_format_is_propagated_until_deleted() {
    let mut leader = berths();
    let mut follower = Map::new();
    let strange = encode_item(&Attributes::from_iter([("status", AttributeValue::S("SLEEPING".to_owned()))]));
    for name in ["later", "berths"] {
        assert!(leader.put(&table_key(name), &strange).is_err());
    }
    assert_eq!(owner(&leader, 5, b"a"), Some(6), "what was known of the table stays");
    follow(&mut follower, &leader);
    assert_eq!((follower.table_count(), follow(&mut follower, &leader)), (0, PARTS.len()));
    leader.remove(&table_key("berths"));
    leader.remove(&node_key(NodeId(2)));
    assert_eq!((leader.table_count(), leader.partition_count(), leader.nodes().count()), (0, 0, 2));
}

#[test]
fn a_remnant_takes_over_the_routes_of_its_table_or_reports_them_missing() {
    let mut map = berths();
    let remnant = "berths:#deleted-5";
    put_table(&mut map, 5, remnant);
    put_table(&mut map, 8, "berths");
    assert_eq!((owner(&map, 5, b"z"), map.take_missing_routes()), (Some(7), false));
    map.remove(&table_key(remnant));
    assert_eq!(map.partition_count(), 0);

    let mut map = berths();
    map.remove(&table_key("berths"));
    put_table(&mut map, 5, remnant);
    assert_eq!([map.take_missing_routes(), map.take_missing_routes()], [true, false]);
}
