//! The problems of a cluster as text and as JSON, for `evenkeel status` and the console.

use crate::findings::Finding;
use evenkeel_client_core::health::{
    FailingJob, PanicReport, PreparedTransaction, Problems, ReplicaCondition, ReplicaProblem,
};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use serde_json::{Value, json};

/// The job kind under which nodes report clock problems.
const CLOCK: &str = "clock";
/// The same for a slow shard, and for one that a client cannot reach.
const SLOW: &str = "slow";
const PATH: &str = "path";
/// The same for a replica that cannot catch up.
const DISK_SPACE: &str = "disk_space";
/// The same for a slow drive, for one that fails reads, and for an operation that has crashed the node.
const SLOW_DRIVE: &str = "slow_drive";
const REREAD: &str = "reread";
const QUARANTINED_OPERATION: &str = "quarantined_operation";
/// The same for work that is held back for all tables.
const HELD_WORK: &str = "held_work";
const HELD_SETTINGS: &str = "held_settings";
const FULL_DISK_REMEDY: &str = "to free disk space, delete items, indexes or tables, discard stream records with \
    `evenkeel table discard-stream`, enlarge the disk, or add a node to its zone; see docs/health.md#a-full-disk";
const JOB_FAILS: &str = "A background job keeps failing.";
const OUT_OF_SYNC: &str = "Replicas are out of sync.";
/// A transaction that is prepared for this long is stuck: an abandoned one is finished after about five seconds.
const STUCK_AFTER_MS: u64 = 15_000;

/// One line per cause. A full disk is followed by its remedy.
pub fn lines(problems: &Problems) -> Vec<String> {
    let mut lines: Vec<String> = full_disks(problems).into_iter().map(|finding| finding.evidence).collect();
    lines.extend((!lines.is_empty()).then(|| FULL_DISK_REMEDY.to_owned()));
    lines.extend(other_findings(problems).into_iter().map(|finding| finding.evidence));
    lines
}

/// Whether a replica waits for an operator to release it.
pub fn has_quarantine(problems: &Problems) -> bool {
    problems.replicas.iter().any(|replica| replica.condition == ReplicaCondition::Quarantined)
}

pub(crate) fn findings(problems: &Problems) -> Vec<Finding> {
    [full_disks(problems), other_findings(problems)].concat()
}

/// One finding per node.
fn full_disks(problems: &Problems) -> Vec<Finding> {
    let mut nodes: SortedMap<u32, SortedMap<_, &str>> = SortedMap::new();
    for job in &problems.jobs {
        if let Some(directory) = job.full_directory() {
            nodes.entry(job.place.node.0).or_default().insert(job.place.shard.0, directory);
        }
    }
    let finding = |(node, shards): (u32, SortedMap<_, &str>)| {
        let shards: Vec<String> =
            shards.iter().map(|(shard, directory)| format!("shard {shard} ({directory})")).collect();
        let evidence = format!("node {node}: the disk is full for {}", shards.join(", "));
        Finding::new("capacity", "A disk is full.", &evidence, FULL_DISK_REMEDY).critical_if(true)
    };
    nodes.into_iter().map(finding).collect()
}

fn other_findings(problems: &Problems) -> Vec<Finding> {
    let more = |count: u64, listed: usize, what: &str| {
        (count > listed as u64).then(|| format!("and {} more {what}", count - listed as u64))
    };
    let jobs = problems.jobs.iter().filter(|job| job.full_directory().is_none());
    let jobs = grouped(jobs, |job| (&job.kind, job.place.node, &job.error));
    let replicas =
        grouped(&problems.replicas, |replica| (replica.place.node, replica.condition, &replica.reason));
    let mut findings: Vec<Finding> = jobs.iter().map(|jobs| job_finding(problems, jobs)).collect();
    let more_jobs = more(problems.job_count, problems.jobs.len(), "failing jobs");
    findings.extend(more_jobs.map(|line| problem(JOB_FAILS, &line, "background-jobs")));
    findings.extend(replicas.iter().map(|replicas| replica_finding(problems, replicas)));
    let more_replicas = more(problems.replica_count, problems.replicas.len(), "replicas out of sync");
    findings.extend(more_replicas.map(|line| problem(OUT_OF_SYNC, &line, "replicas-that-do-not-count")));
    if let Some(PreparedTransaction { partition, age_ms: age_ms @ STUCK_AFTER_MS.. }) =
        problems.oldest_prepared
    {
        let subject = subject(problems, [partition]);
        let seconds = age_ms / 1000;
        let evidence =
            format!("{subject}a transaction has been prepared for {seconds} s; its keys are locked");
        let summary = "A stuck transaction keeps keys locked.";
        findings.push(problem(summary, &evidence, "stuck-transactions").critical_if(true));
    }
    findings
}

