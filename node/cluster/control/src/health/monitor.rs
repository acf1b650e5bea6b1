//! Samples one shard's replicas and background jobs for its reports, its metrics and its log.

use super::lag::LagTracker;
use crate::limits::NODE_SUSPECT_AFTER;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::{CollectByInsert, IndirectSort, SortedMap};
use evenkeel_model::{NodeId, PartitionId, ShardAddr};
use evenkeel_partition::{Job, JobFailure, LeadershipWatch, ReplicaHealth, Shard};
use evenkeel_wire::message::{
    FailingJob, HealthReportAck, PreparedTransaction, ReplicaCondition, ReplicaProblem, ShardHealth,
    ShardReportAck,
};
use std::collections::BTreeSet;
use std::rc::Rc;

/// A sample is reused for this long. Reports and metrics each request one per second.
const SAMPLE_REUSED_NS: u64 = 800_000_000;
/// After a restart, leaders need this long to report which replicas of the shard are behind.
const STARTING_NS: u64 = 3_000_000_000;
/// Each kind of failing job is logged at most this often.
const LOG_INTERVAL_NS: u64 = 60_000_000_000;
/// Replicas per sample that are checked in rotation, without any sign of a problem.
const ROTATION_REPLICAS: usize = 128;
/// The most replicas in one report, at 23 bytes each.
const REPORTED_REPLICAS_MAX: usize = 1024;
/// The most failing jobs in one report, and the most reasons for a quarantine.
const REPORTED_TEXTS_MAX: usize = 8;

/// The health of a shard at one moment.
#[derive(Debug, Default)]
pub struct Sample {
    pub health: ShardHealth,
    /// Replicas here that are receiving a snapshot.
    pub receiving_count: u64,
    /// Followers of partitions led here that are out of sync.
    pub lagging_count: u64,
    /// The greatest lag among followers of partitions led here, by the follower's node. Zeros are omitted.
    pub lag_ms: SortedMap<NodeId, u64>,
    /// Failing jobs, in the order of [`Job::ALL`].
    pub job_counts: [u64; Job::ALL.len()],
}

pub struct Monitor {
    own: ShardAddr,
    led_watch: LeadershipWatch,
    trackers: SortedMap<PartitionId, LagTracker>,
    /// Partitions that the next sample must include.
    pending: BTreeSet<PartitionId>,
    /// The last partition that was checked in rotation.
    cursor: Option<PartitionId>,
    /// When the shard restarted, until it has caught up.
    restarted_ns: Option<u64>,
    /// Whether the catalogue's leader knows of a lagging replica on this shard.
    is_behind: bool,
    log_due_ns: [u64; Job::ALL.len()],
    latest: Option<(u64, Rc<Sample>)>,
}

impl Monitor {
    /// The monitor of a shard that has just been opened.
    pub fn new<D: Disk, R: Runtime>(own: ShardAddr, shard: &Shard<D, R>, now_ns: u64) -> Monitor {
        let (trackers, pending, cursor, log_due_ns, latest) = Default::default();
        let led_watch = shard.watch_led();
        let restarted_ns = shard.has_replicated_data().then_some(now_ns);
        Monitor {
            own,
            led_watch,
            trackers,
            pending,
            cursor,
            restarted_ns,
            is_behind: false,
            log_due_ns,
            latest,
        }
    }

    /// Handles the response to a health report, and returns the heartbeat response within it.
    pub fn on_ack(&mut self, reply: HealthReportAck) -> ShardReportAck {
        self.is_behind = reply.is_behind;
        reply.heard
    }

