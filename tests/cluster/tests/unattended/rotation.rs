//! An autoscaling group replaces machines under load, and trusts only `/readyz`.
//!
//! Four replacements run with all tests. `EVENKEEL_LONG=1` makes it thirty, beside a canary (`cargo xtask long replacements`).

use super::{Site, TOKEN, get};
use evenkeel_client_core::ClientConfig;
use evenkeel_client_core::health::probe;
use evenkeel_cluster_tests::http::create_table;
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{free_port, native, until};
use serde_json::json;
use std::cell::Cell;
use std::collections::VecDeque;
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

const ZONES: usize = 3;
/// With two shards per node, their snapshots take four seconds.
const LARGE_ITEMS: usize = 80;
const UNTHROTTLED: (&str, &str) = ("EVENKEEL__ADMISSION__THROTTLE", "false");
/// The shortest grace periods and the slowest snapshots that a node accepts.
const SETTINGS: [(&str, &str); 4] = [
    UNTHROTTLED,
    ("EVENKEEL__CLUSTER__REPLACE_AFTER_SECONDS", "10"),
    ("EVENKEEL__CLUSTER__REMOVE_AFTER_SECONDS", "10"),
    ("EVENKEEL__STORAGE__SNAPSHOT_BYTES_PER_SECOND", "1000000"),
];
/// Longer than the canary needs to raise an alarm about metadata servers.
const ALARM_DELAY: Duration = Duration::from_secs(100);

#[derive(Clone, Copy, Debug)]
enum Order {
    TerminateFirst,
    LaunchFirst,
    /// Like the previous one, with the manual's termination hook.
    LaunchAndDrain,
}

struct Machine {
    name: String,
    /// Its QUIC port. The admin port follows.
    port: u16,
    process: ChildGuard,
}

/// The running machines, oldest first. Each successor has a new name, address and directory.
struct Group<'a> {
    site: &'a Site,
    machines: VecDeque<Machine>,
    launched: usize,
}

