//! Delays the return of leaders to their table's leader zone.
//!
//! A leader leaves its zone for a reason that the control plane may not see yet: its node is shutting down, or its disk
//! is slow. So it returns only after the replica there has been available for a while, and longer each time.

use crate::placement::{GroupView, NodeView};
use crate::slices::Slices;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{MemberKind, NodeStatus, PartitionId, ShardAddr};
use std::time::Duration;

/// The first delay; longer than it takes to suspect a stopped node.
const DELAY_MIN: Duration = Duration::from_secs(10);
/// The delay doubles with each return, up to this.
const DELAY_MAX: Duration = Duration::from_secs(300);
/// The delay is reset this long after a return.
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The delay of each replica in a leader zone that does not lead, or recently did not.
#[derive(Default)]
pub(crate) struct ReturnDelays(SortedMap<(PartitionId, ShardAddr), ReturnDelay>);

struct ReturnDelay {
    backoff: Backoff,
    /// When leadership may return, if the replica stays available.
    due: Option<Duration>,
    /// When the replica was last seen waiting.
    seen: Duration,
}

impl ReturnDelays {
    /// The groups whose delay is running. It restarts for a group that a plan omits.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = PartitionId> {
        self.0.iter().filter(|(_, entry)| entry.due.is_some()).map(|(&(id, _), _)| id)
    }

    /// Sets [`GroupView::is_return_delayed`]. `now` is monotonic.
    pub(crate) async fn apply(
        &mut self,
        groups: &mut [GroupView],
        nodes: &[NodeView],
        now: Duration,
        slices: Slices<'_>,
    ) {
        let up = nodes.iter().filter(|node| node.status == NodeStatus::Up);
        let zones: SortedMap<_, _> = up.map(|node| (node.id, node.zone.as_str())).collect();
        for group in groups {
            slices.yield_if_due().await;
            let Some((zone, leader)) = group.leader_zone.as_deref().zip(group.leader) else { continue };
            let mut replicas = group.descriptors.iter().filter(|member| member.kind == MemberKind::Storage);
            let Some(preferred) = replicas.find(|member| zones.get(&member.place.node) == Some(&zone)) else {
                continue;
            };
            let key = (group.id, preferred.place);
            if preferred.member != leader {
                let entry = self.0.entry(key).or_insert(ReturnDelay {
                    backoff: Backoff::new(DELAY_MIN, DELAY_MAX),
                    due: None,
                    seen: now,
                });
                entry.seen = now;
                group.is_return_delayed = now < *entry.due.get_or_insert(now + entry.backoff.delay());
            } else if let Some(entry) = self.0.get_mut(&key)
                && entry.due.is_some_and(|due| due <= now)
            {
                entry.backoff.grow();
            }
        }
        self.0.retain(|_, entry| {
            if entry.seen != now {
                entry.due = None;
            }
            now - entry.seen < RESET_AFTER
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NodeStatus::{Suspect, Up};
    use evenkeel_model::{MemberId, NodeId, ReplicaDescriptor, ShardId};

    #[test]
    fn the_delay_restarts_with_an_outage_doubles_with_a_return_and_is_reset() {
        let mut delays = ReturnDelays::default();
        let place = ShardAddr { node: NodeId(1), shard: ShardId(0) };
        for (second, status, leader, is_delayed) in [
            (0, Up, 2, true),
            (5, Suspect, 2, false),
            (6, Up, 2, true),
            (15, Up, 2, true),
            (16, Up, 2, false),
            (17, Up, 1, false),
            (20, Up, 2, true),
            (39, Up, 2, true),
            (40, Up, 2, false),
            (640, Up, 1, false),
            (650, Up, 2, true),
            (660, Up, 2, false),
        ] {
            let node =
                NodeView { id: place.node, zone: "a".to_owned(), shards: Vec::new(), status, since_ms: 0 };
            let mut groups = [GroupView {
                descriptors: vec![ReplicaDescriptor {
                    member: MemberId(1),
                    kind: MemberKind::Storage,
                    place,
                }],
                leader: Some(MemberId(leader)),
                leader_zone: Some("a".into()),
                ..GroupView::default()
            }];
            Slices::unsliced(|slices| {
                delays.apply(&mut groups, std::slice::from_ref(&node), Duration::from_secs(second), slices)
            });
            assert_eq!(groups[0].is_return_delayed, is_delayed, "at {second} s");
        }
    }
}
