//! `evenkeel bench run`: measures a running system under load.
//!
//! [`plan`] defines the load, `target` drives the system, and `output` reports the results.

pub(crate) mod ab;
pub(crate) mod knee;
pub mod plan;
pub(crate) mod ycsb;

use crate::error::BenchError;
use crate::output::{Output, OutputArguments};
use crate::results::report::printable;
use crate::results::{Results, Setup};
use crate::target::{
    AccessArguments, Address, Slowest, TargetArguments, about, add_retained, check_table, measure,
    stop_on_signal,
};
use clap::Args;
use evenkeel_load::{FaultKind, Faults, Interval, Plan, Workload};
use evenkeel_model::Timestamp;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::text::date;
use plan::LoadArguments;
use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Advice for a preload that exhausts its retries.
const ADVICE: &str = "if the target is busy, retry later; if it is full, use fewer or smaller items";

/// Arguments of `evenkeel bench run`.
#[derive(Args, Clone, Debug)]
pub struct RunArguments {
    #[command(flatten)]
    target: TargetArguments,
    #[command(flatten)]
    load: LoadArguments,
    /// Start at this UTC time, like 2026-08-01T12:00:00Z, so that several machines start together. `bench merge` combines
    /// their results.
    #[arg(long, value_name = "TIME", value_parser = date::parse)]
    start_at: Option<Timestamp>,
    #[command(flatten)]
    output: OutputArguments,
}

/// Measures, prints the report, and writes the files. `program` is the version of this one.
///
/// # Errors
/// See [`BenchError`]; [`BenchError::Check`] if no operation succeeded.
pub fn run(arguments: &RunArguments, program: &str) -> Result<(), BenchError> {
    let plan = Plan { start_at: arguments.start_at()?, ..arguments.load.plan(1)? };
    arguments.execute(
        &plan,
        program,
        |_| {},
        |subject, output| subject.measure(&plan, |interval| output.take(interval)),
    )
}

