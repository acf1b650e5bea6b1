//! An in-memory disk. Tests control when writes complete and can inject any device fault.
//!
//! An append is *in flight* until [`MemoryDisk::complete`] makes it durable. A plain write is *cached* until the file
//! is synced. [`MemoryDisk::cut_power`] returns the disk after a power loss, with the test choosing which sectors
//! survive. [`MemoryDisk::kill_process`] returns it after a process crash, with cached writes still visible. A
//! [`MemoryDisk::faulty`] disk makes these choices from a seed and injects [`Faults`].

use super::operations::Append;
use super::{
    drive::MemoryDrive,
    faults::{Damage, DamageKind, FaultCounts, FaultState, Faults, SectorOutcome, WriteOutcome},
    media::{File, SECTOR_BYTES},
    operations::{State, Work, failure},
};
use crate::disk::{BLOCK_BYTES, BURST_BYTES, Disk, DiskError, FileId, FillPace};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    future::{Future, ready},
    io,
    ops::{Deref, DerefMut, Range},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

#[derive(Debug)]
pub struct MemoryBuffer(Box<[u8]>);

impl Deref for MemoryBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl DerefMut for MemoryBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

/// An in-memory disk. Clones share state.
#[derive(Clone, Debug)]
pub struct MemoryDisk {
    state: Rc<RefCell<State>>,
}

impl MemoryDisk {
    /// An empty disk whose appends complete by themselves.
    pub fn automatic() -> Self {
        let disk = MemoryDisk::held();
        disk.state.borrow_mut().automatic = true;
        disk
    }

    /// An empty disk whose appends complete when [`complete`](Self::complete) is called.
    pub fn held() -> Self {
        MemoryDisk { state: Rc::new(RefCell::new(State::new(FaultState::new(Faults::default())))) }
    }

    /// An empty disk with faults, on which every operation takes time. An operation completes whenever the
    /// executor has nothing else to do, or when [`complete_oldest`](Self::complete_oldest) is called.
    pub fn faulty(faults: Faults) -> Self {
        let mut state = State::new(FaultState::new(faults));
        state.holds_all = true;
        MemoryDisk { state: Rc::new(RefCell::new(state)) }
    }

    /// Puts the disk on `drive`, which from now on completes all its operations in virtual time. The disk that a power cut or
    /// a crash returns is on no drive.
    pub fn attach(&self, drive: &MemoryDrive) {
        let in_flight = {
            let mut state = self.state.borrow_mut();
            assert!(state.drive.replace(drive.clone()).is_none(), "a disk is on one drive");
            state.automatic = false;
            state.holds_all = true;
            state.ready(true)
        };
        for id in in_flight {
            self.send_to_drive(id);
        }
    }

    /// Sets whether appends complete by themselves.
    pub fn set_automatic(&self, automatic: bool) {
        self.state.borrow_mut().automatic = automatic;
    }

    /// Makes appends resolve before they are durable, and syncs do nothing, like a device that lies about
    /// its flushes.
    pub fn set_lying(&self, lying: bool) {
        self.state.borrow_mut().lying = lying;
    }

    /// Sets whether the creation and growth of files fail.
    pub fn set_full(&self, full: bool) {
        self.state.borrow_mut().full = full;
    }

    /// Sets whether the creation of files fails, as it does in a process with too many open ones.
    pub fn set_lacks_descriptors(&self, lacks_descriptors: bool) {
        self.state.borrow_mut().lacks_descriptors = lacks_descriptors;
    }

    /// Makes every append and sync from now on fail.
    pub fn fail_writes(&self) {
        let mut state = self.state.borrow_mut();
        state.broken = true;
        for operation in state.operations.values_mut() {
            if let (Work::Append { .. }, Some(waker)) = (&operation.work, operation.waker.take()) {
                waker.wake();
            }
        }
    }

    /// Replaces the fault configuration, keeping the seed.
    pub fn set_faults(&self, faults: Faults) {
        self.state.borrow_mut().faults.config = faults;
    }

    /// Fault counts, cumulative across power cuts.
    pub fn fault_counts(&self) -> FaultCounts {
        self.state.borrow().faults.counts
    }

    /// All silent corruption injected so far, in order.
    pub fn damage(&self) -> Vec<Damage> {
        self.state.borrow().faults.damage.clone()
    }

