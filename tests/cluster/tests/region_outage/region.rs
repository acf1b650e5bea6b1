//! A region in its own network namespace: three nodes and a router, with their own CA.

use crate::peer::{Peer, request};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_cluster_tests::chaos::network::{self, End};
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{Http, binary, native};
use evenkeel_model::key::encode_key;
use evenkeel_model::{AttributeValue, KeyValue, Timestamp, encode_item};
use evenkeel_wire::Kind;
use evenkeel_wire::message::{MergeRows, ReplicaLink, ReplicatedRow, ToPartition};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::UNIX_EPOCH;

const NODES: [u16; 3] = [1, 2, 3];
const HTTP_PORT: u16 = 8000;

pub struct Region {
    pub name: &'static str,
    pub end: End,
    pub data: PathBuf,
    processes: Vec<ChildGuard>,
}

fn port(node: u16) -> u16 {
    7000 + 200 * node
}

fn tls(role: &str) -> String {
    format!("[tls]\nca = 'certs/ca.pem'\ncertificate = 'certs/{role}.pem'\nkey = 'certs/{role}.key'\n")
}

impl Region {
    /// Starts a new cluster on the machine with this index.
    pub fn start(name: &'static str, machine: usize, parent: &Path) -> Region {
        let mut region =
            Region { name, end: End::Machine(machine), data: parent.join(name), processes: Vec::new() };
        fs::create_dir(&region.data).unwrap();
        evenkeel_local::certificates::create(&region.data.join("certs"), 3).unwrap();
        let (cluster, host) = (format!("{:032x}", machine + 1), region.end.address());
        let seeds = NODES.map(|node| format!("{host}:{}", port(node)));
        for (file, role) in [("client.toml", "client"), ("as-node.toml", "node-1")] {
            let text =
                format!("seeds = {seeds:?}\ncluster = '{cluster}'\nkey_file = 'users.key'\n{}", tls(role));
            fs::write(region.data.join(file), text).unwrap();
        }
        let listed = NODES.map(|id| {
            format!(
                "[[cluster.nodes]]\nid = {id}\nzone = 'z{id}'\nhost = '{host}'\nport = {}\nshards = 1\n",
                port(id)
            )
        });
        let nodes = NODES.map(|id| {
            let config = format!(
                "[node]\nid = {id}\ndata = 'node-{id}'\npin = false\n\
                 [cluster]\nid = '{cluster}'\ncatalogue_nodes = {NODES:?}\nform = true\n{}\
                 [storage]\nwal_segment_bytes = 8388608\nwal_bytes_max = 134217728\n\
                 memtable_bytes_max = 33554432\npage_cache_bytes = 16777216\n",
                listed.concat()
            );
            region.spawn("node", &format!("node-{id}"), &config)
        });
        nodes.into_iter().for_each(|node| region.adopt(node));
        let config = format!(
            "[http]\nlisten = '{host}:{HTTP_PORT}'\nregion = '{name}'\nworkers = 1\nallow_plain_http = true\n\
             [admin]\nlisten = '127.0.0.1:8001'\n\
             [cluster]\nid = '{cluster}'\nseeds = {seeds:?}\n[authentication]\nmode = 'off'\n"
        );
        region.adopt(region.spawn("router", "router", &config));
        region
    }

    fn spawn(&self, command: &str, role: &str, config: &str) -> ChildGuard {
        let file = self.data.join(format!("{role}.toml"));
        fs::write(&file, format!("{config}{}", tls(role))).unwrap();
        let log = fs::File::create(file.with_extension("log")).unwrap();
        let mut program = network::on(self.end, binary::evenkeel());
        ChildGuard::spawn(program.args([command, "--config"]).arg(file).stdout(Stdio::piped()).stderr(log))
    }

    fn adopt(&mut self, mut process: ChildGuard) {
        assert!(process.first_line().starts_with("ready"), "see the logs in {}", self.data.display());
        self.processes.push(process);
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
    pub fn stop(self) {
        for mut process in self.processes.into_iter().rev() {
            signal("TERM", process.id());
            assert!(process.until_exit().success());
        }
    }
}
