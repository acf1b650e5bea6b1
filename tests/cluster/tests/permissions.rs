//! Authorization with real processes: every operation is denied without permission.

use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::http::{access_key, create_table, now_s, signed};
use evenkeel_cluster_tests::{Dev, Http, Router, data_directory, until};
use hyper::StatusCode;
use serde_json::{Value, json};

/// The error name of an operation, or `None` on success.
async fn outcome(http: &mut Http, key: &AccessKey, (operation, body): (&str, &Value)) -> Option<String> {
    let answer = signed(http, key, None, operation, body, now_s()).await;
    answer.check();
    (answer.status != StatusCode::OK).then(|| {
        let (error, _) = answer.error();
        error.rsplit_once('#').map_or(error.clone(), |(_, name)| name.to_owned())
    })
}

/// Asks until the router has followed the catalogue.
async fn until(http: &mut Http, key: &AccessKey, asked: (&str, &Value), expected: Option<&str>) {
    until!(found = (asked, outcome(http, key, asked).await), found.1.as_deref() == expected);
}

/// Every operation that names tables, for a table whose key is `pk`.
fn operations(table: &str) -> Vec<(&'static str, Value)> {
    let key = json!({ "pk": { "S": "a" } });
    let arn = format!("arn:aws:dynamodb:eu-west-1:000000000000:table/{table}");
    let values = json!({ ":a": { "S": "a" } });
    let mut update = json!({ "TableName": table, "Key": key, "UpdateExpression": "SET x = :a" });
    update["ExpressionAttributeValues"] = values.clone();
    vec![
        ("CreateTable", create_table(table, &[("pk", "S")])),
        ("DescribeTable", json!({ "TableName": table })),
        ("UpdateTable", json!({ "TableName": table, "DeletionProtectionEnabled": false })),
        ("PutItem", json!({ "TableName": table, "Item": key })),
        ("GetItem", json!({ "TableName": table, "Key": key })),
        ("UpdateItem", update),
        ("BatchGetItem", json!({ "RequestItems": { table: { "Keys": [key] } } })),
        ("BatchWriteItem", json!({ "RequestItems": { table: [{ "PutRequest": { "Item": key } }] } })),
        (
            "Query",
            json!({ "TableName": table, "KeyConditionExpression": "pk = :a", "ExpressionAttributeValues": values }),
        ),
        ("Scan", json!({ "TableName": table })),
        ("DeleteItem", json!({ "TableName": table, "Key": key })),
        ("TagResource", json!({ "ResourceArn": arn, "Tags": [{ "Key": "a", "Value": "b" }] })),
        ("UntagResource", json!({ "ResourceArn": arn, "TagKeys": ["a"] })),
        ("ListTagsOfResource", json!({ "ResourceArn": arn })),
        ("GetResourcePolicy", json!({ "ResourceArn": arn })),
        ("DeleteResourcePolicy", json!({ "ResourceArn": arn })),
        ("DescribeTimeToLive", json!({ "TableName": table })),
        ("DescribeContinuousBackups", json!({ "TableName": table })),
        ("DeleteTable", json!({ "TableName": table })),
    ]
}

