//! In-flight operations of the in-memory disk, and their effects and faults on completion.

use super::drive::{MemoryDrive, OperationKind};
use super::faults::{Damage, DamageKind, FaultState, PowerLossMode, SectorOutcome, WriteOutcome};
use super::media::{File, SECTOR_BYTES, Sectors, land, position};
use crate::disk::{BLOCK_BYTES, BURST_BYTES, DiskError, FileId};
use std::{collections::BTreeMap, io, mem, rc::Rc, task::Waker};

#[derive(Debug)]
pub(super) enum Work {
    /// A write that is durable when it completes, by its index in the history.
    Append {
        index: usize,
        effect: WriteOutcome,
    },
    Write {
        file: FileId,
        offset: u64,
        bytes: Rc<[u8]>,
        effect: WriteOutcome,
    },
    Read {
        file: FileId,
        offset: u64,
        bytes: usize,
    },
    Sync {
        file: FileId,
        flushed: Sectors,
    },
    /// A slice of a zero-fill. It only takes time: the last slice has the whole effect.
    Zeros,
    Create {
        file: FileId,
        bytes: u64,
    },
    Punch {
        file: FileId,
        from: u64,
        to: u64,
    },
    Extend {
        file: FileId,
        from: u64,
        to: u64,
    },
}

/// The result of a completed operation: the bytes read, if it was a read.
pub(super) type Outcome = Result<Vec<u8>, DiskError>;

#[derive(Debug)]
pub(super) struct Submitted {
    pub(super) work: Work,
    /// Number of timers that must still fire before it can complete.
    pub(super) slow: u64,
    pub(super) outcome: Option<Outcome>,
    pub(super) waker: Option<Waker>,
    /// Its future was dropped.
    pub(super) abandoned: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) files: BTreeMap<FileId, File>,
    /// All appends since the disk was made.
    pub(super) history: Vec<Append>,
    /// In the order of submission.
    pub(super) operations: BTreeMap<u64, Submitted>,
    pub(super) next_id: u64,
    pub(super) clock: u64,
    pub(super) bytes_read: u64,
    /// Appends complete by themselves, in order, each when it is waited for.
    pub(super) automatic: bool,
    /// Reads, plain writes and syncs take time as well.
    pub(super) holds_all: bool,
    /// Decides when operations complete, in place of the test.
    pub(super) drive: Option<MemoryDrive>,
    /// Appends resolve before they are durable, and syncs do nothing.
    pub(super) lying: bool,
    /// No more files can be created.
    pub(super) full: bool,
    /// Creating a file fails, although there is space.
    pub(super) lacks_descriptors: bool,
    /// Every append and sync fails.
    pub(super) broken: bool,
    pub(super) faults: FaultState,
}

impl State {
    pub(super) fn new(faults: FaultState) -> State {
        State {
            files: BTreeMap::new(),
            history: Vec::new(),
            operations: BTreeMap::new(),
            next_id: 0,
            clock: 0,
            bytes_read: 0,
            automatic: false,
            holds_all: false,
            drive: None,
            lying: false,
            full: false,
            lacks_descriptors: false,
            broken: false,
            faults,
        }
    }

