//! Nodes that wait for peers at startup log that, and stop on request.

use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{binary, stopped_cluster};
use evenkeel_local::launcher;
use std::path::Path;

/// A wiped node must rejoin before it is ready.
fn lose_disk(cluster: &Path, node: u32) {
    std::fs::remove_dir_all(cluster.join(format!("node-{node}/data"))).expect("it was written");
}

#[test]
fn a_node_reports_which_peers_it_awaits_and_stops_on_request() {
    let directory = stopped_cluster();
    for name in ["TERM", "INT"] {
        lose_disk(directory.path(), 1);
        let mut node = ChildGuard::server("node", &directory.path().join("node-1/node.toml"), &[]);
        let line = node.until_logged("node 1 is waiting for the cluster");
        let named = ["no response from node 2 (127.0.0.1:", " and node 3 (127.0.0.1:"];
        assert!(named.iter().all(|part| line.contains(part)), "{line}");
        node.signal(name);
        assert_eq!(node.until_exit().code(), Some(0), "SIG{name}");
        let logged = node.stdout();
        assert!(!logged.contains("ready"), "{logged}");
    }
}

#[test]
fn dev_stops_its_waiting_processes_on_request() {
    let directory = stopped_cluster();
    [2, 3].into_iter().for_each(|node| lose_disk(directory.path(), node));
    let mut dev = ChildGuard::spawn(launcher::dev(binary::evenkeel(), directory.path()).arg("--processes"));
    dev.until_logged("is waiting for the cluster");
    dev.signal("TERM");
    assert_eq!(dev.until_exit().code(), Some(0));
    for node in 1..=3 {
        let pid_file = directory.path().join(format!("node-{node}.pid"));
        assert!(!pid_file.exists(), "node {node} has ended before");
    }
}
