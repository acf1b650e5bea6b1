//! Scenario a: a table gets its full provisioned throughput even if one partition has all the load, through any
//! routers.
//!
//! The partition's limit is no higher than the table's, so the scenario first waits for a split and drains the burst
//! capacity.

use super::answers::Responses;
use super::clients::{Clients, Pace};
use super::keys::Keys;
use super::watch::Watch;
use super::{Panel, ScenarioResult, Testbed, level, marks};
use crate::error::BenchError;
use crate::plot::Marker;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, Instant};

const TABLE: &str = "skewed";
/// Provisioned and offered write units per second.
const UNITS: f64 = 1_000.0;
const OFFERED: f64 = 3_000.0;
const KEYS: usize = 1_000;
const CLIENTS: u32 = 64;
/// Time allowed for the split, for spending the burst capacity accrued meanwhile, and for settling.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(60);
const BURST_TIMEOUT: Duration = Duration::from_secs(120);
const SETTLED_AFTER: Duration = Duration::from_secs(12);
/// Allowed throughput, relative to provisioned.
const BOUND: RangeInclusive<f64> = 0.97..=1.03;

/// A part of the scenario: through which routers requests came, and when.
type Part = (&'static str, Range<Duration>);

/// Runs the scenario.
///
/// # Errors
/// If a request to the cluster fails.
pub(super) async fn run_scenario(testbed: &Testbed) -> Result<ScenarioResult, BenchError> {
    testbed.create(TABLE, Some(UNITS as u64)).await?;
    let (partitions, numbers) = testbed.neighbours(TABLE, KEYS).await?;
    let began = Instant::now();
    let plan = testbed.writers(TABLE, Keys::zipfian(numbers), Pace::PerSecond(OFFERED), CLIENTS);
    let clients = Clients::start(plan, began)?;
    let mut watch = Watch::start(&testbed.client, TABLE, began).await?;
    watch.until(SPLIT_TIMEOUT, |watch| !watch.splits().is_empty()).await;
    let provisioned = || BOUND.start() * UNITS * began.elapsed().as_secs_f64();
    watch.until(BURST_TIMEOUT, |_| clients.done() as f64 >= provisioned()).await;
    watch.poll_for(SETTLED_AFTER).await;
    let mut parts: Vec<Part> = Vec::new();
    for (name, only) in [("both routers", None), ("the first one", Some(0)), ("the second one", Some(1))] {
        if let Some(router) = only {
            clients.use_router(router);
        }
        let from = began.elapsed();
        watch.poll_for(testbed.either(Duration::from_secs(20), Duration::from_secs(10))).await;
        parts.push((name, from..began.elapsed()));
    }
    Ok(evaluate(&clients.end(), &parts, watch.splits(), partitions))
}

fn evaluate(answers: &Responses, parts: &[Part], splits: &[Duration], partitions: usize) -> ScenarioResult {
    let got: Vec<f64> = parts.iter().map(|(_, period)| answers.per_second(period) / UNITS).collect();
    let summary =
        parts.iter().zip(&got).map(|((name, _), got)| format!("{:.1} % through {name}", got * 100.0));
    let end = parts.last().map_or(Duration::ZERO, |(_, period)| period.end);
    let through = parts
        .iter()
        .map(|(name, period)| Marker { at_seconds: period.start.as_secs_f64(), label: (*name).to_owned() });
    let fixed = format!("a fixed share for each of {partitions} partitions");
    let fixed_units = UNITS / partitions as f64;
    ScenarioResult {
        found: format!(
            "a table of {UNITS} write units gets {}; {fixed} would give it {:.0} %{}",
            summary.collect::<Vec<_>>().join(", "),
            fixed_units / UNITS * 100.0,
            answers.failures()
        ),
        bound: "97 to 103 %".to_owned(),
        passed: got.iter().all(|got| BOUND.contains(got)),
        panel: Panel {
            title: format!(
                "a: {OFFERED} writes per second on one partition of a table of {UNITS} write units"
            ),
            unit: "writes per second",
            series: vec![
                answers.rates("writes"),
                level("its limit", UNITS, end),
                level(&fixed, fixed_units, end),
            ],
            marks: marks("split", splits).into_iter().chain(through).collect(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::answers::tests::steady;
    use super::*;

    #[test]
    fn each_part_is_checked_against_provisioned_throughput() {
        let seconds = |from, until| Duration::from_secs(from)..Duration::from_secs(until);
        let parts = [("both routers", seconds(0, 2)), ("the first one", seconds(2, 4))];
        let result = |later_us| {
            let answers = steady(0, 2_000, 1_000).followed_by(steady(2_000, 4_000, later_us));
            evaluate(&answers, &parts, &[Duration::from_secs(1)], 3)
        };
        let (good, bad) = (result(1_000), result(1_250));
        assert!(good.passed && !bad.passed);
        let summary = "100.0 % through both routers, 80.0 % through the first one; a fixed share for each of 3 \
                    partitions would give it 33 %";
        assert!(bad.found.ends_with(summary), "{}", bad.found);
        let lines = &good.panel.series;
        assert_eq!((lines[1].points[0].1, lines[2].points[0].1.round()), (1_000.0, 333.0));
        assert_eq!(good.panel.marks.len(), 3);
    }
}
