//! `evenkeel status --check` and `evenkeel debug bundle` on a healthy, a degraded and a stopped cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::{change_file, read_toml};
use evenkeel_cluster_tests::{Cluster, Dev, binary, data_directory, until};
use evenkeel_model::hex::Hex;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// Part of every planted key, value and secret.
const MARKER: &str = "CONFIDENTIAL";

/// Whether the check exits with `status`, and has `text` in its result.
async fn check_gives(data: &str, status: i32, text: &str) -> bool {
    let output = run(&["status", "--check", "--json", "--cluster", data]).await;
    let check = serde_json::from_slice::<Value>(&output.stdout).expect("JSON")["check"].take();
    assert_eq!(check["healthy"], output.status.success(), "{output:?}");
    output.status.code() == Some(status) && check.to_string().contains(text)
}

/// Writes items until a key is both a partition boundary and a hot key.
async fn plant_items(cluster: &Cluster, data: &str) {
    let create =
        ["table", "create", "orders", "--partition-key", "pk", "--sort-key", "sk", "--cluster", data];
    printed(&[&create[..], &["--tag", &format!("token={MARKER}")]].concat()).await;
    let item =
        |index: u32| json!({ "pk": MARKER, "sk": format!("{MARKER}{index}"), "text": MARKER.repeat(2000) });
    let items = cluster.client.items("orders");
    for index in 0..64 {
        items.put(&item(index)).await.expect("the table is active");
    }
    until!({
        // A write may be rejected during the split.
        let _ = items.put(&item(0)).await;
        let shows = async |command: &[&str], text: &str| {
            let output = run(&[command, &["-o", "json", "--cluster", data]].concat()).await;
            String::from_utf8_lossy(&output.stdout).contains(text)
        };
        shows(&["partition", "list"], &Hex(MARKER.as_bytes()).to_string()).await
            && shows(&["table", "hot", "orders"], MARKER).await
    });
}

/// Adds configuration files with secrets, which no server runs. Returns everything that a bundle must not contain.
async fn plant_secrets(data: &str) -> Vec<String> {
    let path = |name| Path::new(data).join(name);
    let (url, tls) = (format!("http://ann:{MARKER}@store.invalid"), &read_toml(&path("client.toml"))["tls"]);
    let canary = format!(
        "# {MARKER}\ncanary.endpoints = ['http://db.invalid']\nalarms.webhook = '{url}/{MARKER}'\n\
         cluster.seeds = ['{url}:1']\ntls = {tls}"
    );
    fs::write(path("canary.toml"), canary).expect("writable");
    fs::write(path("node-broken.toml"), format!("secret = {MARKER}")).expect("writable");
    fs::copy(path("router.toml"), path("router-2.toml")).expect("writable");
    change_file(&path("router-2.toml"), |router| {
        let options = [format!("access_key_id={MARKER}"), format!("secret_access_key={MARKER}")];
        let archive = json!({ "url": "s3://backups/a", "options": options });
        router.insert("archive".to_owned(), toml::Value::try_from(archive).expect("a table"));
    });
    let user = printed(&["user", "create", "ann", "--allow", "all", "-o", "json", "--cluster", data]).await;
    let secret = user.split("SecretAccessKey").nth(1).and_then(|rest| rest.split('"').nth(2)).expect("a key");
    let mut secrets = vec![secret.to_owned(), MARKER.to_owned(), Hex(MARKER.as_bytes()).to_string()];
    secrets.extend((0..3).map(|shift| BASE64.encode(&MARKER[shift..shift + 9])));
    for file in ["users.key", tls["key"].as_str().expect("a path")] {
        let text = fs::read_to_string(path(file)).expect("text");
        secrets.extend(text.lines().filter(|line| line.len() > 20).map(str::to_owned));
    }
    secrets
}

async fn bundle(data: &str, flags: &[&str], secrets: &[String]) -> Value {
    let file = format!("{data}/bundle.json");
    printed(&[&["debug", "bundle", "--cluster", data, "--out", &file], flags].concat()).await;
    let text = fs::read_to_string(file).expect("it was written");
    for secret in secrets {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None);
    }
    for kept in ["secret_access_key=REDACTED", "alarms.webhook", "storage.wal_bytes_max", "node-broken.toml"]
    {
        assert!(text.contains(kept), "{kept} is missing");
    }
    serde_json::from_str(&text).expect("JSON")
}

