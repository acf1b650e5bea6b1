//! A partition's feed: its changes in order, and a head row with each consumer's cursor.
//!
//! Both are system rows, so they are stored and replicated like items. Updating the head requires its latch, which is
//! always acquired before item latches.

pub(crate) mod backfill;
pub(crate) mod cursors;
pub(crate) mod derived_rows;
pub(crate) mod features;
pub(crate) mod head;
mod index_space;
pub(crate) mod lag;
mod shared_entry;
mod streams;
pub(crate) mod workers;

use crate::error::{NotReady, ReadError, WriteError};
use crate::format::entry_metadata::EntryMetadata;
use crate::format::features::{FeatureState, StoredTable};
use crate::mutants;
use crate::partition::latch::Latch;
use crate::partition::multi_write::ExtraRows;
use crate::partition::write::Proposal;
use crate::partition::{Image, component};
use derived_rows::system_put;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::catalogue::{PlannedSplit, TableFeatures};
use evenkeel_model::changes::{FeedPosition, Head};
use evenkeel_model::item::packed::unpacked_bytes;
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{ItemError, Slot, TableId, Timestamp};
use evenkeel_storage::{Entry, Operation, RangeQuery};
pub use features::FeedReport;
use features::{ActiveFeatures, FeaturePlan};
use head::{EntryStamp, child_heads, updated};
use std::rc::Rc;

/// Changes in order.
#[derive(Clone, Debug, Default)]
pub struct ChangePage {
    /// Their feed positions and images.
    pub rows: Vec<(FeedPosition, Image)>,
    /// The page is complete up to this slot: its last change or, at the end of the feed, the applied slot.
    pub applied: Slot,
}

/// The head of the feed, while a split is proposed.
#[derive(Default)]
pub(crate) struct SplitFeedHead<'a> {
    /// Blocks other updates of the head.
    _latch: Option<Latch<'a>>,
    head: Option<Head>,
    /// Whether there may be rows with an expiry time.
    has_ttl_rows: bool,
}

component! {
    /// The change log that feeds global indexes and streams.
    pub struct ChangeLog { features: ActiveFeatures }
}

impl<'a, D: Disk, R: Runtime> ChangeLog<'a, D, R> {
    /// Replicates a table row, encoded by `model::encode_item` without tags, unless the group has it or a newer one.
    /// Chosen on return.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable. [`WriteError::NotReady`] means that other regions need the stream, or a
    /// prepared transaction must end first.
    pub async fn update_features(self, row: &[u8]) -> Result<(), WriteError> {
        let known = StoredTable::parse(row).map_err(|fault| ItemError::Malformed(fault.0))?;
        self.partition.lead().await?;
        let tenure = self.partition.leader_tenure()?;
        if known.is_deleted && self.partition.locks.are_any() {
            // A remnant cannot finish a transaction, and a committed one belongs in the stream.
            self.partition
                .transactions()
                .until_free_of_transactions()
                .await
                .map_err(|_| NotReady::AwaitingTransactions)?;
        }
        let latch = self.partition.latches.hold(&self.head_key()).await;
        let head = match known.row.features.role {
            Role::Index => None,
            Role::Table | Role::Ledger => self.head(tenure).await.map_err(WriteError::from_read)?,
        };
        let plan = self.features.newest().filter(|plan| plan.table.version >= known.row.version);
        let slot = match plan {
            Some(plan) => plan.slot,
            None => self.propose_table(Rc::new(known), head, tenure)?,
        };
        drop(latch);
        self.partition.lifecycle.chosen(Proposal { slot, tenure }).await
    }

    fn propose_table(
        self,
        known: Rc<StoredTable>,
        head: Option<Head>,
        tenure: u64,
    ) -> Result<Slot, WriteError> {
        self.partition.check_open()?;
        self.partition.check_tenure(tenure)?;
        // Other regions are fed from the stream's changes.
        let has_stream = known.row.features.stream.is_some_and(|stream| stream.is_on);
        let breaks_replication = !has_stream && !known.is_deleted && self.partition.global().has_peers();
        let locks = &self.partition.locks;
        let awaits_transaction = locks.are_features_pinned() || (known.is_deleted && locks.are_any());
        if breaks_replication {
            return Err(NotReady::StreamInUse.into());
        }
        if awaits_transaction {
            return Err(NotReady::AwaitingTransactions.into());
        }
        let plan = self.features.newest();
        let nothing = TableFeatures::default();
        let before = plan.as_ref().map_or(&nothing, |plan| &plan.table.features);
        assert!(plan.as_ref().is_none_or(|plan| plan.table.version < known.row.version), "versions rise");
        let key = self.head_key();
        let mut next = None;
        let proposed =
            self.partition.propose_next(&mut self.partition.group.borrow_mut(), |slot, timestamp| {
                let features = [before, &known.row.features];
                let replaced = self.replaced_row(head.as_ref(), features, EntryStamp { slot, timestamp });
                next = updated(
                    head,
                    &self.partition.row,
                    before,
                    &known.row.features,
                    EntryStamp { slot, timestamp },
                );
                let row = next.as_ref().map(|head| system_put(key.to_vec(), &head.encode(), slot, timestamp));
                let operations = row.into_iter().chain(replaced).collect();
                Entry { slot, timestamp, operations, ..EntryMetadata::Table(known.clone()).entry() }
            });
        let slot = proposed.map_err(|refused| self.partition.propose_error(refused))?;
        let plan = FeaturePlan::new(known.row.clone(), slot);
        if !plan.is_index() {
            self.features.set_head(next);
            self.hub().work_queue.add(self.id());
        }
        if known.is_deleted {
            self.partition.regions.begin_tenure(None, slot);
        }
        self.features.set(plan);
        Ok(slot)
    }

