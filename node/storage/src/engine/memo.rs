//! Disk rollback detection: a shard-level memo that the caller stores, and the WAL position for peers to remember.
//! Together they reveal a disk restored from an older copy.

use super::Engine;
use crate::{history::LogEnd, limits::MEMO_BYTES_MAX};
use evenkeel_host::{Disk, Runtime};
use std::rc::Rc;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// The WAL position for peers to remember. `None` until a checkpoint has recorded this session, since a later
    /// recovery might not know the session otherwise.
    pub fn log_end(&self) -> Option<LogEnd> {
        if self.flush_counts().checkpoints == 0 {
            return None;
        }
        let frame = self.inner.state.log.borrow().commits.durable();
        Some(LogEnd { session: self.session(), frame })
    }

    /// This session's id, chosen randomly at startup and stored in each WAL frame.
    pub fn session(&self) -> u64 {
        self.inner.state.log.borrow().session()
    }

    /// Whether the WAL reaches a position that a peer [remembers](Self::log_end). If not, the disk was rolled back and
    /// everything acknowledged since is lost.
    pub fn has_reached(&self, known: LogEnd) -> bool {
        if known.session == self.session() {
            known.frame <= self.inner.state.log.borrow().commits.durable()
        } else {
            self.inner.state.partitions.borrow().history.holds(known)
        }
    }

    /// The memo that was [written](Self::write_memo) last.
    pub fn memo(&self) -> Rc<[u8]> {
        self.inner.state.partitions.borrow().memo.clone()
    }

    /// Replaces the memo. Durable with the next checkpoint commit, which becomes [due](crate::Schedule::checkpoints_due).
    ///
    /// # Panics
    /// If it is longer than [`MEMO_BYTES_MAX`].
    pub fn write_memo(&self, memo: &[u8]) {
        assert!(memo.len() <= MEMO_BYTES_MAX, "a memo is small");
        self.inner.state.partitions.borrow_mut().memo = Rc::from(memo);
        self.inner.schedule.request_checkpoint();
    }
}
