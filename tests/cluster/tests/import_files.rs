//! `evenkeel import` and ImportTable of the files that people have: what programs, spreadsheets and DynamoDB write.

use evenkeel_cluster_tests::archive::poll_until;
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::import::{CREATE, assert_imported, import};
use evenkeel_cluster_tests::{Dev, Http, data_directory, native};
use flate2::Compression;
use serde_json::{Value, json};
use std::io::Write;
use std::path::Path;

const COUNT: usize = 200;

/// DynamoDB's JSON of an item that every notation can hold.
fn typed(n: usize) -> Value {
    json!({ "pk": { "S": format!("Zürich {}", n % 7) }, "sk": { "S": format!("{n:04}") }, "v": { "S": "a, \"b\"" } })
}

fn plain(n: usize) -> Value {
    let item = typed(n);
    json!({ "pk": item["pk"]["S"], "sk": item["sk"]["S"], "v": item["v"]["S"] })
}

fn lines(items: impl Fn(usize) -> Value) -> String {
    (0..COUNT).map(|n| format!("{}\n", items(n))).collect()
}

fn csv(delimiter: char, line_end: &str) -> String {
    let row = |n: usize| {
        let item = typed(n);
        let text = |name: &str| item[name]["S"].as_str().expect("a string").replace('"', "\"\"");
        let cells = ["sk", "pk", "v"].map(|name| format!("\"{}\"", text(name)));
        cells.join(&delimiter.to_string()) + line_end
    };
    let header = format!("sk{delimiter}pk{delimiter}v{line_end}");
    std::iter::once(header).chain((0..COUNT).map(row)).collect()
}

pub fn gzip(plain: &(impl AsRef<[u8]> + ?Sized)) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain.as_ref()).and_then(|()| encoder.finish()).expect("memory takes all")
}

fn bzip2(text: &str) -> Vec<u8> {
    let mut encoder = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).expect("memory takes all")
}

fn zstd(text: &str) -> Vec<u8> {
    ruzstd::encoding::compress_to_vec(text.as_bytes(), ruzstd::encoding::CompressionLevel::Fastest)
}

fn utf16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

pub fn write(directory: &Path, name: &str, bytes: &[u8]) -> String {
    let path = directory.join(name);
    std::fs::create_dir_all(path.parent().expect("below a directory")).expect("a directory of our own");
    std::fs::write(&path, bytes).expect("a directory of our own");
    path.display().to_string()
}

async fn scan(http: &mut Http, table: &str) -> Vec<Value> {
    let (mut items, _) = http.pages("Scan", json!({ "TableName": table })).await;
    items.sort_by_key(|item| item["sk"]["S"].to_string());
    items
}

#[tokio::test]
async fn common_file_formats_are_read_directly() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let http = &mut dev.http().await;
    let files = directory.path().join("files");
    let whole = |items: fn(usize) -> Value| (0..COUNT).map(items).collect::<Value>();
    let scanned =
        json!({ "Items": whole(typed), "Count": COUNT, "ScannedCount": COUNT, "ConsumedCapacity": null });
    let cases: [(&str, Vec<u8>); 13] = [
        ("byte-order-mark.jsonl", format!("\u{feff}{}", lines(plain)).into_bytes()),
        ("array.json", whole(plain).to_string().into_bytes()),
        ("printed-array.json", format!("{:#}\n", whole(typed)).into_bytes()),
        ("printed-objects.json", (0..COUNT).map(|n| format!("{:#}\n", plain(n))).collect::<String>().into()),
        ("scan.json", format!("{scanned:#}\n").into_bytes()),
        ("scan-on-a-line.json", scanned.to_string().into_bytes()),
        ("commas.csv", csv(',', "\n").into_bytes()),
        ("semicolons.csv", format!("\u{feff}{}", csv(';', "\r\n")).into_bytes()),
        ("unicode-text.txt", utf16(&csv('\t', "\r\n"))),
        ("utf-16.json", utf16(&whole(plain).to_string())),
        ("zstandard.jsonl.zst", zstd(&lines(plain))),
        ("bzip2.jsonl.bz2", bzip2(&lines(typed))),
        ("no-suffix", gzip(&lines(typed))),
    ];
    let expected: Vec<Value> = (0..COUNT).map(typed).collect();
    for (at, (name, bytes)) in cases.iter().enumerate() {
        let (table, file) = (format!("table-{at}"), write(&files, name, bytes));
        let output = import(&dev, &table, &[&CREATE[..], &[&file]].concat(), b"");
        assert_imported(&output, COUNT);
        assert!(scan(http, &table).await == expected, "{name} reads back equal");
    }
    let all = files.display().to_string();
    let output = import(&dev, "folder", &[&CREATE[..], &[&all]].concat(), b"");
    assert_imported(&output, cases.len() * COUNT);
    assert!(scan(http, "folder").await == expected);
}

