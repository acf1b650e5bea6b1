//! The problems of a cluster as text and as JSON, for `evenkeel status` and the console.

use evenkeel_client_core::health::{
    FailingJob, PanicReport, PreparedTransaction, Problems, ReplicaCondition, ReplicaProblem,
};
use evenkeel_model::PartitionId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The job kind under which nodes report clock problems.
pub(crate) const CLOCK: &str = "clock";
/// The same for a slow shard, and for one that a client cannot reach.
pub(crate) const SLOW: &str = "slow";
pub(crate) const PATH: &str = "path";
/// The same for a replica that cannot catch up.
const DISK_SPACE: &str = "disk_space";
/// The same for a slow drive, for one that fails reads, and for an operation that has crashed the node.
const SLOW_DRIVE: &str = "slow_drive";
const REREAD: &str = "reread";
const QUARANTINED_OPERATION: &str = "quarantined_operation";
const FULL_DISK_REMEDY: &str = "to free disk space, delete items, indexes or tables, discard stream records with \
    `evenkeel table discard-stream`, enlarge the disk, or add a node to its zone; see docs/health.md#a-full-disk";
/// A transaction that is prepared for this long is stuck: an abandoned one is finished after about five seconds.
const STUCK_AFTER_MS: u64 = 15_000;

pub fn stuck_transaction(problems: &Problems) -> Option<PreparedTransaction> {
    problems.oldest_prepared.filter(|oldest| oldest.age_ms >= STUCK_AFTER_MS)
}

/// One line per problem.
pub fn lines(problems: &Problems) -> Vec<String> {
    [full_disk_lines(problems), other_lines(problems)].concat()
}

/// One line per node with a full disk, and then the remedy.
pub fn full_disk_lines(problems: &Problems) -> Vec<String> {
    let mut nodes: BTreeMap<u32, BTreeMap<_, &str>> = BTreeMap::new();
    for job in &problems.jobs {
        if let Some(directory) = job.full_directory() {
            nodes.entry(job.place.node.0).or_default().insert(job.place.shard.0, directory);
        }
    }
    let mut lines = Vec::new();
    for (node, shards) in nodes {
        let shards: Vec<String> =
            shards.iter().map(|(shard, directory)| format!("shard {shard} ({directory})")).collect();
        lines.push(format!("node {node}: the disk is full for {}", shards.join(", ")));
    }
    if !lines.is_empty() {
        lines.push(FULL_DISK_REMEDY.to_owned());
    }
    lines
}

/// One line per problem other than a full disk.
pub fn other_lines(problems: &Problems) -> Vec<String> {
    let name = |id: PartitionId| match problems.table(id) {
        Some(table) => format!("partition {id} of table {table}"),
        None => format!("partition {id}"),
    };
    let replica = |ReplicaProblem { partition, place, condition, reason }: &ReplicaProblem| {
        let state = match condition {
            ReplicaCondition::Quarantined => "is quarantined",
            ReplicaCondition::Damaged => "is damaged",
            ReplicaCondition::Snapshot => "is receiving a snapshot",
            ReplicaCondition::Behind => "is far behind its leader",
            ReplicaCondition::Unresponsive => "does not answer",
            ReplicaCondition::Starting => "has just restarted",
        };
        let colon = if reason.is_empty() { "" } else { ": " };
        format!("{}: the replica on node {} {state}{colon}{reason}", name(*partition), place.node)
    };
    let job = |FailingJob { kind, place, partition, age_ms, attempts, error }: &FailingJob| {
        let subject = partition.map_or(String::new(), |id| name(id) + ": ");
        let (node, seconds) = (place.node, age_ms / 1000);
        match (kind.as_str(), partition) {
            (CLOCK, None) => format!("node {node}: {error}"),
            (SLOW, _) => {
                format!("node {node}, shard {} is slow and hands over its leaders: {error}", place.shard)
            }
            (PATH | SLOW_DRIVE | REREAD, _) => {
                format!("{subject}node {node}, shard {}: {error}", place.shard)
            }
            (QUARANTINED_OPERATION, _) => format!("node {node}: {error}"),
            (DISK_SPACE, Some(_)) => format!(
                "{subject}the replica on node {node}, shard {} has waited {seconds} s for disk space: {error}",
                place.shard
            ),
            (CLOCK, Some(_)) => format!("{subject}{error}"),
            _ => format!(
                "{subject}{kind} job on node {node} failing for {seconds} s ({attempts} attempts): {error}"
            ),
        }
    };
    let more = |count: u64, listed: usize, what: &str| {
        (count > listed as u64).then(|| format!("  and {} more {what}", count - listed as u64))
    };
    let mut lines: Vec<String> = problems.replicas.iter().map(replica).collect();
    lines.extend(more(problems.replica_count, problems.replicas.len(), "replicas out of sync"));
    lines.extend(stuck_transaction(problems).map(|PreparedTransaction { partition, age_ms }| {
        format!(
            "{}: a transaction has been prepared for {} s; its keys are locked",
            name(partition),
            age_ms / 1000
        )
    }));
    // Every shard of a node reports the same clock.
    let mut nodes = BTreeSet::new();
    let is_new =
        |job: &&FailingJob| job.kind != CLOCK || job.partition.is_some() || nodes.insert(job.place.node);
    let others = problems.jobs.iter().filter(|job| job.full_directory().is_none());
    lines.extend(others.filter(is_new).map(job));
    lines.extend(more(problems.job_count, problems.jobs.len(), "failing jobs"));
    lines
}

pub fn panic_as_json(panic: &PanicReport) -> Value {
    json!({
        "location": panic.location,
        "at_ms": panic.at_seconds.saturating_mul(1000),
        "fatal": panic.is_fatal,
        "partition": panic.partition.map(|id| id.0),
        "operation": panic.operation,
    })
}

