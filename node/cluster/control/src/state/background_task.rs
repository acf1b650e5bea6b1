//! Coalesces requests for identical background work.

use crate::catalogue::Tenure;
use std::cell::Cell;

/// Coalesced background work: one task at a time serves all requests.
#[derive(Default)]
pub(crate) struct BackgroundTask {
    /// The tenure of the running task.
    of: Cell<Option<Tenure>>,
    /// The number of requests.
    pub requests: Cell<u64>,
}

impl BackgroundTask {
    /// Records a request. Returns whether a task must be spawned.
    pub fn request(&self, tenure: Tenure) -> bool {
        self.requests.set(self.requests.get() + 1);
        self.of.replace(Some(tenure)) != Some(tenure)
    }

    /// Records that this tenure's task has ended.
    pub fn end(&self, tenure: Tenure) {
        if self.of.get() == Some(tenure) {
            self.of.set(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_coalesce_into_one_task_per_tenure() {
        let background_task = BackgroundTask::default();
        assert!(background_task.request(Tenure(1)));
        assert!(!background_task.request(Tenure(1)), "the task looks once more, for this one");
        assert_eq!(background_task.requests.get(), 2);
        assert!(background_task.request(Tenure(2)), "the previous term's task has stopped");
        background_task.end(Tenure(1));
        assert!(!background_task.request(Tenure(2)), "that one's end is not the end of this one");
        background_task.end(Tenure(2));
        assert!(background_task.request(Tenure(2)));
    }
}