fn problem(summary: &str, evidence: &str, section: &str) -> Finding {
    Finding::new("problem", summary, evidence, &format!("see docs/health.md#{section}"))
}

/// Groups the few items that have one cause, in the order of their first occurrence.
fn grouped<'a, T, K: PartialEq>(
    items: impl IntoIterator<Item = &'a T>,
    cause: impl Fn(&'a T) -> K,
) -> Vec<Vec<&'a T>> {
    let mut groups: Vec<Vec<&T>> = Vec::new();
    for item in items {
        match groups.iter_mut().find(|group| cause(group[0]) == cause(item)) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

/// The start of a line about these partitions, such as "partitions 3, 4 of table orders: ". Empty without any.
fn subject(problems: &Problems, partitions: impl IntoIterator<Item = PartitionId>) -> String {
    let mut tables: SortedMap<Option<&str>, Vec<String>> = SortedMap::new();
    for id in partitions {
        tables.entry(problems.table(id)).or_default().push(id.to_string());
    }
    let describe = |(table, ids): (Option<&str>, Vec<String>)| {
        let noun = if ids.len() == 1 { "partition" } else { "partitions" };
        format!(
            "{noun} {}{}",
            ids.join(", "),
            table.map_or(String::new(), |table| format!(" of table {table}"))
        )
    };
    let parts: Vec<String> = tables.into_iter().map(describe).collect();
    if parts.is_empty() { String::new() } else { parts.join(", ") + ": " }
}

fn replica_finding(problems: &Problems, replicas: &[&ReplicaProblem]) -> Finding {
    let ReplicaProblem { place, condition, reason, .. } = replicas[0];
    let state = match condition {
        ReplicaCondition::Quarantined => "is quarantined",
        ReplicaCondition::Damaged => "is damaged",
        ReplicaCondition::Snapshot => "is receiving a snapshot",
        ReplicaCondition::Behind => "is far behind its leader",
        ReplicaCondition::Unresponsive => "does not answer",
        ReplicaCondition::Starting => "has just restarted",
    };
    let subject = subject(problems, replicas.iter().map(|replica| replica.partition));
    let colon = if reason.is_empty() { "" } else { ": " };
    let evidence = format!("{subject}the replica on node {} {state}{colon}{reason}", place.node);
    match condition {
        ReplicaCondition::Quarantined => {
            problem("A partition is quarantined.", &evidence, "quarantine").critical_if(true)
        }
        _ => problem(OUT_OF_SYNC, &evidence, "replicas-that-do-not-count"),
    }
}

/// The first of the jobs has failed longest.
fn job_finding(problems: &Problems, jobs: &[&FailingJob]) -> Finding {
    let FailingJob { kind, place, partition, age_ms, attempts, error } = jobs[0];
    let subject = subject(problems, jobs.iter().filter_map(|job| job.partition));
    let node = place.node;
    let seconds = age_ms / 1000;
    let is_one_shard = jobs.iter().all(|job| job.place == *place);
    let at =
        if is_one_shard { format!("node {node}, shard {}", place.shard) } else { format!("node {node}") };
    let evidence = match (kind.as_str(), partition) {
        (CLOCK, None) | (QUARANTINED_OPERATION | HELD_WORK | HELD_SETTINGS, _) => {
            format!("node {node}: {error}")
        }
        (CLOCK, Some(_)) => format!("{subject}{error}"),
        (SLOW, _) => format!("{at} is slow and hands over its leaders: {error}"),
        (PATH | SLOW_DRIVE | REREAD, _) => format!("{subject}{at}: {error}"),
        (DISK_SPACE, Some(_)) => {
            format!("{subject}the replica on {at} has waited {seconds} s for disk space: {error}")
        }
        _ => format!(
            "{subject}{kind} job on node {node} failing for {seconds} s ({attempts} attempts): {error}"
        ),
    };
    let (summary, section) = match kind.as_str() {
        CLOCK => ("Clocks disagree.", "clocks"),
        SLOW => ("A node is slow.", "a-slow-node"),
        SLOW_DRIVE => ("A drive is slow.", "slow-drives"),
        PATH => ("A network path is broken.", "a-broken-path"),
        QUARANTINED_OPERATION => ("An operation is quarantined.", "quarantine"),
        HELD_WORK | HELD_SETTINGS => ("A kind of work is quarantined.", "quarantine"),
        _ => (JOB_FAILS, "background-jobs"),
    };
    problem(summary, &evidence, section).critical_if(section == "quarantine")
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
    use crate::findings::Severity::{Critical, Warning};
    use evenkeel_model::{NodeId, ShardAddr, ShardId};

    #[test]
    fn a_clock_offset_takes_one_line_per_node_and_is_not_called_a_job() {
        let job = |shard| {
            let kind = CLOCK.to_owned();
            let error = "its clock is 900 ms behind".to_owned();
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
        let worst = &findings(&problems)[0];
        assert_eq!((worst.severity, worst.summary.as_str()), (Critical, "A disk is full."));
    }

    #[test]
    fn the_partitions_with_one_cause_take_one_line() {
        let mut problems = Problems::default();
        for id in 1..=3 {
            let partition = PartitionId(id);
            let place = ShardAddr { node: NodeId(3), shard: ShardId(id as u16) };
            let condition = ReplicaCondition::Unresponsive;
            let reason = "its leader is on node 1".to_owned();
            problems.add_replica(ReplicaProblem { partition, place, condition, reason });
            problems.tables.push((partition, if id < 3 { "orders" } else { "ships" }.to_owned()));
        }
        let expected = "partitions 1, 2 of table orders, partition 3 of table ships: the replica on node 3 does not \
                        answer: its leader is on node 1";
        assert_eq!(lines(&problems), [expected]);
    }

    #[test]
    fn each_problem_is_named_and_raises_the_urgency() {
        let partition = PartitionId(7);
        let place = ShardAddr { node: NodeId(3), shard: ShardId(1) };
        let urgency = |problems: &Problems| findings(problems).iter().map(|finding| finding.severity).max();
        let mut problems = Problems {
            oldest_prepared: Some(PreparedTransaction { partition, age_ms: 20 }),
            tables: vec![(partition, "orders".to_owned())],
            ..Problems::default()
        };
        assert_eq!((lines(&problems).len(), urgency(&problems)), (0, None));
        let kind = "archive".to_owned();
        let error = "access denied".to_owned();
        problems.jobs.push(FailingJob { kind, place, partition: None, age_ms: 12_000, attempts: 9, error });
        problems.job_count = 3;
        assert_eq!(urgency(&problems), Some(Warning));
        problems.oldest_prepared = Some(PreparedTransaction { partition, age_ms: 40_000 });
        assert_eq!(urgency(&problems), Some(Critical));
        let condition = ReplicaCondition::Quarantined;
        let reason = "flush panicked".to_owned();
        problems.add_replica(ReplicaProblem { partition, place, condition, reason });
        let expected = [
            "archive job on node 3 failing for 12 s (9 attempts): access denied",
            "and 2 more failing jobs",
            "partition 7 of table orders: the replica on node 3 is quarantined: flush panicked",
            "partition 7 of table orders: a transaction has been prepared for 40 s; its keys are locked",
        ];
        assert_eq!(lines(&problems), expected);
        let replica = &as_json(&problems)["replicas"][0];
        assert_eq!((&replica["table"], &replica["condition"]), (&json!("orders"), &json!("quarantined")));
    }
}
