//! Rows keep their stored form, and what this release does not know.

use super::*;
use crate::catalogue::features::{Expiry, Stream, tests::all};
use crate::catalogue::stretched::{RegionChange, RegionRole};
use crate::catalogue::tests::table;
use crate::value::Attribute;
use crate::vector::{Distance, VectorIndex};

fn full_table() -> TableRow {
    let mut table = TableRow { features: all(), ..table() };
    table.features.global.insert(1, VectorIndex::new("near", "v", 3, Distance::Cosine).into());
    table.tags.insert("team".into(), "sea".into());
    table.regions.roles.insert("eu".into(), RegionRole::Witness);
    table
}

/// Adds an attribute to the row and to every map of its features, except those of key attributes. Returns their number.
fn add_later(map: &mut Vec<Attribute>) -> usize {
    let mut count = 1;
    for attribute in map.iter_mut() {
        let values = match (attribute.name.as_str(), &mut attribute.value) {
            ("local" | "global" | "vectors", AttributeValue::L(indexes)) => indexes.as_mut_slice(),
            (FEATURES | "stream" | "expiry", value) => std::slice::from_mut(value),
            _ => continue,
        };
        for value in values {
            let AttributeValue::M(inner) = value else { panic!("not a map: {value:?}") };
            count += add_later(inner);
        }
    }
    map.push(Attribute { name: "zz_later".into(), value: integer(1) });
    count
}

fn later_count(row: &TableRow) -> usize {
    format!("{:?}", row.to_attributes()).matches("zz_later").count()
}

#[test]
fn a_row_of_this_release_has_nothing_unknown() {
    let table = full_table();
    assert_eq!(TableRow::from_attributes(&table.to_attributes()), Ok(table));
}

#[test]
fn attributes_of_a_later_release_survive_changes_to_the_row() {
    let mut stored = full_table().to_attributes().into_vec();
    let added = add_later(&mut stored);
    assert_eq!(added, 10, "the row, its features, six indexes, the stream and the TTL");
    let stored = Attributes::new(stored);
    let mut row = TableRow::from_attributes(&stored).unwrap();
    assert_eq!(row.to_attributes(), stored);

    row.pay_by(None, 9);
    row.change_tags(["team"], []);
    row.features.global.swap(0, 1);
    assert_eq!(later_count(&row), added);
    assert_eq!(TableRow::from_attributes(&row.to_attributes()).unwrap().throughput, None);

    // A new index, stream or TTL does not inherit from the one that it replaces.
    row.features.global[0].made_ms += 1;
    row.features.stream = row.features.stream.map(|stream| Stream { made_ms: 99, ..stream });
    row.features.expiry = Some(Expiry { attribute: "other".into() });
    assert_eq!(later_count(&row), added - 3);
}

#[test]
fn regions_are_stored_as_the_tags_of_earlier_releases() {
    let region = |name: &str| name.to_owned();
    let apply = |row: &mut TableRow, changes: &[RegionChange]| {
        let mut set = Vec::new();
        let mut removed = Vec::new();
        for change in changes {
            change.encode(&mut set, &mut removed);
        }
        row.change_tags(removed.iter().map(String::as_str), set);
    };
    let mut row = table();
    row.change_tags([], [("evenkeel#later".into(), "x".into()), ("team".into(), "sea".into())]);
    apply(
        &mut row,
        &[
            RegionChange::SetRole { region: region("eu"), role: RegionRole::Home },
            RegionChange::SetRole { region: region("us"), role: RegionRole::Witness },
            RegionChange::DeclineRecovery { region: region("us") },
        ],
    );
    let frozen = [
        ("evenkeel#later", "x"),
        ("evenkeel#no-recovery#us", ""),
        ("evenkeel#role#eu", "home"),
        ("evenkeel#role#us", "witness"),
        ("team", "sea"),
    ];
    let stored = row.to_attributes();
    assert_eq!(
        stored.get(TAGS),
        Some(&to_map(frozen.map(|(key, value)| (key, text(value))).into_iter().collect()))
    );
    assert_eq!(TableRow::from_attributes(&stored).as_ref(), Ok(&row));
    assert!(row.tags.keys().eq(["team"]) && row.regions.without_recovery.contains("us"));

    let mut routed = stored.into_vec();
    TableRow::retain_routing_tags(&mut routed);
    let routed = TableRow::from_attributes(&Attributes::new(routed)).unwrap();
    assert!(routed.stored_tags().keys().eq(["evenkeel#role#us"]));

    apply(&mut row, &[RegionChange::Remove { region: region("us") }]);
    assert!(row.stored_tags().keys().eq(["evenkeel#later", "evenkeel#role#eu", "team"]));
}

#[test]
fn an_unfinished_import_is_stored_as_a_table_that_earlier_clients_do_not_open() {
    let mut row = table();
    for (status, stage, stored_status) in [
        (TableStatus::Creating, ImportStage::Pending, "CREATING"),
        (TableStatus::Active, ImportStage::Loading, "CREATING"),
        (TableStatus::Deleting, ImportStage::Loading, "DELETING"),
        (TableStatus::Active, ImportStage::Complete, "ACTIVE"),
    ] {
        (row.status, row.settings.import) = (status, Some(stage));
        let stored = row.to_attributes();
        assert_eq!(stored.get("status"), Some(&text(stored_status)));
        assert_eq!(stored.get(FEATURES).is_some(), stage != ImportStage::Complete);
        assert_eq!(TableRow::from_attributes(&stored).as_ref(), Ok(&row));
        assert_eq!(row.clone().for_clients().status.name(), stored_status);
    }
}
