//! What a replica has noticed about its surroundings. Unlike its [lifecycle](super::lifecycle), none of this changes
//! what it may propose or apply.

use evenkeel_paxos::Time;
use std::cell::Cell;

#[derive(Default)]
pub(crate) struct Observations {
    /// Others once reached the leader while this member did not for too long. It is never cleared.
    pub is_blocked: Cell<bool>,
    /// The last snapshot transfer ran out of disk space.
    pub is_out_of_space: Cell<bool>,
    split_missed_since: Cell<Option<Time>>,
}

impl Observations {
    /// Records that the replica has missed a split. Returns when that was first detected.
    pub fn record_missed_split(&self, now: Time) -> Time {
        let since = self.split_missed_since.get().unwrap_or(now);
        self.split_missed_since.set(Some(since));
        since
    }
}
