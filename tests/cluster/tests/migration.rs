//! `evenkeel migrate` and `evenkeel stream` on small clusters. `cargo xtask long migrate` adds load and splits.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::http::{access_key, admin_page, create_table};
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::regions::Region;
use evenkeel_cluster_tests::{Dev, HANG_TIMEOUT, Http, binary, data_directory, free_address, until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const TABLE: &str = "orders";
pub const CUTOVER: &str = "--cutover --quiet-period 100ms";

/// A command that sees none of this machine's AWS settings.
pub fn command(directory: &Path, line: &str) -> Command {
    let mut command = binary::command(&line.split_whitespace().collect::<Vec<_>>());
    command.env_clear().env("AWS_EC2_METADATA_DISABLED", "true").current_dir(directory);
    command
}

#[track_caller]
pub fn expect(mut command: Command, status: i32, parts: &[&str]) {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(status) && parts.iter().all(|part| text.contains(part)), "{text}");
}

fn item(id: u32, state: &str) -> Value {
    json!({"id": {"N": id.to_string()}, "state": {"S": state}})
}

async fn delete(http: &mut Http, id: &str) {
    http.call("DeleteItem", json!({"TableName": TABLE, "Key": {"id": {"N": id}}})).await;
}

pub async fn items(http: &mut Http, table: &str) -> Vec<Value> {
    let (mut items, _) = http.pages("Scan", json!({"TableName": table})).await;
    items.sort_by_key(Value::to_string);
    items
}

pub async fn has_ttl(http: &mut Http) -> bool {
    http.call("DescribeTimeToLive", json!({"TableName": TABLE})).await["TimeToLiveDescription"]["TimeToLiveStatus"]
        == "ENABLED"
}

async fn set_stream(http: &mut Http, view: Option<&str>) {
    let stream = json!({"StreamEnabled": view.is_some(), "StreamViewType": view});
    http.call("UpdateTable", json!({"TableName": TABLE, "StreamSpecification": stream})).await;
}

fn migrate(directory: &Path, from: &Dev, to: &Dev, flags: &str) -> Command {
    command(
        directory,
        &format!(
            "migrate --from http://{} --to http://{} --stream-timeout 1s {flags}",
            from.address(),
            to.address()
        ),
    )
}

pub fn start() -> Dev {
    Dev::temporary(&["--nodes", "1"])
}

#[tokio::test]
async fn a_table_moves_there_and_back_across_a_kill() {
    let (old, new, directory) = (start(), start(), data_directory());
    let there = |flags: &str| migrate(directory.path(), &old, &new, flags);
    let back = |flags: &str| migrate(directory.path(), &new, &old, flags);
    let (mut source, mut target) = (old.http().await, new.http().await);
    let mut table = create_table(TABLE, &[("id", "N")]);
    table["VectorIndexes"] = json!([{
        "IndexName": "near", "VectorAttribute": {"AttributeName": "v"}, "Dimensions": 1, "DistanceFunction": "COSINE",
        "SearchSchema": [{"AttributeName": "id", "SearchSchemaElementType": "INLINE_FILTER"}],
        "Projection": {"ProjectionType": "ALL"},
    }]);
    source.call("CreateTable", table).await;
    source.wait_until_active(TABLE).await;
    source.put_all(TABLE, (0..60).map(|id| item(id, "new"))).await;
    old.text_of(&["table", "ttl", TABLE, "expires"]);
    old.text_of(&["table", "index", "add", TABLE, "byState=state"]);

    expect(
        there("--dry-run"),
        0,
        &["enable a NEW_IMAGE stream", "global index byState", "vector index near"],
    );
    assert!(
        source.call("DescribeTable", json!({"TableName": TABLE})).await["Table"]["LatestStreamArn"].is_null()
    );
    target.refused("DescribeTable", json!({"TableName": TABLE})).await;
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);

    let migrator = ChildGuard::spawn(&mut there(""));
    migrator.until_logged("in sync");
    assert!(migrator.stdout().lines().any(|line| line.starts_with("in sync")));
    expect(there("--once"), 1, &["another process"]);
    drop(migrator);
    assert!(!has_ttl(&mut target).await);
    source.put(TABLE, &item(1, "paid")).await;
    delete(&mut source, "2").await;
    expect(
        there(&format!("{CUTOVER} --close-stream")),
        0,
        &["2 recently written keys: both sides are equal"],
    );
    assert_eq!(items(&mut target, TABLE).await, items(&mut source, TABLE).await);
    assert_eq!(target.call("Scan", json!({"TableName": TABLE, "IndexName": "byState"})).await["Count"], 59);
    let describe = async |http: &mut Http| http.call("DescribeTable", json!({"TableName": TABLE})).await;
    assert_eq!(
        describe(&mut target).await["Table"]["VectorIndexes"],
        describe(&mut source).await["Table"]["VectorIndexes"]
    );
    assert!(has_ttl(&mut target).await && !has_ttl(&mut source).await);

    target.put(TABLE, &item(100, "after the cut-over")).await;
    let expected = items(&mut target, TABLE).await;
    expect(there("--overwrite --once"), 0, &["already cut over"]);
    expect(back(CUTOVER), 0, &["move back", "60 items: both sides are equal"]);
    assert_eq!(items(&mut source, TABLE).await, expected);
}

