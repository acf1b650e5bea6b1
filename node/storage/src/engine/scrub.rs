//! Scrub: slow background verification that finds corruption in rarely read data while other replicas are still intact.
//!
//! Each round checks every tree page on disk against its parent's reference, and every durable, live WAL frame. Trees
//! are walked in short stretches, each with its own pin, so that an hours-long walk does not retain pages freed by
//! flushes. Neighbouring pages and frames are read together, in up to a burst.
//!
//! Checkpoints record the round's position, and a restart resumes there.
//!
//! A fault is reported once and stays listed while its page or frame is live. Reads of a bad page fail their checksum
//! unless a good copy is cached; other reads are unaffected. The partition is marked [damaged](super::damage) and the
//! partition layer is notified.

use super::checkpoint::schedule::Schedule;
use super::damage::{ContentVersion, DamageTracker};
use super::frames::{Unreadable, frame_at};
use super::state::EngineState;
use crate::background::{DEFAULT_RATE, IoClass, PacedWork};
use crate::{
    Activity,
    attribution::attributed,
    key_bounds::KeyBounds,
    limits::{
        SCRUB_OPERATION_BYTES_MIN, SCRUB_PAUSED_POLL_NS, SCRUB_PIN_NS, SCRUB_ROUND_NS, SCRUB_SAVE_NS,
        SCRUB_SLEEP_NS_MIN,
    },
    space::{PageError, Pin, RootReference, ScrubPosition},
    tree::{
        TreeError,
        verify::{Fault, ReadTotals, Walk},
    },
    wal::{frame::FrameHeader, index::FrameLocation, reader::Reader, segment::LiveSegment},
};
use evenkeel_host::{BLOCK_BYTES, BURST_BYTES, Disk, FileId, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::rc::Rc;
use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    pin::pin,
    task::{Poll, Waker},
    time::Duration,
};

/// Corruption found on disk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScrubFault {
    #[error("page of partition {partition}: {fault}")]
    Page {
        partition: PartitionId,
        /// The page's first block.
        block: u64,
        /// What is wrong, with what is expected and what was found.
        fault: Fault,
    },
    /// A WAL frame.
    #[error("{file} at block {block} is corrupt: expected {expected}, found {found}")]
    Frame {
        /// The segment's file.
        file: FileId,
        /// The block that the frame begins in.
        block: u64,
        /// What should be there.
        expected: String,
        /// What is there.
        found: String,
    },
}

/// Scrub counters since startup, and current fault counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubCounts {
    /// Completed rounds.
    pub rounds: u64,
    /// Pages checked.
    pub pages: u64,
    /// Frames checked.
    pub frames: u64,
    /// Bytes of pages and frames.
    pub bytes: u64,
    /// Pages that were bad when last checked and are still part of a tree.
    pub bad_pages: u64,
    /// Live WAL frames that were bad when last checked.
    pub bad_frames: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum FaultLocation {
    Page(u64),
    Frame(FileId, u64),
}

/// State that all scrubs share.
#[derive(Debug, Default)]
pub(super) struct ScrubState {
    counts: ScrubCounts,
    bad: SortedMap<FaultLocation, ScrubFault>,
    /// The position of the continuous scrub, and its value in the last checkpoint.
    position: ScrubPosition,
    saved: ScrubPosition,
    /// The configured rate of the continuous scrub's current round; `None` if it has not run.
    bytes_per_second: Option<u64>,
    closed: bool,
    sleeper: Option<Waker>,
}

impl ScrubState {
    /// The state after a restart.
    pub(super) fn at(position: ScrubPosition) -> Self {
        ScrubState { saved: position.clone(), position, ..ScrubState::default() }
    }

    fn bad(&self, wanted: impl Fn(&FaultLocation) -> bool) -> u64 {
        self.bad.keys().filter(|location| wanted(location)).count() as u64
    }
}

impl ScrubFault {
    fn location(&self) -> FaultLocation {
        match *self {
            ScrubFault::Page { block, .. } => FaultLocation::Page(block),
            ScrubFault::Frame { file, block, .. } => FaultLocation::Frame(file, block),
        }
    }
}

/// Verifies a shard's files.
pub struct Scrubber<D: Disk, R: Runtime> {
    state: Rc<EngineState<D, R>>,
    schedule: Rc<Schedule<D, R>>,
    damage: Rc<DamageTracker<D, R>>,
    progress: RefCell<ScrubState>,
}

