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
    /// Returns the results from all partitions. Runs `ask`, unless another fan-out started after this call or the
    /// cached result `suffices`.
    ///
    /// # Errors
    /// Those of `ask`; [`Error::Expired`] if the deadline passes while waiting for other callers.
    pub(crate) async fn get(
        &self,
        table: K,
        deadline: Instant,
        suffices: impl Fn(Instant, &[T]) -> bool,
        ask: impl Future<Output = Result<Vec<T>, Error>>,
    ) -> Result<Arc<[T]>, Error> {
        let (came, of_table) = (Instant::now(), self.of(table));
        let late = |_| Error::Expired {
            message: "waiting for a concurrent poll of the table's partitions".to_owned(),
        };
        let mut last = timeout_at(deadline, of_table.lock()).await.map_err(late)?;
        if let Some((asked, said)) = &*last
            && (*asked > came || suffices(*asked, said))
        {
            return Ok(said.clone());
        }
        let asked = Instant::now();
        let said: Arc<[T]> = ask.await?.into();
        *last = Some((asked, said.clone()));
        Ok(said)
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
        heard: FanOutCache<usize>,
        asked: AtomicUsize,
    }

    impl Partitions {
        async fn say(&self, table: TableId, suffices: bool) -> usize {
            let ask = async {
                yield_now().await;
                Ok(vec![self.asked.fetch_add(1, Ordering::Relaxed) + 1])
            };
            let deadline = Instant::now() + Duration::from_secs(30);
            self.heard.get(table, deadline, |_, _| suffices, ask).await.unwrap()[0]
        }
    }

    #[tokio::test]
    async fn those_who_wait_get_the_next_answer_together() {
        let partitions = Partitions::default();
        let say = || partitions.say(TABLE, false);
        assert_eq!(tokio::join!(say(), say(), say(), say()), (1, 2, 2, 2));
        assert_eq!(say().await, 3, "it may be another one by now");
    }

    #[tokio::test]
    async fn an_earlier_answer_is_for_whom_it_suffices_and_is_kept_of_so_many_tables() {
        let partitions = Partitions::default();
        assert_eq!((partitions.say(TABLE, true).await, partitions.say(TABLE, true).await), (1, 1));
        for table in 1..TABLES_HEARD_MAX {
            partitions.say(TableId(1000 + table as u64), true).await;
        }
        assert_eq!(partitions.say(TABLE, true).await, 1);
        partitions.say(TableId(1000), true).await;
        assert_eq!(partitions.say(TABLE, true).await, TABLES_HEARD_MAX + 2);
    }

    #[tokio::test]
    async fn no_caller_waits_for_others_beyond_the_deadline() {
        let (heard, soon) = (FanOutCache::<usize>::default(), Instant::now() + Duration::from_millis(1));
        let of_table = heard.of(TABLE);
        let _asking = of_table.lock().await;
        let late = heard.get(TABLE, soon, |_, _| true, async { Ok(Vec::new()) }).await;
        assert!(matches!(late, Err(Error::Expired { .. })), "{late:?}");
    }
}
