//! Results of all rounds as text and JSON: one row per phase, and ratios against goals.

pub(crate) use evenkeel_load::results::median;

use crate::tally::PhaseResult;
pub(crate) use evenkeel_report::figure;
use serde::Serialize;
use std::fmt;

/// Maximum put latency with 1 in flight, relative to the echo plus WAL baselines.
const PUT_TO_FLOORS_MAX: f64 = 1.6;
/// Goal for puts per second with 64 in flight, on a disk that achieves [`SCALE_FRAMES`].
const PUTS_PER_SECOND: f64 = 40_000.0;
/// Durable 64 KiB frames per second that the put goal assumes. A slower disk scales the goal down.
const SCALE_FRAMES: f64 = 7_000.0;
/// Goal for HTTP GetItem per second, on two CPUs shared with the load generator.
const HTTP_GETS_PER_SECOND: f64 = 20_000.0;
/// Goal for get throughput with 64 in flight, relative to bare QUIC echoes.
const GETS_TO_ECHOES_MIN: f64 = 0.7;
const HTTP_GETS_TO_ECHOES_MIN: f64 = 0.3;

/// One phase over all rounds.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    pub name: &'static str,
    pub in_flight: u32,
    /// Median of the rounds' medians, in microseconds.
    pub p50_us: f64,
    /// Median of the rounds' 99th percentiles, in microseconds.
    pub p99_us: f64,
    /// Median of the rounds' successes per second.
    pub per_second: f64,
    /// Successes of all rounds.
    pub successes: u64,
    /// Failures and incorrect responses in all rounds.
    pub errors: u64,
    /// Median background load, in percent of all CPUs.
    pub others_percent: Option<f64>,
    /// Median usage by this process, in percent of all CPUs.
    pub own_percent: Option<f64>,
}

impl Row {
    /// Sums up the rounds.
    pub fn new(name: &'static str, in_flight: u32, rounds: &[PhaseResult]) -> Row {
        let of = |figure: fn(&PhaseResult) -> f64| median(rounds.iter().map(figure).collect());
        let percent = |figure: fn(&crate::machine::CpuUsage) -> f64| {
            median(rounds.iter().filter_map(|round| round.busy.as_ref()).map(figure).collect())
        };
        Row {
            name,
            in_flight,
            p50_us: of(|round| round.p50_us).unwrap_or_default(),
            p99_us: of(|round| round.p99_us).unwrap_or_default(),
            per_second: of(|round| round.per_second).unwrap_or_default(),
            successes: rounds.iter().map(|round| round.successes).sum(),
            errors: rounds.iter().map(|round| round.errors + round.wrong).sum(),
            others_percent: percent(|busy| busy.others_percent),
            own_percent: percent(|busy| busy.own_percent),
        }
    }
}

/// A performance goal and its measured value.
#[derive(Clone, Debug, Serialize)]
pub struct Goal {
    /// The goal's description.
    pub name: String,
    pub measured: f64,
    /// The bound.
    pub aim: f64,
    pub met: bool,
}

impl Goal {
    /// A goal with an inclusive upper bound.
    pub fn at_most(name: impl Into<String>, measured: f64, aim: f64) -> Goal {
        Goal { name: name.into(), measured, aim, met: measured <= aim }
    }

    /// A goal with an inclusive lower bound.
    pub fn at_least(name: impl Into<String>, measured: f64, aim: f64) -> Goal {
        Goal { name: name.into(), measured, aim, met: measured >= aim }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.met { "met" } else { "missed" };
        write!(f, "{}: {}, measured {} ({verdict})", self.name, figure(self.aim), figure(self.measured))
    }
}

#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs available to this process.
    pub processors: usize,
    /// The sync strategy that the disk self-test chose.
    pub sync_strategy: String,
    pub rounds: u32,
    /// Length of a phase.
    pub seconds: f64,
    /// One row per phase.
    pub rows: Vec<Row>,
    pub aims: Vec<Goal>,
}

