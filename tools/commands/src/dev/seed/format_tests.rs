//! Tests of models, templates and the formats that are not read.

use super::tests::{directory, read, request};
use super::*;
use serde_json::{Value, json};
use std::fs;

const TEMPLATE: &str = r#"# The shop
AWSTemplateFormatVersion: 2010-09-09
Parameters:
  Name: {Type: String, Default: carts}
  Units: {Type: Number, Default: 7}
  Stage: {Type: String}
Resources:
  Queue:
    Type: AWS::SQS::Queue
    Properties: {QueueName: !Join ['-', [!Ref Stage, !GetAtt Carts.Arn]]}
  Carts:
    Type: AWS::DynamoDB::Table
    Properties:
      TableName: !Ref Name
      AttributeDefinitions:
        - {AttributeName: y, AttributeType: N}
      KeySchema: &keys
        - {AttributeName: y, KeyType: HASH}
      ProvisionedThroughput: {ReadCapacityUnits: "5", WriteCapacityUnits: !Ref Units}
      StreamSpecification: {StreamViewType: NEW_IMAGE}
      TimeToLiveSpecification: {AttributeName: until, Enabled: 'true'}
      PointInTimeRecoverySpecification: {PointInTimeRecoveryEnabled: True, RecoveryPeriodInDays: "9"}
      SSESpecification: {SSEEnabled: true, KMSMasterKeyId: !Ref Key}
      TableClass: !Ref AWS::NoValue
      Tags: [{Key: room, Value: 007}, {Key: floor, Value: 3}, {Key: stage, Value: !Ref Stage}]
  Sessions:
    Type: AWS::Serverless::SimpleTable
    Properties:
      TableName: !Sub ${Stage}-sessions
      PrimaryKey: {Name: token, Type: Binary}
      Tags: {BackupDays: 3}
  Prices:
    Type: AWS::DynamoDB::GlobalTable
    Properties:
      TableName: prices
      AttributeDefinitions: [{AttributeName: y, AttributeType: S}]
      KeySchema: *keys
      WriteProvisionedThroughputSettings: &writes
        WriteCapacityAutoScalingSettings: {MinCapacity: 2, MaxCapacity: 9}
      GlobalSecondaryIndexes:
        - {IndexName: again, KeySchema: *keys, Projection: {ProjectionType: ALL}, WriteProvisionedThroughputSettings: *writes}
      Replicas:
        - Region: !Ref AWS::Region
          DeletionProtectionEnabled: "true"
          ReadProvisionedThroughputSettings: {ReadCapacityUnits: 3}
          GlobalSecondaryIndexes: [{IndexName: again, ReadProvisionedThroughputSettings: {ReadCapacityUnits: 4}}]
"#;

fn request_of(seed: &Seed, table: &str) -> Value {
    serde_json::from_slice(&seed.tables[table].definition.request).unwrap()
}

fn units(read: u64, write: u64) -> Value {
    json!({ "ReadCapacityUnits": read, "WriteCapacityUnits": write })
}

fn error_of(file: &str, text: &str) -> String {
    read(&directory(&[(file, text)])).err().unwrap_or_default()
}

