//! Opens replicas from the shard's WAL, after a restart or on creation.

use crate::error::RowFault;
use crate::format::membership::{Charter, Membership};
use crate::format::metadata::Metadata;
use crate::format::note::Note;
use crate::mistakes;
use crate::partition::Partition;
use crate::replication::{Group, Places, Retained, anchor, first_image, kind_of};
use crate::scrub::marks::Marks;
use crate::shard::Inner;
use crate::split::Split;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ItemView, Slot};
use evenkeel_paxos::{Durable, Record, Replica, Time, Vote};
use evenkeel_storage::RecoveredPartition;
use std::rc::Rc;

/// A replica's recovered state, without its entries.
pub(crate) struct Described {
    pub charter: Charter,
    pub row: PartitionRow,
    pub membership: Membership,
    pub meta: Metadata,
    /// The split entry that ends its log, if applied.
    pub split: Option<Box<Split>>,
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// Recovers a replica's state, without its entries.
    pub fn describe(&self, found: &RecoveredPartition) -> Result<Described, RowFault> {
        let fault = |what: &str| RowFault(format!("{what} cannot be read"));
        let charter = Charter::decode(&found.meta).ok_or_else(|| fault("its bootstrap record"))?;
        let row = parse_row(&charter.row)?;
        let (mut membership, mut meta) = match &found.begun {
            Some(state) => Metadata::decode(state).ok_or_else(|| fault("the state of its snapshot"))?,
            None => (charter.founders.clone(), Metadata::default()),
        };
        let forgets = self.hub.runtime.errs(mistakes::TOKENS_LOST_AT_START);
        let mut split = None;
        for entry in found.lasting.iter().chain(&found.noted) {
            match Note::of(entry).map_err(|unknown| RowFault(unknown.to_string()))? {
                Some(Note::Members(members)) => membership = members,
                Some(Note::Split(last)) if last.ends(row.id) => {
                    membership = last.members.clone();
                    split = Some(last);
                }
                // Earlier entries belong to the parent partition.
                Some(Note::Split(_)) => membership = charter.founders.clone(),
                Some(Note::Settings(next)) => meta.settings.renew(next),
                Some(next @ (Note::Table(_) | Note::Standing(_))) => drop(meta.kept.pass(&next)),
                Some(Note::Token(note)) if !forgets => {
                    meta.sessions.record(&note, entry.slot, entry.timestamp, first_image(entry));
                }
                // No memtable was frozen there.
                Some(Note::Mark) => self.engine.pass_mark(),
                Some(Note::Token(_)) | None => {}
            }
        }
        meta.sessions.shrink(self.hub.config.outcomes_bytes_max);
        Ok(Described { charter, row, membership, meta, split })
    }

    /// Opens a replica from its recovered log.
    pub fn take_up(
        &self,
        found: &RecoveredPartition,
        restarted: bool,
    ) -> Result<Rc<Partition<D, R>>, RowFault> {
        self.open(self.describe(found)?, found, restarted)
    }

    /// Opens a replica from its recovered state and the entries after it.
    pub fn open(
        &self,
        described: Described,
        found: &RecoveredPartition,
        restarted: bool,
    ) -> Result<Rc<Partition<D, R>>, RowFault> {
        let fault = |what: &str| RowFault(format!("{what} cannot be read"));
        let Described { charter, row, membership, meta, split } = described;
        let mut places = Places::default();
        places.learn_all(&self.hub, &charter.founders);
        places.learn_all(&self.hub, &membership);
        let own = charter.member.id;
        let mut is_sole = membership.configuration.ids() == [own];
        let mut votes = Vec::with_capacity(found.pending.len());
        for (entry, checksum) in &found.pending {
            let kind = kind_of(entry).ok_or_else(|| fault("a membership change"))?;
            votes.push(Vote { ballot: entry.ballot, checksum: *checksum, kind });
            places.learn_from(&self.hub, found.id, entry);
            if let Some(next) = Note::members(entry) {
                // Growth may have been chosen, and another member may lead.
                is_sole &= next.configuration.ids() == [own];
            }
        }
        let base = anchor(found.applied);
        let mut durable = Durable::begin(base, membership.configuration);
        durable.apply(&Record::Promise { ballot: found.promised }, &[]);
        if !votes.is_empty() {
            let record = Record::Accept { ballot: found.promised, after: base, chosen: base.slot };
            durable.apply(&record, &votes);
        }
        // The promises of a group's only member are all in its own log.
        let votes_from = if restarted && !is_sole { self.hub.peers.votes_from } else { Time::default() };
        let replica = Replica::recover(charter.member, found.generation, &durable, votes_from);
        let is_changed = found.last_slot > Slot(0);
        let marks = Marks::begin(found.id, self.hub.now(), self.hub.config.mark_interval_ns, is_changed);
        let retained = Retained::new(membership);
        let has_ended = split.is_some();
        let mut group = Group::new(replica, places, meta, marks, retained);
        group.split = split;
        let (engine, hub, journal) = (self.engine.clone(), self.hub.clone(), self.journal.clone());
        let partition = Partition::open(row, engine, hub, journal, group, found.last_timestamp);
        if has_ended {
            partition.splitter().end(&mut partition.group.borrow_mut());
        }
        Ok(partition)
    }
}

pub(crate) fn parse_row(stored: &[u8]) -> Result<PartitionRow, RowFault> {
    let attributes = ItemView::check(stored)?.to_attributes();
    Ok(PartitionRow::from_attributes(&attributes)?)
}
