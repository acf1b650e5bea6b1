//! Tests of reading and checking seeds. Loading is tested on real processes.

use super::*;
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

const ITEM: &str = r#"{"id": "a"}"#;

pub(super) fn request(name: &str) -> Value {
    json!({
        "TableName": name,
        "AttributeDefinitions": [
            { "AttributeName": "id", "AttributeType": "S" },
            { "AttributeName": "state", "AttributeType": "S" },
        ],
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "GlobalSecondaryIndexes": [{
            "IndexName": "byState",
            "KeySchema": [{ "AttributeName": "state", "KeyType": "HASH" }],
            "Projection": { "ProjectionType": "ALL" },
        }],
        "BillingMode": "PAY_PER_REQUEST",
    })
}

/// A directory with these files, and `tables.json` unless they include it.
pub(super) fn directory(files: &[(&str, &str)]) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let tables = json!(["orders", "orders.old", "users"].map(request)).to_string();
    for (name, text) in [("tables.json", tables.as_str())].iter().chain(files) {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    root
}

pub(super) fn read(root: &TempDir) -> Result<Seed, String> {
    read_with(root, &SeedOptions::default())
}

pub(super) fn read_with(root: &TempDir, options: &SeedOptions) -> Result<Seed, String> {
    let prefix = format!("{}/", root.path().display());
    Seed::read(&[root.path().to_owned()], &root.path().join("evenkeel-data"), options)
        .map_err(|error| error.to_string().replace(&prefix, ""))
}

fn batch(tables: &[&str]) -> String {
    let requests = json!([{ "PutRequest": { "Item": { "id": { "S": "b" } } } }]);
    Value::from_iter(tables.iter().map(|table| (*table, requests.clone()))).to_string()
}

