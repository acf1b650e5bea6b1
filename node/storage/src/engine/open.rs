//! Engine recovery: reads the manifest, then replays the WAL from each partition's checkpoint.
//!
//! If the WAL has lost acknowledged data, opening fails and leaves all stored data unchanged. Salvage then reads what remains
//! and marks each possibly affected partition as corrupt. A checkpoint records this before new writes, because the
//! segments that show the gap will be recycled.

use super::bounded_replay::BoundedReplay;
use super::quarantine::spill::read_blocks;
use super::state::EngineState;
use super::{Engine, EngineConfig, Recovery, quarantine::spill};
use crate::error::{OpenError, WalFailed};
use crate::limits::HELD_PART;
use crate::mutants;
use crate::partition::Partition;
use crate::partitions::Partitions;
use crate::space::{Manifest, ManifestRow, OpenedPages, Pages, SpaceError};
use crate::waiters::Waiters;
use crate::wal::frame::FRAME_VERSION_MIN;
use crate::wal::log::Log;
use crate::wal::recovery::{End, Identity, RecoveredWal, recover, recover_from};
use crate::wal::salvage::salvage;
use crate::wal::segment::SegmentRing;
use crate::wal::{WalConfig, writer};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, Runtime, Unpaced};
use std::{
    cell::{Cell, RefCell},
    io,
    rc::Rc,
};

/// Space for the first frame of a session, the frame that covers it, and one that releases segments.
const RESUME_BYTES_MIN: u64 = 3 * BLOCK_BYTES as u64;

impl<D: Disk, R: Runtime> Engine<D, R> {
    /// Reads the manifest, replays the WAL, opens a new segment and starts the writer. Fails without changing any data
    /// if acknowledged data is corrupt. A WAL older than [`FRAME_VERSION_MIN`] irreversibly adopts the latest formats.
    pub async fn open(disk: D, runtime: R, config: EngineConfig) -> Result<(Self, Recovery), OpenError> {
        Self::open_in(disk, runtime, config, false).await
    }

    /// Opens a WAL that [`open`](Self::open) found corrupt. Losses are reported per partition
    /// ([`RecoveredPartition::missing`](super::RecoveredPartition::missing)) and for the whole WAL.
    ///
    /// # Errors
    /// As `open`, if the manifest or superblock is corrupt or there is no WAL.
    pub async fn salvage(disk: D, runtime: R, config: EngineConfig) -> Result<(Self, Recovery), OpenError> {
        Self::open_in(disk, runtime, config, true).await
    }

    async fn open_in(
        disk: D,
        runtime: R,
        config: EngineConfig,
        is_salvage: bool,
    ) -> Result<(Self, Recovery), OpenError> {
        config.wal.check()?;
        if config.held_log_bytes > config.wal.wal_bytes_max / HELD_PART {
            return Err(OpenError::Config {
                reason: "at most a quarter of the WAL can be retained for a reader",
            });
        }
        // A random id tells this run's frames from those that an earlier run left at the same offsets.
        let session = if runtime.mutant_enabled(mutants::RUN_LEFT_OUT) { 0 } else { runtime.random() };
        let (pages, opened) =
            Pages::open_with(disk.clone(), runtime.clone(), config.pages(), config.wal.keys.clone()).await?;
        pages.check_file_system().await;
        let EngineConfig { cluster, node, shard, held_log_bytes, .. } = config;
        let identity = Identity { cluster, node, shard, session, cipher: pages.cipher().cloned() };
        let replayed = replay_wal(&pages, &runtime, &identity, &config, &opened, is_salvage).await;
        if replayed.is_err() {
            // A flush may have left the file growing, and salvage opens it again.
            pages.close().await;
        }
        let (mut replay, mut found, mut recovery) = replayed?;
        let manifest = opened.manifest;
        let mut checkpoint = opened.sequence;
        let bookmarks = manifest.bookmarks.clone().unwrap_or_default();
        let limits = config.pages.limits;
        let wal = config.wal;
        // Tables deleted before the upgrade have left an unknown amount.
        let is_upgrade = checkpoint > 0 && manifest.bookmarks.is_none();
        pages.set_unreturned_blocks(bookmarks.unreturned_blocks.max(is_upgrade.into()));
        replay.partitions.history.pass(session, found.last + 1);
        if is_salvage {
            // Before any segment is reused: the gap is the only other evidence that replicas have forgotten votes.
            checkpoint = persist_damage(&pages, manifest, checkpoint, &mut replay.partitions).await?;
        }
        let (partitions, flushed) = replay.finish(&mut recovery);
        let resumed = find_space(&disk, &wal, &mut found).await?;
        let mut ring = ring_after(&found, &partitions, &wal);
        if is_salvage {
            ring.stop_retaining(ring.current());
        }
        if let Some(End { offset, incarnation }) = resumed {
            recovery.incarnation = incarnation;
            ring.resume(offset, incarnation);
        }
        if held_log_bytes > 0 {
            ring.hold(usize::try_from(held_log_bytes / wal.segment_bytes).unwrap_or(usize::MAX));
            ring.hold_from(bookmarks.tail_segment);
        }
        let log = Log::new(disk.clone(), wal, identity, ring, &found, checkpoint);
        let started = log.commits.wait(found.last + 1);
        let log = Rc::new(RefCell::new(log));
        log.borrow_mut().records.set_budget(partitions.bytes_max());
        let waiters = Waiters::new(runtime.clone());
        let queue = Rc::clone(pages.background());
        runtime.spawn(writer::run(disk, runtime.clone(), queue, Rc::clone(&log), Rc::clone(&waiters)));
        let partitions = RefCell::new(partitions);
        let state = EngineState {
            runtime,
            log,
            partitions,
            pages,
            limits,
            throttle: RefCell::default(),
            flush_reported_ns: Cell::default(),
            waiters,
            refusals: RefCell::default(),
            flush_counts: Cell::default(),
            was_full: Cell::default(),
            awaited_item_bytes: Cell::default(),
            capped_free_peak: Cell::default(),
            state_bytes_max: Cell::new(u64::MAX),
        };
        let engine = Engine::assemble(Rc::new(state), bookmarks.scrub);
        for batch in flushed {
            engine.inner.committer.add_finished(batch);
        }
        let state = Rc::downgrade(&engine.inner.state);
        engine.background().follow_pressure(move || state.upgrade().map_or(1.0, |state| state.pressure()));
        // The first frame of this run makes the truncation final. Nothing is served before it is durable, or another
        // crash could bring back records that the replicas have acted without.
        started.await.map_err(|failed| match failed {
            WalFailed::Disk(error) => error.into(),
            WalFailed::Closed => {
                OpenError::Config { reason: "the executor stopped while the WAL was being opened" }
            }
        })?;
        // That frame also migrates an old WAL. Until then the old release may return, so no checkpoint may have new formats.
        engine.inner.key_rotation.start_key_rotation();
        engine.inner.reclaimer.watch();
        if found.version < FRAME_VERSION_MIN {
            engine.inner.schedule.request_checkpoint();
        }
        Ok((engine, recovery))
    }
}

