//! `cargo xtask bench control`: the control plane's cost in a large simulated cluster.

use crate::error::{BenchError, InPhase};
use crate::idle::anonymous_mib;
use clap::{Args, value_parser};
use evenkeel_control::simulation::{Cost, Shape, Simulation};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Arguments of `cargo xtask bench control`.
#[derive(Args, Clone, Debug)]
pub struct ControlArguments {
    /// Simulated nodes; at least two per zone.
    #[arg(long, value_name = "N", default_value_t = 300, value_parser = value_parser!(u32).range(6..=10_000))]
    nodes: u32,
    /// Cores per node.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = value_parser!(u16).range(1..=256))]
    cores: u16,
    /// Zones. With three, empty nodes replace the lost zone; with more, the other zones take its replicas.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(3..=100))]
    zones: u32,
    /// Partitions.
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = value_parser!(u64).range(1..=10_000_000))]
    partitions: u64,
    /// Nodes to add.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = value_parser!(u32).range(..=10_000))]
    added: u32,
    /// Time for a core to receive one replica. The default is short, so that the control plane is the limit.
    #[arg(long, value_name = "MS", default_value_t = 100, value_parser = value_parser!(u64).range(..=600_000))]
    transfer_ms: u64,
    /// How long a node may be down before its replicas are rebuilt.
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = value_parser!(u64).range(..=3600))]
    replace_after: u64,
}

/// Runs the scenarios on one cluster, and prints a line for each.
pub fn run(arguments: &ControlArguments) -> Result<(), BenchError> {
    let ControlArguments { nodes, cores, zones, partitions, added, transfer_ms, replace_after } = *arguments;
    if nodes < 2 * zones {
        let reason = format!("{zones} zones need at least {} nodes", 2 * zones);
        return Err(BenchError::Argument { flag: "--nodes", reason });
    }
    println!("Simulation: {nodes} nodes of {cores} cores in {zones} zones, {partitions} partitions.");
    println!("A transfer takes {transfer_ms} ms, and a down node is replaced after {replace_after} s.\n");
    let (transfer, replace_after) = (Duration::from_millis(transfer_ms), Duration::from_secs(replace_after));
    let shape = Shape { nodes, zones, shards: cores, partitions, transfer, replace_after };
    let mut simulation = Simulation::new(shape, cpu_time);
    let models_mib = anonymous_mib("self")?;
    println!("scenario     done after   CPU time  of one core      memory  transfers  rows decoded");
    let report = |name: &'static str, cost: Result<Cost, String>| {
        let Cost { done_s, simulated_s, cpu, transfers, rows_decoded, .. } = cost.phase(name)?;
        let (cpu_s, mib) = (cpu.as_secs_f64(), (anonymous_mib("self")? - models_mib).max(0.0));
        let percent = 100.0 * cpu_s / simulated_s as f64;
        println!(
            "{name:<12}{done_s:>9} s{cpu_s:>9.1} s{percent:>11.0} %{mib:>8.0} MiB{transfers:>11}{rows_decoded:>14}"
        );
        Ok::<(), BenchError>(())
    };
    report("start", simulation.start())?;
    report("node lost", simulation.lose_node())?;
    report("nodes added", simulation.add_nodes(added))?;
    report("zone lost", simulation.lose_zone())?;
    println!(
        "\n`done after` is simulated time. CPU time and memory are measured, and exclude networking and storage."
    );
    println!(
        "Checked: every partition has three replicas in three zones, and the catalogue and the census agree."
    );
    Ok(())
}

fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
