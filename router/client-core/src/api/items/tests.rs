//! Tests of serde item conversion and key validation.

use super::key::ToKey;
use super::{Binary, Decimal, ItemFault, Set, ToItem, ToValue};
use crate::api::table_lookup::KeyHint;
use evenkeel_caller::StoredItem;
use evenkeel_model::key::encode_key;
use evenkeel_model::{
    AttributeValue, Attributes, ItemView, KeyAttribute, KeySchema, KeyType, KeyValue, Number, compact,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Wind {
    Calm,
    Force(u8),
    Gusts(u8, u8),
    Storm { name: String },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Voyage {
    ship: String,
    seal: Binary,
    wind: Wind,
    ports: Set<BTreeSet<String>>,
    crew: BTreeMap<u32, String>,
    track: Vec<(i32, Option<bool>)>,
    price: Decimal,
    distance: u128,
    tons: f64,
    draught: f32,
    nothing: (),
}

/// The same item, as far as it can be borrowed.
#[derive(Debug, PartialEq, Deserialize)]
struct Borrowed<'a> {
    ship: &'a str,
    seal: &'a [u8],
}

fn any_wind() -> impl Strategy<Value = Wind> {
    prop_oneof![
        Just(Wind::Calm),
        any::<u8>().prop_map(Wind::Force),
        any::<(u8, u8)>().prop_map(|(low, high)| Wind::Gusts(low, high)),
        "[a-z]{0,4}".prop_map(|name| Wind::Storm { name }),
    ]
}

fn any_number() -> impl Strategy<Value = Number> {
    (any::<bool>(), 1..10u128.pow(38), -130i32..=88).prop_map(|(negative, digits, exponent)| {
        let sign = if negative { "-" } else { "" };
        Number::parse(&format!("{sign}{digits}e{exponent}")).unwrap_or(Number::ZERO)
    })
}

fn any_voyage() -> impl Strategy<Value = Voyage> {
    let texts = ("[a-zé😀]{0,20}", vec(any::<u8>(), 0..20), any_wind(), btree_set("[a-z]{0,3}", 0..4));
    let lists =
        (btree_map(any::<u32>(), "[a-z]{0,3}", 0..4), vec((any::<i32>(), option::of(any::<bool>())), 0..4));
    let numbers = (any_number(), 0..10u128.pow(38), any::<i32>(), -20i32..20);
    (texts, lists, numbers).prop_map(|((ship, seal, wind, ports), (crew, track), numbers)| {
        let (price, distance, digits, exponent) = numbers;
        Voyage {
            ship,
            seal: Binary(seal),
            wind,
            ports: Set(ports),
            crew,
            track,
            price: Decimal(price),
            distance,
            tons: f64::from(digits) * 10f64.powi(exponent),
            draught: digits as f32 / 7.0,
            nothing: (),
        }
    })
}

fn stored(item: impl ToItem) -> StoredItem {
    StoredItem::new(compact::encode(&item.into_item().unwrap()).into())
}

proptest! {
    #[test]
    fn items_round_trip(voyage in any_voyage()) {
        let stored = stored(&voyage);
        prop_assert!(ItemView::check(&stored).is_ok());
        let read: Result<Voyage, ItemFault> = stored.to();
        prop_assert_eq!(read, Ok(voyage.clone()));
        let borrowed: Borrowed<'_> = stored.to().unwrap();
        prop_assert_eq!(&borrowed, &Borrowed { ship: &voyage.ship, seal: &voyage.seal.0 });
        let bytes = stored.received().as_ptr_range();
        prop_assert!(borrowed.ship.is_empty() || bytes.contains(&borrowed.ship.as_ptr()));
    }
}

#[test]
fn each_type_maps_to_an_attribute_type() {
    let item = json!({ "none": null, "flag": true, "list": [1, "a"], "map": { "b": 1.5, "a": -2 } });
    let typed = item.into_item().unwrap();
    let names = |name: &str| typed.get(name).unwrap().type_name();
    assert_eq!(["none", "flag", "list", "map"].map(names), ["NULL", "BOOL", "L", "M"]);
    assert_eq!(stored(&item).to::<serde_json::Value>(), Ok(item));

    #[derive(Serialize)]
    struct Wrapped {
        texts: Set<[&'static str; 3]>,
        numbers: Set<[u8; 2]>,
        blobs: Set<[Binary; 1]>,
        decimal: Decimal,
    }
    let wrapped = Wrapped {
        texts: Set(["b", "a", "b"]),
        numbers: Set([10, 9]),
        blobs: Set([Binary(vec![1])]),
        decimal: Decimal(Number::from(7)),
    };
    let numbers = [9u64, 10].map(Number::from).to_vec();
    let expected = Attributes::from_iter([
        ("texts", AttributeValue::Ss(vec!["a".to_owned(), "b".to_owned()])),
        ("numbers", AttributeValue::Ns(numbers)),
        ("blobs", AttributeValue::Bs(vec![vec![1]])),
        ("decimal", AttributeValue::N(Number::from(7))),
    ]);
    assert_eq!(wrapped.into_item(), Ok(expected));
}

#[test]
fn lists_sets_and_numbers_are_values_without_a_reference() {
    let ada = || "Ada".to_owned();
    assert_eq!(vec!["Ada"].into_value(), Ok(AttributeValue::L(vec![AttributeValue::S(ada())])));
    assert_eq!(Set(["Ada"]).into_value(), Ok(AttributeValue::Ss(vec![ada()])));
    let seven = Ok(AttributeValue::N(Number::from(7)));
    assert!([7u8.into_value(), 7i16.into_value(), 7usize.into_value()].iter().all(|value| *value == seven));
}

#[test]
fn types_need_not_match_the_item_exactly() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Ship {
        name: Option<String>,
        /// A number in the item.
        tons: String,
        #[serde(flatten)]
        rest: BTreeMap<String, f64>,
    }
    let item = stored(&json!({ "tons": 12.5, "crew": 7, "draught": 2.25 }));
    let rest = BTreeMap::from([("crew".to_owned(), 7.0), ("draught".to_owned(), 2.25)]);
    assert_eq!(item.to(), Ok(Ship { name: None, tons: "12.5".to_owned(), rest }));
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Price {
    net: Decimal,
    taxes: Vec<Option<Decimal>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Sale(Price),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Text { net: String },
    Price(Price),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "content")]
enum Adjacent {
    Sale(Price),
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Flattened<T> {
    #[serde(flatten)]
    inner: T,
}

fn price(net: &str, tax: &str) -> Price {
    let decimal = |text| Decimal(Number::parse(text).unwrap());
    Price { net: decimal(net), taxes: vec![None, Some(decimal(tax))] }
}

#[test]
fn decimals_are_exact_where_serde_buffers_values() {
    fn check<T: Serialize + serde::de::DeserializeOwned + PartialEq + std::fmt::Debug>(item: T) {
        assert_eq!(stored(&item).to(), Ok(item));
    }
    let numbers = [
        "12345678901234567.89",
        "19.99",
        "0.10000000000000000000000000000000000001",
        "18446744073709551617",
        "-9223372036854775809",
        "-7",
        "1.0000000000000000001e-130",
    ];
    for (net, tax) in numbers.into_iter().flat_map(|net| numbers.map(|tax| (net, tax))) {
        check(Tagged::Sale(price(net, tax)));
        check(Untagged::Price(price(net, tax)));
        check(Adjacent::Sale(price(net, tax)));
        check(Flattened { inner: price(net, tax) });
        check(Flattened { inner: Tagged::Sale(price(net, tax)) });
    }
}

#[test]
fn empty_sets_are_omitted_or_null_and_read_back() {
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Names(Vec<String>);
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Ship {
        crew: Set<Names>,
        decks: Vec<Set<Vec<u8>>>,
        variant: Result<Set<Vec<u8>>, ()>,
    }
    let ship =
        Ship { crew: Set::default(), decks: vec![Set(vec![]), Set(vec![1])], variant: Ok(Set(vec![])) };
    let item = stored(&ship);
    assert_eq!(item.to(), Ok(json!({ "decks": [null, [1]], "variant": { "Ok": null } })));
    assert_eq!(item.to::<Ship>().unwrap(), ship);
    assert_eq!(serde_json::from_value::<Ship>(json!(ship)).unwrap(), ship);
    assert_eq!(item.to(), Ok(Flattened { inner: ship }));
}

#[test]
fn buffered_decimals_that_round_to_the_same_float_are_an_error() {
    for (net, tax) in [("0.1", "0.10000000000000000001"), ("12345678901234567.89", "12345678901234567.88")] {
        let item = stored(&Tagged::Sale(price(net, tax)));
        let fault = item.to::<Tagged>().unwrap_err();
        assert!(fault.reason.starts_with("a Decimal cannot be read exactly"), "{fault}");
        assert_eq!(item.to(), Ok(price(net, tax)));
    }
}

#[test]
fn buffered_floats_stay_floats_and_no_digits_outlive_their_item() {
    #[derive(Debug, PartialEq, Deserialize)]
    struct Rough {
        net: f64,
    }
    let item = stored(&price("0.10000000000000000001", "1"));
    assert_eq!(item.to(), Ok(Flattened { inner: Rough { net: 0.1 } }));
    assert_eq!(item.to::<serde_json::Value>().unwrap()["net"], json!(0.1));
    assert_eq!(serde_json::from_str::<Decimal>("0.1").unwrap(), price("0.1", "1").net);
}

#[test]
fn type_mismatches_name_the_attribute() {
    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only read into")]
    struct Ship {
        name: String,
        cargo: Vec<Cargo>,
        wind: Wind,
    }
    #[derive(Debug, Deserialize)]
    #[expect(dead_code, reason = "only read into")]
    struct Cargo {
        what: String,
        tons: u8,
    }
    let cases = [
        ("/name", json!(true), "name", "invalid type: boolean `true`, expected a string"),
        ("/cargo/0/tons", json!(300), "cargo[0].tons", "invalid value: integer `300`, expected u8"),
        ("/cargo/0/tons", json!(1.5), "cargo[0].tons", "invalid type: floating point `1.5`, expected u8"),
        ("/cargo/0", json!({ "tons": 1 }), "cargo[0].what", "missing"),
        ("/wind", json!("Hail"), "wind", "unknown variant `Hail`"),
        ("/wind", json!(7), "wind", "an enum variant must be a string, or a map with its name"),
        ("/wind", json!({ "Force": "x" }), "wind.Force", "invalid type: string"),
        ("/wind", json!({ "Gusts": [1, 2, 3] }), "wind.Gusts", "3 elements, where 2 are expected"),
    ];
    for (place, value, attribute, reason) in cases {
        let mut item = json!({ "name": "Meteor", "cargo": [{ "what": "tea", "tons": 3 }], "wind": "Calm" });
        assert!(stored(&item).to::<Ship>().is_ok());
        *item.pointer_mut(place).unwrap() = value;
        let fault = stored(&item).to::<Ship>().unwrap_err();
        assert_eq!(fault.attribute, attribute, "{fault}");
        assert!(fault.reason.starts_with(reason), "{fault}");
    }
}

#[test]
fn unstorable_values_name_the_attribute() {
    fn fault(item: impl ToItem) -> String {
        item.into_item().unwrap_err().to_string()
    }
    let by_hand = AttributeValue::M(vec![evenkeel_model::Attribute {
        name: "flags".to_owned(),
        value: AttributeValue::L(vec![AttributeValue::Ss(Vec::new())]),
    }]);
    let cases = [
        (
            fault(&BTreeMap::from([("tons", [1.0, f64::NAN])])),
            "attribute tons[1]: The parameter cannot be converted",
        ),
        (fault(&BTreeMap::from([("tons", u128::MAX)])), "attribute tons: Attempting to store more than 38"),
        (
            fault(&BTreeMap::from([("flags", Set((1, "a")))])),
            "attribute flags: all members of a set must have the same type",
        ),
        (
            fault(&BTreeMap::from([("flags", Set([true]))])),
            "attribute flags: a set must contain strings, numbers or binaries",
        ),
        (
            fault(Attributes::from_iter([("ship", by_hand)])),
            "attribute ship.flags[0]: a set must have at least one member",
        ),
        (fault(&BTreeMap::from([((1, 2), 3)])), "map keys must be strings or numbers, not type L"),
        (fault("Meteor"), "an item must be a struct or a map, not a value of type S"),
    ];
    for (fault, expected) in cases {
        assert!(fault.starts_with(expected), "{fault}");
    }
}

#[test]
fn keys_are_checked_against_the_schema() {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    let sorted =
        KeySchema { partition: attribute("port", KeyType::S), sort: Some(attribute("number", KeyType::N)) };
    let plain = KeySchema { sort: None, ..sorted.clone() };
    let hull = KeyValue::S("Hull".to_owned());
    let one = KeyValue::N(Number::from(1));
    let key = Attributes::from_iter([("port", hull.to_attribute()), ("number", one.to_attribute())]);
    assert_eq!(("Hull", 1).into_key().attributes(&sorted), key);
    let owned = "Hull".to_owned();
    let counted = ["Meteor"].len();
    for same in [
        ("Hull", 1).into_key(),
        (&owned, 1u8).into_key(),
        (&owned, counted).into_key(),
        (owned.clone(), 1u64).into_key(),
        key.into_key(),
    ] {
        assert_eq!(same.encode(&sorted), Ok(encode_key(&hull, Some(&one))));
    }
    assert_eq!("Hull".into_key().encode(&plain), Ok(encode_key(&hull, None)));
    let cases = [
        ("Hull".into_key().encode(&sorted), "key attribute number is missing"),
        (("Hull", "1").into_key().encode(&sorted), "key attribute number is of type S, not N"),
        (7u64.into_key().encode(&plain), "key attribute port is of type N, not S"),
        ("".into_key().encode(&plain), "key attribute port is empty"),
        (("Hull", 1).into_key().encode(&plain), "the table has no sort key, but the key has a second value"),
    ];
    for (refused, expected) in cases {
        assert_eq!(refused.unwrap_err().to_string(), format!("invalid request: {expected}"));
    }
}

#[test]
fn a_key_given_as_values_is_encoded_without_its_table() {
    let hull = KeyValue::S("Hull".to_owned());
    let one = KeyValue::N(Number::from(1));
    let encoded = |hint| match hint {
        KeyHint::Encoded(key) => Some(key),
        KeyHint::Item(_) | KeyHint::Nothing => None,
    };
    assert_eq!(encoded(("Hull", 1).into_key().hint()), Some(encode_key(&hull, Some(&one))));
    assert_eq!(encoded("Hull".into_key().hint()), Some(encode_key(&hull, None)));
    let no_key = "x".repeat(1 << 20);
    assert!(matches!(no_key.into_key().hint(), KeyHint::Nothing));
    let key = Attributes::from_iter([("port", hull.to_attribute())]);
    assert!(matches!(key.into_key().hint(), KeyHint::Item(_)));
}
