//! Caches and coalesces fan-outs to all partitions of a table.
//!
//! A fan-out costs one message per partition, even for a small result, and applications repeat it often, especially at
//! startup. So a client runs one at a time per table; callers that arrive meanwhile share the next one.

use crate::limits::TABLES_HEARD_MAX;
use evenkeel_caller::{Error, lock};
use evenkeel_model::TableId;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use tokio::sync;
use tokio::time::{Instant, timeout_at};

/// A table's latest fan-out result and its start time. The lock is held during a fan-out.
type CachedResponses<T> = sync::Mutex<Option<(Instant, Arc<[T]>)>>;

/// The results of one kind of fan-out, by table or by stream.
pub(crate) struct FanOutCache<T, K = TableId>(Mutex<HashMap<K, Arc<CachedResponses<T>>>>);

impl<T, K> Default for FanOutCache<T, K> {
    fn default() -> Self {
        FanOutCache(Mutex::default())
    }
}

impl<T, K: Eq + Hash> FanOutCache<T, K> {
    /// Returns the results from all partitions. Runs `fetch_all`, unless another fan-out started after this call or the
    /// cached result `suffices`.
    ///
    /// # Errors
    /// Those of `fetch_all`; [`Error::Expired`] if the deadline passes while waiting for other callers.
    pub(crate) async fn get(
        &self,
        table: K,
        deadline: Instant,
        suffices: impl Fn(Instant, &[T]) -> bool,
        fetch_all: impl Future<Output = Result<Vec<T>, Error>>,
    ) -> Result<Arc<[T]>, Error> {
        let came = Instant::now();
        let of_table = self.of(table);
        let late = |_| Error::Expired {
            message: "waiting for a concurrent poll of the table's partitions".to_owned(),
        };
        let mut last = timeout_at(deadline, of_table.lock()).await.map_err(late)?;
        if let Some((as_of, results)) = &*last
            && (*as_of > came || suffices(*as_of, results))
        {
            return Ok(results.clone());
        }
        let as_of = Instant::now();
        let results: Arc<[T]> = fetch_all.await?.into();
        *last = Some((as_of, results.clone()));
        Ok(results)
    }

    fn of(&self, table: K) -> Arc<CachedResponses<T>> {
        let mut tables = lock(&self.0);
        if tables.len() >= TABLES_HEARD_MAX && !tables.contains_key(&table) {
            tables.clear();
        }
        tables.entry(table).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;
    use tokio::task::yield_now;

    const TABLE: TableId = TableId(5);

    /// Fake partitions with a different result for each fan-out.
    #[derive(Default)]
    struct Partitions {
        cache: FanOutCache<usize>,
        calls: AtomicUsize,
    }

    impl Partitions {
        async fn fetch(&self, table: TableId, suffices: bool) -> usize {
            let fetch_all = async {
                yield_now().await;
                Ok(vec![self.calls.fetch_add(1, Ordering::Relaxed) + 1])
            };
            let deadline = Instant::now() + Duration::from_secs(30);
            self.cache.get(table, deadline, |_, _| suffices, fetch_all).await.unwrap()[0]
        }
    }

    #[tokio::test]
    async fn waiters_share_the_next_result() {
        let partitions = Partitions::default();
        let fetch = || partitions.fetch(TABLE, false);
        assert_eq!(tokio::join!(fetch(), fetch(), fetch(), fetch()), (1, 2, 2, 2));
        assert_eq!(fetch().await, 3, "it may be another one by now");
    }

    #[tokio::test]
    async fn fresh_results_are_reused_and_the_cache_is_bounded() {
        let partitions = Partitions::default();
        assert_eq!((partitions.fetch(TABLE, true).await, partitions.fetch(TABLE, true).await), (1, 1));
        for table in 1..TABLES_HEARD_MAX {
            partitions.fetch(TableId(1000 + table as u64), true).await;
        }
        assert_eq!(partitions.fetch(TABLE, true).await, 1);
        partitions.fetch(TableId(1000), true).await;
        assert_eq!(partitions.fetch(TABLE, true).await, TABLES_HEARD_MAX + 2);
    }

    #[tokio::test]
    async fn no_caller_waits_for_others_beyond_the_deadline() {
        let cache = FanOutCache::<usize>::default();
        let soon = Instant::now() + Duration::from_millis(1);
        let of_table = cache.of(TABLE);
        let _asking = of_table.lock().await;
        let late = cache.get(TABLE, soon, |_, _| true, async { Ok(Vec::new()) }).await;
        assert!(matches!(late, Err(Error::Expired { .. })), "{late:?}");
    }
}
