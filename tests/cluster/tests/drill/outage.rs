//! Kills nodes during object store failures and outages. The archive must report every gap.

use super::{CUT_WITHIN, POLL_PERIOD, archive_at, protect, server, text};
use evenkeel_cluster_tests::applications::{Applications, TABLE};
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::flaky_proxy::{FaultProfile, FlakyProxy};
use evenkeel_cluster_tests::{Cluster, Random, binary, data_directory};
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};
use tokio::time::sleep;

/// The table of the load that makes logs long.
const LOADED: &str = "evenkeel-bench";
const CLIENTS: usize = 6;
/// Acknowledged requests before a node is killed.
const REQUESTS: u64 = 200;
const MINUTES: u64 = 10;
/// WAL backlog limit, so small that a one-minute outage causes a gap.
const BACKLOG_BYTES: i64 = 32 << 20;
/// How long the archive may take to be whole again, after everything else is.
const HEALED_WITHIN: Duration = Duration::from_secs(300);

/// Writes 1 MB per second in the background.
async fn start_load(data: &str, lasts: Duration) -> Child {
    let arguments = ["bench", "run", "--cluster", data, "--workload", "put=100", "--items", "20000"];
    // Load the items before any kills.
    printed(&[&arguments[..], &["--duration", "1s"]].concat()).await;
    let mut load = Command::new(binary::evenkeel());
    load.args(arguments).args(["--no-fill", "--duration", &format!("{}s", lasts.as_secs())]);
    load.stdin(Stdio::null()).stdout(Stdio::null()).kill_on_drop(true).spawn().expect("the program starts")
}

#[tokio::test]
async fn an_archive_reports_gaps_after_node_and_store_failures() {
    let server = server();
    let minutes = std::env::var("EVENKEEL_MINUTES").map_or(MINUTES, |text| text.parse().expect("a number"));
    let lasts = Duration::from_secs(60 * minutes);
    let mut random = Random::from_environment();
    let (store, directory) = (FlakyProxy::start(server, random.clone()), data_directory());
    let change = |node: &mut toml::Table| {
        archive_at(node, store.address(), "outage");
        let archive = node["archive"].as_table_mut().expect("it was just put there");
        archive.insert("backlog_bytes".to_owned(), BACKLOG_BYTES.into());
    };
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), change).await;
    cluster.http().await.create_table(TABLE, &[("client", "S")]).await;
    let mut load = start_load(text(directory.path()), lasts).await;
    for table in [TABLE, LOADED] {
        protect(&cluster.client, table).await;
    }
    cluster.until_synced().await;
    let applications = Applications::start(&cluster.address, &[0; CLIENTS]);
    let began = Instant::now();
    while began.elapsed() < lasts {
        let is_away = (lasts / 3..lasts * 2 / 3).contains(&began.elapsed());
        store.turn(if is_away { FaultProfile::Away } else { FaultProfile::Flaky });
        applications.more(REQUESTS).await;
        let node = random.below(3) as usize;
        cluster.kill(node).await;
        cluster.respawn(node, binary::evenkeel()).await;
        cluster.until_synced().await;
    }
    store.turn(FaultProfile::Healthy);
    applications.stop(&mut cluster.http().await).await;
    assert!(load.wait().await.is_ok_and(|status| status.success()), "the load has failed");
    for table in [TABLE, LOADED] {
        let cut = cluster.client.within(CUT_WITHIN).cut_table(table, None).await;
        cut.expect("the archive gets everything once its store is back");
    }
    let node_file = directory.path().join("node-1/node.toml");
    until_verified(text(&node_file)).await;
    for table in [TABLE, LOADED] {
        let scrub = ["partition", "scrub", table, "--reference", "--cluster", text(directory.path())];
        println!("{}", printed(&scrub).await);
    }
}

/// Waits until every gap is recorded and everything can be rebuilt.
async fn until_verified(config: &str) {
    let began = Instant::now();
    loop {
        let verified = run(&["archive", "verify", "--content", "--config", config]).await;
        let faults = String::from_utf8_lossy(&verified.stdout);
        let mut faults = faults.lines().filter(|line| !line.ends_with("bytes checked")).peekable();
        let has_only_gaps = faults.peek().is_some()
            && faults.all(|line| line.contains("cannot be restored to a time between"));
        if verified.status.success() || has_only_gaps {
            break;
        }
        assert!(began.elapsed() < HEALED_WITHIN, "the archive is not whole: {verified:?}");
        sleep(POLL_PERIOD).await;
    }
    println!("{}", printed(&["archive", "list", "--config", config]).await);
}
