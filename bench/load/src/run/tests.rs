//! Runs plans against an in-memory target. The tests assert counts, not timings.

use super::*;
use crate::memory::{self, Answer, Memory};
use crate::operation::{Kind, Operation};
use crate::plan::{Pace, Stage};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const HOUR: Duration = Duration::from_secs(3600);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn open(per_second: f64) -> Pace {
    Pace::Open { from_per_second: per_second, to_per_second: per_second }
}

/// One stage of gets, on two threads.
fn plan(pace: Pace, lasts: Duration) -> Plan {
    Plan { threads: 2, ..memory::plan(pace, lasts) }
}

/// Runs the plan and returns the merged results.
fn carry_out(target: &Memory, plan: &Plan) -> Interval {
    carry_out_until(target, plan, &AtomicBool::new(false))
}

fn carry_out_until(target: &Memory, plan: &Plan, stop: &AtomicBool) -> Interval {
    let mut whole = Interval::new(0, Duration::ZERO);
    run(target, plan, stop, |interval| whole.add(&interval)).unwrap();
    assert_eq!(whole.begun, whole.ended(), "whatever begins also ends");
    assert_eq!(target.seen().closed, plan.threads);
    whole
}

#[test]
fn an_open_loop_begins_what_is_due_and_no_more() {
    let target = Memory::new(|_| Answer::Soon);
    let whole = carry_out(&target, &plan(open(1_000.0), ms(300)));
    assert_eq!((whole.begun + whole.left_out, whole.ended()), (300, target.seen().operations.len() as u64));
    let gets = &whole.latencies[&Kind::Get];
    assert!(gets.intended_ns.mean() >= gets.service_ns.mean() && gets.failed == 0);
    assert!(whole.lateness_ns.len() == whole.begun && whole.processor_time > Duration::ZERO);
    let shares: BTreeSet<u32> = target.seen().connected.iter().map(|share| share.thread).collect();
    assert_eq!(shares, BTreeSet::from([0, 1]));
}

#[test]
fn a_closed_loop_keeps_so_many_in_flight() {
    let target = Memory::new(|_| Answer::After(ms(1)));
    let whole = carry_out(&target, &Plan { in_flight_max: 8, ..plan(Pace::Closed, ms(100)) });
    assert!(target.seen().in_flight_max == 8 && whole.begun > 8, "{} have begun", whole.begun);
    let gets = &whole.latencies[&Kind::Get];
    assert_eq!(gets.intended_ns, gets.service_ns);
}

#[test]
fn intervals_end_with_each_second_and_with_each_stretch() {
    let target = Memory::new(|_| Answer::Soon);
    let mut plan = plan(open(100.0), ms(300));
    plan.stretches.push(Stage { lasts: ms(900), pace: Pace::Closed, is_measured: true });
    plan.in_flight_max = 2;
    let mut told = Vec::new();
    run(&target, &plan, &AtomicBool::new(false), |interval| {
        told.push((interval.stretch, interval.from, interval.until));
    })
    .unwrap();
    assert_eq!(told, [(0, ms(0), ms(300)), (1, ms(300), ms(1_000)), (1, ms(1_000), ms(1_200))]);
}

#[test]
fn a_target_that_stops_answering_is_faults_at_the_pace_of_the_plan() {
    let target = Memory::new(|number| if number < 50 { Answer::Soon } else { Answer::Never });
    let whole = carry_out(&target, &Plan { timeout: ms(150), ..plan(open(500.0), ms(400)) });
    assert_eq!((whole.begun + whole.left_out, whole.latencies[&Kind::Get].service_ns.len()), (200, 50));
    assert_eq!(whole.faults["timeout"].count, whole.begun - 50);
}

