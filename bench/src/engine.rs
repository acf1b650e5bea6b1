//! `evenkeel bench engine`: compares one shard's storage engine with other engines and the raw disk.
//!
//! ```text
//! load ── overwrites ── (killed) ── restart ── for each round: puts, gets, queries, scan ── merges
//! ```
//!
//! All engines run a step before the next step begins, so that machine drift affects all alike. Each step has its own
//! process ([`steps`]). Where permitted, a cgroup limits each peer engine's page cache.

mod baselines;
mod children;
mod evenkeel_engine;
mod figures;

use crate::arguments::{EngineArguments, StepArguments};
use crate::error::{BenchError, InPhase};
use crate::harness::{check_seconds, check_span, write_report};
use crate::plot::{self, Scale, Series, Timeline};
use baselines::Baselines;
pub(crate) use baselines::Blocks;
use children::{Child, Settings};
pub(crate) use children::{Child as EngineChild, Settings as EngineSettings};
use evenkeel_load::steps;
use figures::Report;
use std::path::Path;
pub(crate) use steps::{Data, Latencies, Outcome, Step};

pub(crate) const OWN: &str = "evenkeel";
pub(crate) const ENGINES: [&str; 5] = [OWN, "rocksdb", "lmdb", "redb", "fjall"];
const MANY: u64 = 32;
/// One cold get for this many items, so that hardly any page is read twice.
const ITEMS_PER_COLD_GET: u64 = 32;
/// Before the cold gets, one get for this many items loads the inner pages into memory.
const ITEMS_PER_WARMING_GET: u64 = 256;
/// Warm gets use one item for this many bytes of memory, so that all their pages fit into half of any cache.
const MEMORY_PER_WARM_ITEM: u64 = 64 << 10;
const WARM_GETS_MAX: u64 = 1 << 32;

const QUICK_MEMORY_MIB: u64 = 16;
const QUICK_SECONDS: f64 = 0.5;
const QUICK_OVERWRITE_SECONDS: f64 = 3.0;

/// All results of one engine.
#[derive(Debug, Default, serde::Serialize)]
struct EngineResults {
    load: Outcome,
    rounds: Vec<Round>,
    merge: Outcome,
    overwrite: Outcome,
    restart: Outcome,
}

/// The short steps of one round.
#[derive(Debug, Default, serde::Serialize)]
struct Round {
    put: Outcome,
    puts: Outcome,
    cold_get: Outcome,
    cold_gets: Outcome,
    warm_get: Outcome,
    query: Outcome,
    scan: Outcome,
}

/// Performs one step in this process and prints the outcome.
pub(crate) fn step(arguments: &StepArguments) -> Result<(), BenchError> {
    let request: steps::Request = serde_json::from_str(&arguments.request).phase("step")?;
    steps::enter_group(&request).phase("control group")?;
    let outcome = evenkeel_engine::perform(request)?;
    println!("{}", serde_json::to_string(&outcome).phase("step")?);
    Ok(())
}

pub(crate) fn run(arguments: &EngineArguments) -> Result<(), BenchError> {
    let plan = Plan::new(arguments)?;
    let directory = arguments.data.create()?;
    let (mut children, missing) =
        children::start(&plan.engines, &arguments.peers, directory.path(), plan.settings)?;
    let mut disk = Baselines::new(directory.path().join("floors"), plan.settings)?;
    let measured = measure(&plan, &mut children, &mut disk)?;
    let report = Report::new(&plan, &children, &disk, &measured);
    print!("{report}");
    write_report(arguments.json.as_deref(), &report)?;
    if let Some(file) = &arguments.plot {
        draw(file, &report, &children, &measured)?;
    }
    let faults = report.faults(arguments.check);
    BenchError::check(faults)?;
    if !missing.is_empty() {
        return Err(BenchError::PeersMissing { engines: missing, file: arguments.peers.clone() });
    }
    Ok(())
}

struct Plan {
    engines: Vec<String>,
    settings: Settings,
    seconds: f64,
    rounds: u32,
    overwrite_seconds: f64,
    overwrites_min: u64,
}

impl Plan {
    fn new(arguments: &EngineArguments) -> Result<Plan, BenchError> {
        let quick = arguments.quick;
        let engines = match &arguments.engines {
            Some(engines) => engines.clone(),
            None if quick => vec![OWN.to_owned()],
            None => ENGINES.map(str::to_owned).to_vec(),
        };
        if let Some(other) = engines.iter().find(|engine| !ENGINES.contains(&engine.as_str())) {
            let reason = format!("unknown engine {other}; available: {}", ENGINES.join(", "));
            return Err(BenchError::Argument { flag: "--engines", reason });
        }
        let (memory_mib, seconds, rounds, overwrite_seconds) = if quick {
            (QUICK_MEMORY_MIB, QUICK_SECONDS, 1, QUICK_OVERWRITE_SECONDS)
        } else {
            (arguments.memory_mib, arguments.seconds, arguments.rounds, arguments.overwrite_seconds)
        };
        check_span(seconds, rounds)?;
        check_seconds("--overwrite-seconds", overwrite_seconds)?;
        let value_bytes = arguments.shape.item_bytes().unwrap_or(arguments.value_bytes);
        let mut settings =
            Settings::new(memory_mib << 20, arguments.ratio, value_bytes, arguments.leaf_bytes)?;
        settings.data.shape = arguments.shape;
        let overwrites_min =
            if quick { 0 } else { settings.data.items * u64::from(arguments.overwrite_percent) / 100 };
        Ok(Plan { engines, settings, seconds, rounds, overwrite_seconds, overwrites_min })
    }