#[tokio::test]
async fn users_are_limited_to_their_permissions() {
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--authentication", "enforce"]);
    let http = &mut dev.http().await;
    let owner = access_key(&dev.json_of(&["user", "create", "owner", "--allow", "all"]));
    let list = json!({});
    until(http, &owner, ("ListTables", &list), None).await;
    for table in ["orders", "others", "others2"] {
        let create = create_table(table, &[("pk", "S")]);
        assert_eq!(outcome(http, &owner, ("CreateTable", &create)).await, None);
    }

    let nobody = access_key(&dev.json_of(&["user", "create", "nobody", "--allow", "nothing"]));
    until(http, &nobody, ("ListTables", &list), None).await;
    for (operation, body) in operations("orders") {
        let refused = outcome(http, &nobody, (operation, &body)).await;
        assert_eq!(refused.as_deref(), Some("AccessDeniedException"), "{operation}");
    }

    let clerk = access_key(&dev.json_of(&["user", "create", "clerk", "--allow", "read:*,write:ord*"]));
    until(http, &clerk, ("ListTables", &list), None).await;
    let scan = |table: &str| json!({ "TableName": table });
    let put = |table: &str| json!({ "TableName": table, "Item": { "pk": { "S": "a" } } });
    let denied = Some("AccessDeniedException".to_owned());
    assert_eq!(outcome(http, &clerk, ("Scan", &scan("others"))).await, None);
    assert_eq!(outcome(http, &clerk, ("PutItem", &put("orders"))).await, None);
    assert_eq!(outcome(http, &clerk, ("PutItem", &put("others"))).await, denied);
    assert_eq!(outcome(http, &clerk, ("DeleteTable", &scan("orders"))).await, denied);

    // Revocation takes effect shortly, and also hides the other tables.
    dev.json_of(&["user", "allow", "clerk", "write:orders"]);
    until(http, &clerk, ("Scan", &scan("others")), Some("AccessDeniedException")).await;
    let listed = signed(http, &clerk, None, "ListTables", &list, now_s()).await;
    assert_eq!(listed.json(), json!({ "TableNames": ["orders"] }));
    let seer = access_key(&dev.json_of(&["user", "create", "seer", "--allow", "read:oth*"]));
    let one = json!({ "Limit": 1 });
    until(http, &seer, ("ListTables", &one), None).await;
    let listed = signed(http, &seer, None, "ListTables", &one, now_s()).await;
    assert_eq!(listed.json(), json!({ "TableNames": ["others"], "LastEvaluatedTableName": "others" }));
    let mut telling = put("orders");
    assert_eq!(outcome(http, &clerk, ("PutItem", &telling)).await, None);
    telling["ReturnValues"] = json!("ALL_OLD");
    assert_eq!(outcome(http, &clerk, ("PutItem", &telling)).await, denied, "it would read");

    // With full permissions, all succeed in this order.
    for (operation, body) in operations("new") {
        let expected = (operation == "GetResourcePolicy").then_some("PolicyNotFoundException");
        assert_eq!(outcome(http, &owner, (operation, &body)).await.as_deref(), expected, "{operation}");
    }
    dev.stop();
}

#[tokio::test]
async fn imports_and_exports_need_a_bucket_permission_and_never_reach_the_archive() {
    const DENIED: Option<&str> = Some("AccessDeniedException");
    // The bucket is checked before the table.
    const ALLOWED: Option<&str> = Some("TableNotFoundException");
    const EXPORT: &str = "ExportTableToPointInTime";
    let directory = data_directory();
    let data = directory.path();
    let dev = Dev::start_with(data, &["--nodes", "1", "--authentication", "enforce"]);
    let buckets = format!("file://{}/{{bucket}}", data.display());
    let router = Router::start_with(data, &[("EVENKEEL__ARCHIVE__BUCKETS", &buckets)]);
    let http = &mut router.http().await;
    let user = |name, allow| access_key(&dev.json_of(&["user", "create", name, "--allow", allow]));
    let (owner, reader) = (user("owner", "all"), user("reader", "read"));
    let team = user("team", "read:t-*,manage:t-*,import:files/team/,export:files/out/");
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/t-absent";
    let export = |bucket, prefix| json!({ "TableArn": arn, "S3Bucket": bucket, "S3Prefix": prefix });
    let import = |bucket, prefix| {
        let source = json!({ "S3Bucket": bucket, "S3KeyPrefix": prefix });
        let table = create_table("t-new", &[("pk", "S")]);
        json!({ "S3BucketSource": source, "InputFormat": "CSV", "TableCreationParameters": table })
    };
    for (key, operation, body, expected) in [
        (&owner, EXPORT, export("files", "any"), ALLOWED),
        (&owner, EXPORT, export("archive", "any"), DENIED),
        (&owner, "ImportTable", import("archive", ""), DENIED),
        (&reader, EXPORT, export("files", "out"), DENIED),
        (&team, EXPORT, export("files", "out"), ALLOWED),
        (&team, EXPORT, export("files", "team"), DENIED),
        (&team, "ImportTable", import("files", "out/"), DENIED),
        (&team, "ImportTable", import("files", "team"), DENIED),
    ] {
        assert_eq!(outcome(http, key, (operation, &body)).await.as_deref(), expected, "{body}");
    }

    // A link below the prefix is found only by the job.
    for folder in ["files/team", "archive"] {
        std::fs::create_dir_all(data.join(folder)).unwrap();
    }
    std::fs::write(data.join("archive/object"), "pk\na\n").unwrap();
    std::os::unix::fs::symlink("../../archive/object", data.join("files/team/link")).unwrap();
    let job = signed(http, &team, None, "ImportTable", &import("files", "team/"), now_s()).await.json();
    let describe = json!({ "ImportArn": job["ImportTableDescription"]["ImportArn"] });
    let job = until!(
        job = signed(http, &team, None, "DescribeImport", &describe, now_s()).await.json(),
        job["ImportTableDescription"]["ImportStatus"] != "IN_PROGRESS"
    );
    assert_eq!(job["ImportTableDescription"]["FailureCode"], "S3AccessDenied", "{job}");

    dev.text_of(&["security", "warn"]);
    until(http, &reader, (EXPORT, &export("files", "out")), ALLOWED).await;
    assert_eq!(outcome(http, &reader, (EXPORT, &export("archive", "out"))).await.as_deref(), DENIED);
    assert_eq!(outcome(http, &team, (EXPORT, &export("files", "team"))).await.as_deref(), DENIED);

    let ambiguous = dev.run(&["user", "allow", "reader", "read,write:orders"]);
    assert!(
        !ambiguous.status.success() && !dev.text_of(&["user", "show", "reader"]).contains("write   orders")
    );
    let report =
        String::from_utf8(dev.run(&["user", "allow", "reader", "read:*,write:orders"]).stderr).unwrap();
    let shown = dev.text_of(&["user", "show", "reader"]);
    assert_eq!(report, shown);
    assert!(shown.contains("  read    all tables\n  write   orders\n"), "{shown}");
}

