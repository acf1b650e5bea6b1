//! Tests of JSON value splitting and line numbers.

use super::*;

/// The values of a text, which are the same when it comes in pieces.
fn values(text: &str) -> Vec<(u64, Result<String, Unreadable>)> {
    let whole = values_of(text.as_bytes().to_vec());
    if text.len() < 10_000 {
        assert_eq!(values_in(Text::in_chunks(text)), whole, "{text}");
    }
    whole
}

fn values_of(bytes: Vec<u8>) -> Vec<(u64, Result<String, Unreadable>)> {
    values_in(Text::new(Box::new(io::Cursor::new(bytes))))
}

fn values_in(text: Text) -> Vec<(u64, Result<String, Unreadable>)> {
    let mut values = Values::new(text, "pk");
    let mut found = Vec::new();
    while let Some(value) = values.next_value().unwrap() {
        found.push((value.line, value.text.map(str::to_owned)));
    }
    found
}

fn texts<const N: usize>(expected: [(u64, &str); N]) -> Vec<(u64, Result<String, Unreadable>)> {
    expected.into_iter().map(|(line, text)| (line, Ok(text.to_owned()))).collect()
}

#[test]
fn values_come_one_by_one_however_they_are_laid_out() {
    let a = r#"{"pk":"a"}"#;
    let b = r#"{"pk":"b"}"#;
    let pretty = "{\n  \"pk\": \"a\"\n}";
    let cases = [
        ("".to_owned(), vec![]),
        ("\r\n \n".to_owned(), vec![]),
        (a.to_owned(), texts([(1, a)])),
        (format!("{a}\n{b}\n"), texts([(1, a), (2, b)])),
        (format!("\r\n{a}\r\n\r\n{b}"), texts([(2, a), (4, b)])),
        (format!("{a}{b} {a}"), texts([(1, a), (1, b), (1, a)])),
        (format!("{a},\n{b},\n"), texts([(1, a), (2, b)])),
        // Concatenated files, each with a byte order mark.
        (format!("{a}\n\u{feff}{b}\n"), texts([(1, a), (2, b)])),
        (format!("{a}\u{feff}[{b}]\u{feff}"), texts([(1, a), (1, b)])),
        (format!("{pretty}\n{pretty}{b}"), texts([(1, pretty), (4, pretty), (6, b)])),
        (format!("[{a},{b}]"), texts([(1, a), (1, b)])),
        (format!("[\n{a}\n,\n{pretty}\n]\n[{b}]\n[]"), texts([(2, a), (4, pretty), (8, b)])),
        (format!(r#"{{"Items":[{a},{b}],"Count":2,"Other":{{"x":[1]}}}}"#), texts([(1, a), (1, b)])),
        (
            format!("{{\n \"Count\": 1,\n \"Items\": [\n  {a}\n ]\n}}\n{{\"Items\":[{b}]}}\n{a}"),
            texts([(4, a), (7, b), (8, a)]),
        ),
        (format!(r#"[{{"Items":[{a}]}},{{"Items":[{b}]}}]"#), texts([(1, a), (1, b)])),
        (r#"{"Items":[]}"#.to_owned(), vec![]),
        (r#"{"Items":[1],"pk":"a"}"#.to_owned(), texts([(1, r#"{"Items":[1],"pk":"a"}"#)])),
    ];
    for (text, expected) in cases {
        assert_eq!(values(&text), expected, "{text}");
    }
}

#[test]
fn a_list_of_items_is_read_whatever_its_size() {
    let item = format!(r#"{{"pk":"{}"}}"#, "x".repeat(1000));
    let count = (VALUE_BYTES_MAX + 2 * 1024 * 1024) / item.len();
    let text = format!(r#"{{"Items":[{}],"Count":{count}}}"#, vec![item.as_str(); count].join(","));
    let mut values = Values::new(Text::new(Box::new(io::Cursor::new(text))), "pk");
    for _ in 0..count {
        assert!(values.next_value().unwrap().unwrap().text == Ok(&item));
        assert!(values.text.buffered().len() <= VALUE_BYTES_MAX + 512 * 1024, "memory is bounded");
    }
    assert_eq!(values.next_value().unwrap(), None);
}

#[test]
fn malformed_value_does_not_affect_others() {
    let good = r#"{"pk":"a"}"#;
    let cases = [
        // Lines of their own.
        (format!("{{\"pk\":\n\n{good}\n{good}"), texts([(1, "{\"pk\":"), (3, good), (4, good)])),
        (format!("{{\"pk\":\n{good}"), texts([(1, "{\"pk\":"), (2, good)])),
        (format!("{good}}}\n{good}"), texts([(1, &format!("{good}}}")), (2, good)])),
        (format!("{good} x\n{good}"), texts([(1, &format!("{good} x")), (2, good)])),
        (format!("pk,sk\nnone\n{good}"), texts([(1, "pk,sk"), (2, "none"), (3, good)])),
        (format!("[\"bad\"]\n{good}"), texts([(1, "\"bad\""), (2, good)])),
        (format!("{{\"pk\":\"a\n{good}"), texts([(1, "{\"pk\":\"a"), (2, good)])),
        // An item over many lines, in a list.
        (
            format!("[\n  {{\n    \"pk\" \"a\",\n    \"m\": {{\n    }}\n  }},\n  {good}\n]"),
            texts([(2, "{\n    \"pk\" \"a\","), (7, good)]),
        ),
        (
            format!(
                "{{\"Items\": [\n  {{\n    \"pk\" 1\n  }}\n],\n\"Count\": 1}}\n{{\"Items\": [\n  {good}]}}"
            ),
            texts([(2, "{\n    \"pk\" 1"), (8, good)]),
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(values(&text), expected, "{text}");
    }
}

#[test]
fn truncated_file_is_reported() {
    let good = r#"{"pk":"a"}"#;
    let cut = (1, Err(Unreadable::Unclosed));
    assert_eq!(values(&format!("[{good}")), [texts([(1, good)]), vec![cut.clone()]].concat());
    assert_eq!(values(&format!("{{\"Items\":[{good},")), [texts([(1, good)]), vec![cut.clone()]].concat());
    assert_eq!(values(&format!("{{\"Items\":[{good}],\"Co")), [texts([(1, good)]), vec![cut]].concat());
    assert_eq!(values(&format!("[{good},{{\"pk\":")), texts([(1, good), (1, "{\"pk\":")]));
}

#[test]
fn what_is_lost_with_a_broken_value_is_reported() {
    let lost = |text: &str| {
        let mut values = Values::new(Text::new(Box::new(io::Cursor::new(text.to_owned()))), "pk");
        std::iter::from_fn(|| values.next_value().unwrap().map(|value| value.line_lost)).collect::<Vec<_>>()
    };
    assert_eq!(lost(r#"[{"pk":1},{"pk" 2},{"pk":3}]"#), [false, true]);
    assert_eq!(lost("[{\"pk\":1},\n{\"pk\" 2},\n{\"pk\":3}]"), [false, false, false]);
    assert_eq!(lost("{\"pk\" 2}\n{\"pk\":3}"), [false, false]);
}

#[test]
fn oversized_value_is_skipped() {
    // More than is ever buffered beyond the limit.
    const BEYOND: usize = 2 * 1024 * 1024;
    let long = |bytes: usize| format!(r#"{{"pk":"{}"}}"#, "x".repeat(bytes - r#"{"pk":""}"#.len()));
    let text = [long(VALUE_BYTES_MAX), long(VALUE_BYTES_MAX + 1), long(VALUE_BYTES_MAX + BEYOND), long(20)]
        .join("\n");
    let found = values(&text);
    assert!(found[0].1.as_ref().is_ok_and(|text| text.len() == VALUE_BYTES_MAX));
    let too_long = Err(Unreadable::TooLong);
    assert_eq!(found[1..], [(2, too_long.clone()), (3, too_long.clone()), (4, Ok(long(20)))]);
    let junk = [vec![b'x'; VALUE_BYTES_MAX + BEYOND], b"\n{}".to_vec()].concat();
    assert_eq!(values_of(junk), [(1, too_long), (2, Ok("{}".to_owned()))]);
}

#[test]
fn invalid_utf8_is_reported_with_its_position() {
    let expected = [(1, Err(Unreadable::NotUtf8(3))), (2, Ok("{}".to_owned()))];
    assert_eq!(values_of(b"{\"\xff\":1}\n{}".to_vec()), expected);
}

#[test]
fn unclosed_brackets_parse_in_linear_time() {
    let text = "{\"a\":[\n".repeat(50_000);
    assert_eq!(values(&text).len(), 50_000);
}
