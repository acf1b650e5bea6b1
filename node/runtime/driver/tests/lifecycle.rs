//! Starting, running and ending a core.

use crate::{on_a_core, start};
use evenkeel_driver::{CoreConfig, CoreError, IoBackend, Placement, processors, run_core};
use evenkeel_host::Runtime;
use std::{cell::Cell, rc::Rc, time::Duration};

fn a_core_returns_what_its_future_returns(backend: IoBackend) {
    let core = start(backend, |core| async move {
        let runtime = core.runtime();
        let before = runtime.now_ns();
        assert!(core.background().now_ns() >= before, "all runtimes of a core tell the same time");
        runtime.sleep(Duration::from_millis(1)).await;
        let done = Rc::new(Cell::new(false));
        runtime.spawn({
            let done = Rc::clone(&done);
            async move { done.set(true) }
        });
        core.yield_now().await;
        (core.runtime().now_ns() - before, done.get())
    });
    let (slept_ns, spawned) = core.join().unwrap();
    assert!(slept_ns >= 1_000_000 && spawned, "slept {slept_ns} ns, spawned {spawned}");
}

fn timers_fire_while_a_task_stays_busy(backend: IoBackend) {
    let core = start(backend, |core| async move {
        let done = Rc::new(Cell::new(false));
        core.spawn({
            let core = core.clone();
            let done = Rc::clone(&done);
            async move {
                core.sleep(Duration::from_millis(3)).await;
                done.set(true);
            }
        });
        while !done.get() {
            core.yield_now().await;
        }
    });
    core.join().unwrap();
}

fn a_panic_is_reported_with_its_message(backend: IoBackend) {
    let core = start(backend, |_| async { panic!("no way on from here") });
    let error = core.join().unwrap_err();
    assert!(matches!(error, CoreError::Panicked { .. }), "{error}");
}

fn cores_release_their_resources(backend: IoBackend) {
    for _ in 0..20 {
        start(backend, |_| async {}).join().unwrap();
    }
}

fn a_pinned_core_runs_on_one_cpu(backend: IoBackend) {
    let cpu = *processors().last().unwrap();
    let config = CoreConfig { name: "pinned".to_owned(), placement: Placement::Fixed(cpu), backend };
    assert_eq!(run_core(config, |_| async { processors() }).unwrap().join().unwrap(), [cpu]);
}

fn a_blocking_task_is_observed_as_a_long_turn(backend: IoBackend) {
    const STALL: Duration = Duration::from_millis(20);
    on_a_core(backend, |core| async move {
        let longest = Rc::new(Cell::new(Duration::ZERO));
        let observed = Rc::clone(&longest);
        core.observe_turns(move |turn| observed.set(observed.get().max(turn)));
        std::thread::sleep(STALL);
        core.sleep(STALL).await;
        assert!(longest.get() >= STALL, "{longest:?}");
    });
}

tests![
    a_core_returns_what_its_future_returns,
    timers_fire_while_a_task_stays_busy,
    a_panic_is_reported_with_its_message,
    cores_release_their_resources,
    a_pinned_core_runs_on_one_cpu,
    a_blocking_task_is_observed_as_a_long_turn
];
