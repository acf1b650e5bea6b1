//! Moves a shard to its newest data key, and then retires the older ones.
//!
//! ```text
//! new segment ── flushes release old segments and rewrite old pages ── old pins end ── full manifest
//! ```
//!
//! Ordinary flushes and commits do the work; this module only makes them due. References carry the oldest key of their
//! subtree, so a restart repeats no rewriting.

use super::schedule::{Schedule, may_flush};
use crate::engine::damage::DamageTracker;
use crate::engine::state::EngineState;
use crate::{
    encryption::Cipher,
    limits::{ROTATION_INTERVAL, ROTATION_STEP_BYTES, ROTATION_STEP_PARTITIONS},
};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use std::cell::Cell;
use std::rc::Rc;

/// On a full disk, a step takes at most 1/N of the free pages.
const FREE_PART: u64 = 4;

/// A rotation in progress.
#[derive(Default)]
struct Rotation {
    key_id: u32,
    /// The last segment that may have frames with older keys.
    segment: u32,
    /// The checkpoint that was durable when no segment, row or batch had older keys any more.
    rewritten_at: Option<u64>,
}

/// Follows an encrypted shard's data keys.
pub struct KeyRotation<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    schedule: Rc<Schedule<D, R>>,
    damage: Rc<DamageTracker<D, R>>,
    rotation_frame: Cell<u64>,
}

impl<D: Disk, R: Runtime> KeyRotation<D, R> {
    pub(crate) fn new(
        state: Rc<EngineState<D, R>>,
        schedule: Rc<Schedule<D, R>>,
        damage: Rc<DamageTracker<D, R>>,
    ) -> Rc<Self> {
        Rc::new(Self { state, schedule, damage, rotation_frame: Cell::default() })
    }

    /// The oldest data key that the shard needs, now or after a crash; `None` if it is not encrypted.
    pub fn oldest_key_id(&self) -> Option<u32> {
        self.state.pages.cipher().map(|cipher| cipher.oldest_key_id.get())
    }

    /// A key rotation waits while a tailing reader holds a frame before this one.
    pub fn rotation_frame(&self) -> Option<u64> {
        Some(self.rotation_frame.get()).filter(|frame| *frame > 0)
    }

    /// Watches an encrypted shard's keys until the engine is closed.
    pub(crate) fn start_key_rotation(self: &Rc<Self>) {
        let Some(cipher) = self.state.pages.cipher().cloned() else { return };
        let weak = Rc::downgrade(self);
        let runtime = self.state.runtime.clone();
        self.state.runtime.spawn(async move {
            let mut rotation = Rotation::default();
            loop {
                runtime.sleep(ROTATION_INTERVAL).await;
                let Some(this) = weak.upgrade().filter(|this| !this.schedule.is_closed()) else { return };
                this.advance_rotation(&cipher, &mut rotation);
            }
        });
    }

    fn advance_rotation(&self, cipher: &Cipher, rotation: &mut Rotation) {
        let pages = &self.state.pages;
        let key_id = cipher.keys.current_id();
        if cipher.oldest_key_id.get() == key_id || self.state.log.borrow().stopped().is_some() {
            return;
        }
        if rotation.key_id != key_id {
            *rotation =
                Rotation { key_id, segment: self.state.log.borrow().ring.current(), rewritten_at: None };
        }
        if rotation.rewritten_at.is_none() {
            let is_rewritten = self.release_segments(rotation.segment)
                && !cipher.is_leased_below(key_id)
                && !self.state.partitions.borrow().rows().any(|row| row.uses_key_below(key_id));
            if !is_rewritten {
                return self.request_rewrites(rotation);
            }
        }
        // The next checkpoint may have captured its rows already, so only the one after it retires the keys.
        let sequence = *rotation.rewritten_at.get_or_insert(pages.durable());
        if pages.durable() > sequence {
            if pages.is_pinned_through(sequence) {
                return;
            }
            cipher.next_oldest_key_id.set(key_id);
        }
        self.schedule.request_checkpoint();
    }

    /// Works towards releasing the segments up to `last`. Returns whether they are released.
    fn release_segments(&self, last: u32) -> bool {
        let mut log = self.state.log.borrow_mut();
        if log.ring.current() == last {
            // Without a free file, the next step tries again.
            let _ = log.start_segment();
        } else if log.ring.tail_segment() > last {
            log.ring.stop_retaining(last);
            log.announce_soon();
        }
        let is_released = log.ring.oldest() > Some(last);
        let next = if is_released { None } else { log.ring.live().find(|segment| segment.sequence > last) };
        self.rotation_frame.set(next.map_or(0, |segment| segment.first_frame));
        is_released
    }

    /// Makes one step's flushes due.
    fn request_rewrites(&self, rotation: &Rotation) {
        let bytes = ROTATION_STEP_BYTES.min(self.state.pages.available_bytes() / FREE_PART);
        // Writes are about to be rejected at full pressure, so flushes get no extra work then.
        self.schedule.rewrite_bytes.set(if self.state.pressure() < 1.0 { bytes } else { 0 });
        let due = self.partitions_to_rewrite(rotation);
        if !due.is_empty() {
            self.schedule.rotated.replace(due);
            self.schedule.request_checkpoint();
        }
    }

    /// Some partitions that pin old segments, and about one step's worth of those with old pages.
    fn partitions_to_rewrite(&self, rotation: &Rotation) -> Vec<PartitionId> {
        let partitions = self.state.partitions.borrow();
        let now_ns = self.state.runtime.now_ns();
        let in_wal = partitions.flushable(None).filter(|(_, partition)| {
            self.schedule.freed_segment(partition).is_some_and(|segment| segment <= rotation.segment)
                && may_flush(partition, now_ns)
        });
        let rows = partitions.iter().filter_map(|partition| {
            let row = partition.content.checkpoint().filter(|row| row.uses_key_below(rotation.key_id))?;
            let is_readable = self.damage.damage(row.id).is_none() && !self.state.is_quarantined(row.id);
            (is_readable && !partitions.is_flush_held_back(row.id) && may_flush(partition, now_ns))
                .then_some(row)
        });
        let mut bytes = 0u64;
        let in_pages = rows.map_while(|row| {
            let has_budget = bytes < ROTATION_STEP_BYTES;
            bytes = bytes.saturating_add(row.root.map_or(0, |root| root.counts().bytes));
            has_budget.then_some(row.id)
        });
        in_wal.map(|(id, _)| id).chain(in_pages).take(ROTATION_STEP_PARTITIONS).collect()
    }
}