    /// Begins an operation. All operations except appends complete at once, unless everything is held.
    pub(super) fn submit(&mut self, work: Work) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        let at_once = !self.holds_all && !matches!(work, Work::Append { .. });
        let slow = self.faults.delay_timers();
        self.operations.insert(id, Submitted { work, slow, outcome: None, waker: None, abandoned: false });
        if at_once {
            self.finish(id);
        }
        id
    }

    /// The kind of an operation in flight, and the bytes that it moves.
    pub(super) fn transfer(&self, id: u64) -> (OperationKind, u64) {
        const SLICE_BYTES: u64 = BURST_BYTES as u64;
        let last_slice = |bytes: u64| bytes - bytes.saturating_sub(1) / SLICE_BYTES * SLICE_BYTES;
        match &self.operations[&id].work {
            Work::Append { index, .. } => (OperationKind::Append, self.history[*index].bytes.len() as u64),
            Work::Read { bytes, .. } => (OperationKind::Read, *bytes as u64),
            Work::Write { bytes, .. } => (OperationKind::Other, bytes.len() as u64),
            Work::Zeros => (OperationKind::Other, SLICE_BYTES),
            Work::Create { bytes, .. } => (OperationKind::Other, last_slice(*bytes)),
            Work::Extend { from, to, .. } => (OperationKind::Other, last_slice(to - from)),
            Work::Sync { .. } | Work::Punch { .. } => (OperationKind::Other, 0),
        }
    }

    /// Operations that could complete now, oldest first; the slow ones only if nothing else can.
    pub(super) fn ready(&self, slow_too: bool) -> Vec<u64> {
        let open = |operation: &Submitted| operation.outcome.is_none() && (slow_too || operation.slow == 0);
        self.operations.iter().filter(|(_, operation)| open(operation)).map(|(&id, _)| id).collect()
    }

    /// Completes an operation.
    pub(super) fn finish(&mut self, id: u64) {
        let operation = self.operations.get_mut(&id).expect("operations in flight are kept");
        assert!(operation.outcome.is_none(), "an operation completes once");
        let work = mem::replace(&mut operation.work, Work::Zeros);
        let outcome = self.execute(work);
        let operation = self.operations.get_mut(&id).expect("it was there");
        operation.outcome = Some(outcome);
        if let Some(waker) = operation.waker.take() {
            waker.wake();
        }
        if operation.abandoned {
            self.operations.remove(&id);
        }
    }

    fn execute(&mut self, work: Work) -> Outcome {
        match work {
            Work::Append { index, effect } => {
                self.clock += 1;
                let append = &mut self.history[index];
                assert!(append.completed.replace(self.clock).is_none(), "an append completes once");
                let append = append.clone();
                if self.drive.is_some() {
                    // Tests on a drive write gigabytes, and none of them replays the history.
                    self.history[index].bytes = Rc::default();
                }
                self.land(append.file, append.offset, &append.bytes, effect, true)
            }
            Work::Write { file, offset, bytes, effect } => self.land(file, offset, &bytes, effect, false),
            Work::Read { file, offset, bytes } => self.read(file, offset, bytes),
            Work::Sync { file, flushed } => self.sync(file, &flushed),
            Work::Zeros => Ok(Vec::new()),
            Work::Create { file, bytes } => {
                if self.lacks_descriptors {
                    return Err(failure("create", file, 0, io::ErrorKind::Other));
                }
                self.check_space("create", file, bytes, bytes)?;
                let zeros = vec![0; position(bytes)];
                if self.files.contains_key(&file) {
                    return Err(failure("create", file, 0, io::ErrorKind::AlreadyExists));
                }
                self.files.insert(file, File::durable(zeros));
                Ok(Vec::new())
            }
            Work::Punch { file, from, to } => {
                self.file("punch", file, from)?.punch(from, to);
                Ok(Vec::new())
            }
            Work::Extend { file, from, to } => {
                let length = self.file("extend", file, from)?.durable.len() as u64;
                assert!(from <= length && from <= to, "a file grows without holes");
                let filled = self.file("extend", file, from)?.holes.range(from..to).count() * BLOCK_BYTES;
                self.check_space("extend", file, from, to.saturating_sub(length) + filled as u64)?;
                self.file("extend", file, from)?.extend(from, to);
                Ok(Vec::new())
            }
        }
    }

    /// Applies a write to its file according to its chosen outcome.
    fn land(
        &mut self,
        file: FileId,
        offset: u64,
        bytes: &[u8],
        effect: WriteOutcome,
        through: bool,
    ) -> Outcome {
        let operation = if through { "append" } else { "write" };
        let room = self.file(operation, file, offset)?.durable.len() as u64 - bytes.len() as u64;
        let mut to = offset;
        match effect {
            WriteOutcome::Normal => {}
            WriteOutcome::Lost => {
                self.damaged(DamageKind::Lost, file, offset, bytes.len());
                return Ok(Vec::new());
            }
            WriteOutcome::Misdirected(random) => {
                to = random % (room / BLOCK_BYTES as u64 + 1) * BLOCK_BYTES as u64;
                if to != offset {
                    self.damaged(DamageKind::Lost, file, offset, bytes.len());
                    self.damaged(DamageKind::Misdirected, file, to, bytes.len());
                }
            }
            WriteOutcome::Failed => {
                let sectors = bytes.len() / SECTOR_BYTES;
                let landings = self.faults.landings(PowerLossMode::Mixed, sectors, SECTOR_BYTES);
                let found = self.file(operation, file, offset)?;
                let mut whole = found.read(position(offset), bytes.len());
                land(&mut whole, 0, bytes, &landings);
                found.cache(offset, &whole);
                return Err(failure(operation, file, offset, io::ErrorKind::Other));
            }
        }
        let is_durable = through || self.drive.is_some();
        let found = self.file(operation, file, offset)?;
        if is_durable {
            found.write_through(to, bytes)
        } else {
            found.cache(to, bytes)
        }
        Ok(Vec::new())
    }

    fn read(&mut self, file: FileId, offset: u64, bytes: usize) -> Outcome {
        let length = self.file("read", file, offset)?.durable.len() as u64;
        if offset + bytes as u64 > length {
            return Err(failure("read", file, offset, io::ErrorKind::UnexpectedEof));
        }
        if self.faults.happens(self.faults.config.read_error_ppm) {
            self.faults.counts.read_errors += 1;
            let is_transient = self.faults.config.are_read_errors_transient;
            let kind = if is_transient { io::ErrorKind::WouldBlock } else { io::ErrorKind::Other };
            return Err(DiskError::of_read(file, offset, bytes, &kind.into()));
        }
        if self.faults.happens(self.faults.config.rot_ppm) {
            let at = offset + self.faults.random.below(bytes as u64);
            let bit = self.faults.random.below(8) as u32;
            self.rot(file, at, bit);
        }
        Ok(self.file("read", file, offset)?.read(position(offset), bytes))
    }

    pub(super) fn rot(&mut self, file: FileId, at: u64, bit: u32) {
        self.faults.counts.corrupt_bits += 1;
        self.damaged(DamageKind::Rot, file, at, 1);
        self.files.get_mut(&file).expect("only files that exist rot").flip(at, bit);
    }

    fn sync(&mut self, file: FileId, flushed: &Sectors) -> Outcome {
        self.file("sync", file, 0)?;
        if self.broken {
            return Err(failure("sync", file, 0, io::ErrorKind::Other));
        }
        if self.lying {
            return Ok(Vec::new());
        }
        if !self.faults.happens(self.faults.config.sync_error_ppm) {
            self.file("sync", file, 0)?.flush(flushed);
            return Ok(Vec::new());
        }
        // Data that the device could not flush may be durable, may still be cached, or may be gone.
        self.faults.counts.sync_errors += 1;
        let mut durable = Sectors::new();
        let mut gone = Vec::new();
        for (sector, bytes) in flushed {
            match self.faults.random.below(3) {
                0 => drop(durable.insert(*sector, Rc::clone(bytes))),
                1 => gone.push(*sector),
                _ => {}
            }
        }
        let found = self.file("sync", file, 0)?;
        found.flush(&durable);
        for sector in gone {
            found.cached.remove(&sector);
        }
        // Buffered writes can run out of space this late, which looks like a harmless full disk.
        Err(failure("sync", file, 0, io::ErrorKind::StorageFull))
    }

    fn check_space(
        &mut self,
        operation: &'static str,
        file: FileId,
        at: u64,
        bytes: u64,
    ) -> Result<(), DiskError> {
        let used: u64 = self.files.values().map(File::allocated_bytes).sum();
        let over = self.faults.config.capacity_bytes.is_some_and(|capacity| used + bytes > capacity);
        if self.full || over || self.faults.happens(self.faults.config.no_space_ppm) {
            self.faults.counts.no_space += 1;
            return Err(failure(operation, file, at, io::ErrorKind::StorageFull));
        }
        Ok(())
    }

    fn file(&mut self, operation: &'static str, id: FileId, offset: u64) -> Result<&mut File, DiskError> {
        self.files.get_mut(&id).ok_or_else(|| failure(operation, id, offset, io::ErrorKind::NotFound))
    }

    fn damaged(&mut self, kind: DamageKind, file: FileId, offset: u64, bytes: usize) {
        self.faults.damage.push(Damage { kind, file, offset, bytes: bytes as u64 });
    }

    /// Writes that have not completed, in the order of their submission.
    pub(super) fn writes_in_flight(&self) -> Vec<Append> {
        let open = self.operations.values().filter(|operation| operation.outcome.is_none());
        let write = |operation: &Submitted| match &operation.work {
            Work::Append { index, .. } => Some(self.history[*index].clone()),
            Work::Write { file, offset, bytes, .. } => Some(unfinished(*file, *offset, Rc::clone(bytes))),
            _ => None,
        };
        open.filter_map(write).collect()
    }

    /// The files after a power cut: everything durable, and the part of each write in flight or in the
    /// cache that `landings` gives.
    pub(super) fn files_after_power_off(
        &self,
        mut landings: impl FnMut(&Append, bool) -> Vec<SectorOutcome>,
    ) -> BTreeMap<FileId, File> {
        let mut files = self.files.clone();
        for (&id, file) in &mut files {
            for (sector, bytes) in mem::take(&mut file.cached) {
                let write = unfinished(id, (sector * SECTOR_BYTES) as u64, bytes);
                let landings = landings(&write, true);
                land(file.medium(), write.offset, &write.bytes, &landings);
            }
        }
        for write in self.writes_in_flight() {
            if let Some(file) = files.get_mut(&write.file) {
                let landings = landings(&write, false);
                land(file.medium(), write.offset, &write.bytes, &landings);
            }
        }
        files
    }

    /// The files that a new process finds: of each write in flight, the part that `landings` gives is
    /// cached.
    pub(super) fn files_after_kill(
        &self,
        mut landings: impl FnMut(&Append) -> Vec<SectorOutcome>,
    ) -> BTreeMap<FileId, File> {
        let mut files = self.files.clone();
        for write in self.writes_in_flight() {
            let Some(file) = files.get_mut(&write.file) else { continue };
            let mut content = file.read(position(write.offset), write.bytes.len());
            land(&mut content, 0, &write.bytes, &landings(&write));
            file.cache(write.offset, &content);
        }
        files
    }

    /// A power cut during file growth may leave any intermediate length.
    pub(super) fn growth_in_flight(&self) -> Vec<(FileId, u64, u64)> {
        let open = self.operations.values().filter(|operation| operation.outcome.is_none());
        let growth = |operation: &Submitted| match operation.work {
            Work::Extend { file, from, to } => Some((file, from, to)),
            _ => None,
        };
        open.filter_map(growth).collect()
    }
}

fn unfinished(file: FileId, offset: u64, bytes: Rc<[u8]>) -> Append {
    Append { file, offset, bytes, submitted: 0, completed: None }
}

pub(super) fn failure(operation: &'static str, file: FileId, offset: u64, kind: io::ErrorKind) -> DiskError {
    DiskError::new(operation, Some(file), offset, &io::Error::from(kind))
}

/// An append as it was submitted, or another write that was interrupted by a power cut. Times count the
/// submissions and completions on this disk.
#[derive(Clone, Debug)]
pub struct Append {
    pub file: FileId,
    pub offset: u64,
    pub bytes: Rc<[u8]>,
    /// When it was submitted.
    pub submitted: u64,
    /// When it completed.
    pub completed: Option<u64>,
}
