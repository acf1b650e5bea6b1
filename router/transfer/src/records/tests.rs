//! Tests of record parsing against a table with the keys `pk` (S) and `n` (N).

use super::*;
use crate::convert::Change;
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::{AttributeValue as Value, Attributes, KeyType, Number};

fn schema() -> KeySchema {
    let attribute = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    KeySchema { partition: attribute("pk", KeyType::S), sort: Some(attribute("n", KeyType::N)) }
}

fn read(text: &str, notation: Option<Notation>, typed: &[Column]) -> Result<Vec<Record>, String> {
    let mut records = Records::new(Text::in_chunks(text), notation, &schema(), &[], typed)
        .map_err(|error| error.to_string())?;
    let mut found = Vec::new();
    while let Some(record) = records.next_record(&schema()).unwrap() {
        found.push(record);
    }
    Ok(found)
}

fn item(pk: &str, n: u64, more: &[(&str, Value)]) -> Attributes {
    let keys = [("pk", Value::S(pk.into())), ("n", Value::N(Number::from(n)))];
    keys.into_iter().chain(more.iter().cloned()).collect()
}

/// The items of a text without a bad record.
fn items(text: &str, typed: &[Column]) -> Vec<Attributes> {
    let records = read(text, None, typed).unwrap_or_else(|error| panic!("{text}: {error}"));
    records.into_iter().map(|record| record.change.unwrap().item.unwrap()).collect()
}

fn faults(text: &str) -> Vec<(u64, String)> {
    let records = read(text, None, &[]).unwrap_or_else(|error| panic!("{text}: {error}"));
    records.into_iter().filter_map(|record| Some((record.line, record.change.err()?))).collect()
}

#[test]
fn csv_is_read_as_people_and_spreadsheets_save_it() {
    let text = |value: &str| Value::S(value.to_owned());
    let expected = vec![item("a", 1, &[("v", text("x"))]), item("b", 2, &[("v", text("y"))])];
    let cases = [
        "pk,n,v\na,1,x\nb,2,y\n",
        "pk,n,v\r\na,1,x\r\nb,2,y",
        "pk;n;v\na;1;x\nb;2;y\n",
        "pk\tn\tv\na\t1\tx\nb\t2\ty\n",
        "pk|n|v\na|1|x\nb|2|y\n",
        "\"pk\",\"n\",\"v\"\n\"a\",\"1\",\"x\"\n\"b\",\"2\",\"y\"\n",
        "sep=;\npk;n;v\na;1;x\nb;2;y\n",
        "Export of today;;\n\npk;n;v\n\na;1;x\n;;\nb;2;y\n;;\n",
        "Exported:,today,noon\nBy:,ann,bob\npk,n,v\na,1,x\nb,2,y\n",
        "PK (S),N,v\na,1,x\nb,2,y\n",
        "pk, n, v\na, 1, x\n \nb, 2, \"y\"\n",
        "\"pk\", \"n\", \"v\"\na, 1, x\nb, 2, y\n",
        ",pk,n,v\n0,a,1,x\n1,b,2,y\n",
        "pk (S),\"n (N)\",v (S)\na,1,x\nb,2,y\n",
        "pk,n,v\ra,1,\"x\" \rb,2,y\r",
        "n,v,pk,\n1,x,a,\n2,y,b,\n",
        "\tpk\tn\tv\n\ta\t1\tx\n\tb\t2\ty\n",
    ];
    for case in cases {
        assert_eq!(items(case, &[]), expected, "{case}");
    }
}

