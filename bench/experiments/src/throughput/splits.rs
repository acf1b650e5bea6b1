//! Scenarios d and e: a hot range is split and spread until the machine is the limit; one hot key is not.

use super::answers::Responses;
use super::clients::{Clients, Pace};
use super::keys::Keys;
use super::watch::Watch;
use super::{PARTITION_UNITS, Panel, ScenarioResult, Testbed, level, marks};
use crate::error::{BenchError, InPhase};
use evenkeel_client_core::{Heat, Remedy};
use std::ops::Range;
use std::time::{Duration, Instant};

const PHASE: &str = "splits";
const RANGE: &str = "range";
const KEY: &str = "key";
/// Keys of the hot range.
const KEYS: usize = 1_000;
const CLIENTS: u32 = 64;

/// The saturation threshold, in percent of all CPUs.
const BUSY: f64 = 90.0;
/// Seconds of saturation after which the scenario may end.
const BUSY_FOR: usize = 15;
/// Margin around an observed split, for detection delay before it and client adaptation after it.
const AROUND: Duration = Duration::from_secs(1);
/// Shorter periods between splits give no meaningful rate.
const LEVEL_MIN: Duration = Duration::from_secs(4);
/// Minimum throughput gain per split. Small, because just one of many partitions may have split.
const RISE_MIN: f64 = 1.05;
const GAP_MAX: Duration = Duration::from_millis(50);

/// A period without splits.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Level {
    per_second: f64,
    busy_percent: f64,
}

/// Runs scenario d.
///
/// # Errors
/// If a request to the cluster fails.
pub(super) async fn run_hot_range(testbed: &Testbed) -> Result<ScenarioResult, BenchError> {
    testbed.create(RANGE, None).await?;
    let (_, numbers) = testbed.neighbours(RANGE, KEYS).await?;
    let began = Instant::now();
    let clients =
        Clients::start(testbed.writers(RANGE, Keys::uniform(numbers), Pace::ClosedLoop, CLIENTS), began)?;
    let mut watch = Watch::start(&testbed.client, RANGE, began).await?;
    let max_wait = testbed.either(Duration::from_secs(240), Duration::from_secs(75));
    watch.until(max_wait, |watch| !watch.splits().is_empty() && is_full(watch.busy())).await;
    let end = began.elapsed();
    Ok(evaluate_range(&clients.end(), watch.splits(), watch.busy(), end))
}

/// Whether the machine has been saturated for long enough.
fn is_full(busy: &[(Duration, f64)]) -> bool {
    busy.len() >= BUSY_FOR && busy[busy.len() - BUSY_FOR..].iter().all(|(_, percent)| *percent >= BUSY)
}

/// The times between splits that are long enough.
fn levels(answers: &Responses, splits: &[Duration], busy: &[(Duration, f64)], end: Duration) -> Vec<Level> {
    let bounds: Vec<Duration> =
        [Duration::ZERO].iter().chain(splits).copied().chain([end + AROUND]).collect();
    let periods = bounds.windows(2).map(|pair| pair[0] + AROUND..pair[1].saturating_sub(AROUND));
    let long = periods.filter(|period| period.end >= period.start + LEVEL_MIN);
    let level = |period: Range<Duration>| {
        let seen: Vec<f64> =
            busy.iter().filter(|(at, _)| period.contains(at)).map(|(_, percent)| *percent).collect();
        let busy_percent = seen.iter().sum::<f64>() / seen.len().max(1) as f64;
        Level { per_second: answers.per_second(&period), busy_percent }
    };
    long.map(level).collect()
}

fn evaluate_range(
    answers: &Responses,
    splits: &[Duration],
    busy: &[(Duration, f64)],
    end: Duration,
) -> ScenarioResult {
    let levels = levels(answers, splits, busy, end);
    let rises =
        |pair: &[Level]| pair[0].busy_percent >= BUSY || pair[1].per_second >= pair[0].per_second * RISE_MIN;
    let around = |split: &Duration| split.saturating_sub(AROUND)..(*split + AROUND).min(end);
    let gap = splits.iter().map(|split| answers.longest_gap(&around(split))).max().unwrap_or_default();
    let longest = answers.longest_gap(&(Duration::ZERO..end));
    let summary: Vec<String> =
        levels.iter().map(|level| format!("{:.0} ({:.0} %)", level.per_second, level.busy_percent)).collect();
    ScenarioResult {
        found: format!(
            "a hot range is split {} times; writes per second between splits, and CPU utilization: {}; the \
             longest time without a write is {:.0} ms around a split and {:.0} ms in all{}",
            splits.len(),
            summary.join(", "),
            gap.as_secs_f64() * 1000.0,
            longest.as_secs_f64() * 1000.0,
            answers.failures()
        ),
        bound:
            "each split raises throughput until the CPU is saturated; no gap over 50 ms around one, and none of 1 s"
                .to_owned(),
        passed: levels.len() > 1
            && levels.windows(2).all(rises)
            && gap <= GAP_MAX
            && longest < Duration::from_secs(1),
        panel: Panel {
            title: format!("d: {KEYS} neighbouring keys of a table on demand"),
            unit: "writes per second",
            series: vec![
                answers.rates("writes"),
                level("partition limit", f64::from(PARTITION_UNITS), end),
            ],
            marks: marks("split", splits),
        },
    }
}

