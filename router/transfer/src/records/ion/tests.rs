//! Tests of Ion streams against a table with the key `pk` (S).

use super::*;
use crate::convert::Change;
use crate::records::Notation;
use evenkeel_model::limits::{ITEM_BYTES_MAX, NESTING_LEVELS_READ_MAX};
use evenkeel_model::{AttributeValue, KeyAttribute, KeySchema, KeyType, Number};
use ion_rs::{Element, TextFormat, v1_0};

fn records(text: Text, notation: Option<Notation>) -> Vec<Result<Change, String>> {
    let schema =
        KeySchema { partition: KeyAttribute { name: "pk".to_owned(), key_type: KeyType::S }, sort: None };
    let read = move || {
        let mut records = Records::new(text, notation, &schema, &[], &[]).unwrap();
        std::iter::from_fn(|| records.next_record(&schema).unwrap()).map(|record| record.change).collect()
    };
    std::thread::Builder::new().stack_size(crate::READER_STACK_BYTES).spawn(read).unwrap().join().unwrap()
}

fn all(bytes: impl Into<Vec<u8>>) -> Vec<Result<Change, String>> {
    records(Text::new(Box::new(io::Cursor::new(bytes.into()))), Some(Notation::Ion))
}

fn accepted(bytes: impl Into<Vec<u8>>) -> Vec<bool> {
    all(bytes).iter().map(Result::is_ok).collect()
}

fn read(line: &str) -> Result<Vec<(String, AttributeValue)>, String> {
    let item = all(line).pop().unwrap()?.item.ok_or("deleted")?;
    Ok(item.into_vec().into_iter().map(|one| (one.name, one.value)).collect())
}

fn binary(text: &str) -> Vec<u8> {
    Element::read_all(text).unwrap().encode_as(v1_0::Binary).unwrap()
}

#[test]
fn a_line_of_the_documented_example_is_read() {
    let line = "$ion_1_0 {Item:{Authors:$dynamodb_SS::[\"Author1\",\"Author2\"],pk:\"333-3333333333\",Id:103.,\
                    InPublication:false,PageCount:6d2,Price:2d3,Title:\"Book 103 Title\"}}";
    let text = |text: &str| AttributeValue::S(text.to_owned());
    let number = |number: u64| AttributeValue::N(Number::from(number));
    let expected = [
        ("Authors", AttributeValue::Ss(vec!["Author1".to_owned(), "Author2".to_owned()])),
        ("Id", number(103)),
        ("InPublication", AttributeValue::Bool(false)),
        ("PageCount", number(600)),
        ("Price", number(2000)),
        ("Title", text("Book 103 Title")),
        ("pk", text("333-3333333333")),
    ];
    let expected: Vec<_> = expected.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    assert_eq!(read(line), Ok(expected));
}

#[test]
fn names_and_texts_may_be_quoted_and_escaped() {
    let line = r#"{ Item : { pk: "a\"\x41\u00e9\U0001F600\n", 'it\'s': null, "two words": [ true, {{ AA E= }}, ], } }"#;
    let expected = [
        ("it's".to_owned(), AttributeValue::Null),
        ("pk".to_owned(), AttributeValue::S("a\"Aé😀\n".to_owned())),
        (
            "two words".to_owned(),
            AttributeValue::L(vec![AttributeValue::Bool(true), AttributeValue::B(vec![0, 1])]),
        ),
    ];
    assert_eq!(read(line), Ok(expected.to_vec()));
}

#[test]
fn a_record_of_an_incremental_export_is_its_new_image_or_a_deletion() {
    let around = |rest: &str| format!("$ion_1_0 {{Record:{{Keys:{{pk:\"a\"}},Metadata:{{At:1.}}{rest}}}}}");
    let put = read(&around(",OldImage:{pk:\"a\",n:1.},NewImage:{pk:\"a\",n:2.}"));
    assert_eq!(put.unwrap()[0], ("n".to_owned(), AttributeValue::N(Number::from(2))));
    assert_eq!(read(&around(",OldImage:{pk:\"a\"}")), Err("deleted".to_owned()));
}

