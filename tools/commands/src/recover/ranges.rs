//! Chooses the source of each key range of a table.
//!
//! Survivors may disagree about splits, so the table is cut at every boundary that any of them knows. A child partition
//! continues its parent's slots and checksums, which makes all logs of one range comparable.
//!
//! An accepted entry may have been acknowledged although no survivor knows that it was chosen. Such entries are adopted as
//! a new leader would: slot by slot, the highest ballot wins among those that continue the log.

use super::survivors::Replica;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::{IndirectSort, SortedSet};
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::{Entry, Operation, Position};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Rows and tombstones that replace those of a source.
pub type Overlay = BTreeMap<Rc<[u8]>, Option<Rc<[u8]>>>;

/// Keys that no survivor has split.
pub struct KeyRange {
    pub lower: Vec<u8>,
    pub upper: Option<Vec<u8>>,
    /// The best first. The others may replace its unreadable pages.
    pub sources: Vec<Source>,
    /// Why the best source is known to be incomplete.
    pub loss: Option<String>,
    /// The writes of open transactions that recovery commits.
    pub committed: Overlay,
}

/// One state of a key range.
#[derive(Clone)]
pub struct Source {
    /// `None` for the archive.
    pub replica: Option<Rc<Replica>>,
    /// The partition of the last entry.
    pub row: PartitionRow,
    /// The last entry.
    pub end: Position,
    /// The highest timestamp up to there.
    pub time: Timestamp,
    /// The entries adopted after the replica's applied state.
    pub adopted: Vec<Position>,
    /// Their writes.
    pub tail: Overlay,
}

pub fn apply(overlay: &mut Overlay, operations: &[Operation]) {
    overlay.extend(operations.iter().cloned().map(|operation| match operation {
        Operation::Put { key, image } => (key, Some(image)),
        Operation::Delete { key } => (key, None),
    }));
}

/// Divides all keys of a table into ranges, in key order. `listed` are its partitions according to the catalogue.
pub fn choose(replicas: &[Rc<Replica>], archived: &[Source], listed: &[&PartitionRow]) -> Vec<KeyRange> {
    let rows = replicas.iter().map(|replica| &replica.row).chain(archived.iter().map(|source| &source.row));
    let bounds = rows.chain(listed.iter().copied()).flat_map(|row| row.upper.iter().chain([&row.lower]));
    let bounds: SortedSet<Vec<u8>> = bounds.cloned().chain([Vec::new()]).collect();
    let uppers = bounds.iter().skip(1).cloned().map(Some).chain([None]);
    let range = |(lower, upper): (&Vec<u8>, _)| {
        let owners: Vec<_> = replicas.iter().filter(|replica| replica.row.owns(lower)).collect();
        let stored = owners.iter().filter(|replica| replica.counts.is_some());
        let mut sources: Vec<Source> = stored.map(|replica| Source::adopt(replica, &owners)).collect();
        // Every leader writes an entry, so a replica without any is still waiting for its data.
        sources.retain(|source| source.end.slot > Slot(0));
        sources.sort_indirect_by_key(|source| Reverse((!source.has_holes(), source.chosen(), source.row.id)));
        if let Some(archived) =
            archived.iter().filter(|source| source.row.owns(lower)).max_by_key(|source| source.end.slot)
        {
            let newer = sources.iter().take_while(|source| source.includes(archived.end)).count();
            sources.insert(newer, archived.clone());
        }
        let loss = loss(sources.first(), &owners, listed.iter().copied().find(|row| row.owns(lower)));
        KeyRange { lower: lower.clone(), upper, sources, loss, committed: Overlay::new() }
    };
    bounds.iter().zip(uppers).map(range).collect()
}

fn loss(best: Option<&Source>, owners: &[&Rc<Replica>], listed: Option<&PartitionRow>) -> Option<String> {
    let Some(best) = best else {
        let what = listed.map_or("a key range".to_owned(), |row| format!("partition {}", row.id));
        return Some(format!("{what} has no surviving replica"));
    };
    let id = best.row.id;
    let chosen = owners.iter().map(|replica| replica.log.applied.slot).max().unwrap_or_default();
    if chosen > best.end.slot {
        return Some(format!(
            "partition {id} lacks at least {} committed log entries",
            chosen.0 - best.end.slot.0
        ));
    }
    let replica = best.replica.as_ref()?;
    if let Some(missing) = replica.log.missing {
        return Some(format!("partition {id} is damaged, and lacks {missing}"));
    }
    let listed = listed?;
    if listed.id > id {
        return Some(format!("partition {id} has missed a split, and lacks all writes since"));
    }
    let is_member = |owner: &&Rc<Replica>| {
        owner.log.last_slot > Slot(0)
            && listed.replicas.iter().any(|descriptor| descriptor.place == owner.place)
    };
    (listed.id == id && !owners.iter().any(is_member))
        .then(|| format!("partition {id} survives only outside its replica group, and may be far behind"))
}

