//! The queues of a router's workers in front of one slow node, in virtual time.

use super::*;
use std::cell::RefCell;
use std::rc::Rc;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const BODY: &[u8] = br#"{"TableName":"ships"}"#;
const SERVICE_TIME: Duration = Duration::from_millis(111);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// A node that serves nine Scans per second in order, also those that no client awaits.
struct Rig {
    workers: Vec<Admission>,
    free_at: Cell<Instant>,
    /// The latency of each request, or `None` if it was rejected.
    outcomes: RefCell<Vec<Option<Duration>>>,
}

#[derive(Clone, Copy, Debug)]
enum Disconnect {
    /// By a proxy.
    Hidden,
    /// An HTTP/1 client closes its connection.
    Closes,
    /// An HTTP/2 client resets its stream, which drops the request.
    Resets,
}

impl Rig {
    fn new(workers: usize) -> Rc<Rig> {
        let overloads = Overloads::new();
        Rc::new(Rig {
            workers: (0..workers).map(|_| Admission::sharing(&overloads)).collect(),
            free_at: Cell::new(Instant::now()),
            outcomes: RefCell::default(),
        })
    }

    async fn scan(&self, worker: usize, disconnect: Disconnect) {
        let admission = &self.workers[worker % self.workers.len()];
        let body = Bytes::from_static(BODY);
        let began = Instant::now();
        let served = Box::pin(async {
            self.free_at.set(self.free_at.get().max(Instant::now()) + SERVICE_TIME);
            sleep_until(self.free_at.get()).await;
            admission.record(Operation::Scan, BODY, Cost { bytes: 1_000_000, response_bytes: 0 });
            Ok(())
        });
        let has_closed = || matches!(disconnect, Disconnect::Closes) && began.elapsed() > CLIENT_TIMEOUT;
        let request = async {
            let costly = admission.classify(Operation::Scan, BODY, || admission.now_us())?.unwrap();
            admission.run(costly, (Operation::Scan, &body), false, has_closed, served).await
        };
        let limit = if matches!(disconnect, Disconnect::Resets) { CLIENT_TIMEOUT } else { 10 * TIMEOUT };
        let is_served = matches!(timeout(limit, request).await, Ok(Ok(())));
        self.outcomes.borrow_mut().push(is_served.then(|| began.elapsed()));
    }

    /// Sends Poisson arrivals at a multiple of the capacity. Returns the share of the capacity that was in time.
    async fn open_loop(self: &Rc<Self>, factor: f64, seconds: u64, disconnect: Disconnect, seed: u64) -> f64 {
        let length = Duration::from_secs(seconds);
        let end = Instant::now() + length;
        let mut requests = JoinSet::new();
        for number in (0u64..).take_while(|_| Instant::now() < end) {
            let random = xxh3_64_with_seed(&number.to_le_bytes(), seed);
            let uniform = ((random >> 32) + 1) as f64 / (1u64 << 32) as f64;
            sleep(SERVICE_TIME.mul_f64(-uniform.ln() / factor)).await;
            let rig = self.clone();
            requests.spawn_local(async move { rig.scan(random as usize, disconnect).await });
        }
        requests.join_all().await;
        let in_time = self.outcomes.take().into_iter().flatten().filter(|latency| *latency <= CLIENT_TIMEOUT);
        in_time.count() as f64 / length.div_duration_f64(SERVICE_TIME)
    }

    /// Runs clients that start `spacing` apart. Returns the longest latency, or `None` if a request was rejected.
    async fn closed_loop(self: &Rc<Self>, clients: usize, spacing: Duration) -> Option<Duration> {
        let end = Instant::now() + Duration::from_secs(30);
        let mut tasks = JoinSet::new();
        for client in 0..clients {
            let rig = self.clone();
            tasks.spawn_local(async move {
                while Instant::now() < end {
                    rig.scan(client, Disconnect::Hidden).await;
                    sleep(Duration::from_millis(1)).await;
                }
            });
            sleep(spacing).await;
        }
        tasks.join_all().await;
        let latencies: Option<Vec<Duration>> = self.outcomes.take().into_iter().collect();
        latencies?.into_iter().max()
    }
}

#[tokio::test(start_paused = true)]
async fn half_the_capacity_is_in_time_at_three_times_the_load() {
    let check = async {
        for disconnect in [Disconnect::Hidden, Disconnect::Closes, Disconnect::Resets] {
            for (workers, seed) in
                [1, 2].into_iter().flat_map(|workers| (0..5).map(move |seed| (workers, seed)))
            {
                let share = Rig::new(workers).open_loop(3.0, 12, disconnect, seed).await;
                assert!(share >= 0.5, "{disconnect:?}, {workers} workers, seed={seed}: {share}");
            }
        }
    };
    LocalSet::new().run_until(check).await;
}

#[tokio::test(start_paused = true)]
async fn a_lasting_overload_is_noticed_even_if_it_is_mild_or_spread_over_many_workers() {
    let check = async {
        for (workers, factor) in [(1, 1.5), (2, 1.5), (4, 3.0)] {
            let share = Rig::new(workers).open_loop(factor, 90, Disconnect::Hidden, 0).await;
            assert!(share >= 0.5, "{workers} workers at {factor} times: {share}");
        }
    };
    LocalSet::new().run_until(check).await;
}

#[tokio::test(start_paused = true)]
async fn a_fixed_number_of_clients_is_served_in_order() {
    let check = async {
        for (workers, clients) in [(1, 8), (1, 28), (2, 16), (2, 28), (4, 48)] {
            let longest = Rig::new(workers).closed_loop(clients, Duration::ZERO).await;
            // Each waits for all others once. The margin is for the start, when workers admit at different times.
            let round = SERVICE_TIME * (clients as u32 + 3);
            assert!(longest.is_some_and(|longest| longest <= round), "{workers}, {clients}: {longest:?}");
        }
    };
    LocalSet::new().run_until(check).await;
}

#[tokio::test(start_paused = true)]
async fn clients_that_start_one_by_one_are_not_rejected() {
    let check = async {
        for spacing in [20, 50, 100, 200, 400].map(Duration::from_millis) {
            for workers in [1, 2] {
                let longest = Rig::new(workers).closed_loop(24, spacing).await;
                assert!(longest.is_some(), "{workers} workers, {spacing:?} apart");
            }
        }
    };
    LocalSet::new().run_until(check).await;
}

#[tokio::test(start_paused = true)]
async fn under_overload_a_request_that_waits_for_a_partition_still_returns_its_credit() {
    let admission = Admission::new();
    let body = Bytes::from_static(BODY);
    admission.record(Operation::Scan, BODY, Cost { bytes: 1_000_000, response_bytes: 0 });
    let classify = || admission.classify(Operation::Scan, BODY, || admission.now_us()).unwrap().unwrap();
    let run = |running| admission.run(classify(), (Operation::Scan, &body), false, || false, running);
    let lasting = |time| {
        Box::pin(async move {
            sleep(time).await;
            Ok(())
        })
    };
    classify().queue.spare_nodes(u64::MAX);
    run(lasting(Duration::from_millis(5))).await.unwrap();
    let began = Instant::now();
    tokio::select! {
        biased;
        _ = run(lasting(TIMEOUT)) => unreachable!(),
        healthy = run(lasting(Duration::ZERO)) => healthy.unwrap(),
    }
    assert_eq!(began.elapsed(), Hold::least(1_000_000));
}