    /// An upper bound on the slot of the last change, as known to this leader.
    pub fn feed_end(self) -> Slot {
        self.features.feed_end()
    }

    /// The key of the feed's head, which is also that of its latch.
    fn head_key(self) -> Rc<[u8]> {
        Rc::from(self.partition.system.key(SystemRow::Head, &[]))
    }

    /// The head as last proposed, or `None` without a feed. The first call in a tenure waits until all adopted entries
    /// are applied.
    pub async fn head(self, tenure: u64) -> Result<Option<Head>, ReadError> {
        self.partition.check_tenure(tenure)?;
        if let Some(head) = self.features.head() {
            return Ok(head);
        }
        let slot = self.engine().end(self.id()).slot;
        if self.partition.lifecycle.chosen(Proposal { slot, tenure }).await.is_err() {
            return Err(self.partition.redirect().into());
        }
        let image = self.partition.newest(&self.head_key()).await?.image;
        self.partition.check_tenure(tenure)?;
        // Another task may have read and changed it meanwhile.
        if let Some(head) = self.features.head() {
            return Ok(head);
        }
        let head = image.map(|image| Head::decode(&image)).transpose();
        let head = head.map_err(|fault| ItemError::Malformed(fault.to_string()))?;
        self.features.set_head(head.clone());
        Ok(head)
    }

    /// Changes the head in an entry of its own. Chosen when it returns.
    pub async fn update_head(self, tenure: u64, change: impl FnOnce(&mut Head)) -> Result<(), WriteError> {
        let key = self.head_key();
        let latch = self.partition.latches.hold(&key).await;
        let head = self.head(tenure).await.map_err(WriteError::from_read)?;
        let mut head = head.unwrap_or_else(|| Head { feed: self.id().0, ..Head::default() });
        change(&mut head);
        let extra = ExtraRows { put: vec![(key.to_vec(), head.encode())], ..ExtraRows::default() };
        let proposal = self.partition.propose_many(&[], extra, tenure)?;
        drop(latch);
        self.partition.lifecycle.chosen(proposal).await
    }

    /// Deletes changes, in an entry that the engine admits even when full. Chosen on return.
    pub async fn trim(self, tenure: u64, gone: Vec<FeedPosition>) -> Result<(), WriteError> {
        if gone.is_empty() {
            return Ok(());
        }
        let delete = gone
            .into_iter()
            .map(|position| self.partition.system.key(SystemRow::Change, &position.to_bytes()));
        let extra = ExtraRows { delete: delete.collect(), ..ExtraRows::default() };
        let proposal = self.partition.propose_many(&[], extra, tenure)?;
        self.partition.lifecycle.chosen(proposal).await
    }

