//! A short-lived response cache that coalesces concurrent requests.

use bytes::Bytes;
use serde_json::Value;
use std::collections::VecDeque;
use std::fmt::Display;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// Maximum cached arguments per query.
const ARGUMENTS_MAX: usize = 32;
/// Maximum lifetime of a cached error. Errors are cached because a failing query can take seconds.
const FAILURE_KEPT: Duration = Duration::from_secs(2);

/// JSON or an error message.
pub type Answer = Result<Bytes, String>;

/// The cached result of one query.
pub struct Cached {
    keeps: Duration,
    last: Mutex<Option<(Instant, Answer)>>,
}

impl Cached {
    /// Creates a cache with this lifetime.
    pub fn new(keeps: Duration) -> Cached {
        Cached { keeps, last: Mutex::new(None) }
    }

    /// Returns the cached result, or refreshes it if expired. Concurrent callers share the refresh.
    pub async fn get<E: Display>(&self, ask: impl Future<Output = Result<Value, E>>) -> Answer {
        let mut last = self.last.lock().await;
        if let Some((at, answer)) = &*last {
            let keeps = if answer.is_ok() { self.keeps } else { self.keeps.min(FAILURE_KEPT) };
            if at.elapsed() < keeps {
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
    keeps: Duration,
    answers: std::sync::Mutex<VecDeque<(String, Arc<Cached>)>>,
}

impl CachedByKey {
    /// Creates a cache with this lifetime per entry.
    pub fn new(keeps: Duration) -> CachedByKey {
        CachedByKey { keeps, answers: std::sync::Mutex::default() }
    }

    /// The entry for this argument.
    pub fn about(&self, argument: &str) -> Arc<Cached> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let known = answers.iter().position(|(known, _)| known == argument);
        let about = known
            .and_then(|at| answers.remove(at))
            .unwrap_or_else(|| (argument.to_owned(), Arc::new(Cached::new(self.keeps))));
        let kept = about.1.clone();
        answers.push_back(about);
        if answers.len() > ARGUMENTS_MAX {
            answers.pop_front();
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// Returns its call count after a short delay.
    async fn count(asked: &AtomicU64) -> Result<Value, String> {
        tokio::task::yield_now().await;
        Ok(Value::from(asked.fetch_add(1, Ordering::Relaxed) + 1))
    }

    #[tokio::test]
    async fn two_askers_cause_one_question() {
        let (kept, asked) = (Cached::new(Duration::from_secs(3600)), AtomicU64::new(0));
        let both = tokio::join!(kept.get(count(&asked)), kept.get(count(&asked)));
        assert_eq!(both, (Ok(Bytes::from("1")), Ok(Bytes::from("1"))));
        let kept = Cached::new(Duration::ZERO);
        assert_eq!(kept.get(count(&asked)).await, Ok(Bytes::from("2")));
        assert_eq!(kept.get(count(&asked)).await, Ok(Bytes::from("3")), "the last one is too old");
    }

    #[tokio::test]
    async fn a_failure_is_shared_too() {
        let kept = Cached::new(Duration::from_secs(3600));
        assert_eq!(kept.get(async { Err::<Value, _>("nobody leads") }).await, Err("nobody leads".to_owned()));
        let asked = AtomicU64::new(0);
        assert_eq!(kept.get(count(&asked)).await, Err("nobody leads".to_owned()));
    }

    #[test]
    fn of_many_arguments_those_asked_for_last_are_kept() {
        let kept = CachedByKey::new(Duration::ZERO);
        let first = kept.about("0");
        (1..ARGUMENTS_MAX).for_each(|number| drop(kept.about(&number.to_string())));
        assert!(Arc::ptr_eq(&first, &kept.about("0")));
        let second = kept.about("2");
        (0..ARGUMENTS_MAX - 2).for_each(|number| drop(kept.about(&format!("more-{number}"))));
        assert!(Arc::ptr_eq(&first, &kept.about("0")) && Arc::ptr_eq(&second, &kept.about("2")));
        kept.about("another");
        kept.about("yet another");
        assert_eq!(kept.answers.lock().unwrap().len(), ARGUMENTS_MAX);
    }
}