    /// Flips one bit on the medium.
    pub fn rot(&self, file: FileId, offset: u64, bit: u32) {
        self.state.borrow_mut().rot(file, offset, bit);
    }

    /// Silently loses or misdirects the next append or plain write; `random` picks the target. For bit rot, see
    /// [`rot`](Self::rot).
    pub fn damage_next(&self, append: bool, kind: DamageKind, random: u64) {
        let effect = match kind {
            DamageKind::Lost => WriteOutcome::Lost,
            DamageKind::Misdirected => WriteOutcome::Misdirected(random),
            DamageKind::Rot => return,
        };
        let faults = &mut self.state.borrow_mut().faults;
        *(if append { &mut faults.next_append } else { &mut faults.next_write }) = Some(effect);
    }

    /// Makes the next append fail; any of its sectors may have been written.
    pub fn fail_next_append(&self) {
        self.state.borrow_mut().faults.next_append = Some(WriteOutcome::Failed);
    }

    /// Makes every operation, of whatever kind, wait for [`complete_operation`](Self::complete_operation).
    pub fn hold_all(&self) {
        self.state.borrow_mut().holds_all = true;
    }

    /// Ids of all in-flight operations, from `first` on.
    pub fn operations_since(&self, first: u64) -> Vec<u64> {
        let state = self.state.borrow();
        // The simulator calls this after every turn of a core, and few turns start an operation.
        if first >= state.next_id {
            return Vec::new();
        }
        let open = state.operations.range(first..).filter(|(_, operation)| operation.outcome.is_none());
        open.map(|(&id, _)| id).collect()
    }

    /// Whether an in-flight operation is a read.
    pub fn is_read(&self, id: u64) -> bool {
        matches!(self.state.borrow().operations[&id].work, Work::Read { .. })
    }

    /// Completes an in-flight operation.
    pub fn complete_operation(&self, id: u64) {
        self.state.borrow_mut().finish(id);
    }

    /// Whether all appends up to this index in the [`history`](Self::history), and the next two, have completed.
    pub fn is_covered(&self, index: usize) -> bool {
        let state = self.state.borrow();
        let appends = state.history.get(..=index + 2);
        appends.is_some_and(|appends| appends.iter().all(|append| append.completed.is_some()))
    }

    /// The number of submissions and completions of appends so far.
    pub fn clock(&self) -> u64 {
        self.state.borrow().clock
    }

    /// Every append so far. Those that a drive has completed have no bytes.
    pub fn history(&self) -> Vec<Append> {
        self.state.borrow().history.clone()
    }

    pub fn append_count(&self) -> usize {
        self.state.borrow().history.len()
    }

    /// Indexes in the [`history`](Self::history) of the appends in flight.
    pub fn in_flight(&self) -> Vec<usize> {
        let state = self.state.borrow();
        // Tests call this at every step, so it must not scan the history.
        let open = state.operations.values().filter_map(|operation| match operation.work {
            Work::Append { index, .. } if operation.outcome.is_none() => Some(index),
            _ => None,
        });
        open.collect()
    }

    /// Operations of every kind that have not completed.
    pub fn operations_in_flight(&self) -> usize {
        self.state.borrow().ready(true).len()
    }

    /// Completes one append in flight, by its index in the [`history`](Self::history).
    pub fn complete(&self, index: usize) {
        let mut state = self.state.borrow_mut();
        let found = state.operations.iter().find_map(|(&id, operation)| match operation.work {
            Work::Append { index: of, .. } if of == index && operation.outcome.is_none() => Some(id),
            _ => None,
        });
        state.finish(found.expect("the append is in flight"));
    }

    /// Completes the oldest operation in flight, if there is one. On a disk with faults it may be another
    /// one; slow operations are left out. A disk on a drive leaves all completions to the drive.
    pub fn complete_oldest(&self) -> bool {
        let mut state = self.state.borrow_mut();
        if state.drive.is_some() {
            return false;
        }
        let ready = state.ready(false);
        let Some(&oldest) = ready.first() else { return false };
        let mut chosen = oldest;
        let reordered_ppm = state.faults.config.reordered_ppm;
        if ready.len() > 1 && state.faults.happens(reordered_ppm) {
            chosen = ready[1 + state.faults.random.below(ready.len() as u64 - 1) as usize];
            state.faults.counts.reordered += 1;
        }
        state.finish(chosen);
        true
    }

