//! Statistics, verdicts and charts of a mock target with known latencies, stalls and errors, in virtual time.

use super::compare::{Samples, Verdict, typical, whole_run};
use super::*;
use crate::interval::keep_longest;
use crate::{Fault, FaultKind};
use std::ops::Range;

const SECONDS: u64 = 10;
/// Gets are due at this interval, which makes 200 per second.
const SPACING_MS: usize = 5;
const TIMEOUT_MS: u64 = 5_000;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

struct Run {
    step: Step,
    turns: Vec<TimeSlice>,
}

/// `latency_ms` gives the latency of the get that is due at a time, or `None` if it times out.
fn run(latency_ms: impl Fn(u64) -> Option<u64>) -> Run {
    let second = |at: u64| Interval { until: ms(1_000 * (at + 1)), ..Interval::new(0, ms(1_000 * at)) };
    let mut intervals: Vec<Interval> = (0..SECONDS).map(second).collect();
    for due in (0..SECONDS * 1_000).step_by(SPACING_MS) {
        let timeout =
            || Fault { kind: FaultKind::Unanswered, code: "timeout".to_owned(), message: String::new() };
        let (took, result) = latency_ms(due).map_or((TIMEOUT_MS, Err(timeout())), |took| (took, Ok(())));
        // The last interval includes the drain.
        let ends_in = ((due + took) / 1_000).min(SECONDS - 1) as usize;
        for interval in &mut intervals[(due / 1_000) as usize..ends_in] {
            keep_longest(&mut interval.oldest_in_flight, [(Kind::Get, interval.until - ms(due))]);
        }
        intervals[ends_in].end(Kind::Get, ms(took), ms(took), result);
    }
    let (mut total, mut turns) = (Interval::new(0, Duration::ZERO), TimeSlices::default());
    for interval in &intervals {
        total.add(interval);
        turns.take(interval);
    }
    Run { step: Step::new(Some(200.0), &total), turns: turns.end(Some) }
}

/// Responds in 1 ms, except during the stall.
fn stalled(stall_ms: Range<u64>) -> Run {
    run(|due| Some(if stall_ms.contains(&due) { stall_ms.end - due } else { 1 }))
}

fn calm() -> Run {
    stalled(0..0)
}

/// Three gets in a hundred time out.
fn lossy() -> Run {
    run(|due| (due % 500 >= 15).then_some(1))
}

fn gets(run: &Run) -> &Figures {
    &run.step.operations[&Kind::Get]
}

fn in_ms(us: f64) -> u64 {
    // Histograms round up by as much as 0.1 %.
    (us / 1_000.0 / 1.001).ceil() as u64
}

/// The names of the rows with this verdict.
fn rows(before: &Run, after: &Run, verdict: Verdict) -> Vec<String> {
    let samples: Samples<'_> =
        [before, after].map(|run| run.turns.iter().map(|turn| &turn.operations).collect());
    let whole = whole_run([&before.step, &after.step], &samples, 0.05);
    let rows = typical(&samples, false, 0.05).into_iter().chain(whole);
    rows.filter(|row| row.verdict == verdict).map(|row| row.name).collect()
}

/// A line's value in each second.
fn chart(turns: &[TimeSlice], title: &str, line: usize) -> Vec<f64> {
    let panel = charts::over_time(turns).into_iter().find(|panel| panel.title.starts_with(title)).unwrap();
    let points = &panel.lines[line].1;
    assert!(points.chunks(2).all(|ends| ends[1] == (ends[0].0 + 1.0, ends[0].1)), "{points:?}");
    points.iter().step_by(2).map(|point| point.1).collect()
}

