//! Tests of what is decided across the records and sources of an import.

use super::*;
use evenkeel_model::{AttributeValue, KeyType};

/// For each record, its attribute `n` or its error; and the warnings.
#[derive(Default)]
struct Outcomes {
    records: Vec<Result<String, String>>,
    warnings: Vec<String>,
}

impl Sink for Outcomes {
    fn record(&mut self, _: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        self.records.push(change.map(|change| match change.item.unwrap().get("n") {
            Some(AttributeValue::N(number)) => number.to_string(),
            other => panic!("{other:?}"),
        }));
        ControlFlow::Continue(())
    }

    fn warning(&mut self, name: &str, text: &str) {
        self.warnings.push(format!("{name}: {text}"));
    }
}

impl Outcomes {
    /// The numbers, with `!` for each error that contains `reason`.
    fn summary(&self, reason: &str) -> String {
        let shown = self.records.iter().map(|record| match record {
            Err(error) if error.contains(reason) => "!",
            Ok(text) | Err(text) => text.as_str(),
        });
        shown.collect::<Vec<_>>().join(" ")
    }
}

fn feed() -> Feed {
    let key = |name: &str, key_type| KeyAttribute { name: name.to_owned(), key_type };
    Feed {
        sources: Vec::new(),
        notation: None,
        encoding: None,
        columns: Vec::new(),
        decimal_mark: None,
        allows_invalid_items: false,
        last_wins: false,
        shared_batches: BTreeSet::new(),
        table: "orders".to_owned(),
        schema: KeySchema { partition: key("pk", KeyType::S), sort: Some(key("n", KeyType::N)) },
        index_keys: Vec::new(),
        ttl_attribute: None,
    }
}

fn import(feed: &Feed, texts: &[impl AsRef<str>]) -> Outcomes {
    let open = |index: usize| Ok(Text::in_chunks(texts[index].as_ref()));
    let mut ahead = LookAhead::new((0..texts.len()).map(|index| format!("file{index}")).collect(), open);
    let mut outcomes = Outcomes::default();
    for index in 0..texts.len() {
        assert!(feed.read_text(index, open(index), &mut ahead, None, &mut outcomes).unwrap().is_continue());
    }
    assert!(ahead.report_missing_pages(&mut outcomes).is_continue());
    outcomes
}

