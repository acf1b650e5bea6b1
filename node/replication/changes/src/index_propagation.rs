//! Propagates a partition's feed to its global indexes, with one task per index.
//!
//! ```text
//! read changes after the index's cursor ─ derive rows ─ group by index partition ─ send all groups
//!   ▲                                                                                    │
//!   └─ all acknowledged: advance the cursor ─ otherwise: back off and retry ◀────────────┘
//! ```
//!
//! Only the responses are kept between attempts. Each index partition returns its cursor, and rows at or before it are
//! skipped. Delivery is therefore idempotent, even across senders.

mod full_disk;
mod rows;

use crate::full_indexes::PROBE_INTERVAL;
use crate::index_lag::IndexLag;
use crate::mutants;
use crate::progress::Progress;
use crate::rate_limit::JobRetry;
use crate::routes::owns;
use crate::shared::Shared;
use crate::transport::{Owner, TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::catalogue::features::{GlobalIndex, index_table};
use evenkeel_model::changes::{Cause, Change, FeedPosition, Head, IndexCursor, Origin};
use evenkeel_model::compact::Format;
use evenkeel_model::{PartitionId, Slot, StoredHeader};
use evenkeel_partition::{ChangePage, Job, Partition};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{AskFeed, IndexRow, PartitionLocation, TakeChanges};
use full_disk::{Ahead, Lookahead};
use rows::{IndexMapper, Rows};
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;
use std::time::Duration;

/// Maximum changes per read.
const PAGE_CHANGES: usize = 500;
/// Maximum immediate attempts to send rows to their current owner before backing off.
const ROUNDS_MAX: usize = 4;
/// Delay while the index is being deleted. The next version of the table row removes it.
const NO_TABLE_PAUSE: Duration = Duration::from_secs(30);
/// Maximum index partitions whose cursors are cached. Beyond that, they report them again.
const CURSORS_MAX: usize = 16 * 1024;

/// Propagates a partition's feed to one global index.
pub(crate) struct IndexPropagator<'a, D: Disk, R: Runtime, W> {
    partition: &'a Partition<D, R>,
    tenure: u64,
    shared: &'a Shared<R, W>,
    table: &'a TableRow,
    index: &'a GlobalIndex,
    feed: u64,
    name: String,
    progress: &'a Progress,
    /// The cursors that the index partitions have reported.
    cursors: RefCell<HashMap<PartitionId, Slot>>,
    lag: IndexLag<'a>,
}

/// The batch for one index partition.
struct Group<'a> {
    at: Rc<PartitionLocation>,
    /// A key that the partition owns.
    key: &'a [u8],
    after: Slot,
    upto: Slot,
    rows: Vec<IndexRow<'a>>,
}

/// Why an index did not accept rows. They are resent.
#[derive(Clone, Debug, PartialEq, Eq)]
enum DeliveryError {
    /// The attempt failed for this reason.
    Transient(String),
    /// There is no such index any more.
    NoTable,
    /// The rows do not fit on the disk of one of its partitions.
    NoSpace,
}

impl DeliveryError {
    fn redirected() -> DeliveryError {
        DeliveryError::Transient("its partitions keep redirecting the changes".to_owned())
    }
}

async fn parse_changes<'p, R: Runtime>(
    page: &'p ChangePage,
    slicer: &Slicer<R>,
) -> Result<Vec<(FeedPosition, Change<'p>)>, DeliveryError> {
    let mut changes = Vec::with_capacity(page.rows.len());
    for (position, image) in &page.rows {
        slicer.yield_if_due().await;
        let malformed = || DeliveryError::Transient("a stored change is malformed".to_owned());
        changes.push((*position, Change::parse(image).ok_or_else(malformed)?.1));
    }
    Ok(changes)
}

impl<'a, D: Disk, R: Runtime, W: Transport> IndexPropagator<'a, D, R, W> {
    /// Creates the propagator for an index of the partition's table.
    pub fn new(
        partition: &'a Partition<D, R>,
        tenure: u64,
        shared: &'a Shared<R, W>,
        (table, index): (&'a TableRow, &'a GlobalIndex),
        feed: u64,
        progress: &'a Progress,
    ) -> Self {
        let source = (partition.row().id, index.table);
        IndexPropagator {
            partition,
            tenure,
            shared,
            table,
            index,
            feed,
            name: index_table(&table.name, &index.name),
            progress,
            cursors: RefCell::default(),
            lag: IndexLag::new(&shared.counts, &shared.last, source),
        }
    }

