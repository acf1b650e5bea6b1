//! `cargo xtask bench stalls` on a node that it starts itself, and how experiments find their binary.

use evenkeel_cluster_tests::{binary, data_directory};
use serde_json::Value;

#[test]
fn the_open_loops_follow_the_measured_capacity_and_the_data_is_deleted() {
    let directory = data_directory();
    let (data, file) = (directory.path().join("data"), directory.path().join("stalls.json"));
    let flags = "stalls --memtable-mib 16 --items 200 --duration 300ms --warm-up 0";
    let mut command = binary::experiment(&Vec::from_iter(flags.split(' ')));
    let output = command.arg("--data").arg(&data).arg("--json").arg(&file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let printed = String::from_utf8(output.stdout).unwrap();
    for label in ["closed loop", "60 % of capacity", "80 % of capacity"] {
        // Its row and its target.
        assert_eq!(printed.lines().filter(|line| line.starts_with(label)).count(), 2, "{label}\n{printed}");
    }
    assert!(printed.contains("NOT STEADY"), "{printed}");

    let report: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
    let successes = |kind: &str| report["steps"][0]["operations"][kind]["successes"].as_f64().unwrap();
    let capacity = (successes("get") + successes("put")) / 0.3;
    for (step, share) in [(1, 0.6), (2, 0.8)] {
        let rate = report["steps"][step]["asked_per_second"].as_f64().unwrap();
        assert!((rate - share * capacity).abs() < 1.01, "{rate} of {capacity}\n{printed}");
    }
    assert_eq!(report["aims"].as_array().unwrap().len(), 3, "{printed}");
    assert_eq!(data.read_dir().unwrap().count(), 0);
}

#[test]
fn data_that_does_not_fit_on_the_disk_is_rejected_before_the_run() {
    let directory = data_directory();
    // Without the check, this binary ends the run before it fills the disk.
    let mut command =
        binary::experiment(&["stalls", "--items", "9000000000", "--binary", "/bin/true", "--data"]);
    let output = command.arg(directory.path()).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("of disk space"), "{output:?}");
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[test]
fn the_environment_names_the_binary_and_other_names_run_its_benchmarks() {
    let run = |path: &str| {
        binary::experiment(&["disk", "--seconds", "1"]).env("EVENKEEL_BINARY", path).output().unwrap()
    };
    assert_eq!(run("/bin/echo").stdout, b"bench disk --seconds 1\n");
    let missing = run("/no/evenkeel");
    let error = String::from_utf8_lossy(&missing.stderr);
    assert!(
        !missing.status.success() && error.contains("EVENKEEL_BINARY: /no/evenkeel is not a file"),
        "{error}"
    );
}
