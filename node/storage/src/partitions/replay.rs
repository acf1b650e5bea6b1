//! Rebuilds partitions from WAL records at startup.
//!
//! Only entries marked as chosen are applied; the rest stay pending for consensus to decide. An entry that overwrites a
//! slot drops the old entries from there on.

use super::{Orphan, Partitions};
use crate::{
    engine::{Child, Entry, MetadataBytes, Operations, Position},
    partition::Partition,
    wal::{
        record::{RecordFault, RecordHeader, RecordKind, RecordView, read_payload, stored_checksum},
        recovery::{RecordLocation, Replay, ReplayFault},
        split::read_split,
    },
};
use evenkeel_model::{Generation, MemberKind, PartitionId, Slot};

impl Partitions {
    fn replay_created(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        let RecordHeader { partition: id, generation, .. } = record.header;
        if self.is_superseded(id, generation) && !(self.is_salvage && self.is_newer(id, at)) {
            if let Some(partition) = self.map.get_mut(&id) {
                partition.pass_creation(at);
            }
            return Ok(());
        }
        if self.is_salvage {
            // The previous incarnation's drop record may be lost.
            self.remove(id, at);
        }
        if self.map.contains_key(&id) || self.orphans.contains_key(&id) {
            let expected = format!("partition {id} dropped before it is created again");
            return Err(ReplayFault::Corrupt { expected, found: format!("generation {generation} created") });
        }
        let kind = match record.header.kind {
            RecordKind::CreatedLog => MemberKind::Log,
            _ => MemberKind::Storage,
        };
        self.insert(id, Partition::new(generation, kind, record.payload.to_vec(), Some(at)));
        Ok(())
    }

    /// Whether a create record is newer than the partition's manifest row, and so starts a new incarnation.
    fn is_newer(&self, id: PartitionId, at: RecordLocation) -> bool {
        self.get(id).is_some_and(|partition| !partition.is_younger_than(at))
    }

    /// Whether the manifest has this or a later generation of the partition, and so covers its creation.
    fn is_superseded(&self, id: PartitionId, generation: Generation) -> bool {
        let checkpoint = self.map.get(&id).and_then(|partition| partition.content.checkpoint());
        checkpoint.is_some_and(|checkpoint| generation <= checkpoint.generation)
    }

    fn replay_dropped(&mut self, at: RecordLocation, record: &RecordView<'_>) {
        let RecordHeader { partition: id, generation, .. } = record.header;
        self.orphans.remove(&id);
        match self.map.get_mut(&id) {
            // The partition has since been created again in the same generation.
            Some(present) if present.is_younger_than(at) => {}
            Some(present) if present.status.generation() == generation => drop(self.remove(id, at)),
            _ => {}
        }
    }

    /// Replays a split after the parent's last entry. If the parent can no longer be recovered, both children were
    /// checkpointed and are either in the manifest or dropped since.
    fn replay_split(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        let RecordHeader { partition: id, generation, slot, .. } = record.header;
        let (key, children) = read_split(record.payload)?;
        let is_parent =
            |present: &Partition| present.status.generation() == generation && !present.is_younger_than(at);
        if self.get(id).is_some_and(is_parent) {
            self.split(id, Position { slot, checksum: record.checksum }, at, key, &children);
            return Ok(());
        }
        self.orphans.remove(&id);
        // A child's drop record may be lost too; salvage continues without it.
        let is_missing = |child: &&Child<'_>| !self.is_salvage && !self.map.contains_key(&child.id);
        for child in children.iter().filter(is_missing) {
            self.orphans.entry(child.id).or_insert_with(|| Orphan {
                id: child.id,
                at,
                expected: format!("its parent partition {id}, or its deletion"),
                found: "only the split that created it".to_owned(),
            });
        }
        Ok(())
    }

