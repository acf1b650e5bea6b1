//! Results of all rounds as text and JSON: one row per phase, and ratios against goals.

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
    /// The phase's name.
    pub name: &'static str,
    /// Concurrency.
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

/// The median; `None` if empty.
pub(crate) fn median(mut figures: Vec<f64>) -> Option<f64> {
    figures.sort_by(f64::total_cmp);
    let upper = *figures.get(figures.len() / 2)?;
    let lower = figures[(figures.len() - 1) / 2];
    Some((lower + upper) / 2.0)
}

/// A performance goal and its measured value.
#[derive(Clone, Debug, Serialize)]
pub struct Aim {
    /// The goal's description.
    pub name: String,
    /// What was measured.
    pub measured: f64,
    /// The bound.
    pub aim: f64,
    /// Whether the goal is met.
    pub met: bool,
}

impl Aim {
    /// A goal with an inclusive upper bound.
    pub fn at_most(name: String, measured: f64, aim: f64) -> Aim {
        Aim { name, measured, aim, met: measured <= aim }
    }

    /// A goal with an inclusive lower bound.
    pub fn at_least(name: String, measured: f64, aim: f64) -> Aim {
        Aim { name, measured, aim, met: measured >= aim }
    }
}

impl fmt::Display for Aim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = if self.met { "met" } else { "missed" };
        write!(f, "{}: {}, measured {} ({verdict})", self.name, figure(self.aim), figure(self.measured))
    }
}

/// Everything a run has measured.
#[derive(Debug, Serialize)]
pub struct Report {
    /// CPUs available to this process.
    pub processors: usize,
    /// The sync strategy that the disk self-test chose.
    pub sync_strategy: String,
    /// Rounds measured.
    pub rounds: u32,
    /// Length of a phase.
    pub seconds: f64,
    /// One row per phase.
    pub rows: Vec<Row>,
    /// The performance goals.
    pub aims: Vec<Aim>,
}

/// Indexes of the rows that goals refer to.
#[derive(Clone, Copy, Debug)]
pub struct RowIndexes {
    /// WAL baseline, 4 KiB frames.
    pub floor_small: usize,
    /// WAL baseline, 64 KiB frames.
    pub floor_large: usize,
    /// WAL baseline, 4 KiB frames, each after a pause.
    pub floor_lone: usize,
    /// Echoes one at a time.
    pub echo: usize,
    /// Echoes, 64 in flight.
    pub echoes: usize,
    /// Native puts one at a time.
    pub put: usize,
    /// Native puts one at a time, each after a pause.
    pub put_lone: usize,
    /// Native puts, 64 in flight.
    pub puts: usize,
    /// Native gets, 64 in flight.
    pub gets: usize,
    /// GetItem over HTTP, 64 in flight.
    pub http_gets: usize,
}

/// Evaluates the goals.
pub fn aims(rows: &[Row], places: RowIndexes) -> Vec<Aim> {
    let floors = |log: usize| rows[places.echo].p50_us + rows[log].p50_us;
    let (small, lone) = (floors(places.floor_small), floors(places.floor_lone));
    let to_echoes = |gets: usize| rows[gets].per_second / rows[places.echoes].per_second;
    let frames = rows[places.floor_large].per_second;
    let scale = (frames / SCALE_FRAMES).min(1.0);
    let puts = rows[places.puts].per_second;
    let gets = rows[places.http_gets].per_second;
    vec![
        Aim::at_most(
            format!("put p50 at 1 in flight / (echo p50 + 4 KiB floor p50 = {small:.0} us), at most"),
            rows[places.put].p50_us / small,
            PUT_TO_FLOORS_MAX,
        ),
        Aim::at_most(
            format!("the same after a pause / (echo p50 + 4 KiB p50 after a pause = {lone:.0} us), at most"),
            rows[places.put_lone].p50_us / lone,
            PUT_TO_FLOORS_MAX,
        ),
        Aim::at_least(
            format!(
                "put/s at 64 in flight, at least {PUTS_PER_SECOND:.0} x {scale:.2} \
                 ({frames:.0} of {SCALE_FRAMES:.0} frames of 64 KiB a second)"
            ),
            puts,
            PUTS_PER_SECOND * scale,
        ),
        Aim::at_least("GetItem over HTTP/s at 64 in flight, at least".to_owned(), gets, HTTP_GETS_PER_SECOND),
        Aim::at_least(
            "native gets / echoes at 64 in flight, at least".to_owned(),
            to_echoes(places.gets),
            GETS_TO_ECHOES_MIN,
        ),
        Aim::at_least(
            "GetItem over HTTP / echoes at 64 in flight, at least".to_owned(),
            to_echoes(places.http_gets),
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

    fn row(p50_us: f64, per_second: f64) -> Row {
        Row { p50_us, per_second, ..Row::new("row", 1, &[]) }
    }

    #[test]
    fn medians_are_of_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }

    const PLACES: RowIndexes = RowIndexes {
        floor_small: 0,
        floor_large: 1,
        floor_lone: 2,
        echo: 3,
        echoes: 4,
        put: 5,
        put_lone: 6,
        puts: 7,
        gets: 8,
        http_gets: 9,
    };

    /// Rows in the order of [`PLACES`], for a disk that writes `frames` 64 KiB frames per second.
    fn rows(frames: f64) -> [Row; 10] {
        [
            row(100.0, 0.0),
            row(0.0, frames),
            row(300.0, 0.0),
            row(50.0, 0.0),
            row(0.0, 100_000.0),
            row(240.0, 0.0),
            row(700.0, 0.0),
            row(0.0, 20_000.0),
            row(0.0, 70_000.0),
            row(0.0, 19_999.0),
        ]
    }

    #[test]
    fn the_aim_for_puts_follows_a_slower_disk_but_not_a_faster_one() {
        for (frames, aim) in [(3_500.0, 20_000.0), (7_000.0, 40_000.0), (70_000.0, 40_000.0)] {
            let puts = &aims(&rows(frames), PLACES)[2];
            assert_eq!((puts.aim, puts.met), (aim, frames == 3_500.0));
        }
    }

    #[test]
    fn figures_are_compared_with_the_floors_that_belong_to_them() {
        let judged = aims(&rows(3_500.0), PLACES);
        let judged: Vec<(f64, bool)> = judged.iter().map(|aim| (aim.measured, aim.met)).collect();
        let expected =
            [(1.6, true), (2.0, false), (20_000.0, true), (19_999.0, false), (0.7, true), (0.19999, false)];
        assert_eq!(judged, expected);
    }
}
