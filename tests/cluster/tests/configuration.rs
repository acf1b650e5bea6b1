//! Host names in configuration files, and live reload.

use evenkeel_cluster_tests::cluster::read_toml;
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{HANG_TIMEOUT, binary, stopped_cluster};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use toml::Value;

/// A node or router with its configuration file, killed on drop.
struct Process {
    child: ChildGuard,
    file: PathBuf,
    logged: mpsc::Receiver<String>,
}

impl Process {
    fn start(command: &str, file: &Path) -> Process {
        let mut child = ChildGuard::spawn(binary::command(&[command, "--config"]).arg(file));
        let errors = BufReader::new(child.stderr.take().expect("piped"));
        let (say, logged) = mpsc::channel();
        // The receiver is gone when the test has ended.
        std::thread::spawn(move || errors.lines().map_while(Result::ok).try_for_each(|line| say.send(line)));
        let line = child.first_line();
        assert!(line.starts_with("ready"), "{}: {line:?}", file.display());
        Process { child, file: file.to_owned(), logged }
    }

    /// Writes another file and sends SIGHUP; waits until the process says this.
    fn reload(&self, text: &str, wanted: &str) {
        fs::write(&self.file, text).expect("a file of the test");
        signal("HUP", self.child.id());
        let mut before = Vec::new();
        loop {
            match self.logged.recv_timeout(HANG_TIMEOUT) {
                Ok(line) if line.contains(wanted) => return,
                Ok(line) => before.push(line),
                Err(_) => panic!("it did not say {wanted:?}, but {before:?}"),
            }
        }
    }
}

/// Gives the hosts of a node's file a name; returns the file.
fn name_hosts(cluster: &Path, node: u32) -> PathBuf {
    let file = cluster.join(format!("node-{node}/node.toml"));
    let mut config = read_toml(&file);
    for node in config["cluster"]["nodes"].as_array_mut().expect("a list") {
        node["host"] = "localhost".into();
    }
    let own = config["node"].as_table_mut().expect("a section");
    own.insert("listen".to_owned(), "127.0.0.1".into());
    fs::write(&file, config.to_string()).expect("a file of the test");
    file
}

#[test]
fn hostnames_resolve_and_reloads_apply_or_require_a_restart() {
    let directory = stopped_cluster();
    let nodes = [1, 2, 3].map(|node| Process::start("node", &name_hosts(directory.path(), node)));

    let file = directory.path().join("router.toml");
    let mut config = read_toml(&file);
    for seed in config["cluster"]["seeds"].as_array_mut().expect("a list") {
        *seed = seed.as_str().expect("text").replace("127.0.0.1", "localhost").into();
    }
    fs::write(&file, config.to_string()).expect("a file of the test");
    let router = Process::start("router", &file);
    config["http"]["connections_max"] = Value::Integer(7);
    config["http"]["region"] = "eu-north-1".into();
    let wanted = "new values applied: http.connections_max; others need a restart: http.region";
    router.reload(&config.to_string(), wanted);

    let mut config = read_toml(&nodes[0].file);
    config["cluster"]["replace_after_seconds"] = Value::Integer(900);
    nodes[0].reload(&config.to_string(), "new values applied: cluster.replace_after_seconds");
    nodes[0].reload("[node]\nidd = 1", "did you mean `id`?");
    nodes[0].reload(&config.to_string(), "nothing has changed");
}
