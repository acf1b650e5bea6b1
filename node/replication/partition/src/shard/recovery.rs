//! Opens replicas from the shard's WAL, after a restart or on creation.

use crate::error::InvalidRow;
use crate::format::entry_metadata::EntryMetadata;
use crate::format::membership::{BootstrapRecord, Membership};
use crate::format::metadata::Metadata;
use crate::mutants;
use crate::partition::Partition;
use crate::replication::{Group, MemberAddresses, RetainedLog, anchor, first_image, kind_of};
use crate::scrub::consistency_points::ConsistencySchedule;
use crate::sessions::size_only;
use crate::shard::Inner;
use crate::split::Split;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::item::ReturnContent;
use evenkeel_model::{ItemView, Slot, TableId};
use evenkeel_paxos::{DurableState, Record, Replica, Time, Vote};
use evenkeel_storage::{Entry, Operation, RecoveredPartition};
use std::rc::Rc;

/// A replica's recovered state, without its entries.
pub(crate) struct RecoveredMember {
    pub bootstrap_record: BootstrapRecord,
    pub row: PartitionRow,
    pub membership: Membership,
    pub meta: Metadata,
    /// The split entry that ends its log, if applied.
    pub split: Option<Box<Split>>,
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Recovers a replica's state, without its entries.
    pub fn describe(&self, found: &RecoveredPartition) -> Result<RecoveredMember, InvalidRow> {
        let fault = |what: &str| InvalidRow(format!("{what} cannot be read"));
        let bootstrap_record =
            BootstrapRecord::decode(&found.meta).ok_or_else(|| fault("its bootstrap record"))?;
        let row = parse_row(&bootstrap_record.row)?;
        let (mut membership, mut meta) = match &found.begun {
            Some(state) => Metadata::decode(state).ok_or_else(|| fault("the state of its snapshot"))?,
            None => (bootstrap_record.initial_members.clone(), Metadata::default()),
        };
        let forgets = self.hub.runtime.mutant_enabled(mutants::TOKENS_LOST_AT_START);
        let mut split = None;
        for entry in found.lasting.iter().chain(&found.recent) {
            match EntryMetadata::of(entry).map_err(|unknown| InvalidRow(unknown.to_string()))? {
                Some(EntryMetadata::Members(members)) => membership = members,
                Some(EntryMetadata::Split(last)) if last.ends(row.id) => {
                    membership = last.members.clone();
                    split = Some(last);
                }
                // Earlier entries belong to the parent partition.
                Some(EntryMetadata::Split(_)) => membership = bootstrap_record.initial_members.clone(),
                Some(EntryMetadata::Settings(next)) => meta.settings.renew(next),
                Some(
                    next @ (EntryMetadata::Table(_) | EntryMetadata::TxnState(_) | EntryMetadata::Global(_)),
                ) => {
                    meta.features.pass(&next);
                }
                Some(EntryMetadata::Token(metadata)) if !forgets => {
                    meta.sessions.record(&metadata, entry.slot, entry.timestamp, first_image(entry));
                }
                // No memtable was frozen there.
                Some(EntryMetadata::ConsistencyPoint) => self.engine.trees().skip_consistency_point(),
                Some(EntryMetadata::Token(_)) | None => {}
            }
        }
        meta.sessions.shrink(self.hub.config.outcomes_bytes_max);
        meta.sessions.limit(usize::MAX);
        Ok(RecoveredMember { bootstrap_record, row, membership, meta, split })
    }

    /// Opens a replica from its recovered log.
    pub fn reopen(
        &self,
        found: &RecoveredPartition,
        restarted: bool,
    ) -> Result<Rc<Partition<D, R>>, InvalidRow> {
        self.open(self.describe(found)?, found, restarted)
    }