    /// Completes the oldest operation in flight, however slow it is.
    pub(super) fn complete_slow(&self) -> bool {
        let mut state = self.state.borrow_mut();
        if state.drive.is_some() {
            return false;
        }
        let oldest = state.ready(true).first().copied();
        oldest.inspect(|&id| state.finish(id)).is_some()
    }

    /// Records that a timer fired, which advances slow operations.
    pub(super) fn time_passed(&self) {
        for operation in self.state.borrow_mut().operations.values_mut() {
            operation.slow = operation.slow.saturating_sub(1);
        }
    }

    /// The bytes of a file as they would be read now.
    pub fn content(&self, file: FileId) -> Vec<u8> {
        self.state.borrow().files.get(&file).map(File::visible).unwrap_or_default()
    }

    /// Replaces the content of a file, durably; creates the file if it does not exist.
    pub fn set_content(&self, file: FileId, bytes: Vec<u8>) {
        self.state.borrow_mut().files.insert(file, File::durable(bytes));
    }

    /// The length of a file without its holes.
    pub fn allocated_bytes(&self, file: FileId) -> u64 {
        self.state.borrow().files.get(&file).map_or(0, File::allocated_bytes)
    }

    /// Bytes requested by all reads so far.
    pub fn bytes_read(&self) -> u64 {
        self.state.borrow().bytes_read
    }

    pub fn file_ids(&self) -> Vec<FileId> {
        self.state.borrow().files.keys().copied().collect()
    }

    /// The disk after a power cut. It has everything durable. Of each write that is in flight or cached it
    /// has the sectors for which `lands` returns true, given the write, the sector's index in it and their
    /// number.
    pub fn cut_power(&self, mut lands: impl FnMut(&Append, usize, usize) -> bool) -> MemoryDisk {
        let state = self.state.borrow();
        self.successor(state.files_after_power_off(|write, _| picked(write, &mut lands)), &state)
    }

    /// The disk that a new process finds after this one was killed. Of each write in flight, the sectors
    /// that `lands` picks are written, but only cached.
    pub fn kill_process(&self, mut lands: impl FnMut(&Append, usize, usize) -> bool) -> MemoryDisk {
        let state = self.state.borrow();
        self.successor(state.files_after_kill(|write| picked(write, &mut lands)), &state)
    }

    /// The disk after a power cut whose effects are drawn from this disk's seed.
    pub fn power_off(&self) -> MemoryDisk {
        let state = &mut *self.state.borrow_mut();
        let mut faults = state.faults.clone();
        faults.counts.power_offs += 1;
        let loss_mode = faults.loss_mode();
        let mut files = state.files_after_power_off(|write, cached| {
            let landings = faults.landings(loss_mode, write.bytes.len() / SECTOR_BYTES, SECTOR_BYTES);
            let lost = landings.iter().filter(|landing| **landing == SectorOutcome::Nothing).count() as u64;
            faults.counts.cache_sectors_lost += if cached { lost } else { 0 };
            landings
        });
        for (file, from, to) in state.growth_in_flight() {
            let blocks = (to - from) / BLOCK_BYTES as u64;
            let grown = from + faults.random.below(blocks + 1) * BLOCK_BYTES as u64;
            if let Some(file) = files.get_mut(&file) {
                file.extend(from.min(file.durable.len() as u64), grown);
            }
        }
        state.faults = faults;
        self.successor(files, state)
    }

    fn successor(&self, files: BTreeMap<FileId, File>, before: &State) -> MemoryDisk {
        let mut state = State::new(before.faults.clone());
        (state.files, state.automatic, state.holds_all) = (files, before.automatic, before.holds_all);
        MemoryDisk { state: Rc::new(RefCell::new(state)) }
    }

    /// Runs a zero-fill, in slices if operations take time on this disk.
    async fn fill(&self, work: Work, bytes: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        let mut left = bytes as usize;
        while left > BURST_BYTES && self.state.borrow().holds_all {
            pace.write(BURST_BYTES, async { self.submit(Work::Zeros, None).await }).await?;
            left -= BURST_BYTES;
        }
        pace.write(left, async { self.submit(work, None).await }).await.map(drop)
    }

    fn submit(&self, work: Work, buffer: Option<MemoryBuffer>) -> PendingOperation {
        let id = self.state.borrow_mut().submit(work);
        self.send_to_drive(id);
        PendingOperation { state: Rc::clone(&self.state), id, polled: false, buffer }
    }

