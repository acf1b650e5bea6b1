//! `evenkeel bench run` on a cluster of its own: over both protocols, and when the cluster dies meanwhile. And the
//! benches that repeat such loads.

use evenkeel_cluster_tests::processes::signal;
use evenkeel_cluster_tests::{Dev, binary, data_directory};
use serde_json::Value;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, ChildStderr};

const FEW: &str = "200";

/// Starts a load of so many items on this target, with more arguments.
fn start(dev: &Dev, target: &str, items: &str, json: &Path, arguments: &[&str]) -> Child {
    let mut command = dev.command(&["bench", "run", "--target", target, "--items", items, "--warm-up", "0"]);
    command.arg("--json").arg(json).args(arguments).spawn().expect("the binary starts")
}

/// Waits until it has said this on standard error; returns what follows.
fn wait_for(bench: &mut Child, text: &str) -> BufReader<ChildStderr> {
    let mut logged = BufReader::new(bench.stderr.take().expect("piped"));
    let mut line = String::new();
    while !line.contains(text) {
        line.clear();
        assert!(logged.read_line(&mut line).expect("text") > 0, "it ended before it said {text:?}");
    }
    logged
}

fn read(json: &Path) -> Value {
    let text = std::fs::read_to_string(json).expect("the results are written");
    serde_json::from_str(&text).expect("JSON")
}

fn sum(results: &Value, figure: &str) -> u64 {
    let operations = results["steps"][0]["operations"].as_object().expect("operations by kind");
    operations.values().map(|figures| figures[figure].as_u64().expect("a number")).sum()
}

#[test]
fn a_cluster_answers_every_operation_by_quic_and_over_http() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let every = "get=1,get-any=1,put=1,update=1,read-modify-write=1,query=1,scan=1,batch-get=1,batch-put=1";
    for target in ["quic://".to_owned(), format!("http://{}", dev.address())] {
        let json = directory.path().join("run.json");
        let load = ["--workload", every, "--rate", "100", "--duration", "1s", "--arrivals", "even"];
        // Other tests keep the machine busy.
        let load = [&load[..], &["--timeout", "1m"]].concat();
        let output = start(&dev, &target, FEW, &json, &load).wait_with_output().expect("it is our child");
        assert!(output.status.success(), "{target}: {output:?}");
        let results = read(&json);
        assert_eq!(results["steps"][0]["faults"], serde_json::json!({}), "{target}");
        assert!(sum(&results, "successes") >= 50, "{target}: {results}");
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(report.contains("read-modify-write") && report.contains(&target), "{report}");
    }
    dev.stop();
}

#[test]
fn a_cluster_crash_causes_errors_and_no_hang() {
    let directory = data_directory();
    for by_quic in [true, false] {
        let dev = Dev::start(&directory.path().join(if by_quic { "quic" } else { "http" }));
        let target = if by_quic { "quic://".to_owned() } else { format!("http://{}", dev.address()) };
        let json = directory.path().join("run.json");
        let load = ["--workload", "get=1,put=1", "--rate", "100", "--duration", "4s", "--timeout", "500ms"];
        let mut bench = start(&dev, &target, FEW, &json, &load);
        // One progress line per second.
        let logged = wait_for(&mut bench, "/s, p50");
        dev.kill();
        let rest = std::io::read_to_string(logged).expect("text");
        let output = bench.wait_with_output().expect("it is our child");
        assert!(output.status.success(), "{target}: {rest} {output:?}");
        let results = read(&json);
        let (successes, failed) = (sum(&results, "successes"), sum(&results, "failed"));
        assert!(successes > 0 && failed > 0, "{target}: {successes} succeeded, {failed} failed");
    }
}

#[test]
fn a_run_that_is_ended_while_items_are_put_is_reported_too() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let json = directory.path().join("run.json");
    // Too many items to finish.
    let mut bench = start(&dev, "quic://", "1000000000", &json, &[]);
    let logged = wait_for(&mut bench, " items into ");
    signal("INT", bench.id());
    let rest = std::io::read_to_string(logged).expect("text");
    let output = bench.wait_with_output().expect("it is our child");
    assert!(output.status.success() && rest.contains("ended early, with "), "{rest} {output:?}");
    let results = read(&json);
    assert_eq!((&results["is_interrupted"], &results["steps"]), (&Value::Bool(true), &serde_json::json!([])));
    dev.stop();
}

