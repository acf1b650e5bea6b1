//! A short-lived response cache that coalesces concurrent requests.

use bytes::Bytes;
use serde_json::Value;
use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

const ARGUMENTS_MAX: usize = 32;
/// Maximum lifetime of a cached error. Errors are cached because a failing query can take seconds.
const ERROR_TTL: Duration = Duration::from_secs(2);

/// JSON or an error message.
pub type Answer = Result<Bytes, String>;

pub struct Cached {
    ttl: Duration,
    last: Mutex<Option<(Instant, Answer)>>,
}

impl Cached {
    pub fn new(ttl: Duration) -> Cached {
        Cached { ttl, last: Mutex::new(None) }
    }

    /// Returns the cached result, or refreshes it if expired. Concurrent callers share the refresh.
    pub async fn get<E: Display>(&self, ask: impl Future<Output = Result<Value, E>>) -> Answer {
        let mut last = self.last.lock().await;
        if let Some((at, answer)) = &*last {
            let ttl = if answer.is_ok() { self.ttl } else { self.ttl.min(ERROR_TTL) };
            if at.elapsed() < ttl {
                return answer.clone();
            }
        }
        let answer = match ask.await {
            Ok(value) => Ok(Bytes::from(value.to_string())),
            Err(error) => Err(error.to_string()),
        };
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

/// An LRU cache of one query's results by argument, such as a table name.
pub struct CachedByKey {
    ttl: Duration,
    entries: std::sync::Mutex<VecDeque<(String, Arc<Cached>)>>,
}

impl CachedByKey {
    pub fn new(ttl: Duration) -> CachedByKey {
        CachedByKey { ttl, entries: std::sync::Mutex::default() }
    }

    pub fn entry(&self, argument: &str) -> Arc<Cached> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let known = entries.iter().position(|(known, _)| known == argument);
        let entry = known
            .and_then(|at| entries.remove(at))
            .unwrap_or_else(|| (argument.to_owned(), Arc::new(Cached::new(self.ttl))));
        let cache = entry.1.clone();
        entries.push_back(entry);
        if entries.len() > ARGUMENTS_MAX {
            entries.pop_front();
        }
        cache
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    async fn count(calls: &AtomicU64) -> Result<Value, String> {
        tokio::task::yield_now().await;
        Ok(Value::from(calls.fetch_add(1, Ordering::Relaxed) + 1))
    }

    #[tokio::test]
    async fn concurrent_requests_share_one_query() {
        let cache = Cached::new(Duration::from_secs(3600));
        let calls = AtomicU64::new(0);
        let both = tokio::join!(cache.get(count(&calls)), cache.get(count(&calls)));
        assert_eq!(both, (Ok(Bytes::from("1")), Ok(Bytes::from("1"))));
        let cache = Cached::new(Duration::ZERO);
        assert_eq!(cache.get(count(&calls)).await, Ok(Bytes::from("2")));
        assert_eq!(cache.get(count(&calls)).await, Ok(Bytes::from("3")), "the last one is too old");
    }

    #[tokio::test]
    async fn a_failure_is_shared_too() {
        let cache = Cached::new(Duration::from_secs(3600));
        assert_eq!(
            cache.get(async { Err::<Value, _>("nobody leads") }).await,
            Err("nobody leads".to_owned())
        );
        let calls = AtomicU64::new(0);
        assert_eq!(cache.get(count(&calls)).await, Err("nobody leads".to_owned()));
    }

    #[test]
    fn least_recently_used_entries_are_evicted() {
        let cache = CachedByKey::new(Duration::ZERO);
        let first = cache.entry("0");
        for number in 1..ARGUMENTS_MAX {
            drop(cache.entry(&number.to_string()));
        }
        assert!(Arc::ptr_eq(&first, &cache.entry("0")));
        let second = cache.entry("2");
        for number in 0..ARGUMENTS_MAX - 2 {
            drop(cache.entry(&format!("more-{number}")));
        }
        assert!(Arc::ptr_eq(&first, &cache.entry("0")) && Arc::ptr_eq(&second, &cache.entry("2")));
        cache.entry("another");
        cache.entry("yet another");
        assert_eq!(cache.entries.lock().unwrap().len(), ARGUMENTS_MAX);
    }
}