/// Expands `<7>` to a put request.
fn requests(text: &str) -> String {
    text.replace('<', r#"{"PutRequest":{"Item":{"pk":{"S":"a"},"n":{"N":""#).replace('>', r#""}}}}"#)
}

#[test]
fn another_tables_requests_load_only_if_the_import_names_no_second_table() {
    let cases: [(&[&str], &str); 11] = [
        (&[r#"{"users":[<1>,<2>]}"#], "1 2"),
        (&[r#"{"users":[<1>]}"#, "pk,n\na,2", r#"{"arn:aws:dynamodb:r:1:table/users":[<3>]}"#], "1 2 3"),
        (&[r#"{"orders":[<1>]}"#, r#"{"users":[<2>]}"#], "1 !"),
        (&[r#"{"users":[<1>]}"#, r#"{"orders":[<2>]}"#], "! 2"),
        (&[r#"{"users":[<1>]}"#, r#"{"ships":[<2>]}"#], "! !"),
        (&[r#"{"users":[<1>]}"#, r#"{"Items":[<2>]}"#], "! !"),
        (&[r#"{"users":[<1>]} {"orders":[<2>]} {"pk":{"S":"a"},"n":{"N":"3"}}"#], "! 2 3"),
        (&[r#"[{"orders":[<1>]},{"users":[<2>]}]"#], "1 !"),
        (&[r#"{"users":[<1>],"orders":[<2>]}"#], "! 2"),
        (&[r#"{"users":[<1>],"orders":[]}"#], "!"),
        (&[r#"{"ships":[],"users":[<1>]}"#], "!"),
    ];
    for (texts, expected) in cases {
        let texts: Vec<String> = texts.iter().copied().map(requests).collect();
        assert_eq!(import(&feed(), &texts).summary("another table"), expected, "{texts:?}");
    }
}

#[test]
fn a_malformed_request_does_not_hide_where_the_next_table_begins() {
    for end in ["],", "\n ],"] {
        let text = format!("{{\n \"Ships\": [\n  <1>,\n  {{\"bad\" 1}}{end}\n \"Ports\": [\n  <2>\n ]\n}}");
        for (table, expected) in [("Ships", "1 ! !"), ("Ports", "! ! 2")] {
            let feed = Feed { table: table.to_owned(), ..feed() };
            assert_eq!(import(&feed, &[requests(&text)]).summary(""), expected, "{text}");
        }
    }
}

#[test]
fn a_point_that_may_separate_thousands_needs_evidence_or_an_option() {
    let cases = [
        ("pk;n\na;1.250\nb;7", None, "! 7"),
        ("pk;n\na;1.250\nb;2,5\nc;3.500", None, "! ! !"),
        ("pk;n\na;0.5\nb;1.250\nc;2,5", None, "0.5 ! !"),
        ("pk\tn\na\t1.250\nb\t1.000.000", None, "! !"),
        ("pk;n\na;1.250\nb;2.5", None, "1.25 2.5"),
        ("pk\tn\na\t1.250", None, "1.25"),
        ("pk,n\na,1.250", None, "1.25"),
        ("pk;n;text\n1.250;7;1.250", None, "7"),
        ("pk;n\na;1.250", Some(DecimalMark::Point), "1.25"),
        ("pk;n\na;1.250\nb;2,5\nc;2.5", Some(DecimalMark::Comma), "1250 2.5 !"),
    ];
    for (text, decimal_mark, expected) in cases {
        let outcomes = import(&Feed { decimal_mark, ..feed() }, &[text]);
        assert_eq!(outcomes.summary("--decimal-mark"), expected, "{text}");
    }
    let outcomes = import(&feed(), &["pk;n\na;0.5", "pk;n\na;1.250"]);
    assert_eq!(outcomes.summary(r#"attribute "n": "1.250" is ambiguous"#), "0.5 !", "each file has its own");
}

#[test]
fn the_error_for_an_ambiguous_number_names_both_readings() {
    let cases = [
        ("pk,n\na,\"15,000\"", "separator if it means 15000, or pass --decimal-mark comma if it means 15"),
        ("pk;n\na;1.250", "point if it means 1.25, or --decimal-mark comma if it means 1250"),
        ("pk;n\na;2,5", "pass --decimal-mark comma if the file has decimal commas"),
    ];
    for (text, advice) in cases {
        let error = import(&feed(), &[text]).records.remove(0).unwrap_err();
        assert!(error.ends_with(advice), "{error}");
    }
}

#[test]
fn with_a_given_decimal_point_a_comma_is_not_called_ambiguous() {
    let feed = Feed { decimal_mark: Some(DecimalMark::Point), ..feed() };
    let outcomes = import(&feed, &["pk;n\na;15,000\nb;2,5\nc;15.5"]);
    assert_eq!(outcomes.summary("without a unit or thousands separator"), "! ! 15.5");
}

#[test]
fn an_empty_source_among_others_is_named() {
    let outcomes = import(&feed(), &["", "pk,n\na,1", "pk,n\n", "[]"]);
    assert_eq!(outcomes.warnings, [0, 2, 3].map(|index| format!("file{index}: it holds no items")));
}

#[test]
fn items_that_the_api_rejects_load_only_with_the_option() {
    let levels = evenkeel_model::limits::NESTING_LEVELS_READ_MAX;
    let deep = format!(r#"{{"pk":"a","n":1,"v":{}{}}}"#, "[".repeat(levels), "]".repeat(levels));
    let texts = [
        r#"{"pk":"a","n":1,"":3}"#,
        r#"{"pk":"a","n":1,"visits":{"":3}}"#,
        r#"{"Item":{"pk":{"S":"a"},"n":{"N":"1"},"visits":{"M":{"":{"N":"3"}}}}}"#,
        r#"{Item:{pk:"a",n:1,visits:{'':3}}}"#,
        "pk (S),n (N),visits (M)\na,1,\"{\"\"\"\":3}\"",
        deep.as_str(),
    ];
    for text in texts {
        assert_eq!(import(&feed(), &[text]).summary("--allow-invalid-items"), "!", "{text}");
        let lenient = Feed { allows_invalid_items: true, ..feed() };
        assert_eq!(import(&lenient, &[text]).summary("--allow-invalid-items"), "1", "{text}");
    }
}

#[test]
fn scan_output_needs_its_last_page() {
    let more = r#"{"Items":[{"pk":"a","n":1}],"NextToken":"x"}"#;
    let last = r#"{"Items":[{"pk":"a","n":2}]}"#;
    for (texts, expected) in [
        (&[more][..], "1 !"),
        (&[more, last], "1 2"),
        (&[last, more], "2 1 !"),
        (&[more, "pk,n\na,3"], "1 3 !"),
    ] {
        assert_eq!(import(&feed(), texts).summary("output is incomplete"), expected, "{texts:?}");
    }
}

#[test]
fn what_is_skipped_although_it_may_be_data_is_an_error() {
    for text in [",pk,n\nOslo,a,1", "b,2\npk,n\na,1", r#"{"order":7,"Items":[{"pk":"a","n":1}]}"#] {
        assert_eq!(import(&feed(), &[text]).summary("skipped"), "1 !", "{text}");
    }
}

/// The items and errors of a folder with these files.
fn read_folder(feed: Feed, files: &[(&str, &str)]) -> (Vec<Attributes>, Vec<String>) {
    #[derive(Default)]
    struct Found(Vec<Attributes>, Vec<String>);
    impl Sink for Found {
        fn record(&mut self, origin: Origin, change: Result<Change, String>) -> ControlFlow<()> {
            match change {
                Ok(change) => self.0.extend(change.item),
                Err(reason) => self.1.push(format!("{}:{}: {reason}", origin.source, origin.line)),
            }
            ControlFlow::Continue(())
        }

        fn warning(&mut self, _: &str, _: &str) {}
    }
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::create_dir_all(root.path().join(name).parent().unwrap()).unwrap();
        std::fs::write(root.path().join(name), text).unwrap();
    }
    let sources = Source::named(root.path().to_str().unwrap(), &mut drop).unwrap();
    let mut found = Found::default();
    assert!(Feed { sources, ..feed }.read(|_| (), &mut found).unwrap().is_continue());
    (found.0, found.1)
}

#[test]
fn a_repeated_key_is_an_error_unless_it_is_equal_incremental_or_allowed() {
    let keys = r#""pk":{"S":"a"},"n":{"N":"1"}"#;
    let deletion = format!(r#"{{"Metadata":{{}},"Keys":{{{keys}}}}}"#);
    let change = format!(r#"{{"Metadata":{{}},"Keys":{{{keys}}},"NewImage":{{{keys}}}}}"#);
    let errors = |last_wins, later: &str| {
        read_folder(Feed { last_wins, ..feed() }, &[("a.csv", "pk,n,v\nb,1,x\na,1,x"), ("b.json", later)]).1
    };
    for later in [r#"{"v":"x","n":1.0,"pk":"a"}"#, &deletion, &change, r#"{Record:{NewImage:{pk:"a",n:1}}}"#]
    {
        assert_eq!(errors(false, later), [""; 0], "{later}");
    }
    let other = r#"{"pk":"a","n":1,"v":"y"}"#;
    let found = errors(false, other);
    assert!(
        matches!(&found[..], [one] if one.starts_with("1:1: ") && one.contains("a.csv:3 but")),
        "{found:?}"
    );
    assert_eq!(errors(true, other), [""; 0]);
}

#[test]
fn the_ttl_column_is_a_number_and_partition_folders_are_attributes() {
    let feed = Feed { ttl_attribute: Some("until".to_owned()), ..feed() };
    let text = "pk,n,until\na,1,1700000000\nb,1,2027-01-05";
    let (items, errors) = read_folder(feed, &[("at=10%3A30/a.csv", text)]);
    assert_eq!(items[0].get("until"), Some(&AttributeValue::N(1_700_000_000_u64.into())));
    assert_eq!(items[0].get("at"), Some(&AttributeValue::S("10:30".to_owned())));
    assert!(matches!(&errors[..], [one] if one.contains("is not a number")), "{errors:?}");
}
