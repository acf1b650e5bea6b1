//! Runs plans against an in-memory target. The tests assert counts, not timings.

use super::*;
use crate::memory::{self, Memory, Response};
use crate::operation::{Kind, Operation};
use crate::plan::{Pace, Stage};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

const HOUR: Duration = Duration::from_secs(3600);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// One stage of gets, on two threads.
fn plan(pace: Pace, lasts: Duration) -> Plan {
    Plan { threads: 2, ..memory::plan(pace, lasts) }
}

/// Runs the plan and returns the merged results.
fn execute(target: &Memory, plan: &Plan) -> Interval {
    execute_until(target, plan, &AtomicBool::new(false))
}

fn execute_until(target: &Memory, plan: &Plan, stop: &AtomicBool) -> Interval {
    let mut total = Interval::new(0, Duration::ZERO);
    run(target, plan, stop, |interval| total.add(&interval)).unwrap();
    assert_eq!(total.begun, total.ended(), "whatever begins also ends");
    assert_eq!(target.seen().closed, plan.threads);
    total
}

#[test]
fn an_open_loop_begins_what_is_due_and_no_more() {
    let target = Memory::new(|_| Response::Soon);
    let total = execute(&target, &plan(Pace::fixed(1_000.0), ms(300)));
    assert_eq!((total.begun + total.left_out, total.ended()), (300, target.seen().operations.len() as u64));
    let gets = &total.latencies[&Kind::Get];
    assert!(gets.intended_ns.mean() >= gets.service_ns.mean() && gets.failed == 0);
    assert!(total.lateness_ns.len() == total.begun && total.processor_time > Duration::ZERO);
    let shares: BTreeSet<u32> = target.seen().connected.iter().map(|share| share.thread).collect();
    assert_eq!(shares, BTreeSet::from([0, 1]));
}

#[test]
fn a_closed_loop_keeps_its_concurrency() {
    let target = Memory::new(|_| Response::After(ms(1)));
    let total = execute(&target, &Plan { in_flight_max: 8, ..plan(Pace::Closed, ms(100)) });
    assert!(target.seen().in_flight_max == 8 && total.begun > 8, "{} have begun", total.begun);
    let gets = &total.latencies[&Kind::Get];
    assert_eq!(gets.intended_ns, gets.service_ns);
}

#[test]
fn intervals_end_at_each_second_and_stage() {
    let target = Memory::new(|_| Response::Soon);
    let mut plan = plan(Pace::fixed(100.0), ms(300));
    plan.stages.push(Stage { lasts: ms(900), pace: Pace::Closed, is_measured: true });
    plan.in_flight_max = 2;
    let mut reported = Vec::new();
    run(&target, &plan, &AtomicBool::new(false), |interval| {
        reported.push((interval.stage, interval.from, interval.until));
    })
    .unwrap();
    assert_eq!(reported, [(0, ms(0), ms(300)), (1, ms(300), ms(1_000)), (1, ms(1_000), ms(1_200))]);
}

#[test]
fn an_unresponsive_target_fails_at_the_planned_rate() {
    let target = Memory::new(|number| if number < 50 { Response::Soon } else { Response::Never });
    let total = execute(&target, &Plan { timeout: ms(150), ..plan(Pace::fixed(500.0), ms(400)) });
    assert_eq!((total.begun + total.left_out, total.latencies[&Kind::Get].service_ns.len()), (200, 50));
    assert_eq!(total.faults["timeout"].count, total.begun - 50);
}

/// A latency from the scheduled start. A busy machine only lengthens it, so tests assert lower bounds.
fn percentile(total: &Interval, percent: f64) -> Duration {
    Duration::from_nanos(total.latencies[&Kind::Get].intended_ns.value_at_percentile(percent))
}

#[test]
fn the_in_flight_limit_does_not_hide_a_stall() {
    for in_flight_max in [2, 2_000] {
        let resumes = OnceLock::new();
        let target = Memory::new(move |_| {
            let resumes = resumes.get_or_init(|| Instant::now() + ms(300));
            Response::After(resumes.saturating_duration_since(Instant::now()))
        });
        let total = execute(&target, &Plan { in_flight_max, ..plan(Pace::fixed(250.0), ms(400)) });
        assert_eq!(total.latencies[&Kind::Get].intended_ns.len(), 100);
        // The operation that is due after n ms waits for 300 - n.
        let found = [50.0, 90.0].map(|percent| percentile(&total, percent));
        assert!(found[0] >= ms(95) && found[1] >= ms(255), "{found:?} with {in_flight_max} in flight");
    }
}