#[test]
fn a_target_that_refuses_everything_is_not_asked_without_a_pause() {
    let target = Memory::new(|_| Answer::Refusal);
    let whole = carry_out(&target, &Plan { in_flight_max: 2, ..plan(Pace::Closed, ms(200)) });
    assert!((2..=42).contains(&whole.begun), "{} have begun", whole.begun);
    assert_eq!(whole.faults["refused"].count, whole.begun);
}

#[test]
fn what_is_due_while_too_many_are_in_flight_is_left_out_and_marks_the_load() {
    let plan = Plan { in_flight_max: 4, timeout: ms(500), ..plan(open(1_000.0), ms(100)) };
    let slow = carry_out(&Memory::new(|_| Answer::After(ms(30))), &plan);
    assert!(slow.left_out > 0 && slow.begun + slow.left_out == 100, "{} left out", slow.left_out);
    assert_eq!((slow.is_overloaded, slow.was_gone), (true, false));
    // A lower rate would not help this target.
    let dead = carry_out(&Memory::new(|_| Answer::Never), &plan);
    assert_eq!((dead.begun, dead.left_out), (4, 96));
    assert_eq!((dead.is_overloaded, dead.was_gone), (false, true));
}

#[test]
fn a_load_that_is_stopped_waits_for_answers_but_not_for_long() {
    let stop = Arc::new(AtomicBool::new(false));
    let told = Arc::clone(&stop);
    let target = Memory::new(move |number| {
        told.fetch_or(number >= 100, Ordering::Relaxed);
        if number == 7 { Answer::Never } else { Answer::Soon }
    });
    for pace in [open(2_000.0), Pace::Closed] {
        stop.store(false, Ordering::Relaxed);
        *target.seen() = Default::default();
        let whole = carry_out_until(&target, &plan(pace, HOUR), &stop);
        assert!(whole.begun > 100 && whole.until < HOUR);
        assert_eq!(whole.faults["interrupted"].count, 1);
    }
}

#[test]
fn nothing_is_asked_if_a_thread_cannot_connect() {
    let target = Memory::with_room_for(1);
    let result = run(&target, &plan(Pace::Closed, HOUR), &AtomicBool::new(false), |_| panic!("nothing ends"));
    assert!(matches!(result, Err(LoadError::Connect(fault)) if fault.code == "full"));
    let seen = target.seen();
    assert!(seen.operations.is_empty() && seen.closed == 1);
}

#[test]
fn each_item_is_put_once_even_if_the_target_refuses_some_at_first() {
    let target = Memory::new(|number| if number % 10 == 0 { Answer::Refusal } else { Answer::Soon });
    let plan = Plan { workload: Workload::Fill, in_flight_max: 64, ..plan(Pace::Closed, HOUR) };
    let whole = carry_out(&target, &plan);
    assert_eq!((whole.latencies[&Kind::Put].service_ns.len(), whole.faults.len()), (1_000, 0));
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
    let whole = carry_out(target, &Plan { workload: Workload::Fill, dataset, ..plan });
    let tries = target.seen().operations.len();
    (whole, tries)
}

#[test]
fn an_item_that_the_target_never_takes_is_told_in_its_words_before_the_time_is_up() {
    let (whole, tries) = put_two(&Memory::new(|_| Answer::Refusal));
    assert_eq!((whole.faults.len(), whole.faults["refused"].count), (1, 2));
    assert!((4..=40).contains(&tries), "{tries} tries of two items");
}

#[test]
fn an_item_that_is_refused_for_good_is_not_tried_again() {
    let (whole, tries) = put_two(&Memory::new(|_| Answer::FinalRefusal));
    assert_eq!((whole.faults["forbidden"].count, tries), (2, 2));
}

#[test]
fn a_plan_that_makes_no_sense_is_refused() {
    let target = Memory::new(|_| Answer::Soon);
    let plan = Plan { threads: 0, ..plan(Pace::Closed, HOUR) };
    let refused = run(&target, &plan, &AtomicBool::new(false), |_| {}).unwrap_err();
    assert!(refused.to_string().contains("0 threads"), "{refused}");
}
