//! A region in its own network namespace: three nodes and a router, with their own CA.

use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_cluster_tests::chaos::SMALL_STORAGE;
use evenkeel_cluster_tests::chaos::network::{self, End};
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::processes::or_panic;
use evenkeel_cluster_tests::{HANG_TIMEOUT, Http, binary, native};
use evenkeel_local::launcher::{ClusterFiles, Launcher, NodeEntry};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue, Timestamp, encode_item};
use evenkeel_wire::Kind;
use evenkeel_wire::message::{MergeRows, ReplicaLink, ReplicatedRow, ToPartition};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

const NODES: [u16; 3] = [1, 2, 3];
const HTTP_PORT: u16 = 8000;

pub struct Region {
    pub name: &'static str,
    pub end: End,
    pub data: PathBuf,
    launcher: Launcher,
}

impl Region {
    /// Starts a new cluster on the machine with this index.
    pub fn start(name: &'static str, machine: usize, parent: &Path) -> Region {
        let (end, data) = (End::Machine(machine), parent.join(name));
        let host = end.address().to_string();
        let entry = |id: u16| NodeEntry {
            id: id.into(),
            zone: format!("z{id}"),
            host: host.clone(),
            port: 7000 + 200 * id,
            shards: 1,
        };
        let files = ClusterFiles::create(&data, NODES.map(entry).into(), 3).unwrap();
        files.client("as-node.toml", "node-1").unwrap();
        let (mut launcher, program) = (Launcher::logging_to(&data), || network::on(end, binary::evenkeel()));
        for id in NODES {
            let config = files.node(id.into(), &[SMALL_STORAGE]).unwrap();
            or_panic(launcher.spawn(&format!("node-{id}"), program(), "node", &config));
        }
        or_panic(launcher.ready(HANG_TIMEOUT));
        let http =
            format!("http = {{ listen = '{host}:{HTTP_PORT}', region = '{name}', allow_plain_http = true }}");
        let config = files.router("router.toml", &[&http, "admin.listen = '127.0.0.1:8001'"]).unwrap();
        or_panic(launcher.spawn("router", program(), "router", &config));
        or_panic(launcher.ready(HANG_TIMEOUT));
        Region { name, end, data, launcher }
    }

    pub fn config(&self) -> ClientConfig {
        native::config(&self.data.join("client.toml"))
    }

    pub async fn http(&self) -> Http {
        Http::connect(&format!("{}:{HTTP_PORT}", self.end.address())).await.unwrap()
    }

    /// Runs and shows an `evenkeel` command, which must end with this exit status. Returns its output.
    pub async fn show(&self, line: &str, status: i32) -> String {
        let file = self.data.join("client.toml").display().to_string();
        let arguments: Vec<&str> = line.split(' ').chain(["--cluster", &file]).collect();
        let output = binary::run(&arguments).await;
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("\n{}$ evenkeel {line}\n{text}", self.name);
        assert_eq!(output.status.code(), Some(status));
        text
    }

    /// Stores an item in this region only. Acting as one of its nodes, it forwards a row that no peer has written.
    pub async fn plant(&self, table: &str, id: &str) {
        let client = Client::connect(self.config()).await.unwrap();
        let row = client.global_table(table).await.unwrap().unwrap();
        let sender = row.peers().next().unwrap();
        let link = ReplicaLink {
            table: row.descriptor.id,
            epoch: row.descriptor.epoch,
            from: sender.id,
            to: row.own,
        };
        let key = &encode_key(&KeyValue::S(id.to_owned()), None);
        let item = encode_item(&[("id", AttributeValue::S(id.to_owned()))].into_iter().collect());
        for node in NODES {
            let peer = Peer::connect_to(&self.data.join("as-node.toml"), node.into()).await.unwrap();
            let (partition, generation) = peer.route(table, key).await;
            let time = Timestamp(UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64);
            let rows = vec![ReplicatedRow { key, time, replica: sender.id, item: Some(&item) }];
            let merge = request(&MergeRows { link, is_resync: false, rows });
            let forwarded =
                ToPartition { partition, generation, key, region: sender.region.clone(), request: &merge };
            if peer.call(&request(&forwarded)).await.header.kind == Kind::RowsMerged as u16 {
                return;
            }
        }
        panic!("no node of {} accepts the row", self.name);
    }

    /// Stops all processes. One that has panicked does not exit with status 0.
    pub fn stop(mut self) {
        for name in ["router", "node-3", "node-2", "node-1"] {
            let mut server = self.launcher.take(name).unwrap();
            server.signal("TERM");
            assert!(or_panic(server.wait(HANG_TIMEOUT)).success());
        }
    }
}
