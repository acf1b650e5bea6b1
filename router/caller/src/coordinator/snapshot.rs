//! Snapshot reads of several items. Each round reads from every partition; if two consecutive rounds see the same
//! versions, the items form a snapshot.

use super::groups::Part;
use super::parts::{FoundPart, ReadPart};
use super::{CONFLICTS_MAX, TRANSACTION_BACKOFF, TransactGetOutcome};
use crate::{Caller, Error, Options, StoredItem, Transport, join_all};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_ITEMS_MAX};
use std::sync::Arc;

/// Maximum rounds without two consecutive equal results.
const ROUNDS_MAX: u32 = 8;

type Keys<K> = [(Arc<TableRow>, K)];

enum Round {
    /// The version and item for each key, and whether they already form a snapshot.
    Found { is_steady: bool, items: Vec<(u64, Option<StoredItem>)> },
    /// Some keys have transactions in progress.
    Conflict(Vec<bool>),
    /// A partition was split between its keys.
    NeedsRegrouping,
    /// A partition's items do not fit into one response. The error stands if they also exceed DynamoDB's limit.
    TooLarge(Error),
}

impl<T: Transport> Caller<'_, T> {
    /// Reads a consistent snapshot of items that have passed [`check_items`](super::check_items).
    pub async fn get_together(
        self,
        keys: &Keys<impl AsRef<[u8]>>,
        options: Options<'_, T>,
    ) -> Result<TransactGetOutcome, Error> {
        let parts: Vec<Part<'_>> = keys
            .iter()
            .map(|(table, key)| Part { table, key: key.as_ref(), bytes: key.as_ref().len() })
            .collect();
        let mut groups = self.grouped(&parts, TRANSACTION_ITEMS_MAX, options, false).await?;
        let mut before = None;
        let mut rounds = 0;
        let mut conflicts = 0;
        let mut backoff = TRANSACTION_BACKOFF;
        let mut size_error = None;
        loop {
            let found = self.read_round(keys, &groups, options).await?;
            if !matches!(found, Round::Found { .. }) {
                before = None;
                // One key per group also identifies the affected keys.
                groups = (0..keys.len()).map(|index| vec![index]).collect();
            }
            match found {
                Round::NeedsRegrouping => {}
                Round::TooLarge(error) => size_error = Some(error),
                Round::Conflict(which) => {
                    if conflicts == CONFLICTS_MAX || !self.back_off(&mut backoff, options.deadline).await {
                        return Ok(TransactGetOutcome::Conflict(which));
                    }
                    conflicts += 1;
                }
                Round::Found { is_steady, items } => {
                    let (versions, items): (Vec<u64>, Vec<_>) = items.into_iter().unzip();
                    let bytes: u64 =
                        items.iter().flatten().map(|item| stored_item_bytes(item.received())).sum();
                    if bytes > TRANSACTION_BYTES_MAX as u64
                        && let Some(error) = size_error.take()
                    {
                        return Err(error);
                    }
                    if is_steady || before.as_ref() == Some(&versions) {
                        return Ok(TransactGetOutcome::Items(items));
                    }
                    rounds += 1;
                    if rounds == ROUNDS_MAX {
                        // Report the keys that kept changing.
                        let before = before.unwrap_or_else(|| vec![u64::MAX; versions.len()]);
                        let which = versions.iter().zip(&before).map(|(now, before)| now != before);
                        return Ok(TransactGetOutcome::Conflict(which.collect()));
                    }
                    before = Some(versions);
                }
            }
        }
    }

    /// Reads from each partition once.
    async fn read_round(
        self,
        keys: &Keys<impl AsRef<[u8]>>,
        groups: &[Vec<usize>],
        options: Options<'_, T>,
    ) -> Result<Round, Error> {
        let reading: Vec<_> = groups.iter().map(|indexes| self.read_part(keys, indexes, options)).collect();
        let answers = join_all(reading).await;
        let mut are_steady = groups.len() == 1;
        let mut items = vec![(0, None); keys.len()];
        let mut conflicts = vec![false; keys.len()];
        for (indexes, answer) in groups.iter().zip(answers) {
            match answer {
                Ok(found) => {
                    are_steady &= found.is_steady;
                    indexes.iter().zip(found.items).for_each(|(index, item)| items[*index] = item);
                }
                Err(Error::Conflict { .. }) => {
                    for index in indexes {
                        conflicts[*index] = true;
                    }
                }
                Err(Error::Unavailable { .. }) if indexes.len() > 1 => return Ok(Round::NeedsRegrouping),
                Err(error @ Error::Invalid { .. }) if indexes.len() > 1 => return Ok(Round::TooLarge(error)),
                Err(error) => return Err(error),
            }
        }
        Ok(if conflicts.contains(&true) {
            Round::Conflict(conflicts)
        } else {
            Round::Found { is_steady: are_steady, items }
        })
    }

    async fn read_part(
        self,
        keys: &Keys<impl AsRef<[u8]>>,
        indexes: &[usize],
        options: Options<'_, T>,
    ) -> Result<FoundPart, Error> {
        self.call(&ReadPart { keys, indexes }, options).await
    }
}
