//! Rolling upgrade from the previous release, and rollback, under load. Once the new formats are adopted, the old
//! binary must leave the disk untouched, or still run if the WAL version is unchanged. Its router must keep working.
//!
//! `EVENKEEL_FORMER` names the old binary; `cargo xtask long upgrade` builds it. `EVENKEEL_MINUTES` sets how long the
//! cycle repeats; it runs at least once.

mod migration;
mod timelines;
mod tokens;

use evenkeel_client_core::{Distance, KeyType, TableDefinition, VectorIndex};
use evenkeel_cluster_tests::applications::{Applications, TABLE};
use evenkeel_cluster_tests::cluster::{console_file, node_file, write_joining_node};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Cluster, archive, binary, data_directory, native, until};
use serde_json::json;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::time::{Duration, Instant};
use tokio::process::Command;
use tokio::time::timeout;

/// A table that is idle during the upgrade.
const STOCK: &str = "stock";
/// A table with a vector index.
const CHARTS: &str = "charts";
const CLIENTS: usize = 6;
/// Acknowledged requests between two processes that are exchanged.
const REQUESTS: u64 = 200;
/// Far more than any command takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);

struct Upgraded {
    cluster: Cluster,
    stock: BTreeSet<String>,
    sums: Vec<u64>,
}

async fn output(program: &Path, arguments: &[&OsStr]) -> Output {
    let mut command = Command::new(program);
    let running = command.args(arguments).stdin(Stdio::null()).kill_on_drop(true).output();
    timeout(TIMEOUT, running).await.expect("it ends").expect("the program starts")
}

fn vector_index() -> VectorIndex {
    VectorIndex::new("near", "position", 2, Distance::Euclidean)
}

fn charts() -> TableDefinition {
    TableDefinition::new(CHARTS, ("name", KeyType::S), None).vector_index(vector_index())
}

impl Upgraded {
    /// Makes both tables, and fills the one that stays as it is.
    async fn fill(&mut self) {
        let mut http = self.cluster.http().await;
        http.create_table(TABLE, &[("client", "S")]).await;
        http.create_table(STOCK, &[("port", "S"), ("berth", "N")]).await;
        for number in 0..300 {
            let item = json!({
                "port": { "S": format!("port {}", number % 7) }, "berth": { "N": number.to_string() },
                "cargo": { "L": [{ "B": "AAEC" }, { "SS": ["tea", "rope"] }, { "M": { "dry": { "BOOL": true } } }] },
                "weight": { "N": format!("{number}.25") }, "log": { "S": "x".repeat(number * 10) },
            });
            http.call("PutItem", json!({ "TableName": STOCK, "Item": item })).await;
        }
        self.cluster.until_synced().await;
        self.stock = self.scan().await;
        assert_eq!(self.stock.len(), 300);
    }

    async fn scan(&self) -> BTreeSet<String> {
        let body = json!({ "TableName": STOCK, "ConsistentRead": true });
        self.cluster.http().await.pages("Scan", body).await.0.iter().map(ToString::to_string).collect()
    }

    /// Rolls all processes to another binary under load, then verifies the data.
    async fn exchange(&mut self, program: &Path) {
        eprintln!("from here on with {}", program.display());
        let applications = Applications::start(&self.cluster.address, &self.sums);
        for at in 0..self.cluster.process_count() {
            applications.more(REQUESTS).await;
            self.cluster.stop(at).await;
            self.cluster.respawn(at, program).await;
            self.cluster.until_synced().await;
            if at == 0 {
                self.finish_too_early().await;
            }
        }
        applications.more(REQUESTS).await;
        self.sums = applications.stop(&mut self.cluster.http().await).await;
        self.check().await;
        // Each release must read the table's row as the other one has written it.
        self.use_vector_index().await;
    }

    /// Runs the router of another release, and rewrites half of the stock through it.
    async fn serve_through(&mut self, program: &Path) {
        let router = self.cluster.process_count() - 1;
        self.cluster.stop(router).await;
        self.cluster.respawn(router, program).await;
        let applications = Applications::start(&self.cluster.address, &self.sums);
        let mut http = self.cluster.http().await;
        for item in self.stock.iter().step_by(2) {
            http.put(STOCK, &item.parse().expect("it is JSON")).await;
        }
        applications.more(REQUESTS).await;
        self.sums = applications.stop(&mut http).await;
        self.check().await;
    }

    /// Writes to a vector index through the router, and searches it.
    async fn use_vector_index(&self) {
        let (client, mut http) = (self.cluster.client.within(TIMEOUT), self.cluster.http().await);
        client.ensure_table(charts()).await.expect("it is valid");
        let item = |position| json!({ "name": { "S": "Hull" }, "position": { "L": position } });
        http.put(CHARTS, &item(json!([{ "N": "3" }, { "N": "4" }]))).await;
        let (error, _) =
            http.refused("PutItem", json!({ "TableName": CHARTS, "Item": item(json!([])) })).await;
        assert_eq!(error, "ValidationException");
        let table = client.describe_table(CHARTS).await.expect("it exists");
        client.wait_for_index(&table, "near").await.expect("the index catches up");
        let found = client.items(CHARTS).index("near").search([0.0, 0.0], 2).await.expect("it is ACTIVE");
        assert!(found.iter().map(|one| one.score).eq([5.0]), "{found:?}");
    }

