//! Global index partitions apply the base table's changes exactly once and in order.
//!
//! Each feed has a cursor, updated in the same entry as the rows. A batch that does not start at the cursor is late, or
//! its sender does not know the cursor. It changes nothing, and the response returns the cursor.
//!
//! A batch that also ends at the cursor carries deletes from further on in the feed, which overtake puts that do not fit.
//! The cursor stays, so the feed later repeats them in their place, followed by any newer put of the same row.

use super::shared_entry::{self, SharedEntry};
use crate::error::{NotReady, ReadError, WriteError};
use crate::mutants;
use crate::partition::batch::ValidatedWrite;
use crate::partition::component;
use crate::partition::write::{Proposal, stamped};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::item::{HEADER_BYTES, system_row_image};
use evenkeel_model::system_rows::{SystemRange, SystemRow};
use evenkeel_model::{ItemError, Slot, StoredHeader, Timestamp};
use evenkeel_storage::{Operation, RangeQuery, Source};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// Maximum cursors per engine read.
const PAGE_ROWS: usize = 10_000;

/// A partition's feed cursors, as last proposed in this tenure.
#[derive(Default)]
pub(crate) struct Cursors {
    /// By feed; `None` until read in this tenure.
    known: RefCell<Option<SortedMap<u64, Cursor>>>,
    /// The batches that are accepted, but not yet proposed.
    waiting: RefCell<Option<Rc<SharedEntry>>>,
}

/// A partition's position in a feed.
#[derive(Clone, Copy, Default)]
struct Cursor {
    /// The last slot.
    upto: Slot,
    /// The entry that set it; 0 if that was already applied when it was read.
    at: Slot,
}

/// Index rows derived from a feed's changes.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    pub feed: u64,
    /// The batch covers the changes after this slot.
    pub after: Slot,
    /// The last slot covered. If it equals `after`, the rows are deletes that were sent ahead.
    pub upto: Slot,
    /// Unique keys, each with an item in either format, or `None` for a delete.
    pub rows: Vec<(&'a [u8], Option<&'a [u8]>)>,
}

impl Cursors {
    /// Clears the cache at the start of a tenure.
    pub fn begin_tenure(&self) {
        self.known.take();
        self.waiting.take();
    }

    /// How many other feeds have sent rows here.
    fn count_others(&self, feed: u64) -> usize {
        self.known.borrow().as_ref().map_or(0, |known| known.len() - usize::from(known.contains_key(&feed)))
    }

    fn are_loaded(&self) -> bool {
        self.known.borrow().is_some()
    }

    fn of(&self, feed: u64) -> Option<Cursor> {
        self.known.borrow().as_ref().map(|known| known.get(&feed).copied().unwrap_or_default())
    }

    fn record(&self, feed: u64, cursor: Cursor) {
        if let Some(known) = self.known.borrow_mut().as_mut() {
            let before = known.insert(feed, cursor).unwrap_or_default();
            assert!(before.at <= cursor.at, "cursors are updated in log order");
        }
    }
}

/// The key and the image of a cursor.
fn row(system: &SystemRange, feed: u64, upto: Slot) -> (Rc<[u8]>, Vec<u8>) {
    (Rc::from(system.key(SystemRow::Cursor, &feed.to_be_bytes())), system_row_image(&upto.0.to_le_bytes()))
}

/// The feed and the slot that such a row names.
fn parse(system: &SystemRange, key: &[u8], image: &[u8]) -> Result<(u64, Slot), ItemError> {
    let feed = system.parse(key).and_then(|(_, feed)| feed.try_into().ok()).map(u64::from_be_bytes);
    let upto = image.get(HEADER_BYTES..).and_then(|slot| slot.try_into().ok()).map(u64::from_le_bytes);
    let malformed = || ItemError::Malformed("invalid change feed cursor".to_owned());
    feed.zip(upto.map(Slot)).ok_or_else(malformed)
}

fn header_of(image: &[u8]) -> StoredHeader {
    StoredHeader::read(image).expect("it was made here")
}