#[tokio::test]
async fn exports_to_s3_are_imported_by_their_folder_and_changes_follow() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let http = &mut dev.http().await;
    let bucket = directory.path().join("bucket");
    let manifest = |files: &[(&str, &str)]| -> String {
        let line =
            |(key, text): &(&str, &str)| json!({ "itemCount": text.lines().count(), "dataFileS3Key": key });
        files.iter().map(|file| format!("{}\n", line(file))).collect()
    };
    let data = lines(|n| json!({ "Item": typed(n) }));
    let (first, second) =
        data.split_at(data.len() / 2 + data[data.len() / 2..].find('\n').expect("lines") + 1);
    write(&bucket, "full/AWSDynamoDB/01-a/_started", b"");
    let keys = [("AWSDynamoDB/01-a/data/one.json.gz", first), ("AWSDynamoDB/01-a/data/two.json.gz", second)];
    write(&bucket, "full/AWSDynamoDB/01-a/manifest-files.json", manifest(&keys).as_bytes());
    write(&bucket, "full/AWSDynamoDB/01-a/manifest-summary.json", br#"{"outputFormat":"DYNAMODB_JSON"}"#);
    write(&bucket, "full/AWSDynamoDB/01-a/data/one.json.gz", &gzip(first));
    write(&bucket, "full/AWSDynamoDB/01-a/data/two.json.gz", &gzip(second));
    let full = bucket.join("full").display().to_string();
    assert_imported(&import(&dev, "exported", &[&CREATE[..], &[&full]].concat(), b""), COUNT);
    let mut expected: Vec<Value> = (0..COUNT).map(typed).collect();
    assert!(scan(http, "exported").await == expected);

    let change = |n: usize, image: Option<&Value>| {
        let item = typed(n);
        let mut line = json!({
            "Metadata": { "WriteTimestampMicros": { "N": "1680109764000000" } },
            "Keys": { "pk": item["pk"], "sk": item["sk"] },
            "OldImage": item,
        });
        if let Some(image) = image {
            line["NewImage"] = image.clone();
        }
        format!("{line}\n")
    };
    let mut changed = typed(5);
    changed["v"] = json!({ "N": "5" });
    let changes = change(5, Some(&changed)) + &change(9, None);
    write(
        &bucket,
        "new/AWSDynamoDB/02-b/manifest-files.json",
        manifest(&[("AWSDynamoDB/data/x.json.gz", &changes)]).as_bytes(),
    );
    write(&bucket, "new/AWSDynamoDB/data/x.json.gz", &gzip(&changes));
    let new = bucket.join("new/AWSDynamoDB/02-b").display().to_string();
    let output = import(&dev, "exported", &[&new], b"");
    assert_imported(&output, 1);
    assert!(String::from_utf8_lossy(&output.stdout).trim_end().ends_with(", 1 deleted"), "{output:?}");
    expected[5] = changed;
    expected.remove(9);
    assert!(scan(http, "exported").await == expected);
}