/// Loads the manifest's partitions and replays the WAL into them.
async fn replay_wal<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    runtime: &R,
    identity: &Identity,
    config: &EngineConfig,
    opened: &OpenedPages,
    is_salvage: bool,
) -> Result<(BoundedReplay<D, R>, RecoveredWal, Recovery), OpenError> {
    let manifest = &opened.manifest;
    let begin_replay = async || {
        let mut partitions = Partitions::new(config.memtable_bytes_max, config.metadata_ns);
        partitions.is_salvage = is_salvage;
        partitions.may_lack_replicas = manifest.may_lack_replicas;
        partitions.history = manifest.history.clone();
        partitions.memo = manifest.memo.clone();
        for row in &manifest.partitions {
            let partition = checkpointed(pages, row.clone(), &mut partitions).await?;
            partitions.insert(row.id, partition);
        }
        Ok::<_, OpenError>(BoundedReplay::new(partitions, pages, runtime, config))
    };
    let mut replay = begin_replay().await?;
    let disk = pages.disk();
    let segment_bytes = config.wal.segment_bytes;
    let segments = manifest.bookmarks.as_ref().map_or(&[][..], |bookmarks| &bookmarks.segments[..]);
    let found = if is_salvage {
        salvage(disk, runtime, identity, segment_bytes, manifest.log_frame, &mut replay).await?
    } else if let Some(found) =
        recover_from(disk, runtime, identity, segment_bytes, segments, &mut replay).await?
    {
        found
    } else {
        // The attempt from a bookmark may have replayed records before it gave up.
        if !segments.is_empty() {
            replay = begin_replay().await?;
        }
        recover(disk, runtime, identity, segment_bytes, &mut replay).await?
    };
    // Each file can be intact and still be outdated, as after a lost write or a partial restore of the directory.
    check_junction(&found, opened.sequence, manifest.log_frame)?;
    let recovery = describe(&found, &mut replay.partitions)?;
    Ok((replay, found, recovery))
}

/// Loads a partition and the caller's state from its manifest row. An unreadable state marks it corrupt.
pub(super) async fn checkpointed<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    checkpoint: ManifestRow,
    partitions: &mut Partitions,
) -> Result<Partition, OpenError> {
    match load(pages, &checkpoint, partitions).await {
        Err(OpenError::Corrupt { .. }) if partitions.is_salvage => {
            let mut partition = Partition::from_checkpoint(checkpoint, None);
            partition.found.miss_description();
            Ok(partition)
        }
        loaded => loaded,
    }
}

/// Persists which partitions are corrupt, unless the manifest already does. Returns the last checkpoint sequence.
async fn persist_damage<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    before: Manifest,
    checkpoint: u64,
    partitions: &mut Partitions,
) -> Result<u64, OpenError> {
    let mut manifest = before.clone();
    manifest.may_lack_replicas = partitions.may_lack_replicas;
    for row in &mut manifest.partitions {
        if partitions.mark_damaged(row) {
            row.mark_damaged();
        }
    }
    if manifest == before {
        return Ok(checkpoint);
    }
    pages.commit_checkpoint(&manifest, &mut Vec::new()).await.map_err(|error| match error {
        SpaceError::Failed(error) => error.into(),
        SpaceError::Full { .. } => {
            DiskError::new("extend", Some(FileId::Pages), 0, &io::ErrorKind::StorageFull.into()).into()
        }
    })
}