    fn send_to_drive(&self, id: u64) {
        let state = self.state.borrow();
        let Some(drive) = &state.drive else { return };
        let (kind, bytes) = state.transfer(id);
        let disk = self.clone();
        drive.submit(kind, bytes, move || disk.complete_operation(id));
    }
}

fn picked(write: &Append, lands: &mut impl FnMut(&Append, usize, usize) -> bool) -> Vec<SectorOutcome> {
    let count = write.bytes.len() / SECTOR_BYTES;
    let landing =
        |index| if lands(write, index, count) { SectorOutcome::Whole } else { SectorOutcome::Nothing };
    (0..count).map(landing).collect()
}

/// Waits for an operation. Dropping it does not cancel the operation.
struct PendingOperation {
    state: Rc<RefCell<State>>,
    id: u64,
    polled: bool,
    buffer: Option<MemoryBuffer>,
}

impl Future for PendingOperation {
    type Output = Result<MemoryBuffer, DiskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = &mut *self;
        let mut state = this.state.borrow_mut();
        let operation = &state.operations[&this.id];
        let done = operation.outcome.is_some();
        if let (Work::Append { index, .. }, false) = (&operation.work, done) {
            let append = &state.history[*index];
            if state.broken {
                return Poll::Ready(Err(failure("append", append.file, append.offset, io::ErrorKind::Other)));
            }
            if state.lying && this.polled {
                return Poll::Ready(Ok(this.buffer.take().expect("polled once after it is ready")));
            }
        }
        if this.polled && state.automatic && !done {
            state.finish(this.id);
        }
        let automatic = state.automatic;
        let lying = state.lying;
        let operation = state.operations.get_mut(&this.id).expect("kept until its waiter is gone");
        if let Some(outcome) = operation.outcome.take() {
            operation.abandoned = true;
            let buffer = this.buffer.take().unwrap_or(MemoryBuffer(Box::default()));
            // The bytes of a read replace its buffer, which has their length.
            let filled = |bytes: Vec<u8>| if bytes.is_empty() { buffer } else { MemoryBuffer(bytes.into()) };
            return Poll::Ready(outcome.map(filled));
        }
        this.polled = true;
        operation.waker = Some(context.waker().clone());
        if automatic || lying {
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for PendingOperation {
    fn drop(&mut self) {
        let mut state = self.state.borrow_mut();
        let Some(operation) = state.operations.get_mut(&self.id) else { return };
        // Any result is no longer needed, whether or not it was taken.
        if operation.abandoned || operation.outcome.is_some() {
            state.operations.remove(&self.id);
        } else {
            operation.abandoned = true;
            operation.waker = None;
        }
    }
}

impl Disk for MemoryDisk {
    type Buffer = MemoryBuffer;

    fn buffer(&self, bytes: usize) -> MemoryBuffer {
        assert!(bytes.is_multiple_of(BLOCK_BYTES), "buffers are whole blocks");
        MemoryBuffer(vec![0; bytes].into_boxed_slice())
    }

    fn page_buffer(&self, bytes: usize) -> MemoryBuffer {
        self.buffer(bytes)
    }

    fn files(&self) -> impl Future<Output = Result<Vec<(FileId, u64)>, DiskError>> {
        let state = self.state.borrow();
        ready(Ok(state.files.iter().map(|(&id, file)| (id, file.durable.len() as u64)).collect()))
    }

    async fn create(&self, file: FileId, bytes: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        self.fill(Work::Create { file, bytes }, bytes, pace).await
    }

    async fn extend(&self, file: FileId, from: u64, to: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        check_aligned(from, 0);
        check_aligned(to, 0);
        self.fill(Work::Extend { file, from, to }, to - from, pace).await
    }

    async fn punch_holes(&self, file: FileId, ranges: &[Range<u64>]) -> Result<(), DiskError> {
        for &Range { start: from, end: to } in ranges {
            check_aligned(from, 0);
            check_aligned(to, 0);
            self.submit(Work::Punch { file, from, to }, None).await?;
        }
        Ok(())
    }

    fn free_bytes(&self) -> impl Future<Output = Option<u64>> {
        let state = self.state.borrow();
        let used = || state.files.values().map(File::allocated_bytes).sum::<u64>();
        ready(state.faults.config.capacity_bytes.map(|capacity| capacity.saturating_sub(used())))
    }

    fn holes(&self, file: FileId) -> impl Future<Output = Result<Vec<Range<u64>>, DiskError>> {
        let state = self.state.borrow();
        let holes = state.files.get(&file).into_iter().flat_map(|file| &file.holes);
        ready(Ok(holes.map(|&offset| offset..offset + BLOCK_BYTES as u64).collect()))
    }

    fn read(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        check_aligned(offset, buffer.len());
        let bytes = buffer.len();
        self.state.borrow_mut().bytes_read += bytes as u64;
        self.submit(Work::Read { file, offset, bytes }, Some(buffer))
    }

    async fn read_sectors(
        &self,
        file: FileId,
        offset: u64,
        bytes: usize,
    ) -> Result<Option<MemoryBuffer>, DiskError> {
        // A drive sees only the sectors, as in production. Without one, a fault can hit any part of their blocks.
        if self.state.borrow().drive.is_some() {
            self.state.borrow_mut().bytes_read += bytes as u64;
            return self.submit(Work::Read { file, offset, bytes }, None).await.map(Some);
        }
        let skipped = offset as usize % BLOCK_BYTES;
        let buffer = self.buffer((skipped + bytes).next_multiple_of(BLOCK_BYTES));
        let blocks = self.read(file, offset - skipped as u64, buffer).await?;
        Ok(Some(MemoryBuffer(blocks[skipped..][..bytes].into())))
    }

    async fn read_adjacent(
        &self,
        file: FileId,
        mut offset: u64,
        mut buffers: Vec<MemoryBuffer>,
    ) -> Result<Vec<MemoryBuffer>, DiskError> {
        // A drive sees one operation, as in production. Without one, each buffer can meet a fault of its own.
        let is_on_drive = self.state.borrow().drive.is_some();
        let buffers_per_read = if is_on_drive { buffers.len().max(1) } else { 1 };
        for group in buffers.chunks_mut(buffers_per_read) {
            let bytes: usize = group.iter().map(|buffer| buffer.len()).sum();
            let read = self.read(file, offset, self.buffer(bytes)).await?;
            offset += bytes as u64;
            if let [only] = group {
                *only = read;
                continue;
            }
            let mut rest = &read[..];
            for buffer in group {
                let (part, after) = rest.split_at(buffer.len());
                buffer.copy_from_slice(part);
                rest = after;
            }
        }
        Ok(buffers)
    }

    fn append(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
        bytes: usize,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        let work = {
            let state = &mut *self.state.borrow_mut();
            state.check_bounds(file, offset, bytes);
            state.clock += 1;
            let submitted = state.clock;
            let bytes = Rc::from(&buffer[..bytes]);
            state.history.push(Append { file, offset, bytes, submitted, completed: None });
            Work::Append { index: state.history.len() - 1, effect: state.faults.effect(true) }
        };
        self.submit(work, Some(buffer))
    }

    fn write(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        let effect = {
            let state = &mut *self.state.borrow_mut();
            state.check_bounds(file, offset, buffer.len());
            state.faults.effect(false)
        };
        let bytes = Rc::from(&buffer[..]);
        self.submit(Work::Write { file, offset, bytes, effect }, Some(buffer))
    }

    async fn sync(&self, file: FileId) -> Result<(), DiskError> {
        let flushed =
            self.state.borrow().files.get(&file).map(|file| file.cached.clone()).unwrap_or_default();
        self.submit(Work::Sync { file, flushed }, None).await.map(drop)
    }
}

impl State {
    fn check_bounds(&self, file: FileId, offset: u64, bytes: usize) {
        check_aligned(offset, bytes);
        let length = self.files.get(&file).map(|file| file.durable.len() as u64);
        let inside = length.is_some_and(|length| offset + bytes as u64 <= length);
        assert!(inside, "writes stay inside their file");
        let hole = self.files[&file].holes.range(offset..offset + bytes as u64).next();
        assert_eq!(hole, None, "a write into a hole would fail on a full disk");
    }
}

fn check_aligned(offset: u64, bytes: usize) {
    let whole = bytes.is_multiple_of(BLOCK_BYTES) && offset.is_multiple_of(BLOCK_BYTES as u64);
    assert!(whole, "{bytes} bytes at {offset} are not whole blocks");
}
