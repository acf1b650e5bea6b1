//! Reads the rows of a stopped shard without starting an engine.
//!
//! The WAL is replayed into memtables as at a start, and salvaged if it is damaged. Trees are read one leaf at a time.
//! As for [`inspect`](super::inspect), the disk must discard writes.

use super::inspect::{pages_config, segment_bytes};
use super::open::{check_junction, checkpointed, describe};
use super::{Counts, KeyAndImage, Operation, Position, Recovery};
use crate::PayloadView;
use crate::error::OpenError;
use crate::partitions::Partitions;
use crate::space::{Pages, anchor};
use crate::tree::{Cursor, RangeHint};
use crate::wal::record::{RecordHeader, RecordKind, RecordView};
use crate::wal::recovery::{Identity, RecordLocation, Replay, ReplayFault, recover};
use crate::wal::salvage::salvage;
use evenkeel_cipher::DataKeys;
use evenkeel_host::{Disk, FileId, Runtime};
use evenkeel_model::{ClusterId, PartitionId, ShardAddr};

pub use crate::tree::{DamagedRange, PageCorrector, PageProof, Surroundings, UncertainEntry, UnreadablePage};

/// Sees every entry in the WAL, chosen or not, at least once.
pub type EntryObserver<'a> = dyn FnMut(&RecordHeader, &PayloadView<'_>) + 'a;

/// The applied state of a stopped shard.
pub struct OfflineShard<D: Disk, R: Runtime> {
    /// The cluster that wrote the files.
    pub cluster: ClusterId,
    /// The node and shard that wrote them.
    pub addr: ShardAddr,
    pages: Pages<D, R>,
    partitions: Partitions,
}

/// The first part of a key range: as much as lies within one leaf or unreadable page of each layer.
pub struct Chunk {
    /// The rows in the tree, in key order, or what is left of them.
    pub flushed: Result<Vec<KeyAndImage>, DamagedRange>,
    /// The images in the tree that newer entries replace, by key and then oldest first.
    pub hidden: Vec<KeyAndImage>,
    /// The newer rows and tombstones in the memtable.
    pub unflushed: Vec<Operation>,
    /// Where the next chunk starts; `None` at the end of the range.
    pub next: Option<Vec<u8>>,
}

impl Chunk {
    /// The rows that are known to be the tree's current ones.
    pub fn rows(&self) -> &[KeyAndImage] {
        self.flushed.as_ref().unwrap_or_else(|damage| &damage.rows)
    }
}

impl<D: Disk, R: Runtime> OfflineShard<D, R> {
    /// Reads the manifest and replays the WAL.
    ///
    /// # Errors
    /// The device failed, the superblock or manifest is corrupt, `keys` do not fit, or a later version wrote the files.
    pub async fn open(
        disk: D,
        runtime: R,
        keys: Option<DataKeys>,
        observer: &mut EntryObserver<'_>,
    ) -> Result<(Self, Recovery), OpenError> {
        match Self::replay(&disk, &runtime, keys.clone(), observer, false).await {
            Err(OpenError::Corrupt { .. }) => Self::replay(&disk, &runtime, keys, observer, true).await,
            opened => opened,
        }
    }

