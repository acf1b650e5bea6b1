//! The groups that a node's cores lead, as polled by metadata servers.
//!
//! A response never exceeds [`LED_GROUPS_MAX`] groups. The latest changes come first and other groups fill the rest in
//! rotation, so lost or omitted updates are eventually resent.

use crate::limits::{LED_CHANGES_MAX, LED_GROUPS_MAX};
use crate::mutants::REPORTED_ONCE;
use evenkeel_host::{Disk, Mutant, Runtime};
use evenkeel_model::cold::IndirectSort;
use evenkeel_model::{MemberKind, PartitionId, ReplicaDescriptor, ShardAddr, ShardId};
use evenkeel_partition::{LeadershipWatch, Partition, Shard};
use evenkeel_wire::message::{AskLed, LedResponse, PartitionLocation, RouteVersion};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::{Mutex, MutexGuard};

/// The groups led by a node's shards. Shared between its threads.
pub struct LedGroups {
    incarnation: u64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    groups: BTreeMap<PartitionId, Group>,
    /// The groups by the sequence number of their last change.
    changes: BTreeMap<u64, PartitionId>,
    /// How many changes there were.
    count: u64,
}

struct Group {
    /// The shard that leads it.
    shard: ShardId,
    /// The number of its last change.
    change: u64,
    reported: PartitionLocation,
}

impl LedGroups {
    /// Starts empty. `incarnation` changes with each restart of the node.
    pub fn new(incarnation: u64) -> LedGroups {
        LedGroups { incarnation, state: Mutex::default() }
    }

    /// Records changes to the groups that a shard leads. Idle groups cost nothing.
    pub fn record<D: Disk, R: Runtime>(&self, shard: &Shard<D, R>, watch: &LeadershipWatch, own: ShardId) {
        let changed = watch.take();
        if changed.is_empty() {
            return;
        }
        let mut state = self.state();
        for id in changed {
            let Some(group) = shard.get_led(id) else {
                state.forget(own, id);
                continue;
            };
            let version = route_version_of(&group);
            if state.is_new(own, version) {
                state.put(own, location_of(&group, version));
            }
        }
    }

    /// Responds to a metadata server. `mutant_enabled` returns whether a mutant is enabled.
    pub fn answer(&self, query: AskLed, mutant_enabled: impl Fn(Mutant) -> bool) -> LedResponse {
        let state = self.state();
        let changes = state.changes.range((Excluded(query.after), Unbounded));
        let mut reported: Vec<PartitionId> = changes.rev().take(LED_CHANGES_MAX).map(|(_, &id)| id).collect();
        let behind = state.groups.range((Excluded(query.turn), Unbounded));
        let before = state.groups.range(..=query.turn);
        let others = behind.chain(before).map(|(&id, _)| id).filter(|id| !reported.contains(id));
        let left = if mutant_enabled(REPORTED_ONCE) { 0 } else { LED_GROUPS_MAX - reported.len() };
        let in_turn: Vec<PartitionId> = others.take(left).collect();
        let turn = in_turn.last().copied().unwrap_or(query.turn);
        reported.extend(in_turn);
        let groups = reported.iter().map(|id| state.groups[id].reported.clone()).collect();
        LedResponse { incarnation: self.incarnation, upto: state.count, turn, groups }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder of this lock can panic")
    }
}

impl State {
    /// Removes a group that a shard no longer leads. Its new leader reports it.
    fn forget(&mut self, shard: ShardId, id: PartitionId) {
        if self.groups.get(&id).is_some_and(|group| group.shard == shard)
            && let Some(group) = self.groups.remove(&id)
        {
            self.changes.remove(&group.change);
        }
    }

    /// Whether a shard's update is new. Another shard may not have noticed yet that it lost leadership.
    fn is_new(&self, shard: ShardId, word: RouteVersion) -> bool {
        self.groups.get(&word.partition).is_none_or(|known| {
            if known.shard == shard { known.reported.word != word } else { known.reported.word < word }
        })
    }

