//! Polls replicas to count each partition's voters and in-sync replicas.
//!
//! A poll starts every two seconds, before and after a loss, so its cost affects all results alike. Partitions are
//! staggered: querying 3,000 replicas at once would delay over 1 % of client requests and distort p99.
//!
//! Polling pauses while a lost node's groups are [followed](super::recovery) individually. Polls may overlap, because
//! an unreachable replica delays them. They run on a separate thread to avoid stalling the load.

use super::recovery::{NodeLoss, Recovery, track};
use crate::error::{BenchError, InPhase};
use crate::harness::with_client;
use evenkeel_client_core::{
    Client, ClientConfig, NodeId, PartitionDescription, ReplicaDescription, ReplicaReport,
};
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor, ShardAddr, Slot};
use serde::Serialize;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout_at};

const PHASE: &str = "polling partitions";
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const CONCURRENT_POLLS_MAX: usize = 4;
/// Maximum number of queued poll results.
const QUEUED_SAMPLES_MAX: usize = 1024;
/// The replication factor.
const REPLICAS: usize = 3;
/// Under writes, a replica within this many slots is in sync, provided it has what the others had at the previous poll.
const LAG_MAX: u64 = 200;

/// The result of one poll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sample {
    /// When the poll started.
    pub begun: Duration,
    /// When the last replica responded or timed out.
    pub ended: Duration,
    /// The reported state.
    pub groups: Groups,
}

/// Partition counts by health.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize)]
pub struct Groups {
    /// All of them, the catalogue included.
    pub all: usize,
    /// Partitions with three reachable members.
    pub with_three_voters: usize,
    /// Partitions with three in-sync replicas.
    pub with_three_copies: usize,
    /// Partitions with two members in one zone. Must be 0.
    pub with_crowded_zone: usize,
}

/// The zones of nodes.
type Zones = BTreeMap<NodeId, String>;

/// A request to track a lost node's groups, and its reply channel.
type TrackedLoss = (NodeLoss, oneshot::Sender<(Recovery, Vec<Sample>)>);

/// The poller and its results. Dropping it stops polling.
pub struct Sampler {
    receiver: mpsc::Receiver<Result<Sample, BenchError>>,
    losses: mpsc::Sender<TrackedLoss>,
    /// Results received, in completion order.
    pub taken: Vec<Sample>,
}

impl Sampler {
    /// Starts polling. Times are relative to `began`.
    ///
    /// # Errors
    /// If the thread cannot be spawned.
    pub fn start(config: ClientConfig, began: Instant) -> io::Result<Sampler> {
        let (results, receiver) = mpsc::channel(QUEUED_SAMPLES_MAX);
        let (losses, lost) = mpsc::channel(1);
        let run = move || {
            if let Err(reason) = watch(config, began, &results, lost) {
                // The error is not needed if the receiver is gone.
                let _ = results.blocking_send(Err(reason));
            }
        };
        thread::Builder::new().name("bench-watch".to_owned()).spawn(run)?;
        Ok(Sampler { receiver, losses, taken: Vec::new() })
    }

    /// Tracks a lost node's groups until each has three voters or the deadline passes.
    ///
    /// # Errors
    /// If the poller has exited.
    pub async fn track(&mut self, lost: NodeLoss) -> Result<Recovery, BenchError> {
        let (answer, answered) = oneshot::channel();
        // If the poller has exited, awaiting the reply fails too.
        let _ = self.losses.send((lost, answer)).await;
        let (recovery, samples) = answered.await.phase(PHASE)?;
        self.taken.extend(samples);
        Ok(recovery)
    }

    /// Returns the next poll result, or `None` at the deadline.
    ///
    /// # Errors
    /// If the poller has failed.
    pub async fn next(&mut self, until: Instant) -> Result<Option<Sample>, BenchError> {
        let Ok(received) = timeout_at(until.into(), self.receiver.recv()).await else { return Ok(None) };
        let sample = received.ok_or("the partition monitor has stopped").phase(PHASE)??;
        self.taken.push(sample);
        Ok(Some(sample))
    }
}

fn watch(
    config: ClientConfig,
    began: Instant,
    results: &mpsc::Sender<Result<Sample, BenchError>>,
    mut losses: mpsc::Receiver<TrackedLoss>,
) -> Result<(), BenchError> {
    with_client(&config, async |client| {
        let mut turns = interval(POLL_INTERVAL);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut samples = JoinSet::new();
        let mut known: Vec<PartitionDescription> = Vec::new();
        loop {
            tokio::select! {
                () = results.closed() => break,
                Some((lost, answer)) = losses.recv() => {
                    // A dropped receiver is detected above.
                    let _ = answer.send(track(client, &known, lost, began).await);
                }
                _ = turns.tick(), if samples.len() < CONCURRENT_POLLS_MAX => {
                    samples.spawn_local(sample(client.clone(), began, known.clone()));
                }
                Some(sample) = samples.join_next() => {
                    if let Some((sample, partitions)) = sample.phase(PHASE)? {
                        known = partitions;
                        let _ = results.send(Ok(sample)).await;
                    }
                }
            }
        }
        Ok(())
    })
}

