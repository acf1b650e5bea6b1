//! Policies and trust between two regions.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_cluster_tests::http::{access_key, create_table};
use evenkeel_cluster_tests::regions::{Region, replica_update, start};
use evenkeel_cluster_tests::{data_directory, until};
use serde_json::{Value, json};

const TABLE: &str = "orders";

fn user(region: &Region, name: &str, permissions: &str) -> Region {
    Region {
        key: access_key(&region.json_of(&["user", "create", name, "--allow", permissions])),
        ..region.clone()
    }
}

/// Returns the warnings.
fn put_policy(region: &Region, [kind, holder]: [&str; 2], statements: &Value) -> String {
    let file = region.data.join("policy.json");
    std::fs::write(&file, json!({ "Version": "2012-10-17", "Statement": statements }).to_string()).unwrap();
    region.json_of(&["policy", "put", kind, holder, file.to_str().unwrap()])["Warnings"].to_string()
}

fn warnings(region: &Region) -> String {
    region.json_of(&["status"])["security"]["warnings"].to_string()
}

#[tokio::test]
async fn each_region_applies_its_own_policies_and_reports_retired_authorities() {
    let data = data_directory();
    let (_dev, [us, eu]) =
        start(data.path(), ["us", "eu"], &["--nodes", "1", "--authentication", "enforce"]).await;
    let (us, eu) = (user(&us, "ann", "all"), user(&eu, "owner", "all"));
    us.call("CreateTable", &create_table(TABLE, &[("pk", "S")])).await;
    us.until_replicas(TABLE, &[]).await;
    us.replicate(TABLE, &eu).await;
    check_arns(&eu).await;
    check_replica_deletion(&us, &eu).await;

    let client =
        Client::connect(ClientConfig::from_file(&eu.data.join("client.toml")).unwrap()).await.unwrap();
    let current = client.pairings().await.unwrap().peers.remove("us").unwrap();
    let mut outdated = current.clone();
    outdated.ca += &rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    for (peer, is_reported) in [(outdated, true), (current, false)] {
        client.pair_region(&peer).await.unwrap();
        for region in [&us, &eu] {
            until!(warnings(region).contains("region eu still trusts an old CA of us") == is_reported);
        }
    }
}

async fn check_arns(eu: &Region) {
    let allow = |action: &str, place: &str| json!({ "Effect": "Allow", "Action": format!("dynamodb:{action}"), "Resource": format!("arn:aws:dynamodb:{place}:table/{TABLE}") });
    let app = user(eu, "app", "nothing");
    let statements = json!([allow("PutItem", "us:*"), allow("Scan", "eu:999999999999")]);
    let file = eu.data.join("foreign.json");
    std::fs::write(&file, json!({ "Statement": statements }).to_string()).unwrap();
    eu.fails(&["policy", "put", "--user", "app", file.to_str().unwrap()], "names another account");
    let mut grant = allow("Scan", "*:*");
    grant["Principal"] = json!({ "AWS": "arn:aws:iam::999999999999:user/app" });
    let policy = json!({ "Statement": grant }).to_string();
    let request = json!({ "ResourceArn": eu.describe(TABLE).await["TableArn"], "Policy": policy });
    eu.rejects("PutResourcePolicy", &request, "names another account").await;
    eu.json_of(&["policy", "enforce-arns", "--account", "999999999999"]);
    assert_eq!(put_policy(eu, ["--user", "app"], &statements), "[]");
    let (scan, put) =
        (json!({ "TableName": TABLE }), json!({ "TableName": TABLE, "Item": { "pk": { "S": "a" } } }));
    until!(app.send("Scan", &scan).await.status.is_success());
    for name in ["eu", "ap"] {
        Region { name, ..app.clone() }.rejects("PutItem", &put, "AccessDeniedException").await;
    }
    eu.json_of(&["policy", "ignore-arns"]);
    until!(app.send("PutItem", &put).await.status.is_success());
    app.rejects("Scan", &scan, "AccessDeniedException").await;
    assert!(
        warnings(eu).contains("policy default of user app: statement 2: arn:aws:dynamodb:eu:999999999999")
    );
    let in_account =
        |account: &str| json!({ "TableName": format!("arn:aws:dynamodb:eu:{account}:table/{TABLE}") });
    eu.rejects("Scan", &in_account("111122223333"), "enforce-arns --account 111122223333").await;
    eu.json_of(&["policy", "enforce-arns", "--account", "111122223333"]);
    until!(app.send("Scan", &scan).await.status == 400 && app.send("PutItem", &put).await.status == 400);
    assert_eq!(warnings(eu), "[]");
    eu.call("Scan", &in_account("111122223333")).await;
    eu.rejects("Scan", &in_account("999999999999"), "belongs to account 999999999999").await;

    // An application's certificate may read the names with which its client compares ARNs.
    let certs = eu.data.join("certs");
    let data = certs.to_str().unwrap();
    let issued = eu.run(&["certs", "client", "--user", "owner", "--machine", "app", "--dir", data]);
    assert!(issued.status.success(), "{issued:?}");
    let client = Client::from_file(certs.join("app")).await.unwrap();
    let arn = |place: &str| format!("arn:aws:dynamodb:{place}:table/{TABLE}");
    client.table(&arn("eu:111122223333")).await.unwrap();
    for (place, text) in [("us:000000000000", "is in region us"), ("eu:999999999999", "belongs to account")] {
        let errors = [client.table(&arn(place)).await.err(), client.delete_table(&arn(place)).await.err()];
        assert!(errors.iter().all(|error| format!("{error:?}").contains(text)), "{errors:?}");
    }
}

async fn check_replica_deletion(us: &Region, eu: &Region) {
    let (delete, mut update) = (replica_update(TABLE, "Delete", "eu"), replica_update(TABLE, "Update", "eu"));
    update["ReplicaUpdates"][0]["Update"]["OnDemandThroughputOverride"] = json!({ "MaxReadRequestUnits": 1 });
    let deny =
        json!({ "Effect": "Deny", "Principal": "*", "Action": "dynamodb:DeleteTable", "Resource": "*" });
    put_policy(eu, ["--table", TABLE], &deny);
    us.rejects("UpdateTable", &delete, "AccessDeniedException").await;
    eu.json_of(&["policy", "delete", "--table", TABLE]);
    user(eu, "ann", "read");
    for request in [&delete, &update] {
        us.rejects("UpdateTable", request, "AccessDeniedException").await;
    }
    eu.json_of(&["user", "allow", "ann", "manage"]);
    us.call("UpdateTable", &delete).await;
    until!(eu.describe(TABLE).await.is_null());
    for outcome in ["denied", "success"] {
        let event = eu.json_of(&[
            "audit",
            "show",
            "--action",
            "DeleteTableReplica",
            "--outcome",
            outcome,
            "--limit",
            "1",
        ]);
        assert_eq!(
            [&event["userIdentity"]["userName"], &event["requestParameters"]["sourceRegion"]],
            ["ann", "us"]
        );
    }
}