impl Source {
    /// A partition as far as the archive has it.
    pub fn archived(row: PartitionRow, end: Position, time: Timestamp) -> Source {
        Source { replica: None, row, end, time, adopted: Vec::new(), tail: Overlay::new() }
    }

    /// The applied state of `base`, continued with the entries that any of `owners` has accepted.
    fn adopt(base: &Rc<Replica>, owners: &[&Rc<Replica>]) -> Source {
        let applied = Source::archived(base.row.clone(), base.log.applied, base.log.last_timestamp);
        let mut source = Source { replica: Some(Rc::clone(base)), ..applied };
        loop {
            let next = owners.iter().filter_map(|owner| Some((owner, entry_after(owner, source.end)?)));
            let Some((owner, (entry, checksum))) = next.max_by_key(|(_, (entry, _))| entry.ballot) else {
                return source;
            };
            if owner.row.id != source.row.id {
                source.row = owner.row.clone();
            }
            source.end = Position { slot: entry.slot, checksum: *checksum };
            source.time = source.time.max(entry.timestamp);
            source.adopted.push(source.end);
            apply(&mut source.tail, &entry.operations);
        }
    }

    /// The last slot that is known to be chosen.
    pub fn chosen(&self) -> Slot {
        self.replica.as_ref().map_or(self.end.slot, |replica| replica.log.applied.slot)
    }

    /// Whether it has everything up to a chosen entry.
    pub fn includes(&self, entry: Position) -> bool {
        !self.has_holes() && (entry.slot <= self.chosen() || self.adopted.contains(&entry))
    }

    /// Whether it has every write up to this time.
    pub fn reaches(&self, time: Timestamp) -> bool {
        !self.has_holes() && time <= self.time
    }

    /// Whether damage may have removed entries before the last one.
    fn has_holes(&self) -> bool {
        let missing = self.replica.as_ref().and_then(|replica| replica.log.missing);
        missing.is_some_and(|missing| missing.slots.is_some() || !missing.after_end)
    }
}

/// The accepted entry that follows `position` in a replica's log, with its checksum.
fn entry_after(replica: &Replica, position: Position) -> Option<&(Entry, u128)> {
    let log = &replica.log;
    let index = usize::try_from(position.slot.0.checked_sub(log.applied.slot.0)?).ok()?;
    let entry = log.pending.get(index)?;
    let previous = index.checked_sub(1).map_or(log.applied.checksum, |before| log.pending[before].1);
    (previous == position.checksum).then_some(entry)
}