#[tokio::test]
async fn differences_and_stream_gaps_are_reported_and_repaired() {
    let (old, new, directory) = (start(), start(), data_directory());
    let there = |flags: &str| migrate(directory.path(), &old, &new, flags);
    let (mut source, mut target) = (old.http().await, new.http().await);
    for (http, items) in
        [(&mut source, [item(1, "a"), item(2, "a")]), (&mut target, [item(2, "b"), item(3, "a")])]
    {
        http.create_table(TABLE, &[("id", "N")]).await;
        http.put_all(TABLE, items.into_iter()).await;
    }
    let found = [
        r#"missing on the target: {"id":{"N":"1"}}"#,
        r#"different: {"id":{"N":"2"}}"#,
        r#"only on the target: {"id":{"N":"3"}}"#,
    ];
    expect(there("--verify"), 1, &found);
    expect(there("--once"), 1, &["not empty"]);
    expect(migrate(directory.path(), &old, &old, "--overwrite --once"), 1, &["same table"]);
    expect(there("--overwrite --once"), 0, &["repaired 1 items"]);
    delete(&mut target, "1").await;
    expect(there(CUTOVER), 1, &found[..1]);

    set_stream(&mut source, None).await;
    set_stream(&mut source, Some("KEYS_ONLY")).await;
    expect(there("--once"), 1, &["disabled or replaced"]);
    expect(there("--once --overwrite"), 1, &["KEYS_ONLY"]);
    set_stream(&mut source, None).await;
    expect(there("--once --overwrite"), 0, &["equal"]);

    delete(&mut target, "1").await;
    expect(there("--once"), 1, &found[..1]);
    expect(there(&format!("{CUTOVER} --close-stream")), 1, &found[..1]);
    expect(there("--once --repair"), 1, &["unfinished cut-over"]);
    expect(there(&format!("{CUTOVER} --close-stream --repair")), 0, &["repaired 1 items"]);
    assert_eq!(items(&mut target, TABLE).await, [item(1, "a"), item(2, "a")]);
}