impl<D: Disk, R: Runtime> Scrubber<D, R> {
    pub(crate) fn new(
        state: Rc<EngineState<D, R>>,
        schedule: Rc<Schedule<D, R>>,
        damage: Rc<DamageTracker<D, R>>,
        position: ScrubPosition,
    ) -> Rc<Self> {
        Rc::new(Self { state, schedule, damage, progress: RefCell::new(ScrubState::at(position)) })
    }

    /// Scrubs repeatedly until the engine is closed or [scrubs are stopped](Self::stop_scrub). `bytes_per_second` is
    /// polled continuously; 0 pauses, and [`DEFAULT_RATE`] takes a share of the drive.
    /// `report` is called once per new fault.
    pub async fn scrub(&self, bytes_per_second: impl Fn() -> u64, report: impl FnMut(&ScrubFault)) {
        let mut round = Round::new(self, bytes_per_second, report);
        round.saved_ns = Some(self.state.runtime.now_ns());
        while !self.progress.borrow().closed {
            if (round.bytes_per_second)() == 0 {
                // It ends early if scrubs are stopped, which the next turn sees.
                let _ = round.sleep(SCRUB_PAUSED_POLL_NS).await;
                continue;
            }
            self.progress.borrow_mut().bytes_per_second = Some((round.bytes_per_second)());
            let began_ns = self.state.runtime.now_ns();
            let from = self.scrub_position();
            // It is not known when a resumed round began, so the next one follows at once.
            if round.run(&from).await.is_some() && from == ScrubPosition::Start {
                let spent_ns = self.state.runtime.now_ns().saturating_sub(began_ns);
                round.sleep(SCRUB_ROUND_NS.saturating_sub(spent_ns)).await;
            }
        }
    }

    /// The rate at which the scrub reads; the default if it is turned off.
    pub fn bytes_per_second(&self) -> u64 {
        let configured = self.progress.borrow().bytes_per_second.filter(|&rate| rate > 0);
        self.state.pages.background().rate(PacedWork::Scrub, configured.unwrap_or(DEFAULT_RATE))
    }

    /// Checks everything once.
    pub async fn scrub_once(&self, bytes_per_second: u64, report: impl FnMut(&ScrubFault)) {
        assert!(bytes_per_second > 0, "a scrub without a pace is not begun");
        // It only ends early because scrubs were stopped or the engine is closed.
        let _ = Round::new(self, || bytes_per_second, report).run(&ScrubPosition::Start).await;
    }

    /// Where a round would resume. Faults are not stored, so while a page is bad a restart must check everything.
    pub(super) fn scrub_position(&self) -> ScrubPosition {
        let scrubbed = self.progress.borrow();
        let has_bad_page = matches!(scrubbed.bad.keys().next(), Some(FaultLocation::Page(_)));
        if has_bad_page { ScrubPosition::Start } else { scrubbed.position.clone() }
    }

    pub(super) fn scrub_position_saved(&self, position: ScrubPosition) {
        self.progress.borrow_mut().saved = position;
    }

    pub(crate) fn is_scrub_position_unsaved(&self) -> bool {
        self.scrub_position() != self.progress.borrow().saved
    }

    /// Stops all scrubs.
    pub fn stop_scrub(&self) {
        let mut scrubbed = self.progress.borrow_mut();
        scrubbed.closed = true;
        if let Some(sleeper) = scrubbed.sleeper.take() {
            sleeper.wake();
        }
    }

    pub fn scrub_counts(&self) -> ScrubCounts {
        let scrubbed = self.progress.borrow();
        let bad_pages = scrubbed.bad(|location| matches!(location, FaultLocation::Page(_)));
        let bad_frames = scrubbed.bad(|location| matches!(location, FaultLocation::Frame(..)));
        ScrubCounts { bad_pages, bad_frames, ..scrubbed.counts }
    }

    /// All faults known now.
    pub fn scrub_faults(&self) -> Vec<ScrubFault> {
        self.progress.borrow().bad.values().cloned().collect()
    }

    /// Repeats the failed reads of a replica. Returns whether it is intact again. Dropping the future loses no progress.
    pub async fn reread(&self, id: PartitionId) -> bool {
        let is_intact = self.damage.reread(id).await;
        if is_intact {
            self.forget_bad_pages(id);
        }
        is_intact
    }

    /// Forgets the bad pages of a partition whose content was replaced, or can be read again.
    pub(super) fn forget_bad_pages(&self, id: PartitionId) {
        let is_gone =
            |fault: &ScrubFault| matches!(fault, ScrubFault::Page { partition, .. } if *partition == id);
        self.progress.borrow_mut().bad.retain(|_, fault| !is_gone(fault));
    }
}

