//! Latency and datagram counts under loss. All times are virtual.

mod network;

use super::*;
use network::{Outcome, REQUESTS, Scenario};
use quinn_proto::congestion::{ControllerFactory, CubicConfig};
use std::time::Instant;

const MS: Duration = Duration::from_millis(1);
const GET: Scenario = Scenario {
    round_trip: MS,
    loss_permille: 10,
    datagram_time: Duration::ZERO,
    capacity: usize::MAX,
    in_flight: 1,
    request_bytes: 150,
    response_bytes: 1100,
    service_time: Duration::ZERO,
    wakeup_interval: Duration::from_micros(1),
};
/// The response waits for replication to another zone.
const PUT: Scenario =
    Scenario { request_bytes: 1100, response_bytes: 80, service_time: Duration::from_micros(1300), ..GET };

/// The settings of release 564a2dec.
fn released() -> TransportConfig {
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(4));
    let mut cubic = CubicConfig::default();
    cubic.initial_window(128 * 1024);
    let mut transport = TransportConfig::default();
    transport
        .initial_rtt(50 * MS)
        .ack_frequency_config(Some(acks))
        .congestion_controller_factory(Arc::new(cubic));
    transport
}

fn run(scenario: Scenario) -> Outcome {
    scenario.run(transport_config(), transport_config())
}

#[test]
fn light_loss_costs_a_few_round_trips() {
    for scenario in [GET, PUT] {
        for in_flight in [1, 4, 64] {
            assert!(run(Scenario { in_flight, ..scenario }).p99 <= 8 * MS);
        }
    }
    assert!(run(Scenario { response_bytes: 30_000, ..GET }).p99 <= 8 * MS);
}

#[test]
fn a_released_peer_is_no_slower_than_before() {
    let before = GET.run(released(), released()).p99;
    assert!(before > 25 * MS);
    assert!(GET.run(transport_config(), released()).p99 <= before);
    assert!(GET.run(released(), transport_config()).p99 <= before);
}

#[test]
fn without_loss_a_request_takes_two_datagrams_on_short_and_long_paths() {
    for scenario in [GET, PUT] {
        for round_trip in [MS / 10, MS, 100 * MS] {
            let outcome = run(Scenario { round_trip, loss_permille: 0, ..scenario });
            assert!(outcome.datagrams <= 2 * REQUESTS + REQUESTS / 100);
        }
    }
}

#[test]
fn a_long_path_recovers_from_loss_no_slower_than_before() {
    let scenario = Scenario { round_trip: 100 * MS, ..GET };
    assert!(run(scenario).p99 <= scenario.run(released(), released()).p99);
}

#[test]
fn a_sender_backs_off_from_a_congested_path() {
    let outcome =
        run(Scenario { loss_permille: 0, capacity: 16, in_flight: 64, response_bytes: 8000, ..GET });
    assert!((1..outcome.datagrams / 20).contains(&outcome.dropped));
}

#[test]
fn an_ecn_mark_or_persistent_congestion_removes_the_floor() {
    for (is_persistent, lost_bytes, holds) in [(false, 1200, true), (false, 0, false), (true, 1200, false)] {
        let now = Instant::now();
        let mut controller = Arc::new(adaptive::Factory).build(now, 1200);
        controller.on_congestion_event(now, now, is_persistent, lost_bytes);
        assert_eq!(controller.window() == INITIAL_WINDOW_BYTES - lost_bytes, holds);
    }
}

/// 16 MB between regions, a quarter of it in flight.
const BULK: Scenario = Scenario {
    round_trip: Duration::from_millis(80),
    loss_permille: 1,
    in_flight: 512,
    request_bytes: 8000,
    ..PUT
};

fn run_bulk(scenario: Scenario, config: fn() -> TransportConfig) -> Outcome {
    let [client, server] = [config(), config()].map(|mut config| {
        config.stream_receive_window(VarInt::from_u32(8 << 20));
        config
    });
    scenario.run(client, server)
}

#[test]
fn light_loss_between_regions_does_not_collapse_throughput() {
    // 67 MB, because CUBIC takes a dozen losses to give up the window of the warm-up.
    let scenario = Scenario { in_flight: 128, request_bytes: 32_000, ..BULK };
    assert!(run_bulk(scenario, released).elapsed > 16_000 * MS);
    assert!(run_bulk(scenario, transport_config).elapsed < 4000 * MS);
    assert!(run_bulk(scenario, wide_area_transport_config).elapsed < 4000 * MS);
    assert!(run_bulk(Scenario { loss_permille: 5, ..BULK }, wide_area_transport_config).elapsed < 2000 * MS);
}

#[test]
fn late_wakeups_between_regions_do_not_freeze_the_window() {
    // Ten packets per wakeup would take 23 s.
    let scenario = Scenario { wakeup_interval: 20 * MS, loss_permille: 0, ..BULK };
    assert!(run_bulk(scenario, wide_area_transport_config).elapsed < 8000 * MS);
}

#[test]
fn a_slow_link_between_regions_is_filled_but_not_flooded() {
    for capacity in [50, usize::MAX] {
        let outcome = run_bulk(Scenario { datagram_time: MS, capacity, ..BULK }, wide_area_transport_config);
        // The link needs 12 s.
        assert!(outcome.elapsed < 16_000 * MS);
        assert!(outcome.dropped < outcome.datagrams / 25);
        assert!(outcome.queueing_max < 150 * MS);
    }
}
