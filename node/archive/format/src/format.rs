//! The format of archive objects.
//!
//! ```text
//! offset  bytes  field                  all little-endian
//!      0      4  `EVKA`
//!      4      2  version                1
//!      6      1  kind                   1 log, 2 part, 3 snapshot
//!      7      1  compression            0 for none
//!      8      4  encryption key         0 for none
//!     12      4  generation
//!     16     16  cluster
//!     32      8  table
//!     40      8  partition
//!     48      8  body length
//!     56      8  0
//!     64     16  checksum: xxh3-128 of the first 64 bytes and the body. At this offset in every version
//!     80         body
//!
//! log       first slot u64, last slot u64, checksum of the preceding entry u128, then the entries' WAL records, with the
//!           fields that differ between members normalised: ballot 0, known to be chosen
//! part      items in ascending key order: key bytes u16, image bytes u32, key, image
//! snapshot  slot u64, its checksum u128, greatest timestamp u64, sum of the items' hashes u128, items u64,
//!           bytes of items u64, writer u64, parts u32; then for each part items u64, key bytes u16, its first key
//! ```
//!
//! The same entries therefore produce the same object on every replica.

use crate::limits::PART_BYTES;
use crate::names::{Folder, LogName, PartName, SnapshotName};
use bytes::Bytes;
use evenkeel_host::join::run_inline;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::log::entry_metadata::children_of;
use evenkeel_model::log::record::{
    RecordFault, RecordHeader, RecordView, read_record, record_bytes, write_record,
};
use evenkeel_model::log::{PayloadView, Position, item_hash};
use evenkeel_model::{Ballot, ClusterId, Generation, PartitionId, Slot, TableId, Timestamp};
use std::iter::from_fn;
use xxhash_rust::xxh3::Xxh3;

/// Bytes before the body of an object.
pub const HEADER_BYTES: usize = 80;
const CHECKSUM_AT: usize = 64;
const MAGIC: [u8; 4] = *b"EVKA";
/// Begins an encrypted object. Readers see it only if the object is too damaged to decrypt.
pub const ENCRYPTED_MAGIC: [u8; 4] = *b"EVKE";
const VERSION: u16 = 1;
/// Bytes before the records of a log.
const LOG_HEADER_BYTES: usize = 32;
/// Bytes checksummed between two chances to yield.
const STEP_BYTES: usize = 64 * 1024;
/// The image length that marks a tombstone.
const DELETED: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    /// Entries.
    Log = 1,
    /// Items.
    Part = 2,
    /// A snapshot manifest.
    Base = 3,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub folder: Folder,
    pub generation: Generation,
    pub kind: ObjectKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// It is intact, but written by a newer version.
    #[error("it was written by a later version of Evenkeel: its {what} is {found}")]
    Newer { what: &'static str, found: u64 },
    /// It is corrupt or does not match its name.
    #[error("{0}")]
    Corrupt(&'static str),
}

const SHORT: FormatError = FormatError::Corrupt("it is truncated");
const OTHER: FormatError = FormatError::Corrupt("its content does not match its name");

impl From<RecordFault> for FormatError {
    fn from(RecordFault { what, found }: RecordFault) -> FormatError {
        FormatError::Newer { what, found }
    }
}

/// Takes a number from the front, as its bytes.
fn take<const BYTES: usize>(rest: &mut &[u8]) -> Result<[u8; BYTES], FormatError> {
    let (taken, behind) = rest.split_first_chunk().ok_or(SHORT)?;
    *rest = behind;
    Ok(*taken)
}

/// Takes bytes from the front.
fn take_bytes<'a>(rest: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], FormatError> {
    let (taken, behind) = rest.split_at_checked(bytes).ok_or(SHORT)?;
    *rest = behind;
    Ok(taken)
}

fn take_u64(rest: &mut &[u8]) -> Result<u64, FormatError> {
    take(rest).map(u64::from_le_bytes)
}

fn checksum(head: &[u8], body: &[u8]) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(head);
    hasher.update(body);
    hasher.digest128()
}

/// Starts an object, reserving space for its header.
fn begin() -> Vec<u8> {
    vec![0; HEADER_BYTES]
}

