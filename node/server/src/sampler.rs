//! Takes a node's monitoring samples for the console. Each shard measures itself, and the first one stores the sum.
//! The first one also logs the elections of all.

use crate::core_types::CoreService;
use crate::election_log::ElectionLog;
use evenkeel_host::Runtime;
use evenkeel_model::ShardId;
use evenkeel_model::cold::SortedMap;
use evenkeel_node_service::meters::RequestTally;
use evenkeel_partition::LeaderChanges;
use evenkeel_process::samples::{Detail, Hazards, INTERVAL, NodeUsage, Rates, Sample, Source, Summary};
use evenkeel_process::{ProcessUsage, thread_cpu_time};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Rounds are about a second apart; one that is slightly early still takes its sample.
const ROUND_JITTER: Duration = Duration::from_millis(500);
/// The most tables in a sample; the busiest are kept.
const TABLES_MAX: usize = 1000;

/// The latest measurement of each shard of a node.
pub type Measurements = Arc<Mutex<SortedMap<ShardId, Arc<Measurement>>>>;

/// One shard's figures.
pub struct Measurement {
    shard: ShardId,
    at: Instant,
    usage: NodeUsage,
    native: Rates,
    denied: f32,
    tables: Vec<(u64, Rates)>,
    leader_changes: LeaderChanges,
}

/// One shard's sampler.
pub struct Sampler {
    measurements: Measurements,
    hazards: Hazards,
    memory_bytes_max: Option<u64>,
    sequence: u64,
    sampled_at: Instant,
    cpu_time: Duration,
    denied_count: u64,
    elections: ElectionLog,
}

impl Sampler {
    /// Starts the first interval. Call this on the shard's thread.
    pub fn new(measurements: Measurements, hazards: Hazards) -> Sampler {
        Sampler {
            measurements,
            hazards,
            memory_bytes_max: evenkeel_driver::memory_bytes(),
            sequence: 0,
            sampled_at: Instant::now(),
            cpu_time: thread_cpu_time().unwrap_or_default(),
            denied_count: 0,
            elections: ElectionLog::default(),
        }
    }

    /// Takes a sample if one is due. Call this once per second.
    pub fn tick(&mut self, service: &CoreService, free_bytes: impl FnOnce() -> u64) {
        let span = self.sampled_at.elapsed();
        let place = service.context.identity.place;
        if span + ROUND_JITTER < INTERVAL {
            return;
        }
        self.sampled_at += span;
        let own = Arc::new(self.measure(service, span, free_bytes()));
        let mut measurements = self.measurements.lock().unwrap_or_else(PoisonError::into_inner);
        measurements.insert(place.shard, own);
        if place.shard != ShardId(0) {
            return;
        }
        let shards: Vec<_> = measurements.values().cloned().collect();
        drop(measurements);
        for measurement in &shards {
            self.elections.observe(measurement.shard, &measurement.leader_changes);
        }
        self.elections.write(place.node, self.sampled_at);
        let (summary, mut detail) = self.sum(&shards);
        detail.router_silent_ms = service.samples.router_silent_ms();
        let source = Source::Node(place.node.0, service.context.node.incarnation);
        self.sequence += 1;
        service.samples.store_sample(
            &Sample::encode(&source, self.sequence, span, summary),
            &Sample::encode(&source, self.sequence, span, detail),
        );
    }

    fn measure(&mut self, service: &CoreService, span: Duration, free_bytes: u64) -> Measurement {
        let cpu_time = thread_cpu_time().unwrap_or(self.cpu_time);
        let busy = cpu_time.saturating_sub(std::mem::replace(&mut self.cpu_time, cpu_time));
        let now_ms = service.context.runtime.wall_ns() / 1_000_000;
        let archived_ms = service.context.archive.state().sent_ms;
        let usage = NodeUsage {
            cpu: busy.div_duration_f32(span).min(1.0),
            used_bytes: service.context.shard.disk_use().used_bytes,
            free_bytes,
            leaders: service.context.shard.leader_count(),
            replica_lag_ms: service
                .heartbeats
                .health()
                .lag_ms
                .iter()
                .map(|(node, lag_ms)| (node.0, *lag_ms))
                .collect(),
            index_lag_ms: service.changes.lag_ms.get(),
            archive_lag_ms: (archived_ms > 0).then(|| now_ms.saturating_sub(archived_ms)),
            ..NodeUsage::default()
        };
        let rates = |RequestTally { requests: [reads, writes], throttled }| {
            let [reads, writes, throttled] =
                [reads, writes, throttled].map(|count| count as f32 / span.as_secs_f32());
            Rates { reads, writes, throttled, failed: 0.0 }
        };
        let counts = &service.context.counts;
        let [reads, writes] =
            counts.native_failures.each_ref().map(|count| count.take() as f32 / span.as_secs_f32());
        let mut native = Rates { reads, writes, failed: reads + writes, throttled: 0.0 };
        let mut tables = Vec::new();
        let denied = counts.denied.get() - std::mem::replace(&mut self.denied_count, counts.denied.get());
        for (table, [routed, direct]) in service.admission.meters.take_requests() {
            native.add(rates(direct), 1.0);
            let mut both = rates(routed);
            both.add(rates(direct), 1.0);
            tables.push((table.0, both));
        }
        Measurement {
            shard: service.context.identity.place.shard,
            at: self.sampled_at,
            usage,
            native,
            denied: denied as f32 / span.as_secs_f32(),
            tables: busiest(tables),
            leader_changes: service.context.shard.leader_changes(),
        }
    }

    fn sum(&self, shards: &[Arc<Measurement>]) -> (Summary, Detail) {
        let mut requests = Rates::default();
        let mut tables = SortedMap::<u64, Rates>::new();
        let mut denied = 0.0;
        let mut node = NodeUsage {
            memory_bytes: ProcessUsage::read().map_or(0, |usage| usage.resident_bytes),
            memory_bytes_max: self.memory_bytes_max,
            ..NodeUsage::default()
        };
        for shard in shards {
            let usage = &shard.usage;
            node.cpu += usage.cpu / shards.len() as f32;
            node.cpu_max = node.cpu_max.max(usage.cpu);
            node.leaders += usage.leaders;
            node.used_bytes += usage.used_bytes;
            node.free_bytes = node.free_bytes.saturating_add(usage.free_bytes);
            node.index_lag_ms = node.index_lag_ms.max(usage.index_lag_ms);
            node.archive_lag_ms = node.archive_lag_ms.max(usage.archive_lag_ms);
            for (follower, lag_ms) in &usage.replica_lag_ms {
                let greatest = node.replica_lag_ms.entry(*follower).or_default();
                *greatest = (*greatest).max(*lag_ms);
            }
            // A stalled shard serves nothing.
            if shard.at.elapsed() < 2 * INTERVAL {
                requests.add(shard.native, 1.0);
                denied += shard.denied;
                for (id, rates) in shard.tables.iter() {
                    tables.entry(*id).or_default().add(*rates, 1.0);
                }
            }
        }
        let table_ids = busiest(tables.into_iter().collect()).into_iter().collect();
        (
            Summary { requests, node: Some(node), ..Summary::default() },
            Detail { table_ids, others: requests, denied, hazards: self.hazards, ..Detail::default() },
        )
    }
}

fn busiest(mut tables: Vec<(u64, Rates)>) -> Vec<(u64, Rates)> {
    if tables.len() > TABLES_MAX {
        tables.select_nth_unstable_by(TABLES_MAX, |(_, one), (_, other)| {
            (other.reads + other.writes).total_cmp(&(one.reads + one.writes))
        });
        tables.truncate(TABLES_MAX);
    }
    tables
}
