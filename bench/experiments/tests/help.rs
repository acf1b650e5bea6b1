//! The program's help. Cargo builds a program for `cargo test` only if it has such a test, and the cluster tests run it too.

use std::process::Command;

#[test]
fn every_experiment_explains_itself() {
    for name in
        ["stalls", "failover", "heal", "regions", "control", "scale", "idle", "throughput", "metadata"]
    {
        let output =
            Command::new(env!("CARGO_BIN_EXE_evenkeel-experiments")).args([name, "--help"]).output().unwrap();
        let help = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && help.contains(&format!("cargo xtask bench {name}")), "{output:?}");
    }
}