#[test]
fn only_the_users_and_roles_that_their_owner_no_longer_declares_are_pruned() {
    let (dev, files) = (Dev::temporary(&["--nodes", "1", "--cores-per-node", "1"]), data_directory());
    let run = |line: &str| dev.json_of(&Vec::from_iter(line.split_whitespace()));
    let names = |kind: &str, field: &str| {
        let rows = run(&format!("{kind} list"));
        let names = rows.as_array().expect("a list").iter().filter_map(|row| row[field].as_str());
        Vec::from_iter(names.filter(|name| *name != "dev")).join(" ")
    };
    let declare = |name: &str, owner: &str| {
        let key = files.path().join(name);
        std::fs::write(&key, name.repeat(16)).expect("it is ours");
        let key = key.display();
        run(&format!(
            "user apply {name} --access-key-id-file {key} --secret-access-key-file {key} --allow read {owner}"
        ));
        run(&format!("role put {name} --issuer https://oidc.test --audience a --subject s {owner}"));
    };
    // Bob is from a release that recorded no owner. Changing him by hand does not take him from his owner.
    for (name, owner) in [
        ("ann", "--owner x"),
        ("bob", ""),
        ("bob", "--owner x"),
        ("bob", ""),
        ("cid", "--owner y"),
        ("dan", "--owner x"),
    ] {
        declare(name, owner);
    }
    run("user delete dan");
    run("role delete dan");
    declare("dan", "");
    for kind in ["user", "role"] {
        // A name that the owner does not have yet keeps nothing.
        let output = dev.run(&[kind, "prune", "--owner", "x", "--keep", "new", "--unless-all"]);
        let reason = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && reason.contains("s of x: ann bob"), "{output:?}");
        assert_eq!(run(&format!("{kind} prune --owner x --dry-run")).as_array().map(Vec::len), Some(2));
    }
    assert_eq!([names("user", "UserName"), names("role", "RoleName")], ["ann bob cid dan"; 2]);
    for (keep, left) in [("--keep ann --unless-all", "ann cid dan"), ("", "cid dan")] {
        run(&format!("user prune --owner x {keep}"));
        run(&format!("role prune --owner x {keep}"));
        assert_eq!([names("user", "UserName"), names("role", "RoleName")], [left; 2]);
    }
}

#[tokio::test]
async fn a_password_ends_when_its_declaration_does() {
    use evenkeel_client_core::{Client, ClientConfig};
    let (dev, files) = (Dev::temporary(&["--nodes", "1", "--cores-per-node", "1"]), data_directory());
    let client = Client::connect(ClientConfig::from_file(&dev.client_file()).unwrap()).await.unwrap();
    let file = files.path().join("secret");
    std::fs::write(&file, "0123456789abcdef").unwrap();
    let file = file.to_str().unwrap();
    let apply = async |more: &[&str]| {
        let key = ["--access-key-id-file", file, "--secret-access-key-file", file];
        dev.json_of(&[&["user", "apply", "ann", "--allow", "read", "--owner", "x"], &key[..], more].concat());
        client.admin().users().await.unwrap().into_iter().find(|user| user.name == "ann").unwrap().pass
    };
    let declared = apply(&["--password-file", file]).await;
    assert!(declared.is_some() && apply(&[]).await != declared);
    let generated = dev.json_of(&["user", "password", "ann"]);
    let generated = evenkeel_authentication::hash_password(generated[0]["Pass"].as_str().unwrap());
    assert_eq!(apply(&[]).await, Some(generated), "the owner did not declare this one");
}
