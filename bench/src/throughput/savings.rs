//! Scenario b: what a table leaves unused in quiet minutes is there for a loud one.

use super::answers::Answers;
use super::clients::{Access, Clients, Order, Pace};
use super::keys::Keys;
use super::{Panel, Shown, Stage, level, marks};
use crate::error::BenchError;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const TABLE: &str = "savings";
/// Write units of the table a second. A third of what clients ask for in the loud minute is less than a partition may
/// take, so nothing but the table's own limit counts.
const UNITS: f64 = 200.0;
const QUIET: f64 = 20.0;
const LOUD: f64 = 2_000.0;
const KEYS: u32 = 3_000;
/// Whoever gives out the shares of a cluster that has just started listens for a second, and knows of no savings before.
const LISTENS_FOR: Duration = Duration::from_secs(2);
/// What is used in the loud minute, as a part of what was promised for it and saved before.
const BOUND: RangeInclusive<f64> = 0.97..=1.03;

/// Plays it.
///
/// # Errors
/// If the cluster refuses to be asked.
pub(super) async fn play(stage: &Stage) -> Result<Shown, BenchError> {
    sleep(LISTENS_FOR).await;
    // Savings begin with the table.
    let began = Instant::now();
    stage.make(TABLE, Some(UNITS as u64)).await?;
    let order = |rate, clients| Order {
        routers: stage.routers.clone(),
        table: TABLE,
        access: Access::Write,
        keys: Keys::even((0..KEYS).collect()),
        pace: Pace::PerSecond(rate),
        clients,
    };
    // Within 1.4 s a table may spend half of its savings, so even the short loud time is long enough for all of them.
    let (quiet_lasts, loud_lasts) = stage.either((300, 60), (20, 12));
    let clients = Clients::start(order(QUIET, 4), began)?;
    sleep(Duration::from_secs(quiet_lasts)).await;
    let quiet = clients.end();
    let change = began.elapsed();
    let clients = Clients::start(order(LOUD, 64), began)?;
    sleep(Duration::from_secs(loud_lasts)).await;
    let end = began.elapsed();
    Ok(judge(quiet.followed_by(clients.end()), change, end))
}

fn judge(answers: Answers, change: Duration, end: Duration) -> Shown {
    let promised = |time: Duration| UNITS * time.as_secs_f64();
    let saved = promised(change) - answers.count(&(Duration::ZERO..change));
    let (used, loud) = (answers.count(&(change..end)), promised(end - change));
    let got = used / (loud + saved);
    Shown {
        found: format!(
            "after {:.0} s at a tenth of its limit a table uses {used:.0} units in {:.0} s, {:.1} % of \
             {loud:.0} provisioned and {saved:.0} burst units{}",
            change.as_secs_f64(),
            (end - change).as_secs_f64(),
            got * 100.0,
            answers.failures()
        ),
        bound: "97 to 103 %".to_owned(),
        is_kept: BOUND.contains(&got),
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
    fn what_was_saved_comes_on_top_of_what_was_promised() {
        // In 10 s at 20 a second 1,800 units are saved; in 10 s more 2,000 come.
        let shown = |every_us| {
            let answers = steady(0, 10_000, 50_000).followed_by(steady(10_000, 20_000, every_us));
            judge(answers, Duration::from_secs(10), Duration::from_secs(20))
        };
        let exact = shown(2_631);
        assert!(exact.is_kept, "{}", exact.found);
        assert!(exact.found.contains("100.0 % of 2000 provisioned and 1800 burst"), "{}", exact.found);
        assert!(!shown(5_000).is_kept, "nothing was saved");
        assert!(!shown(2_500).is_kept, "too much was given");
    }
}
