//! Commits or aborts a prepared transaction. Idempotent, and any caller may deliver the decision.

use super::Transactions;
use crate::error::WriteError;
use crate::format::features::TransactionState;
use crate::gate::{WriteClass, WriteDemand};
use crate::hub::steps::Cost;
use crate::mutants;
use crate::partition::Image;
use crate::partition::entry_size::{BATCH_BYTES_MAX, WriteSize};
use crate::partition::multi_write::{ExtraRows, Write};
use crate::transactions::prepared_row::{CommitAction, PreparedItem, row_key};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Timestamp;
use evenkeel_model::changes::Cause;
use evenkeel_storage::Source;
use std::rc::Rc;

/// A commit time further ahead than a century comes from no clock, and is ignored. Any other is recorded exactly: another
/// participant may be in the future, and a restore between two different commit times would split the transaction.
const DECIDED_AHEAD_NS_MAX: u64 = 100 * 365 * 24 * 3600 * 1_000_000_000;

/// The prepared items that one entry resolves.
#[derive(Default)]
struct Batch {
    keys: Vec<Image>,
    writes: Vec<Write>,
    extra: ExtraRows,
    bytes: usize,
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Commits or discards a transaction's prepared writes, if there are any. Durable on return. `decided` is the
    /// commit time; the writes get later timestamps.
    ///
    /// # Errors
    /// See [`WriteError`]; all are retryable.
    pub async fn finish(
        self,
        transaction: u128,
        commits: bool,
        decided: Timestamp,
    ) -> Result<(), WriteError> {
        self.partition.lead().await?;
        let tenure = self.partition.lifecycle.tenure();
        if commits {
            let demand = WriteDemand { class: WriteClass::Decided, ..self.partition.internal_demand() };
            self.partition.until_admitted(&demand).await?;
        }
        self.load_locks().await.map_err(WriteError::from_read)?;
        // Recorded even if nothing is prepared, because an abort can overtake its prepare.
        self.locks.record_end(transaction, self.partition.last_timestamp());
        let mut is_known = false;
        loop {
            let items = self.locks.items_of(transaction);
            if items.is_empty() {
                break;
            }
            is_known = true;
            let keys: Vec<Image> = items.iter().map(|(_, key)| key.clone()).collect();
            let _latches = self.partition.latches.hold_all(&keys).await;
            // Another caller may have finished it meanwhile.
            let is_left = |(_, key): &(u16, Image)| self.locks.is_held_by(transaction, key);
            let items: Vec<(u16, Image)> = items.into_iter().filter(is_left).collect();
            if commits {
                self.write_prepared(transaction, items, decided, tenure).await?;
            } else {
                self.drop_prepared(transaction, items, tenure)?;
            }
        }
        if !is_known && self.mutant_enabled(mutants::NOTHING_PREPARED_UNSURE) {
            return Ok(());
        }
        // After this response the caller may delete the ledger row with the decision.
        self.all_chosen(tenure).await
    }

