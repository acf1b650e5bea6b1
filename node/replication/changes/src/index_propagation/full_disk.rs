//! Propagation to an index whose disk is full.
//!
//! The index reports that early, and the table then rejects new rows. The backlog can still exceed the index's reserve,
//! for example after the index was down. Two rules keep the deletes, which free space, from waiting behind such puts:
//!
//! - Deletes from further on in the feed are sent ahead, without moving the cursor.
//! - A put whose item no longer has that row is sent as a delete.
//!
//! Either way a row is deleted early only if a later change deletes it too. That change and all after it are still
//! delivered in order, so the index ends up exact, and a new leader needs no state.

use super::rows::{IndexMapper, Rows};
use super::{DeliveryError, Group, IndexPropagator, ROUNDS_MAX, parse_changes};
use crate::mutants;
use crate::rate_limit::JobRetry;
use crate::transport::{Owner, TableRef, Transport, WorkerReply, WorkerRequest};
use evenkeel_host::join::all;
use evenkeel_host::{Disk, Runtime, Slicer, Urgency};
use evenkeel_model::Slot;
use evenkeel_model::backoff::Backoff;
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_partition::{ReadError, WriteError};
use evenkeel_wire::message::{Get, PartitionLocation};

/// Rejected rows are sent again after this many backoffs, even if nothing seems to have changed.
const BLOCKED_WAITS_MAX: usize = 10;
/// The first and the longest interval at which a lookahead starts over. An older feed may have put deleted rows again.
const RESTART_NS: Backoff<u64> = Backoff::new(30_000_000_000, 3_600_000_000_000);

/// What is sent for the changes beyond the cursor.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ahead {
    Deletes,
    /// Empty batches, which find out whether the rows' partitions are full.
    Probes,
}

/// A second position in the feed, beyond the index's cursor.
pub(super) struct Lookahead {
    sends: Ahead,
    upto: Slot,
    started_ns: u64,
    restart_after_ns: Backoff<u64>,
}

impl Lookahead {
    pub fn new(sends: Ahead) -> Lookahead {
        Lookahead { sends, upto: Slot(0), started_ns: 0, restart_after_ns: RESTART_NS }
    }

    /// Moves to the cursor if that has caught up, or if it is time to start over.
    fn resume(&mut self, cursor: Slot, now_ns: u64) {
        if self.upto <= cursor {
            self.restart_after_ns = RESTART_NS;
        } else if now_ns - self.started_ns >= self.restart_after_ns.delay() {
            self.restart_after_ns.grow();
        } else {
            return;
        }
        self.upto = cursor;
        self.started_ns = now_ns;
    }
}