#[tokio::test]
async fn the_target_gets_the_protections_of_the_source_or_the_migration_fails() {
    let enforcing = || Dev::temporary(&["--nodes", "1", "--authentication", "enforce"]);
    let (old, new, open, directory) = (enforcing(), enforcing(), start(), data_directory());
    let user = |dev: &Dev, name| Region {
        name: "us-east-1",
        address: dev.address().to_string(),
        data: dev.client_file(),
        key: access_key(&dev.json_of(&["user", "create", name, "--allow", "all"])),
    };
    let (source, target, bob) = (user(&old, "admin"), user(&new, "admin"), user(&new, "bob"));
    let profile = |name, side: &Region| {
        format!(
            "[{name}]\naws_access_key_id = {}\naws_secret_access_key = {}\n",
            side.key.id,
            side.key.secret.as_str()
        )
    };
    let credentials = directory.path().join("credentials");
    std::fs::write(&credentials, profile("old", &source) + &profile("new", &target)).unwrap();
    let run = |to: &Dev, flags: &str| {
        let mut command =
            migrate(directory.path(), &old, to, &format!("--from-profile old --to-profile new {flags}"));
        command.env("AWS_SHARED_CREDENTIALS_FILE", &credentials);
        command
    };
    let set_account = |dev: &Dev| dev.json_of(&["policy", "enforce-arns", "--account", "111122223333"]);
    let statement = |effect: &str, name: &str, action: &str| {
        let principal = json!({"AWS": format!("arn:aws:iam::111122223333:user/{name}")});
        json!({"Effect": effect, "Principal": principal, "Action": action, "Resource": "*"})
    };
    let put_policy = async |arn: &Value, statements: Value| {
        let policy = json!({"Statement": statements}).to_string();
        source.call("PutResourcePolicy", &json!({"ResourceArn": arn, "Policy": policy})).await;
    };
    set_account(&old);
    // A target that the migration has not created gets them too.
    for side in [&source, &target] {
        side.call("CreateTable", &create_table(TABLE, &[("id", "N")])).await;
        side.until_replicas(TABLE, &[]).await;
    }
    let table = json!({"TableName": TABLE});
    source.call("PutItem", &json!({"TableName": TABLE, "Item": item(1, "secret")})).await;
    source.call("UpdateTable", &json!({"TableName": TABLE, "DeletionProtectionEnabled": true})).await;
    let recovery = json!({"PointInTimeRecoveryEnabled": true, "RecoveryPeriodInDays": 7});
    source
        .call(
            "UpdateContinuousBackups",
            &json!({"TableName": TABLE, "PointInTimeRecoverySpecification": recovery}),
        )
        .await;
    old.text_of(&["table", "stream", TABLE, "new-image"]);
    let described = source.describe(TABLE).await;
    let (deny, allow) =
        (statement("Deny", "bob", "dynamodb:Scan"), statement("Allow", "ann", "dynamodb:Scan"));
    put_policy(&described["TableArn"], json!([deny, allow])).await;
    put_policy(&described["LatestStreamArn"], statement("Deny", "bob", "dynamodb:DescribeStream")).await;

    expect(run(&open, CUTOVER), 1, &["does not enforce authentication", "--without policy"]);
    expect(run(&new, CUTOVER), 1, &["enforce-arns --account", "--without policy"]);
    assert_eq!(bob.call("Scan", &table).await["Count"], 0, "no item comes before the policy");
    set_account(&new);
    expect(run(&new, "--once"), 0, &["copy the resource policy"]);
    bob.rejects("Scan", &table, "explicit deny").await;

    put_policy(&described["TableArn"], json!([deny, statement("Deny", "bob", "dynamodb:PutItem")])).await;
    expect(run(&new, CUTOVER), 1, &["never replaced"]);
    expect(run(&new, "--dry-run --without policy"), 0, &["resume"]);
    put_policy(&described["TableArn"], json!([deny, allow])).await;
    expect(run(&new, CUTOVER), 0, &["cut over: point"]);
    let described = target.describe(TABLE).await;
    assert_eq!(described["DeletionProtectionEnabled"], true);
    let stream = json!({"StreamArn": described["LatestStreamArn"]});
    until!(bob.send("DescribeStream", &stream).await.text().contains("explicit deny"));
    let backups = &target.call("DescribeContinuousBackups", &table).await["ContinuousBackupsDescription"];
    assert_eq!(backups["PointInTimeRecoveryDescription"]["RecoveryPeriodInDays"], 7);
}