/// Fills in the header once the body is written.
async fn seal(mut object: Vec<u8>, header: Header, pause: impl AsyncFn()) -> Bytes {
    let Header { folder, generation, kind } = header;
    let (head, body) = object.split_at_mut(HEADER_BYTES);
    head[0..4].copy_from_slice(&MAGIC);
    head[4..6].copy_from_slice(&VERSION.to_le_bytes());
    head[6] = kind as u8;
    head[12..16].copy_from_slice(&generation.0.to_le_bytes());
    head[16..32].copy_from_slice(&folder.cluster.0.to_le_bytes());
    head[32..40].copy_from_slice(&folder.table.0.to_le_bytes());
    head[40..48].copy_from_slice(&folder.partition.0.to_le_bytes());
    head[48..56].copy_from_slice(&(body.len() as u64).to_le_bytes());
    let mut hasher = Box::new(Xxh3::new());
    hasher.update(&head[..CHECKSUM_AT]);
    for step in body.chunks(STEP_BYTES) {
        pause().await;
        hasher.update(step);
    }
    head[CHECKSUM_AT..].copy_from_slice(&hasher.digest128().to_le_bytes());
    object.into()
}

/// Verifies an object and returns its header and body.
///
/// # Errors
/// It is damaged, or a later version has written it.
pub fn open(object: &Bytes) -> Result<(Header, Bytes), FormatError> {
    let (head, body) = object.split_at_checked(HEADER_BYTES).ok_or(SHORT)?;
    if head[..4] != MAGIC && head[..4] != ENCRYPTED_MAGIC {
        return Err(FormatError::Corrupt("it has no archive object header"));
    }
    if head[CHECKSUM_AT..] != checksum(&head[..CHECKSUM_AT], body).to_le_bytes() {
        return Err(FormatError::Corrupt("its checksum is wrong"));
    }
    let mut rest = &head[4..CHECKSUM_AT];
    let version = u16::from_le_bytes(take(&mut rest)?);
    let [kind, packed]: [u8; 2] = take(&mut rest)?;
    let key = u32::from_le_bytes(take(&mut rest)?);
    let kind = match kind {
        1 => Some(ObjectKind::Log),
        2 => Some(ObjectKind::Part),
        3 => Some(ObjectKind::Base),
        _ => None,
    };
    let later = |what, found| FormatError::Newer { what, found };
    if version != VERSION {
        return Err(later("version", version.into()));
    }
    if (packed, key) != (0, 0) {
        return Err(later("compression or encryption method", u64::from(packed) << 32 | u64::from(key)));
    }
    let kind = kind.ok_or_else(|| later("kind", head[6].into()))?;
    let generation = Generation(u32::from_le_bytes(take(&mut rest)?));
    let cluster = ClusterId(u128::from_le_bytes(take(&mut rest)?));
    let table = TableId(take_u64(&mut rest)?);
    let partition = PartitionId(take_u64(&mut rest)?);
    let folder = Folder { cluster, table, partition };
    Ok((Header { folder, generation, kind }, object.slice(HEADER_BYTES..)))
}

/// The body of an object that should be of this kind, in this folder.
fn open_as(kind: ObjectKind, folder: Folder, object: &Bytes) -> Result<Bytes, FormatError> {
    let (header, body) = open(object)?;
    if (header.kind, header.folder) == (kind, folder) { Ok(body) } else { Err(OTHER) }
}

/// Appends an entry's record in archive format.
pub fn add_record(records: &mut Vec<u8>, record: &RecordView<'_>) {
    let RecordView { header, checksum, payload } = *record;
    let payload = &*evenkeel_model::log::record::canonical(payload);
    let header = RecordHeader { ballot: Ballot::default(), chosen: header.slot, is_rewrite: false, ..header };
    let from = records.len();
    let bytes = record_bytes(payload.len());
    records.resize(from + bytes, 0);
    write_record(&mut records[from..], &header, checksum, payload.len(), |room| {
        room.copy_from_slice(payload)
    });
}