    /// Opens a replica from its recovered state and the entries after it.
    pub fn open(
        &self,
        described: RecoveredMember,
        found: &RecoveredPartition,
        restarted: bool,
    ) -> Result<Rc<Partition<D, R>>, InvalidRow> {
        let fault = |what: &str| InvalidRow(format!("{what} cannot be read"));
        let RecoveredMember { bootstrap_record, row, membership, meta, split } = described;
        let mut addresses = MemberAddresses::default();
        addresses.learn_all(&self.hub, &bootstrap_record.initial_members);
        addresses.learn_all(&self.hub, &membership);
        let own = bootstrap_record.member.id;
        let mut is_sole = membership.configuration.ids() == [own];
        let mut votes = Vec::with_capacity(found.pending.len());
        for (entry, checksum) in &found.pending {
            let kind = kind_of(entry).ok_or_else(|| fault("a membership change"))?;
            votes.push(Vote { ballot: entry.ballot, checksum: *checksum, kind });
            addresses.learn_from(&self.hub, found.id, entry);
            if let Some(next) = EntryMetadata::members(entry) {
                // Growth may have been chosen, and another member may lead.
                is_sole &= next.configuration.ids() == [own];
            }
        }
        let base = anchor(found.applied);
        let mut durable = DurableState::begin(base, membership.configuration);
        durable.apply(&Record::Promise { ballot: found.promised }, &[]);
        if !votes.is_empty() {
            let record = Record::Accept { ballot: found.promised, after: base, chosen: base.slot };
            durable.apply(&record, &votes);
        }
        // The promises of a group's only member are all in its own log.
        let votes_from = if restarted && !is_sole { self.hub.peers.votes_from } else { Time::default() };
        let replica = Replica::recover(bootstrap_record.member, found.generation, &durable, votes_from);
        let is_changed = found.last_slot > Slot(0);
        let check_schedule = ConsistencySchedule::begin(
            found.id,
            self.hub.now(),
            self.hub.config.check_interval_ns,
            is_changed,
        );
        let retained = RetainedLog::new(membership);
        let has_ended = split.is_some();
        let mut group = Group::new(replica, addresses, meta, check_schedule, retained);
        group.split = split;
        let engine = self.engine.clone();
        let hub = self.hub.clone();
        let journal = self.journal.clone();
        let partition = Partition::open(row, engine, hub, journal, group, found.last_timestamp);
        if has_ended {
            partition.splitter().end(&mut partition.group.borrow_mut());
        }
        Ok(partition)
    }
}

pub(crate) fn parse_row(stored: &[u8]) -> Result<PartitionRow, InvalidRow> {
    let attributes = ItemView::check(stored)?.to_attributes();
    Ok(PartitionRow::from_attributes(&attributes)?)
}

/// The table of a recovered replica, unless its bootstrap record is unreadable.
pub fn table_of(found: &RecoveredPartition) -> Option<TableId> {
    Some(parse_row(&BootstrapRecord::decode(&found.meta)?.row).ok()?.table)
}

/// Reduces a replayed entry's operations to what the response to a retry of its write needs.
pub fn shrink_recent(entry: &mut Entry) {
    let Ok(Some(EntryMetadata::Token(metadata))) = EntryMetadata::of(entry) else { return };
    let returned = metadata.new;
    entry.operations.truncate(usize::from(!matches!(returned, ReturnContent::Nothing)));
    entry.operations.shrink_to_fit();
    if let (ReturnContent::Size, Some(Operation::Put { image, .. })) =
        (returned, entry.operations.first_mut())
    {
        *image = Rc::from(size_only(image));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sessions::{RequestToken, Sessions, TokenMetadata, TokenStatus};
    use evenkeel_model::Timestamp;
    use evenkeel_model::item::HEADER_BYTES;

    #[test]
    fn a_shrunk_entry_gives_a_retry_the_same_response() {
        let token = RequestToken { session: 7, sequence: 1, lowest: 0 };
        let cases =
            [(ReturnContent::Nothing, 0), (ReturnContent::Size, HEADER_BYTES), (ReturnContent::Item, 1000)];
        for (new, kept_bytes) in cases {
            let metadata = || TokenMetadata { token, new, old: None };
            let response = |entry: &Entry| {
                let mut sessions = Sessions::default();
                sessions.record(&metadata(), Slot(1), Timestamp(1), first_image(entry));
                let TokenStatus::Done(recorded) = sessions.known(token, crate::AttemptKind::Retry) else {
                    panic!("it is recorded")
                };
                recorded.new
            };
            let put = Operation::Put { key: Rc::from([1]), image: Rc::from([2; 1000]) };
            let mut entry = EntryMetadata::Token(metadata()).entry();
            entry.operations.extend([put.clone(), put]);
            let before = response(&entry);
            shrink_recent(&mut entry);
            assert_eq!(response(&entry), before);
            assert_eq!(first_image(&entry).map_or(0, |image| image.len()), kept_bytes);
            assert!(entry.operations.len() <= 1);
        }
    }
}