/// Responds to one event with `status`, and returns the new image of its first record.
async fn receive(listener: &TcpListener, status: u16) -> Value {
    let (stream, _) = tokio::time::timeout(HANG_TIMEOUT, listener.accept()).await.unwrap().unwrap();
    let (mut stream, mut head) = (tokio::io::BufReader::new(stream), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let mut body =
        vec![
            0;
            head.lines().find_map(|line| line.strip_prefix("Content-Length: ")).unwrap().parse().unwrap()
        ];
    stream.read_exact(&mut body).await.unwrap();
    stream.write_all(format!("HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
    serde_json::from_slice::<Value>(&body).unwrap()["Records"][0]["dynamodb"]["NewImage"].take()
}

#[tokio::test]
async fn changes_are_printed_and_forwarded_from_the_checkpoint() {
    let (dev, directory) = (start(), data_directory());
    let stream = |line: &str| {
        command(directory.path(), &format!("stream {line} {TABLE} --endpoint http://{}", dev.address()))
    };
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("id", "N")]).await;
    expect(stream("tail"), 1, &["has no stream"]);
    set_stream(&mut http, Some("NEW_IMAGE")).await;
    let states = ["new", "paid", "sent"].map(|state| item(1, state));
    for item in &states {
        http.put(TABLE, item).await;
    }
    expect(stream("tail --start oldest --limit 2"), 0, &["INSERT", "MODIFY", "paid"]);

    let tail = |flags: &str| {
        command(directory.path(), &format!("stream tail {TABLE} --start oldest --limit 1 {flags}"))
    };
    std::os::unix::fs::symlink(dev.client_file().parent().unwrap(), directory.path().join("evenkeel-data"))
        .unwrap();
    let mut named = tail("--cluster evenkeel-data");
    named.env("AWS_ENDPOINT_URL", "overridden");
    expect(named, 0, &["INSERT"]);
    expect(tail(""), 0, &["INSERT"]);
    expect(tail("--cluster missing"), 1, &["missing"]);

    for pair in states.windows(2) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let line =
            format!("forward --name test --batch-size 1 --to http://{}", listener.local_addr().unwrap());
        let mut forwarder = ChildGuard::spawn(&mut stream(&line));
        for (status, expected) in [(500, &pair[0]), (200, &pair[0]), (500, &pair[1])] {
            assert_eq!(receive(&listener, status).await, *expected);
        }
        signal("TERM", forwarder.id());
        assert!(forwarder.until_exit().success());
    }
}

#[tokio::test]
async fn a_blocked_forwarder_exports_its_lag_and_failures() {
    let (dev, directory, admin) = (start(), data_directory(), free_address());
    let mut http = dev.http().await;
    http.create_table(TABLE, &[("id", "N")]).await;
    set_stream(&mut http, Some("NEW_IMAGE")).await;
    http.put(TABLE, &item(1, "new")).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (endpoint, to) = (dev.address(), listener.local_addr().unwrap());
    let line =
        format!("stream forward {TABLE} --endpoint http://{endpoint} --to http://{to} --admin {admin}");
    let _forwarder = ChildGuard::spawn(&mut command(directory.path(), &line));
    let metric = |name: &str| -> Option<f64> {
        let series = format!("evenkeel_forwarder_{name}{{table=\"{TABLE}\"}} ");
        let (_, page) = admin_page(admin, "/metrics", None)?;
        page.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok())
    };

    // The retry gets no response for now.
    receive(&listener, 500).await;
    let failures = until!(failures = metric("failures_total"), failures > Some(0.0));
    assert_eq!(failures, Some(1.0));
    let first = until!(lag = metric("lag_seconds"), lag > Some(0.0));
    until!(lag = metric("lag_seconds"), lag > first);
    receive(&listener, 200).await;
    until!(lag = metric("lag_seconds"), lag == Some(0.0));
}