    /// Reads applied changes from a feed position, never splitting a slot. The page ends with the slot that reaches
    /// `rows_max`, or `bytes_max` of images.
    pub async fn changes(
        self,
        from: FeedPosition,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<ChangePage, ReadError> {
        let mut page = self.stored_changes(from, rows_max, bytes_max).await?;
        self.hub().unpack_rows(&mut page.rows).await;
        Ok(page)
    }

    /// The same without unpacking, for a reader of positions and headers.
    pub async fn stored_changes(
        self,
        from: FeedPosition,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<ChangePage, ReadError> {
        self.partition.has_content()?;
        let mut page = ChangePage { rows: Vec::new(), applied: self.partition.applied() };
        let upper = self.partition.system.rows(SystemRow::Change).1;
        let mut lower = self.partition.system.key(SystemRow::Change, &from.to_bytes());
        let mut bytes = 0;
        loop {
            // One extra row shows whether the last slot is complete.
            let items_max = rows_max.saturating_add(1);
            let upper = Some(upper.clone());
            let query = RangeQuery { lower, upper, reverse: false, items_max, bytes_max: usize::MAX };
            let read = self.engine().reader().stored_range(self.id(), query).await;
            let read = read.map_err(|error| self.partition.repair().read_error(error))?;
            let end = read.items.last().map(|(key, _)| key.clone());
            for (key, image) in read.items {
                let position = self.position_of(&key)?;
                let before = page.rows.last().map(|(last, _)| last.slot).filter(|&last| last < position.slot);
                if position.slot > page.applied {
                    // It was applied meanwhile.
                    return Ok(page);
                }
                if let Some(slot) = before
                    && (page.rows.len() >= rows_max || bytes >= bytes_max)
                {
                    page.applied = slot;
                    return Ok(page);
                }
                bytes += unpacked_bytes(&image);
                page.rows.push((position, image));
            }
            if !read.more {
                break;
            }
            let Some(end) = end else { break };
            lower = [&end[..], &[0]].concat();
        }
        if self.mutant_enabled(mutants::UNCHOSEN_CHANGE_READ) {
            self.add_unchosen(&mut page)?;
        }
        Ok(page)
    }

    fn position_of(self, key: &[u8]) -> Result<FeedPosition, ReadError> {
        let position = self.partition.system.parse(key).and_then(|(_, rest)| FeedPosition::from_bytes(rest));
        Ok(position.ok_or_else(|| ItemError::Malformed("invalid change record key".to_owned()))?)
    }

    /// Adds the changes of entries that are not applied, for a test.
    fn add_unchosen(self, page: &mut ChangePage) -> Result<(), ReadError> {
        for slot in page.applied.next().0..=self.engine().end(self.id()).slot.0 {
            let Some((entry, _)) = self.engine().entry(self.id(), Slot(slot)) else {
                continue;
            };
            for operation in entry.operations {
                if let Operation::Put { key, image } = operation
                    && let Some((SystemRow::Change, _)) = self.partition.system.parse(&key)
                {
                    page.rows.push((self.position_of(&key)?, image));
                }
            }
            page.applied = Slot(slot);
        }
        Ok(())
    }

    /// Records a global index's cursor and its unsent bytes.
    pub fn record_sent(self, index: TableId, upto: Slot, unsent_bytes: u64) {
        self.features.record_sent(index, upto, unsent_bytes);
    }

    /// This leader's in-memory feed report, or `None` without a feed.
    ///
    /// # Errors
    /// [`ReadError::NotCaughtUp`] until the head is read in this tenure, and [`ReadError::NotLeader`].
    pub fn feed_report(self) -> Result<Option<FeedReport>, ReadError> {
        if self.partition.may_read().is_none() {
            return Err(self.partition.redirect().into());
        }
        match self.features.newest() {
            Some(plan) if !plan.is_index() => {
                let mut report = self.features.report().ok_or(ReadError::NotCaughtUp)?;
                if let Some(report) = &mut report {
                    head::hide_unchosen_rotation(&mut report.shards, self.partition.applied());
                }
                Ok(report)
            }
            _ => Ok(None),
        }
    }

    /// Whether the applied table row has local indexes.
    pub(crate) fn has_local_indexes(self) -> bool {
        let features = &self.partition.group.borrow().meta.features;
        features.table.as_ref().is_some_and(|table| !table.row.features.local.is_empty())
    }

    /// The feature state as of the last log entry.
    fn logged_features(self) -> FeatureState {
        let id = self.id();
        let mut features = self.partition.group.borrow().meta.features.clone();
        for slot in self.partition.applied().next().0..=self.engine().end(id).slot.0 {
            let entry = self.engine().entry(id, Slot(slot));
            if let Some(Ok(Some(metadata))) = entry.as_ref().map(|(entry, _)| EntryMetadata::of(entry)) {
                features.pass(&metadata);
            }
        }
        features
    }

    /// Reads the feed state that a split entry needs, and blocks changes to it.
    pub(crate) async fn prepare_split(self) -> Result<SplitFeedHead<'a>, WriteError> {
        if !self.features.is_any() && self.logged_features().is_none() {
            return Ok(SplitFeedHead::default());
        }
        let latch = self.partition.latches.hold(&self.head_key()).await;
        let tenure = self.partition.leader_tenure()?;
        let head = self.head(tenure).await.map_err(WriteError::from_read)?;
        let plan = self.features.newest();
        if plan.as_ref().is_some_and(|plan| plan.is_index()) {
            self.partition.index_writer().load_cursors().await?;
        }
        let expires = plan.is_some_and(|plan| plan.table.features.expiry.is_some());
        let has_ttl_rows = expires || self.logged_features().txn_state.has_tokens;
        Ok(SplitFeedHead { _latch: Some(latch), head, has_ttl_rows })
    }

    /// The rows of the split entry, which go into each child's system range. The group is mutably borrowed meanwhile,
    /// so this must not access it.
    pub(crate) fn split_rows(
        self,
        feed_head: &SplitFeedHead<'_>,
        split: &PlannedSplit,
        slot: Slot,
        timestamp: Timestamp,
    ) -> Vec<Operation> {
        let right = SystemRange::of(&split.key);
        let stamp = EntryStamp { slot, timestamp };
        // The TTL backfill also schedules the purge of tombstones.
        let has_ttl_rows = feed_head.has_ttl_rows || self.partition.global().proposed().is_some();
        let heads = child_heads(feed_head.head.clone(), &self.partition.row, split, has_ttl_rows, stamp);
        let heads = heads.into_iter().zip([&self.partition.system, &right]);
        let row = |(head, system): (Option<Head>, &SystemRange)| {
            Some(system_put(system.key(SystemRow::Head, &[]), &head?.encode(), slot, timestamp))
        };
        let mut rows: Vec<Operation> = heads.filter_map(row).collect();
        rows.extend(self.partition.index_writer().cursor_rows(&right, slot, timestamp));
        rows
    }
}
