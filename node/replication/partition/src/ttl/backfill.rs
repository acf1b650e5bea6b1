//! Schedules the expiry of stored items whose TTL has a fraction.
//!
//! Leaders of earlier releases write no due rows for such items, and drop those that they find. They may lead at any
//! time during an upgrade or a rollback. So each leader records its election round in a progress row, which earlier
//! releases replicate and never read. If the next leader finds a round missing, it scans the partition again.
//!
//! | bytes | field of the progress row, little-endian |
//! |---|---|
//! | 8 | partition: rounds start over after a split |
//! | 8 | round of the leader that wrote the row |
//! | 1 | 1 if the scan is complete, otherwise 0 |
//! | … | the key at which the scan continues |

use super::{Ttl, has_fraction};
use crate::changelog::backfill::BackfillProgress;
use crate::error::WriteError;
use crate::mutants;
use crate::partition::multi_write::ExtraRows;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::features::Role;
use evenkeel_model::changes::{Backfill, Head};
use evenkeel_model::compact::Item;
use evenkeel_model::item::{HEADER_BYTES, system_row_image};
use evenkeel_model::system_rows::{SystemRow, is_item};
use evenkeel_model::{PartitionId, TableId};
use std::rc::Rc;

/// The progress row has the key of the feed's head, followed by this.
const KEY_SUFFIX: &[u8] = b"ttl";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProgressRow<'a> {
    partition: PartitionId,
    round: u64,
    next: Option<&'a [u8]>,
}

impl<'a> ProgressRow<'a> {
    fn encode(self) -> Vec<u8> {
        let partition = self.partition.0.to_le_bytes();
        let round = self.round.to_le_bytes();
        let is_complete = [u8::from(self.next.is_none())];
        system_row_image(&[&partition[..], &round, &is_complete, self.next.unwrap_or_default()].concat())
    }

    fn parse(image: &'a [u8]) -> Option<Self> {
        let (partition, rest) = image.get(HEADER_BYTES..)?.split_first_chunk()?;
        let (round, rest) = rest.split_first_chunk()?;
        let (is_complete, next) = rest.split_first()?;
        Some(ProgressRow {
            partition: PartitionId(u64::from_le_bytes(*partition)),
            round: u64::from_le_bytes(*round),
            next: (*is_complete == 0).then_some(next),
        })
    }

    /// Whether the leader of this round or of the one before wrote it.
    fn is_current(self, partition: PartitionId, round: u64) -> bool {
        self.partition == partition && matches!(round.checked_sub(self.round), Some(0 | 1))
    }
}

impl<D: Disk, R: Runtime> Ttl<'_, D, R> {
    /// Takes over the backfill for this tenure, in which `head` was read. Returns the key at which the scan
    /// continues, or `None` if no scan is needed.
    ///
    /// # Errors
    /// See [`WriteError`]; the call may be retried.
    pub async fn resume_ttl_backfill(self, tenure: u64, head: &Head) -> Result<Option<Vec<u8>>, WriteError> {
        if self.ttl_attribute().is_none() || self.mutant_enabled(mutants::FRACTIONAL_TTL_IGNORED) {
            return Ok(None);
        }
        let key = Rc::from(self.partition.system.key(SystemRow::Head, KEY_SUFFIX));
        let image = self.partition.newest(&key).await.map_err(WriteError::from_read)?.image;
        let stored = image.as_deref().and_then(ProgressRow::parse);
        // After TTL is enabled, and in the right child of a split, a full backfill is about to schedule all items
        // anyway.
        let is_covered =
            head.walks.iter().any(|walk| walk.index == TableId(0) && walk.from <= self.partition.row.lower);
        let next = match stored {
            _ if is_covered => None,
            Some(row) if row.is_current(self.id(), self.partition.ballot().round) => row.next,
            _ => Some(&self.partition.row.lower[..]),
        };
        self.save_ttl_backfill(tenure, next).await?;
        Ok(next.map(<[u8]>::to_vec))
    }

    /// Scans up to `rows_max` rows from a key on, and writes the due rows of items whose TTL has a fraction. They are
    /// chosen when it returns.
    ///
    /// # Errors
    /// See [`WriteError`]; the call may be retried.
    pub async fn backfill_ttl(
        self,
        tenure: u64,
        from: &[u8],
        rows_max: usize,
    ) -> Result<BackfillProgress, WriteError> {
        let Some(attribute) = self.ttl_attribute() else { return Ok(BackfillProgress::default()) };
        let is_fractional = |key: &[u8], image: &[u8]| {
            is_item(key) && Item::read(image).is_ok_and(|item| has_fraction(&item, &attribute))
        };
        let walk = Backfill { index: TableId(0), from: from.to_vec() };
        self.partition.changelog().backfill_where(tenure, &walk, rows_max, &is_fractional).await
    }

    /// Records the key at which the scan continues, or with `None` that it is complete. Chosen when it returns.
    ///
    /// # Errors
    /// See [`WriteError`]; the call may be retried.
    pub async fn save_ttl_backfill(self, tenure: u64, next: Option<&[u8]>) -> Result<(), WriteError> {
        let row = ProgressRow { partition: self.id(), round: self.partition.ballot().round, next };
        let put = vec![(self.partition.system.key(SystemRow::Head, KEY_SUFFIX), row.encode())];
        let proposal = self.partition.propose_many(&[], ExtraRows { put, ..ExtraRows::default() }, tenure)?;
        self.partition.lifecycle.chosen(proposal).await
    }

    /// The TTL attribute of a user's table. The ledger has only whole seconds.
    fn ttl_attribute(self) -> Option<String> {
        let plan = self.features.newest().filter(|plan| plan.table.features.role == Role::Table)?;
        plan.table.features.expiry.as_ref().map(|expiry| expiry.attribute.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::hex::Hex;

    const ROW: ProgressRow<'_> = ProgressRow { partition: PartitionId(7), round: 3, next: None };

    #[test]
    fn the_bytes_of_the_progress_row_are_frozen() {
        for (next, end) in [(None, "01"), (Some(&[][..]), "00"), (Some(&[9][..]), "0009")] {
            let row = ProgressRow { next, ..ROW };
            let image = row.encode();
            assert_eq!(
                Hex(&image[HEADER_BYTES..]).to_string(),
                format!("07000000000000000300000000000000{end}")
            );
            assert_eq!(ProgressRow::parse(&image), Some(row));
        }
    }

    #[test]
    fn progress_is_discarded_after_a_missing_round_or_a_split() {
        assert_eq!(
            [2, 3, 4, 5].map(|round| ROW.is_current(PartitionId(7), round)),
            [false, true, true, false]
        );
        assert!(!ROW.is_current(PartitionId(8), 3));
    }
}