#[test]
fn timeouts_rejections_and_skipped_operations_count_as_lower_bounds() {
    let plan = Plan { timeout: ms(100), in_flight_max: 2, ..plan(Pace::fixed(200.0), ms(200)) };
    for response in [|_| Response::Never, |_| Response::Rejection] {
        let total = execute(&Memory::new(response), &plan);
        let gets = &total.latencies[&Kind::Get];
        assert_eq!((gets.intended_ns.len(), gets.service_ns.len()), (40, 0));
        assert_eq!((gets.failed + gets.skipped, gets.skipped), (40, total.left_out));
        assert!(gets.lower_bound_min >= Some(ms(100)) && percentile(&total, 0.0) >= ms(99), "{gets:?}");
    }
}

#[test]
fn an_interval_without_completions_has_the_age_of_the_oldest_operation() {
    let mut plan = Plan { timeout: ms(300), ..plan(Pace::Closed, ms(200)) };
    plan.in_flight_max = 2;
    plan.stages.push(Stage { lasts: ms(1), ..plan.stages[0] });
    let mut intervals = Vec::new();
    let target = Memory::new(|_| Response::Never);
    run(&target, &plan, &AtomicBool::new(false), |interval| intervals.push(interval)).unwrap();
    assert!(intervals[0].oldest_in_flight[&Kind::Get] > Duration::ZERO);
    assert!(intervals[1].oldest_in_flight.is_empty(), "the load has drained");
}

#[test]
fn the_timeouts_of_a_warm_up_stay_out_of_the_measurement() {
    let mut plan = Plan { timeout: ms(200), in_flight_max: 2, ..plan(Pace::Closed, ms(1)) };
    plan.stages.insert(0, Stage { is_measured: false, ..plan.stages[0] });
    let mut stages = [0, 1].map(|stage| Interval::new(stage, Duration::ZERO));
    let target = Memory::new(|_| Response::Never);
    run(&target, &plan, &AtomicBool::new(false), |interval| {
        stages[interval.stage].add(&interval);
        interval.late_by_stage().for_each(|(stage, late)| stages[stage].add(late));
    })
    .unwrap();
    // Each thread's only loop hangs in the warm-up.
    assert!(stages[0].ended() >= 2, "{stages:?}");
    assert!(stages.iter().all(|stage| stage.begun == stage.ended()), "{stages:?}");
}

#[test]
fn a_stage_inherits_what_a_late_generator_skips_during_it() {
    let mut plan = memory::plan(Pace::fixed(20.0), ms(500));
    plan.stages.push(Stage { lasts: ms(1), ..plan.stages[0] });
    // The first operation holds the generator's thread until its stage is over.
    let target = Memory::new(|number| {
        if number == 0 {
            sleep(ms(700));
        }
        Response::Soon
    });
    let mut stages = [0, 1].map(|stage| Interval::new(stage, Duration::ZERO));
    run(&target, &plan, &AtomicBool::new(false), |interval| stages[interval.stage].add(&interval)).unwrap();
    assert!(stages[0].left_out > 0 && stages[1].inherited.operations >= stages[0].left_out, "{stages:?}");
    assert!(stages[1].inherited.is_backlog() && !stages[0].inherited.is_backlog(), "{stages:?}");
}

#[test]
fn rejections_cause_backoff() {
    let target = Memory::new(|_| Response::Rejection);
    let total = execute(&target, &Plan { in_flight_max: 2, ..plan(Pace::Closed, ms(200)) });
    assert!((2..=42).contains(&total.begun), "{} have begun", total.begun);
    assert_eq!(total.faults["refused"].count, total.begun);
}

#[test]
fn arrivals_over_the_in_flight_limit_are_dropped_as_overload() {
    let plan = Plan { in_flight_max: 4, timeout: ms(500), ..plan(Pace::fixed(1_000.0), ms(100)) };
    let slow = execute(&Memory::new(|_| Response::After(ms(30))), &plan);
    assert!(slow.left_out > 0 && slow.begun + slow.left_out == 100, "{} left out", slow.left_out);
    assert_eq!((slow.is_overloaded, slow.was_gone), (true, false));
    // A lower rate would not help this target.
    let dead = execute(&Memory::new(|_| Response::Never), &plan);
    assert_eq!((dead.begun, dead.left_out), (4, 96));
    assert_eq!((dead.is_overloaded, dead.was_gone), (false, true));
}