    /// Propagates the feed for as long as it is polled. `sent` is the index's cursor in the feed head.
    pub async fn run(self, head: &Head, sent: IndexCursor) {
        let shape = IndexMapper::new(self.index, &self.table.schema);
        let mut upto = sent.upto.max(Slot(sent.since.0.saturating_sub(1)));
        if let Some(parent) = head.parent.as_ref().filter(|_| sent.upto < head.begins) {
            // An index created later does not need the parent feed.
            if sent.since <= head.begins {
                self.await_parent(&shape, parent, head.begins).await;
            }
            upto = upto.max(head.begins);
        }
        let mut pause = JobRetry::new(self.partition, Job::IndexPropagation);
        let mut lookahead = Lookahead::new(Ahead::Deletes);
        // The changes up to this slot were pending while the index was full.
        let mut backlog_end = Slot(0);
        let mut is_caught_up = true;
        self.advance(upto);
        loop {
            if self.check_space().await {
                let changed = self.shared.runtime.within(PROBE_INTERVAL, self.partition.until_changed(upto));
                if changed.await.is_none() {
                    continue;
                }
                backlog_end = self.partition.applied();
            } else {
                self.partition.until_changed(upto).await;
            }
            if self.partition.changelog().feed_end() <= upto {
                // No entry applied since then contains a change.
                upto = self.partition.applied();
                self.advance(upto);
                continue;
            }
            if is_caught_up {
                self.shared.cadence.until_next(&self.shared.runtime).await;
            }
            let applied = self.partition.applied();
            match self.send_next(&shape, upto, backlog_end).await {
                Ok(next) => {
                    upto = next;
                    pause.end();
                    self.advance(upto);
                    is_caught_up = upto >= applied;
                }
                Err(DeliveryError::Transient(error)) => {
                    pause.wait(&self.shared.runtime, format!("index {}: {error}", self.index.name)).await;
                }
                Err(DeliveryError::NoTable) => self.shared.runtime.sleep(NO_TABLE_PAUSE).await,
                Err(DeliveryError::NoSpace) => {
                    Box::pin(self.await_space(&shape, upto, &mut lookahead, &mut pause)).await;
                    backlog_end = self.partition.applied();
                }
            }
        }
    }

    /// Waits until the index has the entire parent feed, which holds older changes to the same items.
    async fn await_parent(&self, shape: &IndexMapper<'_>, parent: &Origin, begins: Slot) {
        let own = TableRef { name: &self.table.name, id: Some(self.table.id) };
        let mut pause = JobRetry::new(self.partition, Job::IndexPropagation);
        let began_ns = self.shared.runtime.now_ns();
        let mut probes = Lookahead::new(Ahead::Probes);
        let mut deletes = Lookahead::new(Ahead::Deletes);
        while !self.shared.runtime.mutant_enabled(mutants::CHILD_READ_EARLY) {
            let ask = |at: &PartitionLocation| {
                let partition = at.word.partition;
                let generation = at.word.generation;
                WorkerRequest::Feed(AskFeed { partition, generation })
            };
            if let WorkerReply::Feed(state) = self.shared.routes.ask(own, &parent.lower, ask).await
                && state.feed == parent.feed
                && state.sent.iter().any(|sent| sent.index == self.index.table && sent.upto >= begins)
            {
                return;
            }
            // The parent feed may be waiting for the space that this feed's deletes would free.
            if self.check_space().await {
                Box::pin(self.send_ahead(shape, begins, &mut deletes)).await;
            } else if Duration::from_nanos(self.shared.runtime.now_ns() - began_ns) >= PROBE_INTERVAL {
                Box::pin(self.send_ahead(shape, begins, &mut probes)).await;
            }
            let error = format!("index {} still lacks changes from before the split", self.index.name);
            pause.wait(&self.shared.runtime, error).await;
        }
    }

