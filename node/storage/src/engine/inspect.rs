//! Offline inspection and verification of a shard's files.
//!
//! It reads what recovery reads, with the same code, plus every tree page. It opens no segment and repairs nothing: the
//! disk it is given discards writes.
//!
//! Frames past the end of the WAL are not a fault unless they were recorded as durable; recovery truncates them. A bad
//! superblock copy is a fault even though recovery rewrites it: unless power failed during a checkpoint commit, it
//! indicates corruption.

use super::open::{check_junction, describe, load};
use super::types::Recovery;
use crate::error::OpenError;
use crate::partition::Partition;
use crate::partitions::Partitions;
use crate::space::anchor::COPY_BLOCKS;
use crate::space::superblock::{Superblock, SuperblockFault};
use crate::space::{ManifestRow, Pages, PagesConfig, SpaceUsed, anchor};
use crate::tree::verify::{VerifyTotals, Walk};
use crate::wal::recovery::{Identity, recover};
use evenkeel_cipher::DataKeys;
use evenkeel_host::{BLOCK_BYTES, Disk, FileId, Runtime};
use evenkeel_model::{ClusterId, NodeId, PartitionId, ShardId};

/// The page file is only read, so it needs no limits.
const STEP_BYTES: u64 = 1 << 20;
const BYTES_MAX: u64 = 1 << 60;
/// Pages are walked without use of the cache.
const CACHE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub struct Inspection {
    /// The cluster, node and shard that wrote the files.
    pub owner: Option<(ClusterId, NodeId, u32)>,
    /// Sequence of the last durable checkpoint.
    pub checkpoint: u64,
    /// Blocks of the page file.
    pub blocks_total: u64,
    /// Which of them are in use.
    pub space: SpaceUsed,
    /// Byte offsets of the superblock copies.
    pub superblock_offsets: [u64; 4],
    /// Byte offsets of the manifest pieces.
    pub manifest_offsets: Vec<u64>,
    pub manifest_blocks: u64,
    /// The manifest's partitions, with the totals from walking their trees.
    pub manifest: Vec<(ManifestRow, VerifyTotals)>,
    /// WAL segment size in bytes; 0 if there is none.
    pub segment_bytes: u64,
    /// Live WAL segments, oldest first: file and segment sequence.
    pub segments: Vec<(FileId, u32)>,
    pub segments_free: usize,
    /// The WAL's contents, if readable.
    pub log: Option<Recovery>,
    /// All faults, each with file, offset and reason.
    pub faults: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// This many bytes of a partition's pages were walked.
    Pages(PartitionId, u64),
    /// The WAL is being read.
    Log,
}

/// Inspects the files of a shard, and the trees page by page if `verify` is set. Nothing may write to the
/// files meanwhile.
///
/// # Errors
/// The device failed, or `keys` do not fit the files. Faults of the files are in the result instead.
pub async fn inspect<D: Disk, R: Runtime>(
    disk: D,
    runtime: R,
    keys: Option<DataKeys>,
    verify: bool,
    mut progress: impl FnMut(Progress),
) -> Result<Inspection, OpenError> {
    let mut found = Inspection {
        superblock_offsets: COPY_BLOCKS.map(|block| block * BLOCK_BYTES as u64),
        segment_bytes: segment_bytes(&disk).await?,
        ..Inspection::default()
    };
    let Some(superblock) = scrub_superblock(&disk, &mut found).await? else { return Ok(found) };
    let config = pages_config(&superblock);
    let (pages, opened) = match Pages::open_with(disk.clone(), runtime.clone(), config, keys).await {
        Ok(opened) => opened,
        Err(fault) => return fault_or_failure(found, fault),
    };
    found.space = pages.used();
    found.manifest_blocks = pages.manifest_blocks();
    let mut partitions = Partitions::new(u64::MAX, u64::MAX);
    let log_frame = opened.manifest.log_frame;
    for checkpoint in opened.manifest.partitions {
        let walked = if verify {
            walk(&pages, &checkpoint, &mut found.faults, &mut progress).await
        } else {
            VerifyTotals::default()
        };
        let partition = match load(&pages, &checkpoint, &mut partitions).await {
            Ok(partition) => partition,
            Err(fault @ (OpenError::Disk(_) | OpenError::Key { .. })) => return Err(fault),
            Err(fault) => {
                found.faults.push(fault.to_string());
                Partition::from_checkpoint(checkpoint.clone(), None)
            }
        };
        found.manifest.push((checkpoint.clone(), walked));
        partitions.insert(checkpoint.id, partition);
    }
    progress(Progress::Log);
    let identity = Identity {
        cluster: config.cluster,
        node: config.node,
        shard: config.shard,
        session: runtime.random(),
        cipher: pages.cipher().cloned(),
    };
    let log = match recover(&disk, &runtime, &identity, found.segment_bytes, &mut partitions).await {
        Ok(log) => log,
        Err(fault) => return fault_or_failure(found, fault),
    };
    found.segments = log.live.iter().map(|segment| (segment.file, segment.sequence)).collect();
    found.segments_free = log.free.len() + log.leaving.len();
    let junction = check_junction(&log, opened.sequence, log_frame);
    found.faults.extend(junction.err().map(|fault| fault.to_string()));
    match describe(&log, &mut partitions) {
        Ok(recovery) => found.log = Some(recovery),
        Err(fault) => found.faults.push(fault.to_string()),
    }
    Ok(found)
}