/// A partition's tree, pinned for one stretch.
struct ScrubbedTree<D: Disk, R: Runtime> {
    _pin: Pin<D, R>,
    epoch: ContentVersion,
    root: RootReference,
    bounds: KeyBounds,
}

/// One walk over everything. Its steps return `None` when the walk must end.
struct Round<'a, D: Disk, R: Runtime, P, F> {
    scrubber: &'a Scrubber<D, R>,
    bytes_per_second: P,
    /// The sleep that the bytes read since the last one require.
    owed_ns: u64,
    /// When `owed_ns` was last brought up to date.
    charged_ns: u64,
    /// When saving the position was last requested; `None` if this scrub keeps no position.
    saved_ns: Option<u64>,
    /// Faults found in this round.
    found: SortedMap<FaultLocation, ScrubFault>,
    report: F,
}

impl<'a, D: Disk, R: Runtime, P: Fn() -> u64, F: FnMut(&ScrubFault)> Round<'a, D, R, P, F> {
    fn new(scrubber: &'a Scrubber<D, R>, bytes_per_second: P, report: F) -> Self {
        Round {
            scrubber,
            bytes_per_second,
            owed_ns: 0,
            charged_ns: 0,
            saved_ns: None,
            found: SortedMap::new(),
            report,
        }
    }

    /// Records progress. Requests a checkpoint at intervals, and at the end of a round.
    fn advance(&mut self, position: ScrubPosition) {
        let now_ns = self.scrubber.state.runtime.now_ns();
        let Some(saved_ns) = self.saved_ns else { return };
        let is_due = position == ScrubPosition::Start || now_ns.saturating_sub(saved_ns) >= SCRUB_SAVE_NS;
        self.scrubber.progress.borrow_mut().position = position;
        if is_due && self.scrubber.is_scrub_position_unsaved() {
            self.saved_ns = Some(now_ns);
            self.scrubber.schedule.request_checkpoint();
        }
    }

    async fn run(&mut self, from: &ScrubPosition) -> Option<()> {
        self.found.clear();
        let scrubber = self.scrubber;
        self.charged_ns = scrubber.state.runtime.now_ns();
        let queue = scrubber.state.pages.background();
        let after = |last| scrubber.state.partitions.borrow().tree_after(last);
        let (mut next, mut key, frame) = match from.clone() {
            ScrubPosition::Start => (after(None), Vec::new(), None),
            ScrubPosition::Tree(id, key) => (Some(id), key, None),
            ScrubPosition::Log(frame) => (None, Vec::new(), Some(frame)),
        };
        while let Some(id) = next {
            let key = std::mem::take(&mut key);
            let is_held_back =
                scrubber.state.partitions.borrow().quarantine.is_held_back(id, Activity::Scrubs);
            if !is_held_back && !scrubber.state.is_quarantined(id) {
                attributed(id, Activity::Scrubs, queue.run_as(IoClass::Scrub, self.walk(id, key))).await?;
            }
            next = after(Some(id));
        }
        queue.run_as(IoClass::Scrub, self.read_log(frame)).await?;
        if !queue.run_as(IoClass::Scrub, scrubber.state.pages.verify_manifest()).await {
            scrubber.schedule.request_checkpoint();
        }
        self.settle().await?;
        self.advance(ScrubPosition::Start);
        // The corrupt data may have been replaced since it was checked.
        let is_there = |fault: &ScrubFault| match fault {
            ScrubFault::Page { fault: Fault::Unreadable(TreeError::Page(PageError::Key { .. })), .. } => true,
            ScrubFault::Page { partition, .. } => self.scrubber.damage.damage(*partition).is_some(),
            ScrubFault::Frame { .. } => true,
        };
        self.found.retain(|_, fault| is_there(fault));
        let mut scrubbed = self.scrubber.progress.borrow_mut();
        scrubbed.counts.rounds += 1;
        // Old faults not found again are in data that is no longer live.
        if *from == ScrubPosition::Start {
            scrubbed.bad = std::mem::take(&mut self.found);
        }
        Some(())
    }

    /// Checks a partition's tree. If a flush replaces it meanwhile, continues in the new one.
    async fn walk(&mut self, id: PartitionId, mut from: Vec<u8>) -> Option<()> {
        self.advance(ScrubPosition::Tree(id, from.clone()));
        let Some(mut tree) = self.pin_tree(id) else { return Some(()) };
        let mut walk = Walk::new(self.scrubber.state.pages.clone(), &tree.root);
        let mut is_new = true;
        loop {
            if is_new {
                let mut end = None;
                tree.bounds.narrow(&mut from, &mut end);
                walk.move_to(&tree.root, from.clone(), end);
            }
            self.check_stretch(id, tree.epoch, &mut walk, &from).await?;
            let Some(next) = walk.next_key() else { return Some(()) };
            from = next.to_vec();
            self.advance(ScrubPosition::Tree(id, from.clone()));
            let Some(current) = self.pin_tree(id) else { return Some(()) };
            is_new = current.root != tree.root || current.bounds != tree.bounds;
            tree = current;
        }
    }