#[tokio::test]
async fn of_many_bad_lines_ten_are_shown_all_are_counted_and_a_file_lists_them() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let http = &mut dev.http().await;
    let pair = |n: usize| format!("{{\"pk\":\"a\",\"sk\":\"{n}\"}}\n{{\"pk\":\"a\"}}\n");
    let pairs: String = (0..50).map(pair).collect();
    let file = write(directory.path(), "clear \u{1b}[2J.jsonl", pairs.as_bytes());
    let list = directory.path().join("bad").display().to_string();
    let arguments = [&CREATE[..], &[&file]].concat();
    let output = import(&dev, "bad", &arguments, b"");
    assert_eq!(output.status.code(), Some(1));
    let logged = String::from_utf8(output.stderr).expect("text");
    let reported: Vec<&str> = logged.lines().collect();
    assert_eq!(reported.len(), 12, "{logged}");
    for (at, line) in reported[..10].iter().enumerate() {
        let place = format!(r"clear \u001b[2J.jsonl:{}: ", 2 * at + 2);
        assert!(line.contains(&place), "control characters are no commands to a terminal: {line:?}");
    }
    assert!(reported[10].contains("--bad-lines FILE"), "{logged}");
    assert!(reported[11].starts_with("evenkeel: 50 bad lines were not imported, 50 items were"), "{logged}");
    import(&dev, "bad", &[&["--bad-lines", &list], &arguments[..]].concat(), b"");
    assert_eq!(std::fs::read_to_string(&list).expect("it was written").lines().count(), 50);
    assert_eq!(http.count("bad").await, 50);
    let output = import(&dev, "bad", &[&["--bad-lines", &file], &arguments[..]].concat(), b"");
    assert!(String::from_utf8_lossy(&output.stderr).contains("is an input file"), "{output:?}");
    assert!(std::fs::read(&file).is_ok_and(|bytes| !bytes.is_empty()), "the items are still there");
}

#[tokio::test]
async fn a_file_of_another_kind_is_named_and_the_others_are_read() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let files = directory.path().join("files");
    write(&files, "1-notes.txt", b"Exported on Monday.\n");
    write(&files, "2-sheet.xlsx", b"PK\x03\x04\x14\0\x06\0");
    write(&files, "3-items.jsonl", lines(plain).as_bytes());
    let output = import(&dev, "others", &[&CREATE[..], &[&files.display().to_string()]].concat(), b"");
    let logged = String::from_utf8_lossy(&output.stderr);
    let reported =
        ["1-notes.txt:1: neither JSON nor CSV", "2-sheet.xlsx:1: this is a zip archive or a workbook"];
    assert!(reported.iter().all(|reported| logged.contains(reported)), "{logged}");
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(dev.http().await.count("others").await, COUNT as u64);
}

/// Runs ImportTable on a prefix of the bucket `files`; returns the final description.
pub async fn import_table(http: &mut Http, table: Value, format: &str, prefix: &str) -> Value {
    let source = json!({ "S3Bucket": "files", "S3KeyPrefix": prefix });
    let request =
        json!({ "S3BucketSource": source, "InputFormat": format, "TableCreationParameters": table });
    let begun = http.call("ImportTable", request).await;
    let job = json!({ "ImportArn": begun["ImportTableDescription"]["ImportArn"] });
    let is_over = |answer: &Value| answer["ImportTableDescription"]["ImportStatus"] != "IN_PROGRESS";
    poll_until(http, "DescribeImport", &job, is_over).await["ImportTableDescription"].take()
}

#[tokio::test]
async fn an_empty_bucket_makes_an_empty_table_but_a_wrong_bucket_or_prefix_fails() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let (http, bucket) = (&mut dev.http().await, directory.path().join("buckets/files"));
    let mut import = async |name| import_table(http, create_table(name, &[("pk", "S")]), "CSV", "in/").await;
    assert_eq!(import("missing").await["FailureCode"], "S3NoSuchBucket");
    std::fs::create_dir_all(&bucket).unwrap();
    assert_eq!(import("empty").await["ImportStatus"], "COMPLETED");
    write(&bucket, "other/a.csv", b"pk\na\n");
    assert_eq!(import("mistyped").await["FailureCode"], "S3NoSuchKey");
    assert_eq!(http.count("empty").await, 0);
}

fn assert_failed(description: &Value, reason: &str) {
    assert_eq!(
        [&description["ImportStatus"], &description["FailureCode"]],
        ["FAILED", "ItemValidationError"],
        "{description}"
    );
    assert!(description["FailureMessage"].to_string().contains(reason), "{reason}: {description}");
}

