//! The manifest: a shard's partitions, their tree roots and the free blocks.
//!
//! ```text
//! offset  bytes  field
//!      0      4  magic                0x45_4B_43_54, "TCKE" on disk
//!      4      4  format version       2; 3 if there are losses; 4 with sessions and memo, added by every start; 5 if a
//!                                    partition keeps only its log; 6 with bookmarks; 7 for a delta
//!      8      8  sequence             of the checkpoint
//!     16      8  blocks total         length of the page file
//!     24      4  partition count
//!     28      4  flags                bit 0: there may have been partitions that are not known any more
//!     32      8  log frame            all frames up to it were durable before the checkpoint
//!     40         partitions, by rising id
//!                  0   8  id
//!                  8   4  generation
//!                 12   4  meta bytes       bit 31: the partition is damaged; bit 30: it keeps only its log
//!                 16   8  applied slot
//!                 24   8  round, and
//!                 32   4    replica of the greatest ballot promised
//!                 36   4  oldest log segment that is read for it; 2^32-1 if its state is a spill, 2^32-2 if it
//!                         is the spill of a replica that has lost records
//!                 40   8  sequence of the log frame from which on it is read
//!                 48   8  timestamp of the applied entry
//!                 56  16  checksum of the applied entry, which chains the log
//!                 72   8  root: first block; all of the root is 0 while there is no tree
//!                 80   4    blocks
//!                 84   4    reserved, zero
//!                 88   8    checksum of the page
//!                 96   4    height
//!                100   4    oldest key id; 0: plain
//!                104   8    item count
//!                112   8    item bytes
//!                120  16    content hash
//!                136   8  state: first block; all of it is 0 while there is none
//!                144   4    blocks
//!                148   4    reserved, zero
//!                152   8    checksum of the blocks
//!                160   4    bytes; the rest of the blocks is zero
//!                164   4    oldest key id; 0: plain
//!                168      meta
//!                sessions and memo, from version 4 on
//!                  0   4  session count
//!                  4   4  memo bytes
//!                  8      sessions of the log, oldest first: of each 8 bytes for its number, its first frame and its
//!                         last one, which is the first one too as long as the session has no end
//!                         memo: what the owner of the shard wants to find again
//!                bookmarks, from version 6 on
//!                free extents: their number, then of each the distance from the end of the one before
//!                and the length, as variable integers of 7 bits a byte
//!                zeros
//! ```
//!
//! All integers are little-endian. The bytes are split into pieces, one per extent. The superblock holds each piece's
//! checksum, so lost or misdirected writes are detected.
//!
//! This module handles neither the pieces nor the contents of root pages.

use super::{
    Bookmarks, Extent, PageReference,
    codec::{DecodeError, Reader},
    extents::Extents,
    free::ExtentSet,
    superblock::read_reference,
};
use crate::history::{History, Session};
use crate::limits::{MEMO_BYTES_MAX, META_BYTES_MAX};
use evenkeel_model::{Ballot, Generation, MemberKind, PartitionId, Slot, Timestamp};
use std::rc::Rc;

/// The first four bytes of a manifest.
pub const MANIFEST_MAGIC: u32 = 0x454B_4354;
/// Base format version, without data loss flags.
pub const MANIFEST_VERSION: u32 = 2;
/// Adds data loss flags.
const MANIFEST_VERSION_OF_LOSS: u32 = 3;
/// Adds the WAL's session history. Every checkpoint since its introduction includes it.
const MANIFEST_VERSION_OF_SESSIONS: u32 = 4;
/// Adds log replicas.
const MANIFEST_VERSION_OF_LOGS: u32 = 5;
/// Adds bookmarks.
const MANIFEST_VERSION_OF_BOOKMARKS: u32 = 6;
/// Holds only the changes since the previous checkpoint.
pub(super) const MANIFEST_VERSION_OF_DELTA: u32 = 7;

/// Manifest flag: partitions may be missing.
const FLAG_INCOMPLETE: u32 = 1;
/// Marks a corrupt partition; stored in the description length field.
const FLAG_DAMAGED: u32 = 1 << 31;
/// Marks a log replica; stored in the same field.
const FLAG_LOG: u32 = 1 << 30;
const _: () = assert!(META_BYTES_MAX < FLAG_LOG as usize);

/// Log segments that mark a row whose state is a spill. Such a row needs no segment.
const SEGMENT_OF_SPILL: u32 = u32::MAX;
const SEGMENT_OF_DAMAGED_SPILL: u32 = u32::MAX - 1;

