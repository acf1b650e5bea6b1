//! Accumulates a load's per-second results, without printing.
//!
//! Memory is bounded: one total per stage, plus the time buckets.

use super::environment::Watch;
use super::report::{pace, short};
use super::{Environment, Results, Step, VERSION};
use evenkeel_load::results::TimeSlices;
use evenkeel_load::{Interval, Pace, Stage};
use evenkeel_model::cold::SortedMap;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// What is known of a load before it begins.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// The target, as the user named it.
    pub target: String,
    /// The target's self-description, one fact per line.
    pub about: Vec<String>,
    /// Every flag that determines the load, with its value.
    pub settings: BTreeMap<String, String>,
    /// The plan's stages, which intervals refer to by index.
    pub stages: Vec<Stage>,
    /// The workload of each stage; empty if the settings name the only one.
    pub workloads: Vec<String>,
    /// The version of this program, with its commit.
    pub program: String,
}

impl Setup {
    pub(crate) fn is_measured(&self, place: usize) -> bool {
        self.stages.get(place).is_some_and(|stage| stage.is_measured)
    }

    /// Indexes of the measured stages, in order.
    fn measured(&self) -> Vec<usize> {
        (0..self.stages.len()).filter(|place| self.is_measured(*place)).collect()
    }

    pub(crate) fn title(&self, place: usize) -> String {
        let Some(stage) = self.stages.get(place) else { return String::new() };
        let workload = self.workloads.get(place).map_or(String::new(), |workload| format!("{workload}, "));
        let what =
            format!("{workload}{} for {} s", pace(offered(stage.pace)), short(stage.lasts.as_secs_f64()));
        let measured = self.measured();
        match measured.iter().position(|measured| *measured == place) {
            None => format!("warm-up: {what}"),
            Some(_) if measured.len() == 1 => what,
            Some(number) => format!("step {} of {}: {what}", number + 1, measured.len()),
        }
    }
}

/// The results of a running load.
#[derive(Debug)]
pub struct Summary {
    setup: Setup,
    /// The load's start time, set by the first interval.
    began: Option<SystemTime>,
    /// Totals by stage.
    totals: SortedMap<usize, StageTotals>,
    turns: TimeSlices,
    environment: Environment,
    watch: Watch,
}

/// A stage's running total.
#[derive(Debug)]
struct StageTotals {
    seen: Interval,
    /// Machine-wide CPU time during the stage, if available.
    taken: Option<Duration>,
}

impl Summary {
    pub fn new(setup: Setup) -> Summary {
        Summary {
            environment: Environment::here(setup.program.clone()),
            setup,
            began: None,
            totals: SortedMap::new(),
            turns: TimeSlices::default(),
            watch: Watch::new(),
        }
    }

    /// Records an interval. Call it as soon as the interval ends, because it samples the clock and background load.
    pub fn take(&mut self, interval: &Interval) {
        let now = SystemTime::now();
        self.began.get_or_insert_with(|| now.checked_sub(interval.until).unwrap_or(UNIX_EPOCH));
        let taken = self.watch.taken(interval.until.saturating_sub(interval.from));
        let total = self.totals.entry(interval.stage).or_insert_with(|| StageTotals {
            seen: Interval::new(interval.stage, interval.from),
            taken: Some(Duration::ZERO),
        });
        total.seen.add(interval);
        total.taken = total.taken.zip(taken).map(|(sum, more)| sum + more);
        for (stage, late) in interval.late_by_stage() {
            if let Some(StageTotals { seen, .. }) = self.totals.get_mut(&stage) {
                // As at the end of a load, only an overloaded target's drain counts towards its rate.
                let until = if seen.is_overloaded { interval.from + late.until } else { seen.until };
                seen.add(&Interval { from: seen.from, until, ..late.clone() });
            }
        }
        self.turns.take(interval);
    }

    pub(crate) fn add_stages(&mut self, stages: &[Stage]) {
        self.setup.stages.extend_from_slice(stages);
    }

    /// Whether any interval has been recorded.
    pub(crate) fn has_started(&self) -> bool {
        self.began.is_some()
    }

    pub(crate) fn began(&self) -> SystemTime {
        self.began.unwrap_or_else(SystemTime::now)
    }

    /// A stage's results so far.
    pub(crate) fn so_far(&self, stage: usize) -> Option<&Interval> {
        self.totals.get(&stage).map(|total| &total.seen)
    }

    pub(crate) fn in_flight(&self) -> u64 {
        let sum = |count: fn(&Interval) -> u64| -> u64 {
            self.totals.values().map(|total| count(&total.seen)).sum()
        };
        sum(|seen| seen.begun).saturating_sub(sum(Interval::ended))
    }

    /// Returns the results, omitting stages that never started.
    pub fn end(self, is_interrupted: bool) -> Results {
        let began = self.began().duration_since(UNIX_EPOCH).unwrap_or_default();
        let Summary { setup, totals, turns, environment, watch, .. } = self;
        let measured: Vec<usize> =
            setup.measured().into_iter().filter(|stage| totals.contains_key(stage)).collect();
        let step = |stage: &usize| {
            let mut step = totals[stage].step(setup.stages[*stage].pace);
            step.workload = setup.workloads.get(*stage).cloned();
            step
        };
        Results {
            version: VERSION,
            steps: measured.iter().map(step).collect(),
            turns: turns.end(|stage| measured.iter().position(|place| *place == stage)),
            target: setup.target,
            about: setup.about,
            settings: setup.settings,
            began_unix_ms: u64::try_from(began.as_millis()).unwrap_or(u64::MAX),
            environment: Environment { others: watch.others(), ..environment },
            is_interrupted,
        }
    }
}

