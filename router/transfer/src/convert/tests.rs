//! Table-driven conversion tests: input line, format and result.

use super::*;
use AttributeValue as Value;
use evenkeel_dynamodb::request::PutItem;
use evenkeel_model::{KeyAttribute, KeyValue};

fn schema(partition: KeyType, sort: Option<KeyType>) -> KeySchema {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    KeySchema { partition: attribute("pk", partition), sort: sort.map(|of| attribute("sk", of)) }
}

fn text(value: &str) -> Value {
    Value::S(value.to_owned())
}

fn decimal(value: &str) -> Value {
    Value::N(Number::parse(value).unwrap())
}

fn of_value(line: &str, format: Format) -> Result<Value, LineError> {
    let converted = change(line, format, &schema(KeyType::S, None))?;
    Ok(converted.item.as_ref().unwrap().get("v").expect("each case has a v").clone())
}

#[test]
fn plain_values_become_the_types_that_json_has() {
    let entry = |name: &str, value| Attribute { name: name.to_owned(), value };
    let cases = [
        (r#""text""#, text("text")),
        (r#""""#, text("")),
        (r#""\u00e4\n\ud83d\ude00""#, text("ä\n😀")),
        ("1", decimal("1")),
        ("-0.5e3", decimal("-500")),
        ("1234567890123456789012345678901234567.8", decimal("1234567890123456789012345678901234567.8")),
        ("true", Value::Bool(true)),
        ("false", Value::Bool(false)),
        ("null", Value::Null),
        (r#"[1, "a", []]"#, Value::L(vec![decimal("1"), text("a"), Value::L(vec![])])),
        (r#"{"b":1, "a":{}}"#, Value::M(vec![entry("a", Value::M(vec![])), entry("b", decimal("1"))])),
        (r#"{"S":"not a type here"}"#, Value::M(vec![entry("S", text("not a type here"))])),
    ];
    for (json, expected) in cases {
        let line = format!(r#" {{"pk": "k", "v": {json} }} "#);
        assert_eq!(of_value(&line, Format::Plain), Ok(expected), "{json}");
    }
}

#[test]
fn the_name_that_serde_json_can_reserve_is_an_ordinary_key() {
    const NAME: &str = "$serde_json::private::RawValue";
    let expected = Value::M(vec![Attribute { name: NAME.to_owned(), value: text("[1]") }]);
    let plain = format!(r#"{{"pk":"k","v":{{"{NAME}":"[1]"}}}}"#);
    let typed = format!(
        r#"{{"Item":{{"{NAME}":{{"N":"1"}},"pk":{{"S":"k"}},"v":{{"M":{{"{NAME}":{{"S":"[1]"}}}}}}}}}}"#
    );
    assert_eq!(of_value(&plain, Format::Plain), Ok(expected.clone()));
    assert_eq!(of_value(&typed, Format::Dynamodb), Ok(expected));
}

#[test]
fn typed_values_are_taken_as_they_are_bare_or_under_item() {
    let entry = |name: &str, value| Attribute { name: name.to_owned(), value };
    let numbers = |texts: &[&str]| texts.iter().map(|text| Number::parse(text).unwrap()).collect();
    let cases = [
        (r#"{"S":"text"}"#, text("text")),
        (r#"{"N":"-1.50"}"#, decimal("-1.5")),
        (r#"{"B":"AAH/"}"#, Value::B(vec![0, 1, 255])),
        (r#"{"BOOL":false}"#, Value::Bool(false)),
        (r#"{"NULL":true}"#, Value::Null),
        (
            r#"{"M":{"b":{"NULL":true},"a":{"S":""}}}"#,
            Value::M(vec![entry("a", text("")), entry("b", Value::Null)]),
        ),
        (r#"{"L":[{"S":"x"},{"N":"7"}]}"#, Value::L(vec![text("x"), decimal("7")])),
        (r#"{"SS":["b","a"]}"#, Value::Ss(vec!["a".into(), "b".into()])),
        (r#"{"NS":["10","9"]}"#, Value::Ns(numbers(&["9", "10"]))),
        (r#"{"BS":["/w==","AA=="]}"#, Value::Bs(vec![vec![0], vec![255]])),
    ];
    for (json, expected) in cases {
        let bare = format!(r#"{{"pk":{{"S":"k"}},"v":{json}}}"#);
        let wrapped = format!(r#"{{"Item":{bare}}}"#);
        assert_eq!(of_value(&bare, Format::Dynamodb).as_ref(), Ok(&expected), "{bare}");
        assert_eq!(of_value(&wrapped, Format::Dynamodb).as_ref(), Ok(&expected), "{wrapped}");
    }
}

#[test]
fn the_notation_is_detected_from_one_line() {
    let cases = [
        (r#"{"pk":"k"}"#, Some(Format::Plain)),
        (r#"{"pk":{"S":"k"},"n":{"N":"1"}}"#, Some(Format::Dynamodb)),
        (r#"{"Item":{"pk":{"S":"k"}}}"#, Some(Format::Dynamodb)),
        (r#"{"Item":{"S":"an attribute named Item"}}"#, Some(Format::Dynamodb)),
        (r#"{"Item":{"pk":"k"}}"#, Some(Format::Plain)),
        (r#"{"Item":{}}"#, Some(Format::Plain)),
        (r#"{"pk":{"S":"k"},"n":1}"#, Some(Format::Dynamodb)),
        (r#"{"pk":{"S":7}}"#, Some(Format::Dynamodb)),
        (r#"{"pk":{"B":null,"L":null,"M":null,"S":"k"}}"#, Some(Format::Dynamodb)),
        (r#"{"Item":{"pk":{"M":null,"S":"k","IsMSet":false}}}"#, Some(Format::Dynamodb)),
        (r#"{"DeleteRequest":null,"PutRequest":{"Item":{"pk":{"N":null,"S":"k"}}}}"#, Some(Format::Dynamodb)),
        (r#"{"pk":{"$oid":"k"}}"#, Some(Format::Plain)),
        (r#"{"n":{"S":"k"},"pk":"k"}"#, Some(Format::Plain)),
        ("{}", Some(Format::Plain)),
        (r#"["pk"]"#, None),
        (r#"{"pk":"#, None),
        ("", None),
    ];
    for (line, expected) in cases {
        assert_eq!(detect(line, "pk"), expected, "{line}");
    }
}

#[test]
fn a_value_that_cannot_be_stored_is_refused_with_its_attribute_and_reason() {
    let deep = format!("{}1{}", "[".repeat(33), "]".repeat(33));
    let cases = [
        (Format::Plain, "1e126", "Number overflow."),
        (Format::Plain, "123456789012345678901234567890123456789", "more than 38 significant digits"),
        (Format::Plain, r#""\ud800""#, "malformed string"),
        (Format::Plain, deep.as_str(), "nest at most 31 levels"),
        (Format::Dynamodb, r#""bare""#, "expected an object with one member"),
        (Format::Dynamodb, r#"{"S":"a","N":"1"}"#, "expected an object with one member"),
        (Format::Dynamodb, r#"{"X":"a"}"#, "expected an object with one member"),
        (Format::Dynamodb, r#"{"N":1}"#, "the value of type N must be a string of digits"),
        (Format::Dynamodb, r#"{"NULL":false}"#, "the value of type NULL must be true"),
        (Format::Dynamodb, r#"{"B":"%"}"#, "binary values must be base64"),
        (Format::Dynamodb, r#"{"SS":[]}"#, "a set must have at least one member"),
        (Format::Dynamodb, r#"{"NS":["1","1.0"]}"#, "a set must not contain duplicates"),
        (Format::Dynamodb, r#"{"NS":[1]}"#, "the value of type NS must be"),
    ];
    for (format, json, reason) in cases {
        let line = match format {
            Format::Plain => format!(r#"{{"pk":"k","v":{json}}}"#),
            Format::Dynamodb => format!(r#"{{"pk":{{"S":"k"}},"v":{json}}}"#),
        };
        let error = of_value(&line, format).unwrap_err().to_string();
        assert!(error.starts_with(r#"attribute "v": "#) && error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn non_object_lines_are_rejected() {
    let keys = schema(KeyType::S, None);
    let error = |line: &str| change(line, Format::Plain, &keys).unwrap_err().to_string();
    assert_eq!(error(r#"{"pk":"#), "malformed JSON: EOF while parsing a value at column 6");
    assert_eq!(error("pk,sk"), "malformed JSON: expected value at column 1");
    assert_eq!(error("[1]"), "the line is not a JSON object");
    assert_eq!(error(r#"{"pk":"a"} {"pk":"b"}"#), "malformed JSON: trailing characters at column 12");
}

#[test]
fn key_attributes_must_be_there_with_their_type_and_size() {
    let keys = schema(KeyType::S, Some(KeyType::N));
    let long = "k".repeat(limits::PARTITION_KEY_BYTES_MAX + 1);
    let cases = [
        (r#"{"sk":1}"#.to_owned(), r#"key attribute "pk" is missing"#),
        (r#"{"pk":"a"}"#.to_owned(), r#"key attribute "sk" is missing"#),
        (r#"{"pk":"a","sk":"1"}"#.to_owned(), r#"key attribute "sk" has type S, but the table requires N"#),
        (r#"{"pk":"","sk":1}"#.to_owned(), r#"key attribute "pk" has 0 bytes; it must have 1 to 2048"#),
        (
            format!(r#"{{"pk":"{long}","sk":1}}"#),
            r#"key attribute "pk" has 2049 bytes; it must have 1 to 2048"#,
        ),
    ];
    for (line, expected) in cases {
        assert_eq!(change(&line, Format::Plain, &keys).unwrap_err().to_string(), expected);
    }
}

#[test]
fn a_binary_key_is_base64_in_plain_json_and_other_strings_stay_strings() {
    let keys = schema(KeyType::B, None);
    let converted = change(r#"{"pk":"AAE=","v":"AAE="}"#, Format::Plain, &keys).unwrap();
    assert_eq!(converted.item.as_ref().unwrap().get("pk"), Some(&Value::B(vec![0, 1])));
    assert_eq!(converted.item.as_ref().unwrap().get("v"), Some(&text("AAE=")));
    assert_eq!(converted.key, evenkeel_model::key::encode_key(&KeyValue::B(vec![0, 1]), None));
    assert!(change(r#"{"pk":"no base64"}"#, Format::Plain, &keys).is_err());
}

#[test]
fn an_item_at_the_limit_is_taken_and_one_byte_more_is_not() {
    let keys = schema(KeyType::S, None);
    let line = |bytes: usize| format!(r#"{{"pk":"k","v":"{}"}}"#, "x".repeat(bytes - "pkkv".len()));
    assert!(change(&line(limits::ITEM_BYTES_MAX), Format::Plain, &keys).is_ok());
    assert_eq!(
        change(&line(limits::ITEM_BYTES_MAX + 1), Format::Plain, &keys),
        Err(LineError::ItemSize { bytes: limits::ITEM_BYTES_MAX + 1 })
    );
}

#[test]
fn last_duplicate_name_wins() {
    assert_eq!(of_value(r#"{"pk":"k","v":1,"v":2}"#, Format::Plain), Ok(decimal("2")));
}

/// Checks that an item with these further attributes is valid here exactly if PutItem accepts it, and is the same item.
fn check_against_api(attributes: &str, is_valid: bool) {
    let line = format!(r#"{{"pk":{{"S":"k"}},{attributes}}}"#);
    let request = PutItem::parse(format!(r#"{{"TableName":"orders","Item":{line}}}"#).as_bytes());
    let converted = change(&line, Format::Dynamodb, &schema(KeyType::S, None));
    let item = converted.ok().filter(|change| change.validate().is_ok()).and_then(|change| change.item);
    assert_eq!(item.is_some(), is_valid, "{line}");
    assert_eq!(item, request.ok().map(|put| (*put.item).clone()), "{line}");
}

#[test]
fn names_and_nesting_are_valid_exactly_if_the_api_accepts_them() {
    let longest = limits::ATTRIBUTE_NAME_BYTES_MAX;
    for (bytes, is_valid) in [(0, false), (1, true), (longest, true), (longest + 1, false)] {
        let entry = format!(r#""{}":{{"N":"3"}}"#, "x".repeat(bytes));
        check_against_api(&entry, is_valid);
        check_against_api(&format!(r#""v":{{"L":[{{"M":{{{entry}}}}}]}}"#), is_valid);
    }
    for (levels, is_valid) in [(limits::NESTING_LEVELS_MAX, true), (limits::NESTING_LEVELS_MAX + 1, false)] {
        check_against_api(&format!(r#""v":{}{}"#, r#"{"L":["#.repeat(levels), "]}".repeat(levels)), is_valid);
    }
}

#[test]
fn every_notation_of_a_value_is_read_as_the_api_reads_it() {
    let leaf = r#"{"B":null,"BOOL":null,"BS":null,"L":null,"M":null,"N":null,"NS":null,"NULL":null,"S":"a","SS":null}"#;
    let levels = limits::NESTING_LEVELS_MAX;
    let deepest = format!("{}{leaf}{}", r#"{"M":null,"L":["#.repeat(levels), "]}".repeat(levels));
    let cases = [
        (leaf, true),
        (deepest.as_str(), true),
        (r#"{"L":null,"M":{"S":{"S":null,"N":"1"}}}"#, true),
        (r#"{"S":"a","IsMSet":false}"#, true),
        (r#"{"BOOL":"yes"}"#, true),
        (r#"{"L":[{"NULL":"true"}]}"#, true),
        (r#"{"M":null}"#, false),
        (r#"{"S":"a","N":"1","L":null}"#, false),
        (r#"{"S":"a","NULL":false}"#, false),
        (r#"{"L":[null]}"#, false),
        ("null", false),
    ];
    for (value, is_valid) in cases {
        check_against_api(&format!(r#""v":{value}"#), is_valid);
    }
}

#[test]
fn a_cell_is_typed_despite_null_members_but_not_with_unknown_ones() {
    let cell = |json: &str| cells::value(json, cells::CellType::Collection("L"));
    assert_eq!(cell(r#"[{"N":null,"S":"a"}]"#), Ok(Value::L(vec![text("a")])));
    let entry = |name: &str, value| Attribute { name: name.to_owned(), value };
    let plain = Value::M(vec![entry("S", text("a")), entry("width", decimal("3"))]);
    assert_eq!(cell(r#"[{"S":"a","width":3}]"#), Ok(Value::L(vec![plain])));
}
