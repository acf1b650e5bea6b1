//! Item counts and sizes of local indexes.
//!
//! Partitions count their rows without telling indexes apart, so the client reads a bounded sample of the table's
//! items. Item collections are in hash order, which makes the first ones a random sample.

use crate::api::range::RangeRequest;
use crate::client::Client;
use crate::erased::BoxFuture;
use crate::limits::HEARD_LATELY;
use evenkeel_caller::{Consistency, Error};
use evenkeel_model::Attributes;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::compact::Item;
use evenkeel_model::index::projected;
use std::time::Duration;
use tokio::time::Instant;

const PAGE_BYTES: u32 = 64 * 1024;
const SAMPLE_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// How long the sample of a larger table is reused.
const PARTIAL_SAMPLE_LIFETIME: Duration = Duration::from_secs(300);

/// What a table's first items contribute to its local indexes.
#[derive(Default)]
pub(crate) struct IndexSample {
    items: u64,
    bytes: u64,
    /// Items and bytes per index.
    indexes: Vec<(u64, u64)>,
    /// Whether it covers the whole table.
    is_complete: bool,
}

impl IndexSample {
    fn add(&mut self, table: &TableRow, item: &Attributes) {
        self.items += 1;
        self.bytes += item.size_bytes() as u64;
        for (index, (items, bytes)) in table.features.local.iter().zip(&mut self.indexes) {
            if item.get(&index.sort.name).is_none_or(|key| key.type_name() != index.sort.key_type.name()) {
                continue;
            }
            let keys = [&table.schema.partition, &index.sort].into_iter().chain(&table.schema.sort);
            let names = projected(&index.projection, keys.map(|key| key.name.as_str()));
            let kept =
                item.iter().filter(|one| names.as_ref().is_none_or(|names| names.contains(&*one.name)));
            *items += 1;
            *bytes += kept.map(|one| (one.name.len() + one.value.size_bytes()) as u64).sum::<u64>();
        }
    }

    /// The more a sample has cost, the longer it is reused.
    fn lifetime(&self) -> Duration {
        match (self.bytes > u64::from(PAGE_BYTES), self.is_complete) {
            (false, _) => Duration::ZERO,
            (true, true) => HEARD_LATELY,
            (true, false) => PARTIAL_SAMPLE_LIFETIME,
        }
    }

    fn scaled_to(&self, table_items: u64) -> Vec<(u64, u64)> {
        let scale = |count: u64| {
            let scaled = u128::from(count) * u128::from(table_items) / u128::from(self.items.max(1));
            u64::try_from(scaled).unwrap_or(u64::MAX)
        };
        let counts = self.indexes.iter().copied();
        counts
            .map(
                |(items, bytes)| if self.is_complete { (items, bytes) } else { (scale(items), scale(bytes)) },
            )
            .collect()
    }
}

#[doc(hidden)]
impl Client {
    /// The item count and size of each local index, given the table's [item count](Client::table_counts). They are
    /// estimates for tables above about 4 MiB.
    pub async fn local_index_counts(
        &self,
        table: &TableRow,
        table_items: u64,
    ) -> Result<Vec<(u64, u64)>, Error> {
        if table.features.local.is_empty() || table_items == 0 {
            return Ok(vec![(0, 0); table.features.local.len()]);
        }
        let deadline = self.deadline();
        let is_fresh = |taken: Instant, samples: &[IndexSample]| taken.elapsed() < samples[0].lifetime();
        let sample = async { Ok(vec![self.until(deadline).sample_items(table).await?]) };
        Ok(self.inner().index_samples.get(table.id, deadline, is_fresh, sample).await?[0]
            .scaled_to(table_items))
    }

    fn sample_items<'a>(&'a self, table: &'a TableRow) -> BoxFuture<'a, Result<IndexSample, Error>> {
        Box::pin(async move {
            let mut sample =
                IndexSample { indexes: vec![(0, 0); table.features.local.len()], ..IndexSample::default() };
            let mut rest = RangeRequest {
                lower: Vec::new(),
                upper: None,
                consistency: Consistency::Eventual,
                reverse: false,
                items_max: u32::MAX,
                bytes_max: PAGE_BYTES,
                filter: None,
            };
            while sample.bytes < SAMPLE_BYTES_MAX && !sample.is_complete {
                let page = self.range_encoded(table, &rest).await?;
                for (_, item) in page.received_rows() {
                    sample.add(table, &Item::read(item).map_err(Error::internal)?.to_attributes());
                }
                match page.last_key().filter(|_| page.more) {
                    Some(last) => rest.lower = [last, &[0]].concat(),
                    None => sample.is_complete = true,
                }
            }
            Ok(sample)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_sample_is_scaled_to_the_table() {
        let indexes = vec![(1_000, 4_000_000), (10, 300)];
        let mut sample = IndexSample { items: 1_000, bytes: 4_000_000, indexes, is_complete: false };
        let items = 10_000_000_000_000;
        assert_eq!(sample.scaled_to(items), [(items, items * 4_000), (items / 100, items / 100 * 30)]);
        sample.is_complete = true;
        assert_eq!(sample.scaled_to(1_001), sample.indexes);
    }
}
