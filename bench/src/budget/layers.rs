//! The measured layers, and the cost of an operation at each.

use crate::echo::{Echo, LOOKUP_RESPONSE_BYTES, RESPONSE_BYTES};
use crate::engine::{Blocks, Data, EngineChild, EngineSettings, Latencies, Outcome, Step};
use crate::error::{BenchError, InPhase};
use crate::program::processor_time;
use crate::run::Subject;
use crate::target::echo::EchoPairs;
use crate::target::{AccessArguments, Address, Protocol, measure};
use crate::{baseline, results};
use evenkeel_load::{Arrivals, Dataset, Interval, Kind, Pace, Plan, Stage, Target, Workload};
use evenkeel_local::LocalCluster;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

const PHASE: &str = "budget";
const TABLE: &str = "evenkeel-budget";
const ITEMS: u64 = 10_000;
const ITEM_BYTES: u32 = 1024;
/// A WAL frame with one item.
const FRAME_BYTES: usize = 4 << 10;
/// Memory of the engine: all items fit into either half of it.
const ENGINE_BYTES: u64 = 64 << 20;
const READ_FILE_BYTES: u64 = 64 << 20;
const GETS_MAX: u64 = 1 << 32;
/// How long one layer is measured before switching to the next.
const TURN_MAX: Duration = Duration::from_secs(1);
/// Warm-up per turn, capped at the measured duration.
const WARM_UP_MAX: Duration = Duration::from_millis(300);
const IN_FLIGHT_MAX: u32 = 1024;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The cost of an operation at one layer.
#[derive(Clone, Debug)]
pub struct Cost {
    pub name: String,
    /// Median service time.
    pub p50_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    /// Client CPU time per operation.
    pub client_us: Option<f64>,
    /// Server CPU time per operation, if known.
    pub servers_us: Option<f64>,
    /// Whether arrivals outpaced completions.
    pub is_overloaded: bool,
}

/// A client-facing target.
pub struct ClientLayer {
    pub name: String,
    pub address: Address,
    pub access: AccessArguments,
    /// PID files of its server processes.
    pub servers: Vec<PathBuf>,
}

impl ClientLayer {
    /// The native and HTTP targets of a local cluster.
    pub fn of_cluster(cluster: &LocalCluster, access: &AccessArguments) -> [ClientLayer; 2] {
        let access = AccessArguments { cluster: cluster.client_file(), ..access.clone() };
        let nodes: Vec<PathBuf> =
            (1..=cluster.node_count() as u32).map(|node| cluster.pid_file(node)).collect();
        let quic = Address { protocol: Protocol::Quic, authority: None };
        let http = Address { protocol: Protocol::Http, authority: Some(cluster.endpoint().to_string()) };
        let router = cluster.pid_file(1).with_file_name("router.pid");
        let all = [&nodes[..], &[router]].concat();
        let (client, api) = ("native client".to_owned(), "HTTP".to_owned());
        [
            ClientLayer { name: client, address: quic, access: access.clone(), servers: nodes },
            ClientLayer { name: api, address: http, access, servers: all },
        ]
    }
}

/// All layers, ready to measure.
pub struct Layers {
    directory: PathBuf,
    per_second: f64,
    lasts: Duration,
    blocks: Blocks,
    engine: EngineChild,
    echo: Echo,
    /// Models the route lookup that accompanies a get, when another core serves it.
    lookups: Echo,
    client_layers: Vec<ClientLayer>,
}

impl Layers {
    /// Starts the lower layers and preloads all layers.
    ///
    /// # Errors
    /// If a layer cannot be measured.
    pub fn prepare(
        directory: &Path,
        client_layers: Vec<ClientLayer>,
        per_second: f64,
        lasts: Duration,
    ) -> Result<Layers, BenchError> {
        let preload = plan(Workload::Fill, Vec::new()).preload();
        for ClientLayer { address, access, .. } in &client_layers {
            Subject::new(address.clone(), access.clone(), Arc::default()).put_all(&preload)?;
        }
        let settings = EngineSettings {
            memory_bytes: ENGINE_BYTES,
            data: Data { items: ITEMS, value_bytes: ITEM_BYTES as usize, shape: Default::default() },
            leaf_bytes: evenkeel_storage::Limits::default().leaf_bytes,
        };
        let mut engine = EngineChild::own(directory.join("engine"), settings)?;
        engine.perform(Step::Load)?;
        engine.per_second = Some(per_second);
        Ok(Layers {
            directory: directory.to_owned(),
            per_second,
            lasts,
            blocks: Blocks::create(&directory.join("blocks"), READ_FILE_BYTES)?,
            engine,
            echo: Echo::start(&directory.join("echo"), RESPONSE_BYTES)?,
            lookups: Echo::start(&directory.join("look-ups"), LOOKUP_RESPONSE_BYTES)?,
            client_layers,
        })
    }