    /// The current sample. Call this at least once per second.
    pub fn sample<D: Disk, R: Runtime>(&mut self, shard: &Shard<D, R>, now_ns: u64) -> Rc<Sample> {
        if let Some((_, sample)) = self.latest.as_ref().filter(|(at_ns, _)| now_ns < at_ns + SAMPLE_REUSED_NS)
        {
            return Rc::clone(sample);
        }
        let mut sample = Sample::default();
        self.add_stopped_replicas(shard, &mut sample.health);
        self.add_running_replicas(shard, now_ns, &mut sample);
        truncate(&mut sample.health);
        self.add_jobs(&shard.health().failing_jobs(), now_ns, &mut sample);
        // The leader of an idle group does not notice that its follower was lost with a drive.
        if shard.is_rebuilding() {
            self.restarted_ns = Some(now_ns);
        }
        sample.health.is_starting = self.restarted_ns.is_some_and(|at_ns| now_ns < at_ns + STARTING_NS);
        if !sample.health.is_starting && !self.is_behind && sample.receiving_count == 0 {
            self.restarted_ns = None;
        }
        sample.health.is_catching_up = self.restarted_ns.is_some();
        Rc::clone(&self.latest.insert((now_ns, Rc::new(sample))).1)
    }

    fn add_stopped_replicas<D: Disk, R: Runtime>(&self, shard: &Shard<D, R>, health: &mut ShardHealth) {
        for (index, (id, reason)) in shard.health().quarantined().into_iter().enumerate() {
            let reason = if index < REPORTED_TEXTS_MAX { reason.to_string() } else { String::new() };
            health
                .replicas
                .push(ReplicaProblem { reason, ..problem(id, self.own, ReplicaCondition::Quarantined) });
        }
        health
            .replicas
            .extend(shard.broken().iter().map(|copy| problem(copy.id, self.own, ReplicaCondition::Damaged)));
    }

    fn add_running_replicas<D: Disk, R: Runtime>(
        &mut self,
        shard: &Shard<D, R>,
        now_ns: u64,
        sample: &mut Sample,
    ) {
        let rotation = shard.in_turn(self.cursor, ROTATION_REPLICAS);
        self.cursor = rotation.get(ROTATION_REPLICAS - 1).map(|last| last.row().id);
        let mut ids = std::mem::take(&mut self.pending);
        ids.extend(rotation.iter().map(|partition| partition.row().id).chain(self.led_watch.take()));
        for (id, replica) in shard.sample_replicas(ids, NODE_SUSPECT_AFTER) {
            let replica = replica.unwrap_or_default();
            self.track(shard, id, &replica);
            self.add_lag(id, &replica, now_ns, sample);
            let tracker = self.trackers.get(&id);
            let health = &mut sample.health;
            for (place, condition) in tracker.into_iter().flat_map(LagTracker::out_of_sync) {
                health.replicas.push(problem(id, place, condition));
                sample.lagging_count += 1;
            }
            // The only replica of a partition keeps serving what it can read.
            if replica.is_damaged && replica.is_replicated {
                health.replicas.push(problem(id, self.own, ReplicaCondition::Damaged));
            } else if replica.is_receiving {
                health.replicas.push(problem(id, self.own, ReplicaCondition::Snapshot));
            }
            sample.receiving_count += u64::from(replica.is_receiving);
            let age_ms = replica.oldest_prepared.map(|age| age.as_millis() as u64);
            if age_ms > health.oldest_prepared.map(|oldest| oldest.age_ms) {
                health.oldest_prepared = age_ms.map(|age_ms| PreparedTransaction { partition: id, age_ms });
            }
            if replica.is_receiving || age_ms.is_some() || tracker.is_some_and(LagTracker::is_pending) {
                self.pending.insert(id);
            }
        }
    }

    fn track<D: Disk, R: Runtime>(&mut self, shard: &Shard<D, R>, id: PartitionId, replica: &ReplicaHealth) {
        if !self.trackers.contains_key(&id)
            && let Some(led) = shard.get_led(id)
        {
            let parent = led.row().parent.and_then(|parent| self.trackers.get(&parent));
            self.trackers.insert(id, parent.map(LagTracker::for_child).unwrap_or_default());
        }
        let Some(tracker) = self.trackers.get_mut(&id) else { return };
        if let Some(followers) = &replica.followers {
            tracker.sample(replica.chosen, followers);
        } else if !tracker.miss() {
            self.trackers.remove(&id);
        }
    }