#[test]
fn errors_include_the_position() {
    let deep = format!("{{Item:{{pk:\"a\",d:{}{}}}}}", "[".repeat(33), "]".repeat(33));
    let bottomless = format!("{{Item:{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
    for (line, fault) in [
        ("{Item:{pk:\"a\"}", "is not closed; skipped to the end of the file"),
        ("{Item:{pk:\"a}}\n", "a quote is not closed"),
        ("{Item:{pk:2026-01-01}}", "no type for an Ion timestamp"),
        ("{Item:{pk:$dynamodb_SS::[\"a\",\"a\"]}}", "a set must not contain duplicates"),
        ("{Item:{pk:$dynamodb_NS::[]}}", "a set must have at least one member"),
        ("{Item:{pk:\"a\"}} {}", "neither Item nor Record"),
        ("{Item:{pk:\"\\q\"}}", "malformed Ion"),
        ("{Item:{pk:{{_}}}}", "malformed Ion"),
        ("{pk:\"a\"}", "neither Item nor Record"),
        ("{Item:{n:1.}}", "key attribute \"pk\" is missing"),
        (deep.as_str(), "attribute \"d\": lists and maps nest at most"),
        (bottomless.as_str(), "lists and maps nest at most"),
    ] {
        let found = read(line).unwrap_err();
        assert!(found.contains(fault), "{}: {found}", line.get(..60).unwrap_or(line));
    }
}

#[test]
fn every_layout_and_encoding_is_recognised_and_gives_the_same_items() {
    let first = r#"{Item:{pk:"a}",name:-1.50,i:0x10,f:2.5e0,b:{{//8=}},z:null.int,m:{l:[[],{}]}}}"#;
    let second = "{Item:{pk:'''b\n''' /* } */ '''c''',nullable:$dynamodb_NS::[1,2d3],true_1:$dynamodb_BS::[{{}}],nano:0}}";
    let lines = format!("$ion_1_0 {first}\n$ion_1_0 {second}\n");
    let list = format!("[{first}, {second}]");
    assert_eq!(accepted(&*lines), [true, true], "{:?}", all(&*lines));
    let pretty: String =
        Element::read_all(&lines).unwrap().encode_as(v1_0::Text.with_format(TextFormat::Pretty)).unwrap();
    let symbols = "$ion_symbol_table::{symbols:[\"Item\"]} $ion_symbol_table::{imports:$ion_symbol_table,symbols:[\"pk\"]}";
    let streams = [
        pretty.into_bytes(),
        format!("// A comment.\n{first} {second} // Another.").into_bytes(),
        format!("{symbols} {}", list.replace("Item", "$10").replace("pk", "$11")).into_bytes(),
        binary(&lines),
        binary(&list),
        [binary(first), binary(second)].concat(),
        list.into_bytes(),
    ];
    for stream in streams {
        assert_eq!(records(Text::in_chunks(&stream), None), all(&*lines), "{}", stream.escape_ascii());
    }
}

#[test]
fn a_truncated_record_costs_only_itself() {
    let line = r#"{Item:{pk:"a",l:[1,{{AAE=}}],m:{s:$dynamodb_SS::["x"]}}}"#;
    for good in [line, "{\n  Item: {\n    pk: \"a\"\n  }\n}"] {
        for (end, marker) in (1..good.len()).flat_map(|end| [(end, ""), (end, "$ion_1_0 ")]) {
            let text = [good, &good[..end], good, good].map(|record| format!("{marker}{record}\n")).concat();
            assert_eq!(accepted(&*text), [true, false, true, true], "{text}");
        }
    }
    let one = binary(line);
    let two = binary(&line.repeat(2));
    for end in one.len() + 1..two.len() {
        assert_eq!(accepted(&two[..end]), [true, false], "{end}");
    }
}

#[test]
fn items_at_the_limits_load_and_larger_ones_are_rejected_unparsed() {
    let item = |value: String| format!("{{Item:{{pk:\"a\",v:{value}}}}} ");
    let nested = |levels| format!("{}$dynamodb_NS::[1]{}", "{a:".repeat(levels), "}".repeat(levels));
    let text = |bytes: usize| format!("\"{}\"", "x".repeat(bytes - "pkav".len()));
    let values = [
        nested(NESTING_LEVELS_READ_MAX + 1),
        nested(NESTING_LEVELS_READ_MAX),
        text(ITEM_BYTES_MAX + 1),
        text(ITEM_BYTES_MAX),
    ];
    assert_eq!(accepted(values.map(item).concat()), [false, true, false, true]);
    let nulls = |count| item(format!("[{}]", "null,".repeat(count)));
    assert!(matches!(scanner::scan(nulls(ITEM_BYTES_MAX / 2).as_bytes(), true), scanner::Scan::Value(_)));
    let found = all(nulls(ITEM_BYTES_MAX) + &nulls(1));
    assert!(matches!(&found[..], [Err(reason), Ok(_)] if reason.contains("too large")));
}

#[test]
fn damaged_binary_never_makes_the_library_panic() {
    let intact = binary(r#"{Item:{pk:"a",d:1.5,s:$dynamodb_NS::[1,2e0]}}"#);
    for at in BINARY_MARKER.len()..intact.len() {
        for bit in 0..8 {
            let mut bytes = intact.clone();
            bytes[at] ^= 1 << bit;
            assert!(!format!("{:?}", all(bytes)).contains("the parser failed"), "byte {at}, bit {bit}");
        }
    }
}

#[test]
fn unusual_names_escapes_and_floats_are_read_exactly() {
    let read = |fields: &str| read(&format!("{{Item:{{pk:\"a\",{fields}}}}}"));
    for (written, meant) in [
        (r#"$1st:"\ud83d\ude00\xe9\\udc00""#, r#"'$1st':"😀é\\udc00""#),
        ("f:0.10000000000000000555e+0", "f:0.1"),
        ("f:1.2345678901234567890123e0", "f:1.2345678901234567890123"),
    ] {
        assert_eq!(read(written).unwrap(), read(meant).unwrap());
    }
    for escape in [r"\udc00", r"\ud800\u0041", r"\UFFFFFFFF"] {
        assert!(read(&format!("s:\"{escape}\"")).unwrap_err().contains("not a valid character"));
    }
    assert!(read("$99999999999999999999999:1").unwrap_err().contains("symbol id is too large"));
}