impl KeyRange {
    pub fn contains(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// The time of the last entry that is recovered.
    pub fn time(&self) -> Option<Timestamp> {
        self.sources.first().map(|source| source.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::{
        Ballot, MemberId, MemberKind, NodeId, PartitionId, ReplicaDescriptor, ShardAddr, ShardId,
    };
    use evenkeel_storage::{Counts, Missing, RecoveredPartition};

    const PLACE: ShardAddr = ShardAddr { node: NodeId(1), shard: ShardId(0) };

    fn row(id: u64, lower: &[u8], upper: Option<&[u8]>) -> PartitionRow {
        let descriptor = ReplicaDescriptor { member: MemberId(1), kind: MemberKind::Storage, place: PLACE };
        let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
        PartitionRow { id: PartitionId(id), lower, upper, ..PartitionRow::catalogue(vec![descriptor]) }
    }

    /// The checksum of a chosen entry is its slot.
    fn chosen(slot: u64) -> Position {
        Position { slot: Slot(slot), checksum: slot.into() }
    }

    /// `pending` has a ballot and a checksum per entry. Each entry deletes the key that equals its checksum.
    fn replica(applied: u64, pending: &[(u8, u8)]) -> Replica {
        let entry = |(slot, &(round, checksum)): (u64, &(u8, u8))| {
            let ballot = Ballot { round: round.into(), ..Ballot::default() };
            let operations = vec![Operation::Delete { key: Rc::from([checksum]) }].into();
            (Entry { slot: Slot(slot), ballot, operations, ..Entry::default() }, checksum.into())
        };
        let log = RecoveredPartition {
            applied: chosen(applied),
            last_slot: Slot(applied + pending.len() as u64),
            pending: (applied + 1..).zip(pending).map(entry).collect(),
            ..RecoveredPartition::default()
        };
        Replica { shard: 0, place: PLACE, row: row(1, b"", None), log, counts: Some(Counts::default()) }
    }

    fn log_replica(applied: u64, pending: &[(u8, u8)]) -> Replica {
        Replica { counts: None, ..replica(applied, pending) }
    }

    #[test]
    fn accepted_entries_are_adopted_as_by_a_new_leader() {
        for (case, replicas, applied, adopted) in [
            ("own entries", [replica(5, &[(1, 6), (1, 7)]), replica(2, &[])], 5, vec![6, 7]),
            ("a longer log", [replica(5, &[]), replica(4, &[(1, 5), (1, 6)])], 5, vec![6]),
            ("a diverged log", [replica(5, &[]), replica(4, &[(1, 95), (1, 96)])], 5, vec![]),
            ("a higher ballot", [replica(5, &[(1, 96), (1, 97)]), replica(5, &[(2, 6)])], 5, vec![6]),
            ("accepted again", [replica(5, &[(1, 6), (1, 7)]), replica(5, &[(2, 6)])], 5, vec![6, 7]),
            ("a log replica", [replica(5, &[(1, 6)]), log_replica(6, &[(1, 7)])], 5, vec![6, 7]),
        ] {
            let mut replicas = replicas.map(Rc::new);
            for _ in 0..2 {
                let range = choose(&replicas, &[], &[]).remove(0);
                let keys: Vec<u8> = range.sources[0].tail.keys().map(|key| key[0]).collect();
                assert_eq!(
                    (range.sources[0].chosen().0, &keys, range.loss),
                    (applied, &adopted, None),
                    "{case}"
                );
                replicas.reverse();
            }
        }
    }

    #[test]
    fn a_parent_replaces_only_the_child_that_has_no_data() {
        let (left, right) = (row(2, b"", Some(b"m")), row(3, b"m", None));
        let child = |row: &PartitionRow, applied| Replica { row: row.clone(), ..replica(applied, &[]) };
        let replicas = [replica(5, &[]), child(&left, 9), child(&right, 0)].map(Rc::new);
        let chosen = |listed: &[&PartitionRow]| -> Vec<_> {
            choose(&replicas, &[], listed)
                .iter()
                .map(|range| (range.sources[0].row.id.0, range.loss.is_some()))
                .collect()
        };
        assert_eq!(chosen(&[&left, &right]), [(2, false), (1, true)]);
        assert_eq!(chosen(&[&row(1, b"", None)]), [(2, false), (1, false)]);
    }

    #[test]
    fn known_losses_are_reported() {
        let mut damaged = replica(9, &[]);
        damaged.log.missing = Some(Missing::default());
        let removed = Replica { place: ShardAddr { node: NodeId(2), ..PLACE }, ..replica(5, &[]) };
        for (replicas, expected) in [
            (vec![], "no surviving replica"),
            (vec![replica(0, &[]), log_replica(5, &[(1, 6)])], "no surviving replica"),
            (vec![replica(5, &[]), log_replica(8, &[(1, 9)])], "lacks at least 3"),
            (vec![damaged], "damaged"),
            (vec![removed], "outside its replica group"),
        ] {
            let replicas: Vec<_> = replicas.into_iter().map(Rc::new).collect();
            let loss = choose(&replicas, &[], &[&row(1, b"", None)]).remove(0).loss;
            assert!(loss.as_ref().is_some_and(|loss| loss.contains(expected)), "{expected}: {loss:?}");
        }
    }

    #[test]
    fn the_archive_is_used_if_the_survivor_lacks_its_last_entry() {
        let replicas = [Rc::new(replica(5, &[(1, 6), (1, 97), (1, 98)]))];
        for (slot, is_used) in [(4, false), (6, false), (7, true), (9, true)] {
            let archived = Source::archived(row(1, b"", None), chosen(slot), Timestamp(0));
            assert_eq!(
                choose(&replicas, &[archived], &[])[0].sources[0].replica.is_none(),
                is_used,
                "{slot}"
            );
        }
    }
}
