//! Scenario b: capacity left unused in quiet minutes is available as burst capacity.

use super::answers::Responses;
use super::clients::{Clients, Pace};
use super::keys::Keys;
use super::{Panel, ScenarioResult, Testbed, level, marks};
use crate::error::BenchError;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const TABLE: &str = "savings";
/// The table's write units per second. A third of the burst load is below the partition limit, so only the table's
/// limit applies.
const UNITS: f64 = 200.0;
const QUIET: f64 = 20.0;
const LOUD: f64 = 2_000.0;
const KEYS: u32 = 3_000;
/// After startup, global admission control collects reports for a second and credits no burst capacity until then.
const STARTUP_DELAY: Duration = Duration::from_secs(2);
/// Consumption during the burst, relative to provisioned plus accrued capacity.
const BOUND: RangeInclusive<f64> = 0.97..=1.03;

/// Runs the scenario.
///
/// # Errors
/// If a request to the cluster fails.
pub(super) async fn run_scenario(testbed: &Testbed) -> Result<ScenarioResult, BenchError> {
    sleep(STARTUP_DELAY).await;
    // Burst capacity accrues from table creation.
    let began = Instant::now();
    testbed.create(TABLE, Some(UNITS as u64)).await?;
    let plan = |rate, clients| {
        testbed.writers(TABLE, Keys::uniform((0..KEYS).collect()), Pace::PerSecond(rate), clients)
    };
    // A table can spend half its burst capacity in 1.4 s, so even the short burst uses it all.
    let (quiet_lasts, loud_lasts) = testbed.either((300, 60), (20, 12));
    let clients = Clients::start(plan(QUIET, 4), began)?;
    sleep(Duration::from_secs(quiet_lasts)).await;
    let quiet = clients.end();
    let change = began.elapsed();
    let clients = Clients::start(plan(LOUD, 64), began)?;
    sleep(Duration::from_secs(loud_lasts)).await;
    let end = began.elapsed();
    Ok(evaluate(quiet.followed_by(clients.end()), change, end))
}

fn evaluate(answers: Responses, change: Duration, end: Duration) -> ScenarioResult {
    let provisioned = |time: Duration| UNITS * time.as_secs_f64();
    let saved = provisioned(change) - answers.count(&(Duration::ZERO..change));
    let (used, loud) = (answers.count(&(change..end)), provisioned(end - change));
    let got = used / (loud + saved);
    ScenarioResult {
        found: format!(
            "after {:.0} s at a tenth of its limit a table uses {used:.0} units in {:.0} s, {:.1} % of \
             {loud:.0} provisioned and {saved:.0} burst units{}",
            change.as_secs_f64(),
            (end - change).as_secs_f64(),
            got * 100.0,
            answers.failures()
        ),
        bound: "97 to 103 %".to_owned(),
        passed: BOUND.contains(&got),
        panel: Panel {
            title: format!("b: {QUIET} and then {LOUD} writes per second on a table of {UNITS} write units"),
            unit: "writes per second",
            series: vec![answers.rates("writes"), level("its limit", UNITS, end)],
            marks: marks("burst begins", &[change]),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::answers::tests::steady;
    use super::*;

    #[test]
    fn burst_capacity_adds_to_provisioned_capacity() {
        // 10 s at 20 per second accrue 1,800 units; the next 10 s provide 2,000.
        let result = |every_us| {
            let answers = steady(0, 10_000, 50_000).followed_by(steady(10_000, 20_000, every_us));
            evaluate(answers, Duration::from_secs(10), Duration::from_secs(20))
        };
        let exact = result(2_631);
        assert!(exact.passed, "{}", exact.found);
        assert!(exact.found.contains("100.0 % of 2000 provisioned and 1800 burst"), "{}", exact.found);
        assert!(!result(5_000).passed, "nothing was saved");
        assert!(!result(2_500).passed, "too much was given");
    }
}
