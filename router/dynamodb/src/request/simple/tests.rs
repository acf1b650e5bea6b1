//! The fast path against the general parser.

use super::*;
use crate::request::GetItem;
use evenkeel_model::compact;
use evenkeel_model::{KeyAttribute, KeyType};
use proptest::collection::{btree_map, hash_set, vec};
use proptest::prelude::*;
use serde_json::json;

/// Returns whether the fast path accepts the body. If so, it must agree with the general parser.
fn check(parser: &mut SimpleParser, body: &[u8]) -> bool {
    let shown = String::from_utf8_lossy(body);
    let check_item = |simple: &SimpleRequest<'_>, attributes: &Attributes| {
        assert_eq!(simple.item, compact::encode(attributes), "{shown}");
        let general = if simple.is_get { exact_key } else { item_key };
        for key_type in [KeyType::S, KeyType::N, KeyType::B] {
            let attribute = |name: &str| KeyAttribute { name: name.into(), key_type };
            for sort in [None, Some(attribute("b"))] {
                let schema = KeySchema { partition: attribute("a"), sort };
                let mut key = vec![7];
                let found = simple.encode_key(&schema, &mut key).map(|()| key);
                assert_eq!(found, general(&schema, attributes), "{shown}");
            }
        }
    };
    if let Some(simple) = parser.get_item(body) {
        let GetItem { table, key, consistent, capacity, projection } = GetItem::parse(body).expect(&shown);
        let expected = (table.as_given(), consistent, capacity, projection);
        assert_eq!((simple.table, simple.consistent, simple.capacity, None), expected, "{shown}");
        check_item(&simple, &key);
        return true;
    }
    let Some(simple) = parser.put_item(body) else { return false };
    let put = PutItem::parse(body).expect(&shown);
    let expected = (put.write.table.as_given(), put.write.capacity, put.returns_item());
    assert_eq!((simple.table, simple.capacity, simple.returns_item()), expected, "{shown}");
    assert!(
        simple.write.as_ref().map_or(put.write.condition.is_none(), |write| *write == put.write),
        "{shown}"
    );
    check_item(&simple, &put.item);
    true
}

/// A JSON object with distinct names in random order.
fn entries(values: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    btree_map("[ab]|[ab\0é]{1,10}", values, 0..5)
        .prop_map(|map| {
            map.iter().map(|(name, value)| format!("{}: {value}", json!(name))).collect::<Vec<_>>()
        })
        .prop_shuffle()
        .prop_map(|entries| format!("{{{}}}", entries.join(", ")))
}

