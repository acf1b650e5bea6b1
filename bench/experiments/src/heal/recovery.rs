//! Times the recovery stages of a lost node's groups.
//!
//! Recovery takes seconds, as does a poll of all partitions. So each affected group is polled separately, several times
//! per second: first its surviving replicas, then only the leader once one is known. A group has three voters when its
//! leader lists three members on other nodes, because a log replica joins only once it has the log tail.

use super::watch::{Groups, Sample};
use evenkeel_client_core::{Client, NodeId, PartitionDescription, PartitionId};
use evenkeel_model::{Generation, ReplicaDescriptor, ShardAddr};
use serde::Serialize;
use std::fmt;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Poll interval per group. For a few seconds this is about twice the regular polling load.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const VOTERS: usize = 3;

#[derive(Clone, Copy, Debug)]
pub struct NodeLoss {
    pub node: NodeId,
    /// When it was killed.
    pub at: Instant,
    /// Deadline for tracking its groups.
    pub until: Instant,
}

/// When groups completed a stage, in seconds after the loss.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Step {
    /// Groups that completed it.
    pub groups: usize,
    /// The earliest time.
    pub first_seconds: f64,
    /// The median time.
    pub half_seconds: f64,
    /// The latest time.
    pub last_seconds: f64,
}

/// The recovery of a lost node's groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Recovery {
    /// Groups with a member on the node.
    pub groups: usize,
    /// For groups it led: another replica reported no leader.
    pub missed: Option<Step>,
    /// For groups it led: another replica was confirmed as leader.
    pub led: Option<Step>,
    /// The group had three voters.
    pub voted: Option<Step>,
}

/// A group that had a member on the lost node.
#[derive(Clone, Debug)]
struct Group {
    partition: PartitionId,
    generation: Generation,
    /// Where its other replicas are.
    others: Vec<ShardAddr>,
    was_led: bool,
}

/// Time from the loss until a group completed each stage.
#[derive(Clone, Copy, Debug, Default)]
struct StepTimes {
    was_led: bool,
    missed: Option<Duration>,
    led: Option<Duration>,
    voted: Option<Duration>,
}

/// Tracks a lost node's groups until each has three voters or the deadline passes. Also returns synthesized
/// cluster-wide polls for that period. `known` is the state before the loss.
pub async fn track(
    client: &Client,
    known: &[PartitionDescription],
    lost: NodeLoss,
    began: Instant,
) -> (Recovery, Vec<Sample>) {
    let groups: Vec<Group> = known.iter().filter_map(|partition| Group::of(partition, lost.node)).collect();
    let (count, mut following) = (groups.len() as u32, JoinSet::new());
    for (group, turn) in groups.into_iter().zip(0..) {
        let client = client.clone();
        following.spawn_local(async move {
            // Stagger the polls.
            sleep(POLL_INTERVAL * turn / count).await;
            group.track(&client, lost).await
        });
    }
    let passed = following.join_all().await;
    (Recovery::of(&passed), samples(&passed, known.len(), lost.at.duration_since(began)))
}

impl Group {
    /// The group of a partition, if it had a member on the node.
    fn of(partition: &PartitionDescription, node: NodeId) -> Option<Group> {
        let (lost, others): (Vec<_>, Vec<_>) =
            partition.replicas.iter().partition(|replica| replica.node == node);
        let leads = lost.first()?.state.as_ref().is_ok_and(|report| report.leads);
        let others = others.iter().map(|replica| ShardAddr { node: replica.node, shard: replica.shard });
        let (generation, others) = (partition.generation, others.collect());
        Some(Group { partition: partition.partition, generation, others, was_led: leads })
    }

    async fn track(self, client: &Client, lost: NodeLoss) -> StepTimes {
        let mut passed = StepTimes { was_led: self.was_led, ..StepTimes::default() };
        let mut turns = self.others.iter().copied().cycle();
        let mut next = turns.next();
        while let Some(at) = next.filter(|_| Instant::now() < lost.until) {
            let reported = client.replica(self.partition, self.generation, at).await;
            let now = lost.at.elapsed();
            next = match reported {
                // Only a confirmed leader lists the members.
                Ok((_, members)) if !members.is_empty() => {
                    passed.led.get_or_insert(now);
                    if has_voters_without(&members, lost.node) {
                        passed.voted = Some(now);
                        return passed;
                    }
                    Some(at)
                }
                Ok((report, _)) if report.leader.is_some_and(|leader| leader.node != lost.node) => {
                    report.leader
                }
                Ok((report, _)) => {
                    if report.leader.is_none() {
                        passed.missed.get_or_insert(now);
                    }
                    turns.next()
                }
                Err(_) => turns.next(),
            };
            sleep(POLL_INTERVAL).await;
        }
        passed
    }
}

/// Whether there are three voters, none of them on the lost node.
fn has_voters_without(members: &[ReplicaDescriptor], lost: NodeId) -> bool {
    members.len() == VOTERS && members.iter().all(|descriptor| descriptor.place.node != lost)
}

