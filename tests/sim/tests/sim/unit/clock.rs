//! Tests of `clock`.

use evenkeel_sim::clock::Clock;

#[test]
fn true_time_is_the_inverse_of_local_time() {
    for fast_ppm in [-4000, -1, 0, 1, 4000] {
        let mut clock = Clock::new(1_000, 50, fast_ppm);
        clock.set_rate(77_777, fast_ppm / 2);
        for local_ns in [clock.local_ns(77_777), 100_000, 999_999_999, 77_777_777_777] {
            let true_ns = clock.true_ns(local_ns);
            assert!(clock.local_ns(true_ns) >= local_ns, "{fast_ppm} {local_ns}");
            assert!(true_ns == 77_777 || clock.local_ns(true_ns - 1) < local_ns, "{fast_ppm} {local_ns}");
        }
    }
}

#[test]
fn a_paused_clock_resumes_where_it_stopped() {
    let mut clock = Clock::new(0, 10, 0);
    assert_eq!(clock.pause(5, 100), 105);
    assert_eq!(clock.pause(50, 20), 125);
    clock.set_rate(60, 0);
    assert_eq!([5, 125, 130].map(|true_ns| clock.local_ns(true_ns)), [15, 15, 20]);
    clock.pause(130, 100);
    clock.resume(140);
    assert_eq!(clock.local_ns(141), 21);
}

#[test]
fn a_clock_does_not_jump_when_its_rate_changes() {
    let mut clock = Clock::new(0, 0, 4000);
    let before = clock.local_ns(1_000_000_007);
    clock.set_rate(1_000_000_007, -4000);
    assert_eq!(clock.local_ns(1_000_000_007), before);
    assert_eq!(before, 1_004_000_007);
}