#[test]
fn a_file_whose_header_is_in_doubt_is_rejected_with_the_lines() {
    let comma = Notation::CsvAs(CsvDialect { delimiter: b',', header: None });
    for (text, expected) in [
        ("Sorted by,pk,n\npk,n,v\na,1,x\n", "lines 1 and 2 both name the key"),
        ("pk,n\n\npk,n,v\na,1,x\n", "lines 1 and 3 both name the key"),
        ("Made by,ann,bob\nMade on,1,May\npk,n,v\na,1,x\n", "line 3 names the key, but the lines above it"),
    ] {
        for notation in [None, Some(comma.clone())] {
            let error = read(text, notation, &[]).err().unwrap_or_default();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
    assert_eq!(items("pk,n,v\nPK,1,N\n", &[]), [item("PK", 1, &[("v", Value::S("N".into()))])]);
}

#[test]
fn cells_are_text_unless_they_are_keys_or_a_type_is_asked_for() {
    let column = |name: &str, cell_type| Column { name: name.to_owned(), cell_type };
    let typed = [column("price", CellType::N), column("new", CellType::Bool), column("data", CellType::B)];
    let rows = "pk,n,zip,price,new,data,note\n007,1,00123,1.50,TRUE,AAE=,\"a \"\"b\"\",\n c\"\n8,2,,,,,\n";
    let expected = [
        item(
            "007",
            1,
            &[
                ("zip", Value::S("00123".into())),
                ("price", Value::N(Number::parse("1.5").unwrap())),
                ("new", Value::Bool(true)),
                ("data", Value::B(vec![0, 1])),
                ("note", Value::S("a \"b\",\n c".into())),
            ],
        ),
        item("8", 2, &[]),
    ];
    assert_eq!(items(rows, &typed), expected);
}

#[test]
fn a_typed_column_matches_another_letter_case_if_that_is_unambiguous() {
    let typed = [Column { name: "price".to_owned(), cell_type: CellType::N }];
    let price = ("price", Value::N(Number::from(7)));
    let both = [price.clone(), ("PRICE", Value::S("x".into()))];
    assert_eq!(items("pk,n,PRICE\na,1,7", &typed), [item("a", 1, &[price])]);
    assert_eq!(items("pk,n,PRICE,price\na,1,x,7", &typed), [item("a", 1, &both)]);
    let error = read("pk,n,PRICE,Price\na,1,7,7", None, &typed).err().unwrap_or_default();
    assert!(error.ends_with(r#"as ["PRICE", "Price"]; give the exact one"#), "{error}");
    let error = read("pk,n,cost\na,1,7", None, &typed).err().unwrap_or_default();
    assert!(error.contains("the header has no such column"), "{error}");
    let records = Records::new(Text::in_chunks("pk,n,PRICE\n"), None, &schema(), &[], &typed).unwrap();
    assert_eq!(records.warnings(), [r#"column "PRICE" was read as "price", which differs in letter case"#]);
}

#[test]
fn invalid_row_is_reported_by_line_and_skipped() {
    let text = "pk,n,v\na,one,x\nb,2\n,3,x\nd,4,x,more\ne,5,\"x\ny\"\nf,,x\ng,7,\"x\nh,8,x\n";
    let expected = [
        (
            2,
            r#"attribute "n": "one" is not a number; write it as in 1234.5, without a unit or thousands separator"#,
        ),
        (3, "the row has 2 cells, the header has 3"),
        (4, r#"key attribute "pk" is missing"#),
        (5, "cell 4 has no column name; name its column in the header, or remove it"),
        (8, r#"key attribute "n" is missing"#),
        (9, "a quote is opened here and not closed; close it, or double it if it belongs to the text"),
    ];
    assert_eq!(faults(text), expected.map(|(line, reason)| (line, reason.to_owned())));
    assert_eq!(read(text, None, &[]).unwrap().len(), expected.len() + 2);
}

#[test]
fn repeated_header_is_not_an_item() {
    let text = "pk,n,v\na,1,x\npk,n,v\nb,2,y\n\u{feff}\"pk\",\"n\",\"v\"\nc,3,z\n";
    let lines: Vec<u64> = faults(text).into_iter().map(|(line, _)| line).collect();
    assert_eq!(lines, [3, 5]);
    assert!(faults(text)[0].1.starts_with("this line repeats the header"));
}

#[test]
fn a_header_that_cannot_be_used_is_refused_before_anything_is_read() {
    let column = Column { name: "prise".into(), cell_type: CellType::N };
    let cases: [(&str, Option<Notation>, &[Column], &str); 5] = [
        ("id;n\n1;2\n", None, &[], "names the key pk and n; the first is \"id;n\""),
        ("any text", None, &[], "neither JSON nor CSV"),
        ("{\"pk\":\"a\",\"n\":1}", Some(Notation::Csv), &[], "neither JSON nor CSV"),
        ("pk,n,v,v\n", None, &[], "column \"v\" appears twice"),
        ("pk,n,price\n", None, &[column], "--column prise: the header has no such column"),
    ];
    for (text, notation, typed, expected) in cases {
        let error = read(text, notation, typed).err().unwrap_or_default();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn formats_mistaken_for_csv_suggest_a_remedy() {
    let archive = ["ports.csv", &"\0".repeat(248), "ustar\0", &"\0".repeat(249), "pk,n\na,1\n"].concat();
    let cases: [(&[u8], &str); 7] = [
        (b"\x39\x82,\0p\0k\0,\0n\0\n\0", "UTF-16 without a byte order mark"),
        (b"pk;n;Gr\xF6\xDFe\na;1;3\n", "the header is not UTF-8"),
        (archive.as_bytes(), "a tar archive"),
        (b"None\t2\t2\nITEMS\nPK\ta\nN\t1\n", "--output json"),
        (b"Items:\n- n:\n    N: '1'\n  pk:\n    S: a\n", "--output json"),
        (b"ConsumedCapacity: null\nCount: 2\n", "--output json"),
        (b"-----------\n|  Scan   |\n+--+--+\n", "--output json"),
    ];
    for (text, expected) in cases {
        let text = Text::new(Box::new(io::Cursor::new(text.to_vec())));
        let error = Records::new(text, None, &schema(), &[], &[]).err().map(|error| error.to_string());
        assert!(error.as_ref().is_some_and(|error| error.contains(expected)), "{expected}: {error:?}");
    }
}

#[test]
fn json_is_distinguished_from_csv_by_its_start() {
    let line = r#"{"pk":"a","n":1}"#;
    for text in [line.to_owned(), format!("\n [{line}]"), format!("{{\"Items\":[{line}]}}")] {
        assert_eq!(items(&text, &[]), [item("a", 1, &[])], "{text}");
    }
    assert_eq!(items("", &[]), []);
    assert_eq!(faults(&format!("# a comment\n{line}\n")).len(), 1, "the line after it is read");
}

#[test]
fn a_bad_first_line_does_not_decide_how_the_others_are_read() {
    let good = r#"{"pk":{"S":"a"},"n":{"N":"1"}}"#;
    let cases = [
        (
            r#"{"pk":{"S":"a"},"n":{"N":1}}"#,
            r#"attribute "n": the value of type N must be a string of digits"#,
        ),
        (r#"{"v":1}"#, r#"key attribute "pk" is missing"#),
        ("{}", r#"key attribute "pk" is missing"#),
    ];
    for (first, reason) in cases {
        assert_eq!(faults(&format!("{first}\n{good}\n{good}\n")), [(1, reason.to_owned())], "{first}");
    }
}

#[test]
fn json_error_position_is_relative_to_the_file() {
    let text = "[\n {\"pk\":\"a\",\n  \"n\" 1\n }, \n {\"pk\":\"b\",\"n\":01} ]";
    let expected =
        [(3, "malformed JSON: expected `:` at column 7"), (5, "malformed JSON: invalid number at column 17")];
    assert_eq!(faults(text), expected.map(|(line, reason)| (line, reason.to_owned())));
}

#[test]
fn requests_to_put_items_are_read_as_these_items() {
    let request = |n: u64| format!(r#"{{"PutRequest":{{"Item":{{"pk":{{"S":"a"}},"n":{{"N":"{n}"}}}}}}}}"#);
    let first = request(1);
    let second = request(2);
    let expected = [item("a", 1, &[]), item("a", 2, &[])];
    for text in [format!("{{\"Ships\": [\n  {first},\n  {second}\n]}}\n"), format!("[{first},{second}]")] {
        assert_eq!(items(&text, &[]), expected, "{text}");
    }
}

#[test]
fn an_incremental_export_puts_new_images_and_deletes_what_has_none() {
    let keys = r#""Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{"pk":{"S":"a"},"n":{"N":"1"}}"#;
    let image = r#"{"pk":{"S":"a"},"n":{"N":"1"},"v":{"S":"x"}}"#;
    let text = format!(
        "{{{keys},\"NewImage\":{image}}}\n{{{keys},\"OldImage\":{image},\"NewImage\":{image}}}\n{{{keys}}}\n{{{keys},\"OldImage\":{image}}}\n"
    );
    let changes = read(&text, None, &[]).unwrap().into_iter().map(|record| record.change.unwrap());
    let changes: Vec<Change> = changes.collect();
    let new = item("a", 1, &[("v", Value::S("x".into()))]);
    let found: Vec<_> = changes.iter().map(|change| change.item.clone()).collect();
    assert_eq!(found, [Some(new.clone()), Some(new), None, None]);
    assert!(changes.iter().all(|change| change.key == changes[0].key));
    let broken = format!("{{{keys},\"NewImage\":null}}");
    assert!(faults(&broken)[0].1.contains("malformed JSON"), "it is not taken for a deletion");
}

#[test]
fn bad_quotes_and_bad_encodings_cost_only_their_rows() {
    let cases: [(&[u8], &[bool]); 7] = [
        (b"1,CAF\xC9,\xA35\n2,b,x\n", &[false, true]),
        (b"1,a,\"Big\" ship\n2,b,5\" disk\n", &[false, true]),
        (b"1,a,\"say \\\"hi\\\" now\"\n2,b,\"C:\\\"\n", &[false, true]),
        (b"1,a,\"open\n2,b,x\n3,c,\"y\"\n4,d,z", &[false, true, true, true]),
        (b"1,a,\"open\n2,b,x\n3,c,\",y\"\n", &[false, true, true]),
        (b"1,a,\"two\n2,b,lines\" more\n3,c,x\n", &[false, false, true]),
        (b"1,\"a\n2,b,x\nc\",\"d\"e\n3,c,x\n", &[false, true]),
    ];
    for (rows, expected) in cases {
        let mut records =
            Records::new(Text::in_chunks([b"n,pk,v\n", rows].concat()), None, &schema(), &[], &[]).unwrap();
        let found = std::iter::from_fn(|| records.next_record(&schema()).unwrap());
        let found: Vec<bool> = found.map(|record| record.change.is_ok()).collect();
        assert_eq!(found, expected, "{}", rows.escape_ascii());
    }
}

#[test]
fn a_header_has_types_if_a_key_has_one() {
    let header = "pk (S),n (N),b (BOOL),z (NULL),l (L),m (M),s (SS),t (NS)";
    let row = r#"a,1,true,true,"[{""N"":""2""}]","{""k"":3}","{ ""x"" }","{ 5, 4 }""#;
    let json = r#"{"pk":{"S":"a"},"n":{"N":"1"},"b":{"BOOL":true},"z":{"NULL":true},"l":{"L":[{"N":"2"}]},
        "m":{"M":{"k":{"N":"3"}}},"s":{"SS":["x"]},"t":{"NS":["4","5"]}}"#;
    assert_eq!(items(&format!("{header}\n{row}"), &[]), items(json, &[]));
}

#[test]
fn a_suffix_that_may_be_a_type_is_an_error_that_shows_two_headers_that_work() {
    let seven = Value::N(Number::from(7));
    let text = |text: &str| Value::S(text.into());
    let as_types = [item("a", 1, &[("price", seven.clone()), ("paid", Value::Bool(true))])];
    let as_names = [item("a", 1, &[("price (N)", text("7")), ("paid (BOOL)", text("true"))])];
    for delimiter in [",", ";", "\t"] {
        let file = |header: &str| format!("{header}\na,1,7,true").replace(',', delimiter);
        let error = read(&file("pk,n,price (N),paid (BOOL)"), None, &[]).err().unwrap();
        let shown: Vec<&str> = error.split('`').collect();
        assert_eq!(items(&file(shown[1]), &[]), as_types, "{error}");
        assert_eq!(items(&file(shown[3]), &[]), as_names, "{error}");
    }
    let file = "pk,n,price (N),paid (BOOL)\na,1,7,true";
    let column = |name: &str, cell_type| Column { name: name.into(), cell_type };
    assert_eq!(items(file, &[column("price", CellType::N)]), as_types);
    assert_eq!(items(file, &["price (N)", "paid (BOOL)"].map(|name| column(name, CellType::S))), as_names);
    let by_api =
        read(file, Some(Notation::CsvAs(CsvDialect { delimiter: b',', header: None })), &[]).unwrap();
    assert_eq!(by_api[0].change.as_ref().unwrap().item.as_ref(), Some(&as_names[0]));
}

#[test]
fn columns_can_be_given_every_type_of_a_header() {
    let types = [("z", "NULL"), ("l", "L"), ("m", "M"), ("s", "SS"), ("t", "NS"), ("u", "BS")];
    let column =
        |(name, of): (&str, &str)| Column { name: name.into(), cell_type: CellType::from_name(of).unwrap() };
    // As the console of AWS saves them.
    let row =
        r#""a","1","null","[{""S"":""x""}]","{""k"":{""N"":""3""}}","[""x""]","[""5"",""4""]","[""AA==""]""#;
    let json = r#"{"pk":{"S":"a"},"n":{"N":"1"},"z":{"NULL":true},"l":{"L":[{"S":"x"}]},
        "m":{"M":{"k":{"N":"3"}}},"s":{"SS":["x"]},"t":{"NS":["4","5"]},"u":{"BS":["AA=="]}}"#;
    assert_eq!(items(&format!("pk,n,z,l,m,s,t,u\n{row}"), &types.map(column)), items(json, &[]));
}

#[test]
fn missing_pages_and_skipped_labels_are_noticed() {
    let cases = [
        (r#"{"Items":[],"LastEvaluatedKey":{"pk":{"S":"a"}}}"#, true),
        (r#"{"NextToken":"abc","Items":[]}"#, true),
        (r#"{"NextToken":"abc","Items":[]} {"Items":[]}"#, false),
        (r#"{"NextToken":null,"LastEvaluatedKey":{},"Items":[{"pk":"a","NextToken":"x"}]}"#, false),
        (",pk,n\n0,a,1\n", false),
        (",pk,n\nOslo,a,1\n", true),
    ];
    for (text, expected) in cases {
        let mut records = Records::new(Text::in_chunks(text), None, &schema(), &[], &[]).unwrap();
        while records.next_record(&schema()).unwrap().is_some() {}
        assert_eq!(records.has_next_page() == Some(true) || records.skipped().is_some(), expected, "{text}");
    }
}

#[test]
fn a_record_with_too_many_values_is_rejected_unparsed() {
    let many = "1,".repeat(3 * ITEM_BYTES_MAX);
    for text in [format!("pk,n\n{many}\na,1\n"), format!("{{\"v\":[{many}1]}}\n{{\"pk\":\"a\",\"n\":1}}")] {
        let text = Text::new(Box::new(io::Cursor::new(text)));
        let mut records = Records::new(text, None, &schema(), &[], &[]).unwrap();
        let mut next = || records.next_record(&schema()).unwrap().unwrap().change.map(drop);
        assert_eq!([next(), next()], [Err(Unreadable::TooManyValues.to_string()), Ok(())]);
    }
}
