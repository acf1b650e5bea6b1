//! Validation, the row format and the stored definition.

use super::*;
use crate::catalogue::features::IndexKind;
use crate::catalogue::features::{GlobalIndex, TableFeatures};
use crate::value::AttributeValue::{self, B, L, M, N, Null, S};
use crate::{KeyType, compact};

fn key(name: &str) -> KeyAttribute {
    KeyAttribute { name: name.to_owned(), key_type: KeyType::S }
}

fn schema() -> KeySchema {
    KeySchema { partition: key("id"), sort: None }
}

fn index() -> VectorIndex {
    let plain = VectorIndex::new("near", "v", 2, Distance::Cosine);
    VectorIndex { hash: Some(key("h")), filters: vec![key("f")], projection: Projection::KeysOnly, ..plain }
}

fn list(numbers: &[&str]) -> AttributeValue {
    L(numbers.iter().map(|number| N(Number::parse(number).unwrap())).collect())
}

fn item<const COUNT: usize>(pairs: [(&str, AttributeValue); COUNT]) -> Item<'static> {
    Item::check(compact::encode(&pairs.into_iter().collect()).leak()).unwrap()
}

#[test]
fn rows_are_frozen_and_charged_only_when_they_change() {
    let index = index();
    let hash = || ("h", S("a".into()));
    let whole = item([hash(), ("v", list(&["1", "-0.10000000001"])), ("other", Null)]);
    let row = item([hash(), ("v", B(vec![0, 0, 0x80, 0x3F, 0xCD, 0xCC, 0xCC, 0xBD]))]);
    assert_eq!(index.row(&schema(), &whole).unwrap(), row.bytes());
    assert!(index.row_key(b"key", &whole).unwrap().starts_with(&scope_prefix(&KeyValue::S("a".into()))));
    let rounded = item([hash(), ("v", list(&["1", "-0.1"]))]);
    assert_eq!(index.item_of_row(&row, true), rounded.bytes());
    assert_eq!(index.item_of_row(&row, false), item([hash()]).bytes());
    assert_eq!([Some(&rounded), None].map(|new| index.write_bytes(&schema(), Some(&whole), new)), [0, 1024]);
}

#[test]
fn an_item_at_the_size_limit_has_a_valid_row() {
    let index = VectorIndex::new("near", "v", 4096, Distance::Cosine);
    let zeros = list(&["0"; 4096]);
    let full = item([("p", B(vec![0; ITEM_BYTES_MAX - 2 - zeros.size_bytes()])), ("v", zeros)]);
    let row = index.row(&schema(), &full).unwrap();
    let mut vector = Vec::new();
    assert!(index.read_vector(&Item::check(&row).unwrap(), &mut vector));
    assert_eq!(vector, vec![0.0; 4096]);
}

#[test]
fn an_invalid_value_is_rejected_unless_the_item_already_had_it() {
    for (name, value, expected) in [
        ("v", B(vec![0; 8]), "parameter v, Expected: 32-bit floating point number list IndexName: near"),
        ("v", list(&["1"]), "Invalid size for parameter v, Expected: 2, Actual: 1 "),
        ("v", L(vec![N(1.into()), Null]), "v[1], Expected: 32-bit floating point number, Actual: NULL."),
        ("v", list(&["3.4028235e38", "-3.5e38"]), "v[1], Value: -3.5E+38 is outside"),
        ("h", S(String::new()), "empty string value"),
        ("h", S("x".repeat(2049)), "2048 bytes"),
        ("f", Null, "Attribute 'f' type mismatch. Expected: S, Actual: NULL."),
        ("f", S("x".repeat(10_241)), "10240 bytes"),
    ] {
        let item = item([(name, value)]);
        let found = index().check(&item).unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
        assert_eq!(index().check_changes(Some(&item), &item), Ok(()));
    }
    assert_eq!(index().check(&item([("f", S(String::new())), ("v", list(&["0", "1e-130"]))])), Ok(false));
}

#[test]
fn floats_of_every_magnitude_round_trip() {
    for float in (0..=u32::MAX).step_by(100_003).map(f32::from_bits).chain([f32::MAX, f32::from_bits(1)]) {
        assert_eq!(to_number(float).as_ref().and_then(to_f32), float.is_finite().then_some(float));
    }
}

#[test]
fn definitions_are_stored_apart_from_secondary_indexes() {
    let definition = VectorIndex { attribute: " a 1 ".into(), ..index() };
    let vector = GlobalIndex::from(definition.clone());
    assert_eq!(GlobalIndex::decode(&vector.encode()).unwrap().vector(), Some(definition));
    let secondary = GlobalIndex {
        kind: IndexKind::Secondary(IndexKey { partition: vec![key("g")], sort: Vec::new() }),
        ..vector.clone()
    };
    let features =
        TableFeatures { global: vec![vector.clone(), secondary, vector], ..TableFeatures::default() };
    let stored = Item::check(&features.encode()).unwrap().to_attributes();
    assert!(matches!(stored.get("global"), Some(L(indexes)) if indexes.len() == 1));
    let Some(L(vectors)) = stored.get("vectors") else { panic!("{stored:?}") };
    let M(entries) = &vectors[0] else { panic!("{stored:?}") };
    let frozen =
        "attributes dimensions distance filters hash made_ms name position projection status table vector";
    assert!(entries.iter().map(|entry| entry.name.as_str()).eq(frozen.split(' ')));
    assert_eq!(TableFeatures::decode(&features.encode()), Ok(features));
}