#[test]
fn a_stopped_load_drains_with_a_timeout() {
    let stop = Arc::new(AtomicBool::new(false));
    let stop_flag = Arc::clone(&stop);
    let target = Memory::new(move |number| {
        stop_flag.fetch_or(number >= 100, Ordering::Relaxed);
        if number == 7 { Response::Never } else { Response::Soon }
    });
    for pace in [Pace::fixed(2_000.0), Pace::Closed] {
        stop.store(false, Ordering::Relaxed);
        *target.seen() = Default::default();
        let total = execute_until(&target, &plan(pace, HOUR), &stop);
        assert!(total.begun > 100 && total.until < HOUR);
        assert_eq!(total.faults["interrupted"].count, 1);
    }
}

#[test]
fn nothing_is_sent_if_a_thread_cannot_connect() {
    let target = Memory::with_thread_limit(1);
    let result = run(&target, &plan(Pace::Closed, HOUR), &AtomicBool::new(false), |_| panic!("nothing ends"));
    assert!(matches!(result, Err(LoadError::Connect(fault)) if fault.code == "full"));
    let seen = target.seen();
    assert!(seen.operations.is_empty() && seen.closed == 1);
}

#[test]
fn each_item_is_put_once_even_if_the_target_refuses_some_at_first() {
    let target = Memory::new(|number| if number % 10 == 0 { Response::Rejection } else { Response::Soon });
    let plan = Plan { workload: Workload::Fill, in_flight_max: 64, ..plan(Pace::Closed, HOUR) };
    let total = execute(&target, &plan);
    assert_eq!((total.latencies[&Kind::Put].service_ns.len(), total.faults.len()), (1_000, 0));
    let seen = target.seen();
    let put = seen.operations.iter().map(|operation| match operation {
        Operation::Put { item, .. } => *item,
        other => panic!("{other:?}"),
    });
    assert_eq!((put.collect::<BTreeSet<u64>>().len() as u64, seen.prepared), (1_000, 1));
}

/// Preloads two items. Returns the results and the number of attempts.
fn put_two(target: &Memory) -> (Interval, usize) {
    let plan = Plan { timeout: ms(1_800), in_flight_max: 2, ..plan(Pace::Closed, HOUR) };
    let dataset = Dataset { items: 2, ..plan.dataset.clone() };
    let total = execute(target, &Plan { workload: Workload::Fill, dataset, ..plan });
    let tries = target.seen().operations.len();
    (total, tries)
}

#[test]
fn preload_reports_the_targets_error_before_timing_out() {
    let (total, tries) = put_two(&Memory::new(|_| Response::Rejection));
    assert_eq!((total.faults.len(), total.faults["refused"].count), (1, 2));
    assert!((4..=40).contains(&tries), "{tries} tries of two items");
}

#[test]
fn permanent_rejections_are_not_retried() {
    let (total, tries) = put_two(&Memory::new(|_| Response::FinalRejection));
    assert_eq!((total.faults["forbidden"].count, tries), (2, 2));
}

#[test]
fn a_load_waits_for_its_start_time_unless_it_is_stopped_or_too_late() {
    let at = |start_at| Plan { start_at: Some(start_at), ..plan(Pace::Closed, ms(1)) };
    let (now, target) = (SystemTime::now(), Memory::new(|_| Response::Soon));
    run(&target, &at(now + HOUR), &AtomicBool::new(true), |_| panic!("nothing ends")).unwrap();
    let late = run(&target, &at(now - HOUR), &AtomicBool::new(false), |_| panic!("nothing ends"));
    assert!(matches!(late, Err(LoadError::Late(by)) if by >= HOUR), "{late:?}");
    assert!(target.seen().operations.is_empty() && target.seen().closed == 4);
    // A busy machine may make it late, but never early.
    let soon = SystemTime::now() + ms(150);
    let _ = wait_for_start(&at(soon), &AtomicBool::new(false));
    assert!(SystemTime::now() >= soon);
}

#[test]
fn invalid_plans_are_rejected() {
    let target = Memory::new(|_| Response::Soon);
    let plan = Plan { threads: 0, ..plan(Pace::Closed, HOUR) };
    let refused = run(&target, &plan, &AtomicBool::new(false), |_| {}).unwrap_err();
    assert!(refused.to_string().contains("0 threads"), "{refused}");
}