#[test]
fn a_step_has_rates_percentiles_and_generator_cost() {
    let mut total = Interval::new(1, Duration::from_secs(2));
    total.until = Duration::from_secs(4);
    total.processor_time = Duration::from_millis(10);
    for ms in 1..=1_000 {
        let service = Duration::from_millis(ms);
        total.begin(Duration::ZERO);
        total.end(Kind::Get, service + Duration::from_millis(1_000), service, Ok(()));
    }
    let step = Step::new(Some(500.0), &total);
    let gets = &step.operations[&Kind::Get];
    assert_eq!((step.seconds, step.processor_us, gets.per_second), (2.0, 10.0, 500.0));
    for (found, wanted_ms) in [
        (gets.service.p50_us, 500.0),
        (gets.service.p999_us, 999.0),
        (gets.intended.min_us, 1_001.0),
        (gets.intended.p50_us, 1_500.0),
    ] {
        let ratio = found / 1_000.0 / wanted_ms;
        assert!((0.999..=1.001).contains(&ratio), "{found} us instead of {wanted_ms} ms");
    }
    let curve = &step.curves[&Kind::Get].service;
    assert!((24..=25).contains(&curve.len()), "one operation in 1,000 has three nines: {curve:?}");
    assert!(curve[0].0 == 0.0 && (0.99..1.01).contains(&(curve[8].1 / gets.service.p90_us)), "{curve:?}");
}

#[test]
fn timeouts_make_the_percentiles_that_they_reach_lower_bounds() {
    let lossy = lossy();
    let Figures { intended, service, .. } = gets(&lossy);
    assert_eq!((lossy.step.errors(), in_ms(service.max_us)), ((60, 2_000), 1));
    let [p90, p99] = [intended.p90_us, intended.p99_us].map(|us| gets(&lossy).latency(us));
    assert!(p90 == "1000" && p99.starts_with(">500"), "{}", lossy.step);
    assert!(lossy.step.to_string().contains("\n> marks a lower bound"), "{}", lossy.step);
}

#[test]
fn a_longer_stall_is_worse_although_the_median_second_is_not() {
    let (short, long) = (stalled(3_000..4_100), stalled(3_000..6_800));
    let p99_ms = [&short, &long].map(|run| in_ms(gets(run).intended.p99_us));
    assert!((995..=1_000).contains(&p99_ms[0]) && (3_695..=3_700).contains(&p99_ms[1]), "{p99_ms:?}");
    assert_eq!(rows(&short, &long, Verdict::Worse), ["get p99 us, whole run"]);
    assert_eq!(rows(&long, &short, Verdict::Better), ["get p99 us, whole run"]);
}

#[test]
fn a_brief_pause_or_a_stall_of_the_load_machine_is_no_regression() {
    let (calm, mut paused) = (calm(), stalled(3_000..3_150));
    assert!(rows(&calm, &paused, Verdict::Worse).is_empty());
    paused = stalled(3_000..3_900);
    paused.step.machine_stalls.longest_us = 900_000;
    assert!(rows(&calm, &paused, Verdict::Worse).is_empty());
}

#[test]
fn a_slower_tail_in_a_minority_of_seconds_is_worse() {
    let slower = run(|due| Some(if due < 4_000 && due % 100 == 0 { 20 } else { 1 }));
    assert_eq!(rows(&calm(), &slower, Verdict::Worse), ["get p99 us, whole run"]);
}

#[test]
fn more_errors_are_worse_and_a_single_one_is_unclear() {
    let (calm, lossy) = (calm(), lossy());
    assert!(
        rows(&calm, &lossy, Verdict::Worse)
            .ends_with(&["get p99 us, whole run", "errors %"].map(String::from))
    );
    let errors_are = |before, after, verdict| rows(before, after, verdict).contains(&"errors %".to_owned());
    let once = run(|due| (due > 0).then_some(1));
    assert!(errors_are(&lossy, &calm, Verdict::Better) && errors_are(&lossy, &lossy, Verdict::Same));
    assert!(errors_are(&calm, &once, Verdict::Unclear));
}

/// Two gets in a hundred fail, and five take `tail_ms`.
fn failing_with_tail(tail_ms: u64) -> Run {
    run(|due| (due % 250 > 0).then_some(if due % 100 == 55 { tail_ms } else { 1 }))
}