    /// With one node exchanged, finalizing must change no WAL, and must fail if the releases differ.
    async fn finish_too_early(&self) {
        let nodes = self.cluster.client.admin().node_versions().await.expect("the nodes are known");
        let versions = nodes.iter().map(|node| node.versions.as_ref().expect("it answers"));
        let releases: BTreeSet<_> =
            versions.map(|one| (one.program.split('+').next(), one.requests.highest)).collect();
        let before = self.log_version().await;
        let finished = self.finish().await;
        assert_eq!(finished.status.code(), Some(i32::from(releases.len() > 1)), "{finished:?}");
        assert_eq!(self.log_version().await, before);
    }

    /// Runs `rollout --finish` as a script would, without `--yes`.
    async fn finish(&self) -> Output {
        let file = self.cluster.data.join("client.toml");
        output(
            binary::evenkeel(),
            &["rollout".as_ref(), "--finish".as_ref(), "--cluster".as_ref(), file.as_ref()],
        )
        .await
    }

    /// Checks that idle data is unchanged and all replicas are equal.
    async fn check(&self) {
        assert!(self.scan().await == self.stock, "the stock has changed");
        let client = &self.cluster.client;
        for partition in client.admin().partitions().await.expect("the catalogue can be read") {
            let compared = client.compare_replicas(partition.partition, |_| ()).await;
            let compared = compared.expect("it has a leader");
            assert_eq!((compared.differences, compared.failure), (vec![], None), "{}", partition.partition);
        }
    }

    /// The version in which all nodes write their logs.
    async fn log_version(&self) -> u16 {
        let nodes = self.cluster.client.admin().node_versions().await.expect("the nodes are known");
        let logs: Vec<u16> = nodes.into_iter().map(|node| node.versions.expect("it answers").log).collect();
        assert!(logs.iter().all(|log| *log == logs[0]), "{logs:?}");
        logs[0]
    }

    async fn versions(&self) -> String {
        let file = self.cluster.data.join("client.toml");
        let arguments = ["node", "versions", "--cluster", file.to_str().expect("text")];
        timeout(TIMEOUT, binary::printed(&arguments)).await.expect("it ends")
    }

    /// Starts a program that cannot read the log of the first node on a copy of its directory.
    async fn expect_refusal_by(mut self, program: &Path) {
        self.cluster.stop(0).await;
        let data = &self.cluster.data;
        let (own, copy) = (data.join("node-1"), data.join("copy-of-node-1"));
        // A node may stop while it preallocates a WAL segment. That file has no records, and every release deletes it.
        let unfinished = ["-name", "segment-*.log.tmp", "-delete"].map(OsStr::new);
        let deleted = output("find".as_ref(), &[&[own.as_os_str()], &unfinished[..]].concat()).await;
        assert!(deleted.status.success(), "{deleted:?}");
        let copied = output("cp".as_ref(), &["-a".as_ref(), own.as_ref(), copy.as_ref()]).await;
        assert!(copied.status.success(), "{copied:?}");
        let config = copy.join("node.toml");
        let ended = output(program, &["node".as_ref(), "--config".as_ref(), config.as_ref()]).await;
        let logged = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && logged.contains("format version"), "{}: {logged}", ended.status);
        // A node writes its process id into the lock file before it reads the WAL.
        let differing = output(
            "diff".as_ref(),
            &["-rq".as_ref(), "--exclude=LOCK".as_ref(), own.as_ref(), copy.as_ref()],
        )
        .await;
        assert!(differing.status.success(), "it was changed: {differing:?}");
    }
}

fn former() -> PathBuf {
    std::env::var_os("EVENKEEL_FORMER").expect("`cargo xtask long upgrade` sets EVENKEEL_FORMER").into()
}

/// Runs a command of this release. Returns its error message if it fails.
async fn command(line: &str, cluster: &Path) -> Result<(), String> {
    let words = line.split(' ').chain(["--cluster"]).map(OsStr::new);
    let done = output(binary::evenkeel(), &words.chain([cluster.as_os_str()]).collect::<Vec<_>>()).await;
    if done.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&done.stderr).into_owned()) }
}

