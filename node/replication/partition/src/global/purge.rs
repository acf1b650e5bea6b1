//! Purges tombstones up to the floor.
//!
//! Margin rows list the tombstones by version time, so a purge reads no items. Like TTL rows they are only hints: a split
//! leaves them in the left child, and the right child's TTL backfill writes its own.

use super::GlobalReplica;
use super::merge::READ_CONCURRENCY;
use crate::error::WriteError;
use crate::partition::multi_write::ExtraRows;
use evenkeel_host::join::at_most;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::global::{parse_schedule_key, schedule_key, tombstone_key};
use evenkeel_model::limits::ENCODED_KEY_BYTES_MAX;
use evenkeel_storage::RangeQuery;
use evenkeel_storage::limits::ENTRY_BYTES_MAX;
use std::rc::Rc;

/// Maximum tombstones purged per entry.
const PURGE_BATCH_MAX: usize = 128;
/// Schedule rows per read when counting.
const COUNT_PAGE_ROWS: usize = 1024;

const _: () = assert!(PURGE_BATCH_MAX * 2 * ENCODED_KEY_BYTES_MAX <= ENTRY_BYTES_MAX);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Purged {
    /// Tombstones removed.
    pub count: usize,
    /// Where the purge continues, if more may be due.
    pub next: Option<Vec<u8>>,
}

/// Consecutive rows of the purge schedule.
struct SchedulePage {
    /// Version times and item keys.
    rows: Vec<(Timestamp, Rc<[u8]>)>,
    next: Option<Vec<u8>>,
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// Removes tombstones up to the lesser of `upto` and the floor, or all if there are no peers. `from` is empty or the
    /// previous step's [`Purged::next`]. Chosen on return.
    pub async fn purge(
        self,
        tenure: u64,
        from: &[u8],
        upto: Timestamp,
        rows_max: usize,
    ) -> Result<Purged, WriteError> {
        self.partition.pass_gate().await?;
        let due = self.schedule(from, self.purge_limit(upto), rows_max.clamp(1, PURGE_BATCH_MAX)).await?;
        let Some(&(newest, _)) = due.rows.last() else { return Ok(Purged::default()) };
        let owned: Vec<_> = due.rows.iter().filter(|(_, key)| self.partition.row.owns(key)).collect();
        let keys: Vec<Rc<[u8]>> = owned.iter().map(|(_, key)| key.clone()).collect();
        let latches = self.partition.latches.hold_all(&keys).await;
        let stored = at_most(READ_CONCURRENCY, keys.iter().map(|key| self.tombstone(key))).await;
        if newest > self.purge_limit(upto) {
            // The table has become global again meanwhile.
            return Ok(Purged::default());
        }
        let mut delete = Vec::new();
        for ((time, key), stored) in owned.into_iter().zip(stored) {
            if stored?.is_some_and(|stored| stored.time == *time) {
                delete.push(tombstone_key(key));
            }
        }
        let count = delete.len();
        delete.extend(due.rows.iter().map(|(time, key)| schedule_key(&self.partition.system, *time, key)));
        let proposal =
            self.partition.propose_many(&[], ExtraRows { delete, ..ExtraRows::default() }, tenure)?;
        self.active.with(|leader| leader.purged = leader.purged.max(newest.min(leader.state.floor())));
        drop(latches);
        self.partition.lifecycle.chosen(proposal).await?;
        Ok(Purged { count, next: due.next })
    }

    /// The proposed floor suffices, because its entry precedes the purge in the log.
    fn purge_limit(self, upto: Timestamp) -> Timestamp {
        match self.proposed() {
            Some(state) if self.has_peers() => upto.min(state.floor()),
            _ => Timestamp(u64::MAX),
        }
    }

    /// Counts the tombstones that await a purge, reading at most `count_max` schedule rows.
    pub async fn count_tombstones(self, count_max: usize) -> Result<usize, WriteError> {
        let mut count = 0;
        let mut read = 0;
        let mut next = Some(Vec::new());
        while let Some(from) = next
            && read < count_max
        {
            let page =
                self.schedule(&from, Timestamp(u64::MAX), COUNT_PAGE_ROWS.min(count_max - read)).await?;
            count += page.rows.iter().filter(|(_, key)| self.partition.row.owns(key)).count();
            read += page.rows.len();
            next = page.next;
            self.hub().runtime.yield_if_due().await;
        }
        Ok(count)
    }

    async fn schedule(
        self,
        from: &[u8],
        upto: Timestamp,
        items_max: usize,
    ) -> Result<SchedulePage, WriteError> {
        let system = &self.partition.system;
        let lower = schedule_key(system, Timestamp(0), &[]).max(from.to_vec());
        let upper = schedule_key(system, Timestamp(upto.0.saturating_add(1)), &[]);
        if lower >= upper {
            return Ok(SchedulePage { rows: Vec::new(), next: None });
        }
        let query =
            RangeQuery { lower, upper: Some(upper), reverse: false, items_max, bytes_max: usize::MAX };
        let page = self.partition.read_rows_in_background(query).await.map_err(WriteError::from_read)?;
        let rows = page.items.iter().filter_map(|(key, _)| parse_schedule_key(system, key));
        Ok(SchedulePage {
            rows: rows.map(|(time, key)| (time, Rc::from(key))).collect(),
            next: match page.items.last() {
                Some((key, _)) if page.more => Some([&key[..], &[0]].concat()),
                _ => None,
            },
        })
    }
}
