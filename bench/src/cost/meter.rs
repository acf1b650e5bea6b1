//! Sends requests to a cluster and attributes its servers' work to them.

use super::cluster::{Cluster, Server};
use super::operations::OperationSlot;
use super::report::{Metric, Role, Sample};
use super::{Case, Request};
use crate::error::{BenchError, InPhase};
use crate::http::{self, HttpSlot};
use crate::items::{self, Numbers, Template};
use crate::load::{Outcome, Slot};
use crate::native::{Access, NativeSlot};
use evenkeel_client_core::Client;
use evenkeel_http::Connections;
use evenkeel_load::Span;
use evenkeel_model::cold::SortedMap;
use futures_util::future::try_join_all;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

const PHASE: &str = "requests";
/// Lets connections, route caches and buffers reach their steady state.
const WARM_UP_WAVES: u32 = 16;
/// Followers apply the last writes, and peers acknowledge the last packets, within this time.
const DRAIN: Duration = Duration::from_millis(30);
/// A multiple of the periods of the servers' timers.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
const IDLE_PERIODS: u32 = 3;
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// The load of one round.
#[derive(Clone, Copy)]
pub enum Load {
    /// All workers send a request at once and wait for each other, this many times. Batch sizes then depend little on
    /// the machine's speed.
    Waves(u32),
    /// Each worker sends its next request as soon as it has a response.
    ClosedLoop(Duration),
}

/// A cluster, and what it does per second without requests.
pub struct Meter<'a> {
    cluster: &'a Cluster,
    client: Client,
    /// With the plain router, and with the secure one.
    idle: [Sample; 2],
}

/// The connections of one case.
pub struct Workers {
    is_secure: bool,
    workers: Vec<Worker>,
    /// Requests so far, including the warm-up.
    pub sent: u64,
}

enum Worker {
    Native(NativeSlot),
    Http(HttpSlot),
    Nested(OperationSlot, Request),
    Secure { connections: Rc<Connections>, numbers: Numbers, request: Template },
}