/// Size at which a part of an [`EncodedManifest`] is complete.
const PART_BYTES: usize = 24 * 1024;

const HEADER_BYTES: usize = 40;
const PARTITION_BYTES: usize = 168;
const ROOT_BYTES: usize = 64;
const STATE_BYTES: usize = 32;
const STATE_AT: usize = PARTITION_BYTES - STATE_BYTES;

/// The position from which a partition needs the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// The oldest segment with records that are not in the tree.
    pub segment: u32,
    /// The frame of the first pending entry, or the newest frame if there was none. Entries in earlier frames are
    /// obsolete even if their slots are higher: they were overwritten, rewritten, or belong to an earlier incarnation.
    /// All earlier frames were complete when the row was recorded.
    pub frame: u64,
}

/// A partition's tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RootReference {
    /// The root page.
    pub page: PageReference,
    /// Levels of pages below the root; 0 if it is a leaf.
    pub height: u32,
    /// No page of the tree has an older data key; 0 if they are not encrypted.
    pub key_id: u32,
    pub item_count: u64,
    pub item_bytes: u64,
    /// The stored sum of hashes. It includes the images that blind runs hide, so compare only [`Self::content_hash`].
    pub hash_sum: u128,
}

/// The caller's partition state at a slot, stored in separate blocks so that commits need not rewrite it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateReference {
    pub page: PageReference,
    pub bytes: u32,
    /// Neither the blocks nor any that they refer to have an older data key; 0 if they are not encrypted.
    pub key_id: u32,
}

/// A partition's manifest row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestRow {
    pub id: PartitionId,
    pub generation: Generation,
    pub kind: MemberKind,
    /// The caller's description of the partition.
    pub meta: Rc<[u8]>,
    /// The caller's state at the applied slot.
    pub state: Option<StateReference>,
    /// The last slot that is in the tree.
    pub applied: Slot,
    /// The greatest ballot promised.
    pub promised: Ballot,
    /// The timestamp of that slot's entry.
    pub timestamp: Timestamp,
    /// The checksum of that slot's entry, to which later entries chain.
    pub checksum: u128,
    /// Where WAL replay starts.
    pub log: LogPosition,
    /// The tree; none while it is empty.
    pub root: Option<RootReference>,
    /// It has lost acknowledged data and must not be trusted.
    pub is_damaged: bool,
}

/// The manifest: all of a shard's partitions at one checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The WAL is durable up to this frame, including the drop records of omitted partitions.
    pub log_frame: u64,
    /// Records were lost, possibly including entire partitions.
    pub may_lack_replicas: bool,
    /// The sessions that have written the WAL.
    pub history: History,
    /// The caller's shard-level memo.
    pub memo: Rc<[u8]>,
    /// Where work resumes; `None` in the manifests of WAL versions before 5.
    pub bookmarks: Option<Bookmarks>,
    /// By ascending id.
    pub partitions: Vec<ManifestRow>,
}

/// A decoded manifest and its free map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedManifest {
    pub manifest: Manifest,
    /// Blocks used by neither the manifest nor anything it references.
    pub free: ExtentSet,
}

/// A manifest that is being encoded. It is kept in parts, because growing one large buffer would stall the core.
pub(super) struct EncodedManifest {
    pub(super) version: u32,
    parts: Vec<Vec<u8>>,
}

impl EncodedManifest {
    /// Starts with the header, which [`finish`](Self::finish) completes.
    pub(super) fn new(manifest: &Manifest) -> Self {
        let partition_count =
            u32::try_from(manifest.partitions.len()).expect("partitions are counted in u32");
        let mut header = MANIFEST_MAGIC.to_le_bytes().to_vec();
        header.resize(24, 0);
        header.extend(partition_count.to_le_bytes());
        header.extend((if manifest.may_lack_replicas { FLAG_INCOMPLETE } else { 0 }).to_le_bytes());
        header.extend(manifest.log_frame.to_le_bytes());
        assert_eq!(header.len(), HEADER_BYTES);
        EncodedManifest { version: manifest.version_without_rows(), parts: vec![header] }
    }

    pub(super) fn is_delta(&self) -> bool {
        self.version == MANIFEST_VERSION_OF_DELTA
    }

