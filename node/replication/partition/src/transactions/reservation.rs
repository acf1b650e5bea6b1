//! The disk space that the commits of prepared transactions will take.
//!
//! The total is part of the replicated transaction state. So every storage replica keeps it free, and still does after a
//! restart or a snapshot, whichever of them leads when the decision arrives.

use super::Transactions;
use crate::error::WriteError;
use crate::partition::Image;
use crate::partition::entry_size::ROW_OVERHEAD_BYTES;
use crate::replication::Group;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::changes::Cause;
use evenkeel_model::limits::ENCODED_KEY_BYTES_MAX;
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::{Entry, MetadataBytes, Operation, Operations, Purpose, Refused, Source};
use std::rc::Rc;

/// Space reserved in an item's commit entry for its prepared row and the request token.
const EXTRA_BYTES_MAX: usize = 4 * ENCODED_KEY_BYTES_MAX;
/// The rows that a commit may add to those of a single write: the delete of the prepared row, and a request token with its
/// TTL row. The tombstone of a global table is as small, and has two schedule rows.
const EXTRA_ROWS: usize = 6;

/// What the commit of one action needs. The default is that of a condition check.
#[derive(Default)]
pub(super) struct CommitSpace {
    /// `None` if no item is written.
    purpose: Option<Purpose>,
    /// The item, its local index rows, its TTL row, and its change for the stream and the global indexes.
    bytes: u64,
    /// Why a single write would be rejected now. As for that, a failed condition is reported first.
    refused: Option<Refused>,
}

fn row_bytes(operation: &Operation) -> u64 {
    let bytes = match operation {
        Operation::Put { key, image } => key.len() + image.len(),
        Operation::Delete { key } => key.len(),
    };
    (bytes + ROW_OVERHEAD_BYTES) as u64
}

impl<D: Disk, R: Runtime> Transactions<'_, D, R> {
    /// Builds the entry that will write or delete an item, and measures it.
    ///
    /// # Errors
    /// The item is invalid for an index, an index is full, or the entry is too large. A decided commit must never fail.
    pub(super) fn check_commit(
        self,
        key: &Image,
        before: Option<&Image>,
        item: Option<&[u8]>,
    ) -> Result<CommitSpace, WriteError> {
        let mut operations = Operations::from([match item {
            Some(item) => Operation::Put { key: key.clone(), image: Rc::from(item) },
            None => Operation::Delete { key: key.clone() },
        }]);
        if let Some(plan) = self.partition.features.newest() {
            let derived = self.partition.changelog().derive_rows(&plan, key, before, item, Cause::Request)?;
            derived.add_to(&self.partition.system, Slot(0), Timestamp(0), &mut operations);
        }
        // Without derived rows, a commit is no larger than its prepare, whose size is checked when it is proposed.
        let extra_bytes = if self.partition.features.is_any() { EXTRA_BYTES_MAX } else { 0 };
        let entry =
            Entry { operations, metadata: MetadataBytes::from_elem(0, extra_bytes), ..Entry::default() };
        match self.engine().admits(self.id(), [&entry]).err() {
            Some(too_large @ Refused::TooLarge { .. }) => Err(too_large.into()),
            refused => Ok(CommitSpace {
                purpose: Some(Purpose::of(&entry)),
                bytes: entry.operations.iter().map(row_bytes).sum(),
                // A flush or a WAL write relieves the other limits, which only delay a commit.
                refused: refused.filter(|refused| matches!(refused, Refused::DiskFull | Refused::StreamFull)),
            }),
        }
    }

    /// Checks that the disk has space for the prepared `rows` of these keys and for their commits. Returns the bytes to
    /// reserve for the commits.
    ///
    /// # Errors
    /// The one that a single write of the same kind and size would get.
    pub(super) fn admit_commit<'a>(
        self,
        keys: &[Image],
        commits: impl Iterator<Item = &'a CommitSpace>,
        rows: &[Vec<u8>],
    ) -> Result<u64, WriteError> {
        // The prepared rows of a delete are admitted like the changes of one.
        let mut purpose = Purpose::Delete;
        let mut commit_bytes = 0;
        for (key, commit) in keys.iter().zip(commits) {
            if let Some(refused) = &commit.refused {
                return Err(self.partition.engine_error(refused.clone()));
            }
            if let Some(own) = commit.purpose {
                purpose = purpose.min(own);
            }
            commit_bytes += commit.bytes + (EXTRA_ROWS * (key.len() + ROW_OVERHEAD_BYTES)) as u64;
        }
        let prepared_bytes: u64 = rows.iter().map(|row| (row.len() + ROW_OVERHEAD_BYTES) as u64).sum();
        let bytes = prepared_bytes + commit_bytes;
        self.engine()
            .admits_reservation(self.id(), purpose, bytes)
            .map_err(|refused| self.partition.engine_error(refused))?;
        let quorum =
            self.partition
                .check_quorum_space(&self.partition.group.borrow(), Source::Proposal, || (purpose, bytes));
        quorum.map_err(|refused| self.partition.propose_error(refused.explain(Source::Proposal, purpose)))?;
        Ok(commit_bytes)
    }

    /// Tells storage what this replica needs for transactions: the reserved bytes and, in the ledger, the use of the
    /// system reserve. Must follow every change of the applied feature state, of the locks, or of leadership.
    pub(crate) fn update_reservation(self, group: &Group) {
        if group.is_log_replica() {
            return;
        }
        let applied = &group.meta.features;
        // A leader's locks include the prepares that are not applied yet. A commit keeps its space until it is applied.
        let proposed_bytes = if group.leads() { self.locks.reserved_bytes() } else { 0 };
        self.engine().set_reserved(self.id(), proposed_bytes.max(applied.txn_state.reserved_bytes));
        if applied.table.as_ref().is_some_and(|table| table.row.features.role == Role::Ledger) {
            self.engine().set_system(self.id());
        }
    }
}