#[tokio::test]
async fn the_check_and_the_bundle_follow_an_outage_and_leak_nothing() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let data = directory.path().to_str().unwrap();
    let mut cluster = Cluster::start(program, directory.path(), |node| {
        node["storage"].as_table_mut().unwrap().insert("partition_bytes_max".to_owned(), (1 << 20).into());
    })
    .await;
    cluster.stop(0).await;
    let admin = format!("http://{}", cluster.add_admin_port(0));
    cluster.respawn(0, program).await;
    until!(check_gives(data, 0, "[]").await);
    let secrets = plant_secrets(data).await;
    plant_items(&cluster, data).await;
    let healthy = bundle(data, &[], &secrets).await;
    assert!(healthy["cluster"]["partitions"].to_string().contains("orders"), "{}", healthy["missing"]);
    assert!(healthy["endpoints"][&admin]["metrics"].to_string().contains("evenkeel_partitions"));
    assert!(healthy["missing"]["metrics of node 1"].is_null());

    cluster.kill(0).await;
    until!(check_gives(data, 4, "node 1 is").await);
    let status = ["status", "--cluster", data, "--check"];
    let (_, checked, degraded) =
        tokio::join!(printed(&status[..3]), run(&status), bundle(data, &[], &secrets));
    assert!(String::from_utf8_lossy(&checked.stderr).contains("node 1 is"), "{checked:?}");
    assert_eq!(degraded["cluster"]["status"]["check"]["healthy"], false);
    assert!(degraded["missing"]["metrics of node 1"].is_string());

    cluster.kill(1).await;
    cluster.kill(2).await;
    // A remote shell that reaches only db1, which is this machine.
    let shell = format!("test {{host}} = db1 && {program:?} ${{0#evenkeel}} --cluster {data:?}");
    let machines =
        ["db1", "db2"].map(|host| json!({ "host": host, "zone": "a", "units": ["evenkeel-node"] }));
    let (list, fleet) =
        (format!("{data}/fleet.toml"), json!({ "reach": ["sh", "-c", shell], "machines": machines }));
    fs::write(&list, toml::to_string(&fleet).unwrap()).unwrap();
    let flags = ["--machines", &list];
    let (is_unavailable, down) =
        tokio::join!(check_gives(data, 1, "unavailable"), bundle(data, &flags, &secrets));
    assert!(is_unavailable && down["missing"]["cluster"].is_string() && down["missing"]["db2"].is_string());
    assert_eq!(down["cluster"]["outage"]["summary"], "no node is reachable");
    assert_eq!(down["machines"]["db1"]["configuration"], down["configuration"]);
}

#[tokio::test]
async fn a_bundle_of_dev_is_complete_without_flags() {
    let dev = Dev::temporary(&["--nodes", "1"]);
    until!(output = dev.run(&["status", "--check"]), output.status.success());
    let bundle: Value = serde_json::from_str(&dev.text_of(&["debug", "bundle", "--out", "-"])).unwrap();
    assert_eq!(bundle["missing"], json!({}));
}

#[tokio::test]
async fn a_single_replica_on_two_nodes_is_healthy_only_while_that_choice_is_recorded() {
    let dev = Dev::temporary(&["--nodes", "2", "--cores-per-node", "1"]);
    until!(output = dev.run(&["status", "--check"]), output.status.success());
    let state = dev.json_of(&["node", "replication", "--require-three"]);
    assert_eq!(state, json!({ "replicas": 1, "single_replica": false }));
    let output = dev.run(&["status", "--check"]);
    let has_advice =
        String::from_utf8_lossy(&output.stderr).contains("`evenkeel node replication --single-replica`");
    assert!(output.status.code() == Some(4) && has_advice, "{output:?}");
    dev.json_of(&["node", "replication", "--single-replica"]);
    until!(output = dev.run(&["status", "--check"]), output.status.success());
}
