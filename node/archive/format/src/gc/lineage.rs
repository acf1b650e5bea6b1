//! Decides which parent partitions can be deleted.
//!
//! A child is rebuilt from its parent until it has an old enough snapshot of its own. After that, the parent is needed
//! only for times before the split.

use super::retained::Object;
use crate::mutants;
use crate::names::parent_in;
use evenkeel_host::{Mutant, ObjectInfo};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{PartitionId, Timestamp};
use std::collections::BTreeSet;

/// A partition's state, derived from its object names.
#[derive(Clone, Copy, Debug, Default)]
struct Member {
    parent: Option<PartitionId>,
    /// The time of its first snapshot.
    first_base: Option<Timestamp>,
    /// When it was split.
    end: Option<Timestamp>,
    /// Its greatest timestamp.
    last: Timestamp,
    /// Whether it has objects besides those that record its parent and children.
    has_content: bool,
}

/// The partitions of a table.
#[derive(Debug, Default)]
pub(super) struct Lineage {
    members: SortedMap<PartitionId, Member>,
    /// The children of each split partition, from their parent markers.
    children: SortedMap<PartitionId, Vec<PartitionId>>,
}

impl Lineage {
    /// Records a partition and its objects.
    pub fn add(&mut self, partition: PartitionId, objects: &[&ObjectInfo]) {
        let mut member = Member::default();
        for object in objects {
            match Object::of(&object.name) {
                Object::Base(base) => {
                    member.first_base =
                        Some(member.first_base.map_or(base.time, |first| first.min(base.time)));
                    member.add(base.time);
                }
                Object::Log(log) if log.is_end => {
                    member.end = Some(log.time);
                    member.last = member.last.max(log.time);
                }
                Object::Log(log) => member.add(log.time),
                // A new table may have only the parts of a snapshot still being uploaded.
                Object::Part(_) | Object::Kept => {
                    member.add(Timestamp(object.modified_ms.saturating_mul(1_000_000)));
                }
                Object::Other => member.parent = member.parent.or(parent_in(&object.name)),
            }
        }
        if let Some(parent) = member.parent {
            self.children.entry(parent).or_default().push(partition);
        }
        self.members.insert(partition, member);
    }

    /// The greatest time of all partitions.
    pub fn last_time(&self) -> Timestamp {
        self.members.values().map(|member| member.last).max().unwrap_or_default()
    }

    /// The split partitions that no restorable time needs. `true` means that its lineage must be kept, because its own
    /// parent is needed.
    pub fn obsolete(
        &self,
        times: &Times,
        mutant_enabled: &dyn Fn(Mutant) -> bool,
    ) -> Vec<(PartitionId, bool)> {
        let mut obsolete = Vec::new();
        let mut gone = BTreeSet::new();
        // Children have higher ids than their parents.
        for (&id, member) in &self.members {
            let Some(end) = member.end else { continue };
            let is_collected = mutant_enabled(mutants::PARENT_COLLECTED) && end < times.from;
            if !is_collected && self.is_needed(id, member, end, times) {
                continue;
            }
            let is_there =
                |parent: PartitionId| self.members.contains_key(&parent) && !gone.contains(&parent);
            let stays_known = member.parent.is_some_and(is_there);
            if !stays_known {
                gone.insert(id);
            }
            if member.has_content || !stays_known {
                obsolete.push((id, stays_known));
            }
        }
        obsolete
    }

    /// Whether a partition that was split at `end` is needed.
    fn is_needed(&self, id: PartitionId, member: &Member, end: Timestamp, times: &Times) -> bool {
        let parent = member.parent.and_then(|parent| self.members.get(&parent));
        let begin = parent.and_then(|parent| parent.end).unwrap_or_default();
        let needs =
            |time: Timestamp| if time <= end { begin <= time } else { !self.children_suffice(id, time) };
        times.from <= end || needs(times.from) || times.moments.iter().any(|time| needs(*time))
    }

    /// Whether both children can be rebuilt without the parent, as of a time after the split.
    fn children_suffice(&self, whole: PartitionId, time: Timestamp) -> bool {
        let does = |id: &PartitionId| {
            let child = &self.members[id];
            let has_base = child.first_base.is_some_and(|base| base <= time);
            has_base || child.end.is_some_and(|end| end < time) && self.children_suffice(*id, time)
        };
        self.children.get(&whole).is_some_and(|children| children.len() == 2 && children.iter().all(does))
    }
}

impl Member {
    /// Records content as of a time.
    fn add(&mut self, time: Timestamp) {
        self.last = self.last.max(time);
        self.has_content = true;
    }
}

/// The times to which content must stay restorable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    /// Every time from here on.
    pub from: Timestamp,
    /// These too.
    pub moments: SortedSet<Timestamp>,
}