/// Encodes the entries after a position as a log object. `records` come from [`add_record`].
///
/// # Panics
/// If they are empty or not consecutive.
pub fn encode_log(
    folder: Folder,
    generation: Generation,
    before: Position,
    records: &[u8],
) -> (LogName, Bytes) {
    run_inline(encode_log_in(Vec::new(), folder, generation, before, records, async || {}))
}

/// The size of a log object with this many bytes of records.
pub const fn log_object_bytes(record_bytes: usize) -> usize {
    HEADER_BYTES + LOG_HEADER_BYTES + record_bytes
}

/// Like [`encode_log`], but reuses a buffer, and calls `pause` between short steps.
pub async fn encode_log_in(
    mut object: Vec<u8>,
    folder: Folder,
    generation: Generation,
    before: Position,
    records: &[u8],
    pause: impl AsyncFn(),
) -> (LogName, Bytes) {
    let mut last = None;
    let mut time = Timestamp(0);
    let mut rest = records;
    while !rest.is_empty() {
        let (record, taken) = read_record(rest).expect("these records were written here");
        let slot = last.map_or(before.slot, |last: RecordView<'_>| last.header.slot);
        assert_eq!(record.header.slot, slot.next(), "entries follow each other");
        time = time.max(record.header.timestamp);
        (last, rest) = (Some(record), &rest[taken..]);
        pause().await;
    }
    let last = last.expect("an object holds an entry");
    let name = LogName {
        last: last.header.slot,
        first: before.slot.next(),
        time,
        before: before.checksum,
        after: last.checksum,
        is_end: ends_log(folder.partition, &last),
        key: None,
    };
    object.clear();
    // Round up, so that objects of similar size can reuse the buffer.
    object.reserve_exact(log_object_bytes(records.len().next_power_of_two()));
    object.resize(HEADER_BYTES, 0);
    object.extend(name.first.0.to_le_bytes());
    object.extend(name.last.0.to_le_bytes());
    object.extend(name.before.to_le_bytes());
    for step in records.chunks(STEP_BYTES) {
        pause().await;
        object.extend_from_slice(step);
    }
    (name, seal(object, Header { folder, generation, kind: ObjectKind::Log }, pause).await)
}

/// Whether this is the split entry that ends the partition's log.
fn ends_log(partition: PartitionId, entry: &RecordView<'_>) -> bool {
    let metadata = PayloadView::read(entry.payload).map(|payload| payload.metadata()).unwrap_or_default();
    children_of(entry.header.has_kind, metadata).is_some_and(|[left, _]| left.parent == Some(partition))
}

/// Entries from an archive.
#[derive(Clone, Debug)]
pub struct Log {
    before: Position,
    records: Bytes,
}

impl Log {
    /// Checks an object against its name.
    pub fn open(name: &LogName, folder: Folder, object: &Bytes) -> Result<Log, FormatError> {
        let body = open_as(ObjectKind::Log, folder, object)?;
        let mut rest = &body[..];
        let first = Slot(take_u64(&mut rest)?);
        let last = Slot(take_u64(&mut rest)?);
        let before = u128::from_le_bytes(take(&mut rest)?);
        if (first, last, before) != (name.first, name.last, name.before) {
            return Err(OTHER);
        }
        let slot = Slot(first.0.checked_sub(1).ok_or(OTHER)?);
        Ok(Log { before: Position { slot, checksum: before }, records: body.slice(LOG_HEADER_BYTES..) })
    }

    /// The entry before the first one.
    pub fn before(&self) -> Position {
        self.before
    }

    /// The records of the entries, in order. Whether each continues the one before is for the caller to check.
    pub fn records(&self) -> impl Iterator<Item = Result<RecordView<'_>, FormatError>> {
        let mut rest = &self.records[..];
        from_fn(move || {
            if rest.is_empty() {
                return None;
            }
            match read_record(rest) {
                Ok((record, taken)) => {
                    rest = &rest[taken..];
                    Some(Ok(record))
                }
                Err(fault) => {
                    // Parsing cannot continue after an unreadable record.
                    rest = &[];
                    Some(Err(fault.into()))
                }
            }
        })
    }
}

