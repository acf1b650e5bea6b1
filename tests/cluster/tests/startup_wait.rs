//! Nodes that wait for peers at startup log that, and stop on request.

use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{binary, processes, stopped_cluster};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::ExitStatus;

fn spawn(arguments: &[&str], path: &Path) -> ChildGuard {
    ChildGuard::spawn(binary::command(arguments).arg(path))
}

fn await_line(child: &mut ChildGuard, wanted: &str) -> String {
    let lines = BufReader::new(child.stderr.take().expect("piped")).lines();
    let mut lines = lines.map_while(Result::ok);
    let line = lines.find(|line| line.contains(wanted)).unwrap_or_else(|| panic!("it never said {wanted:?}"));
    // Drain the remaining output.
    std::thread::spawn(move || lines.for_each(drop));
    line
}

fn signal(child: &mut ChildGuard, name: &str) -> ExitStatus {
    processes::signal(name, child.id());
    child.until_exit()
}

/// A wiped node must rejoin before it is ready.
fn lose_disk(cluster: &Path, node: u32) {
    std::fs::remove_dir_all(cluster.join(format!("node-{node}/data"))).expect("it was written");
}

#[test]
fn a_node_reports_which_peers_it_awaits_and_stops_on_request() {
    let directory = stopped_cluster();
    for name in ["TERM", "INT"] {
        lose_disk(directory.path(), 1);
        let mut node = spawn(&["node", "--config"], &directory.path().join("node-1/node.toml"));
        let line = await_line(&mut node, "node 1 is waiting for the cluster");
        let named = ["no response from node 2 (127.0.0.1:", " and node 3 (127.0.0.1:"];
        assert!(named.iter().all(|part| line.contains(part)), "{line}");
        assert_eq!(signal(&mut node, name).code(), Some(0), "SIG{name}");
        let logged = std::io::read_to_string(node.stdout.take().expect("piped")).expect("text");
        assert!(!logged.contains("ready"), "{logged}");
    }
}

#[test]
fn dev_stops_its_waiting_processes_on_request() {
    let directory = stopped_cluster();
    [2, 3].into_iter().for_each(|node| lose_disk(directory.path(), node));
    let mut dev = spawn(&["dev", "--processes", "--port", "0", "--data"], directory.path());
    await_line(&mut dev, "is waiting for the cluster");
    assert_eq!(signal(&mut dev, "TERM").code(), Some(0));
    for node in 1..=3 {
        let pid_file = directory.path().join(format!("node-{node}.pid"));
        assert!(!pid_file.exists(), "node {node} has ended before");
    }
}