#[tokio::test]
async fn users_a_console_and_recovery_work_throughout_an_upgrade_and_a_rollback() {
    let (former, directory) = (former(), data_directory());
    let data = directory.path();
    let mut cluster = Cluster::start(&former, data, |_| ()).await;
    let (console, admin, certificates) =
        (console_file(data).await, data.join("client.toml"), data.join("certs"));
    let mut http = cluster.http().await;
    http.create_table(archive::TABLE, &archive::KEYS).await;
    let on = json!({ "PointInTimeRecoveryEnabled": true });
    http.call(
        "UpdateContinuousBackups",
        json!({ "TableName": archive::TABLE, "PointInTimeRecoverySpecification": on }),
    )
    .await;
    archive::write(&mut http, "before").await;
    let (before, items) =
        (archive::restorable(&mut http).await, archive::read(&mut http, archive::TABLE).await);
    for line in [
        format!("user create ann --allow all --cluster {}", admin.display()),
        format!(
            "certs client --user ann --machine ann --dir {} --cluster {}",
            certificates.display(),
            admin.display()
        ),
    ] {
        let done = output(&former, &line.split(' ').map(OsStr::new).collect::<Vec<_>>()).await;
        assert!(done.status.success(), "{line}: {done:?}");
    }
    let ann = data.join("as-ann.toml");
    let text = std::fs::read_to_string(&admin).expect("`dev` wrote it");
    std::fs::write(&ann, text.replace("certs/admin.", "certs/ann/client.")).expect("a file of the test");
    let check = async || {
        drop(until!(checked = command("status --check", &console).await, checked.is_ok()));
        let orders = native::connect(&ann).await.items(archive::TABLE);
        orders.put(&json!({ "id": "by ann" })).await.expect("the user keeps her access");
    };

    for program in [binary::evenkeel(), &former, binary::evenkeel()] {
        for at in 0..cluster.process_count() {
            check().await;
            cluster.stop(at).await;
            cluster.respawn(at, program).await;
        }
    }
    check().await;
    command("rollout --finish", data).await.expect("all processes are upgraded");
    check().await;
    let mut http = cluster.http().await;
    let restore =
        json!({ "SourceTableName": archive::TABLE, "TargetTableName": "before", "RestoreDateTime": before });
    http.call("RestoreTableToPointInTime", restore).await;
    http.wait_until_active("before").await;
    assert_eq!(archive::read(&mut http, "before").await, items);
    binary::printed(&["archive", "verify", "--config", node_file(data, 1).to_str().expect("text")]).await;
}

/// Starts this release as an empty fourth node in the first node's zone, and returns the URL of its `/readyz`.
fn start_fourth_node(data: &Path) -> (ChildGuard, String) {
    let (file, port) = write_joining_node(data, 4, 1);
    let admin = format!("127.0.0.1:{}", port + 1);
    (
        ChildGuard::server("node", &file, &[("EVENKEEL__ADMIN__LISTEN", &admin)]),
        format!("http://{admin}/readyz"),
    )
}

#[tokio::test]
async fn a_new_node_under_the_former_leader_waits_for_replicas_of_other_zones() {
    let former = former();
    let directory = data_directory();
    let mut cluster = Cluster::start(&former, directory.path(), |_| ()).await;
    cluster.until_synced().await;
    cluster.kill(2).await;
    let (_node, url) = start_fourth_node(directory.path());
    let readiness = async || {
        let request = hyper::Request::get(&url).body(Default::default()).expect("it is valid");
        let response = evenkeel_http::fetch(request, 1 << 16).await.ok()?;
        Some((response.status().is_success(), String::from_utf8_lossy(response.body()).into_owned()))
    };
    let waiting = until!(
        found = readiness().await,
        found.as_ref().is_some_and(|(is_ready, reason)| *is_ready || reason.contains("still lack"))
    );
    assert!(matches!(waiting, Some((false, _))), "{waiting:?}");
    cluster.respawn(2, &former).await;
    until!(found = readiness().await, matches!(found, Some((true, _))));
}

#[tokio::test]
async fn a_cluster_upgrades_and_rolls_back_under_load_until_finalized() {
    let former = former();
    let minutes = std::env::var("EVENKEEL_MINUTES").map_or(0, |text| text.parse().expect("a number"));
    let (present, directory) = (binary::evenkeel(), data_directory());
    let cluster = Cluster::start(&former, directory.path(), |_| ()).await;
    let mut upgraded = Upgraded { cluster, stock: BTreeSet::new(), sums: vec![0; CLIENTS] };
    upgraded.fill().await;
    let former_log = upgraded.log_version().await;
    let until = Instant::now() + Duration::from_secs(60 * minutes);
    loop {
        upgraded.exchange(present).await;
        upgraded.exchange(&former).await;
        if Instant::now() >= until {
            break;
        }
    }
    upgraded.exchange(present).await;
    assert_eq!(upgraded.log_version().await, former_log, "logs keep their version until it is adopted");
    let advises_finish = upgraded.versions().await.contains("`evenkeel rollout --finish`");
    let finished = upgraded.finish().await;
    assert!(finished.status.success(), "{finished:?}");
    assert!(!upgraded.versions().await.contains("rollout"), "none waits");
    let has_new_format = upgraded.log_version().await > former_log;
    assert_eq!(advises_finish, has_new_format, "`node versions` reports logs that wait, and only those");
    upgraded.cluster.until_synced().await;
    upgraded.serve_through(&former).await;
    upgraded.use_vector_index().await;
    upgraded.exchange(present).await;
    if has_new_format {
        upgraded.expect_refusal_by(&former).await;
    } else {
        upgraded.exchange(&former).await;
    }
}
