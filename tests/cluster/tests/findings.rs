//! `status`, the console and a canary say the same about what applications get.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::canary::{Canary, configure, serve};
use crate::console::Console;
use evenkeel_cluster_tests::processes::KeptDown;
use evenkeel_cluster_tests::{Dev, data_directory, until};
use serde_json::json;

/// The evidence of the findings that do not fail the check.
fn evidence(dev: &Dev) -> String {
    let status = dev.json_of(&["status"]);
    let findings = status["findings"].as_array().unwrap().iter();
    let of_requests = findings.filter(|finding| finding["blocks_restart"] == false);
    of_requests.map(|finding| finding["evidence"].to_string()).collect()
}

#[tokio::test]
async fn throttled_and_failing_requests_are_named_everywhere_and_do_not_fail_the_check() {
    let directory = data_directory();
    let flags =
        ["--console-port", "0", "--inject", "throttle=75%,Scan", "--inject", "500=100%,ExecuteStatement"];
    let dev = Dev::start_with(directory.path(), &flags);
    let (console, mut http) = (Console::of(&dev).await, dev.http().await);
    http.create_table("ships", &[("k", "S")]).await;
    let file = directory.path().join("canary.toml");
    std::fs::write(&file, configure(&dev, serve("").0, serve("").0)).unwrap();
    let canary = Canary::start(&file);
    until!({
        http.put("ships", &json!({"k": {"S": "a"}})).await;
        console.get("/data/cluster").await["verdict"]["urgency"] == "never"
    });

    let load = tokio::spawn(async move {
        loop {
            http.try_call("Scan", &json!({"TableName": "ships"})).await.unwrap();
            http.try_call("ExecuteStatement", &json!({"Statement": "SELECT * FROM ships"})).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    });
    let names_both =
        |text: &str| text.contains("requests fail: ") && text.contains("requests are throttled: ");
    until!(verdict = console.get("/data/cluster").await["verdict"].clone(), {
        verdict["says"] == "Requests are failing." && names_both(&verdict["todo"].to_string())
    });
    until!(text = dev.text_of(&["status"]), names_both(&text) && text.contains("% for table ships"));
    until!(names_both(&evidence(&dev)) && dev.run(&["status", "--check"]).status.success());
    let is_counted =
        |metrics: &str, kind| metrics.contains(&format!("evenkeel_canary_findings{{kind=\"{kind}\"}} 1"));
    until!(
        metrics = canary.get("/metrics").1,
        is_counted(&metrics, "errors") && is_counted(&metrics, "throttling")
    );
    canary.child.until_logged("finding: requests are throttled");
    load.abort();
}

#[tokio::test]
async fn the_loss_of_the_only_router_is_a_finding_until_it_is_back() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--processes", "--console-port", "0"]);
    let console = Console::of(&dev).await;
    until!(console.get("/data/live?minutes=1").await["routers"][0].is_object());
    let down = KeptDown::new(directory.path(), &["router"]);
    until!(console.get("/data/cluster").await["verdict"]["says"] == "No router is running.");
    until!(evidence(&dev).contains("no router has reported"));
    drop(down);
    until!(evidence(&dev).is_empty());
}

#[tokio::test]
async fn denied_requests_are_a_finding_and_a_metric() {
    let dev = Dev::temporary(&["--authentication", "enforce"]);
    let (mut http, put) = (dev.http().await, json!({"TableName": "ships", "Item": {"k": {"S": "a"}}}));
    until!({
        // A finding takes three denials within ten seconds, however long `status` runs.
        for _ in 0..5 {
            assert_eq!(http.try_call("PutItem", &put).await.unwrap().status, 400);
        }
        evidence(&dev).contains("requests were denied")
    });
    let is_counted =
        |line: &str| line.starts_with("evenkeel_router_requests_denied_total") && !line.ends_with(" 0");
    until!(metrics = dev.admin("/metrics").await.text(), metrics.lines().any(is_counted));
}
