//! Scenario c: one tenant's flood does not slow another down.
//!
//! The flooded table's admitted writes use CPU and disk, which admission control cannot prevent, and the flooding
//! clients compete for this machine's CPUs. The baseline therefore sends the table's limit to the cluster and the rest of
//! the flood to a stub that rejects everything. A third phase sends all of it to the stub, for information.

use super::answers::Responses;
use super::clients::{ClientPlan, Clients, Pace};
use super::keys::Keys;
use super::rejecting_port::RejectingPort;
use super::{Panel, ScenarioResult, Testbed};
use crate::error::{BenchError, InPhase};
use crate::native::Access;
use crate::plot::Series;
use crate::report::median;
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const PHASE: &str = "tenants";
/// The flooding tenant's table, and its offered load relative to its limit.
const FLOODED: &str = "flooded";
const FLOOD: f64 = 10.0;
const FLOODERS: f64 = 64.0;
/// The other tenant's table, and its reads per second.
const CALM: &str = "calm";
const READS: f64 = 500.0;
const KEYS: u32 = 1_000;
/// Maximum p99 ratio of the reads, relative to the baseline.
const RATIO_MAX: f64 = 1.2;
/// Flood destinations in report order, each with the cluster's load relative to the limit.
const TARGETS: [(&str, f64); 3] = [
    ("the flood goes to the cluster", FLOOD),
    ("it is refused elsewhere", 0.0),
    ("only its limit goes to the cluster", 1.0),
];

/// Measured periods per destination.
type Periods = [Vec<Range<Duration>>; TARGETS.len()];

/// Runs the scenario with a flooded table of `units` write units per second.
///
/// # Errors
/// If a request to the cluster fails, or the flood is not throttled.
pub(super) async fn run_scenario(testbed: &Testbed, units: u32) -> Result<ScenarioResult, BenchError> {
    testbed.create(FLOODED, Some(units.into())).await?;
    testbed.create(CALM, None).await?;
    testbed.fill(CALM, KEYS).await?;
    let elsewhere = RejectingPort::open().phase(PHASE)?;
    let keys = Keys::uniform((0..KEYS).collect());
    let began = Instant::now();
    let plan = testbed.writers(CALM, keys.clone(), Pace::PerSecond(READS), 16);
    let reads = Clients::start(ClientPlan { access: Access::Get, ..plan }, began)?;
    // Drain the flooded table's burst capacity before measuring.
    let (turns, before, lasts) = testbed.either((5, 6, 10), (3, 4, 4));
    let flood = |routers, limits: f64| {
        let (table, access, pace) = (FLOODED, Access::Put, Pace::PerSecond(limits * f64::from(units)));
        let clients = (FLOODERS * limits / FLOOD).round() as u32;
        Clients::start(ClientPlan { routers, table, access, keys: keys.clone(), pace, clients }, began)
    };
    let mut periods = Periods::default();
    for turn in 0..turns {
        // Rotate which destination goes first.
        for place in (turn..turn + TARGETS.len()).map(|place| place % TARGETS.len()) {
            let (name, to_cluster) = TARGETS[place];
            let parts =
                [(testbed.routers.clone(), to_cluster), (vec![elsewhere.address()], FLOOD - to_cluster)];
            let floods = parts.map(|(routers, limits)| flood(routers, limits));
            let floods: Vec<Clients> = floods.into_iter().collect::<Result<_, _>>()?;
            sleep(Duration::from_secs(before)).await;
            let from = began.elapsed();
            sleep(Duration::from_secs(lasts)).await;
            periods[place].push(from..began.elapsed());
            if floods.into_iter().map(|flood| flood.end().throttled()).sum::<u64>() == 0 {
                let reason = format!("nothing of the flood was refused while {name}");
                return Err(BenchError::Phase { phase: PHASE, reason });
            }
        }
    }
    evaluate(&reads.end(), &periods)
}

fn evaluate(reads: &Responses, periods: &Periods) -> Result<ScenarioResult, BenchError> {
    let series = |place: usize| {
        let turn = |period: &Range<Duration>| Some((period.end.as_secs_f64(), reads.p99_ms(period)?));
        Series { name: TARGETS[place].0.to_owned(), points: periods[place].iter().filter_map(turn).collect() }
    };
    let series: Vec<Series> = (0..TARGETS.len()).map(series).collect();
    let p99_ms = |place: usize| {
        let figures = series[place].points.iter().map(|(_, p99_ms)| *p99_ms).collect();
        let none = || format!("no read was answered while {}{}", TARGETS[place].0, reads.failures());
        median(figures).ok_or_else(|| BenchError::Phase { phase: PHASE, reason: none() })
    };
    let (flooded, elsewhere, entitled) = (p99_ms(0)?, p99_ms(1)?, p99_ms(2)?);
    let ratio = flooded / entitled;
    Ok(ScenarioResult {
        found: format!(
            "while a tenant sends ten times its limit, 99 % of another's reads take at most {flooded:.2} ms; \
             {entitled:.2} ms if only its limit goes to the cluster, which makes {ratio:.2} times; {elsewhere:.2} ms if all \
             is refused elsewhere{}",
            reads.failures()
        ),
        bound: format!("{RATIO_MAX} times"),
        passed: ratio <= RATIO_MAX,
        panel: Panel {
            title: format!("c: p99 of {READS} reads per second during another tenant's flood"),
            unit: "p99, ms",
            series,
            marks: Vec::new(),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::super::answers::tests::steady;
    use super::*;

    #[test]
    fn medians_of_all_turns_are_compared() {
        // A read's latency in microseconds equals its time in milliseconds.
        let reads = steady(0, 60_000, 1_000);
        let turn = |second| Duration::from_secs(second)..Duration::from_secs(second + 1);
        let result = |flooded: [u64; 3], elsewhere: [u64; 3]| {
            evaluate(&reads, &[flooded, elsewhere, [14, 15, 16]].map(|seconds| seconds.map(turn).to_vec()))
                .unwrap()
        };
        let slower = result([20, 22, 50], [9, 10, 11]);
        assert!(!slower.passed && slower.found.contains("10.99 ms if all"), "{}", slower.found);
        let entitled = "15.99 ms if only its limit goes to the cluster, which makes 1.44 times";
        assert!(slower.found.contains(entitled), "{}", slower.found);
        assert!(result([1, 17, 50], [1, 2, 3]).passed, "the baseline includes the admitted writes");
        assert!(!result([20, 22, 50], [30, 31, 32]).passed);
        let none = evaluate(&reads, &[vec![turn(1)], Vec::new(), vec![turn(2)]]).err().unwrap().to_string();
        assert!(none.contains("no read was answered while it is refused elsewhere"), "{none}");
    }
}