/// Synthesizes polls of `all` partitions, from the loss until the last group had three voters.
fn samples(passed: &[StepTimes], all: usize, lost_at: Duration) -> Vec<Sample> {
    let last = passed.iter().filter_map(|group| group.voted).max().unwrap_or_default();
    let turns = last.as_millis().div_ceil(POLL_INTERVAL.as_millis()) as u32;
    let sample = |after: Duration| {
        let lacking = passed.iter().filter(|group| group.voted.is_none_or(|voted| voted > after)).count();
        let groups = Groups {
            all,
            with_three_voters: all - lacking,
            with_three_copies: all - passed.len(),
            with_crowded_zone: 0,
        };
        Sample { begun: lost_at + after, ended: lost_at + after, groups }
    };
    (0..=turns).map(|turn| sample(POLL_INTERVAL * turn)).collect()
}

impl Recovery {
    fn of(passed: &[StepTimes]) -> Recovery {
        let of_led = |moment: fn(&StepTimes) -> Option<Duration>| {
            Step::of(passed.iter().filter(|group| group.was_led).filter_map(moment))
        };
        Recovery {
            groups: passed.len(),
            missed: of_led(|group| group.missed),
            led: of_led(|group| group.led),
            voted: Step::of(passed.iter().filter_map(|group| group.voted)),
        }
    }

    /// How long it took until all groups had three voters again, if they did.
    pub fn voters_after_seconds(&self) -> Option<f64> {
        let all = self.voted.filter(|step| step.groups == self.groups);
        all.map(|step| step.last_seconds).or((self.groups == 0).then_some(0.0))
    }
}

impl Step {
    fn of(moments: impl Iterator<Item = Duration>) -> Option<Step> {
        let mut seconds: Vec<f64> = moments.map(|moment| moment.as_secs_f64()).collect();
        seconds.sort_unstable_by(f64::total_cmp);
        let (&first_seconds, &last_seconds) = (seconds.first()?, seconds.last()?);
        let half_seconds = seconds[(seconds.len() - 1) / 2];
        Some(Step { groups: seconds.len(), first_seconds, half_seconds, last_seconds })
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, step) in
            [("failure detected", self.missed), ("new leader", self.led), ("three voters", self.voted)]
        {
            let Some(Step { groups, first_seconds, half_seconds, last_seconds }) = step else { continue };
            write!(f, "  {what:<18} {groups:>5} partitions: the first after {first_seconds:.2} s, ")?;
            writeln!(f, "half after {half_seconds:.2} s, the last after {last_seconds:.2} s")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{MemberId, MemberKind, ShardId};

    const fn ms(ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(ms))
    }

    #[test]
    fn steps_cover_the_groups_that_completed_them() {
        let led = StepTimes { was_led: true, missed: ms(1_000), led: ms(1_500), voted: ms(2_250) };
        let slow = StepTimes { led: ms(1_750), voted: ms(2_500), ..led };
        // Its leader survives and is found immediately.
        let other = StepTimes { led: ms(125), voted: ms(2_125), ..StepTimes::default() };
        let recovery = Recovery::of(&[slow, other, led]);
        let spans = [recovery.missed, recovery.led, recovery.voted].map(|step| {
            let step = step.unwrap();
            (step.groups, step.first_seconds, step.half_seconds, step.last_seconds)
        });
        assert_eq!(spans, [(2, 1.0, 1.0, 1.0), (2, 1.5, 1.5, 1.75), (3, 2.125, 2.25, 2.5)]);
        assert_eq!(recovery.voters_after_seconds(), Some(2.5));

        let never = StepTimes { voted: None, ..led };
        assert_eq!(Recovery::of(&[never, other]).voters_after_seconds(), None);
        assert_eq!(Recovery::of(&[]).voters_after_seconds(), Some(0.0), "nothing was lost");
    }

    #[test]
    fn samples_show_groups_regaining_voters() {
        let voted = |voted| StepTimes { voted, ..StepTimes::default() };
        let samples = samples(&[voted(ms(250)), voted(ms(500)), voted(None)], 9, Duration::from_secs(60));
        let found: Vec<(u128, usize)> = samples
            .iter()
            .map(|sample| (sample.begun.as_millis(), sample.groups.with_three_voters))
            .collect();
        assert_eq!(found, [(60_000, 6), (60_200, 6), (60_400, 7), (60_600, 8)]);
        assert!(samples.iter().all(|sample| sample.groups.with_three_copies == 6));
    }

    #[test]
    fn a_group_votes_again_once_it_counts_three_members_elsewhere() {
        let descriptors = |nodes: &[u32]| -> Vec<ReplicaDescriptor> {
            let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
            let descriptor = |&node| ReplicaDescriptor {
                member: MemberId(node),
                kind: MemberKind::Log,
                place: place(node),
            };
            nodes.iter().map(descriptor).collect()
        };
        let counts = [&[1, 2, 3][..], &[2, 3], &[2, 3, 4]]
            .map(|nodes| has_voters_without(&descriptors(nodes), NodeId(1)));
        assert_eq!(counts, [false, false, true]);
    }
}
