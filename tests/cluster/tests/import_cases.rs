//! One table of cases, run through both `evenkeel import` and ImportTable.

use crate::import_files::{import_table, write};
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::import::import;
use evenkeel_cluster_tests::{Dev, Http, data_directory};
use serde_json::json;

const A: &str = r#"{"Item":{"p":{"S":"a"}}}"#;
const B: &str = r#"{"Item":{"p":{"S":"b"}}}"#;
const PAGE: &str = r#"{"Items":[{"p":{"S":"a"}}],"Count":1}"#;
const MANIFEST: &str = r#"{"itemCount":1,"dataFileS3Key":"AWSDynamoDB/1/data/x.json"}"#;

/// The files; the keys that the command and the API load, of which the API loads none if it fails; and a part of the
/// command's warning or of the errors.
type Case<'a> = (&'a [(&'a str, &'a str)], [&'a str; 2], Result<&'a str, &'a str>);

/// In contents, `OWN` is the table's name, `PUT(x)` a request, and `LARGE` more whitespace than the longest record.
#[rustfmt::skip]
const CASES: &[Case<'_>] = &[
    (&[("1/manifest-files.json", MANIFEST), ("1/data/x.json", A)], ["a"; 2], Ok("")),
    (&[("1/manifest-files.json", MANIFEST), ("1/data/x.json", A), ("2/manifest-files.json", MANIFEST), ("2/data/x.json", B)],
        [""; 2], Err("several exports")),
    (&[("AWSDynamoDB/1/data/x.json", A), ("AWSDynamoDB/2/data/x.json", B)], [""; 2], Err("several exports")),
    (&[("1/_started", ""), ("1/data/x.json", A)], [""; 2], Err("unfinished")),
    (&[("day=1/part-0.csv", "p\na"), ("day=2/part-0.csv", "p\nb"), ("day=2/.part-0.csv.crc", "x"), ("_SUCCESS", ""),
        ("_temporary/0/part-1.csv", "p\nc")], ["ab"; 2], Ok("day=...")),
    (&[("t/schema.json", r#"{"Table":{}}"#), ("t/data/0001.json", PAGE)], ["a"; 2], Ok("schema.json")),
    (&[("t/schema.json", "{}"), ("t/data/1.json", A), ("u/schema.json", "{}"), ("u/data/1.json", B)], [""; 2], Err("several")),
    (&[("a.csv", "p\na"), ("_old.csv", "p\nb")], ["a", "ab"], Err("_old.csv")),
    (&[("a.csv", "p\na"), ("more/b.csv", "p\nb")], ["a", "ab"], Err("more/b.csv")),
    (&[("a.csv", "p\na"), ("a.csv.bak", "p\nb")], ["a"; 2], Ok("a.csv.bak")),
    (&[("a.csv", "p,v\na,1\na,2")], ["a"; 2], Err("--last-wins")),
    (&[("a.csv", "p,price (N)\na,1")], ["", "a"], Err("`p (S),price (N)`")),
    (&[("a.csv", "id,v\n")], [""; 2], Err("the key p")),
    (&[("a.csv", "id,v\n1,x\n2,p\n3,y\n")], [""; 2], Err("key")),
    (&[("a.csv", "P,v\na,p\np,2\n")], ["ap"; 2], Ok("letter case")),
    (&[("a.csv", "Sorted by,p\np,v\na,1\n")], [""; 2], Err("lines 1 and 2 both name the key")),
    (&[("a.json", A), ("b.json", r#"{"P":"b","Items":[]}"#)], ["a", ""], Err("b.json:1")),
    (&[("a.json", r#"{"OWN":[PUT(a)],"other":[PUT(b)]}"#)], ["a", ""], Err("another table")),
    (&[("a.json", r#"{"other":[PUT(b) LARGE],"OWN":[PUT(a)]}"#)], ["a", ""], Err("another table")),
    (&[("a.json", r#"{"OWN":[PUT(a)]}"#), ("b.json", r#"{"other":[PUT(b)]}"#)], ["a", ""], Err("another table")),
    (&[("a.json", r#"{"other":[PUT(b)]}"#), ("b.json", r#"{"OWN":[PUT(a)]}"#)], ["a", ""], Err("another table")),
    (&[("a.json", r#"{"other":[PUT(a)]}"#), ("b.json", r#"{"other":[PUT(b)]}"#)], ["ab"; 2], Ok("")),
    (&[("a.csv", "p,v\n")], [""; 2], Ok("no items")),
    (&[("a.json", r#"{"other":[PUT(a), LARGE PUT(b)]}"#)], ["ab"; 2], Ok("")),
];

async fn keys(http: &mut Http, table: &str) -> String {
    let (items, _) = http.pages("Scan", json!({ "TableName": table })).await;
    let mut keys: Vec<&str> = items.iter().filter_map(|item| item["p"]["S"].as_str()).collect();
    keys.sort_unstable();
    keys.concat()
}

#[tokio::test]
async fn the_command_and_the_api_choose_and_check_files_alike() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--nodes", "1"]);
    let (http, bucket) = (&mut dev.http().await, directory.path().join("buckets/files"));
    for (number, (files, expected, outcome)) in CASES.iter().enumerate() {
        let [by_command, by_api] = ["command", "api"].map(|way| {
            let table = format!("{way}-{number}");
            for (name, text) in *files {
                let text = text
                    .replace("OWN", &table)
                    .replace("PUT(", r#"{"PutRequest":{"Item":{"p":{"S":""#)
                    .replace(')', if name.ends_with(".json") { r#""}}}}"# } else { ")" });
                write(&bucket.join(&table), name, text.replace("LARGE", &" ".repeat(43_000_000)).as_bytes());
            }
            table
        });
        http.create_table(&by_command, &[("p", "S")]).await;
        let output = import(&dev, &by_command, &[&bucket.join(&by_command).to_string_lossy()], b"");
        let (Ok(part) | Err(part)) = outcome;
        let logged = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.success(), outcome.is_ok(), "{files:?}: {logged}");
        assert!(logged.contains(part) && logged.is_empty() == part.is_empty(), "{files:?}: {logged}");

        let format = if files[0].0.ends_with(".csv") { "CSV" } else { "DYNAMODB_JSON" };
        let done =
            import_table(http, create_table(&by_api, &[("p", "S")]), format, &format!("{by_api}/")).await;
        let is_complete = outcome.is_ok() || !expected[1].is_empty();
        assert_eq!(done["ImportStatus"] == "COMPLETED", is_complete, "{files:?}: {done}");
        assert!(is_complete || done["FailureMessage"].to_string().contains(part), "{files:?}: {done}");
        let loaded = if is_complete { keys(http, &by_api).await } else { String::new() };
        assert_eq!([keys(http, &by_command).await, loaded], *expected, "{files:?}");
    }
}

#[tokio::test]
async fn the_command_stops_if_its_first_ten_thousand_records_are_bad() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--nodes", "1"]);
    let (http, file) = (&mut dev.http().await, directory.path().join("rows.json"));
    http.create_table("rows", &[("p", "S")]).await;
    for (bad, loaded, message) in
        [(10_000, "", "the first 10000 records are all bad"), (9_999, "a", "9999 bad lines")]
    {
        std::fs::write(&file, "{}\n".repeat(bad) + A).unwrap();
        let output = dev.run(&["import", "--table", "rows", file.to_str().unwrap()]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
        assert_eq!((output.status.code(), keys(http, "rows").await.as_str()), (Some(1), loaded));
    }
}
