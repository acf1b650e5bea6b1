//! Tests of models, templates and the formats that are not read.

use super::tests::{directory, read, read_with, request};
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
            matches!(warnings, [tag, sse, name] if tag.contains("\"stage\"") && sse.contains("--encrypt")
                && name.contains("Sessions: TableName cannot be computed without a value for Stage")),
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
    let options = &SeedOptions { accepts_encryption: true, ..SeedOptions::default() };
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
    assert_eq!(
        Vec::from_iter(named("template.yaml").unwrap().tables.into_keys()),
        ["carts", "mine", "prices"]
    );
    fs::write(root.path().join("template.yaml"), TEMPLATE.replace("!Ref Name", "!Ref Stage")).unwrap();
    let error = named("template.yaml").err().unwrap().to_string();
    assert!(error.contains("which of its tables (Carts, Prices, Sessions)"), "{error}");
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
        Vec::from_iter(seed.tables.keys())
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
    assert_eq!(request_of(&seed, "a-b"), request("a-b"));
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
    let error = error_of("t.yaml", &format!("Resources:\n  {carts}\n  Carts: {{Type: 'AWS::SQS::Queue'}}\n"));
    assert!(error.contains("t.yaml:3: cannot read this YAML"), "{error}");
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
            "t.yaml:11: Carts: KeySchema[0].AttributeName cannot be computed",
        ),
        (
            "t.yaml",
            changed("NEW_IMAGE", "'${self:view}'"),
            "StreamSpecification.StreamViewType cannot be computed",
        ),
        (
            "t.yaml",
            changed("y, KeyType", "y, Order: 1, KeyType"),
            "t.yaml:18: Order is not a supported member",
        ),
        ("t.yaml", changed("ALL}", "ALL, NonKey: [a]}"), "NonKey is not a supported member"),
        ("t.yaml", changed("until,", "until, After: 1,"), "TimeToLiveSpecification: unknown field `After`"),
        ("t.yaml", changed("\"5\",", "5, ReadCapacityUnits: 6,"), "repeated key changes a table"),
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

/// The properties of a table, in YAML's flow style.
const KEYS: &str = "BillingMode: PAY_PER_REQUEST, AttributeDefinitions: [{AttributeName: id, AttributeType: S}], \
    KeySchema: [{AttributeName: id, KeyType: HASH}]";

fn read_template(text: &str, options: &SeedOptions) -> Result<Seed, String> {
    read_with(&directory(&[("t.yaml", &text.replace("KEYS", KEYS))]), options)
}

fn with_parameter(text: &str) -> SeedOptions {
    SeedOptions { parameters: parse_parameter(text).into_iter().collect(), ..SeedOptions::default() }
}

