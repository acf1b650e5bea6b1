//! Records which session (the time between two starts) wrote which WAL frames, so that a shard can check that its WAL
//! still contains what peers have seen.
//!
//! A WAL restored from an older copy reuses frame numbers, but under other session ids, and the session during which
//! the copy was taken ends earlier than peers remember.

/// A WAL position: the last durable frame and the session that reported it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEnd {
    /// Chosen randomly at each start.
    pub session: u64,
    /// Sequence of the frame.
    pub frame: u64,
}

/// Maximum number of sessions remembered.
const SESSIONS_MAX: usize = 256;

/// A session and its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub id: u64,
    /// Its first frame.
    pub first: u64,
    /// Its last frame. The newest session has no end yet, so for that one this is its first frame.
    pub last: u64,
}

/// The WAL's sessions, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(pub(crate) Vec<Session>);

impl History {
    /// Records that a session wrote this frame. Frames arrive in order and may repeat.
    pub(crate) fn pass(&mut self, id: u64, frame: u64) {
        if let Some(newest) = self.0.last_mut() {
            if newest.id == id || frame <= newest.first {
                return;
            }
            newest.last = frame - 1;
        }
        if self.0.len() == SESSIONS_MAX {
            self.evict_one();
        }
        self.0.push(Session { id, first: frame, last: frame });
    }

    /// Evicts the shortest session in the older half, the oldest on a tie, so that a crash loop's short sessions do not
    /// displace long ones. The newer half is kept, since any of those may be the last that a peer saw.
    fn evict_one(&mut self) {
        let older = &self.0[..SESSIONS_MAX / 2];
        let shortest = older.iter().enumerate().min_by_key(|(_, session)| session.last - session.first);
        if let Some((at, _)) = shortest {
            self.0.remove(at);
        }
    }

    /// Whether an earlier session reached the position that a peer has seen.
    pub(crate) fn holds(&self, known: LogEnd) -> bool {
        self.0.iter().any(|session| session.id == known.session && known.frame <= session.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(frames: &[(u64, u64)]) -> History {
        let mut history = History::default();
        for &(session, frame) in frames {
            history.pass(session, frame);
        }
        history
    }

    #[test]
    fn history_covers_its_own_sessions_but_not_those_of_a_later_copy() {
        let known = LogEnd { session: 8, frame: 9 };
        let complete = history(&[(7, 1), (7, 2), (8, 3), (8, 9), (9, 10)]);
        assert!(complete.holds(known) && complete.holds(LogEnd { session: 7, frame: 2 }));
        // The disk was copied when frame 5 was the last one, and the copy is started again and again.
        let mut old = history(&[(7, 1), (8, 3), (8, 5), (20, 6)]);
        assert!(!old.holds(known));
        for session in 21..2000 {
            old.pass(session, session);
        }
        assert!(!old.holds(known) && old.holds(LogEnd { session: 8, frame: 5 }), "however often");
        assert!(!history(&[(7, 1), (20, 3)]).holds(known), "copied before that run began");
    }

    #[test]
    fn frames_that_are_read_again_change_nothing() {
        let once = history(&[(7, 1), (8, 3), (9, 5)]);
        let twice = history(&[(7, 1), (8, 3), (9, 5), (7, 2), (8, 4), (9, 5), (9, 6)]);
        assert_eq!(once, twice);
    }

    #[test]
    fn a_crash_loop_does_not_evict_long_sessions() {
        let mut history = history(&[(7, 1), (8, 100)]);
        for session in 1000..3000 {
            history.pass(session, 2 * session);
        }
        assert!(
            history.holds(LogEnd { session: 7, frame: 99 })
                && history.holds(LogEnd { session: 8, frame: 1999 })
        );
        assert_eq!(history.0.len(), SESSIONS_MAX);
    }

    #[test]
    fn the_newest_sessions_are_remembered_however_short_they_are() {
        let mut history = History::default();
        for session in 1..1000 {
            history.pass(session, 100 * session);
        }
        for session in 1000..1100 {
            history.pass(session, 100_000 + session);
        }
        assert!((1000..1100).all(|session| history.holds(LogEnd { session, frame: 100_000 + session })));
    }
}
