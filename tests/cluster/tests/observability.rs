//! Observability: metrics, process status, logs and request traces.

use evenkeel_client_core::Client;
use evenkeel_cluster_tests::http::{attempt, followed};
use evenkeel_cluster_tests::processes::{KeptDown, partitions, signal, until_synced};
use evenkeel_cluster_tests::{Dev, Router, Wait, binary, data_directory, native, until};
use serde_json::{Value, json};
use std::path::Path;
use std::process::{Command, Stdio};

#[tokio::test]
async fn metric_help_matches_the_docs() {
    let dev = Dev::temporary(&[]);
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/metrics.md");
    let page = std::fs::read_to_string(page).expect("it is there");
    let shown = dev.admin("/metrics").await.text();
    let typed = shown.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let typed: Vec<(&str, &str)> = typed.collect();
    assert!(typed.len() > 80, "nodes and router are in this process: {shown}");
    for &(name, kind) in &typed {
        let help = shown.lines().find_map(|line| line.strip_prefix(&format!("# HELP {name} ")));
        let help =
            help.unwrap_or_else(|| panic!("{name} has no help text; define it as evenkeel_process::Metric"));
        let row = format!("| `{name}` | {kind} | {help} |");
        assert!(page.lines().any(|line| line == row), "docs/metrics.md lacks this line:\n{row}");
    }
    assert!(shown.lines().any(|line| line == "evenkeel_ready 1"), "{shown}");
    for cause in ["created", "restart", "transfer", "step_down", "failure"] {
        let label = format!("cause=\"{cause}\"");
        let is_series =
            |line: &str| line.starts_with("evenkeel_leader_changes_total{") && line.contains(&label);
        assert!(shown.lines().any(is_series), "{cause} is exported from the start");
    }
    let status = dev.admin("/status").await.json();
    assert_eq!((&status["process"], &status["ready"]), (&json!("router"), &json!(true)), "{status}");
    assert_eq!(status["http"], dev.address());
    dev.stop();
}

#[tokio::test]
async fn requests_fill_the_histograms() {
    let dev = Dev::temporary(&["--metadata-servers", "1"]);
    let http = &mut dev.http().await;
    http.create_table("voyages", &[("ship", "S")]).await;
    http.put("voyages", &json!({ "ship": { "S": "Aurora" } })).await;
    let expected = [
        ("router_request_duration", "PutItem"),
        ("router_worker_duration", "worker="),
        ("router_event_loop_stall", "worker="),
        ("node_request_duration", "kind="),
        ("metadata_request_duration", "server="),
        ("commit_duration", "shard="),
        ("wal_sync_duration", "shard="),
        ("event_loop_stall", "shard="),
        ("event_loop_stall", "server="),
    ];
    let mut wait = Wait::new("no histogram is empty");
    let text = loop {
        http.get("voyages", json!({ "ship": { "S": "Aurora" } })).await;
        let text = dev.admin("/metrics").await.text();
        let is_empty = |(name, label): &(&str, &str)| {
            let sum = format!("evenkeel_{name}_seconds_sum");
            !text.lines().any(|line| line.starts_with(&sum) && line.contains(label) && !line.ends_with(" 0"))
        };
        let Some(empty) = expected.into_iter().find(is_empty) else { break text };
        wait.pause(&empty).await;
    };
    assert!(
        text.contains("\nevenkeel_router_request_duration_seconds_count{operation=\"PutItem\"} 1\n"),
        "{text}"
    );
    dev.stop();
}

#[tokio::test]
async fn a_failover_is_logged_with_the_node_that_failed() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--processes"]);
    dev.http().await.create_table("voyages", &[("ship", "S")]).await;
    until_synced(&dev).await;
    let leader = partitions(&dev).await[0]["leader"]["node"].as_u64().expect("it has a leader");
    let _down = KeptDown::new(directory.path(), &[&format!("node-{leader}")]);
    let parts = ["WARN", "elections won", "cause=\"failure\"", &format!("former_leader_node={leader}")];
    until!(logged = dev.logged(), logged.lines().any(|line| parts.iter().all(|part| line.contains(part))));
    assert!(!dev.logged().contains("cause=\"created\""), "a new table is no warning");
}

#[tokio::test]
async fn a_native_client_discovers_nodes_through_a_router() {
    let dev = Dev::temporary(&[]);
    let mut config = native::config(&dev.client_file());
    config.seeds = vec![format!("http://{}", dev.admin_address().await)];
    let client = Client::connect(config).await.expect("the router has the route");
    assert_eq!(client.list_tables(None, 1).await, Ok((Vec::new(), false)));
    dev.stop();
}