    /// The buffer to append to.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        if self.parts.last().is_none_or(|part| part.len() >= PART_BYTES) {
            self.parts.push(Vec::new());
        }
        self.parts.last_mut().expect("there is a part")
    }

    pub(super) fn bytes(&self) -> usize {
        self.parts.iter().map(Vec::len).sum()
    }

    /// Returns the parts, in order.
    pub(super) fn finish(mut self, sequence: u64, blocks_total: u64) -> Vec<Vec<u8>> {
        let header = &mut self.parts[0];
        header[4..8].copy_from_slice(&self.version.to_le_bytes());
        header[8..16].copy_from_slice(&sequence.to_le_bytes());
        header[16..24].copy_from_slice(&blocks_total.to_le_bytes());
        self.parts
    }
}

impl Manifest {
    /// Encodes what lies between the header and the free map, one row per iteration.
    pub(super) fn encode_body(&self, encoded: &mut EncodedManifest) -> impl Iterator<Item = ()> {
        (0..=self.partitions.len()).map(move |index| match self.partitions.get(index) {
            Some(row) => {
                let is_rising = self.partitions[..index].last().is_none_or(|last| last.id < row.id);
                assert!(is_rising, "partitions come by rising id, each once");
                encoded.version = encoded.version.max(row.version());
                row.encode(encoded.tail());
            }
            None if encoded.version >= MANIFEST_VERSION_OF_SESSIONS => {
                encode_sessions(&self.history, &self.memo, encoded.tail());
                if let Some(bookmarks) = &self.bookmarks {
                    bookmarks.encode(encoded.tail());
                }
            }
            None => {}
        })
    }

    /// Encodes the manifest of checkpoint `sequence` in one step, with the free map of `extents`.
    #[cfg(test)]
    pub(super) fn encode(&self, sequence: u64, extents: &Extents) -> Vec<u8> {
        let mut encoded = EncodedManifest::new(self);
        self.encode_body(&mut encoded).for_each(drop);
        extents.free_map().encode(encoded.tail());
        encoded.finish(sequence, extents.blocks_total()).concat()
    }

    /// The lowest version that can express all of it.
    fn version(&self) -> u32 {
        self.partitions.iter().map(ManifestRow::version).fold(self.version_without_rows(), u32::max)
    }

    fn version_without_rows(&self) -> u32 {
        if self.bookmarks.is_some() {
            return MANIFEST_VERSION_OF_BOOKMARKS;
        }
        if !self.history.0.is_empty() || !self.memo.is_empty() {
            return MANIFEST_VERSION_OF_SESSIONS;
        }
        if self.may_lack_replicas { MANIFEST_VERSION_OF_LOSS } else { MANIFEST_VERSION }
    }

    /// Decodes a manifest, which must match checkpoint `sequence` and a file of `blocks_total`.
    pub fn decode(bytes: &[u8], sequence: u64, blocks_total: u64) -> Result<DecodedManifest, DecodeError> {
        let reader = &mut Reader::new(bytes);
        let (manifest, version) = Manifest::decode_body(reader, sequence, blocks_total)?;
        let free = Extents::decode_free(reader, blocks_total)?;
        if let Some(extent) = manifest.extents().find(|&extent| free.overlaps(&extent.into())) {
            return Err(reader.fault("free extent", extent.first_block));
        }
        reader.rest_is_zero("trailing bytes of the manifest")?;
        if manifest.version() != version {
            return Err(reader.fault("format version, given the manifest's content,", version.into()));
        }
        Ok(DecodedManifest { manifest, free })
    }

    /// Decodes everything before the free map. Also returns the format version.
    pub(super) fn decode_body(
        reader: &mut Reader<'_>,
        sequence: u64,
        blocks_total: u64,
    ) -> Result<(Manifest, u32), DecodeError> {
        reader.expect_u32(MANIFEST_MAGIC, "magic")?;
        let version = reader.u32("format version")?;
        if !(MANIFEST_VERSION..=MANIFEST_VERSION_OF_DELTA).contains(&version) {
            return Err(reader.fault("format version", version.into()));
        }
        let has_loss_flags = version >= MANIFEST_VERSION_OF_LOSS;
        for (what, expected) in [("sequence", sequence), ("blocks total", blocks_total)] {
            let found = reader.u64(what)?;
            if found != expected {
                return Err(reader.fault(what, found));
            }
        }
        let partition_count = reader.u32("partition count")?;
        let flags = reader.u32("flags")?;
        if flags & !FLAG_INCOMPLETE != 0 || flags != 0 && !has_loss_flags {
            return Err(reader.fault("flags", flags.into()));
        }
        let log_frame = reader.u64("log frame")?;
        let mut partitions: Vec<ManifestRow> = Vec::new();
        for _ in 0..partition_count {
            let partition = ManifestRow::decode(reader, blocks_total, version)?;
            if partitions.last().is_some_and(|last| last.id >= partition.id) {
                return Err(reader.fault("order of partitions", partition.id.0));
            }
            partitions.push(partition);
        }
        let (history, memo) = if version >= MANIFEST_VERSION_OF_SESSIONS {
            decode_sessions(reader)?
        } else {
            Default::default()
        };
        let bookmarks =
            (version >= MANIFEST_VERSION_OF_BOOKMARKS).then(|| Bookmarks::decode(reader)).transpose()?;
        let may_lack_replicas = flags & FLAG_INCOMPLETE != 0;
        Ok((Manifest { log_frame, may_lack_replicas, history, memo, bookmarks, partitions }, version))
    }