impl<'a> Meter<'a> {
    pub async fn new(cluster: &'a Cluster) -> Result<Meter<'a>, BenchError> {
        let client = Client::connect(cluster.table.config.clone()).await.phase(PHASE)?;
        let mut meter = Meter { cluster, client, idle: Default::default() };
        // The quietest period counts, because others may include startup work or a flush.
        for _ in 0..IDLE_PERIODS {
            let ((), totals, seconds) = meter.during(sleep(IDLE_PERIOD)).await;
            for (idle, totals) in meter.idle.iter_mut().zip(totals) {
                for (key, total) in totals {
                    let least = idle.entry(key).or_insert(f64::MAX);
                    *least = least.min(total / seconds);
                }
            }
        }
        Ok(meter)
    }

    /// Opens and warms up the connections of a case.
    pub async fn connect(&self, Case { request, in_flight }: Case) -> Result<Workers, BenchError> {
        let Cluster { table, plain_router: (_, address), secure_router: (_, endpoint), .. } = self.cluster;
        if self.cluster.storage.is_cold {
            // A comparison flushes every replica's memtable.
            for listed in self.client.admin().partitions().await.phase(PHASE)? {
                self.client.compare_replicas(listed.partition, |_| ()).await.phase(PHASE)?;
            }
        }
        let access =
            if matches!(request, Request::Put | Request::PutItem) { Access::Put } else { Access::Get };
        let workers = match request {
            Request::Get | Request::Put => {
                table.slots(&self.client, access, in_flight).await?.into_iter().map(Worker::Native).collect()
            }
            Request::GetItem | Request::PutItem => {
                let slots = http::slots(*address, access, in_flight, &table.versions).await?;
                slots.into_iter().map(Worker::Http).collect()
            }
            Request::SecureGetItem => {
                let connections = Rc::new(Connections::lazy(endpoint.clone(), in_flight));
                let worker = |slot| Worker::Secure {
                    connections: Rc::clone(&connections),
                    numbers: Numbers::of(slot, in_flight),
                    request: Template::new(items::get_body(items::TABLE)),
                };
                (0..in_flight).map(worker).collect()
            }
            _ => {
                let table = request.table().expect("the other requests work on nested items");
                let slots = try_join_all(
                    (0..in_flight).map(|worker| OperationSlot::connect(*address, table, worker)),
                )
                .await?;
                slots.into_iter().map(|slot| Worker::Nested(slot, request)).collect()
            }
        };
        let mut workers = Workers { is_secure: request == Request::SecureGetItem, workers, sent: 0 };
        workers.run(Load::Waves(WARM_UP_WAVES)).await?;
        Ok(workers)
    }

    /// Runs one round and returns the cost per request.
    pub async fn round(&self, workers: &mut Workers, load: Load) -> Result<Sample, BenchError> {
        let (requests, totals, seconds) = self.during(workers.run(load)).await;
        let (requests, router) = (requests? as f64, usize::from(workers.is_secure));
        Ok(combine(&totals[router], &self.idle[router], |total, idle| {
            (total - idle * seconds).max(0.0) / requests
        }))
    }

    /// Awaits `work`. Also returns what the servers did meanwhile, for each router, and the seconds that it took.
    async fn during<T>(&self, work: impl Future<Output = T>) -> (T, [Sample; 2], f64) {
        let routers = [&self.cluster.plain_router.0, &self.cluster.secure_router.0];
        // Reading the lookup count makes the nodes work, so it encloses the other readings.
        let lookups_before = self.lookups().await;
        let (before, began) = (routers.map(|router| self.sample(router)), Instant::now());
        let result = work.await;
        let (after, took) = (routers.map(|router| self.sample(router)), began.elapsed());
        let lookups = self.lookups().await.zip(lookups_before).map(|(after, before)| (after - before) as f64);
        let totals = [0, 1].map(|router| {
            let mut totals = combine(&after[router], &before[router], |after, before| after - before);
            totals.extend(lookups.map(|count| ((Role::Nodes, Metric::Lookups), count)));
            totals
        });
        (result, totals, took.as_secs_f64())
    }

    fn sample(&self, router: &Server) -> Sample {
        let nodes = self.cluster.nodes.iter().map(Server::sample);
        let nodes = nodes.reduce(|sum, node| combine(&sum, &node, |a, b| a + b)).unwrap_or_default();
        let of = |role| move |(metric, total)| ((role, metric), total);
        nodes
            .into_iter()
            .map(of(Role::Nodes))
            .chain(router.sample().into_iter().map(of(Role::Router)))
            .collect()
    }

    async fn lookups(&self) -> Option<u64> {
        let cores = self.client.metadata_on_cores().await.ok()?;
        cores.into_iter().map(|core| Some(core.state.ok()?.look_ups)).sum()
    }
}

/// Combines the values that both sides have.
pub fn combine<K: Ord + Copy>(
    left: &SortedMap<K, f64>,
    right: &SortedMap<K, f64>,
    with: impl Fn(f64, f64) -> f64,
) -> SortedMap<K, f64> {
    left.iter().filter_map(|(key, left)| Some((*key, with(*left, *right.get(key)?)))).collect()
}

impl Workers {
    /// Returns the number of requests. All must succeed.
    async fn run(&mut self, load: Load) -> Result<u64, BenchError> {
        let (waves, lasts) = match load {
            Load::Waves(waves) => (waves, Duration::ZERO),
            Load::ClosedLoop(lasts) => (1, lasts),
        };
        let (span, mut requests) = (Span::new(lasts).at_least(1), 0);
        for _ in 0..waves {
            // Tokio's task budget would split the wave.
            let wave = unconstrained(try_join_all(self.workers.iter_mut().map(|worker| worker.run(&span))));
            requests +=
                timeout(lasts + STUCK_AFTER, wave).await.phase(PHASE)?.phase(PHASE)?.iter().sum::<u64>();
        }
        sleep(DRAIN).await;
        self.sent += requests;
        Ok(requests)
    }
}

impl Worker {
    /// Returns the number of requests.
    async fn run(&mut self, span: &Span) -> Result<u64, String> {
        span.repeat(sleep, async |_| self.operate().await.into_result()).await
    }

    async fn operate(&mut self) -> Outcome {
        match self {
            Worker::Native(slot) => slot.operate().await,
            Worker::Http(slot) => slot.operate().await,
            Worker::Nested(slot, request) => {
                slot.send(*request).await.map_or_else(Outcome::Failed, |()| Outcome::Right)
            }
            Worker::Secure { connections, numbers, request } => {
                match connections.ask("GetItem", request.fill(numbers.take(), 0).to_vec()).await {
                    Ok(body) if body.starts_with(br#"{"Item":"#) => Outcome::Right,
                    Ok(_) => Outcome::Wrong("GetItem returned no item".to_owned()),
                    Err(fault) => Outcome::Failed(fault.to_string()),
                }
            }
        }
    }
}
