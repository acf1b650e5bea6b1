//! `evenkeel doctor` detects injected problems, and a process that fails to start reports the same.

use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output};

const PAGE: &str = include_str!("../../../docs/sizing.md");

const NODE: &str = r#"
    [node]
    id = 1
    data = "data"
    [cluster]
    id = "0123456789abcdef0123456789abcdef"
    catalogue_nodes = [1]
    [[cluster.nodes]]
    id = 1
    zone = "a"
    host = "127.0.0.1"
    port = 7101
    shards = 1
    [tls]
    ca = "ca.pem"
    certificate = "node.pem"
    key = "node.key"
    [storage]
    memtable_bytes_max = 1125899906842624
"#;

const ROUTER: &str = r#"
    [http]
    listen = "127.0.0.1:0"
    [admin]
    listen = "127.0.0.1:0"
    [cluster]
    id = "0123456789abcdef0123456789abcdef"
    seeds = ["127.0.0.1:7101"]
    [authentication]
    mode = "off"
    [tls]
    ca = "ca.pem"
    certificate = "router.pem"
    key = "router.key"
"#;

/// Runs the binary in a directory, after the shell command `before`.
fn evenkeel(directory: &Path, before: &str, arguments: &[&str]) -> Output {
    let script = format!("{before} && exec \"$0\" \"$@\"");
    let mut command = Command::new("sh");
    command.args(["-c", &script, env!("CARGO_BIN_EXE_evenkeel")]).args(arguments);
    command.current_dir(directory).env_remove("EVENKEEL_LOG").output().expect("sh runs")
}

/// What the doctor finds. Its exit status must agree.
fn findings(directory: &Path, before: &str, arguments: &[&str]) -> Vec<Value> {
    let output = evenkeel(directory, before, &[&["doctor", "-o", "json"], arguments].concat());
    let found: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let is_fatal = found.iter().any(|finding| finding["state"] == "fatal");
    assert_eq!(output.status.code(), Some(i32::from(is_fatal)), "{output:?}");
    found
}

fn find<'a>(found: &'a [Value], subject: &str) -> Option<&'a Value> {
    found.iter().find(|finding| finding["subject"] == subject)
}

/// A finding as it appears in logs and errors.
fn sentences(finding: &Value) -> String {
    let [subject, measured, consequence, remedy] = ["subject", "measured", "consequence", "remedy"]
        .map(|part| finding[part].as_str().unwrap_or_else(|| panic!("{part} of {finding}")));
    format!("{subject}: {measured}. {consequence}. {remedy}")
}

#[test]
fn every_check_is_documented() {
    let directory = tempfile::tempdir().unwrap();
    let found = findings(directory.path(), "true", &[]);
    assert!(find(&found, "wake-ups").is_some(), "a core was tried: {found:?}");
    for finding in &found {
        let subject = finding["subject"].as_str().unwrap();
        assert!(PAGE.contains(&format!("\n| {subject} |")), "{subject} is not in docs/sizing.md");
    }
}

#[test]
fn dev_prints_doctor_findings_when_it_cannot_start() {
    let directory = tempfile::tempdir().unwrap();
    let planted = "ulimit -l 256 && export EVENKEEL_IO_BACKEND=io_uring";
    let found = findings(directory.path(), planted, &[]);
    let finding = find(&found, "locked memory").unwrap();
    assert_eq!(finding["state"], "fatal");
    assert_eq!(finding["measured"], "at most 256 KiB");
    let dev = evenkeel(directory.path(), planted, &["dev", "--port", "0"]);
    let printed = String::from_utf8_lossy(&dev.stderr);
    assert_eq!(dev.status.code(), Some(1), "{dev:?}");
    assert!(printed.contains(&sentences(finding)), "{printed}");
}

#[test]
fn a_router_prints_doctor_findings_when_it_cannot_start() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("router.toml"), ROUTER).unwrap();
    let (planted, config) = ("ulimit -n 100", ["--config", "router.toml"]);
    let found = findings(directory.path(), planted, &config);
    assert!(find(&found, "io_uring").is_none(), "routers do not use it: {found:?}");
    let router = evenkeel(directory.path(), planted, &[&["router"], &config[..]].concat());
    let printed = String::from_utf8_lossy(&router.stderr);
    assert_eq!(router.status.code(), Some(1), "it has no certificates: {router:?}");
    assert!(printed.contains(&sentences(find(&found, "open files").unwrap())), "{printed}");
}

#[test]
fn the_cpu_variable_limits_only_the_default_shards_of_a_new_node() {
    let directory = tempfile::tempdir().unwrap();
    let shards = |entry: &str, cpus: u32| {
        std::fs::write(directory.path().join("node.toml"), NODE.replace("shards = 1", entry)).unwrap();
        let before = format!("export EVENKEEL_CPUS={cpus}");
        let output = evenkeel(directory.path(), &before, &["config", "show", "node.toml", "-o", "json"]);
        let shown: Vec<Value> =
            serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        shown.iter().find(|entry| entry["key"] == "cluster.nodes[0].shards").unwrap()["value"]
            .as_u64()
            .unwrap()
    };
    assert_eq!([shards("", 1), shards("shards = 3", 1)], [1, 3]);
    let cpus = std::thread::available_parallelism().unwrap().get() as u64;
    assert!((cpus.min(2)..=cpus).contains(&shards("", 4096)));
    std::fs::create_dir_all(directory.path().join("data/shard-0001")).unwrap();
    std::fs::write(directory.path().join("data/store.toml"), "store = '7'").unwrap();
    assert_eq!([shards("", 1), shards("", 4096)], [2, 2]);
}

#[test]
fn node_checks_follow_its_configuration() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("node.toml"), NODE).unwrap();
    let found = findings(directory.path(), "true", &["--config", "node.toml"]);
    let memory = find(&found, "memory").unwrap();
    assert_eq!(memory["state"], "fatal");
    assert!(sentences(memory).contains("Lower storage.memtable_bytes_max"), "{memory}");
    assert!(!directory.path().join("data").exists(), "nothing is made");
    let table = evenkeel(directory.path(), "true", &["doctor", "--config", "node.toml"]);
    let printed = String::from_utf8_lossy(&table.stdout);
    assert!(printed.lines().any(|line| line.starts_with("fatal  memory ")), "{printed}");
    assert!(String::from_utf8_lossy(&table.stderr).contains("memory"), "{table:?}");
}
