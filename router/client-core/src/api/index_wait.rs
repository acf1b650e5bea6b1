//! Waits until a global index has caught up with its table.
//!
//! The leader of each table partition reports the end of its feed and the index's cursor in it. No state is kept in the
//! client, so the wait covers the writes of all clients.

use crate::api::attributes::Bounds;
use crate::client::Client;
use crate::routing::fan_out::call_each;
use evenkeel_caller::{DescribeFeed, Error};
use evenkeel_model::backoff::Backoff;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::{Slot, TableId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The first and the longest pause between two polls of a partition.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

impl Client {
    /// Waits until the leaders of a global or vector index have every write that was acknowledged before this call.
    /// It costs at least one request per table partition, and is meant for tests.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the table has no such global index; [`Error::Expired`] if it still lags at the timeout.
    pub async fn wait_for_index(&self, table: &TableRow, index: &str) -> Result<(), Error> {
        let found = table.features.global.iter().find(|global| global.name == index);
        let missing = || Error::invalid(format!("table {} has no global index {index}", table.name));
        let index = found.ok_or_else(missing)?.table;
        let deadline = self.deadline();
        let table = Arc::new(table.clone());
        let waits = call_each(self.caller().cached_bounds(&table), |key| {
            let client = self.clone();
            let table = table.clone();
            async move { Ok((client.wait_for_feed(&table, &key, index, deadline).await?, ())) }
        });
        waits.await.map(drop)
    }

    /// Waits for the feed of the partition that owns `key`. Returns its key range, which a split may have narrowed.
    async fn wait_for_feed(
        &self,
        table: &TableRow,
        key: &[u8],
        index: TableId,
        deadline: Instant,
    ) -> Result<Bounds, Error> {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        let mut target = Slot(u64::MAX);
        loop {
            match self.inner().call(&DescribeFeed { table, key, stream: None }, deadline).await {
                Ok((bounds, feed)) => {
                    // Later writes do not prolong the wait, and a failover may discard unacknowledged ones. Child
                    // partitions continue their parent's slots, so the target also holds after a split.
                    target = target.min(feed.end);
                    if feed.sent.iter().all(|cursor| cursor.index != index || cursor.upto >= target) {
                        return Ok(bounds);
                    }
                }
                // A new leader has not loaded its feed yet.
                Err(Error::Overloaded { .. }) => {}
                Err(error) => return Err(error),
            }
            if !self.caller().back_off(&mut backoff, deadline).await {
                let message = format!("a global index has not caught up with table {}; retry", table.name);
                return Err(Error::Expired { message });
            }
        }
    }
}
