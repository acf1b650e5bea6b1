//! Tests of `items`.

use evenkeel_model::key::even_bounds;
use evenkeel_sim::items::{Items, VALUES_EVERY, group, schema};

#[test]
fn each_of_the_first_partitions_has_as_many_keys_and_all_are_in_order() {
    let (partitions, keys) = (6, 4);
    let items = Items::find(partitions, keys, false);
    let bounds = even_bounds(partitions);
    let encoded: Vec<Vec<u8>> = (0..partitions * keys).map(|key| items.encoded(key)).collect();
    assert!(encoded.is_sorted());
    for (partition, own) in encoded.chunks(keys).enumerate() {
        assert!(bounds[partition] <= own[0]);
        assert!(bounds.get(partition + 1).is_none_or(|next| own[keys - 1] < *next));
    }
    let attributes = items.key_attributes(5).into_iter().collect();
    assert_eq!(schema().key_of(&attributes), Ok(items.encoded(5)));
}

#[test]
fn some_items_belong_to_no_group() {
    let loners = (1..=80).filter(|value| group(value * VALUES_EVERY).is_none());
    assert_eq!(loners.count(), 10);
    assert_eq!(group(5 * VALUES_EVERY), group(5 * VALUES_EVERY + 7), "increments do not change it");
}
