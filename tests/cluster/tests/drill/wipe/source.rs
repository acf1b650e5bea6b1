//! The cluster that is destroyed: its faults, and the backups and restore times that it advertises meanwhile.

use super::history::{History, Load, call, now_ms};
use crate::{CUT_WITHIN, POLL_PERIOD, SENT_EVERY, archive, protect};
use evenkeel_cluster_tests::{Cluster, Random, binary};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The router's index among the processes.
const ROUTER: usize = 3;
/// What the manual's loss window adds to `interval_seconds` after a leader change and a router crash.
const LOSS_MARGIN: Duration = Duration::from_secs(17);

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The router is killed under transactions, and one of their tables is deleted at once.
    DeleteTable,
    /// An empty directory replaces the store for two upload intervals.
    EmptyStore,
    KillNode,
    /// One node's wall clock is off by this many seconds, for 1 to 3 s.
    ClockJump(i32),
}

pub struct BackupRequest {
    /// From the request to its success, or without end.
    pub during: Range<u64>,
    pub is_acknowledged: bool,
}

/// What the cluster has called restorable.
#[derive(Default)]
pub struct Advertised {
    /// By backup name.
    pub backups: BTreeMap<String, BackupRequest>,
    /// Sampled times, each with the tables whose windows had it.
    pub times: BTreeMap<u64, BTreeSet<String>>,
    /// When a clock was wrong.
    pub clock_jumps: Vec<Range<u64>>,
}

pub struct Source {
    cluster: Cluster,
    /// Runs a node with a clock that the test controls.
    node_program: PathBuf,
    store: PathBuf,
    load: Load,
    random: Random,
    advertised: Advertised,
}

/// Atomically points the archive of all nodes and the router at a directory.
fn mount(data: &Path, store: &Path) {
    symlink(store, data.join("link")).expect("the directory is ours");
    fs::rename(data.join("link"), data.join("archive")).expect("it replaces at most a link");
}

fn set_clock(data: &Path, node: usize, offset_seconds: i32) {
    fs::write(data.join("clock"), format!("{offset_seconds:+}\n")).expect("the directory is ours");
    let file = data.join(format!("node-{}/node.toml.clock", node + 1));
    fs::rename(data.join("clock"), file).expect("it was just written");
}

/// Writes a wrapper for `evenkeel node --config FILE` that adds the offset in `FILE.clock` to the wall clock.
fn write_wrapper(data: &Path, faketime: &str) -> PathBuf {
    let script = format!(
        "#!/bin/sh\nexport LD_PRELOAD='{faketime}' FAKETIME_TIMESTAMP_FILE=\"$3.clock\" FAKETIME_NO_CACHE=1\n\
         export FAKETIME_DONT_FAKE_MONOTONIC=1 NO_FAKE_STAT=1\nexec '{}' \"$@\"\n",
        binary::evenkeel().display()
    );
    let path = data.join("node.sh");
    fs::write(&path, script).expect("the directory is ours");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("it was just written");
    path
}

async fn start_node(cluster: &mut Cluster, node: usize, wrapper: &Path) {
    cluster.respawn(node, wrapper).await;
    let pid = cluster.node_pids()[node];
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"));
    assert!(maps.is_ok_and(|maps| maps.contains("libfaketime")), "libfaketime is not loaded");
    // Some versions of libfaketime create these, and a killed process would leave them behind.
    for name in ["faketime_shm", "sem.faketime_sem"] {
        let _ = fs::remove_file(format!("/dev/shm/{name}_{pid}"));
    }
    cluster.until_synced().await;
}

async fn create_table(cluster: &Cluster, table: &str) {
    cluster.http().await.create_table(table, &[("id", "S")]).await;
    protect(&cluster.client.within(CUT_WITHIN), table).await;
}

impl Source {
    pub async fn start(data: &Path, store: &Path, faketime: &str, mut random: Random) -> Source {
        let configure = |node: &mut toml::Table| {
            mount(data, store);
            archive(node, &format!("url = \"file://{}/archive\"\n", data.display()));
        };
        let mut cluster = Cluster::start(binary::evenkeel(), data, configure).await;
        let node_program = write_wrapper(data, faketime);
        for node in 0..ROUTER {
            set_clock(data, node, 0);
            cluster.stop(node).await;
            start_node(&mut cluster, node, &node_program).await;
        }
        let tables = vec!["permanent".to_owned(), "temporary".to_owned()];
        // The idle table must not hold the restore point back.
        for table in [&tables[0], &tables[1], "idle"] {
            create_table(&cluster, table).await;
        }
        let load = Load::start(&cluster.address, tables, &mut random);
        Source {
            cluster,
            node_program,
            store: store.to_owned(),
            load,
            random,
            advertised: Advertised::default(),
        }
    }

