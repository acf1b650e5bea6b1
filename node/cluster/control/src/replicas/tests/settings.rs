//! Shared, overridden and regional settings.

use super::fails;
use super::world::{TABLE, TIMEOUT, World};
use evenkeel_model::catalogue::features::IndexKind;
use evenkeel_model::catalogue::features::{GlobalIndex, IndexStatus};
use evenkeel_model::catalogue::global::Overrides;
use evenkeel_model::catalogue::table_security_name;
use evenkeel_model::index::{IndexKey, Projection};
use evenkeel_model::vector::{Distance, VectorIndex};
use evenkeel_model::{KeyAttribute, KeyType, TableId};
use evenkeel_wire::message::{Billing, ChangeSecurity, IndexChange, ReplicaChange, SSE_ROW, StreamChange};
use evenkeel_wire::{decode, encode, frame};

fn index(name: &str, attribute: &str) -> IndexChange {
    let partition = vec![KeyAttribute { name: attribute.to_owned(), key_type: KeyType::S }];
    let name = name.to_owned();
    let key = IndexKey { partition, sort: Vec::new() };
    let status = IndexStatus::Creating;
    let index = GlobalIndex {
        name,
        table: TableId(0),
        status,
        made_ms: 0,
        kind: IndexKind::Secondary(key),
        projection: Projection::All,
    };
    IndexChange::Create(index.encode())
}

#[test]
fn capacity_is_shared_unless_overridden_and_tags_are_regional() {
    let world = World::new(&["b"]);
    let units = |table| {
        world.pass(2000);
        let throughput =
            |at| world.run(world.control(at).catalogue.table(table)).unwrap().unwrap().throughput;
        ["a", "b", "c"].map(|at| throughput(at).map_or((0, 0), |units| (units.read_units, units.write_units)))
    };
    let updated = world.update("b", |update| {
        update.change.billing = Some(Billing::Provisioned(5, 6));
        update.change.tags_set.push(("team".to_owned(), "x".to_owned()));
        update.index = Some(index("one", "x"));
        update.billings.push(("one".to_owned(), Billing::Provisioned(2, 3)));
    });
    updated.unwrap();
    let overrides = Overrides {
        read_units: Some(50),
        index_read_units: vec![("one".to_owned(), 20)],
        ..Overrides::default()
    };
    world.change("a", ReplicaChange::Create("c".to_owned(), overrides)).unwrap();
    assert_eq!(units("orders"), [(5, 6), (5, 6), (50, 6)]);
    assert_eq!(["a", "b", "c"].map(|at| world.table(at).unwrap().tags.len()), [0, 1, 0]);
    world.update("c", |update| update.change.billing = Some(Billing::Provisioned(51, 7))).unwrap();
    assert_eq!(
        [units("orders"), units("orders:one")],
        [[(5, 7), (5, 7), (51, 7)], [(2, 3), (2, 3), (20, 3)]]
    );
    let removal = Overrides { read_units: Some(0), ..Overrides::default() };
    world.change("b", ReplicaChange::Update("c".to_owned(), removal)).unwrap();
    assert_eq!(units("orders"), [(5, 7); 3]);
    world.update("a", |update| update.change.billing = Some(Billing::OnDemand)).unwrap();
    assert_eq!(units("orders:one"), [(0, 0); 3]);
    fails(world.update("b", |update| update.stream = Some(StreamChange::Off)), "Cannot disable the stream");
}

#[test]
fn a_region_catches_up_with_all_changes_that_it_missed() {
    let world = World::new(&["b"]);
    let change = |change| {
        world.update("a", |update| update.index = Some(change)).unwrap();
        world.pass(1000);
    };
    change(index("one", "x"));
    world.cut.replace(vec!["ab"]);
    [IndexChange::Delete("one".to_owned()), index("two", "y"), index("one", "z")]
        .into_iter()
        .for_each(change);
    let limit =
        |at, units| world.update(at, |update| update.settings.on_demand_max.write_units = Some(units));
    let accepted = (1..300).take_while(|&units| limit("a", units).is_ok()).last();
    fails(limit("a", 1), "has missed");
    fails(limit("b", 1), "needs region a");
    world.update("b", |update| update.change.deletion_protection = Some(true)).unwrap();
    world.cut.take();
    world.pass(10_000);
    let table = world.table("b").unwrap();
    let indexes = table
        .features
        .global
        .iter()
        .map(|index| (&*index.name, &*index.key().unwrap().partition[0].name, index.status));
    assert!(indexes.eq([("two", "y", IndexStatus::Active), ("one", "z", IndexStatus::Active)]), "{table:?}");
    assert_eq!((table.settings.on_demand_max.write_units, world.members("a").as_str()), (accepted, "a1 b2"));
}