/// Polls the known partitions once. The first poll discovers them, and finds none if the catalogue is unavailable.
async fn sample(
    client: Client,
    began: Instant,
    known: Vec<PartitionDescription>,
) -> Option<(Sample, Vec<PartitionDescription>)> {
    let begun = began.elapsed();
    let earlier = newest(&known);
    let partitions = if known.is_empty() {
        client.admin().partitions().await.ok()?
    } else {
        poll_staggered(&client, known).await
    };
    Some((Sample { begun, ended: began.elapsed(), groups: Groups::of(&partitions, &earlier) }, partitions))
}

/// The last slot that any replica has applied, for each partition.
fn newest(partitions: &[PartitionDescription]) -> HashMap<PartitionId, Slot> {
    let of_one = |partition: &PartitionDescription| {
        let reports = partition.replicas.iter().filter_map(|replica| replica.state.as_ref().ok());
        Some((partition.partition, reports.map(|report| report.applied).max()?))
    };
    partitions.iter().filter_map(of_one).collect()
}

/// Polls all partitions, staggered over the poll interval.
async fn poll_staggered(client: &Client, known: Vec<PartitionDescription>) -> Vec<PartitionDescription> {
    let replicas = known.iter().flat_map(|partition| &partition.replicas);
    let zones: Zones = replicas.map(|replica| (replica.node, replica.zone.clone())).collect();
    let (zones, count, mut polls) = (Rc::new(zones), known.len() as u32, JoinSet::new());
    for (partition, turn) in known.into_iter().zip(0..) {
        let (client, zones) = (client.clone(), Rc::clone(&zones));
        polls.spawn_local(async move {
            sleep(POLL_INTERVAL * turn / count).await;
            let (id, generation) = (partition.partition, partition.generation);
            poll_partition(partition, &zones, async |at| client.replica(id, generation, at).await).await
        });
    }
    let mut partitions = polls.join_all().await;
    partitions.sort_by_key(|partition| partition.partition);
    partitions
}

/// Polls a partition's replicas and any members they list. The latest list from a leader wins, since both leaders
/// report one during a transfer. Without a list, membership is unchanged.
async fn poll_partition(
    mut partition: PartitionDescription,
    zones: &Zones,
    replica: impl AsyncFn(ShardAddr) -> Result<(ReplicaReport, Vec<ReplicaDescriptor>), String>,
) -> PartitionDescription {
    let descriptor =
        |known: &ReplicaDescription| (ShardAddr { node: known.node, shard: known.shard }, known.kind);
    let mut members: Vec<(ShardAddr, MemberKind)> = partition.replicas.iter().map(descriptor).collect();
    let mut wanted: VecDeque<ShardAddr> = members.iter().map(|(at, _)| *at).collect();
    let mut reported = HashMap::new();
    while let Some(at) = wanted.pop_front() {
        let Entry::Vacant(vacant) = reported.entry(at) else { continue };
        vacant.insert(replica(at).await.map(|(report, named)| {
            wanted.extend(named.iter().map(|descriptor| descriptor.place).chain(report.leader));
            if !named.is_empty() {
                members = named.iter().map(|descriptor| (descriptor.place, descriptor.kind)).collect();
            }
            report
        }));
    }
    let describe = |(at, kind): (ShardAddr, MemberKind)| {
        let zone = zones.get(&at.node).cloned().unwrap_or_default();
        ReplicaDescription { node: at.node, shard: at.shard, zone, kind, state: reported[&at].clone() }
    };
    partition.replicas = members.into_iter().map(describe).collect();
    partition
}

impl Groups {
    fn of(partitions: &[PartitionDescription], earlier: &HashMap<PartitionId, Slot>) -> Groups {
        let mut groups = Groups { all: partitions.len(), ..Groups::default() };
        for partition in partitions {
            let (mut voters, mut copies) = (0, 0);
            for replica in &partition.replicas {
                let Ok(report) = &replica.state else { continue };
                voters += 1;
                let keeps_up = earlier.get(&partition.partition).is_none_or(|slot| report.applied >= *slot);
                // A log replica has no items.
                copies += usize::from(report.items > 0 && keeps_up && partition.lag(report) <= LAG_MAX);
            }
            groups.with_three_voters += usize::from(voters >= REPLICAS);
            groups.with_three_copies += usize::from(copies >= REPLICAS);
            let zones: BTreeSet<&str> = partition.replicas.iter().map(|replica| &*replica.zone).collect();
            groups.with_crowded_zone += usize::from(zones.len() < partition.replicas.len());
        }
        groups
    }