#[test]
fn a_program_and_a_running_cluster_are_measured_in_turn() {
    let directory = data_directory();
    let dev = Dev::start(&directory.path().join("data"));
    let json = directory.path().join("ab.json");
    let output = binary::command(&["bench", "ab"])
        .arg(binary::evenkeel())
        .arg(format!("http://{}", dev.address()))
        .args(["--rounds", "2", "--duration", "400ms", "--warm-up", "0", "--rate", "100", "--items", "50"])
        .arg("--json")
        .arg(&json)
        .output()
        .expect("the binary starts");
    assert!(output.status.success(), "nothing follows from two rounds: {output:?}");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("2 rounds") && report.contains("put p99 us"), "{report}");
    for side in read(&json).as_array().expect("the results of both") {
        assert_eq!(side["steps"].as_array().map(Vec::len), Some(2));
    }
    dev.stop();
}

#[test]
fn the_papers_figure_is_drawn_in_one_command() {
    let (dev, directory) = (Dev::temporary(&[]), data_directory());
    let (json, plot) = (directory.path().join("ycsb.json"), directory.path().join("ycsb.svg"));
    let mut command = dev.command(&["bench", "ycsb", "--items", "20", "--rate", "50", "--duration", "200ms"]);
    command.args(["--warm-up", "0", "--arrivals", "even", "--timeout", "1m", "--seed", "1"]);
    let output = command.arg("--json").arg(&json).arg("--plot").arg(&plot).output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    let (results, figure) = (read(&json), std::fs::read_to_string(plot).expect("the figure is written"));
    assert_eq!(
        [0, 1].map(|step| results["steps"][step]["workload"].as_str()),
        [Some("ycsb-a"), Some("ycsb-b")]
    );
    assert!(
        ["get latency", "ycsb-b p99", "item-bytes 900"].iter().all(|text| figure.contains(text)),
        "{figure}"
    );
    dev.stop();
}

#[test]
fn a_sustainable_rate_is_found() {
    let dev = Dev::temporary(&[]);
    let target = format!("http://{}", dev.address());
    let output = binary::command(&["bench", "knee", "--target", &target, "--items", "50"])
        // Everything is fast enough, so that only the number of requests counts.
        .args(["--limit", "1h"])
        .args(["--rate", "400", "--duration", "200ms", "--warm-up", "0", "--concurrency", "8"])
        .output()
        .expect("the binary starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains("operations per second keep the p99"), "{output:?}");
    dev.stop();
}

#[test]
fn an_applications_table_is_written_only_on_request() {
    let dev = Dev::temporary(&["--nodes", "1", "--cores-per-node", "1"]);
    let http = format!("http://{}", dev.address());
    for (table, target) in [("by-quic", "quic://"), ("by-http", http.as_str())] {
        let run = |more: &str| {
            let line = format!(
                "bench run --target {target} --items 30 --rate 100 --arrivals even --warm-up 0 --duration 50ms \
                 --timeout 1m {more}"
            );
            let output = dev.run(&Vec::from_iter(line.split_whitespace()));
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() || errors.contains("--overwrite"), "{line}: {errors}");
            output.status.success()
        };
        let own = r#"{"pk": "0000000017", "sk": "0000000000", "total": 5}"#;
        let has_own = |table| dev.text_of(&["get", table, "0000000017", "0000000000"]).contains("total");
        let app = format!("--table {table}");
        dev.text_of(&["table", "create", table, "--partition-key", "pk", "--sort-key", "sk"]);
        assert!(run(&app) && run(&app), "it is empty, and then has only a benchmark's items");
        dev.text_of(&["put", table, own]);
        assert!(!run(&app) && !run(&format!("{app} --no-fill --workload put=1")));
        assert!(run(&format!("{app} --no-fill --workload scan=1")) && has_own(table));
        assert!(run(&format!("{app} --overwrite")) && !has_own(table));

        let created = format!("{table}-created");
        assert!(run(&format!("--table {created}")));
        dev.text_of(&["put", &created, own]);
        assert!(run(&format!("--table {created}")), "its tag spares the scan");
    }
}
