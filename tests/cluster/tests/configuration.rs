//! Host names in configuration files, and live reload.

use evenkeel_cluster_tests::cluster::read_toml;
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{block_until, stopped_cluster};
use std::fs;
use std::path::{Path, PathBuf};
use toml::Value;

/// A node or router with its configuration file, killed on drop.
struct Process {
    child: ChildGuard,
    file: PathBuf,
}

impl Process {
    fn start(command: &str, file: &Path) -> Process {
        let child = ChildGuard::server(command, file, &[]);
        child.until_ready();
        Process { child, file: file.to_owned() }
    }

    /// Writes another file and sends SIGHUP; waits until the process says this.
    fn reload(&self, text: &str, wanted: &str) {
        fs::write(&self.file, text).expect("a file of the test");
        let before = self.child.logged().len();
        self.child.signal("HUP");
        block_until!(logged = self.child.logged().split_off(before), logged.contains(wanted));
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