    /// Records that the index has all changes up to a slot.
    fn advance(&self, upto: Slot) {
        self.progress.advance(self.index.table, upto);
        let mutant_enabled = self.shared.runtime.mutant_enabled(mutants::FILLED_TOO_SOON);
        let reported = if mutant_enabled { upto.max(self.partition.applied()) } else { upto };
        self.partition.changelog().record_sent(self.index.table, reported, 0);
        self.lag.report(0, 0);
    }

    /// Sends the next changes after a slot. Returns the index's new cursor.
    async fn send_next(
        &self,
        shape: &IndexMapper<'_>,
        upto: Slot,
        backlog_end: Slot,
    ) -> Result<Slot, DeliveryError> {
        let share = self.shared.pages.begin();
        let page = self.read_page(upto, share.bytes_max).await?;
        if page.rows.is_empty() {
            return Ok(page.applied);
        }
        assert!(page.applied > upto, "a page of changes ends after the cursor");
        self.report_lag(upto, &page);
        let slicer = Slicer::new(&self.shared.runtime, Urgency::Low);
        let mut changes = parse_changes(&page, &slicer).await?;
        if self.shared.runtime.mutant_enabled(mutants::REFILL_BESIDE_FEED) {
            changes.sort_by_key(|(_, change)| change.cause == Cause::Refill);
        }
        let mut rows = self.derive(shape, &changes, &slicer).await;
        if upto < backlog_end && !self.shared.runtime.mutant_enabled(mutants::OBSOLETE_PUTS_SENT) {
            Box::pin(self.replace_obsolete_puts(shape, &changes, &mut rows)).await;
        }
        self.deliver(&rows).await?;
        self.progress.record_sent();
        self.trim_backfill(&changes, shape).await;
        Ok(page.applied)
    }

    async fn read_page(&self, after: Slot, bytes_max: usize) -> Result<ChangePage, DeliveryError> {
        let from = FeedPosition::first_of(after.next());
        let page = self.partition.changelog().changes(from, PAGE_CHANGES, bytes_max).await;
        page.map_err(|error| DeliveryError::Transient(error.to_string()))
    }

    /// The index rows of a page's changes.
    async fn derive(
        &self,
        shape: &IndexMapper<'_>,
        changes: &[(FeedPosition, Change<'_>)],
        slicer: &Slicer<R>,
    ) -> Rows {
        let mut rows = Rows::new();
        for (position, change) in changes {
            slicer.yield_if_due().await;
            let old = self.compact(change.old).await;
            let new = self.compact(change.new).await;
            shape.add(
                position.slot,
                &Change { old: old.as_deref(), new: new.as_deref(), ..*change },
                &mut rows,
            );
        }
        rows
    }

    async fn compact<'i>(&self, image: Option<&'i [u8]>) -> Option<Cow<'i, [u8]>> {
        Some(self.partition.convert_in_turn(Format::Compact, image?).await)
    }

