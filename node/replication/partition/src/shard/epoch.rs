//! Shard epochs: a shard that lost its drive returns empty, at the same address and in the next epoch.
//!
//! Peers expect a shard's incarnation and WAL position to increase, so the epoch forms the top byte of both. They need not
//! know of epochs: they accept the new shard, and detect the old drive as a stale disk.
//!
//! The promises of the lost replicas are gone. The shard therefore starts [forgetful](Shard::may_lack_replicas), and its groups
//! replace those replicas with new members.

use crate::mutants;
use crate::shard::{Inner, Shard};
use evenkeel_host::{Disk, Runtime};
use evenkeel_storage::{Engine, LogEnd};
use std::cmp::Ordering;

const FRAME_BITS: u32 = u64::BITS - u8::BITS;
const INCARNATION_BITS: u32 = u32::BITS - u8::BITS;

/// Prepares an engine for its `incarnation`-th start in an epoch. Returns the incarnation that peers see.
pub(super) fn enter<D: Disk, R: Runtime>(
    engine: &Engine<D, R>,
    runtime: &R,
    epoch: u8,
    incarnation: u32,
) -> u32 {
    // The memo is first written after this, so a checkpoint that has it also has the flag.
    if epoch > 0 && engine.memo().is_empty() && !runtime.mutant_enabled(mutants::LOST_SHARD_TAKEN_FOR_NEW) {
        engine.mark_incomplete();
    }
    incarnation + (u32::from(epoch) << INCARNATION_BITS)
}

impl<D: Disk, R: Runtime> Shard<D, R> {
    /// Whether the catalogue may still list replicas here that were lost in an earlier epoch.
    pub fn is_rebuilding(&self) -> bool {
        self.core.hub.config.epoch > 0 && self.may_lack_replicas()
    }
}

impl<D: Disk, R: Runtime> Inner<D, R> {
    /// The WAL position for peers to remember.
    pub(super) fn wal_position(&self) -> Option<LogEnd> {
        let end = self.engine.log_end()?;
        Some(LogEnd { frame: end.frame | self.wal_epoch() << FRAME_BITS, ..end })
    }

    /// Whether this shard is at or past a position that a peer remembers.
    pub(super) fn has_reached(&self, known: LogEnd) -> bool {
        match (known.frame >> FRAME_BITS).cmp(&self.wal_epoch()) {
            Ordering::Less => true,
            Ordering::Equal => {
                self.engine.has_reached(LogEnd { frame: known.frame % (1 << FRAME_BITS), ..known })
            }
            Ordering::Greater => false,
        }
    }

    fn wal_epoch(&self) -> u64 {
        if self.hub.runtime.mutant_enabled(mutants::WAL_EPOCH_IGNORED) {
            0
        } else {
            self.hub.config.epoch.into()
        }
    }
}