/// An item as it is stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// Its encoded key.
    pub key: Box<[u8]>,
    /// Its image.
    pub image: Box<[u8]>,
}

/// Appends an item or a tombstone in part format.
pub fn add_item(items: &mut Vec<u8>, key: &[u8], image: Option<&[u8]>) {
    let key_bytes = u16::try_from(key.len()).expect("keys are within the model's limit");
    let image_bytes = image.map_or(DELETED, |image| {
        u32::try_from(image.len())
            .ok()
            .filter(|bytes| *bytes != DELETED)
            .expect("items are smaller than 4 GiB")
    });
    items.extend(key_bytes.to_le_bytes());
    items.extend(image_bytes.to_le_bytes());
    items.extend_from_slice(key);
    items.extend_from_slice(image.unwrap_or_default());
}

/// Takes an item from the front: its key, and its image unless it is deleted.
///
/// # Errors
/// The bytes end too early.
pub fn take_item<'a>(rest: &mut &'a [u8]) -> Result<(&'a [u8], Option<&'a [u8]>), FormatError> {
    let key_bytes = u16::from_le_bytes(take(rest)?);
    let image_bytes = u32::from_le_bytes(take(rest)?);
    let key = take_bytes(rest, key_bytes.into())?;
    let image = (image_bytes != DELETED).then(|| take_bytes(rest, image_bytes as usize)).transpose()?;
    Ok((key, image))
}

/// The items of a part, for [`take_item`].
pub fn open_part(folder: Folder, object: &Bytes) -> Result<Bytes, FormatError> {
    open_as(ObjectKind::Part, folder, object)
}

/// A part's entry in a snapshot manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotPart {
    pub name: PartName,
    pub items: u64,
    /// The key of the first one.
    pub first: Box<[u8]>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotManifest {
    /// The last entry that it includes.
    pub at: Position,
    /// The greatest timestamp up to there.
    pub time: Timestamp,
    /// The sum of the hashes of its items ([`item_hash`]).
    pub hash: u128,
    pub items: u64,
    /// The items' size by DynamoDB's rules, in bytes.
    pub bytes: u64,
    /// Its parts, in the order of their keys.
    pub parts: Vec<SnapshotPart>,
}

impl SnapshotManifest {
    /// Checks an object against its name.
    pub fn open(
        name: &SnapshotName,
        folder: Folder,
        object: &Bytes,
    ) -> Result<SnapshotManifest, FormatError> {
        let body = open_as(ObjectKind::Base, folder, object)?;
        let mut rest = &body[..];
        let at =
            Position { slot: Slot(take_u64(&mut rest)?), checksum: u128::from_le_bytes(take(&mut rest)?) };
        let time = Timestamp(take_u64(&mut rest)?);
        let hash = u128::from_le_bytes(take(&mut rest)?);
        let items = take_u64(&mut rest)?;
        let bytes = take_u64(&mut rest)?;
        let writer = take_u64(&mut rest)?;
        if (at.slot, at.checksum, time, writer) != (name.slot, name.checksum, name.time, name.writer) {
            return Err(OTHER);
        }
        let mut parts = Vec::new();
        for number in 0..u32::from_le_bytes(take(&mut rest)?) {
            let items = take_u64(&mut rest)?;
            let key_bytes = u16::from_le_bytes(take(&mut rest)?);
            let first = take_bytes(&mut rest, key_bytes.into())?.into();
            parts.push(SnapshotPart { name: PartName { slot: at.slot, writer, number }, items, first });
        }
        if rest.is_empty() {
            Ok(SnapshotManifest { at, time, hash, items, bytes, parts })
        } else {
            Err(OTHER)
        }
    }
}

/// Builds the parts of a snapshot.
#[derive(Debug)]
pub struct PartBuilder {
    folder: Folder,
    generation: Generation,
    slot: Slot,
    writer: u64,
    /// The current part, including header space, and its item count.
    part: Vec<u8>,
    part_items: u64,
    /// The completed parts and the current one.
    parts: Vec<SnapshotPart>,
    last: Vec<u8>,
    hash: u128,
    bytes: u64,
}