#[tokio::test]
async fn a_slow_request_is_listed_afterwards_without_its_item() {
    const PARENT: &str = "00-0123456789abcdef0123456789abcdef-0123456789abcdef-01";
    let directory = data_directory();
    let dev = Dev::start(directory.path());
    let router = Router::start(directory.path());
    let http = &mut router.http().await;
    http.create_table("voyages", &[("ship", "S")]).await;
    let body = json!({ "TableName": "voyages", "Item": { "ship": { "S": "Aurora" } } });
    http.call("PutItem", body.clone()).await;
    let mut request = attempt(router.address(), "PutItem", "slow", 1, &body);
    request.headers_mut().insert("traceparent", PARENT.parse().unwrap());
    signal("STOP", dev.pid());
    let resume = async {
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        signal("CONT", dev.pid());
    };
    let (answer, ()) = tokio::join!(http.request(request), resume);
    let answer = answer.expect("an answer");
    let (id, mut wait) = (answer.header("x-amzn-requestid"), Wait::new("the request is listed"));
    let listed = loop {
        let all = dev.json_of(&["trace", "--minutes", "5", "--limit", "100"]);
        match all.as_array().expect("a list").iter().find(|listed| listed["id"] == id) {
            Some(listed) => break listed.clone(),
            None => wait.pause(&all).await,
        }
    };
    let fields = ["operation", "table", "status", "traceparent"].map(|field| listed[field].clone());
    assert_eq!(fields, [json!("PutItem"), json!("voyages"), json!(200), json!(PARENT)]);
    let stages = listed["stages_ns"].as_object().expect("a map");
    let waited_ns: u64 = ["network", "retries"].iter().filter_map(|stage| stages.get(*stage)?.as_u64()).sum();
    assert!(listed["partition"].is_u64() && waited_ns > 0, "{listed}");
    assert_eq!(stages.values().filter_map(Value::as_u64).sum::<u64>(), listed["took_ns"].as_u64().unwrap());
    let shown = dev.text_of(&["trace", id]);
    assert!(shown.contains("table=voyages") && !format!("{shown}{listed}").contains("Aurora"), "{shown}");
}

#[tokio::test]
async fn a_request_is_traced_from_router_to_disk_on_demand() {
    let dev = Dev::temporary(&[]);
    let http = &mut dev.http().await;
    http.create_table("voyages", &[("ship", "S")]).await;
    let body = json!({ "TableName": "voyages", "Item": { "ship": { "S": "Aurora" } } });
    let answer = http.request(followed(dev.address(), "PutItem", &body)).await.expect("an answer");
    answer.check();
    let (id, mut wait) = (answer.header("x-amzn-requestid"), Wait::new("the trace has its origin"));
    let parts = loop {
        // The router submits its trace after responding.
        let output = dev.run(&["trace", id, "-o", "json"]);
        let parts: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        if parts[0]["is_origin"] == true {
            break parts;
        }
        wait.pause(&output).await;
    };
    let steps = |part: &Value| -> Vec<String> {
        let steps = part["steps"].as_array().expect("a list").iter();
        steps.map(|step| step["what"].as_str().expect("text").to_owned()).collect()
    };
    let [router, nodes @ ..] = &parts.as_array().expect("a list")[..] else { panic!("{parts}") };
    assert!(router["place"].as_str().is_some_and(|place| place.starts_with("router ")), "{router}");
    assert!(steps(router)[0].starts_with("PutItem has arrived, "), "{router}");
    assert_eq!(steps(router).last().map(String::as_str), Some("answered with status 200"));
    let written = |part: &&Value| steps(part).iter().any(|step| step.ends_with("it is chosen and applied"));
    let leader = nodes.iter().find(written).unwrap_or_else(|| panic!("it was not written: {parts}"));
    let disks = steps(leader).iter().filter(|step| step.starts_with("durable on node ")).count();
    assert!(disks >= 2, "{leader}");

    let output = dev.run(&["trace", "NOBODY"]);
    let logged = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && logged.contains("no trace found for request NOBODY"),
        "{logged}"
    );
    dev.stop();
}

#[test]
fn logs_are_json_if_configured() {
    let directory = data_directory();
    Dev::start(directory.path()).stop();
    let file = directory.path().join("node-1/node.toml");
    let text = std::fs::read_to_string(&file).expect("dev wrote it");
    let others = text.lines().filter(|line| !line.starts_with("log = "));
    let text = others.fold("log = \"json\"\n".to_owned(), |text, line| text + line + "\n");
    let json_file = file.with_file_name("json.toml");
    std::fs::write(&json_file, text).expect("dev wrote beside it");
    let lines = |key: Option<&str>| -> (Option<i32>, Vec<Value>) {
        // It exits at once because its standard input is closed.
        let mut command = Command::new(binary::evenkeel());
        command.args(["node", "--attached", "--config"]).arg(&json_file).env("EVENKEEL_LOG", "info");
        command.envs(key.map(|key| ("EVENKEEL__TLS__KEY", key)));
        let output = command.stdin(Stdio::null()).output().expect("the binary starts");
        let logged = String::from_utf8(output.stderr).expect("text");
        let object = |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        (output.status.code(), logged.lines().map(object).collect())
    };
    let (status, lines_of_failure) = lines(Some("/nowhere.key"));
    let last = lines_of_failure.last().and_then(|line| line["message"].as_str()).unwrap_or_default();
    assert!(status == Some(1) && last.contains("/nowhere.key"), "{lines_of_failure:?}");
    let (status, lines) = lines(None);
    assert_eq!(status, Some(0), "{lines:?}");
    let start = lines.iter().find(|line| line["message"] == "node starting");
    let start = start.unwrap_or_else(|| panic!("it does not say that it starts: {lines:?}"));
    assert_eq!((&start["level"], &start["node"]), (&json!("INFO"), &json!(1)), "{start}");
    assert!(start["timestamp"].is_string() && start["target"].is_string(), "{start}");
}

#[tokio::test]
async fn the_log_level_changes_on_reload() {
    use evenkeel_cluster_tests::cluster::change_file;
    use evenkeel_cluster_tests::processes::{ChildGuard, signal};
    let directory = data_directory();
    Dev::start(directory.path()).stop();
    let file = directory.path().join("node-1/node.toml");
    let node = ChildGuard::server("node", &file, &[]);
    node.until_logged("no quorum");
    assert!(!node.logged().contains("DEBUG"));
    change_file(&file, |config| drop(config.insert("log_level".to_owned(), "debug".into())));
    signal("HUP", node.id());
    assert!(node.until_logged("reloaded").contains("log_level"));
    node.until_logged("DEBUG");
}