component! {
    /// Applies a table's changes to a partition of a global index.
    pub struct IndexWriter { cursors: Cursors }
}

impl<D: Disk, R: Runtime> IndexWriter<'_, D, R> {
    /// Applies a batch if it starts at the cursor. Returns the durable cursor.
    pub async fn apply_changes(self, batch: &Batch<'_>) -> Result<Slot, WriteError> {
        self.partition.count_request();
        let rows = self.partition.check_all(&batch.rows).await?;
        self.partition.lead().await?;
        self.partition.pass_gate().await?;
        // A partition that does not yet know it belongs to an index would lose its cursors in a split.
        let is_index =
            self.partition.features.newest().is_some_and(|plan| plan.table.features.role == Role::Index);
        if !is_index {
            return Err(NotReady::NotAnIndex.into());
        }
        self.load_cursors().await?;
        // Nothing is awaited from here until the batch is proposed or waits in a shared entry.
        let earlier = self.cursors.waiting.borrow().clone();
        if let Some(earlier) = earlier.filter(|earlier| earlier.must_precede(batch.feed)) {
            // Its own batches report a failure.
            let _ = self.propose_shared(&earlier);
        }
        let known = self.partition.tenure().zip(self.cursors.of(batch.feed));
        let Some((tenure, cursor)) = known else { return Err(self.partition.redirect().into()) };
        let are_deletes = !rows.is_empty() && rows.iter().all(|(_, item)| item.is_none());
        // Once the cursor has moved, a row that was deleted ahead may have been put again.
        let is_in_time = cursor.upto == batch.after || self.mutant_enabled(mutants::LATE_DELETES_APPLIED);
        if batch.upto == batch.after && are_deletes && is_in_time {
            let proposal = self.partition.propose_all(Source::Upstream, &rows, tenure)?;
            self.partition.committed(proposal).await?;
            return Ok(cursor.upto);
        }
        let is_next = cursor.upto == batch.after && batch.upto > batch.after;
        if !is_next && !self.mutant_enabled(mutants::CURSOR_IGNORED) {
            if !self.mutant_enabled(mutants::CURSOR_BEFORE_CHOSEN) {
                self.partition.settled(Some(cursor.at), tenure).await?;
            }
            return Ok(cursor.upto);
        }
        // On a full disk, the puts of other feeds would get this one's deletes rejected.
        let may_share = self.cursors.count_others(batch.feed) > 0
            && shared_entry::bytes_of(&rows) < shared_entry::BYTES_MAX
            && !self.partition.rejects_puts();
        let proposal = if may_share {
            self.share_entry(rows, batch, tenure).await?
        } else {
            self.propose_rows(rows, &[(batch.feed, batch.upto)], tenure)?
        };
        if !self.mutant_enabled(mutants::CURSOR_BEFORE_CHOSEN) {
            self.partition.committed(proposal).await?;
        }
        Ok(batch.upto)
    }

    /// Proposes a batch together with those of other feeds that arrive at about the same time.
    async fn share_entry(
        self,
        rows: Vec<ValidatedWrite<'_>>,
        batch: &Batch<'_>,
        tenure: u64,
    ) -> Result<Proposal, WriteError> {
        let runtime = &self.hub().runtime;
        let now_ns = runtime.now_ns();
        let open = || Rc::new(SharedEntry::new(tenure, now_ns, self.cursors.count_others(batch.feed)));
        let entry = Rc::clone(self.cursors.waiting.borrow_mut().get_or_insert_with(open));
        entry.add(batch.feed, batch.upto, rows);
        runtime.sleep(Duration::from_nanos(entry.due_ns.saturating_sub(now_ns))).await;
        self.propose_shared(&entry)
    }

    /// Proposes a shared entry, unless that has been tried.
    fn propose_shared(self, entry: &Rc<SharedEntry>) -> Result<Proposal, WriteError> {
        self.cursors.waiting.borrow_mut().take_if(|waiting| Rc::ptr_eq(waiting, entry));
        let propose = || self.propose_rows(entry.rows.take(), &entry.cursors.take(), entry.tenure);
        entry.proposal.get_or_init(propose).clone()
    }

    /// Proposes rows and the new cursors of their feeds in one entry.
    fn propose_rows(
        self,
        mut rows: Vec<ValidatedWrite<'_>>,
        cursors: &[(u64, Slot)],
        tenure: u64,
    ) -> Result<Proposal, WriteError> {
        if self.mutant_enabled(mutants::CURSOR_APART) {
            self.partition.propose_all(Source::Upstream, &std::mem::take(&mut rows), tenure)?;
        }
        for &(feed, upto) in cursors {
            let (key, image) = row(&self.partition.system, feed, upto);
            let header = header_of(&image);
            rows.push((key, Some((image.into(), header))));
        }
        let proposal = self.partition.propose_all(Source::Upstream, &rows, tenure)?;
        for &(feed, upto) in cursors {
            self.cursors.record(feed, Cursor { upto, at: proposal.slot });
        }
        Ok(proposal)
    }

    /// Loads the cursors once per tenure, after all adopted entries are applied.
    pub(super) async fn load_cursors(self) -> Result<(), WriteError> {
        if self.cursors.are_loaded() {
            return Ok(());
        }
        let reading: Rc<[u8]> = Rc::from(self.partition.system.key(SystemRow::Cursor, &[]));
        let _one_at_a_time = self.partition.latches.hold(&reading).await;
        if self.cursors.are_loaded() {
            return Ok(());
        }
        let tenure = self.partition.leader_tenure()?;
        let end = self.partition.group.borrow().replica.end().slot;
        if !self.mutant_enabled(mutants::CURSORS_READ_EARLY) {
            self.partition.lifecycle.chosen(Proposal { slot: end, tenure }).await?;
        }
        let known = self.read_cursors().await.map_err(WriteError::from_read)?;
        self.partition.check_tenure(tenure)?;
        self.cursors.known.replace(Some(known));
        Ok(())
    }

    async fn read_cursors(self) -> Result<SortedMap<u64, Cursor>, ReadError> {
        let (mut lower, upper) = self.partition.system.rows(SystemRow::Cursor);
        let mut known = SortedMap::new();
        loop {
            let rows = RangeQuery {
                lower,
                upper: Some(upper.clone()),
                reverse: false,
                items_max: PAGE_ROWS,
                bytes_max: usize::MAX,
            };
            let page = self.partition.read_rows(rows).await?;
            for (key, image) in &page.items {
                let (feed, upto) = parse(&self.partition.system, key, image)?;
                known.insert(feed, Cursor { upto, at: Slot(0) });
            }
            match page.items.last() {
                Some((last, _)) if page.more => lower = [&last[..], &[0]].concat(),
                _ => return Ok(known),
            }
        }
    }

    /// The cursors as last proposed, as rows of another system range.
    pub(super) fn cursor_rows(
        self,
        system: &SystemRange,
        slot: Slot,
        timestamp: Timestamp,
    ) -> Vec<Operation> {
        if self.mutant_enabled(mutants::CURSORS_LOST_IN_SPLIT) {
            return Vec::new();
        }
        let known = self.cursors.known.borrow();
        let put = |(&feed, cursor): (&u64, &Cursor)| {
            let (key, image) = row(system, feed, cursor.upto);
            Operation::Put { key, image: stamped(&image, header_of(&image), slot, timestamp) }
        };
        known.iter().flatten().map(put).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;

    #[test]
    fn the_bytes_of_a_cursor_are_frozen() {
        let system = SystemRange::of(&[7; 8]);
        let (key, image) = row(&system, 0x0102, Slot(0x0304));
        assert_eq!(Hex(&key).to_string(), "0707070707070707000000030000000000000102");
        assert_eq!(Hex(&image[HEADER_BYTES..]).to_string(), "0403000000000000");
        assert_eq!(parse(&system, &key, &image), Ok((0x0102, Slot(0x0304))));
        assert!(parse(&system, &key[..15], &image).is_err() && parse(&system, &key, &image[..39]).is_err());
    }
}