fn value() -> impl Strategy<Value = String> {
    let scalar = prop_oneof![
        "(?s).{0,9}|[a-z]{0,150}\"?[a-z]{0,40}".prop_map(|text| json!({"S": text})),
        "-?[0-9]{1,19}(\\.[0-9]{1,19})?(e-?[0-9])?".prop_map(|text| json!({"N": text})),
        vec(0..3u8, 0..12).prop_map(|bytes| json!({"B": STANDARD.encode(bytes)})),
        any::<bool>().prop_map(|flag| json!({"BOOL": flag})),
        hash_set("[ab]{0,12}", 1..4).prop_map(|set| json!({"SS": set})),
        hash_set("-?[1-9]{1,3}", 1..4).prop_map(|set| json!({"NS": set})),
        hash_set("([Aa0+]{4}){0,3}", 1..4).prop_map(|set| json!({"BS": set})),
        Just(json!({"NULL": true})),
    ];
    scalar.prop_map(|value| value.to_string()).prop_recursive(3, 12, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(|list| format!(r#"{{"L":[{}]}}"#, list.join(","))),
            entries(inner).prop_map(|map| format!(r#"{{"M":{map}}}"#)),
        ]
    })
}

proptest! {
    #[test]
    fn random_items_are_encoded_as_by_the_general_parser(member in "Key|Item", item in entries(value())) {
        let body = format!(r#"{{"TableName":"orders","{member}":{item}}}"#);
        prop_assert!(check(&mut SimpleParser::default(), body.as_bytes()));
    }
}

#[test]
fn no_changed_byte_makes_the_parsers_disagree() {
    let parser = &mut SimpleParser::default();
    for body in [
        r#"{"Key":{"b":{"N":"-1.5"},"a":{"N":"0"}},"TableName":"abc","ConsistentRead":true}"#,
        r#" {"TableName":"abc","Key":{"a":{"S":"é\ud83d\uDE00\u0000\"\\\/\b\f\n\r\t"}},"ReturnConsumedCapacity":"TOTAL"}"#,
        r#"{"TableName":"abc","Item":{"a":{"B":"AA=="},"b":{"L":[{"NULL":true},{"M":{}}]}}}"#,
        r#"{"TableName":"abc","Item":{"a":{"SS":["a","d"]},"b":{"NS":["1","10"]},"c":{"BS":["aAAA","dAAA"]}}}"#,
        r#"{"ConditionExpression":"a<b","x":1,"Item":{"a":{"S":"a"}},"TableName":"abc","ReturnValues":"ALL_OLD"}"#,
    ]
    .map(str::as_bytes)
    {
        assert!(check(parser, body));
        for at in 0..body.len() {
            assert!(!check(parser, &body[..at]));
            for new in b"\"\\,:{}[] \n\x0c\0\xff+0adS".chunks(1).chain([&[][..]]) {
                check(parser, &[&body[..at], new, &body[at + 1..]].concat());
                check(parser, &[&body[..=at], new, &body[at + 1..]].concat());
            }
        }
    }
}

#[test]
fn limits_and_other_parameters_are_left_to_the_general_parser() {
    let accepts = |item: &str, more: &str| {
        check(
            &mut SimpleParser::default(),
            format!(r#"{{"TableName":"abc","Item":{{{item}}}{more}}}"#).as_bytes(),
        )
    };
    for (open, close) in [(r#"{"L":["#, "]}"), (r#"{"M":{"a":"#, "}}")] {
        let nested = |levels| format!(r#""c":{}{{"N":"1"}}{}"#, open.repeat(levels), close.repeat(levels));
        assert!(accepts(&nested(NESTING_LEVELS_MAX), "") && !accepts(&nested(NESTING_LEVELS_MAX + 1), ""));
    }
    for bytes in [0, 1024, 1025, 2048, 2049, 70_000, ITEM_BYTES_MAX] {
        let item = format!(r#""a":{{"S":"{0}"}},"b":{{"S":"{0}"}}"#, "x".repeat(bytes));
        assert_eq!(accepts(&item, ""), bytes < ITEM_BYTES_MAX);
    }
    for value in [r#""NULL":false"#, r#""S":"1","N":"1""#, r#""SS":[]"#, r#""NS":[]"#, r#""BS":[]"#] {
        assert!(!accepts(&format!(r#""a":{{{value}}}"#), ""), "{value}");
    }
    for more in [
        r#","Item":{}"#,
        r#","TableName":"abc""#,
        r#","ReturnValues":"ALL_NEW""#,
        r#","ReturnItemCollectionMetrics":"SIZE""#,
    ] {
        assert!(!accepts("", more), "{more}");
    }
}

#[test]
fn null_members_are_absent_and_left_to_the_general_parser() {
    let body = |value: &str| format!(r#"{{"TableName":"abc","Item":{{"a":{value}}}}}"#).into_bytes();
    let expected = PutItem::parse(&body(r#"{"S":"a"}"#)).unwrap();
    for member in ["N", "B", "BOOL", "NULL", "M", "L", "SS", "NS", "BS"] {
        for value in [format!(r#"{{"{member}":null,"S":"a"}}"#), format!(r#"{{"S":"a","{member}":null}}"#)] {
            assert!(!check(&mut SimpleParser::default(), &body(&value)), "{value}");
            assert_eq!(PutItem::parse(&body(&value)).unwrap(), expected, "{value}");
        }
    }
}