    async fn replay(
        disk: &D,
        runtime: &R,
        keys: Option<DataKeys>,
        observer: &mut EntryObserver<'_>,
        is_salvage: bool,
    ) -> Result<(Self, Recovery), OpenError> {
        let anchored = anchor::read(disk).await?.ok_or_else(|| OpenError::Corrupt {
            file: FileId::Pages,
            offset: 0,
            expected: "a superblock".to_owned(),
            found: "none".to_owned(),
        })?;
        let config = pages_config(&anchored.superblock);
        let (pages, opened) = Pages::open_with(disk.clone(), runtime.clone(), config, keys).await?;
        let mut partitions = Partitions::new(u64::MAX, 0);
        partitions.is_salvage = is_salvage;
        partitions.may_lack_replicas = opened.manifest.may_lack_replicas;
        for row in &opened.manifest.partitions {
            let partition = checkpointed(&pages, row.clone(), &mut partitions).await?;
            partitions.insert(row.id, partition);
        }
        let cluster = config.cluster;
        let node = config.node;
        let shard = config.shard;
        let identity =
            Identity { cluster, node, shard, session: runtime.random(), cipher: pages.cipher().cloned() };
        let segment_bytes = segment_bytes(disk).await?;
        let log_frame = opened.manifest.log_frame;
        let mut replay = ObservedReplay { partitions: &mut partitions, observer };
        let log = if is_salvage {
            salvage(disk, runtime, &identity, segment_bytes, log_frame, &mut replay).await?
        } else {
            recover(disk, runtime, &identity, segment_bytes, &mut replay).await?
        };
        check_junction(&log, opened.sequence, log_frame)?;
        let recovery = describe(&log, &mut partitions)?;
        Ok((OfflineShard { cluster, addr: ShardAddr { node, shard }, pages, partitions }, recovery))
    }

    /// The estimated size of a replica; `None` for a log replica. It has 0 items only if that is certain.
    pub fn counts(&self, id: PartitionId) -> Option<Counts> {
        let content = &self.partitions.get(id)?.content;
        let Counts { items, bytes } = content.counts();
        (!content.is_log_replica())
            .then(|| Counts { items: items.max(u64::from(!content.is_empty())), bytes })
    }

    /// The last entry in a replica's tree. `None` if it is unknown, as when a child still shares its parent's tree.
    pub fn flushed_position(&self, id: PartitionId) -> Option<Position> {
        let content = &self.partitions.get(id)?.content;
        let row = content.checkpoint().filter(|row| row.root == content.tree())?;
        Some(Position { slot: row.applied, checksum: row.checksum })
    }

    /// The sum of the hashes of all rows in a replica's tree; `None` if it has blind runs.
    pub fn flushed_hash(&self, id: PartitionId) -> Option<u128> {
        let root = self.partitions.get(id).and_then(|partition| partition.content.tree());
        root.map_or(Some(0), |root| root.content_hash())
    }

    /// Reads the start of a key range, which must lie inside the partition.
    ///
    /// # Panics
    /// If the partition is not here.
    pub async fn read(&self, id: PartitionId, lower: &[u8], upper: Option<&[u8]>) -> Chunk {
        let content = &self.partitions.get(id).expect("recovery has listed the partition").content;
        let (mut range, end) = match content.tree() {
            Some(root) => {
                let mut cursor = Cursor::new(&self.pages, self.pages.pin(), root, false);
                let range = cursor.salvage(RangeHint { upper, ..lower.into() }).await;
                (range, cursor.upper().map(<[u8]>::to_vec))
            }
            None => (DamagedRange::default(), None),
        };
        let hidden = std::mem::take(&mut range.hidden);
        let flushed = if range.pages.is_empty() { Ok(range.rows) } else { Err(range) };
        let next = end.filter(|end| upper.is_none_or(|upper| end.as_slice() < upper));
        let memtable = content.memtable().range(lower, next.as_deref().or(upper), false);
        let unflushed = memtable
            .map(|(key, image)| match image {
                Some(image) => Operation::Put { key: key.clone(), image: image.clone() },
                None => Operation::Delete { key: key.clone() },
            })
            .collect();
        Chunk { flushed, hidden, unflushed, next }
    }
}

struct ObservedReplay<'a, 'b> {
    partitions: &'a mut Partitions,
    observer: &'a mut EntryObserver<'b>,
}

impl Replay for ObservedReplay<'_, '_> {
    fn frame(&mut self, session: u64, sequence: u64) {
        self.partitions.frame(session, sequence);
    }

    fn record(&mut self, at: RecordLocation, record: &RecordView<'_>) -> Result<(), ReplayFault> {
        if record.header.kind == RecordKind::Entry {
            (self.observer)(
                &record.header,
                &PayloadView::read(&crate::wal::record::canonical(record.payload))?,
            );
        }
        self.partitions.record(at, record)
    }

    fn gap(&mut self, last: u64) {
        self.partitions.gap(last);
    }
}
