//! A core sleeps if and only if no task is ready. A lost wake-up would hang these tests.

use crate::start;
use evenkeel_driver::{IoBackend, Timer};
use evenkeel_host::Runtime;
use futures_channel::oneshot;
use std::{
    cell::{Cell, RefCell},
    future::{pending, poll_fn},
    rc::Rc,
    sync::{Arc, mpsc},
    task::{Poll, Waker},
    thread,
    time::{Duration, Instant},
};

const MILLISECOND: Duration = Duration::from_millis(1);

async fn own_waker() -> Waker {
    poll_fn(|context| Poll::Ready(context.waker().clone())).await
}

/// How often the calling thread has gone to sleep.
fn sleeps() -> u64 {
    let status = std::fs::read_to_string("/proc/thread-self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    line.unwrap().trim().parse().unwrap()
}

fn two_cores_wake_each_other_again_and_again(backend: IoBackend) {
    const TIMES: usize = 2000;
    let (pings, pinged): (Vec<_>, Vec<_>) = (0..TIMES).map(|_| oneshot::channel()).unzip();
    let (pongs, ponged): (Vec<_>, Vec<_>) = (0..TIMES).map(|_| oneshot::channel()).unzip();
    let answering = start(backend, |_| async move {
        for (ping, pong) in pinged.into_iter().zip(pongs) {
            pong.send(ping.await.unwrap() + 1).unwrap();
        }
    });
    let pinger = start(backend, |_| async move {
        let mut count = 0;
        for (ping, pong) in pings.into_iter().zip(ponged) {
            ping.send(count).unwrap();
            count = pong.await.unwrap();
        }
        count
    });
    assert_eq!(pinger.join().unwrap(), TIMES);
    answering.join().unwrap();
}

fn cross_thread_wake_ups_reach_a_busy_core(backend: IoBackend) {
    let core = start(backend, |core| async move {
        let done = Rc::new(Cell::new(false));
        let (sender, receiver) = oneshot::channel();
        let has_heard = Rc::clone(&done);
        core.spawn(async move { has_heard.set(receiver.await.unwrap()) });
        core.yield_now().await;
        thread::spawn(move || sender.send(true).unwrap());
        while !done.get() {
            core.yield_now().await;
        }
    });
    core.join().unwrap();
}

fn background_tasks_run_beside_a_busy_task_and_keep_an_idle_core_awake(backend: IoBackend) {
    const TURNS: u32 = 20_000;
    let core = start(backend, |core| async move {
        let turns = Rc::new(Cell::new(0));
        let (sender, ended) = oneshot::channel();
        core.background().spawn({
            let core = core.clone();
            let turns = Rc::clone(&turns);
            async move {
                for turn in 1..=TURNS {
                    turns.set(turn);
                    core.yield_now().await;
                }
                sender.send(()).unwrap();
            }
        });
        while turns.get() == 0 {
            core.yield_now().await;
        }
        ended.await.unwrap();
        turns.get()
    });
    assert_eq!(core.join().unwrap(), TURNS);
}

fn timers_fire_in_the_order_of_their_times_and_never_early(backend: IoBackend) {
    let core = start(backend, |core| async move {
        let began = Instant::now();
        let fired = Rc::new(RefCell::new(Vec::new()));
        for number in [3, 1, 4, 2, 0] {
            let fired = Rc::clone(&fired);
            let due = began + (200 + 2 * number) * MILLISECOND;
            core.spawn(async move {
                let mut timer = Timer::new();
                poll_fn(|context| timer.poll_at(context, Some(due))).await;
                fired.borrow_mut().push((number, Instant::now() >= due));
            });
        }
        while fired.borrow().len() < 5 {
            core.sleep(MILLISECOND).await;
        }
        fired.take()
    });
    assert_eq!(core.join().unwrap(), [0, 1, 2, 3, 4].map(|number| (number, true)));
}

fn timers_that_were_moved_or_dropped_wake_no_core(backend: IoBackend) {
    const TIMERS: u32 = 50;
    let core = start(backend, |core| async move {
        let now = Instant::now();
        let mut moved = Timer::new();
        poll_fn(|context| {
            for due in (1..=TIMERS).map(|number| Some(now + number * 2 * MILLISECOND)) {
                let _ = (moved.poll_at(context, due), Timer::new().poll_at(context, due));
            }
            assert!(moved.poll_at(context, None).is_pending());
            Poll::Ready(())
        })
        .await;
        let before = sleeps();
        core.sleep(3 * TIMERS * MILLISECOND).await;
        sleeps() - before
    });
    let sleeps = core.join().unwrap();
    assert!((1..u64::from(TIMERS) / 5).contains(&sleeps), "it went to sleep {sleeps} times");
}

fn tasks_end_with_their_core_whether_they_wait_or_run(backend: IoBackend) {
    let held = Arc::new(());
    let waiting = Arc::clone(&held);
    let running = Arc::clone(&held);
    let core = start(backend, |core| async move {
        core.spawn(async move {
            let _held = waiting;
            pending().await
        });
        let own = core.clone();
        core.spawn(async move {
            let _held = running;
            loop {
                own.yield_now().await;
            }
        });
        core.yield_now().await;
    });
    core.join().unwrap();
    assert_eq!(Arc::strong_count(&held), 1);
}

fn a_waker_may_outlive_its_task_and_its_core(backend: IoBackend) {
    let (sender, wakers) = mpsc::channel();
    let core = start(backend, |core| async move {
        let (ended, waker) = oneshot::channel();
        core.spawn(async move { ended.send(own_waker().await).unwrap() });
        let waker = waker.await.unwrap();
        waker.wake_by_ref();
        // Had it counted a task as ready, the core would never sleep again.
        let before = sleeps();
        core.sleep(200 * MILLISECOND).await;
        sender.send(waker).unwrap();
        sleeps() > before
    });
    assert!(core.join().unwrap());
    wakers.recv().unwrap().wake();
}

tests![
    two_cores_wake_each_other_again_and_again,
    cross_thread_wake_ups_reach_a_busy_core,
    background_tasks_run_beside_a_busy_task_and_keep_an_idle_core_awake,
    timers_fire_in_the_order_of_their_times_and_never_early,
    timers_that_were_moved_or_dropped_wake_no_core,
    tasks_end_with_their_core_whether_they_wait_or_run,
    a_waker_may_outlive_its_task_and_its_core
];