impl RunArguments {
    /// The start time, if one is given. Fails if it has passed, because the preload could take long to find that out.
    fn start_at(&self) -> Result<Option<SystemTime>, BenchError> {
        let start_at = self.start_at.map(|Timestamp(ns)| UNIX_EPOCH + Duration::from_nanos(ns));
        if start_at.is_some_and(|start_at| start_at < SystemTime::now()) {
            let now = date::rfc3339(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
            return Err(BenchError::Argument {
                flag: "--start-at",
                reason: format!("has passed; it is now {now}"),
            });
        }
        Ok(start_at)
    }

    /// Preloads the plan's items, lets `measure` run the load, and reports. `describe` may amend the plan's setup.
    fn execute(
        &self,
        plan: &Plan,
        program: &str,
        describe: impl FnOnce(&mut Setup),
        measure: impl FnOnce(&Subject, &mut Output) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let RunArguments { target, load, start_at, output } = self;
        // Report unwritable files before the slow preload.
        output.check()?;
        let subject = Subject::new(target.target.clone(), target.access.clone(), stop_on_signal()?);
        let may_begin = subject.fill(load, plan)?;
        let mut setup = subject.setup(load, plan, program);
        if let Some(start_at) = start_at.map(date::exact) {
            eprintln!("{}: starting at {start_at}", setup.target);
            setup.settings.insert("start-at".to_owned(), start_at);
        }
        describe(&mut setup);
        let mut output = Output::begin(output, setup)?;
        // The requests of the preload do not count.
        subject.slowest.take_report();
        let began = SystemTime::now();
        if may_begin && let Err(error) = measure(&subject, &mut output) {
            // Report partial results: a full disk must not lose a run of days.
            return if output.has_started() { output.end(true).and(Err(error)) } else { Err(error) };
        }
        let is_interrupted = subject.is_stopped();
        let results = output.end(is_interrupted)?;
        add_retained(&subject.address, &subject.access, began, &subject.slowest);
        // The report is complete without these lines, so a closed pipe is no failure.
        let _ = write!(std::io::stdout(), "{}", subject.slowest.take_report());
        if is_interrupted || has_success(&results) { Ok(()) } else { Err(no_success(&results)) }
    }
}

/// Whether any measured operation succeeded.
pub fn has_success(results: &Results) -> bool {
    let mut operations = results.steps.iter().flat_map(|step| step.operations.values());
    operations.any(|figures| figures.successes > 0)
}

/// The error of a run without a success.
pub fn no_success(results: &Results) -> BenchError {
    let why = match results.steps.iter().flat_map(|step| &step.faults).next() {
        Some(first) => format!("no operation succeeded, first: {}", describe(first)),
        None if results.steps.iter().any(|step| step.inherited.is_backlog()) => {
            "no operation started, because those of the warm-up were still in flight".to_owned()
        }
        None => "no operation was scheduled; give a higher --rate or a longer --duration".to_owned(),
    };
    BenchError::Check { faults: vec![format!("{}: {why}", results.target)] }
}

fn describe((code, faults): (&String, &Faults)) -> String {
    printable(&format!("{code}: {}", faults.first))
}

/// The preload error, with advice if it is retryable.
fn preload_error(first: (&String, &Faults)) -> String {
    let reason = format!("cannot load the items: {}", describe(first));
    if first.1.kind == FaultKind::Final { reason } else { format!("{reason}; {ADVICE}") }
}

/// The system under test, for any benchmark.
pub struct Subject {
    pub address: Address,
    pub access: AccessArguments,
    /// Set on interrupt.
    stop: Arc<AtomicBool>,
    slowest: Arc<Slowest>,
    /// Whether the table was found to be a benchmark's. Checking before each round could change what is cached.
    is_table_checked: AtomicBool,
}

impl Subject {
    /// A target, and how to get access to it.
    pub fn new(address: Address, access: AccessArguments, stop: Arc<AtomicBool>) -> Subject {
        Subject { address, access, stop, slowest: Arc::default(), is_table_checked: AtomicBool::new(false) }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Describes the setup of a run.
    pub fn setup(&self, load: &LoadArguments, plan: &Plan, program: &str) -> Setup {
        let AccessArguments { connections, zone, .. } = &self.access;
        let connections = connections.iter().map(|number| ("connections", number.to_string()));
        let zone = zone.iter().map(|zone| ("zone", zone.clone()));
        let access: BTreeMap<String, String> =
            connections.chain(zone).map(|(flag, value)| (flag.to_owned(), value)).collect_by_insert();
        Setup {
            target: self.address.to_string(),
            about: about(&self.address, &self.access),
            settings: load.settings(plan).into_iter().chain(access).collect(),
            stages: plan.stages.clone(),
            workloads: Vec::new(),
            program: program.to_owned(),
        }
    }

    /// Preloads the items unless they already exist. Returns false if interrupted.
    ///
    /// # Errors
    /// If an item cannot be put.
    pub fn fill(&self, load: &LoadArguments, plan: &Plan) -> Result<bool, BenchError> {
        load.preload(plan).map_or(Ok(!self.is_stopped()), |preload| self.put_all(&preload))
    }

    /// Executes a preload plan. Returns false if interrupted.
    ///
    /// # Errors
    /// If an item cannot be put.
    pub fn put_all(&self, preload: &Plan) -> Result<bool, BenchError> {
        let (items, began) = (preload.dataset.items, Instant::now());
        eprintln!("{}: loading {items} items into {}", self.address, preload.dataset.table);
        let (mut there, mut next) = (0, PROGRESS_INTERVAL);
        self.measure(preload, |interval| match interval.faults.iter().next() {
            // An interrupt fails the operations in flight.
            Some(first) if !self.is_stopped() => {
                Err(BenchError::Phase { phase: "items", reason: preload_error(first) })
            }
            _ => {
                there += interval.latencies.values().map(|all| all.service_ns.len()).sum::<u64>();
                if interval.until >= next && there < items {
                    eprintln!("{}: {there} items loaded", self.address);
                    next = interval.until + PROGRESS_INTERVAL;
                }
                Ok(())
            }
        })?;
        if self.is_stopped() {
            eprintln!("{}: ended early, with {there} of {items} items", self.address);
            return Ok(false);
        }
        eprintln!("{}: items loaded in {:.1} s", self.address, began.elapsed().as_secs_f64());
        Ok(true)
    }

    /// Executes a plan. `take` acts as `watch` in [`evenkeel_load::run()`]; its first error stops the load.
    ///
    /// # Errors
    /// If `take` fails or the target cannot be measured.
    pub fn measure(
        &self,
        plan: &Plan,
        mut take: impl FnMut(Interval) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let is_first_write = plan.workload.writes() && !self.is_table_checked.swap(true, Ordering::Relaxed);
        // A preload checks the table when it prepares the target.
        if is_first_write && plan.workload != Workload::Fill {
            check_table(&self.address, &self.access, &plan.dataset.table)?;
        }
        let mut taken = Ok(());
        measure(&self.address, &self.access, plan, &self.stop, &self.slowest, |interval| {
            if taken.is_ok() {
                taken = take(interval);
            }
            if taken.is_err() {
                self.stop.store(true, Ordering::Relaxed);
            }
        })?;
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::Summary;

    #[test]
    fn a_run_without_arrivals_is_not_a_failure() {
        let nothing = Summary::new(Setup::default()).end(false);
        let shown = no_success(&nothing).to_string();
        assert!(shown.contains("no operation was scheduled; give a higher --rate"), "{shown}");
    }

    #[test]
    fn permanent_errors_get_no_retry_advice() {
        let shown =
            |kind| preload_error((&"code".to_owned(), &Faults { kind, count: 1, first: "why".to_owned() }));
        assert_eq!(shown(FaultKind::Final), "cannot load the items: code: why");
        assert_eq!(shown(FaultKind::Refused), format!("cannot load the items: code: why; {ADVICE}"));
    }
}
