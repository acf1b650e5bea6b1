//! The WAL's format version. It stays unchanged, to allow rollback to the previous release, until explicitly upgraded.
//!
//! A WAL that is too old to be written migrates instead: the session's first frame has the latest version. Every start writes
//! that frame and waits for it, so a migration needs no extra space, and a crash leaves either the old WAL or the new one.

use super::{Class, Log};
use crate::{
    error::Refused,
    wal::frame::{FRAME_VERSION, FRAME_VERSION_MIN},
};
use evenkeel_host::{BLOCK_BYTES, Disk};
use std::iter::once;

/// Frames from `since` on are in the present version, those before in the former one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Versions {
    former: u16,
    /// The next frame's version.
    pub(super) present: u16,
    since: u64,
}

impl Versions {
    /// The state of a WAL whose last frame has the version `found`.
    pub(super) fn of(found: u16) -> Versions {
        assert!(found <= FRAME_VERSION, "no newer log is opened");
        let version = if found < FRAME_VERSION_MIN { FRAME_VERSION } else { found };
        Versions { former: version, present: version, since: 0 }
    }
}

impl<D: Disk> Log<D> {
    /// The version of the last durable frame.
    pub(crate) fn version(&self) -> u16 {
        let Versions { former, present, since } = self.versions;
        if self.commits.durable() < since { former } else { present }
    }

    /// Upgrades to the latest version in a new segment, since earlier releases check each file's first frame. Returns
    /// the frame that makes the upgrade durable.
    ///
    /// # Errors
    /// No segment file is ready, or the rest of the current segment is needed. Retryable.
    pub(crate) fn adopt_latest(&mut self) -> Result<u64, Refused> {
        if self.versions.present == FRAME_VERSION {
            return Ok(self.versions.since);
        }
        let since = self.start_segment()?;
        if self.config.retains {
            self.ring.retain();
        }
        self.versions = Versions { former: self.versions.present, present: FRAME_VERSION, since };
        Ok(since)
    }

    /// Continues in a new segment, even if the WAL is idle. Returns its first frame.
    pub(crate) fn start_segment(&mut self) -> Result<u64, Refused> {
        let queued = self.queue.iter().map(|frame| self.stored_bytes(frame.used));
        let frames = once(self.ring.rest_bytes()).chain(queued).chain([BLOCK_BYTES]);
        let (reserve, kept) = self.reserve_for(Class::Entry);
        if !self.ring.has_space(frames, reserve, kept) {
            return Err(self.full());
        }
        if self.ring.free_count() <= kept {
            return Err(Refused::SegmentNotReady);
        }
        self.ring.end_segment();
        // Undetected loss of this frame would revert an upgrade.
        self.to_cover = self.sequence_next;
        self.release_wanted = true;
        self.wake_writer();
        Ok(self.sequence_next)
    }
}
