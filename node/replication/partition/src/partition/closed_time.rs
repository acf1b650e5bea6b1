//! What the archive needs from a partition: closed times, and snapshots with their log positions.
//!
//! Timestamps increase from entry to entry, across leaders. Once an entry with a later timestamp is chosen, a time is
//! closed: no subsequent entry can have it, however slow the next leader's clock. An idle partition writes such an
//! entry on request.

use super::{Image, Partition, Proposal};
use crate::error::WriteError;
use crate::mutants;
use crate::transactions::prepared_row::row_key;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Slot, StoredHeader, Timestamp};
use evenkeel_storage::{Pinned, Position, TooManyFrozen};
use std::time::Duration;

/// Polling interval while a closed time waits for transactions.
const TRANSACTION_POLL: Duration = Duration::from_millis(20);

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// After this no entry of the log can have the time, or an earlier one, and every transaction prepared by then has
    /// ended: a restore needs its outcome. Returns the last chosen entry by then.
    ///
    /// A future time moves the hybrid clock there. The control plane requests one only if a sibling partition is there already.
    ///
    /// # Errors
    /// This replica does not lead, or its log rejects the entry. See [`WriteError`].
    pub async fn close_time(&self, time: Timestamp) -> Result<Position, WriteError> {
        self.lead().await?;
        self.check_open()?;
        let has_passed = self.group.borrow().meta.sessions.last_timestamp() > time;
        if !has_passed && !self.mutant_enabled(mutants::SECOND_LEFT_OPEN) {
            self.observe(time);
            // Consensus may recreate an empty entry without its timestamp.
            let proposal = self.write_settings(self.newest_settings())?;
            self.lifecycle.chosen(proposal).await?;
        }
        let tenure = self.lifecycle.tenure();
        while self.oldest_prepared().await?.is_some_and(|prepared| prepared <= time)
            && !self.mutant_enabled(mutants::CLOSED_WHILE_PREPARED)
        {
            self.hub.runtime.sleep(TRANSACTION_POLL).await;
            self.check_open()?;
        }
        self.drain_proposals(tenure).await
    }

    /// Closes a time without writing an entry. Returns a chosen slot and a time, at most `time`, such that the log up to the
    /// slot has every entry up to that time and the outcome of every transaction prepared by then.
    ///
    /// Only this replica remembers it, so `time` must be in the past for the next leader too.
    ///
    /// # Errors
    /// This replica does not hold the lease, or cannot read its prepared rows.
    pub async fn watermark(&self, time: Timestamp) -> Result<(Slot, Timestamp), WriteError> {
        self.check_open()?;
        let tenure = self.readable().await.map_err(WriteError::from_read)?;
        self.lead().await?;
        let time = time.min(Timestamp(self.hub.wall_ns()));
        self.observe(time);
        let open = self.oldest_prepared().await?;
        let open = if self.mutant_enabled(mutants::WATERMARK_PASSES_PREPARED) { None } else { open };
        let time = open.map_or(time, |prepared| time.min(Timestamp(prepared.0.saturating_sub(1))));
        Ok((self.drain_proposals(tenure).await?.slot, time))
    }

    /// The cluster time, in nanoseconds since the Unix epoch.
    pub fn wall_ns(&self) -> u64 {
        self.hub.wall_ns()
    }

    /// An upper bound of the commit times of all prepared transactions, unless one is open.
    pub fn last_commit(&self) -> Option<Timestamp> {
        self.locks.last_commit()
    }

    /// When the oldest transaction was prepared whose outcome is not proposed yet.
    async fn oldest_prepared(&self) -> Result<Option<Timestamp>, WriteError> {
        self.transactions().load_locks().await.map_err(WriteError::from_read)?;
        let mut times = Vec::new();
        for (transaction, _) in self.transactions().open_transactions() {
            // A commit in several entries may delete the first rows meanwhile.
            for (ordinal, _) in self.locks.items_of(transaction) {
                let key = Image::from(row_key(&self.system, transaction, ordinal));
                if let Some(row) = self.newest(&key).await.map_err(WriteError::from_read)?.image {
                    times.push(StoredHeader::read(&row)?.timestamp);
                    break;
                }
            }
        }
        Ok(times.into_iter().min())
    }

    /// Waits until everything proposed in this tenure is chosen. Returns the last applied entry.
    async fn drain_proposals(&self, tenure: u64) -> Result<Position, WriteError> {
        if self.tenure() != Some(tenure) {
            return Err(if self.is_split() {
                WriteError::NotOwned(self.row.id)
            } else {
                self.redirect().into()
            });
        }
        let slot = self.group.borrow().replica.end().slot;
        self.lifecycle.chosen(Proposal { slot, tenure }).await?;
        let id = self.row.id;
        // If it has split meanwhile, its children take over.
        let is_here = self.engine.generation(id) == Some(self.row.generation);
        if is_here { Ok(self.engine.applied(id)) } else { Err(WriteError::NotOwned(id)) }
    }

    /// Pins the current data. Returns it with its log position and an upper bound on the timestamps up to there.
    ///
    /// # Errors
    /// See [`TooManyFrozen`]. The limit is 0 if this replica has no readable data.
    pub fn content(&self) -> Result<(Pinned<D, R>, Position, Timestamp), TooManyFrozen> {
        let id = self.row.id;
        if !self.serves_eventual() || self.engine.generation(id) != Some(self.row.generation) {
            return Err(TooManyFrozen { max: 0 });
        }
        Ok((self.engine.reader().pin(id)?, self.engine.applied(id), self.last_timestamp()))
    }
}