    fn put(&mut self, shard: ShardId, reported: PartitionLocation) {
        self.count += 1;
        let id = reported.word.partition;
        let group = Group { shard, change: self.count, reported };
        if let Some(former) = self.groups.insert(id, group) {
            self.changes.remove(&former.change);
        }
        self.changes.insert(self.count, id);
    }
}

fn route_version_of<D: Disk, R: Runtime>(group: &Partition<D, R>) -> RouteVersion {
    let partition = group.row().id;
    let generation = group.row().generation;
    RouteVersion { partition, generation, version: group.members_version(), ballot: group.ballot() }
}

fn location_of<D: Disk, R: Runtime>(group: &Partition<D, R>, word: RouteVersion) -> PartitionLocation {
    let row = group.row();
    let leader = group.member();
    let mut descriptors: Vec<ReplicaDescriptor> = group.redirect().members.descriptors().collect();
    descriptors.sort_indirect_by_key(|descriptor| descriptor.member != leader);
    let of_kind = |kind: MemberKind| -> Vec<ShardAddr> {
        descriptors
            .iter()
            .filter(|descriptor| descriptor.kind == kind)
            .map(|descriptor| descriptor.place)
            .collect()
    };
    PartitionLocation {
        table: row.table,
        lower: row.lower.clone(),
        upper: row.upper.clone(),
        word,
        copies: of_kind(MemberKind::Storage),
        logs: of_kind(MemberKind::Log),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::Ballot;

    fn put(groups: &LedGroups, ids: impl IntoIterator<Item = u64>, version: u32) {
        for id in ids {
            let word = RouteVersion { partition: PartitionId(id), version, ..RouteVersion::default() };
            let (lower, upper, copies, logs) = Default::default();
            groups.state().put(
                ShardId(0),
                PartitionLocation { table: Default::default(), lower, upper, word, copies, logs },
            );
        }
    }

    fn ids(led: &LedResponse) -> Vec<u64> {
        led.groups.iter().map(|group| group.word.partition.0).collect()
    }

    #[test]
    fn the_newest_changes_come_first_and_the_others_in_their_turn() {
        let groups = LedGroups::new(9);
        put(&groups, 1..=200, 1);
        let first = groups.answer(AskLed::default(), |_| false);
        let newest = (145..=200).rev();
        assert_eq!(ids(&first), newest.chain(1..=8).collect::<Vec<_>>());
        assert_eq!((first.incarnation, first.upto, first.turn), (9, 200, PartitionId(8)));

        put(&groups, [3], 2);
        let second = groups.answer(AskLed { after: first.upto, turn: first.turn }, |_| false);
        assert_eq!(ids(&second), [3].into_iter().chain(9..=71).collect::<Vec<_>>());
        let mut query = AskLed { after: second.upto, turn: second.turn };
        let mut reported = ids(&second);
        for _ in 0..3 {
            let led = groups.answer(query, |_| false);
            query.turn = led.turn;
            reported.extend(ids(&led));
        }
        assert!((1..=200).all(|id| reported.contains(&id)), "each had its turn after 200 / 64 answers");
        assert!(groups.answer(query, |mutant| mutant == REPORTED_ONCE).groups.is_empty());
    }

    #[test]
    fn a_shard_that_lost_a_group_does_not_affect_its_successors_route() {
        let groups = LedGroups::new(9);
        let id = PartitionId(7);
        put(&groups, [7, 8], 1);
        let later = |round| RouteVersion {
            partition: id,
            version: 1,
            ballot: Ballot { round, replica: 1 },
            ..RouteVersion::default()
        };
        let mut state = groups.state();
        assert!(state.is_new(ShardId(1), later(2)));
        assert!(!state.is_new(ShardId(1), RouteVersion { version: 0, ..later(2) }));
        let reported = PartitionLocation { word: later(2), ..state.groups[&id].reported.clone() };
        state.put(ShardId(1), reported);
        assert!(!state.is_new(ShardId(0), later(1)));
        for id in 7..=9 {
            state.forget(ShardId(0), PartitionId(id));
        }
        assert_eq!(state.groups.keys().copied().collect::<Vec<_>>(), [id]);
        assert_eq!(state.changes.len(), 1);
    }
}
