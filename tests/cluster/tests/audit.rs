//! The audit log with real processes.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::http::{access_key, create_table, now_s, signed};
use evenkeel_cluster_tests::{Dev, Wait, binary, data_directory, until};
use serde_json::{Value, json};

const VALUE: &str = "a confidential value";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn events(dev: &Dev, filter: &str) -> Vec<Value> {
    let printed = dev.text_of(&words(&format!("audit show -o json {filter}")));
    printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

async fn event(dev: &Dev, filter: &str) {
    let mut wait = Wait::new("an event matches");
    while events(dev, filter).is_empty() {
        wait.pause(&filter).await;
    }
}

#[tokio::test]
async fn actions_denials_and_selected_data_access_are_recorded_through_both_apis() {
    let dev = &Dev::temporary(&["--authentication", "enforce"]);
    let ann = access_key(&dev.json_of(&words("user create ann --allow all")));
    let bob = access_key(&dev.json_of(&words("user create bob --allow read:others")));
    let call = async |key, operation, body: Value| {
        signed(&mut dev.http().await, key, None, operation, &body, now_s()).await
    };
    let (mut create, forged) = (create_table("orders", &[("pk", "S")]), "pk\"}\n{\u{1b}[2J\u{202e}");
    create["Comment"] = forged.into();
    let created = call(&ann, "CreateTable", create.clone()).await;
    let [found] = &events(dev, "--table orders")[..] else { panic!("one event is stored with the table") };
    assert_eq!(found["requestID"], created.header("x-amzn-requestid"));
    assert_eq!(found["userIdentity"], json!({ "type": "IAMUser", "userName": "ann", "accessKeyId": ann.id }));
    assert_eq!(found["sourceIPAddress"], "127.0.0.1");
    assert_eq!(found["requestParameters"]["comment"], forged);
    let found = &events(dev, "--user admin --action CreateUser --limit 1")[0];
    assert_eq!(found["requestParameters"]["permissions"], json!(["read:others"]));

    dev.text_of(&words("table create others --partition-key pk"));
    dev.text_of(&words("audit enable orders --events write"));
    let key = json!({ "pk": { "S": VALUE } });
    let access = async || {
        for table in ["others", "orders"] {
            call(&ann, "Scan", json!({ "TableName": table })).await;
            call(&ann, "PutItem", json!({ "TableName": table, "Item": key })).await;
            dev.run(&["scan", table]);
            dev.run(&["put", table, &key.to_string()]);
        }
        events(dev, "--category data")
    };
    let recorded = until!(recorded = access().await, {
        let has = |user: &&str| recorded.iter().any(|event| event["userIdentity"]["userName"] == *user);
        ["ann", "admin"].iter().all(has)
    });
    for event in recorded {
        assert_eq!(
            (&event["eventName"], &event["resources"][0]["name"]),
            (&json!("PutItem"), &json!("orders"))
        );
    }

    call(&ann, "CreateTable", create).await;
    call(&bob, "PutItem", json!({ "TableName": "others", "Item": key })).await;
    let statement = json!({ "Statement": format!("SELECT * FROM orders WHERE pk = '{VALUE}'") });
    call(&bob, "BatchExecuteStatement", json!({ "Statements": [statement] })).await;
    dev.http().await.try_call("DeleteTable", &json!({ "TableName": "orders" })).await.unwrap();
    let data = dev.client_file().with_file_name("certs");
    dev.text_of(&["certs", "client", "--user", "bob", "--machine", "app", "--dir", data.to_str().unwrap()]);
    let app = data.join("app/client.toml");
    for command in ["user delete ann", "user list", "table delete others"] {
        binary::command(&words(command)).arg("--cluster").arg(&app).output().unwrap();
    }
    for filter in [
        "--outcome failure --user ann --action CreateTable",
        "--outcome denied --user bob --action PutItem --table others",
        "--outcome denied --user bob --action BatchExecuteStatement --table orders",
        "--outcome denied --action DeleteTable --table orders",
        "--outcome denied --user bob --action DeleteUser",
        "--outcome denied --user bob --action ListUsers",
        "--outcome denied --user bob --action DeleteTable --table others",
    ] {
        event(dev, filter).await;
    }
    let all = dev.text_of(&words("audit show -o json --since 1h"));
    assert!(all.is_ascii() && !all.contains(VALUE) && !all.contains(ann.secret.as_str()), "{all}");
    assert!(events(dev, "--until 1h").is_empty());
    dev.text_of(&words("audit verify"));

    dev.text_of(&words("audit enable others --keys"));
    until!(recorded = access().await, {
        let keyed =
            || recorded.iter().filter(|event| event["requestParameters"]["key"] == json!({ "pk": VALUE }));
        assert!(keyed().all(|event| event["resources"][0]["name"] == "others"));
        ["ann", "admin"].iter().all(|user| keyed().any(|event| event["userIdentity"]["userName"] == *user))
    });
}

#[tokio::test]
async fn encryption_changes_are_recorded_before_their_response() {
    let data = data_directory();
    let dev = Dev::start_with(data.path(), &words("--encrypt --nodes 1 --cores-per-node 1"));
    let mut create = create_table("orders", &[("pk", "S")]);
    create["SSESpecification"] = json!({ "Enabled": true });
    dev.http().await.call("CreateTable", create).await;
    dev.text_of(&words("encryption rotate-data-key"));
    dev.kill();
    let dev = Dev::start(data.path());
    assert!(!events(&dev, "--action RotateDataKey").is_empty());
    assert_eq!(events(&dev, "--action CreateTable --table orders").len(), 1);
}

#[tokio::test]
async fn the_archive_has_the_chain_and_verify_finds_changes_to_it() {
    let data = data_directory();
    let (dev, archive) = (Dev::start(data.path()), data.path().join("archive"));
    let mut http = dev.http().await;
    http.create_table("orders", &[("pk", "S")]).await;
    http.call("CreateBackup", json!({ "TableName": "orders", "BackupName": "nightly" })).await;
    event(&dev, "--action CreateBackup --table orders").await;
    until!(
        trail = dev.json_of(&["audit", "status"])["trails"][0].take(),
        trail["archived"] == trail["events"]
    );

    let url = format!("file://{}", archive.display());
    let verdicts = async || {
        let offline = binary::run(&["audit", "verify", "--url", &url]).await;
        [dev.run(&["audit", "verify"]), offline].map(|output| output.status.code().unwrap())
    };
    assert_eq!(verdicts().await, [0, 0]);
    assert!(binary::printed(&["audit", "show", "--url", &url]).await.contains("CreateBackup"));
    let list = |folder| std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let folder = list(archive).map(|cluster| cluster.join("audit/management")).find(|folder| folder.exists());
    let object = list(folder.unwrap()).min().unwrap();
    let changed = std::fs::read_to_string(&object).unwrap().replacen("Success", "Failure", 1);
    std::fs::write(&object, changed).unwrap();
    assert_eq!(verdicts().await, [1, 1]);
    std::fs::remove_file(&object).unwrap();
    assert_eq!(verdicts().await, [1, 1]);
}
