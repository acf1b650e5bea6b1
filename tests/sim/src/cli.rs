//! The command line of `evenkeel-sim`.

use crate::Plan;
use crate::focus::Focus;
use crate::minimise::minimise;
use crate::mutation::{Row, TABLE};
use crate::regions::full_disks::{self, Case};
use crate::regions::{self, RULES, Rule};
use crate::replicas::Replicas;
use crate::scenario::Scenario;
use clap::Parser;
use std::num::NonZero;
use std::ops::Range;
use std::process::ExitCode;
use std::thread::available_parallelism;
use std::time::Instant;

/// Runs a whole cluster in one thread, from one seed.
#[derive(Parser)]
#[command(name = "evenkeel-sim", version, max_term_width = 100)]
pub struct Arguments {
    #[command(flatten)]
    which: Selection,
    /// Print each step; a failing seed is first shrunk to the smallest run with the same failure
    #[arg(long, requires = "seed", conflicts_with_all = ["seeds", "mutants"])]
    trace: bool,
    /// Print the full run with node logs, without shrinking it
    #[arg(long = "full", requires = "trace")]
    whole: bool,
    /// Inject a known bug, by its number in `--mutants`
    #[arg(long = "mutant")]
    #[arg(value_name = "N", value_parser = parse_mutant, conflicts_with = "mutants")]
    mutant: Option<&'static Row>,
    /// Enable indexes, streams, TTL and transactions, and concentrate on one area
    #[arg(long, conflicts_with = "mutants")]
    focus: Option<Focus>,
    /// Run a small cluster with only the faults of one scenario
    #[arg(long, conflicts_with = "mutants")]
    scenario: Option<Scenario>,
    /// Use the mutant's kind of run without its bug, which must pass
    #[arg(long, requires = "mutant")]
    baseline: bool,
    /// End every run by destroying the cluster and restoring its backups
    #[arg(long, conflicts_with_all = ["mutants", "focus"])]
    disaster: bool,
    /// Run two or three small clusters that replicate a global table
    #[arg(long, conflicts_with_all = ["mutant", "focus", "scenario", "disaster"])]
    regions: bool,
    /// A bug from `--regions --mutants`: `--seed` runs its schedule with and without it, `--seeds` injects it
    #[arg(long, value_name = "NAME", value_parser = parse_rule, requires = "regions", conflicts_with = "mutants")]
    rule: Option<&'static Rule>,
    /// Fill small disks, and then follow the advice in the errors
    #[arg(long, value_name = "CASE", conflicts_with_all = ["mutant", "mutants", "focus", "scenario", "disaster", "regions"])]
    full_disks: Option<Case>,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
struct Selection {
    /// Run one seed
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// Run the seeds from A, up to but not including B
    #[arg(long, value_name = "A..B", value_parser = parse_seeds)]
    seeds: Option<Range<u64>>,
    /// List the mutants (known bugs that can be injected)
    #[arg(long = "mutants")]
    mutants: bool,
}

pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let is_good = match arguments.full_disks {
        Some(case) => run_full_disks(case, arguments),
        None if arguments.regions => run_regions(arguments),
        None => run_cluster(arguments),
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

impl Selection {
    /// `None` if the mutants are to be listed.
    fn range(&self) -> Option<Range<u64>> {
        self.seeds.clone().or(self.seed.map(|seed| seed..seed.saturating_add(1)))
    }
}

fn run_full_disks(case: Case, Arguments { which, trace, whole, .. }: Arguments) -> bool {
    if whole {
        print_node_logs();
    }
    let seeds = which.range().expect("the option excludes --mutants");
    let start = Instant::now();
    let sweep = full_disks::sweep(case, seeds, available_parallelism().map_or(1, NonZero::get), &[], trace);
    print!("{}", sweep.summary(start.elapsed(), false));
    sweep.is_good()
}

fn run_regions(Arguments { which, trace, whole, rule, .. }: Arguments) -> bool {
    if whole {
        print_node_logs();
    }
    let Some(seeds) = which.range() else {
        RULES
            .iter()
            .for_each(|rule| println!("{:>8}  {} -> {}", rule.name, rule.mutant[0].0, rule.violation));
        return true;
    };
    if let Some(rule) = rule.filter(|_| which.seed.is_some()) {
        let result = rule.check(seeds.start, trace);
        return result.map(|found| println!("caught: {found}")).map_err(|error| println!("{error}")).is_ok();
    }
    let (start, is_range) = (Instant::now(), which.seeds.is_some());
    let mutants = rule.map_or(&[][..], |rule| &rule.mutant);
    let sweep = regions::sweep(seeds, available_parallelism().map_or(1, NonZero::get), mutants, trace);
    print!("{}", sweep.summary(start.elapsed(), is_range));
    if is_range { sweep.is_good() } else { sweep.failure.is_none() }
}

fn run_cluster(
    Arguments { which, trace, whole, mutant, focus, disaster, scenario, baseline, .. }: Arguments,
) -> bool {
    let mut plan = mutant.map_or_else(Plan::default, |row| row.plan(0));
    plan.disaster |= disaster;
    plan.scenario = scenario.or(plan.scenario);
    if baseline {
        plan.mutants = &[];
    }
    if focus.is_some() {
        (plan.has_features, plan.focus) = (true, focus);
    }
    match which {
        Selection { seed: Some(seed), .. } if whole => run_full(&Plan { seed, ..plan }),
        Selection { seed: Some(seed), .. } if trace => run_traced(&Plan { seed, ..plan }),
        Selection { seed: Some(seed), .. } => {
            let start = Instant::now();
            let sweep = Replicas::sweep(seed..seed.saturating_add(1), 1, &plan);
            print!("{}", sweep.summary(start.elapsed(), false));
            sweep.failure.is_none()
        }
        Selection { seeds: Some(seeds), .. } => {
            let threads = available_parallelism().map_or(1, NonZero::get);
            let start = Instant::now();
            let sweep = Replicas::sweep(seeds, threads, &plan);
            print!("{}", sweep.summary(start.elapsed(), true));
            sweep.is_good()
        }
        Selection { .. } => {
            for (number, row) in TABLE.iter().enumerate() {
                let trap = if row.trap > 0 { format!("trap {:>2}", row.trap) } else { String::new() };
                println!("{number:>3}  {trap:7}  {} -> {}", row.mutant[0].0, row.violation);
            }
            true
        }
    }
}

/// Prints a seed step by step, with the log of the nodes.
fn run_full(plan: &Plan) -> bool {
    print_node_logs();
    let ended = Replicas::run(&Plan { tracing: true, ..plan.clone() });
    ended.inspect_err(|failure| println!("{failure}")).is_ok()
}

/// Prints a seed step by step; if it fails, the smallest run that does so too.
fn run_traced(plan: &Plan) -> bool {
    let Some((least, _)) = minimise::<Replicas>(plan) else {
        let again = Replicas::run(&Plan { tracing: true, ..plan.clone() });
        return again.is_ok();
    };
    let again = Replicas::run(&Plan { tracing: true, ..least.clone() });
    println!(
        "smallest run found: faults to {:?} but for {:?}, calm network {}, clients at most {:?}, \
         splits at most {:?}",
        least.faults_max, least.skipped, least.calm_network, least.clients_max, least.splits_max
    );
    match again {
        Ok(_) => println!("seed={}: it did not fail again", plan.seed),
        Err(failure) => println!("{failure}"),
    }
    false
}

fn print_node_logs() {
    tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_ansi(false).without_time().init();
}

fn parse_rule(name: &str) -> Result<&'static Rule, &'static str> {
    RULES.iter().find(|rule| rule.name == name).ok_or("no such rule; `--regions --mutants` lists them")
}

fn parse_mutant(text: &str) -> Result<&'static Row, String> {
    let number: usize = text.parse().map_err(|error| format!("{error}"))?;
    TABLE.get(number).ok_or(format!("there are {} mutants, numbered from 0", TABLE.len()))
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let (start, end) = text.split_once("..").ok_or("expected A..B")?;
    let number = |text: &str| text.parse::<u64>().map_err(|error| format!("{text}: {error}"));
    let seeds = number(start)?..number(end)?;
    if seeds.is_empty() {
        return Err("the range is empty".to_owned());
    }
    Ok(seeds)
}