    /// Replays a record about a partition's log.
    fn replay_logged(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        let RecordHeader { partition: id, generation, .. } = record.header;
        let metadata_ns = self.metadata_ns;
        let is_salvage = self.is_salvage;
        if is_salvage && self.get(id).is_none_or(|present| present.status.generation() < generation) {
            // Its create record and the previous incarnation's drop record are lost.
            self.remove(id, at);
            let mut unnamed = Partition::new(generation, MemberKind::Storage, Vec::new(), Some(at));
            unnamed.found.miss_description();
            self.insert(id, unnamed);
        }
        let Some(present) = self.map.get(&id).map(|partition| partition.status.generation()) else {
            self.orphans.entry(id).or_insert_with(|| Orphan {
                id,
                at,
                expected: format!("the creation of partition {id}, or its deletion"),
                found: "only records about it".to_owned(),
            });
            return Ok(());
        };
        if generation < present && (is_salvage || self.is_superseded(id, generation)) {
            return Ok(());
        }
        if present != generation {
            return Err(ReplayFault::Corrupt {
                expected: format!("generation {present} of partition {id}"),
                found: format!("generation {generation}"),
            });
        }
        let replayed = self.counted(id, |partition| replay(partition, at, record, metadata_ns, is_salvage));
        let is_listed = self.get(id).is_some_and(|partition| partition.content.checkpoint().is_some());
        match replayed.expect("it is there, by the lines above") {
            Err(ReplayFault::Corrupt { expected, found }) if !is_listed => {
                self.remove(id, at);
                self.orphans.insert(id, Orphan { id, at, expected, found });
                Ok(())
            }
            other => other,
        }
    }
}

impl Replay for Partitions {
    fn frame(&mut self, session: u64, sequence: u64) {
        self.history.pass(session, sequence);
    }

    fn record(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        match record.header.kind {
            RecordKind::Created | RecordKind::CreatedLog => self.replay_created(at, record),
            RecordKind::Dropped => {
                self.replay_dropped(at, record);
                Ok(())
            }
            RecordKind::Split => {
                self.replay_logged(at, record)?;
                self.replay_split(at, record)
            }
            RecordKind::Entry => {
                self.entries_replayed += 1;
                self.replay_logged(at, record)
            }
            RecordKind::Promise | RecordKind::Accepted | RecordKind::Begin | RecordKind::TakenOver => {
                self.replay_logged(at, record)
            }
        }
    }

    fn gap(&mut self, last: u64) {
        self.may_lack_replicas = true;
        for partition in self.map.values_mut() {
            partition.record_gap(last);
        }
    }
}