    fn pin_tree(&self, id: PartitionId) -> Option<ScrubbedTree<D, R>> {
        let partitions = self.scrubber.state.partitions.borrow();
        let partition = partitions.get(id)?;
        Some(ScrubbedTree {
            _pin: self.scrubber.state.pin_pages(id, partition),
            epoch: ContentVersion::of(id, partition),
            root: partition.content.tree()?,
            bounds: partition.content.memtable().bounds().clone(),
        })
    }

    /// Checks pages until the tree ends or its pin is due for renewal.
    async fn check_stretch(
        &mut self,
        id: PartitionId,
        epoch: ContentVersion,
        walk: &mut Walk<D, R>,
        from: &[u8],
    ) -> Option<()> {
        let mut began_ns = None;
        while let Some((page, checked)) = walk.step().await {
            self.scrubber.progress.borrow_mut().counts.pages += 1;
            // The next round checks what the kernel has refused to read.
            let is_refused = matches!(&checked, Err(Fault::Unreadable(error)) if error.is_transient());
            if !is_refused && let Err(fault) = checked {
                match &fault {
                    Fault::Unreadable(error) => self.scrubber.damage.on_error(epoch, error),
                    Fault::OutOfPlace { .. } => {
                        self.scrubber.damage.record_damage_with(epoch, || fault.clone().into())
                    }
                }
                self.record_fault(ScrubFault::Page { partition: id, block: page.extent.first_block, fault });
            }
            self.throttle(page.extent.bytes(), walk.take_reads()).await?;
            // Each layer has a leaf that begins before the stretch. The time starts after those, or a slow scrub of a tree
            // that often changes would do little but return to its position.
            if page.is_leaf && walk.next_key().is_some_and(|next| next > from) {
                let now_ns = self.scrubber.state.runtime.now_ns();
                if now_ns.saturating_sub(*began_ns.get_or_insert(now_ns)) >= SCRUB_PIN_NS {
                    break;
                }
            }
        }
        Some(())
    }

    fn record_fault(&mut self, fault: ScrubFault) {
        let location = fault.location();
        let before = self.scrubber.progress.borrow_mut().bad.insert(location, fault.clone());
        if before.as_ref() != Some(&fault) {
            (self.report)(&fault);
        }
        self.found.insert(location, fault);
    }

    /// Charges bytes just checked, and the overhead of their reads, to the rate limit. A rate of 0 ends the walk, which would
    /// otherwise pin obsolete pages.
    async fn throttle(&mut self, bytes: usize, reads: ReadTotals) -> Option<()> {
        self.scrubber.progress.borrow_mut().counts.bytes += bytes as u64;
        let configured = (self.bytes_per_second)();
        let mut cost_bytes = bytes as u64 + reads.unused_bytes;
        if configured == DEFAULT_RATE {
            cost_bytes += (reads.operations * SCRUB_OPERATION_BYTES_MIN).saturating_sub(reads.bytes);
        }
        let rate = self.scrubber.state.pages.background().rate(PacedWork::Scrub, configured);
        let cost_ns = (u128::from(cost_bytes) * 1_000_000_000).checked_div(rate.into())? as u64;
        // Time spent waiting for the drive counts towards the pause.
        let now_ns = self.scrubber.state.runtime.now_ns();
        let spent_ns = now_ns.saturating_sub(std::mem::replace(&mut self.charged_ns, now_ns));
        self.owed_ns = self.owed_ns.saturating_add(cost_ns).saturating_sub(spent_ns);
        if self.owed_ns >= SCRUB_SLEEP_NS_MIN {
            return self.settle().await;
        }
        self.scrubber.state.runtime.yield_if_due().await;
        (!self.scrubber.progress.borrow().closed).then_some(())
    }

    /// Sleeps for the bytes read so far.
    async fn settle(&mut self) -> Option<()> {
        let owed_ns = std::mem::take(&mut self.owed_ns);
        self.sleep(owed_ns).await?;
        self.charged_ns = self.scrubber.state.runtime.now_ns();
        Some(())
    }