    fn items(&self) -> u64 {
        self.settings.data.items
    }

    fn put(&self, writers: u64) -> Step {
        Step::Put { writers, seconds: self.seconds }
    }

    fn cold_get(&self, readers: u64) -> Step {
        let (gets_max, warm) = (self.items() / ITEMS_PER_COLD_GET, self.items() / ITEMS_PER_WARMING_GET);
        Step::Get { readers, seconds: self.seconds, gets_max, among: self.items(), warm }
    }

    fn warm_get(&self) -> Step {
        let among = (self.settings.memory_bytes / MEMORY_PER_WARM_ITEM).min(self.items());
        Step::Get { readers: 1, seconds: self.seconds, gets_max: WARM_GETS_MAX, among, warm: among }
    }
}

fn measure(
    plan: &Plan,
    children: &mut [Child],
    disk: &mut Baselines,
) -> Result<Vec<EngineResults>, BenchError> {
    let mut measured: Vec<EngineResults> = children.iter().map(|_| EngineResults::default()).collect();
    let mut all =
        |name: &str, step: &dyn Fn(&EngineResults) -> Step, note: &dyn Fn(&mut EngineResults, Outcome)| {
            eprintln!("{name}");
            for (child, measured) in children.iter_mut().zip(&mut measured) {
                let outcome = child.perform(step(measured))?;
                note(measured, outcome);
            }
            Ok::<(), BenchError>(())
        };
    all("load", &|_| Step::Load, &|measured, outcome| measured.load = outcome)?;
    // These come first, so that reads find each engine in its steady state.
    let overwrite =
        Step::Overwrite { writers: MANY, seconds: plan.overwrite_seconds, puts: plan.overwrites_min };
    all("overwrite", &|_| overwrite.clone(), &|measured, outcome| measured.overwrite = outcome)?;
    let restart = |measured: &EngineResults| Step::Restart { expected: measured.overwrite.witnesses.clone() };
    all("restart", &restart, &|measured, outcome| measured.restart = outcome)?;
    for _ in 0..plan.rounds {
        eprintln!("floors");
        disk.measure(plan.seconds, plan.items() / ITEMS_PER_COLD_GET)?;
        all("put", &|_| plan.put(1), &|measured, put| {
            measured.rounds.push(Round { put, ..Round::default() })
        })?;
        let mut next = |name: &str, step: Step, note: &dyn Fn(&mut Round, Outcome)| {
            all(name, &|_| step.clone(), &|measured, outcome| {
                note(measured.rounds.last_mut().expect("the round has begun"), outcome);
            })
        };
        next("puts", plan.put(MANY), &|round, outcome| round.puts = outcome)?;
        next("cold get", plan.cold_get(1), &|round, outcome| round.cold_get = outcome)?;
        next("cold gets", plan.cold_get(MANY), &|round, outcome| round.cold_gets = outcome)?;
        next("warm get", plan.warm_get(), &|round, outcome| round.warm_get = outcome)?;
        next("query", Step::Query { seconds: plan.seconds }, &|round, outcome| round.query = outcome)?;
        next("scan", Step::Scan, &|round, outcome| round.scan = outcome)?;
    }
    all("merge", &|_| Step::Merge { seconds: plan.seconds }, &|measured, outcome| measured.merge = outcome)?;
    Ok(measured)
}

/// Draws all figures, and the number of overwrites in each second.
fn draw(
    file: &Path,
    report: &Report,
    children: &[Child],
    measured: &[EngineResults],
) -> Result<(), BenchError> {
    let series: Vec<Series> = children
        .iter()
        .zip(measured)
        .map(|(child, measured)| {
            // The last second is partial.
            let seconds = measured.overwrite.timeline.split_last().map_or(&[][..], |(_, whole)| whole);
            let points = seconds.iter().enumerate().map(|(second, puts)| (second as f64, *puts as f64));
            Series { name: child.engine.clone(), points: points.collect() }
        })
        .collect();
    let title = "uniform overwrites, 32 writers, each durable";
    let timeline =
        Timeline { title, unit: "puts per second", scale: Scale::Linear, series: &series, marks: &[] };
    Ok(plot::bars(file, &report.title(), &report.bars(), Some(&timeline))?)
}

#[cfg(test)]
mod tests;
