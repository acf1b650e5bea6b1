//! Credit in front of a model of a server, in virtual time.

use super::*;
use std::collections::VecDeque;
use std::pin::pin;
use std::task::Context;

const BYTES: u64 = 4096;
const SERVICE_US: u64 = 100;
const SECOND: u64 = 1_000_000;

fn poll(permit: &mut CreditPermit<'_>) -> Poll<bool> {
    pin!(permit.granted()).poll(&mut Context::from_waker(Waker::noop()))
}

/// The figures of the last of four seconds.
#[derive(Debug, Default)]
struct Figures {
    in_time: u64,
    rejected: u64,
    server_wait_us_max: u64,
}

/// The server handles 10,000 requests per second. `arrivals` gets the number of unfinished ones.
fn run(round_trip_us: u64, arrivals: impl Fn(usize) -> usize) -> Figures {
    let credit = Credit::new(32 * BYTES);
    let mut figures = Figures::default();
    let mut free_us = 0;
    let mut waiting = VecDeque::new();
    let mut sent = VecDeque::<(u64, u64, CreditPermit<'_>)>::new();
    for now_us in (0..4 * SECOND).step_by(SERVICE_US as usize) {
        if now_us == 3 * SECOND {
            figures = Figures::default();
        }
        while let Some((_, deadline_us, permit)) = sent.pop_front_if(|(done_us, ..)| *done_us <= now_us) {
            figures.in_time += u64::from(now_us <= deadline_us);
            permit.complete(now_us);
        }
        for _ in 0..arrivals(waiting.len() + sent.len()) {
            waiting.push_back((now_us + SECOND, credit.request(BYTES, now_us, now_us + SECOND)));
        }
        while let Some((deadline_us, permit)) = waiting.pop_front_if(|(_, permit)| poll(permit).is_ready()) {
            figures.rejected += u64::from(!permit.is_granted());
            if permit.is_granted() {
                free_us = now_us.max(free_us) + SERVICE_US;
                figures.server_wait_us_max = figures.server_wait_us_max.max(free_us - now_us);
                sent.push_back((free_us + round_trip_us, deadline_us, permit));
            }
        }
    }
    figures
}

#[test]
fn three_times_the_capacity_keeps_the_server_busy_and_its_queue_short() {
    let figures = run(500, |_| 3);
    assert!(figures.in_time >= 9_900 && figures.rejected >= 19_000, "{figures:?}");
    assert!(figures.server_wait_us_max < 15_000, "{figures:?}");
}

#[test]
fn a_closed_loop_is_paced_and_fills_short_and_long_paths() {
    for round_trip_us in [500, 60_000] {
        let figures = run(round_trip_us, |unfinished| 3_200 - unfinished);
        assert!(figures.in_time >= 9_900 && figures.rejected == 0, "{figures:?}");
    }
}

#[test]
fn a_stall_rejects_nothing_and_cancelled_requests_return_their_credit() {
    let credit = Credit::new(BYTES);
    let [first, second, cancelled, granted_unseen, mut last] =
        [(); 5].map(|()| credit.request(BYTES, 0, 2 * SECOND));
    assert_eq!((poll(&mut last), credit.overload_wait_us(SECOND)), (Poll::Pending, 0));
    drop(cancelled);
    first.complete(3 * SECOND / 2);
    drop(granted_unseen);
    assert_eq!(poll(&mut last), Poll::Ready(true));
    drop((second, last));
    let state = lock(&credit.0);
    assert_eq!((state.used_bytes, state.in_flight, state.waiting.len(), state.decided.len()), (0, 0, 0, 0));
}

#[test]
fn a_rejection_names_a_recent_shortage_of_the_destination() {
    let credit = Credit::new(BYTES);
    assert_eq!(credit.explain("too many", SECOND), "too many");
    credit.record_shortage(Shortage::Flush, SECOND);
    assert_eq!(credit.explain("too many", 2 * SECOND), "shortage flush: too many");
    assert_eq!(credit.explain("too many", 5 * SECOND), "too many");
}