    /// The extents that the rows refer to.
    pub(super) fn extents(&self) -> impl Iterator<Item = Extent> {
        let pages = |row: &ManifestRow| [row.root.map(|root| root.page), row.state.map(|state| state.page)];
        self.partitions.iter().flat_map(pages).flatten().map(|page| page.extent)
    }
}

impl ManifestRow {
    /// The lowest manifest version that can express it.
    fn version(&self) -> u32 {
        match (self.kind, self.is_damaged) {
            (MemberKind::Log, _) => MANIFEST_VERSION_OF_LOGS,
            (_, true) => MANIFEST_VERSION_OF_LOSS,
            (_, false) => MANIFEST_VERSION,
        }
    }

    /// Whether its tree or state may need a data key older than `key_id`.
    pub(crate) fn uses_key_below(&self, key_id: u32) -> bool {
        self.root.is_some_and(|root| root.key_id < key_id)
            || self.state.is_some_and(|state| state.key_id < key_id)
    }

    /// Whether the state is a spill: the unflushed state of a quarantined partition.
    pub fn is_spill(&self) -> bool {
        self.log.segment >= SEGMENT_OF_DAMAGED_SPILL
    }

    /// Whether tree and spill together lack nothing.
    pub(crate) fn is_intact_spill(&self) -> bool {
        self.log.segment == SEGMENT_OF_SPILL
    }

    /// Makes a spill the state. The row is flagged as damaged, so a release that knows no spills keeps it unchanged, and
    /// neither serves nor votes with the incomplete tree.
    pub(crate) fn set_spill(&mut self, index: StateReference) {
        self.log.segment = if self.is_damaged { SEGMENT_OF_DAMAGED_SPILL } else { SEGMENT_OF_SPILL };
        self.state = Some(index);
        self.is_damaged = true;
    }

    /// Records that the partition has lost something acknowledged.
    pub(crate) fn mark_damaged(&mut self) {
        self.is_damaged = true;
        self.log.segment = self.log.segment.min(SEGMENT_OF_DAMAGED_SPILL);
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        let meta_bytes =
            u32::try_from(self.meta.len()).ok().filter(|count| *count as usize <= META_BYTES_MAX);
        let meta_bytes = meta_bytes.expect("descriptions are limited where they come in");
        bytes.extend(self.id.0.to_le_bytes());
        bytes.extend(self.generation.0.to_le_bytes());
        let damaged = if self.is_damaged { FLAG_DAMAGED } else { 0 };
        let log = if self.kind == MemberKind::Log { FLAG_LOG } else { 0 };
        bytes.extend((meta_bytes | damaged | log).to_le_bytes());
        bytes.extend(self.applied.0.to_le_bytes());
        bytes.extend(self.promised.round.to_le_bytes());
        bytes.extend(self.promised.replica.to_le_bytes());
        bytes.extend(self.log.segment.to_le_bytes());
        bytes.extend(self.log.frame.to_le_bytes());
        bytes.extend(self.timestamp.0.to_le_bytes());
        bytes.extend(self.checksum.to_le_bytes());
        if let Some(root) = &self.root {
            encode_page(root.page, bytes);
            bytes.extend(root.height.to_le_bytes());
            bytes.extend(root.key_id.to_le_bytes());
            bytes.extend(root.item_count.to_le_bytes());
            bytes.extend(root.item_bytes.to_le_bytes());
            bytes.extend(root.hash_sum.to_le_bytes());
        }
        bytes.resize(start + STATE_AT, 0);
        if let Some(state) = &self.state {
            encode_page(state.page, bytes);
            bytes.extend(state.bytes.to_le_bytes());
            bytes.extend(state.key_id.to_le_bytes());
        }
        bytes.resize(start + PARTITION_BYTES, 0);
        bytes.extend(&self.meta[..]);
    }

