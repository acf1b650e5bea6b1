//! Nodes that share one file and get their ids from the cluster, and a router that starts before them.

mod rotation;

use evenkeel_authentication::AccessKey;
use evenkeel_cluster_tests::cluster::node_file;
use evenkeel_cluster_tests::http::{create_table, now_s, signed};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Http, binary, data_directory, free_port, stopped_cluster, until};
use hyper::Request;
use serde_json::{Value, json};
use std::fs;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const TOKEN: &str = "0123456789abcdef";
const KEY_ID: &str = "DECLAREDACCESSKEY";

struct Site {
    directory: TempDir,
    /// The API or QUIC port of the router and of each node. Its admin port follows.
    ports: [u16; 4],
}

impl Site {
    fn new() -> Site {
        let site = Site { directory: data_directory(), ports: [(); 4].map(|()| free_port()) };
        for role in ["init", "node --shared --machine all", "router --machine all", "admin --machine all"] {
            site.run(&format!("certs {role} --dir certs"));
        }
        site.run("user key users.key");
        let seeds: Vec<String> = site.ports[1..].iter().map(|port| format!("localhost:{port}")).collect();
        let tls = |role| {
            format!(
                "[tls]\nca = 'certs/ca.pem'\ncertificate = 'certs/all/{role}.pem'\nkey = 'certs/all/{role}.key'"
            )
        };
        let id = TOKEN.repeat(2);
        let server = format!("cluster = {{ id = '{id}', seeds = {seeds:?} }}\nadmin.token_file = 'token'");
        let node = "node = { shards = 2, pin = false, io_backend = 'auto', listen = '127.0.0.1', memory_bytes = 268435456 }\n\
                    storage = { wal_segment_bytes = 8388608, sparse_files = true }";
        let router = format!(
            "http = {{ listen = '127.0.0.1:{}', workers = 1 }}\nauthentication.key_file = 'users.key'",
            site.ports[0]
        );
        site.write("node.toml", &format!("{server}\n{node}\n{}", tls("node")));
        site.write("router.toml", &format!("{server}\n{router}\n{}", tls("router")));
        site.write(
            "client.toml",
            &format!("cluster = '{id}'\nseeds = {seeds:?}\nkey_file = 'users.key'\n{}", tls("admin")),
        );
        site.write("token", &format!("{TOKEN}\r\n"));
        site
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.directory.path().join(file), text).expect("the directory exists");
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.directory.path().join(from), self.directory.path().join(to)).expect("it exists");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = binary::command(&Vec::from_iter(line.split(' ')));
        command.current_dir(self.directory.path()).stderr(Stdio::inherit());
        command
    }

    fn run(&self, line: &str) -> Value {
        let output = self.command(line).output().expect("it starts");
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).unwrap_or_default()
    }

    /// Starts the router (0) or a node.
    fn start(&self, index: usize) -> ChildGuard {
        self.start_with(index, &[])
    }

    fn start_with(&self, index: usize, variables: &[(&str, &str)]) -> ChildGuard {
        let mut command =
            self.command(if index == 0 { "router --config router.toml" } else { "node --config node.toml" });
        if index > 0 {
            command.envs(
                ["NAME", "ZONE", "DATA"].map(|key| (format!("EVENKEEL__NODE__{key}"), format!("db{index}"))),
            );
            command.env("EVENKEEL__NODE__ADVERTISE", format!("localhost:{}", self.ports[index]));
        }
        command.env("EVENKEEL__ADMIN__LISTEN", format!("127.0.0.1:{}", self.ports[index] + 1));
        ChildGuard::spawn(command.envs(variables.iter().copied()))
    }

    async fn until_reports(&self, index: usize, text: &str) {
        until!(found = get(self.ports[index] + 1, "/readyz", TOKEN).await, found.1.contains(text));
    }

    fn declare_user(&self, secret: &str) -> AccessKey {
        self.write("id", KEY_ID);
        self.write("secret", secret);
        self.run(
            "user apply shop --access-key-id-file id --secret-access-key-file secret --allow all --cluster .",
        );
        AccessKey { id: KEY_ID.to_owned(), secret: secret.to_owned().into() }
    }

    async fn call(&self, key: &AccessKey, operation: &str, body: &Value) -> (u16, Value) {
        let mut http =
            Http::connect(&format!("127.0.0.1:{}", self.ports[0])).await.expect("the router listens");
        let answer = signed(&mut http, key, None, operation, body, now_s()).await;
        (answer.status.as_u16(), answer.json())
    }

    fn status(&self) -> String {
        let output = self.command("status --cluster .").output().expect("it starts");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The names and ids of the nodes that are members or still have replicas.
    fn nodes(&self) -> Value {
        let list = self.command("node list --cluster . -o json").output().expect("it starts");
        let nodes: Vec<Value> = serde_json::from_slice(&list.stdout).unwrap_or_default();
        nodes.iter().map(|node| json!([node["name"], node["node"]])).collect()
    }
}

