//! Runs the smallest forms of `cargo xtask bench scale` and `evenkeel bench large`.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use evenkeel_cluster_tests::{binary, data_directory};
use serde_json::Value;
use std::process::Command;

/// Runs a benchmark that must meet its bounds and delete its data. Returns its experiments.
async fn experiments(command: Command) -> Vec<Value> {
    let directory = data_directory();
    let flags = ["--quick", "--json", "--data", directory.path().to_str().unwrap()];
    let output =
        tokio::process::Command::from(command).args(flags).kill_on_drop(true).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["met"], true, "{report:#}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    report["experiments"].as_array().unwrap().clone()
}

#[tokio::test]
async fn connections_stay_within_their_bounds_at_two_sizes() {
    let _turn = crate::take_turn(module_path!()).await;
    let experiments = experiments(binary::experiment(&["scale", "--rows", "2"])).await;
    let clients = |size: usize| experiments[0]["sizes"][size][0]["value"].as_f64().unwrap();
    assert_eq!(clients(1), 10.0 * clients(0));
    assert!(experiments.iter().all(|experiment| experiment["row"] == 2));
}

#[tokio::test]
async fn a_rolling_restart_and_a_replacement_lose_no_write() {
    let _turn = crate::take_turn(module_path!()).await;
    let experiments = experiments(binary::command(&["bench", "large", "--rate", "100"])).await;
    let mut counts = experiments[0]["sizes"][0].as_array().unwrap().iter();
    assert!(counts.any(|count| count["name"] == "acknowledged writes lost" && count["value"] == 0.0));
}