    /// Waits; returns `None` if the walk must end.
    async fn sleep(&mut self, ns: u64) -> Option<()> {
        let mut sleep = pin!(self.scrubber.state.runtime.sleep(Duration::from_nanos(ns)));
        poll_fn(|context| {
            let mut scrubbed = self.scrubber.progress.borrow_mut();
            if scrubbed.closed {
                return Poll::Ready(None);
            }
            scrubbed.sleeper = Some(context.waker().clone());
            sleep.as_mut().poll(context).map(Some)
        })
        .await
    }

    /// Checks the durable WAL frames, segment by segment.
    async fn read_log(&mut self, from: Option<FrameLocation>) -> Option<()> {
        let (live, durable, segment_bytes) = {
            let log = self.scrubber.state.log.borrow();
            let live: Vec<LiveSegment> = log.ring.live().collect();
            (live, log.commits.durable(), log.config().segment_bytes)
        };
        let pages = &self.scrubber.state.pages;
        let mut reader = Reader::new(pages.disk().clone(), segment_bytes, BURST_BYTES)
            .paced(pages.background(), IoClass::Scrub);
        let mut previous = None;
        for (index, &segment) in live.iter().enumerate() {
            let start = match from {
                Some(from) if from.segment > segment.sequence => continue,
                Some(from) if from.segment == segment.sequence => (from.frame, from.offset),
                _ => (segment.first_frame, 0),
            };
            // The last frame may be one that is being rewritten in place.
            let end = live.get(index + 1).map_or(durable, |next| next.first_frame.min(durable));
            previous = self.read_segment(&mut reader, segment_bytes, segment, start, previous, end).await?;
        }
        Some(())
    }

    /// Reads a frame, block by block if a large read fails.
    async fn read_frame(
        reader: &mut Reader<D>,
        segment_bytes: u64,
        segment: LiveSegment,
        offset: u64,
    ) -> Result<(FrameHeader, u128), Unreadable> {
        let mut read = frame_at(reader, segment_bytes, segment, offset).await;
        if read.is_err() {
            // A large read may have failed because of another frame's block.
            reader.set_window(BLOCK_BYTES);
            read = frame_at(reader, segment_bytes, segment, offset).await;
            reader.set_window(BURST_BYTES);
        }
        read
    }

    /// Checks a segment's frames from `first`, at `offset`, to before `end`. The first must chain to `previous`, if known.
    /// Returns the checksum to which the next frame must chain.
    async fn read_segment(
        &mut self,
        reader: &mut Reader<D>,
        segment_bytes: u64,
        segment: LiveSegment,
        (first, mut offset): (u64, u64),
        previous: Option<u128>,
        end: u64,
    ) -> Option<Option<u128>> {
        // After a bad frame, the next sequence number is unknown.
        let mut next = Some(first);
        let mut previous = previous;
        while offset < segment_bytes && next.is_none_or(|next| next < end) {
            let read = Self::read_frame(reader, segment_bytes, segment, offset).await;
            let follows = |header: &FrameHeader| {
                next.is_none_or(|next| header.sequence == next)
                    && previous.is_none_or(|previous| header.previous == previous)
            };
            let found = match read {
                Ok((header, _)) if next.is_none() && header.sequence >= end => break,
                Ok((header, checksum)) if follows(&header) => {
                    self.scrubber.progress.borrow_mut().counts.frames += 1;
                    let at = FrameLocation { frame: header.sequence, segment: segment.sequence, offset };
                    self.advance(ScrubPosition::Log(at));
                    self.throttle(header.frame_bytes as usize, ReadTotals::default()).await?;
                    offset += u64::from(header.frame_bytes);
                    next = Some(header.sequence + 1);
                    previous = Some(checksum);
                    continue;
                }
                Ok((header, _)) => format!("frame {}", header.sequence),
                Err(Unreadable::Found(found)) => found,
                // The next round checks the rest of the segment.
                Err(Unreadable::Refused) => return Some(None),
            };
            let is_live = self.scrubber.state.log.borrow().ring.live().any(|live| live == segment);
            if !is_live {
                return Some(None);
            }
            if let Some(next) = next {
                let block = offset / BLOCK_BYTES as u64;
                let expected = format!("frame {next}");
                self.record_fault(ScrubFault::Frame { file: segment.file, block, expected, found });
                self.scrubber.state.log.borrow_mut().ring.stop_retaining(segment.sequence);
            }
            next = None;
            previous = None;
            self.throttle(BLOCK_BYTES, ReadTotals::default()).await?;
            offset += BLOCK_BYTES as u64;
        }
        Some(previous)
    }
}