#[tokio::test]
async fn rejected_rows_fail_an_import_whose_table_then_stays_closed_until_it_is_deleted() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let http = &mut dev.http().await;
    let bucket = directory.path().join("buckets/files");
    // More bad rows than are logged.
    let rows = [b"sk,v,g\na,x,7\nb,CAF\xC9,\xA35\n", &b"short\n".repeat(10_000)[..], b"c,y,8\n"].concat();
    write(&bucket, "rows.csv", &rows);
    let mut table = create_table("rows", &[("sk", "S")]);
    let definition = json!({ "AttributeName": "g", "AttributeType": "N" });
    table["AttributeDefinitions"].as_array_mut().expect("a list").push(definition);
    table["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "by-g",
        "KeySchema": [{ "AttributeName": "g", "KeyType": "HASH" }],
        "Projection": { "ProjectionType": "ALL" },
    }]);
    let done = import_table(http, table.clone(), "CSV", "rows").await;
    assert_failed(&done, "rows.csv:3: this is not UTF-8");
    assert_eq!(
        ["ProcessedItemCount", "ImportedItemCount", "ErrorCount"].map(|name| &done[name]),
        [10_003, 2, 10_001]
    );
    let name = json!({ "TableName": "rows" });
    assert_eq!(http.call("DescribeTable", name.clone()).await["Table"]["TableStatus"], "CREATING");
    let put = json!({ "TableName": "rows", "Item": { "sk": { "S": "a" } } });
    assert_eq!(http.refused("PutItem", put).await.0, "ResourceNotFoundException");
    assert_eq!(http.refused("Scan", name.clone()).await.0, "ResourceNotFoundException");
    let client = native::connect(&dev.client_file()).await;
    let row = client.describe_table("rows").await.unwrap();
    // The second request finds the route in the cache.
    for _ in 0..2 {
        let errors = [client.table("rows").await.err(), client.delete_encoded(&row, b"a", false).await.err()];
        assert!(errors.iter().all(|error| format!("{error:?}").contains("its import")), "{errors:?}");
    }
    http.call("DeleteTable", name).await;
    write(&bucket, "good.csv", b"sk,g\nz,9\n");
    assert_eq!(import_table(http, table, "CSV", "good").await["ImportStatus"], "COMPLETED");
    let output = import(&dev, "rows", &["-"], &rows);
    assert_eq!(scan(http, "rows").await[1]["g"], json!({ "N": "8" }));
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("10001 bad lines were not imported, 2 items were")
    );
    let output = import(&dev, "rows", &["-"], br#"{"Items":[{"sk":{"S":"d"}}],"NextToken":"x"}"#);
    assert!(output.status.code() == Some(1) && output.stderr.starts_with(b"-:1: this scan"), "{output:?}");
}

#[tokio::test]
async fn an_export_that_contradicts_its_manifests_fails() {
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let http = &mut dev.http().await;
    let bucket = directory.path().join("buckets/files");
    let line = |n: usize| format!("{}\n", json!({ "Item": typed(n) }));
    assert_imported(
        &import(&dev, "source", &[&CREATE[..], &["-"]].concat(), (line(0) + &line(1)).as_bytes()),
        2,
    );
    let only = |folder: &Path| folder.read_dir().unwrap().next().unwrap().unwrap().path();
    let reasons = [
        "MD5 checksum",
        "has 1 items, but",
        "manifest-files.json",
        "manifest-files.md5",
        "counts 2 items, but",
    ];
    for (case, reason) in reasons.into_iter().enumerate() {
        let name = format!("case-{case}");
        let root = bucket.join(&name);
        dev.text_of(&["export", "--table", "source", "--dynamodb", root.to_str().unwrap()]);
        let export = only(&root.join("AWSDynamoDB"));
        let data = only(&export.join("data"));
        let damaged = match case {
            0 => std::fs::write(data, gzip(&(line(0) + &line(2)))),
            1 => std::fs::write(data, line(0)),
            2 => std::fs::remove_file(data),
            3 => std::fs::write(export.join("manifest-files.json"), ""),
            _ => std::fs::write(export.join("manifest-files.json"), "")
                .and(std::fs::remove_file(export.join("manifest-files.md5"))),
        };
        damaged.unwrap();
        let output = import(&dev, "source", &[root.to_str().unwrap()], b"");
        assert!(
            output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
        let prefix = if case % 2 == 0 { export.join("data") } else { root };
        let prefix = prefix.strip_prefix(&bucket).unwrap().to_str().unwrap();
        let table = create_table(&name, &[("sk", "S")]);
        assert_failed(&import_table(http, table, "DYNAMODB_JSON", prefix).await, reason);
    }
    assert_eq!(http.count("source").await, 2, "nothing is written from a file with a wrong checksum");
}