    /// Injects a fault and ends it. Backups are requested and windows sampled during and after it.
    pub async fn inject(&mut self, fault: Fault) {
        self.wait_for_writes().await;
        let (data, node) = (self.cluster.data.clone(), self.random_leader().await);
        println!("{}: {fault:?}, node {}", now_ms(), node + 1);
        match fault {
            Fault::DeleteTable => self.delete_table().await,
            Fault::EmptyStore => {
                let empty = tempfile::tempdir_in(&data).expect("the directory is ours");
                mount(&data, empty.path());
                sleep(2 * SENT_EVERY).await;
                self.observe().await;
                mount(&data, &self.store);
            }
            Fault::KillNode => {
                self.cluster.kill(node).await;
                self.observe().await;
                start_node(&mut self.cluster, node, &self.node_program).await;
            }
            Fault::ClockJump(offset_seconds) => {
                let (began_ms, half) = (now_ms(), Duration::from_millis(500 + self.random.below(1000)));
                set_clock(&data, node, offset_seconds);
                sleep(half).await;
                let reset = async {
                    sleep(half).await;
                    set_clock(&data, node, 0);
                    now_ms()
                };
                let (_, ended_ms) = tokio::join!(self.observe(), reset);
                self.advertised.clock_jumps.push(began_ms..ended_ms);
            }
        }
        self.wait_for_writes().await;
        let began = Instant::now();
        while !self.observe().await {
            assert!(began.elapsed() < CUT_WITHIN, "backups still fail after {fault:?}");
            sleep(POLL_PERIOD).await;
        }
    }

    /// The index of a node that leads the catalogue or a partition under load.
    async fn random_leader(&mut self) -> usize {
        self.cluster.until_synced().await;
        let mut partitions = self.cluster.client.admin().partitions().await.expect("all nodes run");
        partitions.retain(|one| one.partition.0 == 0 || self.load.history().tables.contains(&one.table));
        let replicas = partitions.iter().flat_map(|partition| &partition.replicas);
        let leaders: Vec<_> =
            replicas.filter(|one| one.state.as_ref().is_ok_and(|state| state.leads)).collect();
        leaders[self.random.below(leaders.len() as u64) as usize].node.0 as usize - 1
    }

    async fn wait_for_writes(&self) {
        let (began, wanted) = (Instant::now(), self.load.history().acknowledged() + 30);
        while self.load.history().acknowledged() < wanted {
            assert!(began.elapsed() < CUT_WITHIN, "the cluster accepts no writes");
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn delete_table(&mut self) {
        let (old, new) = (self.load.history().tables[1].clone(), format!("temporary-{}", now_ms()));
        create_table(&self.cluster, &new).await;
        self.load.history().is_burst = true;
        self.wait_for_writes().await;
        self.cluster.kill(ROUTER).await;
        self.load.history().is_burst = false;
        self.cluster.respawn(ROUTER, binary::evenkeel()).await;
        let name = format!("{old}$DeletedTableBackup");
        assert!(self.request_backup(name, "DeleteTable", json!({ "TableName": old })).await);
        self.load.history().tables[1] = new;
    }

    /// Backs up each table under load, and samples its window. Returns whether all requests succeeded.
    async fn observe(&mut self) -> bool {
        let (tables, mut succeeded) = (self.load.history().tables.clone(), true);
        for table in tables {
            succeeded &= self.sample_window(&table).await;
            let name = format!("backup-{}", self.advertised.backups.len());
            let body = json!({ "TableName": table, "BackupName": name });
            succeeded &= self.request_backup(name, "CreateBackup", body).await;
        }
        succeeded
    }

    async fn request_backup(&mut self, name: String, operation: &str, body: Value) -> bool {
        let began_ms = now_ms();
        let result = call(&self.cluster.address, operation, &body).await;
        let is_acknowledged = result.inspect_err(|error| println!("  {name} is rejected: {error}")).is_ok();
        let during = began_ms..if is_acknowledged { now_ms() } else { u64::MAX };
        self.advertised.backups.insert(name, BackupRequest { during, is_acknowledged });
        is_acknowledged
    }

    /// Records both ends of a table's recovery window, and a random second between them.
    async fn sample_window(&mut self, table: &str) -> bool {
        let body = json!({ "TableName": table });
        let Ok(answer) = call(&self.cluster.address, "DescribeContinuousBackups", &body).await else {
            return false;
        };
        let window = &answer["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
        assert!(window["Gaps"].is_null(), "no outage is long enough for a gap: {window}");
        let ends = ["EarliestRestorableDateTime", "LatestRestorableDateTime"].map(|end| window[end].as_f64());
        let [Some(earliest), Some(latest)] = ends else { return false };
        let between = earliest + self.random.below((latest - earliest) as u64 + 1) as f64;
        for seconds in [earliest, between, latest] {
            self.advertised
                .times
                .entry((seconds * 1000.0).round() as u64)
                .or_default()
                .insert(table.to_owned());
        }
        true
    }

    /// Lets the last sampled time leave the loss window, then kills all processes under load, right after a backup.
    pub async fn destroy(mut self) -> (History, Advertised) {
        sleep(SENT_EVERY + LOSS_MARGIN).await;
        self.load.history().is_burst = true;
        let body = json!({ "TableName": "permanent", "BackupName": "last" });
        assert!(self.request_backup("last".to_owned(), "CreateBackup", body).await);
        for process in 0..=ROUTER {
            self.cluster.kill(process).await;
        }
        (self.load.stop().await, self.advertised)
    }
}