impl PartBuilder {
    /// Starts a snapshot as of a slot. `writer` is random.
    pub fn new(folder: Folder, generation: Generation, slot: Slot, writer: u64) -> PartBuilder {
        PartBuilder {
            folder,
            generation,
            slot,
            writer,
            part: begin(),
            part_items: 0,
            parts: Vec::new(),
            last: Vec::new(),
            hash: 0,
            bytes: 0,
        }
    }

    /// Adds an item. Returns the current part if it is now full.
    ///
    /// # Panics
    /// If the key does not follow the one before.
    pub fn add(&mut self, key: &[u8], image: &[u8]) -> Option<(PartName, Bytes)> {
        self.push(key, image).then(|| run_inline(self.end_part(async || {}))).flatten()
    }

    /// Like [`add`](Self::add), but only returns whether the caller must [end the part](Self::end_part).
    pub fn push(&mut self, key: &[u8], image: &[u8]) -> bool {
        assert!(self.last.as_slice() < key, "a base has its items in rising order");
        if self.part_items == 0 {
            let number = u32::try_from(self.parts.len()).expect("parts are megabytes");
            let name = PartName { slot: self.slot, writer: self.writer, number };
            self.parts.push(SnapshotPart { name, items: 0, first: key.into() });
        }
        self.last.clear();
        self.last.extend_from_slice(key);
        if self.part.len() > STEP_BYTES && self.part.capacity() < PART_BYTES {
            // Doubling would copy megabytes at once.
            self.part.reserve_exact(PART_BYTES + PART_BYTES / 8);
        }
        add_item(&mut self.part, key, Some(image));
        self.part_items += 1;
        self.hash = self.hash.wrapping_add(item_hash(key, image));
        self.bytes += stored_item_bytes(image);
        self.part.len() >= HEADER_BYTES + PART_BYTES
    }

    /// Completes the part that is being filled, if there is one. Calls `pause` between short steps.
    pub async fn end_part(&mut self, pause: impl AsyncFn()) -> Option<(PartName, Bytes)> {
        let part = self.parts.last_mut().filter(|_| self.part_items > 0)?;
        part.items = std::mem::take(&mut self.part_items);
        let folder = self.folder;
        let generation = self.generation;
        let object = std::mem::replace(&mut self.part, begin());
        Some((part.name, seal(object, Header { folder, generation, kind: ObjectKind::Part }, pause).await))
    }

    /// Returns the last part, if any, and the manifest, which must be stored after all parts. `at` is the snapshot's
    /// last entry, `time` the greatest timestamp up to it.
    ///
    /// # Panics
    /// If `at` is not the slot the snapshot was started with.
    pub fn finish(
        mut self,
        at: Position,
        time: Timestamp,
        is_verified: bool,
    ) -> (Option<(PartName, Bytes)>, (SnapshotName, Bytes)) {
        assert_eq!(at.slot, self.slot, "a base is as of one slot");
        let last = run_inline(self.end_part(async || {}));
        let PartBuilder { folder, generation, writer, parts, hash, bytes, .. } = self;
        let items: u64 = parts.iter().map(|part| part.items).sum();
        let count = u32::try_from(parts.len()).expect("parts are megabytes");
        let mut object = begin();
        object.extend(at.slot.0.to_le_bytes());
        object.extend(at.checksum.to_le_bytes());
        object.extend(time.0.to_le_bytes());
        object.extend(hash.to_le_bytes());
        for number in [items, bytes, writer] {
            object.extend(number.to_le_bytes());
        }
        object.extend(count.to_le_bytes());
        for part in &parts {
            let key_bytes = u16::try_from(part.first.len()).expect("keys are within the model's limit");
            object.extend(part.items.to_le_bytes());
            object.extend(key_bytes.to_le_bytes());
            object.extend_from_slice(&part.first);
        }
        let name =
            SnapshotName { slot: at.slot, time, checksum: at.checksum, writer, is_verified, key: None };
        (
            last,
            (
                name,
                run_inline(seal(object, Header { folder, generation, kind: ObjectKind::Base }, async || {})),
            ),
        )
    }
}

#[cfg(test)]
mod tests;
