//! What `evenkeel status`, the console and the survivor's log show when two of three nodes are lost.

use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::{Cluster, HANG_TIMEOUT, Http, binary, data_directory};
use hyper::Request;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::{Child, Command};

fn spawn(arguments: &[&str]) -> Child {
    Command::from(binary::command(arguments)).kill_on_drop(true).spawn().expect("the program starts")
}

/// Waits for a line with this text; returns what follows it.
async fn after(output: &mut Option<impl AsyncRead + Unpin>, text: &str) -> String {
    let mut lines = BufReader::new(output.as_mut().expect("it is piped")).lines();
    let find = async {
        while let Ok(Some(line)) = lines.next_line().await {
            if let Some((_, rest)) = line.split_once(text) {
                return rest.to_owned();
            }
        }
        panic!("the process ended without printing {text:?}");
    };
    tokio::time::timeout(HANG_TIMEOUT, find).await.expect(text)
}

async fn console_state(address: &str) -> Value {
    let request = Request::get("/data/cluster").header("host", "localhost").body(Default::default());
    let mut http = Http::connect(address).await.expect("the console listens");
    http.request(request.expect("it is well-formed")).await.expect("the console responds").json()
}

/// Checks that all three report that only node 1 is left.
async fn check_outage(data: &str, console: &str, survivor: &mut Child) {
    let status = ["status", "--cluster", data, "-o", "json"];
    let log = after(&mut survivor.stderr, "no quorum: ").await;
    assert!(log.contains("unreachable nodes: [2, 3]") && log.contains("evenkeel recover"), "{log}");
    let (text, json, console) = tokio::join!(run(&status[..3]), run(&status), console_state(console));
    assert_eq!((text.status.code(), json.status.code()), (Some(1), Some(1)));
    let text = String::from_utf8_lossy(&text.stdout);
    println!("{text}");
    assert!(text.contains("no quorum: 1 of 3") && text.contains("docs/disaster-recovery.md"));
    for state in [serde_json::from_slice(&json.stdout).expect("it is JSON"), console] {
        let nodes = state["outage"]["nodes"].as_array().into_iter().flatten();
        let nodes: Value = nodes.map(|node| json!([node["node"], node["reachable"]])).collect();
        assert_eq!(nodes, json!([[1, true], [2, false], [3, false]]), "{state}");
    }
}

#[tokio::test]
async fn a_lost_quorum_is_reported_before_and_after_the_survivor_restarts() {
    let (directory, program) = (data_directory(), binary::evenkeel());
    let data = directory.path().to_str().unwrap();
    let mut cluster = Cluster::start(program, directory.path(), |node| drop(node.remove("archive"))).await;
    let start_survivor = || spawn(&["node", "--config", &format!("{data}/node-1/node.toml")]);
    let start_console = || spawn(&["console", "--cluster", data, "--console-port", "0"]);
    cluster.stop(0).await;
    let (mut survivor, mut console) = (start_survivor(), start_console());
    cluster.until_synced().await;
    let status = printed(&["status", "--cluster", data]).await;
    assert!(status.contains("no archive is configured"), "{status}");

    cluster.kill(1).await;
    cluster.kill(2).await;
    check_outage(data, &after(&mut console.stdout, "http://").await, &mut survivor).await;

    survivor.kill().await.unwrap();
    let status = run(&["status", "--cluster", data]).await;
    assert!(String::from_utf8_lossy(&status.stdout).contains("no node is reachable"), "{status:?}");
    (survivor, console) = (start_survivor(), start_console());
    check_outage(data, &after(&mut console.stdout, "http://").await, &mut survivor).await;

    cluster.respawn(1, program).await;
    after(&mut survivor.stderr, "quorum restored").await;
    printed(&["status", "--cluster", data]).await;
}