#[test]
fn a_template_gives_its_tables_with_their_settings_however_it_is_saved() {
    let windows = format!("\u{feff}{}", TEMPLATE.replace('\n', "\r\n"));
    let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
    for (name, bytes) in
        [("template.yaml", TEMPLATE.as_bytes()), ("a.YML.txt", windows.as_bytes()), ("a.template", &utf16)]
    {
        let root = directory(&[("Sessions.json", r#"{"token": "AA=="}"#)]);
        fs::write(root.path().join(name), bytes).unwrap();
        let seed = read(&root).unwrap();
        let expected = json!({
            "TableName": "carts",
            "AttributeDefinitions": [{ "AttributeName": "y", "AttributeType": "N" }],
            "KeySchema": [{ "AttributeName": "y", "KeyType": "HASH" }],
            "ProvisionedThroughput": units(5, 7),
            "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" },
            "Tags": [{ "Key": "room", "Value": "007" }, { "Key": "floor", "Value": "3" }],
        });
        assert_eq!(request_of(&seed, "carts"), expected);
        let carts = &seed.tables["carts"].definition;
        assert_eq!(carts.row.features.expiry.as_ref().unwrap().attribute, "until");
        assert!(
            str::from_utf8(carts.recovery.as_ref().unwrap()).unwrap().contains(r#""RecoveryPeriodInDays":9"#)
        );
        let sessions = request_of(&seed, "Sessions");
        assert_eq!(
            sessions["AttributeDefinitions"],
            json!([{ "AttributeName": "token", "AttributeType": "B" }])
        );
        assert_eq!(sessions["Tags"], json!([{ "Key": "BackupDays", "Value": "3" }]));
        let prices = request_of(&seed, "prices");
        assert_eq!(prices["ProvisionedThroughput"], units(3, 2));
        assert_eq!(prices["GlobalSecondaryIndexes"][0]["ProvisionedThroughput"], units(4, 2));
        assert_eq!(prices["DeletionProtectionEnabled"], true);
        assert!(seed.notes().any(|note| note.ends_with(":26: Sessions is table Sessions")));
        let warnings = &seed.warnings[..];
        assert!(
            matches!(warnings, [tag, sse] if tag.contains("\"stage\"") && sse.contains("--encrypt")),
            "{warnings:?}"
        );
    }
}

#[test]
fn the_command_line_names_the_one_table_whose_name_is_computed() {
    let serverless = "service: shop\nprovider: {name: aws}\nresources:\n  - ${file(more.yml)}\n  - ${file(last.yml)}\n  - Resources:\n      Carts:\n        \
        Type: AWS::Serverless::SimpleTable\n        Properties:\n          TableName: ${self:service}-carts\n          \
        SSESpecification: {SSEEnabled: true}\n";
    let root = directory(&[("serverless.yml", serverless), ("template.yaml", TEMPLATE)]);
    let options = SeedOptions { accepts_protections: true, last_wins: false };
    let named = |file| {
        Seed::read(&[format!("mine={}", root.path().join(file).display()).into()], Path::new("none"), options)
    };
    let seed = named("serverless.yml").unwrap();
    assert_eq!(request_of(&seed, "mine")["SSESpecification"], json!({ "Enabled": true }));
    assert!(
        matches!(&seed.warnings[..], [text] if text.contains("resources is computed")),
        "{:?}",
        seed.warnings
    );
    assert!(
        named("template.yaml")
            .err()
            .unwrap()
            .to_string()
            .contains("which of its tables (Carts, Prices, Sessions)")
    );
}

#[test]
fn included_resources_extensions_and_the_folder_of_cdk_synth_are_read() {
    let resource =
        "Type: AWS::Serverless::SimpleTable\nProperties: {TableName: '{{resolve:ssm:name}}'}\n---\n";
    let serverless = "service: shop\nresources:\n  Resources:\n    Own: {Type: AWS::Serverless::SimpleTable}\n  \
        extensions:\n    Own: {Properties: {TableName: extended}}\n";
    let stack = json!({ "Resources": { "Stacked": { "Type": "AWS::Serverless::SimpleTable" } } }).to_string();
    let root = directory(&[
        ("included.yml", resource),
        ("serverless.yml", serverless),
        ("cdk.out/cdk.out", "{}"),
        ("cdk.out/manifest.json", "{}"),
        ("cdk.out/Shop.template.json", &stack),
    ]);
    let seed = read(&root).unwrap();
    assert!(
        ["included", "extended", "Stacked"].iter().all(|name| seed.tables.contains_key(*name)),
        "{:?}",
        seed.tables.keys()
    );
}

#[test]
fn a_json_template_may_have_the_long_forms_of_functions() {
    let mut properties = request("any");
    properties["TableName"] = json!({ "Fn::Join": ["-", ["a", "b"]] });
    properties["ProvisionedThroughput"] = units(0, 0);
    properties["TimeToLiveSpecification"] = json!({ "Enabled": false });
    let template =
        json!({ "Resources": { "Carts": { "Type": "AWS::DynamoDB::Table", "Properties": properties } } });
    let seed = read(&directory(&[("Shop.template.json", &template.to_string())])).unwrap();
    assert_eq!(request_of(&seed, "Carts"), request("Carts"));
}

#[test]
fn unquoted_text_keeps_its_spelling() {
    let template = "
Parameters:
  Release: {Type: String, Default: 2.50}
Resources:
  Queue: {Type: AWS::SQS::Queue, Properties: {QueueName: !Join ['-', [!Ref Release, 1.0]], Tags: }}
  Carts:
    Type: AWS::Serverless::SimpleTable
    Properties:
      TableName: 1.100
      ProvisionedThroughput: {ReadCapacityUnits: 5.0, WriteCapacityUnits: 7}
      Tags: {a: &version 1.10, b: *version, c: !Ref Release, d: 0x1F, e: 12e3, f: True}
---
";
    let request = request_of(&read(&directory(&[("t.yaml", template)])).unwrap(), "1.100");
    let values = Vec::from_iter(request["Tags"].as_array().unwrap().iter().map(|tag| tag["Value"].clone()));
    assert_eq!(Value::Array(values), json!(["1.10", "1.10", "2.50", "0x1F", "12e3", "True"]));
    assert_eq!(request["ProvisionedThroughput"], units(5, 7));
}

#[test]
fn a_repeated_logical_id_is_an_error() {
    let carts = r#""Carts": {"Type": "AWS::Serverless::SimpleTable"}"#;
    let error = error_of("t.json", &format!("{{\"Resources\": {{\n{carts},\n{carts}\n}}}}"));
    assert!(error.contains("t.json:3: another resource has the logical id Carts"), "{error}");
    let error = error_of("t.yaml", &format!("Resources:\n  {carts}\n  {carts}\n"));
    assert!(error.contains("cannot read this YAML"), "{error}");
}

fn model(facet_item: &Value) -> String {
    let attribute = |name| json!({ "AttributeName": name, "AttributeType": "S" });
    let model = json!({ "ModelName": "Shop", "DataModel": [{
        "TableName": "carts",
        "KeyAttributes": { "PartitionKey": attribute("id") },
        "NonKeyAttributes": [attribute("state"), attribute("note")],
        "GlobalSecondaryIndexes": [{
            "IndexName": "byState",
            "KeyAttributes": { "PartitionKey": attribute("state") },
            "Projection": { "ProjectionType": "ALL", "NonKeyAttributes": ["note"] },
        }],
        "TableData": [{ "id": { "S": "a" } }],
        "TableFacets": [{ "FacetName": "Empty", "TableData": [] }, { "FacetName": "Open", "TableData": [facet_item] }],
        "DataAccess": { "MySql": {} },
    }]});
    format!("{model:#}")
}

#[test]
fn a_model_and_a_test_configuration_give_their_tables_and_items() {
    let mut table = request("carts");
    table["data"] = json!([{ "id": "a" }, { "id": "b" }]);
    let configuration = json!({ "tables": [table], "basePort": 8000 }).to_string();
    let separate = directory(&[("c.json", &request("carts").to_string()), ("carts.csv", "id\na\nb\n")]);
    for text in [model(&json!({ "id": { "S": "b" } })), configuration] {
        let seed = read(&directory(&[("shop.json", &text)])).unwrap();
        assert_eq!(request_of(&seed, "carts"), request("carts"));
        assert_eq!(seed.tables["carts"].checksum, read(&separate).unwrap().tables["carts"].checksum);
        assert_eq!(seed.warnings, [""; 0]);
    }
    let text = model(&json!({ "lost": { "S": "b" } }));
    let line = text.lines().position(|line| line.contains("lost")).unwrap();
    assert!(
        error_of("shop.json", &text).contains(&format!("shop.json:{line}: key attribute \"id\" is missing"))
    );
}

#[test]
fn what_is_not_read_is_named() {
    let changed = |from, to| TEMPLATE.replacen(from, to, 1);
    for (file, text, expected) in [
        (
            "t.yaml",
            changed("y, KeyType", "!Ref Stage, KeyType"),
            "t.yaml:11: Carts: KeySchema[0].AttributeName is computed",
        ),
        ("t.yaml", changed("NEW_IMAGE", "'${self:view}'"), "StreamSpecification.StreamViewType is computed"),
        ("t.yaml", changed("StreamSpecification", "Stream"), "t.yaml:20: Stream is not a supported member"),
        ("t.yaml", changed("      TableClass", "\tTableClass"), "t.yaml:24: cannot read this YAML"),
        ("t.yaml", changed("\"9\"", "99"), "t.yaml:22: PointInTimeRecoverySpecification: "),
        ("t.yaml", changed("      Tags: [", "    Tags: ["), "t.yaml:25: Carts: Tags belongs in Properties"),
        ("t.yaml.old", TEMPLATE.to_owned(), "t.yaml.old: this may be a backup"),
        ("main.tf", "resource \"aws_dynamodb_table\" \"a\" {}".to_owned(), "main.tf: Terraform is not read"),
        ("stack.py", "from aws_cdk import Stack".to_owned(), "run `cdk synth`"),
        ("config.js", "module.exports = { tables: [\n{\nKeySchema: [] }] }".to_owned(), "JSON.stringify"),
    ] {
        let error = error_of(file, &text);
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn definitions_and_aliases_are_bounded() {
    let padded = request("carts").to_string() + &" ".repeat(formats::DEFINITION_BYTES_MAX);
    assert!(error_of("big.json", &padded).contains("of at most 16 MiB"));
    let doubled: String =
        (0..40).map(|level| format!("a{}: &a{} [*a{level}, *a{level}]\n", level + 1, level + 1)).collect();
    let repeated = format!("a0: &a0 {}\nall: [{}]\n", "x".repeat(1 << 20), "*a0, ".repeat(10_000));
    for text in [format!("a0: &a0 x\n{doubled}"), repeated] {
        let error = error_of("t.yaml", &format!("{text}Resources: {{}}\n"));
        assert!(error.contains("cannot read this YAML"), "{error}");
    }
}