#[test]
fn a_vector_index_is_shared_by_all_regions() {
    let world = World::new(&["b"]);
    let vector = VectorIndex::new("near", "v", 3, Distance::Cosine);
    let create = IndexChange::Create(GlobalIndex::from(vector.clone()).encode());
    let add = || world.update("a", |update| update.index = Some(create.clone()));
    let provision = || world.update("b", |update| update.change.billing = Some(Billing::Provisioned(1, 1)));
    let definitions = || {
        world.pass(8000);
        let hidden = |at| world.run(world.control(at).catalogue.table("orders:near")).unwrap();
        ["a", "b", "c"].map(|at| hidden(at).map(|row| row.stored_vector_index().unwrap()))
    };
    add().unwrap();
    world.add("a", "c").unwrap();
    world.start("a", world.snapshot("a"));
    assert_eq!(definitions(), [(); 3].map(|()| Some(vector.clone())));
    fails(provision(), "PAY_PER_REQUEST");
    world.update("c", |update| update.index = Some(IndexChange::Delete("near".to_owned()))).unwrap();
    assert_eq!(definitions(), [None, None, None]);
    provision().unwrap();
    fails(add(), "PAY_PER_REQUEST");
}

#[test]
fn sse_is_shared_but_its_key_is_regional() {
    let world = World::new(&["b"]);
    let name = |at| table_security_name(world.table(at).unwrap().id, SSE_ROW);
    for (at, expected) in [("b", [Some("alias/aws/dynamodb"), Some("mine")]), ("a", [None, None])] {
        let request =
            ChangeSecurity { name: name(at), value: expected[1].map(Vec::from), expected_revision: None };
        let frame = frame::open(encode(&request, 0, 0)).unwrap();
        world.run(world.control(at).change_security(decode::<ChangeSecurity>(&frame).unwrap())).unwrap();
        world.pass(2000);
        let key =
            |at| world.run(world.control(at).catalogue.security(&name(at))).unwrap().map(|row| row.value);
        assert_eq!(["a", "b"].map(key), expected.map(|key| key.map(Vec::from)));
    }
}

#[test]
fn a_joining_replica_has_no_readable_index_and_no_restore_point() {
    for cancels in [false, true] {
        let world = World::new(&[]);
        let change = |change| {
            world.update("a", |update| update.index = Some(change)).unwrap();
            world.pass(3000);
        };
        let statuses = || -> Vec<_> {
            world.table("b").unwrap().features.global.iter().map(|index| index.status).collect()
        };
        change(index("one", "x"));
        change(index("two", "y"));
        world.stalled.set("ab");
        world.add("a", "b").unwrap();
        world.pass(5000);
        assert_eq!(statuses(), [IndexStatus::Backfilling; 2]);
        fails(world.run(world.control("b").cut_table(TABLE, None, TIMEOUT)).map(drop), "Creating");
        change(IndexChange::Delete("two".to_owned()));
        assert_eq!(statuses(), [IndexStatus::Backfilling]);
        if cancels {
            world.delete("b", "b").unwrap();
            world.pass(5000);
            assert_eq!((world.members("a").as_str(), world.table("b")), ("a1", None));
            continue;
        }
        world.stalled.set("");
        for _ in 0..400 {
            world.pass(20);
            assert!(!world.row("b").is_backfilled || statuses() == [IndexStatus::Active]);
        }
        assert_eq!(world.members("a"), "a1 b2");
    }
}

#[test]
fn capacity_can_be_raised_without_the_ordering_region_and_is_shared_on_its_return() {
    let world = World::new(&["b"]);
    let bill = |at, billing| world.update(at, |update| update.change.billing = Some(billing));
    let units = |at| world.table(at).unwrap().throughput.map(|units| (units.read_units, units.write_units));
    bill("a", Billing::Provisioned(5, 5)).unwrap();
    world.pass(2000);
    world.cut.replace(vec!["ab"]);
    fails(bill("b", Billing::Provisioned(50, 4)), "needs region a");
    fails(world.update("b", |update| update.index = Some(index("one", "x"))), "needs region a");
    bill("b", Billing::Provisioned(90, 90)).unwrap();
    bill("b", Billing::Provisioned(50, 60)).unwrap();
    bill("a", Billing::Provisioned(70, 5)).unwrap();
    assert_eq!(["a", "b"].map(units), [Some((70, 5)), Some((50, 60))]);
    world.start("b", world.snapshot("b"));
    world.cut.take();
    world.pass(8000);
    assert_eq!((["a", "b"].map(units), world.row("b").raised), ([Some((70, 60)); 2], None));
    bill("a", Billing::Provisioned(1, 1)).unwrap();
    world.pass(3000);
    assert_eq!(units("b"), Some((1, 1)));

    world.cut.replace(vec!["ab"]);
    bill("b", Billing::OnDemand).unwrap();
    world.expel("b", "a");
    world.pass(3000);
    assert_eq!((units("b"), world.members("b").as_str()), (None, "b2"));
}