#[test]
fn an_item_file_belongs_to_the_table_that_its_path_or_its_batch_names() {
    for (file, text, expected) in [
        ("orders.jsonl", ITEM, &["orders"][..]),
        ("items/orders.2.csv", "id\na\n", &["orders"]),
        ("orders.csv", "id (S),price:N (S),dc:title\na,b,c\n", &["orders"]),
        ("orders.old.json", ITEM, &["orders.old"]),
        ("dump/users/data/0001.json", ITEM, &["users"]),
        ("users/AWSDynamoDB/01-a/data/x.json", r#"{"Item":{"id":{"S":"a"}}}"#, &["users"]),
        ("orders.json", r#"{"id": "a", "KeySchema": "text"}"#, &["orders"]),
        ("orders.json", &batch(&["users"]), &["users"]),
        ("any.json", &batch(&["orders", "users"]), &["orders", "users"]),
        (
            "any.json",
            &format!(r#"{{"RequestItems": {}}}"#, batch(&["orders", "users"])),
            &["orders", "users"],
        ),
        (
            "any.json",
            &format!(r#"{{"RequestItems":{},"ReturnConsumedCapacity":"NONE"}}"#, batch(&["users"])),
            &["users"],
        ),
        ("orders.json", &format!(r#"{{"RequestItems": {}, "id": "a"}}"#, batch(&["users"])), &["orders"]),
        (".orders.json.swp", "?", &[]),
        ("orders.JSON.txt", ITEM, &["orders"]),
        ("orders.jsonl~", ITEM, &[]),
        ("orders/1.json.bak", ITEM, &[]),
        ("README.md", "Seeds", &[]),
        ("evenkeel-data/local.toml", "", &[]),
        ("orders/_SUCCESS", "", &[]),
    ] {
        let seed = read(&directory(&[(file, text)])).unwrap();
        let filled = seed.tables.iter().filter(|(_, table)| !table.files.is_empty()).map(|(name, _)| name);
        assert_eq!(Vec::from_iter(filled), expected, "{file}");
    }
    let root = directory(&[("any.json", ITEM)]);
    let given = format!("users={}", root.path().join("any.json").display());
    let seed = Seed::read(
        &[given.into(), root.path().join("tables.json")],
        Path::new("none"),
        &SeedOptions::default(),
    )
    .unwrap();
    assert_eq!(seed.tables["users"].files.len(), 1);
}

#[test]
fn the_files_of_a_config_map_are_read_once() {
    let root = directory(&[("..2027_01_04/orders.json", ITEM)]);
    std::os::unix::fs::symlink("..2027_01_04", root.path().join("..data")).unwrap();
    std::os::unix::fs::symlink("..data/orders.json", root.path().join("orders.json")).unwrap();
    let seed = read(&root).unwrap();
    assert_eq!(seed.tables["orders"].files.len(), 1);
    assert_eq!(seed.warnings, [""; 0]);
}

#[test]
fn a_bad_file_is_reported_with_its_place_and_the_reason() {
    let pretty = format!("{:#}", request("other"));
    let changed = |from, to| pretty.replacen(from, to, 1);
    for (file, text, expected) in [
        ("tables.yaml", "Seeds".to_owned(), "tables.yaml: it is neither a table definition"),
        (
            "orders.csv",
            "id,price:N\na,1".to_owned(),
            "`id (S),price (N)`. For names, add their types as well: `id (S),price:N (S)`",
        ),
        (
            "orders.csv",
            "id:S,price:N\na,1".to_owned(),
            "`id (S),price (N)`. For names, add their types as well: `id (S),price:N (S)`",
        ),
        ("orders.csv", "id (S),a (N),price:N\na,1,2".to_owned(), "`id (S),a (N),price:N (S)`"),
        ("orders.csv", "id,price (N)\na,1".to_owned(), "orders.csv:1: the header is ambiguous"),
        (
            "orders.json",
            format!("{ITEM}\n{{\"id\": \"a\", \"v\": 1}}"),
            "orders.json:2: this item has the same key",
        ),
        ("orders.json", r#"{"Items":[{"id":"a"}],"NextToken":"x"}"#.to_owned(), "output is incomplete"),
        ("orders.jsonl.old", ITEM.to_owned(), "orders.jsonl.old: this may be a backup"),
        ("orders/1.json.gz.2", ITEM.to_owned(), "1.json.gz.2: this may be a backup"),
        ("t.json", String::new(), "t.json: the file is empty"),
        ("t.json", format!("// Tables\n{pretty}"), "t.json:1: malformed table definition"),
        ("orders2.json", ITEM.to_owned(), "nor named after a defined table (orders, orders.old, users)"),
        ("orders/users.json", ITEM.to_owned(), "its path names the tables orders and users"),
        ("orders.json", batch(&["lost"]), "orders.json: its items are for table lost, which no file defines"),
        (
            "a.json",
            batch(&["users"]) + "\n" + r#"{"id":{"S":"a"}}"#,
            "a.json:2: this item is listed under no",
        ),
        ("orders.json", format!("{ITEM}\n{{}}"), "orders.json:2: key attribute \"id\" is missing"),
        ("orders.json", format!("{ITEM}\n{{\"id\": \"b\", \"state\": 1}}"), "orders.json:2: One or more"),
        ("z.json", request("users").to_string(), "z.json:1: table users is already defined at tables.json:1"),
        ("t.json", changed("\"id\",", "\"id\""), "t.json:5: malformed table definition: expected `,`"),
        ("t.json", changed("\"id\"", "7"), "t.json:4: malformed table definition: invalid type: integer"),
        ("t.json", changed("Indexes", "Indices"), "t.json:13: GlobalSecondaryIndices is not a supported"),
        ("t.json", changed("\"ALL\"", "\"ALL\", \"NonKey\": 1"), "NonKey is not a supported member"),
        ("t.json", changed("\"S\"", "\"X\""), "t.json:1: 1 validation error detected"),
        ("t.json", format!("{}\n{ITEM}", request("other")), "t.json:2: this is not a table definition"),
        ("t.json", json!({ "Table": request("other"), "Items": [] }).to_string(), "Items is not supported"),
    ] {
        let error = read(&directory(&[(file, &text)])).err().unwrap_or_default();
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_description_becomes_the_request_that_creates_the_same_table() {
    let mut described = request("other");
    let idle = json!({ "NumberOfDecreasesToday": 0, "ReadCapacityUnits": 0, "WriteCapacityUnits": 0 });
    described["GlobalSecondaryIndexes"][0]["ProvisionedThroughput"] = idle.clone();
    described["GlobalSecondaryIndexes"][0]["IndexStatus"] = json!("ACTIVE");
    described["ProvisionedThroughput"] = idle;
    described["BillingModeSummary"] = json!({ "BillingMode": described["BillingMode"].take() });
    described["TableClassSummary"] = json!({ "TableClass": "STANDARD_INFREQUENT_ACCESS" });
    described["CreationDateTime"] = json!("2027-01-04T10:00:00+01:00");
    described["LocalSecondaryIndexes"] = json!([]);
    described["Replicas"] = json!([{ "RegionName": "eu-west-1" }]);
    let mut expected = request("other");
    expected["TableClass"] = json!("STANDARD_INFREQUENT_ACCESS");
    let with_metadata = json!({ "TableDescription": described, "ResponseMetadata": {} });
    for value in [json!({ "Table": described }), with_metadata, described] {
        let root = directory(&[]);
        // As PowerShell redirects it.
        let text = format!("\u{feff}{value:#}").replace('\n', "\r\n");
        fs::write(root.path().join("t"), Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)))
            .unwrap();
        let seed = read(&root).unwrap();
        let request: Value = serde_json::from_slice(&seed.tables["other"].definition.request).unwrap();
        assert_eq!(request, expected);
        assert!(matches!(&seed.warnings[..], [text] if text.contains("Replicas is not applied")));
    }
}

#[test]
fn items_that_would_be_missing_get_a_warning() {
    let root = directory(&[("orders.json", &format!("{ITEM}\n{ITEM}")), ("users.json", "")]);
    fs::write(root.path().join("users.csv"), "id,State\na,open\n").unwrap();
    let warnings = read(&root).unwrap().warnings.join("\n");
    assert!(!warnings.contains("orders.json"), "equal items do not conflict: {warnings}");
    assert!(warnings.contains("users.csv:2: \"State\" differs in letter case"), "{warnings}");
    assert!(warnings.contains("users.json: it holds no items"), "{warnings}");
}

#[test]
fn a_second_file_of_a_table_must_be_neither_a_copy_nor_elsewhere_nor_in_conflict() {
    let (other, changed) = (r#"{"id": "b"}"#, r#"{"id": "a", "v": 1}"#);
    for (file, text, expected) in [
        ("orders.2.json", other, ""),
        ("orders/1.json", other, ""),
        ("orders.old.json", other, ""),
        ("orders.json.bak", changed, ""),
        ("orders.bak.json", other, "orders.bak.json: this may be a backup"),
        ("backup/orders.json", other, "also has items in another folder"),
        ("orders/old/1.json", other, "also has items in another folder"),
        ("orders.2.json", changed, "orders.json:1: this item has the same key as orders.2.json:1"),
    ] {
        let root = directory(&[("orders.json", ITEM), (file, text)]);
        let error = read(&root).err().unwrap_or_default();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{file}: {error}");
        let with_last_wins = Seed::read(
            &[root.path().to_owned()],
            Path::new("none"),
            &SeedOptions { last_wins: true, ..SeedOptions::default() },
        );
        assert_eq!(with_last_wins.is_ok(), expected.is_empty() || expected.contains("same key"), "{file}");
    }
}
