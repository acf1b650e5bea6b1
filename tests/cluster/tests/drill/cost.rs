//! What archiving costs: two clusters run side by side, one of them with an archive in memory, and both are measured in turn
//! at a third of what they can do.

use super::{archive, text};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::{Cluster, binary, data_directory};
use serde_json::Value;
use std::path::Path;

const ROUNDS: usize = 15;
const TURN: &str = "4s";
/// Maximum CPU and latency overhead of archiving.
const CPU_TIME_MAX: f64 = 1.03;
const P99_MAX: f64 = 1.10;

struct Round {
    ticks: u64,
    p99_us: f64,
}

/// Asks for puts at a rate; returns the figures.
async fn load(cluster: &Cluster, more: &[&str]) -> Value {
    let file = cluster.data.join("figures.json");
    let run =
        ["bench", "run", "--cluster", text(&cluster.data), "--workload", "put=100", "--json", text(&file)];
    printed(&[&run[..], more].concat()).await;
    let figures = std::fs::read(&file).expect("it was written");
    serde_json::from_slice::<Value>(&figures).expect("it is JSON")["steps"][0]["operations"]["put"].take()
}

async fn start(data: &Path, change: impl Fn(&mut toml::Table)) -> Cluster {
    let cluster = Cluster::start(binary::evenkeel(), data, change).await;
    load(&cluster, &["--duration", "1s"]).await;
    cluster.until_synced().await;
    cluster
}

/// Total CPU time of the nodes, in clock ticks.
fn ticks(cluster: &Cluster) -> u64 {
    let of = |pid: u32| -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the node runs");
        // The name may hold spaces. Behind it, user and system time are the 12th and the 13th field.
        let (_, fields) = stat.rsplit_once(')').expect("the name is in parentheses");
        let times = fields.split_whitespace().skip(11).take(2);
        times.map(|time| time.parse::<u64>().expect("a number")).sum()
    };
    cluster.node_pids().into_iter().map(of).sum()
}

fn median(mut of: Vec<f64>) -> f64 {
    of.sort_by(f64::total_cmp);
    of[of.len() / 2]
}

#[tokio::test]
async fn archiving_takes_little_cpu_time_and_delays_no_request() {
    let memory = tempfile::Builder::new().prefix("evenkeel-").tempdir_in("/dev/shm");
    let memory = memory.expect("the system keeps files in memory there");
    let directories = [data_directory(), data_directory()];
    let without = start(directories[0].path(), |node| drop(node.remove("archive"))).await;
    let url = format!("url = \"file://{}\"\n", memory.path().display());
    let with = start(directories[1].path(), |node| archive(node, &url)).await;
    let most = load(&without, &["--no-fill", "--rate", "max"]).await;
    // Give both clusters the same history.
    load(&with, &["--no-fill", "--rate", "max"]).await;
    let rate = format!("{:.0}", most["per_second"].as_f64().expect("a number") / 3.0);
    println!("at {rate} puts per second");

    let mut turns: [Vec<Round>; 2] = [Vec::new(), Vec::new()];
    let mut begun = [0, 0];
    // Background work counts towards its turn, so each is measured until the next begins. The last only closes the
    // previous one.
    for round in 0..=ROUNDS {
        for (side, cluster) in [&without, &with].into_iter().enumerate() {
            let now = ticks(cluster);
            if let Some(Round { ticks, .. }) = turns[side].last_mut() {
                *ticks = now - begun[side];
            }
            begun[side] = now;
            if round < ROUNDS {
                let figures = load(cluster, &["--no-fill", "--rate", &rate, "--duration", TURN]).await;
                let p99_us = figures["intended"]["p99_us"].as_f64().expect("a number");
                turns[side].push(Round { ticks: 0, p99_us });
            }
        }
    }
    let [without, with] = turns;
    let ratio = |of: fn(&Round) -> f64| {
        median(without.iter().zip(&with).map(|(without, with)| of(with) / of(without)).collect())
    };
    let (processor_time, p99) = (ratio(|turn| turn.ticks as f64), ratio(|turn| turn.p99_us));
    println!("with an archive: CPU time x {processor_time:.3}, p99 x {p99:.3}");
    assert!(processor_time <= CPU_TIME_MAX, "CPU time x {processor_time:.3}");
    assert!(p99 <= P99_MAX, "p99 x {p99:.3}");
}