    fn decode(reader: &mut Reader<'_>, blocks_total: u64, version: u32) -> Result<Self, DecodeError> {
        let id = PartitionId(reader.u64("partition")?);
        let generation = Generation(reader.u32("generation")?);
        let length = reader.u32("meta bytes")?;
        let is_damaged = version >= MANIFEST_VERSION_OF_LOSS && length & FLAG_DAMAGED != 0;
        let is_log = version >= MANIFEST_VERSION_OF_LOGS && length & FLAG_LOG != 0;
        let without = |flag: u32, is_set: bool| if is_set { !flag } else { u32::MAX };
        let meta_bytes = (length & without(FLAG_DAMAGED, is_damaged) & without(FLAG_LOG, is_log)) as usize;
        if meta_bytes > META_BYTES_MAX {
            return Err(reader.fault("meta bytes", meta_bytes as u64));
        }
        let applied = Slot(reader.u64("applied slot")?);
        let promised = Ballot { round: reader.u64("ballot")?, replica: reader.u32("ballot")? };
        let log = LogPosition { segment: reader.u32("segment")?, frame: reader.u64("log frame")? };
        let timestamp = Timestamp(reader.u64("timestamp")?);
        let checksum = reader.u128("checksum")?;
        let root = decode_root(reader, blocks_total)?;
        let state = decode_state(reader, blocks_total)?;
        let meta = Rc::from(reader.take(meta_bytes, "meta")?);
        Ok(ManifestRow {
            id,
            generation,
            kind: if is_log { MemberKind::Log } else { MemberKind::Storage },
            meta,
            state,
            applied,
            promised,
            timestamp,
            checksum,
            log,
            root,
            is_damaged,
        })
    }
}

fn encode_sessions(history: &History, memo: &[u8], bytes: &mut Vec<u8>) {
    let count = u32::try_from(history.0.len()).expect("few runs are remembered");
    let memo_bytes = u32::try_from(memo.len()).expect("memos are limited where they come in");
    bytes.extend(count.to_le_bytes());
    bytes.extend(memo_bytes.to_le_bytes());
    for Session { id, first, last } in &history.0 {
        for field in [id, first, last] {
            bytes.extend(field.to_le_bytes());
        }
    }
    bytes.extend(memo);
}

fn decode_sessions(reader: &mut Reader<'_>) -> Result<(History, Rc<[u8]>), DecodeError> {
    let count = reader.u32("run count")?;
    let memo_bytes = reader.u32("memo bytes")? as usize;
    if memo_bytes > MEMO_BYTES_MAX {
        return Err(reader.fault("memo bytes", memo_bytes as u64));
    }
    let mut sessions = Vec::new();
    for _ in 0..count {
        let id = reader.u64("run")?;
        let first = reader.u64("first frame")?;
        let last = reader.u64("last frame")?;
        sessions.push(Session { id, first, last });
    }
    Ok((History(sessions), Rc::from(reader.take(memo_bytes, "memo")?)))
}

pub(super) fn encode_page(page: PageReference, bytes: &mut Vec<u8>) {
    let Extent { first_block, blocks } = page.extent;
    bytes.extend(first_block.to_le_bytes());
    bytes.extend(blocks.to_le_bytes());
    bytes.extend([0; 4]);
    bytes.extend(page.checksum.to_le_bytes());
}

fn decode_state(reader: &mut Reader<'_>, blocks_total: u64) -> Result<Option<StateReference>, DecodeError> {
    let bytes = reader.take(STATE_BYTES, "state")?;
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let state = &mut Reader::new(bytes);
    let page = read_reference(state, blocks_total)?;
    let bytes = state.u32("state bytes")?;
    let key_id = state.u32("key id")?;
    if bytes as usize > page.extent.bytes() {
        return Err(state.fault("state bytes", bytes.into()));
    }
    Ok(Some(StateReference { page, bytes, key_id }))
}

fn decode_root(reader: &mut Reader<'_>, blocks_total: u64) -> Result<Option<RootReference>, DecodeError> {
    let bytes = reader.take(ROOT_BYTES, "root")?;
    if bytes.iter().all(|byte| *byte == 0) {
        return Ok(None);
    }
    let root = &mut Reader::new(bytes);
    let page = read_reference(root, blocks_total)?;
    let height = root.u32("height")?;
    let key_id = root.u32("key id")?;
    let item_count = root.u64("item count")?;
    let item_bytes = root.u64("item bytes")?;
    let hash_sum = root.u128("content hash")?;
    Ok(Some(RootReference { page, height, key_id, item_count, item_bytes, hash_sum }))
}

#[cfg(test)]
#[path = "manifest_tests.rs"]
mod tests;