/// Evaluates the goals.
pub fn aims(rows: &[Row]) -> Vec<Goal> {
    let row = |name: &str, in_flight| {
        let found = rows.iter().find(|row| row.name == name && row.in_flight == in_flight);
        found.expect("goals refer to measured phases")
    };
    let (p50_us, per_second) = (|name| row(name, 1).p50_us, |name| row(name, 64).per_second);
    let (echo_us, echoes) = (p50_us("echo, 128 B -> 1 KiB"), per_second("echo, 128 B -> 1 KiB"));
    let small = echo_us + p50_us("log floor, 4 KiB frames");
    let lone = echo_us + p50_us("4 KiB frame after a pause");
    let frames = row("log floor, 64 KiB frames", 1).per_second;
    let scale = (frames / SCALE_FRAMES).min(1.0);
    let (puts, gets) = (per_second("native put, 1 KiB"), per_second("HTTP GetItem, 1 KiB"));
    vec![
        Goal::at_most(
            format!("put p50 at 1 in flight / (echo p50 + 4 KiB floor p50 = {small:.0} us), at most"),
            p50_us("native put, 1 KiB") / small,
            PUT_TO_FLOORS_MAX,
        ),
        Goal::at_most(
            format!("the same after a pause / (echo p50 + 4 KiB p50 after a pause = {lone:.0} us), at most"),
            p50_us("native put after a pause") / lone,
            PUT_TO_FLOORS_MAX,
        ),
        Goal::at_least(
            format!(
                "put/s at 64 in flight, at least {PUTS_PER_SECOND:.0} x {scale:.2} \
                 ({frames:.0} of {SCALE_FRAMES:.0} frames of 64 KiB a second)"
            ),
            puts,
            PUTS_PER_SECOND * scale,
        ),
        Goal::at_least("GetItem over HTTP/s at 64 in flight, at least", gets, HTTP_GETS_PER_SECOND),
        Goal::at_least(
            "native gets / echoes at 64 in flight, at least",
            per_second("native get, 1 KiB") / echoes,
            GETS_TO_ECHOES_MIN,
        ),
        Goal::at_least(
            "GetItem over HTTP / echoes at 64 in flight, at least",
            gets / echoes,
            HTTP_GETS_TO_ECHOES_MIN,
        ),
    ]
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} CPUs, log made durable by {}, medians of {} rounds of {} s per phase",
            self.processors, self.sync_strategy, self.rounds, self.seconds
        )?;
        writeln!(
            f,
            "{:<26} {:>9} {:>10} {:>10} {:>11} {:>9} {:>7} {:>7} {:>7}",
            "", "in flight", "p50 us", "p99 us", "per second", "count", "errors", "own %", "rest %"
        )?;
        for row in &self.rows {
            let percent = |share: Option<f64>| share.map_or("-".to_owned(), |share| format!("{share:.0}"));
            writeln!(
                f,
                "{:<26} {:>9} {:>10.1} {:>10.1} {:>11.0} {:>9} {:>7} {:>7} {:>7}",
                row.name,
                row.in_flight,
                row.p50_us,
                row.p99_us,
                row.per_second,
                row.successes,
                row.errors,
                percent(row.own_percent),
                percent(row.others_percent),
            )?;
        }
        writeln!(f, "own %, rest %: shares of all CPUs used by this process and by everything else")?;
        for aim in &self.aims {
            writeln!(f, "{aim}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(name: &'static str, in_flight: u32, p50_us: f64, per_second: f64) -> Row {
        Row { p50_us, per_second, ..Row::new(name, in_flight, &[]) }
    }

    #[test]
    fn medians_are_of_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }

    /// Rows for a disk that writes `frames` 64 KiB frames per second.
    fn rows(frames: f64) -> [Row; 10] {
        [
            row("log floor, 4 KiB frames", 1, 100.0, 0.0),
            row("log floor, 64 KiB frames", 1, 0.0, frames),
            row("4 KiB frame after a pause", 1, 300.0, 0.0),
            row("echo, 128 B -> 1 KiB", 1, 50.0, 0.0),
            row("echo, 128 B -> 1 KiB", 64, 0.0, 100_000.0),
            row("native put, 1 KiB", 1, 240.0, 0.0),
            row("native put after a pause", 1, 700.0, 0.0),
            row("native put, 1 KiB", 64, 0.0, 20_000.0),
            row("native get, 1 KiB", 64, 0.0, 70_000.0),
            row("HTTP GetItem, 1 KiB", 64, 0.0, 19_999.0),
        ]
    }

    #[test]
    fn the_put_goal_scales_only_for_slower_disks() {
        for (frames, aim) in [(3_500.0, 20_000.0), (7_000.0, 40_000.0), (70_000.0, 40_000.0)] {
            let puts = &aims(&rows(frames))[2];
            assert_eq!((puts.aim, puts.met), (aim, frames == 3_500.0));
        }
    }

    #[test]
    fn figures_are_compared_with_the_floors_that_belong_to_them() {
        let result = aims(&rows(3_500.0));
        let result: Vec<(f64, bool)> = result.iter().map(|aim| (aim.measured, aim.met)).collect();
        let expected =
            [(1.6, true), (2.0, false), (20_000.0, true), (19_999.0, false), (0.7, true), (0.19999, false)];
        assert_eq!(result, expected);
    }
}
