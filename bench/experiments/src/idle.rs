//! `cargo xtask bench idle`: the cost of idle replication groups.
//!
//! Measures three single-core node processes before and after creating many groups; the difference is the groups' cost.
//! An idle group should need only memory, with no timers or messages of its own.
//!
//! Traffic is counted for the entire loopback device, so nothing else should use it during the run.

use crate::binary::multi_process;
use crate::error::{BenchError, InPhase};
use crate::harness::{DataDirectory, block_on, check_span, with_cluster};
use crate::program::processor_time;
use crate::report::Goal;
use crate::{native, tables};
use clap::Args;
use evenkeel_client_core::Client;
use evenkeel_local::{LocalCluster, LocalConfig};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const PHASE: &str = "idle";
const NODES: u16 = 3;
/// Table name prefix.
const TABLES: &str = "idle";
/// Settling time before a measurement.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// Goals for 10,000 groups, in percent of a core and MiB; scaled for other group counts.
const GOAL_GROUPS: f64 = 10_000.0;
const CORE_PERCENT_MAX: f64 = 1.0;
const MEMORY_MIB_MAX: f64 = 10.0;

/// Arguments of `cargo xtask bench idle`.
#[derive(Args, Clone, Debug)]
pub struct IdleArguments {
    #[command(flatten)]
    data: DataDirectory,
    /// Number of replication groups, each with a replica on three single-core nodes.
    #[arg(long, value_name = "GROUPS", default_value_t = 10_000)]
    groups: u32,
    /// Measurement duration, both without and with the groups.
    #[arg(long, value_name = "SECONDS", default_value_t = 30.0)]
    seconds: f64,
}

/// Resource usage, as counters or per-second rates.
#[derive(Clone, Copy, Debug, PartialEq)]
struct IdleCounters {
    /// Mean CPU time per node, in seconds.
    cpu_s: f64,
    /// Anonymous memory per node, in MiB; never a rate.
    memory_mib: f64,
    /// Datagrams sent on this machine.
    datagrams: f64,
    /// Bytes sent over loopback.
    bytes: f64,
}

pub fn run(arguments: &IdleArguments) -> Result<(), BenchError> {
    check_span(arguments.seconds, 1)?;
    if arguments.groups == 0 {
        let reason = "at least one is needed".to_owned();
        return Err(BenchError::Argument { flag: "--groups", reason });
    }
    let directory = arguments.data.create()?;
    let config = LocalConfig { nodes: Some(NODES), ..multi_process(directory.path()) };
    let (groups, before, after) = with_cluster(config, |cluster| measure(cluster, arguments))?;
    print(groups, before, after);
    Ok(())
}

/// Returns the number of groups added, and the usage before and after.
fn measure(
    cluster: &LocalCluster,
    arguments: &IdleArguments,
) -> Result<(u32, IdleCounters, IdleCounters), BenchError> {
    let config = native::config(&cluster.client_file())?;
    let pids: Vec<PathBuf> = (1..=NODES).map(|node| cluster.pid_file(u32::from(node))).collect();
    block_on(async {
        let client = Client::connect(config).await.phase(PHASE)?;
        let each = tables::create_first(&client, TABLES).await?;
        let before = watch(&pids, arguments.seconds).await?;
        let count = arguments.groups.div_ceil(each);
        let began = Instant::now();
        tables::create(&client, TABLES, 1..count + 1).await?;
        println!("{} groups created in {:.1} s", count * each, began.elapsed().as_secs_f64());
        client.close().await;
        Ok((count * each, before, watch(&pids, arguments.seconds).await?))
    })
}

/// Samples the cluster over `seconds` and returns per-second rates.
async fn watch(pids: &[PathBuf], seconds: f64) -> Result<IdleCounters, BenchError> {
    tokio::time::sleep(SETTLE_TIME).await;
    let (began, before) = (Instant::now(), sample(pids)?);
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    let (lasted, after) = (began.elapsed().as_secs_f64(), sample(pids)?);
    Ok(IdleCounters {
        cpu_s: (after.cpu_s - before.cpu_s) / lasted,
        memory_mib: after.memory_mib,
        datagrams: (after.datagrams - before.datagrams) / lasted,
        bytes: (after.bytes - before.bytes) / lasted,
    })
}