pub(super) fn describe(found: &RecoveredWal, partitions: &mut Partitions) -> Result<Recovery, OpenError> {
    let list = partitions.recovered(found.last + 1).map_err(|orphan| {
        let segment = found.live.iter().find(|live| live.sequence == orphan.at.segment);
        OpenError::Corrupt {
            file: segment.map_or(FileId::Segment(0), |segment| segment.file),
            offset: 0,
            expected: orphan.expected.clone(),
            found: format!("{}, in frame {}", orphan.found, orphan.at.frame),
        }
    })?;
    Ok(Recovery {
        partitions: list,
        frames: found.frames,
        entries: partitions.entries_replayed,
        bytes: found.bytes,
        torn_tail: found.torn_tail.clone(),
        incarnation: found.segment_next,
        gaps: found.gaps.clone(),
        may_lack_replicas: partitions.may_lack_replicas,
        ..Recovery::default()
    })
}

/// Makes sure that the run can write: either `found` has a free file afterwards, or this returns where the run resumes the
/// last segment. That uses up the segment's reserve, so a run resumes only on a full disk.
async fn find_space<D: Disk>(
    disk: &D,
    wal: &WalConfig,
    found: &mut RecoveredWal,
) -> Result<Option<End>, DiskError> {
    if !found.free.is_empty() {
        return Ok(None);
    }
    let end = found.end.filter(|end| end.offset + RESUME_BYTES_MIN <= wal.segment_bytes);
    // Even a full WAL gets a segment: without space nothing could be dropped.
    let file = FileId::Segment(found.file_next);
    let Err(error) = disk.create(file, wal.segment_bytes, &Unpaced).await else {
        found.file_next += 1;
        found.free.push(file);
        return Ok(None);
    };
    if !error.is_disk_full() {
        return Err(error);
    }
    let Some(torn_file) = found.torn_file else { return end.map(Some).ok_or(error) };
    found.leaving.retain(|&file| file != torn_file);
    found.free.push(torn_file);
    Ok(None)
}

/// The segments as recovery found them; those that are needed are pinned.
fn ring_after(found: &RecoveredWal, partitions: &Partitions, wal: &WalConfig) -> SegmentRing {
    let files = found.live.len() + found.leaving.len() + found.free.len();
    let files_max = wal.files_max().max(files);
    let mut ring = SegmentRing::new(wal.segment_bytes, files_max, found.file_next, found.segment_next);
    if wal.retains {
        ring.retain();
    }
    ring.set_index(found.index.clone());
    for &segment in &found.live {
        ring.add_live(segment);
    }
    for &file in &found.free {
        ring.add_free(file);
    }
    for &file in &found.leaving {
        ring.add_leaving(found.last + 1, file);
    }
    for partition in partitions.iter() {
        partition.tail.kept_segments().for_each(|segment| ring.pin(segment));
    }
    partitions.pinned_by_removed().for_each(|segment| ring.pin(segment));
    ring
}

/// A partition at its checkpoint, with the caller's state or its spill.
pub(super) async fn load<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    row: &ManifestRow,
    partitions: &mut Partitions,
) -> Result<Partition, OpenError> {
    let Some(reference) = row.state else { return Ok(Partition::from_checkpoint(row.clone(), None)) };
    let state = read_blocks(pages, row, reference).await?;
    if !row.is_spill() {
        return Ok(Partition::from_checkpoint(row.clone(), Some(state)));
    }
    let chunks = spill::decode_index(row, &state)?;
    spill::load(pages, row, partitions.quarantine.chunks.entry(reference.page).or_insert(chunks)).await
}

/// Cross-checks WAL and page file: each records a minimum position of the other.
pub(super) fn check_junction(found: &RecoveredWal, checkpoint: u64, log_frame: u64) -> Result<(), OpenError> {
    let corrupt = |file, expected, found| Err(OpenError::Corrupt { file, offset: 0, expected, found });
    if found.checkpoint > checkpoint {
        let expected = format!("checkpoint {} or later, which the WAL records as durable", found.checkpoint);
        return corrupt(FileId::Pages, expected, format!("checkpoint {checkpoint}"));
    }
    if checkpoint > 0 && found.frames == 0 {
        let expected = format!("the WAL of a shard with {checkpoint} checkpoints");
        return corrupt(FileId::Segment(0), expected, "no frame in any file".to_owned());
    }
    if log_frame > found.last {
        let file = found.live.last().map_or(FileId::Segment(0), |segment| segment.file);
        let expected = format!("frame {log_frame}, which checkpoint {checkpoint} records as durable");
        return corrupt(file, expected, format!("frame {} as the last one", found.last));
    }
    Ok(())
}