    /// Deletes this index's backfill changes if a stream retains the changes around them. Otherwise all are trimmed
    /// together.
    async fn trim_backfill(&self, changes: &[(FeedPosition, Change<'_>)], shape: &IndexMapper<'_>) {
        let refills = changes.iter().filter(|(_, change)| shape.is_backfill(change)).map(|(turn, _)| *turn);
        let refills: Vec<FeedPosition> = refills.collect();
        if self.table.features.stream.is_some() && !refills.is_empty() {
            // On failure they are trimmed with the stream records.
            let _ = self.partition.changelog().trim(self.tenure, refills).await;
        }
    }

    /// Reports the index lag after reading a page of unsent changes.
    fn report_lag(&self, upto: Slot, page: &ChangePage) {
        let page_bytes: u64 = page.rows.iter().map(|(_, image)| image.len() as u64).sum();
        self.partition.changelog().record_sent(self.index.table, upto, page_bytes);
        // Extrapolate the unread remainder from this page.
        let behind_page = self.partition.changelog().feed_end().0.saturating_sub(page.applied.0);
        let unsent_bytes = page_bytes + page_bytes / (page.applied.0 - upto.0) * behind_page;
        let oldest = page.rows.first().and_then(|(_, image)| StoredHeader::read(image).ok());
        let made_ns = oldest.map_or(u64::MAX, |header| header.timestamp.0);
        let lag_ns = self.shared.runtime.wall_ns().saturating_sub(made_ns);
        self.lag.report(unsent_bytes, lag_ns / 1_000_000);
    }

    fn table_ref(&self) -> TableRef<'_> {
        let mutant_enabled = self.shared.runtime.mutant_enabled(mutants::INDEX_BY_NAME);
        TableRef { name: &self.name, id: (!mutant_enabled).then_some(self.index.table) }
    }

    /// Delivers rows to the index partitions.
    async fn deliver(&self, rows: &Rows) -> Result<(), DeliveryError> {
        for _ in 0..ROUNDS_MAX {
            let groups = self.group(rows).await?;
            if groups.is_empty() {
                return Ok(());
            }
            let results = all(groups.into_iter().map(|group| self.ask(group))).await;
            // A partition that is down must not hide one that is full.
            if results.contains(&Err(DeliveryError::NoSpace)) {
                return Err(DeliveryError::NoSpace);
            }
            results.into_iter().try_for_each(|result| result.map(drop))?;
        }
        Err(DeliveryError::redirected())
    }

    /// Groups the rows by index partition, omitting those already delivered.
    async fn group<'r>(&self, rows: &'r Rows) -> Result<Vec<Group<'r>>, DeliveryError> {
        let mut groups: Vec<Group<'r>> = Vec::new();
        for (key, row) in rows {
            if groups.last().is_none_or(|group| !owns(&group.at, key)) {
                let at = match self.shared.routes.owner(self.table_ref(), key).await {
                    Owner::At(at) => at,
                    Owner::NoTable => return Err(DeliveryError::NoTable),
                    Owner::Unknown => {
                        return Err(DeliveryError::Transient("its partitions cannot be located".to_owned()));
                    }
                };
                let after = self.cursors.borrow().get(&at.word.partition).copied().unwrap_or_default();
                groups.push(Group { at, key, after, upto: after, rows: Vec::new() });
            }
            let group = groups.last_mut().expect("this key has a group");
            if row.slot > group.after {
                group.upto = group.upto.max(row.slot);
                group.rows.push(IndexRow { key, item: row.item.as_deref() });
            }
        }
        groups.retain(|group| !group.rows.is_empty());
        Ok(groups)
    }

    /// Sends a batch to one index partition. Caches the response, so that the next round skips delivered rows or goes
    /// to the new owner. Returns whether the partition's cursor is at the end of the batch.
    async fn ask(&self, group: Group<'_>) -> Result<bool, DeliveryError> {
        let Group { at, key, after, upto, rows } = group;
        let partition = at.word.partition;
        let generation = at.word.generation;
        let count = rows.len() as u64;
        assert!(after < upto || rows.iter().all(|row| row.item.is_none()), "a put advances the cursor");
        assert!(rows.is_sorted_by(|one, next| one.key < next.key), "a batch has each key once");
        let batch = TakeChanges { partition, generation, feed: self.feed, after, upto, rows };
        self.shared.cadence.count_batch();
        let reply = self.shared.routes.ask_at(self.table_ref(), &at, WorkerRequest::Take(batch)).await;
        self.record_space(&at, key, &reply);
        match reply {
            WorkerReply::Taken(has) | WorkerReply::TakenButFull(has) => {
                if has == upto && after < upto {
                    self.shared.counts.sent.set(self.shared.counts.sent.get() + count);
                }
                let mut cursors = self.cursors.borrow_mut();
                if cursors.len() >= CURSORS_MAX {
                    cursors.clear();
                }
                cursors.insert(partition, has);
                Ok(has == upto)
            }
            WorkerReply::Elsewhere(Some(_)) | WorkerReply::Refused(RefusalCode::WrongPartition) => Ok(false),
            WorkerReply::NoSpace => Err(DeliveryError::NoSpace),
            WorkerReply::NoTable => Err(DeliveryError::NoTable),
            reply => Err(DeliveryError::Transient(format!("partition {partition} {}", reply.failure()))),
        }
    }
}