#[test]
fn two_lower_bounds_are_not_the_same_and_the_successes_are_compared() {
    let (before, after) = (failing_with_tail(10), failing_with_tail(100));
    let bounds = ["get p99 us", "get p99.9 us", "get p99 us, whole run", "get p99.9 us, whole run"];
    assert_eq!(rows(&before, &after, Verdict::Unknown), bounds);
    let successes = ["get service p99 us", "get service p99.9 us", "get service p99 us, whole run"];
    assert_eq!(rows(&before, &after, Verdict::Worse), successes);
    assert_eq!(rows(&after, &before, Verdict::Better), successes);
    assert_eq!(rows(&before, &before, Verdict::Unknown), bounds);
    assert!(rows(&before, &before, Verdict::Worse).is_empty());
}

#[test]
fn one_lower_bound_decides_only_if_it_is_above_the_other_value() {
    let (bound, p99) = (lossy(), "get p99 us, whole run".to_owned());
    assert!(rows(&bound, &calm(), Verdict::Better).contains(&p99));
    for latency_ms in [TIMEOUT_MS, 2 * TIMEOUT_MS] {
        let slow = run(|_| Some(latency_ms));
        assert!(rows(&bound, &slow, Verdict::Unknown).contains(&p99), "{latency_ms} ms");
        assert!(rows(&slow, &bound, Verdict::Unknown).contains(&p99), "{latency_ms} ms");
    }
}

#[test]
fn the_charts_show_an_outage_while_it_lasts() {
    let Run { turns, .. } = stalled(3_000..6_000);
    assert_eq!(
        chart(&turns, "successes", 0),
        [200.0, 200.0, 200.0, 0.0, 0.0, 0.0, 800.0, 200.0, 200.0, 200.0]
    );
    for title in ["p50", "p99", "slowest"] {
        let latencies_ms: Vec<u64> =
            chart(&turns, title, 0).into_iter().map(|us| (us / 1e3) as u64).collect();
        assert_eq!(latencies_ms[2..6], [1, 1_000, 2_000, 3_000], "{title}");
    }
}

#[test]
fn the_charts_show_errors_and_operations_that_hang_among_fast_ones() {
    let Run { turns, .. } = lossy();
    assert_eq!(chart(&turns, "errors", 0), [0.0, 0.0, 0.0, 0.0, 0.0, 6.0, 6.0, 6.0, 6.0, 36.0]);
    assert_eq!((in_ms(chart(&turns, "p99", 0)[2]), chart(&turns, "slowest", 0)[2]), (1, 3e6));
}

#[test]
fn generators_merge_by_their_histograms_and_the_figure_has_their_total_rate() {
    let mut runs = [calm(), stalled(3_000..4_100)];
    runs.iter_mut().for_each(|run| run.step.workload = Some("ycsb-c".to_owned()));
    let read = |run: &Run| serde_json::from_str(&serde_json::to_string(&run.step).unwrap()).unwrap();
    let mut steps: [Step; 2] = runs.each_ref().map(read);
    let merged = Step::merge(&steps.each_ref()).unwrap();
    assert_eq!((merged.operations[&Kind::Get].per_second, merged.errors()), (400.0, (0, 4_000)));
    let panels = charts::against_load(&[merged]);
    let points: Vec<_> =
        panels[0].lines.iter().map(|(name, points)| (&**name, points[0].0, points[0].1 as u64)).collect();
    // Forty of all gets are beyond p99, which neither the mean nor the maximum of the two p99 would give.
    assert_eq!(points, [("ycsb-c p50", 400.0, 1), ("ycsb-c p99", 400.0, 900)]);
    let turns = TimeSlice::merge(runs.iter().flat_map(|run| &run.turns));
    assert_eq!(chart(&turns, "successes", 0)[2..6], [400.0, 200.0, 600.0, 400.0]);
    steps[0].raw = None;
    assert_eq!(Step::merge(&steps.each_ref()), None);
}