/// The configuration with which a page file is opened for reading.
pub(super) fn pages_config(superblock: &Superblock) -> PagesConfig {
    PagesConfig {
        cluster: superblock.cluster,
        node: superblock.node,
        shard: ShardId(superblock.shard as u16),
        first_bytes: STEP_BYTES,
        step_bytes: STEP_BYTES,
        bytes_max: BYTES_MAX,
        cache_bytes: CACHE_BYTES,
    }
}

/// A fault of the files ends the inspection and is reported in it; a failure of the device or a key error
/// goes to the caller.
fn fault_or_failure(mut found: Inspection, fault: OpenError) -> Result<Inspection, OpenError> {
    if matches!(fault, OpenError::Disk(_)) || fault.is_key_error() {
        return Err(fault);
    }
    found.faults.push(fault.to_string());
    Ok(found)
}

/// Length of a segment: all are as long as the first one.
pub(super) async fn segment_bytes<D: Disk>(disk: &D) -> Result<u64, OpenError> {
    let files = disk.files().await?;
    Ok(files
        .iter()
        .find_map(|(file, bytes)| matches!(file, FileId::Segment(_)).then_some(*bytes))
        .unwrap_or(0))
}

/// Reads the four superblock copies and reports each corrupt one.
async fn scrub_superblock<D: Disk>(
    disk: &D,
    found: &mut Inspection,
) -> Result<Option<Superblock>, OpenError> {
    let files = disk.files().await?;
    let pages = files.iter().find(|(file, _)| *file == FileId::Pages).map_or(0, |(_, bytes)| *bytes);
    if pages < (COPY_BLOCKS[3] + 1) * BLOCK_BYTES as u64 {
        let fault = format!("{}: expected a page file with a superblock, found {pages} bytes", FileId::Pages);
        found.faults.push(fault);
        return Ok(None);
    }
    for block in COPY_BLOCKS {
        let offset = block * BLOCK_BYTES as u64;
        let copy = disk.read(FileId::Pages, offset, disk.page_buffer(BLOCK_BYTES)).await?;
        if let Err(fault) = Superblock::decode(&copy) {
            found.faults.push(OpenError::from_copy(offset, &fault).to_string());
        }
    }
    match anchor::read(disk).await {
        Ok(Some(anchored)) => {
            let superblock = anchored.superblock;
            found.owner = Some((superblock.cluster, superblock.node, superblock.shard));
            found.manifest_offsets = superblock.pieces.iter().map(|piece| piece.extent.offset()).collect();
            found.checkpoint = superblock.sequence;
            found.blocks_total = superblock.blocks_total;
            Ok(Some(superblock))
        }
        Ok(None) => {
            found.faults.push(format!("{} has no valid superblock", FileId::Pages));
            Ok(None)
        }
        Err(fault @ OpenError::Disk(_)) => Err(fault),
        Err(fault) => {
            found.faults.push(fault.to_string());
            Ok(None)
        }
    }
}

impl OpenError {
    /// What is wrong with one copy of the superblock.
    fn from_copy(offset: u64, fault: &SuperblockFault) -> OpenError {
        let found = match fault {
            SuperblockFault::Absent => "no superblock".to_owned(),
            SuperblockFault::Broken { expected, found } => {
                format!("checksum {found:032x} instead of {expected:032x}")
            }
            SuperblockFault::Unsupported { what, found } => format!("{what} {found}"),
        };
        let expected = "a copy of the superblock".to_owned();
        OpenError::Corrupt { file: FileId::Pages, offset, expected, found }
    }
}

/// Verifies every page of a partition's tree.
async fn walk<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    checkpoint: &ManifestRow,
    faults: &mut Vec<String>,
    progress: &mut impl FnMut(Progress),
) -> VerifyTotals {
    let Some(root) = &checkpoint.root else { return VerifyTotals::default() };
    let mut walk = Walk::new(pages.clone(), root);
    while let Some((page, checked)) = walk.step().await {
        if let Err(fault) = checked {
            let offset = page.extent.offset();
            faults.push(format!(
                "{} at offset {offset}, of partition {}: {fault}",
                FileId::Pages,
                checkpoint.id
            ));
        }
        progress(Progress::Pages(checkpoint.id, walk.walked().bytes));
    }
    walk.walked()
}