    /// A durable append the size of one put.
    ///
    /// # Errors
    /// See [`BenchError`], as for all layers.
    pub fn append(&self) -> Result<Cost, BenchError> {
        let log = self.directory.join("log");
        let (appends, _) = baseline::measure(log, FRAME_BYTES, Some(self.per_second), self.lasts, None)?;
        let appends = appends.checked().phase(PHASE)?;
        Ok(Cost::below("disk: a durable append", appends.p50_us, appends.p99_us, appends.p999_us))
    }

    /// A read of one block.
    pub fn read(&self) -> Result<Cost, BenchError> {
        let reads = self.blocks.read(Some(self.per_second), 1, GETS_MAX, self.lasts)?;
        Ok(Cost::of_latencies("disk: a read, if it is not in memory", &reads))
    }

    /// The engine of one shard.
    pub fn engine(&mut self, kind: Kind) -> Result<Cost, BenchError> {
        let seconds = self.lasts.as_secs_f64();
        let step = match kind {
            Kind::Put => Step::Put { writers: 1, seconds },
            _ => Step::Get { readers: 1, seconds, gets_max: GETS_MAX, among: ITEMS, warm: ITEMS },
        };
        let Outcome { puts, gets, first_fault, .. } = self.engine.perform(step)?;
        match (first_fault, puts.or(gets)) {
            (None, Some(latencies)) => Ok(Cost::of_latencies("log: the engine of one shard", &latencies)),
            (fault, _) => {
                let reason = fault.unwrap_or_else(|| "no engine operation completed".to_owned());
                Err(BenchError::Phase { phase: PHASE, reason })
            }
        }
    }

    /// Measures the echoes and client-facing targets, interleaved so that machine noise affects all alike.
    pub fn remote(&self, kind: Kind) -> Result<(Vec<Cost>, Vec<Cost>), BenchError> {
        let echo = self.echo.target();
        // As for a get of the native client whose core serves no metadata.
        let pairs = EchoPairs { gets: self.echo.target(), lookups: self.lookups.target() };
        let mut all = vec![RemoteLayer::new("core: an echo over QUIC", &[], echoes(&echo))];
        if kind == Kind::Get {
            all.push(RemoteLayer::new("core: a double echo, get and look-up", &[], echoes(&pairs)));
        }
        let cores = all.len();
        for client_layer in &self.client_layers {
            all.push(RemoteLayer::new(
                &client_layer.name,
                &client_layer.servers,
                Box::new(|plan, watch| run_plan(client_layer, plan, watch)),
            ));
        }
        let turns = self.lasts.div_duration_f64(TURN_MAX).ceil().max(1.0);
        let plan = self.turn(kind, self.lasts.div_f64(turns));
        for _ in 0..turns as u64 {
            all.iter_mut().try_for_each(|remote| remote.take_turn(&plan))?;
        }
        let mut costs: Vec<Cost> = all.iter().map(|remote| remote.cost(kind)).collect::<Result<_, _>>()?;
        let client_layers = costs.split_off(cores);
        Ok((costs, client_layers))
    }

    /// The load of one turn.
    fn turn(&self, kind: Kind, lasts: Duration) -> Plan {
        let pace = Pace::fixed(self.per_second);
        let stage = |lasts, is_measured| Stage { lasts, pace, is_measured };
        let workload = Workload::uniform(&[kind]);
        plan(workload, vec![stage(lasts.min(WARM_UP_MAX), false), stage(lasts, true)])
    }
}

/// Executes a plan and reports its intervals.
type Load<'a> = Box<dyn Fn(&Plan, &mut dyn FnMut(Interval)) -> Result<(), BenchError> + 'a>;

fn echoes(target: &impl Target) -> Load<'_> {
    Box::new(|plan, watch| evenkeel_load::run(target, plan, &AtomicBool::new(false), watch).phase(PHASE))
}