impl StageTotals {
    fn step(&self, pace: Pace) -> Step {
        let others = self.taken.map(|taken| taken.saturating_sub(self.seen.processor_time));
        let each = self.seen.ended().max(1) as f64;
        let mut step = Step::new(offered(pace), &self.seen);
        step.others_processor_us = others.map(|others| others.as_secs_f64() * 1e6 / each);
        step
    }
}

/// Mean offered operations per second; `None` in a closed loop.
fn offered(pace: Pace) -> Option<f64> {
    match pace {
        Pace::Closed => None,
        Pace::Open { from_per_second, to_per_second } => Some((from_per_second + to_per_second) / 2.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_load::{Fault, FaultKind, Inherited, Kind};

    const SECOND: Duration = Duration::from_secs(1);

    /// A warm-up and two steps, of two seconds each.
    fn setup() -> Setup {
        let stage = |to_per_second, is_measured| Stage {
            lasts: SECOND * 2,
            pace: Pace::Open { from_per_second: 10.0, to_per_second },
            is_measured,
        };
        let stages = vec![stage(10.0, false), stage(10.0, true), stage(30.0, true)];
        Setup { target: "quic://".to_owned(), stages, ..Setup::default() }
    }

    /// Records `seconds` intervals. Each completes one more get than the last, and leaves one in flight.
    fn after(seconds: u32) -> Summary {
        let mut summary = Summary::new(setup());
        for second in 0..seconds {
            let mut interval = Interval::new(second as usize / 2, SECOND * second);
            interval.until = SECOND * (second + 1);
            for _ in 0..=second {
                interval.begin(Duration::ZERO);
                interval.end(Kind::Get, SECOND, SECOND, Ok(()));
            }
            interval.begin(Duration::ZERO);
            summary.take(&interval);
        }
        summary
    }

    #[test]
    fn the_warm_up_has_buckets_but_no_step() {
        let results = after(6).end(false);
        let steps: Vec<_> = results
            .steps
            .iter()
            .map(|step| (step.asked_per_second, step.seconds, step.operations[&Kind::Get].successes))
            .collect();
        assert_eq!(steps, [(Some(10.0), 2.0, 3 + 4), (Some(20.0), 2.0, 5 + 6)]);
        let turns: Vec<_> = results.turns.iter().map(|turn| turn.step).collect();
        assert_eq!(turns, [None, None, Some(0), Some(0), Some(1), Some(1)]);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        assert!((now - 60_000..=now).contains(&results.began_unix_ms), "{}", results.began_unix_ms);
    }

    /// In the last step's first second, a get of the warm-up times out, and one of the first step after 500 ms.
    fn with_late_timeouts(is_overloaded: bool) -> Results {
        let mut summary = after(4);
        summary.totals.get_mut(&1).unwrap().seen.is_overloaded = is_overloaded;
        let mut late = Interval { until: SECOND / 2, ..Interval::new(0, Duration::ZERO) };
        let fault = Fault { kind: FaultKind::Unanswered, code: "timeout".to_owned(), message: String::new() };
        late.end(Kind::Get, SECOND * 5, SECOND * 5, Err(fault));
        let mut interval = Interval { until: SECOND * 5, ..Interval::new(2, SECOND * 4) };
        interval.end(Kind::Get, SECOND, SECOND, Ok(()));
        interval.late = [(1, late.clone()), (2, late)].into();
        interval.inherited = Inherited { operations: 2, lasted: SECOND / 2 };
        summary.take(&interval);
        summary.end(false)
    }

    #[test]
    fn late_timeouts_count_in_their_own_step_and_the_next_reports_the_backlog() {
        let Results { steps, turns, .. } = with_late_timeouts(false);
        assert_eq!([steps[0].errors(), steps[1].errors()], [(1, 8), (0, 1)]);
        let p99_seconds =
            [0, 1].map(|step| (steps[step].operations[&Kind::Get].intended.p99_us / 1e6) as u64);
        assert_eq!(p99_seconds, [5, 1]);
        let failed: Vec<u64> = turns.iter().map(|turn| turn.operations[&Kind::Get].failed).collect();
        assert_eq!(failed, [0, 1, 0, 1, 0]);
        assert_eq!(steps[1].problems().as_deref(), Some("INHERITED BACKLOG"));
        let text = steps[1].to_string();
        assert!(
            text.contains("\nINHERITED BACKLOG: 2 operations ") && text.contains(" 0.5 s into"),
            "{text}"
        );
    }

    #[test]
    fn the_drain_counts_towards_the_rate_of_an_overloaded_step() {
        let seconds = [false, true].map(|is_overloaded| with_late_timeouts(is_overloaded).steps[0].seconds);
        assert_eq!(seconds, [2.0, 2.5]);
    }

    #[test]
    fn unfinished_operations_are_in_flight() {
        let summary = after(3);
        assert_eq!((summary.in_flight(), summary.so_far(0).map(Interval::ended)), (3, Some(3)));
        assert!(summary.so_far(2).is_none());
    }

    #[test]
    fn stages_have_titles() {
        let titles = [0, 1, 2, 3].map(|stage| setup().title(stage));
        let first = ["warm-up: 10 per second for 2 s", "step 1 of 2: 10 per second for 2 s"];
        assert_eq!(titles, [first[0], first[1], "step 2 of 2: 20 per second for 2 s", ""]);
    }

    #[test]
    fn a_run_that_is_ended_early_has_the_steps_that_have_begun() {
        let results = after(3).end(true);
        assert_eq!((results.steps.len(), results.steps[0].seconds, results.is_interrupted), (1, 1.0, true));
        assert!(after(0).end(true).steps.is_empty());
    }
}