pub fn as_json(problems: &Problems) -> Value {
    let replica = |replica: &ReplicaProblem| {
        json!({
            "partition": replica.partition.0,
            "table": problems.table(replica.partition),
            "node": replica.place.node.0,
            "shard": replica.place.shard.0,
            "condition": replica.condition.name(),
            "reason": Some(&replica.reason).filter(|reason| !reason.is_empty()),
        })
    };
    let job = |job: &FailingJob| {
        json!({
            "kind": job.kind,
            "partition": job.partition.map(|id| id.0),
            "table": job.partition.and_then(|id| problems.table(id)),
            "node": job.place.node.0,
            "shard": job.place.shard.0,
            "age_ms": job.age_ms,
            "attempts": job.attempts,
            "error": job.error,
        })
    };
    let full_disk = |job: &FailingJob| {
        let path = job.full_directory()?;
        Some(
            json!({ "node": job.place.node.0, "shard": job.place.shard.0, "path": path, "age_ms": job.age_ms }),
        )
    };
    let prepared = |PreparedTransaction { partition, age_ms }| json!({ "partition": partition.0, "table": problems.table(partition), "age_ms": age_ms });
    json!({
        "replicas": problems.replicas.iter().map(replica).collect::<Vec<_>>(),
        "replica_count": problems.replica_count,
        "jobs": problems.jobs.iter().map(job).collect::<Vec<_>>(),
        "job_count": problems.job_count,
        "full_disks": problems.jobs.iter().filter_map(full_disk).collect::<Vec<_>>(),
        "oldest_prepared": problems.oldest_prepared.map(prepared),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{Urgency, Verdict};
    use evenkeel_model::{NodeId, ShardAddr, ShardId};

    #[test]
    fn a_clock_offset_takes_one_line_per_node_and_is_not_called_a_job() {
        let job = |shard| {
            let (kind, error) = (CLOCK.to_owned(), "its clock is 900 ms behind".to_owned());
            let place = ShardAddr { node: NodeId(3), shard: ShardId(shard) };
            FailingJob { kind, place, partition: None, age_ms: 12_000, attempts: 9, error }
        };
        let problems = Problems { jobs: vec![job(0), job(1)], job_count: 2, ..Problems::default() };
        assert_eq!(lines(&problems), ["node 3: its clock is 900 ms behind"]);
    }

    #[test]
    fn full_disks_are_named_with_the_remedy() {
        let full = |shard| FailingJob {
            kind: "disk_full".to_owned(),
            place: ShardAddr { node: NodeId(3), shard: ShardId(shard) },
            partition: None,
            age_ms: 12_000,
            attempts: 12,
            error: format!("/data/{shard}"),
        };
        let waiting = FailingJob {
            kind: DISK_SPACE.to_owned(),
            partition: Some(PartitionId(7)),
            error: "why".to_owned(),
            ..full(1)
        };
        let problems =
            Problems { jobs: vec![full(1), full(0), waiting], job_count: 3, ..Problems::default() };
        let expected = [
            "node 3: the disk is full for shard 0 (/data/0), shard 1 (/data/1)",
            FULL_DISK_REMEDY,
            "partition 7: the replica on node 3, shard 1 has waited 12 s for disk space: why",
        ];
        assert_eq!(lines(&problems), expected);
        let first = json!({ "node": 3, "shard": 1, "path": "/data/1", "age_ms": 12_000 });
        assert_eq!(as_json(&problems)["full_disks"][0], first);
        let verdict =
            Verdict { urgency: Urgency::Soon, says: String::new(), todo: Vec::new() }.with(&problems);
        assert_eq!((verdict.urgency, verdict.says.as_str()), (Urgency::Now, "A disk is full."));
    }

    #[test]
    fn each_problem_is_named_and_raises_the_urgency() {
        let (partition, place) = (PartitionId(7), ShardAddr { node: NodeId(3), shard: ShardId(1) });
        let urgency = |problems: &Problems| {
            Verdict { urgency: Urgency::Never, says: String::new(), todo: Vec::new() }.with(problems).urgency
        };
        let mut problems = Problems {
            oldest_prepared: Some(PreparedTransaction { partition, age_ms: 20 }),
            tables: vec![(partition, "orders".to_owned())],
            ..Problems::default()
        };
        assert_eq!((lines(&problems).len(), urgency(&problems)), (0, Urgency::Never));
        let (kind, error) = ("archive".to_owned(), "access denied".to_owned());
        problems.jobs.push(FailingJob { kind, place, partition: None, age_ms: 12_000, attempts: 9, error });
        problems.job_count = 3;
        assert_eq!(urgency(&problems), Urgency::Soon);
        problems.oldest_prepared = Some(PreparedTransaction { partition, age_ms: 40_000 });
        assert_eq!(urgency(&problems), Urgency::Now);
        let (condition, reason) = (ReplicaCondition::Quarantined, "flush panicked".to_owned());
        problems.add_replica(ReplicaProblem { partition, place, condition, reason });
        let expected = [
            "partition 7 of table orders: the replica on node 3 is quarantined: flush panicked",
            "partition 7 of table orders: a transaction has been prepared for 40 s; its keys are locked",
            "archive job on node 3 failing for 12 s (9 attempts): access denied",
            "  and 2 more failing jobs",
        ];
        assert_eq!(lines(&problems), expected);
        let replica = &as_json(&problems)["replicas"][0];
        assert_eq!((&replica["table"], &replica["condition"]), (&json!("orders"), &json!("quarantined")));
    }
}