    /// Whether every partition has three in-sync replicas.
    pub fn are_healthy(&self) -> bool {
        self.with_three_copies == self.all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{Ballot, Generation, MemberId, ShardId};

    /// Builds a partition from each replica's zone, applied slot and item count. Slot 0 means unreachable.
    fn partition(replicas: &[(&str, u64, u64)]) -> PartitionDescription {
        let report = |applied, items| ReplicaReport {
            member: 1,
            leads: false,
            leased: false,
            leader: None,
            ballot: Ballot { round: 1, replica: 1 },
            applied: Slot(applied),
            end: Slot(applied),
            mark: None,
            items,
            bytes: 0,
        };
        let replica = |&(zone, applied, items): &(&str, u64, u64)| ReplicaDescription {
            node: NodeId(1),
            shard: ShardId(0),
            zone: zone.to_owned(),
            kind: MemberKind::Storage,
            state: if applied > 0 { Ok(report(applied, items)) } else { Err("it is gone".to_owned()) },
        };
        PartitionDescription {
            partition: PartitionId(1),
            generation: Generation(1),
            table: "heal-0".to_owned(),
            lower: Vec::new(),
            upper: None,
            replicas: replicas.iter().map(replica).collect(),
        }
    }

    #[test]
    fn voters_must_respond_and_full_replicas_must_hold_all_items() {
        let healthy = partition(&[("a", 900, 5), ("b", 800, 5), ("c", 900, 5)]);
        let stand_in = partition(&[("a", 900, 0), ("b", 900, 5), ("c", 900, 5)]);
        let behind = partition(&[("a", 900, 5), ("b", 100, 5), ("c", 900, 5)]);
        let gone = partition(&[("a", 0, 0), ("b", 900, 5), ("c", 900, 5)]);
        let groups = Groups::of(&[healthy.clone(), stand_in, behind, gone], &HashMap::new());
        let counts = (groups.all, groups.with_three_voters, groups.with_three_copies);
        assert_eq!(counts, (4, 3, 1));
        let healthy = [healthy];
        assert!(!groups.are_healthy() && Groups::of(&healthy, &HashMap::new()).are_healthy());
        assert!(
            !Groups::of(&healthy, &newest(&healthy)).are_healthy(),
            "one has not caught up until the next look"
        );
    }

    /// Polls a partition that was on nodes 1 to 3. Each response is a node, its presumed leader and its member list.
    /// Nodes 1 and 4 share a zone.
    async fn found(answers: &[(u32, u32, &[u32])]) -> (Vec<u32>, Groups) {
        let zones =
            [1, 2, 3, 4].map(NodeId).into_iter().zip(["a", "b", "c", "a"].map(String::from)).collect();
        let at = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
        let mut known = partition(&[("a", 900, 5), ("b", 900, 5), ("c", 900, 5)]);
        known.replicas.iter_mut().zip(1..).for_each(|(replica, node)| replica.node = NodeId(node));
        let report = known.replicas[0].state.clone().unwrap();
        let replica = async |peer: ShardAddr| {
            let (_, leader, named) =
                answers.iter().find(|(node, ..)| at(*node) == peer).ok_or("it is gone")?;
            let descriptor = |&node: &u32| ReplicaDescriptor {
                member: MemberId(node),
                kind: MemberKind::Storage,
                place: at(node),
            };
            Ok((
                ReplicaReport { leader: Some(at(*leader)), ..report },
                named.iter().map(descriptor).collect(),
            ))
        };
        let found = poll_partition(known, &zones, replica).await;
        (found.replicas.iter().map(|replica| replica.node.0).collect(), Groups::of(&[found], &HashMap::new()))
    }

    const HEALTHY: Groups =
        Groups { all: 1, with_three_voters: 1, with_three_copies: 1, with_crowded_zone: 0 };

    #[tokio::test]
    async fn a_new_member_is_queried_in_the_poll_that_discovers_it() {
        let named = found(&[(2, 2, &[4, 2, 3]), (3, 2, &[]), (4, 2, &[])]).await;
        assert_eq!(named, (vec![4, 2, 3], HEALTHY));
        let leads = found(&[(2, 4, &[]), (3, 4, &[]), (4, 4, &[4, 2, 3])]).await;
        assert_eq!(leads, (vec![4, 2, 3], HEALTHY));
    }

    #[tokio::test]
    async fn memberships_from_different_times_are_not_mixed() {
        let handed_over = found(&[(1, 1, &[1, 2, 3]), (2, 3, &[]), (3, 3, &[4, 2, 3]), (4, 3, &[])]).await;
        assert_eq!(handed_over, (vec![4, 2, 3], HEALTHY));
        let unsure = found(&[(1, 4, &[]), (2, 4, &[]), (3, 4, &[]), (4, 4, &[])]).await;
        assert_eq!(unsure, (vec![1, 2, 3], HEALTHY));
    }

    #[tokio::test]
    async fn two_members_in_one_zone_are_noticed_even_if_one_is_gone() {
        let (members, groups) = found(&[(2, 2, &[1, 2, 4]), (4, 2, &[])]).await;
        assert_eq!((members, groups.with_crowded_zone), (vec![1, 2, 4], 1));
    }
}
