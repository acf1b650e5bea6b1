//! Several items as of one moment. Each partition is asked for its own; if they have not changed from one round to the
//! next, all of them were there in between.

use super::groups::Part;
use super::parts::{FoundPart, ReadPart};
use super::{Backoff, CONFLICTS_MAX, GotTogether};
use crate::{Caller, Error, Options, StoredItem, Transport, join_all};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::limits::TRANSACTION_ITEMS_MAX;
use std::sync::Arc;

/// Most rounds in which none equals the one before.
const ROUNDS_MAX: u32 = 8;

type Keys = [(Arc<TableRow>, Vec<u8>)];

/// What one round has found.
enum Round {
    /// For each key the version, and the item if there is one. Maybe these are already the items as of one moment.
    Found { is_steady: bool, items: Vec<(u64, Option<StoredItem>)> },
    /// Transactions are under way for some of the keys.
    Conflict(Vec<bool>),
    /// A partition was split between its keys.
    Apart,
}

impl<T: Transport> Caller<'_, T> {
    /// Reads a consistent snapshot of items that have passed [`check_items`](super::check_items).
    pub async fn get_together(self, keys: &Keys, options: Options<'_, T>) -> Result<GotTogether, Error> {
        let parts: Vec<Part<'_>> =
            keys.iter().map(|(table, key)| Part { table, key, bytes: key.len() }).collect();
        let mut groups = self.grouped(&parts, TRANSACTION_ITEMS_MAX, options, false).await?;
        let (mut before, mut rounds, mut conflicts, mut backoff) = (None, 0, 0, Backoff::default());
        loop {
            let found = self.read_round(keys, &groups, options).await?;
            if !matches!(found, Round::Found { .. }) {
                before = None;
                // So it also turns out which keys these are.
                groups = (0..keys.len()).map(|place| vec![place]).collect();
            }
            match found {
                Round::Apart => {}
                Round::Conflict(which) => {
                    if conflicts == CONFLICTS_MAX || !backoff.wait(self, options.deadline).await {
                        return Ok(GotTogether::Conflict(which));
                    }
                    conflicts += 1;
                }
                Round::Found { is_steady, items } => {
                    let (versions, items): (Vec<u64>, Vec<_>) = items.into_iter().unzip();
                    if is_steady || before.as_ref() == Some(&versions) {
                        return Ok(GotTogether::Items(items));
                    }
                    rounds += 1;
                    if rounds == ROUNDS_MAX {
                        // Those that were written all the time.
                        let before = before.unwrap_or_else(|| vec![u64::MAX; versions.len()]);
                        let which = versions.iter().zip(&before).map(|(now, before)| now != before);
                        return Ok(GotTogether::Conflict(which.collect()));
                    }
                    before = Some(versions);
                }
            }
        }
    }

    /// Asks each partition once.
    async fn read_round(
        self,
        keys: &Keys,
        groups: &[Vec<usize>],
        options: Options<'_, T>,
    ) -> Result<Round, Error> {
        let reading: Vec<_> = groups.iter().map(|places| self.read_part(keys, places, options)).collect();
        let answers = join_all(reading).await;
        let mut are_steady = groups.len() == 1;
        let (mut items, mut conflicts) = (vec![(0, None); keys.len()], vec![false; keys.len()]);
        for (places, answer) in groups.iter().zip(answers) {
            match answer {
                Ok(found) => {
                    are_steady &= found.is_steady;
                    places.iter().zip(found.items).for_each(|(place, item)| items[*place] = item);
                }
                Err(Error::Conflict { .. }) => places.iter().for_each(|place| conflicts[*place] = true),
                Err(Error::Unavailable { .. }) if places.len() > 1 => return Ok(Round::Apart),
                Err(error) => return Err(error),
            }
        }
        Ok(match conflicts.contains(&true) {
            true => Round::Conflict(conflicts),
            false => Round::Found { is_steady: are_steady, items },
        })
    }

    async fn read_part(
        self,
        keys: &Keys,
        places: &[usize],
        options: Options<'_, T>,
    ) -> Result<FoundPart, Error> {
        self.call(&ReadPart { keys, places }, options).await
    }
}
