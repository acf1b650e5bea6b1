//! Round-trip tests from export to import.

use super::*;
use crate::convert::Change;
use crate::input::{Source, Text};
use crate::records::Records;
use crate::{Feed, Origin, Sink};
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::{
    Attribute, AttributeValue as Value, Attributes, JobId, KeyAttribute, KeySchema, KeyType, Number,
    StoredHeader, Timestamp, encode_item, stamp_item,
};
use serde_json::json;
use std::ops::ControlFlow;
use std::path::Path;

fn schema() -> KeySchema {
    let partition = KeyAttribute { name: "pk".to_owned(), key_type: KeyType::S };
    KeySchema { partition, sort: None }
}

fn number(text: &str) -> Number {
    Number::parse(text).unwrap()
}

/// An item with a value of every type, and names and texts that need quotes.
fn everything(pk: &str) -> Attributes {
    let text = |text: &str| Value::S(text.to_owned());
    let numbers = ["-0.001", "0", "0.0000001", "0.5", "10.0", "1E+125", "123.45", "2000"].map(number);
    let inner = Attribute { name: "a-b".to_owned(), value: Value::N(number("1")) };
    [
        ("pk", text(pk)),
        ("$10", text("he said \"hi\"\n\t\\ 'so' \u{1}\u{7f} é 😀")),
        ("null", Value::Null),
        ("yes", Value::Bool(true)),
        ("b", Value::B(vec![0, 1, 2, 255])),
        ("bs", Value::Bs(vec![vec![], vec![120]])),
        ("l", Value::L(vec![Value::M(vec![inner]), Value::L(Vec::new()), Value::M(Vec::new())])),
        ("ns", Value::Ns(sorted(numbers))),
        ("ss", Value::Ss(vec!["a".to_owned(), "c d".to_owned()])),
    ]
    .into_iter()
    .collect()
}

fn sorted<const N: usize>(mut numbers: [Number; N]) -> Vec<Number> {
    numbers.sort();
    numbers.to_vec()
}

/// An item as it is stored, by a write of this microsecond.
fn stored(item: &Attributes, written_us: u64) -> Vec<u8> {
    let mut stored = encode_item(item);
    let header = StoredHeader::read(&stored).unwrap();
    stamp_item(&mut stored, StoredHeader { timestamp: Timestamp(written_us * 1000), ..header });
    stored
}

fn location(is_incremental: bool) -> ExportLocation {
    let id = JobId { ms: 1_489_602_797_149, random: 0x73d8_d5bc };
    ExportLocation { prefix: Some("some/prefix/".to_owned()), id, is_incremental }
}

fn begin(format: ExportFormat, is_incremental: bool) -> (Export<impl FnMut() -> u64>, File) {
    let mut random = 0u64;
    let random = move || {
        random = random.wrapping_add(0x9E37_79B9_7F4A_7C15);
        random
    };
    Export::begin(location(is_incremental), format, random)
}