async fn get(port: u16, path: &str, token: &str) -> (u16, String) {
    let request = Request::get(format!("http://127.0.0.1:{port}{path}"))
        .header("authorization", format!("Bearer {token}"));
    match evenkeel_http::fetch(request.body(Default::default()).expect("it is valid"), 1 << 24).await {
        Ok(response) => (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned()),
        Err(error) => (0, error.to_string()),
    }
}

#[tokio::test]
async fn a_cluster_starts_in_any_order_and_replaces_wiped_nodes_only_with_a_quorum() {
    let site = Site::new();
    let _router = site.start(0);
    site.until_reports(0, "waiting for the cluster").await;
    for (offset, path, status) in [(0, "/livez", 200), (0, "/readyz", 503), (1, "/metrics", 200)] {
        assert_eq!(get(site.ports[0] + offset, path, TOKEN).await.0, status, "{path}");
    }
    let bootstraps =
        || site.command("bootstrap --cluster . --wait 1s").status().expect("it starts").success();
    let (second, third) = (site.start(2), site.start(3));
    site.until_reports(2, "run `evenkeel bootstrap`").await;
    assert!(!bootstraps(), "a seed is missing");
    let first = site.start(1);
    for is_new in [true, false] {
        assert_eq!(site.run("bootstrap --cluster . -o json")["formed"], is_new);
    }
    assert_eq!(site.nodes(), json!([["db1", 1], ["db2", 2], ["db3", 3]]));
    assert_eq!(site.run("status --cluster . --json")["nodes"][1]["name"], "db2");
    until!(text = site.status(), text.contains("node 2 (db2) up"));

    let (old_key, item) = (site.declare_user("the first secret"), json!({ "pk": { "S": "kept" } }));
    until!(get(site.ports[0], "/readyz", "").await.0 == 200);
    site.call(&old_key, "CreateTable", &create_table("orders", &[("pk", "S")])).await;
    until!(
        found = site.call(&old_key, "PutItem", &json!({ "TableName": "orders", "Item": item })).await,
        found.0 == 200
    );
    let (key, read) = (
        site.declare_user("the second secret"),
        json!({ "TableName": "orders", "Key": item, "ConsistentRead": true }),
    );
    until!(site.call(&old_key, "GetItem", &read).await.0 == 400);

    drop((second, third));
    site.rename("db2", "old2");
    site.rename("db3", "old3");
    let (second, third) = (site.start(2), site.start(3));
    assert!(!bootstraps(), "two empty nodes are no cluster");
    site.until_reports(2, "the catalogue has no quorum").await;
    until!(
        text = site.status(),
        ["empty node db2 waits", "empty node db3 waits"].map(|line| text.matches(line).count()) == [1, 1]
    );
    until!(text = site.status(), text.contains(" (db1) "));
    assert_eq!(get(site.ports[1] + 1, "/status", TOKEN).await.0, 200);
    drop(second);
    site.rename("db2", "empty2");
    site.rename("old2", "db2");
    let _second = site.start(2);
    until!(nodes = site.nodes(), nodes == json!([["db1", 1], ["db2", 2], ["db3", 4]]));
    until!(site.command("status --check --cluster .").output().expect("it starts").status.success());

    until!(site.directory.path().join("db3/seeds").exists());
    drop(third);
    assert_eq!(site.start_with(3, &[("EVENKEEL__NODE__ZONE", "db1")]).until_exit().code(), Some(1));
    // It moves, and its only seed is stale.
    let [moved, stale] = [free_port(), site.ports[3]].map(|port| format!("127.0.0.1:{port}"));
    let _third =
        site.start_with(3, &[("EVENKEEL__NODE__ADVERTISE", &moved), ("EVENKEEL__CLUSTER__SEEDS", &stale)]);
    until!(get(site.ports[3] + 1, "/readyz", TOKEN).await.0 == 200);

    drop(first);
    until!(found = site.call(&key, "GetItem", &read).await, found.1["Item"] == item);
    site.rename("db1", "old1");
    site.rename("old3", "db1");
    let mut replaced = site.start_with(1, &[("EVENKEEL__NODE__ZONE", "db3")]);
    assert_eq!(replaced.until_exit().code(), Some(3), "a replaced volume cannot return");
}