/// A network layer and its accumulated results.
struct RemoteLayer<'a> {
    name: &'a str,
    servers: &'a [PathBuf],
    load: Load<'a>,
    measured: Interval,
    /// All operations including warm-ups, and the server CPU time they used.
    ended: u64,
    servers_time: Option<Duration>,
}

impl<'a> RemoteLayer<'a> {
    fn new(name: &'a str, servers: &'a [PathBuf], load: Load<'a>) -> RemoteLayer<'a> {
        let measured = Interval::new(1, Duration::ZERO);
        RemoteLayer { name, servers, load, measured, ended: 0, servers_time: Some(Duration::ZERO) }
    }

    fn take_turn(&mut self, plan: &Plan) -> Result<(), BenchError> {
        let before = processor_time(self.servers);
        (self.load)(plan, &mut |interval| {
            self.ended += interval.ended() + interval.inherited.operations;
            if interval.stage > 0 {
                self.measured.add(&interval);
            }
        })?;
        let taken = before.zip(processor_time(self.servers)).map(|(before, now)| now.saturating_sub(before));
        self.servers_time = self.servers_time.zip(taken).map(|(sum, taken)| sum + taken);
        Ok(())
    }

    fn cost(&self, kind: Kind) -> Result<Cost, BenchError> {
        check(&self.measured)?;
        let step = results::Step::new(None, &self.measured);
        let service = step.operations.get(&kind).map(|figures| figures.service).unwrap_or_default();
        Ok(Cost {
            client_us: Some(step.processor_us),
            servers_us: self.servers_time.map(|time| time.as_secs_f64() * 1e6 / self.ended as f64),
            is_overloaded: step.is_overloaded,
            ..Cost::below(self.name, service.p50_us, service.p99_us, service.p999_us)
        })
    }
}

impl Cost {
    /// A layer whose CPU time is not measured.
    fn below(name: &str, p50_us: f64, p99_us: f64, p999_us: f64) -> Cost {
        let (client_us, servers_us, is_overloaded) = (None, None, false);
        Cost { name: name.to_owned(), p50_us, p99_us, p999_us, client_us, servers_us, is_overloaded }
    }

    fn of_latencies(name: &str, latencies: &Latencies) -> Cost {
        Cost::below(name, latencies.p50_us, latencies.p99_us, latencies.p999_us)
    }
}

fn plan(workload: Workload, stages: Vec<Stage>) -> Plan {
    let dataset = Dataset::new(TABLE, ITEMS, ITEM_BYTES);
    let (arrivals, in_flight_max, threads, seed) = (Arrivals::Even, IN_FLIGHT_MAX, 1, 1);
    Plan {
        dataset,
        workload,
        stages,
        arrivals,
        in_flight_max,
        threads,
        timeout: TIMEOUT,
        seed,
        start_at: None,
    }
}

fn run_plan(
    client_layer: &ClientLayer,
    plan: &Plan,
    watch: &mut dyn FnMut(Interval),
) -> Result<(), BenchError> {
    measure(
        &client_layer.address,
        &client_layer.access,
        plan,
        &AtomicBool::new(false),
        &Default::default(),
        watch,
    )
}

/// Failed operations would invalidate the breakdown.
fn check(measured: &Interval) -> Result<(), BenchError> {
    let reason = match measured.faults.iter().next() {
        Some((code, faults)) => format!("{} times {code}: {}", faults.count, faults.first),
        None if measured.ended() == 0 => "no operation completed".to_owned(),
        None => return Ok(()),
    };
    Err(BenchError::of_target(PHASE)(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::{Fault, FaultKind};

    #[test]
    fn failures_invalidate_the_budget() {
        let mut interval = Interval::new(1, Duration::ZERO);
        assert!(check(&interval).unwrap_err().to_string().contains("no operation completed"));
        let us = Duration::from_micros(1);
        interval.end(Kind::Get, us, us, Ok(()));
        check(&interval).unwrap();
        let fault =
            Fault { kind: FaultKind::Refused, code: "full".to_owned(), message: "no room".to_owned() };
        interval.end(Kind::Get, us, us, Err(fault));
        assert!(check(&interval).unwrap_err().to_string().contains("1 times full: no room"));
    }
}