fn write_all(root: &Path, files: &[File]) {
    for File { name, content } in files {
        let path = root.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
}

impl Sink for Vec<Change> {
    fn record(&mut self, _: Origin, change: Result<Change, String>) -> ControlFlow<()> {
        self.push(change.unwrap());
        ControlFlow::Continue(())
    }

    fn warning(&mut self, name: &str, text: &str) {
        panic!("{name}: {text}");
    }
}

fn changes(folder: &Path) -> Vec<Change> {
    let sources = Source::named(folder.to_str().unwrap(), &mut |warning| panic!("{warning}")).unwrap();
    let feed = Feed {
        sources,
        notation: None,
        encoding: None,
        columns: Vec::new(),
        decimal_mark: None,
        allows_invalid_items: false,
        last_wins: false,
        shared_batches: Default::default(),
        table: String::new(),
        schema: schema(),
        index_keys: Vec::new(),
        ttl_attribute: None,
    };
    let mut changes = Vec::new();
    assert!(feed.read(|_| {}, &mut changes).unwrap().is_continue());
    changes
}

#[test]
fn exported_files_read_back_equal_the_items_of_every_type() {
    for format in [ExportFormat::Json, ExportFormat::Ion] {
        let items = ["first", "second"].map(everything);
        let (mut export, started) = begin(format, false);
        for item in &items {
            let stored = stored(item, 1);
            assert_eq!(export.add_item(&Item::read(&stored).unwrap()), None);
        }
        let root = tempfile::tempdir().unwrap();
        write_all(root.path(), &[started]);
        write_all(root.path(), &export.finish(&ExportInfo::default()));
        let found = changes(&root.path().join("some/prefix"));
        let found: Vec<Attributes> = found.into_iter().map(|change| change.item.unwrap()).collect();
        assert_eq!(found, items, "{format:?}");
    }
}

/// Exports a change with this item as both images, and checks that it is imported.
fn check_change_loads(format: ExportFormat, item: &Attributes) {
    let stored = stored(item, 1);
    let view = Item::read(&stored).unwrap();
    let schema = schema();
    let change =
        ItemChange { schema: &schema, written_us: 1, old: Some(&view), new: Some(&view), keyed: &view };
    let mut line = Vec::new();
    lines::write_change(&mut line, format, &change);
    let text = Text::new(Box::new(std::io::Cursor::new(line)));
    let record = Records::new(text, None, &schema, &[], &[]).unwrap().next_record(&schema).unwrap().unwrap();
    assert!(record.change.unwrap().item.as_ref() == Some(item), "{format:?}");
}

#[test]
fn the_most_verbose_items_are_imported_again() {
    // Ion is slow to parse, and takes under half as many bytes, so a smaller item keeps the test short.
    let cases = [
        (ExportFormat::Json, Value::N(number("1E-130")), ITEM_BYTES_MAX - 8),
        (ExportFormat::Ion, Value::Bs(vec![Vec::new()]), ITEM_BYTES_MAX / 2),
    ];
    for (format, element, item_bytes) in cases {
        let list = Value::L(vec![element.clone(); item_bytes / (element.size_bytes() + 1)]);
        check_change_loads(format, &[("pk", Value::S("a".to_owned())), ("l", list)].into_iter().collect());
    }
}

#[test]
fn names_that_resemble_syntax_are_imported_again() {
    let names =
        ["Item", "Items", "PutRequest", "M", "nullable", "nano", "true_", "inf", "$", "$ion_1_0", "$1st"];
    let attributes = names.into_iter().chain(["pk"]).map(|name| (name, Value::S("a".to_owned())));
    let item: Attributes = attributes.collect();
    for format in [ExportFormat::Json, ExportFormat::Ion] {
        check_change_loads(format, &item);
        for name in names {
            let key = KeyAttribute { name: name.to_owned(), key_type: KeyType::S };
            let schema = KeySchema { partition: key, sort: None };
            let item: Attributes = [(name, Value::S("a".to_owned()))].into_iter().collect();
            let stored = stored(&item, 1);
            let mut line = Vec::new();
            lines::write_item(&mut line, format, Item::read(&stored).unwrap().attributes());
            let mut records = Records::new(Text::in_chunks(line), None, &schema, &[], &[]).unwrap();
            let change = records.next_record(&schema).unwrap().unwrap().change;
            assert_eq!(change.map(|change| change.item), Ok(Some(item)), "{format:?}");
        }
    }
}

#[test]
fn manifests_count_what_is_there_and_have_its_checksums() {
    let (mut export, started) = begin(ExportFormat::Json, false);
    let stored = stored(&everything("a"), 1);
    export.add_item(&Item::read(&stored).unwrap());
    let about = ExportInfo { table_id: "id".to_owned(), time_ms: 1_604_474_914_028, ..ExportInfo::default() };
    let files = export.finish(&about);
    let folder = "some/prefix/AWSDynamoDB/01489602797149-73d8d5bc";
    assert_eq!((started.name, started.content), (format!("{folder}/_started"), Vec::new()));
    let names: Vec<&str> = files.iter().map(|file| file.name.as_str()).collect();
    let data =
        names[0].strip_prefix(&format!("{folder}/data/")).and_then(|name| name.strip_suffix(".json.gz"));
    assert!(data.is_some_and(|name| name.len() == 26), "{names:?}");
    let about =
        ["manifest-files.md5", "manifest-files.json", "manifest-summary.md5", "manifest-summary.json"];
    assert_eq!(names[1..], about.map(|name| format!("{folder}/{name}")));
    for at in [1, 3] {
        assert_eq!(files[at].content, manifest::md5_base64(&files[at + 1].content).as_bytes());
    }
    let line: serde_json::Value = serde_json::from_slice(&files[2].content).unwrap();
    assert_eq!((&line["itemCount"], &line["dataFileS3Key"]), (&json!(1), &json!(names[0])));
    assert_eq!(line["md5Checksum"], manifest::md5_base64(&files[0].content));
    let summary: serde_json::Value = serde_json::from_slice(&files[4].content).unwrap();
    assert_eq!((&summary["itemCount"], &summary["version"]), (&json!(1), &json!("2020-06-30")));
    assert_eq!(summary["exportTime"], "2020-11-04T07:28:34.028Z");
    assert_eq!(summary["manifestFilesS3Key"], json!(names[2]));
    assert_eq!(summary["billedSizeBytes"], everything("a").size_bytes());
    assert_eq!(manifest::md5_base64(b""), "1B2M2Y8AsgTpgAmY7PhCfg==");
}

#[test]
fn an_export_of_nothing_has_an_empty_file() {
    let files = begin(ExportFormat::Ion, false).0.finish(&ExportInfo::default());
    let root = tempfile::tempdir().unwrap();
    write_all(root.path(), &files);
    assert_eq!((files.len(), changes(root.path().join("some/prefix").as_path())), (5, Vec::new()));
}

#[test]
fn changes_are_written_as_dynamodb_writes_them() {
    let item = |v: &str| -> Attributes {
        [("pk", Value::S("a".to_owned())), ("v", Value::S(v.to_owned()))].into_iter().collect()
    };
    let old = stored(&item("1"), 5);
    let new = stored(&item("2"), 1_680_109_764_000_001);
    let [old, new] = [&old, &new].map(|stored| Item::read(stored).unwrap());
    let schema = schema();
    let put = ItemChange {
        schema: &schema,
        written_us: new.header().timestamp.0 / 1000,
        old: Some(&old),
        new: Some(&new),
        keyed: &new,
    };
    let deleted = ItemChange { old: None, new: None, written_us: 7, ..put };
    let lines = |format| {
        let mut out = Vec::new();
        for change in &[put, deleted] {
            lines::write_change(&mut out, format, change);
        }
        String::from_utf8(out).unwrap()
    };
    assert_eq!(
        lines(ExportFormat::Json),
        "{\"Metadata\":{\"WriteTimestampMicros\":{\"N\":\"1680109764000001\"}},\"Keys\":{\"pk\":{\"S\":\"a\"}},\
         \"OldImage\":{\"pk\":{\"S\":\"a\"},\"v\":{\"S\":\"1\"}},\"NewImage\":{\"pk\":{\"S\":\"a\"},\"v\":{\"S\":\"2\"}}}\n\
         {\"Metadata\":{\"WriteTimestampMicros\":{\"N\":\"7\"}},\"Keys\":{\"pk\":{\"S\":\"a\"}}}\n"
    );
    assert_eq!(
        lines(ExportFormat::Ion),
        "$ion_1_0 {Record:{Keys:{pk:\"a\"},Metadata:{WriteTimestampMicros:1680109764000001.},\
         OldImage:{pk:\"a\",v:\"1\"},NewImage:{pk:\"a\",v:\"2\"}}}\n\
         $ion_1_0 {Record:{Keys:{pk:\"a\"},Metadata:{WriteTimestampMicros:7.}}}\n"
    );
    for format in [ExportFormat::Json, ExportFormat::Ion] {
        let (mut export, _) = begin(format, true);
        for change in &[put, deleted] {
            assert_eq!(export.add_change(change), None);
        }
        let about = ExportInfo { since: Some((1000, true)), ..ExportInfo::default() };
        let root = tempfile::tempdir().unwrap();
        write_all(root.path(), &export.finish(&about));
        let folder = root.path().join("some/prefix/AWSDynamoDB");
        assert!(folder.join("data").is_dir());
        let found: Vec<_> = changes(&folder).into_iter().map(|change| change.item).collect();
        assert_eq!(found, [Some(item("2")), None], "{format:?}");
    }
}

#[test]
fn ion_output_is_exact() {
    let stored = encode_item(&everything("types"));
    let mut line = Vec::new();
    lines::write_item(&mut line, ExportFormat::Ion, Item::read(&stored).unwrap().attributes());
    let expected = "$ion_1_0 {Item:{'$10':\"he said \\\"hi\\\"\\n\\t\\\\ 'so' \\x01\\x7f é 😀\",b:{{AAEC/w==}},\
                    bs:$dynamodb_BS::[{{}},{{eA==}}],l:[{'a-b':1.},[],{}],\
                    ns:$dynamodb_NS::[-0.001,0.,1d-7,0.5,1d1,123.45,2d3,1d125],'null':null,pk:\"types\",\
                    ss:$dynamodb_SS::[\"a\",\"c d\"],yes:true}}\n";
    assert_eq!(String::from_utf8(line).unwrap(), expected);
}
