//! A change record keeps only the images that its readers need, and the WAL stores each once.

use crate::harness::SECOND;
use crate::partition::world::*;
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::catalogue::features::StreamView;
use evenkeel_model::changes::Change;
use evenkeel_model::compact::Item;
use evenkeel_model::index::Projection;
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue};
use evenkeel_storage::wal::record::{Payload, record_bytes};
use evenkeel_storage::{Entry, Operation};

/// The entry that overwrites an item of 1 KiB in group `a` with another text, in this group.
fn overwrite(view: Option<StreamView>, index: Option<Projection>, group: &str) -> Entry {
    let mut features = TableFeatures::default();
    if let Some(projection) = index {
        features = by_group(9);
        features.global[0].projection = projection;
    }
    features.stream = stream(5).stream.zip(view).map(|(mut stream, view)| {
        stream.view = view;
        stream
    });
    let (mut world, leader) = World::with_leader(1);
    renew(&mut world, leader, 5, features).unwrap();
    for (group, text) in [("a", "x"), (group, "y")] {
        let item = item_of(&[
            ("group", AttributeValue::S(group.into())),
            ("text", AttributeValue::S(text.repeat(1014))),
        ]);
        let (partition, key) =
            (world.partition(leader), encode_key(&partition_key("k"), Some(&KeyValue::N(1.into()))));
        world.run(5 * SECOND, async move { partition.put(&key, &item).await }).unwrap().unwrap();
    }
    world.engine(leader).entry(ID, world.partition(leader).applied()).unwrap().0
}

#[test]
fn a_change_has_the_attributes_that_the_view_and_the_indexes_need() {
    use StreamView::*;
    let keys = || Some(Projection::KeysOnly);
    for (view, index, group, expected) in [
        (KeysOnly, None, "a", [0, 0]),
        (NewImage, None, "a", [0, 2]),
        (OldImage, None, "a", [2, 0]),
        (NewAndOldImages, None, "a", [2, 2]),
        (KeysOnly, keys(), "a", [0, 0]),
        (KeysOnly, keys(), "b", [1, 1]),
        (KeysOnly, Some(Projection::All), "a", [1, 2]),
        (NewImage, keys(), "a", [2, 2]),
        (NewImage, keys(), "b", [1, 2]),
        (OldImage, keys(), "a", [2, 1]),
    ] {
        let entry = overwrite(Some(view), index.clone(), group);
        let Some(Operation::Put { image, .. }) = entry.operations.last() else { panic!("{entry:?}") };
        let change = Change::parse(image).unwrap().1;
        let counts = [change.old, change.new]
            .map(|image| Item::check(image.unwrap()).map_or(0, |item| item.attributes().len()));
        assert_eq!(counts, expected, "{view:?}, {index:?}, {group}");
        assert_eq!([change.old_is_whole, change.new_is_whole], expected.map(|count| count == 2));
    }
}

#[test]
fn a_stream_or_an_index_adds_little_to_a_log_record() {
    let bytes = |view, index| {
        let Entry { operations, metadata, .. } = &overwrite(view, index, "a");
        record_bytes(Payload { operations, metadata, shares_images: true }.bytes()) as f64
    };
    let plain = bytes(None, None);
    for (view, index, ratio_max) in [
        (Some(StreamView::KeysOnly), None, 1.1),
        (Some(StreamView::NewImage), None, 1.15),
        (None, Some(Projection::All), 1.2),
    ] {
        let ratio = bytes(view, index) / plain;
        assert!(ratio <= ratio_max, "{view:?}: {ratio}");
    }
}