    fn add_lag(&mut self, id: PartitionId, replica: &ReplicaHealth, now_ns: u64, sample: &mut Sample) {
        let Some((tracker, followers)) = self.trackers.get_mut(&id).zip(replica.followers.as_ref()) else {
            return;
        };
        let slowest = followers.iter().map(|follower| follower.durable).min();
        tracker.times.record(replica.chosen, slowest.unwrap_or(replica.chosen), now_ns);
        for follower in followers {
            let lag_ms = tracker.times.lag_ms(follower.durable, now_ns);
            if lag_ms > sample.lag_ms.get(&follower.place.node).copied().unwrap_or(0) {
                sample.lag_ms.insert(follower.place.node, lag_ms);
            }
        }
    }

    fn add_jobs(&mut self, failing: &[JobFailure], now_ns: u64, sample: &mut Sample) {
        for failure in failing {
            sample.job_counts[failure.job as usize] += 1;
        }
        for JobFailure { job, partition, age, attempts, error } in failing {
            let due_ns = &mut self.log_due_ns[*job as usize];
            if now_ns >= *due_ns {
                *due_ns = now_ns + LOG_INTERVAL_NS;
                let subject = match job {
                    Job::Slow => "this shard is slow, and hands its work to others",
                    Job::Path => "a path to this shard is broken",
                    Job::DiskFull => "this shard's disk is full",
                    Job::SlowDrive => "this shard's drive is slow",
                    Job::Reread => "this shard's drive fails reads",
                    Job::QuarantinedOperation => "an operation is quarantined",
                    Job::HeldWork | Job::HeldSettings => "a kind of work is quarantined",
                    _ => "a background job keeps failing",
                };
                tracing::warn!(
                    node = self.own.node.0,
                    shard = self.own.shard.0,
                    kind = job.name(),
                    partition = partition.map(|id| id.0),
                    seconds = age.as_secs(),
                    attempts,
                    jobs = sample.job_counts[*job as usize],
                    "{subject}: {error}"
                );
            }
        }
        let reported = failing.iter().take(REPORTED_TEXTS_MAX).map(|failure| FailingJob {
            kind: failure.job.name().to_owned(),
            place: self.own,
            partition: failure.partition,
            age_ms: failure.age.as_millis() as u64,
            attempts: failure.attempts,
            error: failure.error.to_string(),
        });
        (sample.health.jobs, sample.health.job_count) = (reported.collect(), failing.len() as u64);
    }
}

fn problem(partition: PartitionId, place: ShardAddr, condition: ReplicaCondition) -> ReplicaProblem {
    ReplicaProblem { partition, place, condition, reason: String::new() }
}

/// Keeps the most serious replicas, and names only the nodes of the others.
fn truncate(health: &mut ShardHealth) {
    health.replicas.sort_indirect_by_key(|replica| replica.condition);
    let omitted = health.replicas.drain(health.replicas.len().min(REPORTED_REPLICAS_MAX)..);
    let nodes: BTreeSet<NodeId> = omitted.map(|replica| replica.place.node).collect_by_insert();
    health.overflow = nodes.into_iter().collect();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::health_reports::HealthReports;
    use evenkeel_model::{MemberId, MemberKind, ReplicaDescriptor, ShardId};

    #[test]
    fn replicas_that_do_not_fit_into_a_report_do_not_count_either() {
        let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
        let descriptor = |node| ReplicaDescriptor {
            member: MemberId(node),
            kind: MemberKind::Storage,
            place: place(node),
        };
        let lagging = (1..=5000).map(|id| problem(PartitionId(id), place(3), ReplicaCondition::Behind));
        let mut health = ShardHealth { replicas: lagging.collect(), ..ShardHealth::default() };
        truncate(&mut health);
        assert_eq!((health.replicas.len(), &health.overflow[..]), (REPORTED_REPLICAS_MAX, &[NodeId(3)][..]));
        let reported = HealthReports::default();
        reported.insert(place(1), &health, 0);
        let found = |nodes: [u32; 3]| -> Vec<ShardAddr> {
            let condition = |at| reported.condition(PartitionId(5000), at, &nodes.map(descriptor));
            nodes.map(place).into_iter().filter(|&at| condition(at).is_some()).collect()
        };
        assert_eq!((found([1, 2, 3]), found([4, 2, 3])), (vec![place(3)], vec![]));
    }
}
