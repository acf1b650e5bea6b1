//! Exit codes and output streams of the `evenkeel` binary.

use std::process::{Command, Output};

fn evenkeel(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_evenkeel")).args(arguments).output().expect("the binary starts")
}

#[test]
fn help_goes_to_standard_output_and_names_every_subcommand() {
    let output = evenkeel(&["--help"]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    let subcommands = [
        "dev",
        "node",
        "router",
        "metadata",
        "init",
        "config",
        "user",
        "certs",
        "status",
        "availability",
        "canary",
        "gameday",
        "rollout",
        "console",
        "doctor",
        "partition",
        "table",
        "get",
        "put",
        "delete",
        "query",
        "scan",
        "export",
        "trace",
        "dashboard",
        "import",
        "archive",
        "restore",
        "bench",
        "completions",
        "manual",
    ];
    for subcommand in subcommands {
        let listed = printed.lines().any(|line| line.trim_start().starts_with(subcommand));
        assert!(listed, "{subcommand} in {printed}");
        assert!(evenkeel(&[subcommand, "--help"]).status.success(), "{subcommand} --help");
    }
}

#[test]
fn a_wrong_call_exits_2_and_a_failure_exits_1_both_with_the_reason_on_standard_error() {
    let cases: [(&[&str], i32, &str); 23] = [
        (&[], 2, "Usage"),
        (&["nonsense"], 2, "nonsense"),
        (&["dev", "--port", "many"], 2, "many"),
        (&["import", "--table", "orders"], 2, "FILE"),
        (
            &["import", "--table", "orders", "--cluster", "/nowhere/client.toml", "-"],
            1,
            "/nowhere/client.toml",
        ),
        (&["node", "--config", "/nowhere/node.toml"], 1, "/nowhere/node.toml"),
        (&["node"], 2, "--config"),
        (&["metadata", "--config", "/nowhere/metadata.toml"], 1, "/nowhere/metadata.toml"),
        (&["metadata"], 2, "--config"),
        (&["node", "--config", "/nowhere/node.toml", "list"], 2, "list"),
        (&["node", "drain", "3", "--cluster", "/nowhere/client.toml"], 1, "/nowhere/client.toml"),
        (&["status", "--cluster", "/nowhere/client.toml"], 1, "/nowhere/client.toml"),
        (&["config", "check", "/nowhere/node.toml"], 1, "/nowhere/node.toml"),
        (&["config", "check"], 2, "FILE"),
        (&["init", "db1:7101"], 2, "without a port"),
        (&["user", "create", "ann"], 2, "--allow"),
        (&["table", "create", "orders"], 2, "--partition-key"),
        (&["table", "create", "orders", "--partition-key", "id:X"], 2, "not one of S, N and B"),
        (&["table", "create", "orders", "--partition-key", "id", "--read-units", "5"], 2, "--write-units"),
        (&["delete", "orders"], 2, "PARTITION-KEY"),
        (&["query", "orders", "a", "--from", "1", "--begins-with", "2"], 2, "--begins-with"),
        (&["user", "allow", "ann", "reed"], 2, "\"reed\" is not a permission"),
        (&["get", "orders", "-5", "--cluster", "/nowhere/client.toml"], 1, "/nowhere/client.toml"),
    ];
    for (arguments, code, reason) in cases {
        let output = evenkeel(arguments);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        assert!(printed.contains(reason) && output.stdout.is_empty(), "{arguments:?}: {output:?}");
    }
}

#[test]
fn a_filter_for_the_log_that_cannot_be_used_is_reported() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_evenkeel"));
    let output = command.arg("dashboard").env("EVENKEEL_LOG", "warn,evenkeel_node=loud").output();
    let output = output.expect("the binary starts");
    let printed = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && printed.starts_with("EVENKEEL_LOG=warn,evenkeel_node=loud: "),
        "{printed}"
    );
}

#[test]
fn a_dashboard_and_alerts_come_out_of_the_binary_without_a_cluster() {
    let output = evenkeel(&["dashboard"]);
    let dashboard: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    assert!(output.status.success() && dashboard["title"] == "Evenkeel", "{output:?}");
    let output = evenkeel(&["dashboard", "--rules"]);
    assert!(output.status.success() && output.stdout.starts_with(b"groups:\n"), "{output:?}");
}