fn replay(
    partition: &mut Partition,
    at: RecordLocation,
    record: &RecordView<'_>,
    metadata_ns: u64,
    is_salvage: bool,
) -> Result<(), ReplayFault> {
    let header = &record.header;
    if !partition.passes_checkpoint(at, record) {
        // The checkpoint covers promises in earlier frames, except those of a previous replica.
        let is_last =
            partition.content.checkpoint().is_some_and(|checkpoint| at.frame == checkpoint.log.frame);
        if is_last && header.ballot > partition.status.promised() {
            // The promise was made after the flush started, in the frame open at that time, so this is its only record.
            partition.tail.track_segment(at.segment, Slot(0));
            partition.status.record_promise(header.ballot);
        }
        return Ok(());
    }
    let of_a_slot = matches!(header.kind, RecordKind::Entry | RecordKind::Begin);
    partition.tail.track_segment(at.segment, if of_a_slot { header.slot } else { Slot(0) });
    let may_lack = is_salvage || partition.found.missing().is_some();
    match header.kind {
        RecordKind::Entry => {
            match replay_entry(partition, at, record) {
                Err(ReplayFault::Corrupt { .. }) if may_lack => {
                    let entry = read_entry(record)?;
                    partition.resume_at(entry, record.checksum, at, metadata_ns);
                }
                other => other?,
            }
            partition.replay_chosen(header.chosen, metadata_ns);
        }
        RecordKind::Accepted => {
            let position = partition.tail.position(header.slot);
            let same = position.is_none_or(|position| position.checksum == record.checksum);
            if header.slot > partition.tail.end().slot || !same {
                if !may_lack {
                    return Err(out_of_place(partition, header));
                }
                partition.found.miss(partition.tail.end().slot.next().min(header.slot), header.slot);
                partition.status.record_promise(header.ballot);
                return Ok(());
            }
            partition.accept(header.ballot, header.slot);
            partition.replay_chosen(header.chosen, metadata_ns);
        }
        RecordKind::Promise => partition.status.record_promise(header.ballot),
        RecordKind::Begin if header.slot < partition.tail.applied().slot => {
            if !may_lack {
                return Err(out_of_place(partition, header));
            }
        }
        RecordKind::Begin => partition.replay_begin(header, record.checksum, record.payload, at.frame),
        RecordKind::TakenOver | RecordKind::Split => {
            let last = Position { slot: header.slot, checksum: record.checksum };
            if partition.tail.position(header.slot) != Some(last) {
                if !may_lack {
                    return Err(out_of_place(partition, header));
                }
                partition.found.miss(partition.tail.end().slot.next().min(header.slot), header.slot);
            }
            partition.replay_chosen(header.slot, metadata_ns);
            if header.kind == RecordKind::TakenOver {
                partition.hand_over(record.payload);
            }
        }
        RecordKind::Created | RecordKind::CreatedLog | RecordKind::Dropped => {}
    }
    Ok(())
}

fn replay_entry(
    partition: &mut Partition,
    at: RecordLocation,
    record: &RecordView<'_>,
) -> Result<(), ReplayFault> {
    let header = &record.header;
    let RecordHeader { slot, ballot, .. } = *header;
    if header.is_rewrite && slot <= partition.tail.applied().slot {
        // A later record has already shown that the entry is chosen.
        return Ok(());
    }
    if header.is_rewrite
        && partition.tail.position(slot).is_some_and(|known| known.checksum == record.checksum)
    {
        partition.accept(ballot, slot);
        partition.tail.moved(slot, at);
        return Ok(());
    }
    let before = slot.0.checked_sub(1).map(Slot).filter(|&before| before >= partition.tail.applied().slot);
    let Some(before) = before.and_then(|before| partition.tail.position(before)) else {
        return Err(out_of_place(partition, header));
    };
    let found = stored_checksum(header, before.checksum, record.payload);
    if found != record.checksum {
        return Err(ReplayFault::Corrupt {
            expected: format!("entry checksum {:032x}", record.checksum),
            found: format!("{found:032x} at slot {slot} of partition {}", header.partition),
        });
    }
    let mut entry = read_entry(record)?;
    partition.accept(ballot, before.slot);
    partition.append(&mut entry, record.checksum, at);
    if !header.is_rewrite {
        partition.mark_intact();
    }
    Ok(())
}

/// The entry that a record holds.
pub(crate) fn read_entry(record: &RecordView<'_>) -> Result<Entry, RecordFault> {
    let RecordHeader { slot, ballot, timestamp, lasting, has_kind, .. } = record.header;
    let (operations, metadata) = read_payload(record.payload)?;
    let operations = Operations::from(operations);
    let metadata = MetadataBytes::from_slice(metadata);
    Ok(Entry { slot, ballot, timestamp, operations, metadata, lasting, has_kind, chosen: Slot(0) })
}

fn out_of_place(partition: &Partition, header: &RecordHeader) -> ReplayFault {
    ReplayFault::Corrupt {
        expected: format!(
            "a slot of partition {} generation {} from {} to {}",
            header.partition,
            partition.status.generation(),
            partition.tail.applied().slot.next(),
            partition.tail.end().slot.next(),
        ),
        found: format!("{:?} of slot {}", header.kind, header.slot),
    }
}
