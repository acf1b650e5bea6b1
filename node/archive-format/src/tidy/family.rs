//! Which partitions that were split can go.
//!
//! A half is rebuilt from what the whole held, until it has a base of its own that is old enough. Then the whole is not
//! needed, unless a time from before the split is.

use super::Times;
use super::needs::Object;
use crate::mistakes;
use crate::names::parent_in;
use evenkeel_host::{Mistake, Stored};
use evenkeel_model::{PartitionId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// What is known of a partition by the names of its objects.
#[derive(Clone, Copy, Debug, Default)]
struct Member {
    parent: Option<PartitionId>,
    /// The time of its first base.
    first_base: Option<Timestamp>,
    /// When it was split.
    end: Option<Timestamp>,
    /// The greatest time of all.
    last: Timestamp,
    /// Whether it has more than what says where it comes from and what has become of it.
    has_content: bool,
}

/// The partitions of a table.
#[derive(Debug, Default)]
pub(super) struct Family {
    members: BTreeMap<PartitionId, Member>,
    /// The halves of each that was split, as far as they say where they come from.
    halves: BTreeMap<PartitionId, Vec<PartitionId>>,
}

impl Family {
    /// Takes note of a partition and its objects.
    pub fn add(&mut self, partition: PartitionId, objects: &[&Stored]) {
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
                // Those of a base that is being stored may be all there is of a new table.
                Object::Part(_) | Object::Kept => {
                    member.add(Timestamp(object.modified_ms.saturating_mul(1_000_000)));
                }
                Object::Other => member.parent = member.parent.or(parent_in(&object.name)),
            }
        }
        if let Some(parent) = member.parent {
            self.halves.entry(parent).or_default().push(partition);
        }
        self.members.insert(partition, member);
    }

    /// The greatest time of all partitions.
    pub fn last_time(&self) -> Timestamp {
        self.members.values().map(|member| member.last).max().unwrap_or_default()
    }

    /// The partitions that were split and that no time needs any more. With `true` it must still be known where each comes
    /// from and what has become of it: the partition that it comes from is needed.
    pub fn needless(&self, times: &Times, errs: &dyn Fn(Mistake) -> bool) -> Vec<(PartitionId, bool)> {
        let (mut needless, mut gone) = (Vec::new(), BTreeSet::new());
        // Ids rise from wholes to halves.
        for (&id, member) in &self.members {
            let Some(end) = member.end else { continue };
            let is_tidied = errs(mistakes::PARENT_TIDIED) && end < times.from;
            if !is_tidied && self.is_needed(id, member, end, times) {
                continue;
            }
            let is_there =
                |parent: PartitionId| self.members.contains_key(&parent) && !gone.contains(&parent);
            let stays_known = member.parent.is_some_and(is_there);
            if !stays_known {
                gone.insert(id);
            }
            if member.has_content || !stays_known {
                needless.push((id, stays_known));
            }
        }
        needless
    }

    /// Whether a partition that was split at `end` is needed.
    fn is_needed(&self, id: PartitionId, member: &Member, end: Timestamp, times: &Times) -> bool {
        let parent = member.parent.and_then(|parent| self.members.get(&parent));
        let begin = parent.and_then(|parent| parent.end).unwrap_or_default();
        let needs = |time: Timestamp| match time <= end {
            true => begin <= time,
            false => !self.halves_do(id, time),
        };
        times.from <= end || needs(times.from) || times.moments.iter().any(|time| needs(*time))
    }

    /// Whether both halves of a partition can be rebuilt without it, as of a time behind its end.
    fn halves_do(&self, whole: PartitionId, time: Timestamp) -> bool {
        let does = |id: &PartitionId| {
            let half = &self.members[id];
            let has_base = half.first_base.is_some_and(|base| base <= time);
            has_base || half.end.is_some_and(|end| end < time) && self.halves_do(*id, time)
        };
        self.halves.get(&whole).is_some_and(|halves| halves.len() == 2 && halves.iter().all(does))
    }
}

impl Member {
    /// Takes note of content as of a time.
    fn add(&mut self, time: Timestamp) {
        self.last = self.last.max(time);
        self.has_content = true;
    }
}
