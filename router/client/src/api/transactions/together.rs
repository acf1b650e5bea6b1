//! Several items as of one moment. Each partition is asked for its own; if they have not changed from one round to the
//! next, all of them were there in between.

use super::parts::{FoundPart, ReadPart};
use super::{CONFLICTS_MAX, GotTogether, PAUSE_FIRST, check_items, wait};
use crate::api::page::StoredItem;
use crate::client::Client;
use crate::error::Error;
use crate::routing::call::Manner;
use crate::routing::groups::Part;
use crate::telemetry::latency::Operation;
use crate::transport::race::all;
use evenkeel_availability::READS;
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

impl Client {
    /// Reads several items as of one moment, by their tables and encoded keys.
    ///
    /// # Errors
    /// See [`Error`]; nothing was changed.
    pub async fn get_together(&self, keys: &[(Arc<TableRow>, Vec<u8>)]) -> Result<GotTogether, Error> {
        check_items(keys.iter().map(|(table, key)| (&**table, key.as_slice())))?;
        let _begun = self.inner().under_way.begin()?;
        let timed = self.inner().timing.begin(Operation::Together, keys[0].0.id);
        let got = self.read_together(keys, self.manner()).await;
        timed.end();
        self.inner().count_each(keys.iter().map(|(table, _)| &**table), READS, &got);
        got
    }

    async fn read_together(&self, keys: &Keys, manner: Manner<'_>) -> Result<GotTogether, Error> {
        let parts: Vec<Part<'_>> =
            keys.iter().map(|(table, key)| Part { table, key, bytes: key.len() }).collect();
        let mut groups = self.inner().grouped(&parts, TRANSACTION_ITEMS_MAX, manner, false).await?;
        let (mut before, mut rounds, mut conflicts, mut pause) = (None, 0, 0, PAUSE_FIRST);
        loop {
            let found = self.read_round(keys, &groups, manner).await?;
            if !matches!(found, Round::Found { .. }) {
                before = None;
                // So it also turns out which keys these are.
                groups = (0..keys.len()).map(|place| vec![place]).collect();
            }
            match found {
                Round::Apart => {}
                Round::Conflict(which) => {
                    if conflicts == CONFLICTS_MAX || !wait(&mut pause, manner.deadline).await {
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
        &self,
        keys: &Keys,
        groups: &[Vec<usize>],
        manner: Manner<'_>,
    ) -> Result<Round, Error> {
        let reading: Vec<_> = groups.iter().map(|places| self.read_part(keys, places, manner)).collect();
        let answers = all(reading).await;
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

    async fn read_part(&self, keys: &Keys, places: &[usize], manner: Manner<'_>) -> Result<FoundPart, Error> {
        self.inner().followed(&ReadPart { keys, places }, manner).await
    }
}