#[tokio::test]
async fn a_wiped_node_does_not_form_a_cluster_that_a_survivor_knows() {
    let directory = stopped_cluster();
    let node = |id: u32| {
        ChildGuard::server("node", &node_file(directory.path(), id), &[("EVENKEEL__CLUSTER__FORM", "true")])
    };
    let survivor = node(1);
    survivor.until_ready();
    fs::remove_dir_all(directory.path().join("node-2/data")).expect("it was written");
    let mut wiped = node(2);
    assert_eq!(wiped.until_exit().code(), Some(1));
    let log = wiped.logged();
    assert!(log.contains("node 2 is registered with a different disk"), "{log}");
}

/// Leaves an object of a cluster in a directory that cannot be listed until `unblock` is called. Returns its URL.
fn blocked_archive(directory: &std::path::Path, cluster: &str) -> (String, impl FnOnce() + use<>) {
    let (store, link) = (directory.join("store"), directory.join("link"));
    fs::create_dir_all(store.join(cluster).join("watermark")).expect("the directory is ours");
    fs::write(store.join(cluster).join("watermark/1"), "").expect("it was just created");
    fs::write(&link, "").expect("the directory is ours");
    let url = format!("file://{}", link.display());
    let unblock = move || {
        let next = link.with_extension("new");
        std::os::unix::fs::symlink(store, &next).expect("the directory is ours");
        fs::rename(next, link).expect("it was just created");
    };
    (url, unblock)
}

#[tokio::test]
async fn bootstrap_forms_no_cluster_under_an_id_that_may_have_an_archive() {
    let site = Site::new();
    let (url, unblock) = blocked_archive(site.directory.path(), &TOKEN.repeat(2));
    let _nodes = [1, 2, 3].map(|index| site.start_with(index, &[("EVENKEEL__ARCHIVE__URL", &url)]));
    let mut bootstrap = ChildGuard::spawn(site.command("bootstrap --cluster .").stderr(Stdio::piped()));
    bootstrap.until_logged("while the archive is unreadable");
    unblock();
    assert_eq!(bootstrap.until_exit().code(), Some(1));
    assert!(
        bootstrap.logged().contains("has an archive, so it is not formed again"),
        "{}",
        bootstrap.logged()
    );
}

#[test]
fn neither_does_a_wiped_node_with_form_set() {
    let directory = stopped_cluster();
    let data = directory.path();
    let (url, unblock) = blocked_archive(data, &evenkeel_cluster_tests::cluster::cluster_id(data));
    fs::remove_dir_all(data.join("node-1/data")).expect("it was written");
    let variables = [("EVENKEEL__CLUSTER__FORM", "true"), ("EVENKEEL__ARCHIVE__URL", url.as_str())];
    let mut wiped = ChildGuard::server("node", &node_file(data, 1), &variables);
    wiped.until_logged("while the archive is unreadable");
    unblock();
    assert_eq!(wiped.until_exit().code(), Some(1));
    assert!(wiped.logged().contains("has an archive, so it is not formed again"), "{}", wiped.logged());
}
