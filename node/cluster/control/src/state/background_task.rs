//! Coalesces requests for identical background work.

use crate::catalogue::Term;
use std::cell::Cell;

/// Coalesced background work: one task at a time serves all requests.
#[derive(Default)]
pub(crate) struct BackgroundTask {
    /// The leader term of the running task.
    of: Cell<Option<Term>>,
    /// The number of requests.
    pub requests: Cell<u64>,
}

impl BackgroundTask {
    /// Records a request. Returns whether a task must be spawned.
    pub fn request(&self, term: Term) -> bool {
        self.requests.set(self.requests.get() + 1);
        self.of.replace(Some(term)) != Some(term)
    }

    /// Records that this term's task has ended.
    pub fn end(&self, term: Term) {
        if self.of.get() == Some(term) {
            self.of.set(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_coalesce_into_one_task_per_term() {
        let background_task = BackgroundTask::default();
        assert!(background_task.request(Term(1)));
        assert!(!background_task.request(Term(1)), "the task looks once more, for this one");
        assert_eq!(background_task.requests.get(), 2);
        assert!(background_task.request(Term(2)), "the previous term's task has stopped");
        background_task.end(Term(1));
        assert!(!background_task.request(Term(2)), "that one's end is not the end of this one");
        background_task.end(Term(2));
        assert!(background_task.request(Term(2)));
    }
}