    /// Writes items in as few entries as hold them. Each is locked until its own one is proposed.
    ///
    /// No entry is too large: batches are bounded here, and each item alone was checked when it was prepared.
    async fn write_prepared(
        self,
        transaction: u128,
        items: Vec<(u16, Image)>,
        decided: Timestamp,
        tenure: u64,
    ) -> Result<(), WriteError> {
        let is_plausible = decided.0 <= self.hub().wall_ns().saturating_add(DECIDED_AHEAD_NS_MAX);
        let decided = if is_plausible { decided } else { self.partition.last_timestamp() };
        self.locks.record_commit(decided);
        self.partition.observe(decided);
        let mut batch = Batch::default();
        let mut spent = Cost::default();
        for (ordinal, key) in items {
            let row: Image = Rc::from(row_key(&self.partition.system, transaction, ordinal));
            let prepared = self.partition.newest(&row).await.map_err(WriteError::from_read)?.image;
            // If the row is missing, it was lost with the tenure.
            let Some(prepared) = prepared else { return Err(self.partition.redirect().into()) };
            let before = self.partition.newest(&key).await.map_err(WriteError::from_read)?.image;
            let PreparedItem { fate, is_first, request, .. } = PreparedItem::parse(&prepared)?;
            // An earlier release may have prepared it in version 1, and the batch is bounded by what will be stored.
            let item = match fate {
                CommitAction::Replace(item) => {
                    Some(self.hub().convert_in_turn(self.partition.item_format(), item).await.into_owned())
                }
                CommitAction::Keep | CommitAction::Delete => None,
            };
            self.hub().yield_in_loop(&mut spent, Cost::of_all(before.as_deref())).await;
            let bytes = self.partition.entry_bytes(WriteSize::of(&key, before.as_deref(), item.as_deref()));
            if !batch.keys.is_empty() && batch.bytes + bytes > BATCH_BYTES_MAX {
                self.commit_batch(transaction, std::mem::take(&mut batch), decided, tenure).await?;
            }
            if is_first {
                batch.extra.put = self.token_rows(&key, request);
            }
            let versioning = self
                .partition
                .global()
                .versioning(&key, before.as_ref(), fate == CommitAction::Delete)
                .await?;
            if fate != CommitAction::Keep {
                batch.writes.push(Write {
                    key: key.clone(),
                    before,
                    item,
                    cause: Cause::Request,
                    versioning,
                });
            }
            // One entry writes the item and deletes its prepared row. After a failover, the remaining rows are
            // therefore exactly the remaining work.
            batch.extra.delete.push(row.to_vec());
            batch.keys.push(key);
            batch.bytes += bytes;
        }
        if batch.keys.is_empty() {
            return Ok(());
        }
        self.commit_batch(transaction, batch, decided, tenure).await
    }

    /// Resolves a batch in a step of its own, because the rows of its items are derived.
    async fn commit_batch(
        self,
        transaction: u128,
        batch: Batch,
        decided: Timestamp,
        tenure: u64,
    ) -> Result<(), WriteError> {
        self.hub()
            .take_turn(Cost::of_all(batch.writes.iter().filter_map(|write| write.item.as_deref())))
            .await;
        self.resolve_batch(transaction, batch, decided, tenure)
    }

    fn drop_prepared(
        self,
        transaction: u128,
        items: Vec<(u16, Image)>,
        tenure: u64,
    ) -> Result<(), WriteError> {
        if items.is_empty() {
            return Ok(());
        }
        let rows = items.iter().map(|(ordinal, _)| row_key(&self.partition.system, transaction, *ordinal));
        let extra = ExtraRows { delete: rows.collect(), ..ExtraRows::default() };
        let keys = items.into_iter().map(|(_, key)| key).collect();
        let batch = Batch { keys, extra, ..Batch::default() };
        self.resolve_batch(transaction, batch, Timestamp(0), tenure)
    }

    /// Proposes the entry that resolves some prepared items, and unlocks them.
    fn resolve_batch(
        self,
        transaction: u128,
        batch: Batch,
        decided: Timestamp,
        tenure: u64,
    ) -> Result<(), WriteError> {
        self.partition.check_tenure(tenure)?;
        let Batch { keys, writes, mut extra, .. } = batch;
        assert!(writes.len() <= keys.len(), "a commit writes only items that it has locked");
        let before = self.locks.txn_state();
        let txn_state = TransactionState {
            prepared: before.prepared - keys.len() as u32,
            has_tokens: before.has_tokens || !extra.put.is_empty(),
            reserved_bytes: self.locks.reserved_after(transaction, keys.len()),
            decided,
        };
        extra.txn_state = Some(txn_state);
        extra.source = Source::Decided;
        let proposal = self.partition.propose_many(&writes, extra, tenure)?;
        self.locks.set_has_tokens(txn_state.has_tokens);
        let is_early = self.mutant_enabled(mutants::LOCK_RELEASED_EARLY);
        // Reads see only applied entries. Until this one is, a transactional read must still find the items locked, or
        // it could combine their old values with new ones from another partition.
        let until = if is_early { self.partition.applied() } else { proposal.slot };
        self.locks.release(transaction, &keys, until, self.partition.applied());
        self.update_reservation(&self.partition.group.borrow());
        Ok(())
    }
}