fn sample(pids: &[PathBuf]) -> Result<IdleCounters, BenchError> {
    let (cpu_s, mut memory_mib) = (processor_time(pids).ok_or_else(unknown)?.as_secs_f64(), 0.0);
    for pid_file in pids {
        memory_mib += anonymous_mib(read(pid_file)?.trim())?;
    }
    let nodes = pids.len() as f64;
    Ok(IdleCounters {
        cpu_s: cpu_s / nodes,
        memory_mib: memory_mib / nodes,
        datagrams: datagrams(&read(Path::new("/proc/net/snmp"))?).ok_or_else(unknown)?,
        bytes: loopback_bytes(&read(Path::new("/proc/net/dev"))?).ok_or_else(unknown)?,
    })
}

fn read(path: &Path) -> Result<String, BenchError> {
    fs::read_to_string(path).map_err(|source| BenchError::File { path: path.to_owned(), source })
}

fn unknown() -> BenchError {
    BenchError::Phase { phase: PHASE, reason: "cannot read the kernel's counters".to_owned() }
}

/// The anonymous memory of the process with this id, or of `self`.
pub(crate) fn anonymous_mib(pid: &str) -> Result<f64, BenchError> {
    let bytes = crate::machine::proc_bytes(&format!("{pid}/status"), "RssAnon");
    Ok(bytes.ok_or("cannot read RssAnon").phase("memory")? as f64 / f64::from(1 << 20))
}

/// Datagrams sent, from `snmp`: a line of names, then one of figures.
fn datagrams(snmp: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter_map(|line| line.strip_prefix("Udp:"));
    let (names, figures) = (lines.next()?, lines.next()?);
    let at = names.split_whitespace().position(|name| name == "OutDatagrams")?;
    figures.split_whitespace().nth(at)?.parse().ok()
}

/// Bytes received over loopback, which equal those sent, from `dev`.
fn loopback_bytes(dev: &str) -> Option<f64> {
    let line = dev.lines().find_map(|line| line.trim().strip_prefix("lo:"))?;
    line.split_whitespace().next()?.parse().ok()
}

fn print(groups: u32, before: IdleCounters, after: IdleCounters) {
    println!("{:<34} {:>12} {:>12} {:>12} {:>12}", "", "% of a core", "memory MiB", "messages/s", "KiB/s");
    for (name, seen) in [("per node, baseline", before), ("per node, with groups", after)] {
        let (percent, nodes) = (100.0 * seen.cpu_s, f64::from(NODES));
        let (messages, kib) = (seen.datagrams / nodes, seen.bytes / nodes / 1024.0);
        println!("{name:<34} {percent:>12.2} {:>12.1} {messages:>12.1} {kib:>12.1}", seen.memory_mib);
    }
    let scale = f64::from(groups) / GOAL_GROUPS;
    let cost = |name: &str, measured: f64, aim: f64| {
        Goal::at_most(format!("{groups} idle groups, {name} of a node, at most"), measured, aim * scale)
    };
    let percent = 100.0 * (after.cpu_s - before.cpu_s);
    let mib = after.memory_mib - before.memory_mib;
    for aim in [cost("% of a core", percent, CORE_PERCENT_MAX), cost("MiB", mib, MEMORY_MIB_MAX)] {
        println!("{aim}");
    }
    println!("per group: {:.0} bytes of memory", 1024.0 * 1024.0 * mib / f64::from(groups));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_read_where_the_kernel_shows_them() {
        let snmp = "Tcp: A B\nTcp: 1 2\nUdp: InDatagrams OutDatagrams\nUdp: 5 7\n";
        assert_eq!(datagrams(snmp), Some(7.0));
        let dev = "Inter-| Receive\n face |bytes packets\n  eth0: 1 2\n    lo: 4096 9 0\n";
        assert_eq!(loopback_bytes(dev), Some(4096.0));
    }

    #[test]
    fn this_kernel_shows_its_counters() {
        let own = tempfile::NamedTempFile::new().unwrap();
        fs::write(own.path(), std::process::id().to_string()).unwrap();
        let seen = sample(&[own.path().to_owned()]).unwrap();
        assert!(seen.memory_mib > 0.0, "{seen:?}");
    }
}