#[test]
fn conditions_and_parameters_select_tables_and_their_names() {
    let template = "
Parameters: {Stage: {Type: String, Default: dev, AllowedValues: [dev, prod]}}
Conditions: {IsProd: !Equals [!Ref Stage, prod], IsDev: !Not [!Condition IsProd]}
Resources:
  Kept: {Type: 'AWS::DynamoDB::Table', Condition: IsProd, Properties: {KEYS, TableName: carts, DeletionProtectionEnabled: true}}
  Trial: {Type: 'AWS::DynamoDB::Table', Condition: IsDev, Properties: {KEYS, TableName: carts}}
  Prices: {Type: 'AWS::DynamoDB::Table', Properties: {KEYS, TableName: !Sub 'prices-${Stage}'}}
"
    .replace("KEYS", KEYS);
    let root = directory(&[("t.yaml", &template), ("Prices.json", r#"{"id": "a"}"#)]);
    for (parameter, prices, is_protected) in [("", "prices-dev", false), ("Stage=prod", "prices-prod", true)]
    {
        let seed = read_with(&root, &with_parameter(parameter)).unwrap();
        assert_eq!(seed.tables["carts"].definition.row.deletion_protection, is_protected);
        assert_eq!(seed.tables[prices].files.len(), 1, "an item file may have the logical id");
        assert!(matches!(&seed.warnings[..], [one] if one.contains("is false")), "{:?}", seed.warnings);
    }
    let warnings = read_with(&root, &with_parameter("stage=prod")).unwrap().warnings;
    assert!(warnings.contains(&"--parameter stage: no table depends on it".to_owned()), "{warnings:?}");
    assert!(read_with(&root, &with_parameter("Stage=live")).err().unwrap().contains("are dev, prod"));
    let nested =
        template.clone() + "  More: {Type: 'AWS::CloudFormation::Stack', Properties: {TemplateURL: m.yaml}}";
    let warnings = read_template(&nested, &SeedOptions::default()).unwrap().warnings;
    assert!(warnings.iter().any(|text| text.contains("More is a nested stack")), "{warnings:?}");
    let undecided = read_template(&template.replace(", Default: dev", ""), &SeedOptions::default());
    assert!(undecided.err().unwrap().contains("decide their conditions with --parameter"));
}

#[test]
fn newer_properties_and_repeats_in_other_resources_are_accepted() {
    let template = "
Resources:
  Queue: {Type: 'AWS::SQS::Queue', Properties: {DelaySeconds: 1, DelaySeconds: 2}}
  Carts:
    Type: AWS::DynamoDB::Table
    Properties: {KEYS, TableType: STANDARD, GlobalTableSettingsReplicationMode: ENABLED, Novelty: !ImportValue a,
      Tags: [{Key: release, Value: 1.10}], StreamSpecification: {StreamViewType: KEYS_ONLY, Tags: [{Key: a, Value: b}]}}
"
    .replace("KEYS_ONLY", "NEW_IMAGE");
    let seed = read_template(&template, &SeedOptions::default()).unwrap();
    assert!(
        matches!(&seed.warnings[..], [one] if one.contains("Novelty is not applied")),
        "{:?}",
        seed.warnings
    );
    assert_eq!(request_of(&seed, "Carts")["Tags"][0]["Value"], "1.10");
    assert_eq!(
        seed.tables["Carts"].definition.stream_requests[0].1,
        json!({ "Tags": [{ "Key": "a", "Value": "b" }] })
    );
}

#[test]
fn a_global_table_gets_the_replica_of_the_region_or_else_the_last() {
    let template = "
Resources:
  Carts:
    Type: AWS::DynamoDB::GlobalTable
    Properties: {KEYS, Replicas: [{Region: us-west-2, Tags: {at: remote}}, {Region: HOME, Tags: {at: home}}]}
";
    for (home, region, expected) in [
        ("eu-west-1", "us-east-1", "home"),
        ("eu-west-1", "us-west-2", "remote"),
        ("!Ref 'AWS::Region'", "us-west-2", "home"),
    ] {
        let options = SeedOptions { region: region.to_owned(), ..SeedOptions::default() };
        let seed = read_template(&template.replace("HOME", home), &options).unwrap();
        assert_eq!(request_of(&seed, "Carts")["Tags"][0]["Value"], expected, "{home} in {region}");
    }
}

#[test]
fn a_deny_is_applied_or_ends_a_start_that_enforces_policies() {
    let template = "
Resources:
  Carts:
    Type: AWS::DynamoDB::Table
    Properties: {KEYS, ResourcePolicy: {PolicyDocument: {Version: '2012-10-17', Statement: [
      {Effect: Allow, Principal: {AWS: !GetAtt Role.Arn}, Action: 'dynamodb:*', Resource: '*'},
      {Effect: Deny, Principal: '*', Action: 'dynamodb:Scan', Resource: !Sub 'arn:aws:dynamodb:*:${AWS::AccountId}:table/Carts'}
    ]}}}
";
    let read = |text: &str, must_enforce| {
        let policies = PolicyOptions { must_enforce, ..PolicyOptions::default() };
        read_template(text, &SeedOptions { policies, ..SeedOptions::default() })
    };
    for must_enforce in [false, true] {
        let seed = read(template, must_enforce).unwrap();
        let policy = request_of(&seed, "Carts")["ResourcePolicy"].to_string();
        assert!(policy.contains("Deny") && !policy.contains("Allow"), "{policy}");
        assert!(matches!(&seed.warnings[..], [one] if one.contains("statement 1 of")), "{:?}", seed.warnings);
        let misspelled = read(&template.replace("Allow,", "Allow, Conditions: {},"), must_enforce);
        assert!(misspelled.err().unwrap().contains("Conditions is not a supported member"));
    }
    let computed = template.replace("AWS::AccountId", "Account");
    assert!(
        read(&computed, true).err().unwrap().contains("statement 2 of ResourcePolicy cannot be enforced")
    );
    assert_eq!(request_of(&read(&computed, false).unwrap(), "Carts")["ResourcePolicy"], Value::Null);
}

#[test]
fn the_stages_of_cdk_synth_are_read_and_a_stack_decides_between_different_tables() {
    let template = |name: &str, is_protected: bool| {
        let mut properties = request(name);
        properties["DeletionProtectionEnabled"] = is_protected.into();
        json!({ "Resources": { "Table": { "Type": "AWS::DynamoDB::Table", "Properties": properties } } })
            .to_string()
    };
    let stage = |name: &str| json!({ "type": "cdk:cloud-assembly", "properties": { "directoryName": name } });
    let stack = |path: &str| {
        let properties = json!({ "templateFile": "Data.template.json" });
        let stack =
            json!({ "type": "aws:cloudformation:stack", "displayName": path, "properties": properties });
        json!({ "artifacts": { "Data": stack, "Tree": { "type": "cdk:tree" } } }).to_string()
    };
    let read = |is_different: bool, stacks: &[&str]| {
        let root = directory(&[
            ("cdk.out/cdk.out", "{}"),
            (
                "cdk.out/manifest.json",
                &json!({ "artifacts": { "a": stage("dev"), "b": stage("prod") } }).to_string(),
            ),
            ("cdk.out/Removed.template.json", &template("stale", false)),
            ("cdk.out/dev/manifest.json", &stack("Dev/Data")),
            ("cdk.out/dev/Data.template.json", &template("carts", false)),
            ("cdk.out/prod/manifest.json", &stack("Prod/Data")),
            ("cdk.out/prod/Data.template.json", &template("carts", is_different)),
            ("cdk.out/prod/ProdDataInner1A.nested.template.json", &template("inner", false)),
        ]);
        let options = SeedOptions {
            stacks: stacks.iter().map(ToString::to_string).collect(),
            ..SeedOptions::default()
        };
        let seed = read_with(&root, &options)?;
        assert!(!seed.tables.contains_key("stale"));
        Ok::<_, String>((
            seed.tables["carts"].definition.row.deletion_protection,
            seed.tables.contains_key("inner"),
        ))
    };
    assert_eq!(read(false, &[]), Ok((false, true)));
    assert_eq!(read(true, &["Dev"]), Ok((false, false)));
    assert_eq!(read(true, &["Prod/Data"]), Ok((true, true)));
    assert!(read(true, &[]).unwrap_err().contains("choose a stack with --stack: Dev/Data, Prod/Data"));
    assert!(read(true, &["De"]).unwrap_err().contains("the stacks are: Dev/Data, Prod/Data"));
}
