//! Limits how often a waiting process repeats its reason.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(60);

/// The reasons that were reported in the last minute.
#[derive(Default)]
pub struct Reminder(RefCell<HashMap<String, Instant>>);

impl Reminder {
    /// Whether to report this reason now.
    pub fn is_due(&self, reason: &str) -> bool {
        let mut reported = self.0.borrow_mut();
        reported.retain(|_, at| at.elapsed() < INTERVAL);
        !reported.contains_key(reason) && reported.insert(reason.to_owned(), Instant::now()).is_none()
    }
}
