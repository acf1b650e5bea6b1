//! Discards a table's stream records before their retention ends, to free disk space.

use crate::api::attributes::Bounds;
use crate::client::Client;
use crate::routing::fan_out::call_each;
use evenkeel_caller::{DiscardRecords, Error};
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_wire::message::StreamDiscarded;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The client stops waiting if no partition has deleted a record for this long. A failover takes less.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The outcome of [`Client::discard_stream_records`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiscardedRecords {
    /// The partitions of the table. None of them serves its earlier records any more.
    pub partitions: usize,
    /// Those that have not deleted all of them yet. They do so by themselves as soon as they can.
    pub partitions_pending: usize,
    /// The indexes and regions that those partitions wait for.
    pub needed_by: BTreeSet<String>,
}

/// The lower bound of a partition, which identifies its feed across splits, and its last response.
type Progress = (Vec<u8>, StreamDiscarded);

#[doc(hidden)]
impl Client {
    /// Durably discards the records that a table's streams have now, and waits while the partitions delete them. It
    /// requires an administrator. An enabled stream goes on recording.
    ///
    /// # Errors
    /// Some partitions may have discarded their records. The call can be repeated.
    pub async fn discard_stream_records(&self, table: &TableRow) -> Result<DiscardedRecords, Error> {
        let shared = Arc::new(table.clone());
        let discards = call_each(self.caller().cached_bounds(table), |key| {
            let client = self.clone();
            let table = shared.clone();
            async move { client.discard_in_owner(&table, &key).await }
        });
        let mut pending = discards.await?;
        let partitions = pending.len();
        let mut progressed_at = Instant::now();
        loop {
            pending.retain(|(_, state)| state.remaining.is_some());
            if pending.is_empty() || progressed_at.elapsed() >= STALL_TIMEOUT {
                break;
            }
            sleep(POLL_INTERVAL).await;
            for (lower, state) in &mut pending {
                let poll = DiscardRecords { table, key: lower, poll: Some(state.trim_point) };
                let (_, polled) = self.inner().call(&poll, self.deadline()).await?;
                if polled.remaining != state.remaining {
                    progressed_at = Instant::now();
                }
                *state = polled;
            }
        }
        Ok(DiscardedRecords {
            partitions,
            partitions_pending: pending.len(),
            needed_by: pending.into_iter().filter_map(|(_, state)| state.needed_by).collect_by_insert(),
        })
    }

    async fn discard_in_owner(&self, table: &TableRow, key: &[u8]) -> Result<(Bounds, Progress), Error> {
        let request = DiscardRecords { table, key, poll: None };
        let (bounds, state) = self.inner().call(&request, self.deadline()).await?;
        let lower = bounds.0.clone();
        Ok((bounds, (lower, state)))
    }
}