/// Runs scenario e.
///
/// # Errors
/// If a request to the cluster fails.
pub(super) async fn run_hot_key(testbed: &Testbed) -> Result<ScenarioResult, BenchError> {
    testbed.create(KEY, None).await?;
    let began = Instant::now();
    let clients =
        Clients::start(testbed.writers(KEY, Keys::uniform(vec![0]), Pace::ClosedLoop, CLIENTS), began)?;
    let mut watch = Watch::start(&testbed.client, KEY, began).await?;
    watch.poll_for(testbed.either(Duration::from_secs(90), Duration::from_secs(45))).await;
    let partitions = testbed.client.heat(KEY).await.phase(PHASE)?;
    let hottest = partitions.into_iter().filter_map(|partition| partition.heat.ok());
    let hottest = hottest.max_by_key(|heat| heat.used.writes);
    Ok(evaluate_key(&clients.end(), watch.splits(), hottest.as_ref(), began.elapsed()))
}

fn evaluate_key(
    answers: &Responses,
    splits: &[Duration],
    hottest: Option<&Heat>,
    end: Duration,
) -> ScenarioResult {
    let one_key = hottest.filter(|heat| heat.remedy == Remedy::OneKey).and_then(|heat| heat.keys.first());
    let why = match one_key {
        Some(key) => {
            format!("it is known that one key takes {:.0} % of the partition", f64::from(key.permille) / 10.0)
        }
        None => format!("the reason is not known: {:?}", hottest.map(|heat| heat.remedy)),
    };
    ScenarioResult {
        found: format!(
            "one hot key causes {} splits in {:.0} s, and {why}{}",
            splits.len(),
            end.as_secs_f64(),
            answers.failures()
        ),
        bound: "none, and `evenkeel table hot` says why".to_owned(),
        passed: splits.is_empty() && one_key.is_some(),
        panel: Panel {
            title: "e: one key of a table on demand".to_owned(),
            unit: "writes per second",
            series: vec![answers.rates("writes"), level("partition limit", f64::from(PARTITION_UNITS), end)],
            marks: marks("split", splits),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::super::answers::tests::steady;
    use super::*;
    use evenkeel_client_core::HotKey;
    use evenkeel_model::units::Usage;

    const SECOND: Duration = Duration::from_secs(1);

    /// 1,000 writes per second for 10 s, 2,000 for 10 s, then one every `last_every_us`.
    fn range(last_every_us: usize, busy_percent: f64) -> ScenarioResult {
        let answers = steady(0, 10_000, 1_000).followed_by(steady(10_000, 20_000, 500));
        let answers = answers.followed_by(steady(20_000, 30_000, last_every_us));
        let busy: Vec<_> = (1..30).map(|second| (SECOND * second, busy_percent)).collect();
        evaluate_range(&answers, &[SECOND * 10, SECOND * 20, SECOND * 21], &busy, SECOND * 30)
    }

    #[test]
    fn each_split_must_raise_throughput_until_saturation() {
        let rising = range(250, 40.0);
        assert!(rising.passed, "{}", rising.found);
        assert!(rising.found.contains("1000 (40 %), 2000 (40 %), 4000 (40 %)"), "{}", rising.found);
        assert!(!range(500, 40.0).passed, "the second split brought nothing");
        assert!(range(500, 95.0).passed, "there was nothing to bring");
    }

    #[test]
    fn a_pause_around_a_split_is_noticed() {
        let paused = steady(0, 10_000, 1_000).followed_by(steady(10_060, 20_000, 500));
        let result = evaluate_range(&paused, &[SECOND * 10], &[], SECOND * 20);
        assert!(!result.passed && result.found.contains("61 ms around a split"), "{}", result.found);
        let never = evaluate_range(&steady(0, 20_000, 1_000), &[], &[], SECOND * 20);
        assert!(!never.passed, "it was not split");
    }

    #[test]
    fn a_hot_key_is_detected_and_not_split() {
        let key = HotKey { key: vec![1], is_whole: true, permille: 996 };
        let heat =
            |remedy| Heat { used: Usage::default(), refused_permille: 0, remedy, keys: vec![key.clone()] };
        let result = |splits: &[Duration], remedy| {
            evaluate_key(&steady(0, 2_000, 1_000), splits, Some(&heat(remedy)), SECOND * 2)
        };
        let known = result(&[], Remedy::OneKey);
        assert!(known.passed && known.found.contains("one key takes 100 % of"), "{}", known.found);
        assert!(!result(&[], Remedy::Split).passed && !result(&[SECOND], Remedy::OneKey).passed);
    }
}