impl<'a> Group<'a> {
    fn start(site: &'a Site) -> Group<'a> {
        let machine = |index: usize| Machine {
            name: format!("db{index}"),
            port: site.ports[index],
            process: site.start_with(index, &SETTINGS),
        };
        Group { site, machines: (1..=ZONES).map(machine).collect(), launched: ZONES }
    }

    async fn replace_oldest(&mut self, order: Order) {
        match order {
            Order::TerminateFirst => {
                self.terminate().await;
                self.launch(true).await;
            }
            Order::LaunchFirst => {
                self.launch(false).await;
                self.terminate().await;
            }
            Order::LaunchAndDrain => {
                self.launch(false).await;
                let mut hook =
                    self.site.command(&format!("node drain {} --wait --cluster .", self.machines[0].name));
                // Not blocking, so that the load continues.
                let mut hook = ChildGuard::spawn(&mut hook);
                let status = until!(status = hook.try_wait(), status.is_some());
                assert!(status.is_some_and(|status| status.success()));
                self.terminate().await;
            }
        }
    }

    /// Stops the oldest machine, and deletes its data.
    async fn terminate(&mut self) {
        let mut old = self.machines.pop_front().expect("the group is not empty");
        signal("TERM", old.process.id());
        until!(old.process.try_wait().is_some());
        fs::remove_dir_all(self.site.directory.path().join(&old.name)).expect("it has data");
        self.publish_seeds();
    }

    /// Starts a machine in the next zone, and returns once it is ready. With `restarts`, it crashes while it waits.
    async fn launch(&mut self, restarts: bool) {
        let zone = self.launched % ZONES + 1;
        self.launched += 1;
        let (name, port) = (format!("db{}", self.launched), free_port());
        let [own, admin] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let seeds = self.seeds().join(",");
        let identity = [
            ("EVENKEEL__NODE__NAME", name.as_str()),
            ("EVENKEEL__NODE__DATA", name.as_str()),
            ("EVENKEEL__NODE__ADVERTISE", own.as_str()),
            ("EVENKEEL__ADMIN__LISTEN", admin.as_str()),
            ("EVENKEEL__CLUSTER__SEEDS", seeds.as_str()),
        ];
        let variables = [&identity[..], &SETTINGS[..]].concat();
        let mut process = self.site.start_with(zone, &variables);
        if restarts {
            until!(found = get(port + 1, "/readyz", TOKEN).await, found.1.contains("still lacks a replica"));
            assert_eq!(get(port + 1, "/livez", TOKEN).await.0, 200);
            drop(process);
            process = self.site.start_with(zone, &variables);
        }
        until!(found = get(port + 1, "/readyz", TOKEN).await, found.0 == 200);
        self.machines.push_back(Machine { name, port, process });
        self.publish_seeds();
    }

    fn seeds(&self) -> Vec<String> {
        self.machines.iter().map(|machine| format!("127.0.0.1:{}", machine.port)).collect()
    }

    /// Updates the seeds of commands, as DNS would. The router and the canary keep their first ones.
    fn publish_seeds(&self) {
        let text = fs::read_to_string(self.site.directory.path().join("client.toml")).expect("it exists");
        let mut file: toml::Table = text.parse().expect("it is TOML");
        file["seeds"] = self.seeds().into();
        self.site.write("client.toml", &file.to_string());
    }

    /// Waits until the cluster is healthy and its handshakes list only the running machines.
    async fn until_as_new(&self) {
        let site = self.site;
        let is_healthy =
            || site.command("status --check --cluster .").output().expect("it starts").status.success();
        until!(is_healthy());
        let config =
            ClientConfig::from_file(&site.directory.path().join("client.toml")).expect("it is valid");
        until!(
            nodes = probe(&config).await.expect("the certificates are valid"),
            nodes.len() == ZONES && nodes.iter().all(|node| node.error.is_none())
        );
    }

    /// Prints how long `status` and the start of a node take. That node leaves again.
    async fn print_times(&mut self) {
        let began = Instant::now();
        self.site.status();
        let status_time = began.elapsed();
        self.launch(false).await;
        println!(
            "status took {status_time:?}, and a new node was ready after {:?}",
            began.elapsed() - status_time
        );
        let mut added = self.machines.pop_back().expect("it was launched");
        self.publish_seeds();
        self.site.run(&format!("node drain {} --wait --cluster .", added.name));
        self.site.run(&format!("node remove {} --cluster .", added.name));
        assert_eq!(added.process.until_exit().code(), Some(3));
        // The next machine is in the same zone, under another name.
        self.launched += ZONES - 1;
    }
}

/// Starts a canary with the first seeds, and returns its admin port.
fn start_canary(site: &Site) -> (ChildGuard, u16) {
    let text = fs::read_to_string(site.directory.path().join("router.toml")).expect("it exists");
    let mut file: toml::Table = text.parse().expect("it is TOML");
    file.remove("http");
    let endpoint = format!("endpoints = ['http://127.0.0.1:{}']", site.ports[0]);
    file.insert("canary".to_owned(), endpoint.parse::<toml::Table>().expect("it is TOML").into());
    site.write("canary.toml", &file.to_string());
    let (mut command, port) = (site.command("canary --config canary.toml"), free_port());
    (ChildGuard::spawn(command.env("EVENKEEL__ADMIN__LISTEN", format!("127.0.0.1:{port}"))), port)
}

async fn firing_alarms(port: u16) -> Vec<String> {
    let (_, metrics) = get(port, "/metrics", TOKEN).await;
    let alarms: Vec<&str> =
        metrics.lines().filter(|line| line.starts_with("evenkeel_canary_alarms{")).collect();
    assert!(!alarms.is_empty(), "{metrics}");
    alarms.into_iter().filter(|line| !line.ends_with(" 0")).map(str::to_owned).collect()
}

#[tokio::test]
async fn machines_replaced_in_either_order_fail_no_request_lose_nothing_and_are_forgotten() {
    use Order::{LaunchAndDrain, LaunchFirst, TerminateFirst};
    let is_long = std::env::var_os("EVENKEEL_LONG").is_some();
    let phases = if is_long {
        [(TerminateFirst, 12), (LaunchFirst, 12), (LaunchAndDrain, 6)]
    } else {
        [(TerminateFirst, 1), (LaunchFirst, 2), (LaunchAndDrain, 1)]
    };
    let site = Site::new();
    let _router = site.start_with(0, &[UNTHROTTLED]);
    let mut group = Group::start(&site);
    site.run("bootstrap --cluster . --nodes 3");
    let key = site.declare_user("the only secret key");
    for port in site.ports {
        until!(get(port + 1, "/readyz", TOKEN).await.0 == 200);
    }
    site.call(&key, "CreateTable", &create_table("orders", &[("pk", "S")])).await;
    let table = json!({ "TableName": "orders" });
    until!(
        found = site.call(&key, "DescribeTable", &table).await,
        found.1["Table"]["TableStatus"] == "ACTIVE"
    );

    let random = RandomState::new();
    let item = |number: usize| {
        let words = 0..if number < LARGE_ITEMS { 6_250 } else { 1 };
        let text: String = words.map(|word| format!("{:016x}", random.hash_one((number, word)))).collect();
        json!({ "pk": { "S": number.to_string() }, "text": { "S": text } })
    };
    let put = async |number: usize| {
        site.call(&key, "PutItem", &json!({ "TableName": "orders", "Item": item(number) })).await
    };
    let check = async |number: usize| {
        let item = item(number);
        let read = json!({ "TableName": "orders", "Key": { "pk": item["pk"] }, "ConsistentRead": true });
        let response = site.call(&key, "GetItem", &read).await;
        assert!(response.1["Item"] == item, "item {number}: {:.300}", response.1.to_string());
    };
    for number in 0..LARGE_ITEMS {
        // A small node may reject this burst.
        until!(response = put(number).await, response.0 == 200);
    }

    let idle_client = native::connect(&site.directory.path().join("client.toml")).await;
    let canary = is_long.then(|| start_canary(&site));
    if is_long {
        group.print_times().await;
    }

    let is_replaced = Cell::new(false);
    let load = async {
        let mut count = LARGE_ITEMS;
        while !is_replaced.get() {
            let (status, body) = put(count).await;
            assert_eq!(status, 200, "item {count}: {body}");
            check(count).await;
            count += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        count
    };
    let orchestrator = async {
        for (order, count) in phases {
            for _ in 0..count {
                group.replace_oldest(order).await;
            }
        }
        is_replaced.set(true);
    };
    let (count, ()) = tokio::join!(load, orchestrator);
    // Only the last machines may still be within their grace periods.
    let nodes = until!(nodes = site.nodes(), nodes != json!([]));
    let names = nodes.as_array().into_iter().flatten().filter_map(|node| node[0].as_str());
    for name in names.filter(|name| group.machines.iter().all(|machine| machine.name != *name)) {
        site.run(&format!("node remove {name} --cluster ."));
    }
    group.until_as_new().await;
    idle_client.list_tables(None, 1).await.expect("it has followed the cluster without any request");
    // The router saves the nodes that its client knows, newest first.
    let file = site.directory.path().join("certs/all/router.seeds");
    until!(saved = fs::read_to_string(&file).expect("it exists"), saved.lines().rev().eq(group.seeds()));
    if let Some((_process, port)) = &canary {
        group.print_times().await;
        tokio::time::sleep(ALARM_DELAY).await;
        assert_eq!(firing_alarms(*port).await, Vec::<String>::new());
    }
    // The last successor is needed only if another node stops.
    group.terminate().await;
    for number in 0..count {
        check(number).await;
    }
}