impl<D: Disk, R: Runtime, W: Transport> IndexPropagator<'_, D, R, W> {
    /// Whether the index is full, after a probe if one is due. Passes the result on to the write path.
    pub(super) async fn check_space(&self) -> bool {
        let full_indexes = &self.shared.full_indexes;
        if let Some(key) = full_indexes.begin_probe(self.index.table, self.shared.runtime.now_ns()) {
            Box::pin(self.probe(&key)).await;
        }
        let is_full = full_indexes.contains(self.index.table);
        self.partition.changelog().record_full(self.index.table, is_full);
        is_full
    }

    /// Sends an empty batch to the owner of a key. Without a response, the index still counts as full.
    async fn probe(&self, key: &[u8]) {
        if let Owner::At(at) = self.shared.routes.owner(self.table_ref(), key).await {
            let _ = self.ask(Group { at, key, after: Slot(0), upto: Slot(0), rows: Vec::new() }).await;
        }
    }

    /// Records what the response of the index partition that owns `key` says about its disk.
    pub(super) fn record_space(&self, at: &PartitionLocation, key: &[u8], reply: &WorkerReply) {
        let index = self.index.table;
        match reply {
            WorkerReply::Taken(_) => self.shared.full_indexes.record_space(index, at),
            WorkerReply::TakenButFull(_) | WorkerReply::NoSpace => {
                self.shared.full_indexes.record_full(index, key, self.shared.runtime.now_ns());
                self.partition.changelog().record_full(index, true);
            }
            _ => {}
        }
    }

    /// Sends deletes ahead, and waits until the rejected changes after `cursor` are worth another attempt: there is space,
    /// or their items may have been deleted.
    pub(super) async fn await_space(
        &self,
        shape: &IndexMapper<'_>,
        cursor: Slot,
        lookahead: &mut Lookahead,
        pause: &mut JobRetry,
    ) {
        let end = self.partition.changelog().feed_end();
        for _ in 0..BLOCKED_WAITS_MAX {
            self.send_ahead(shape, cursor, lookahead).await;
            pause.wait(&self.shared.runtime, WriteError::IndexFull(self.index.name.clone())).await;
            if !self.check_space().await || self.partition.changelog().feed_end() > end {
                return;
            }
        }
    }

    /// Advances a lookahead over the changes that are applied now. After a failure, the next call continues.
    pub(super) async fn send_ahead(&self, shape: &IndexMapper<'_>, cursor: Slot, lookahead: &mut Lookahead) {
        if self.shared.runtime.mutant_enabled(mutants::DELETES_WAIT_BEHIND_PUTS) {
            return;
        }
        lookahead.resume(cursor, self.shared.runtime.now_ns());
        let end = self.partition.changelog().feed_end().min(self.partition.applied());
        while lookahead.upto < end {
            let Ok(next) = self.send_page_ahead(shape, lookahead).await else { return };
            lookahead.upto = next;
        }
    }

    /// Returns the slot at which the page ends.
    async fn send_page_ahead(
        &self,
        shape: &IndexMapper<'_>,
        lookahead: &Lookahead,
    ) -> Result<Slot, DeliveryError> {
        let share = self.shared.pages.begin();
        let page = self.read_page(lookahead.upto, share.bytes_max).await?;
        let slicer = Slicer::new(&self.shared.runtime, Urgency::Low);
        let changes = parse_changes(&page, &slicer).await?;
        let rows = self.derive(shape, &changes, &slicer).await;
        for _ in 0..ROUNDS_MAX {
            let mut groups = self.group(&rows).await?;
            for group in &mut groups {
                group.upto = group.after;
                group.rows.retain(|row| lookahead.sends == Ahead::Deletes && row.item.is_none());
            }
            let results = all(groups.into_iter().map(|group| self.ask(group))).await;
            let accepted: Vec<bool> = results.into_iter().collect::<Result<_, _>>()?;
            if !accepted.contains(&false) {
                return Ok(page.applied);
            }
        }
        Err(DeliveryError::redirected())
    }

    /// Turns a put into a delete if its item no longer has that row.
    ///
    /// Leaving the put out would be wrong: the cursor must pass it, or a late duplicate of the put could still be applied.
    pub(super) async fn replace_obsolete_puts(
        &self,
        shape: &IndexMapper<'_>,
        changes: &[(FeedPosition, Change<'_>)],
        rows: &mut Rows,
    ) {
        for (position, change) in changes {
            self.shared.runtime.yield_if_due().await;
            let Some(key) = shape.new_key(change) else { continue };
            let Some(row) = rows.get_mut(&key).filter(|row| row.slot == position.slot) else { continue };
            match self.has_row(shape, change.key, &key).await {
                Some(true) => {}
                Some(false) => row.item = None,
                // The other reads could each take a timeout.
                None => return,
            }
        }
    }

    /// Whether an item has a row with this key now; `None` if it cannot be read.
    async fn has_row(&self, shape: &IndexMapper<'_>, key: &[u8], row_key: &[u8]) -> Option<bool> {
        let image = match self.partition.changelog().applied_item(self.tenure, key).await {
            Ok(image) => image,
            // The feed has changes from before a split.
            Err(ReadError::NotOwned(_)) => {
                let table = TableRef { name: &self.table.name, id: Some(self.table.id) };
                let get = |at: &PartitionLocation| {
                    let partition = at.word.partition;
                    WorkerRequest::Get(Get {
                        partition,
                        generation: at.word.generation,
                        consistent: true,
                        key,
                    })
                };
                let WorkerReply::Found(image) = self.shared.routes.ask(table, key, get).await else {
                    return None;
                };
                image.map(Into::into)
            }
            Err(_) => return None,
        };
        let image = self.compact(image.as_deref()).await;
        Some(image.is_some_and(|image| shape.may_have_row(key, &image, row_key)))
    }
}
