//! Reads the rows of a stopped shard without starting an engine.
//!
//! The WAL is replayed into memtables as at a start, and salvaged if it is damaged. Trees are read one leaf at a time.
//! As for [`inspect`](super::inspect), the disk must discard writes.

use super::inspect::{pages_config, segment_bytes};
use super::open::{check_junction, checkpointed, describe};
use super::{Counts, KeyAndImage, Operation, Recovery};
use crate::PayloadView;
use crate::error::OpenError;
use crate::partitions::Partitions;
use crate::space::{Pages, anchor};
use crate::tree::{Cursor, TreeError};
use crate::wal::record::{RecordHeader, RecordKind, RecordView};
use crate::wal::recovery::{Identity, RecordLocation, Replay, ReplayFault, recover};
use crate::wal::salvage::salvage;
use evenkeel_cipher::DataKeys;
use evenkeel_host::{Disk, FileId, Runtime};
use evenkeel_model::{ClusterId, PartitionId, ShardAddr};

/// Sees every entry in the WAL, chosen or not, at least once.
pub type EntryObserver<'a> = dyn FnMut(&RecordHeader, &PayloadView<'_>) + 'a;

/// The applied state of a stopped shard.
pub struct OfflineShard<D: Disk, R: Runtime> {
    /// The cluster that wrote the files.
    pub cluster: ClusterId,
    /// The node and shard that wrote them.
    pub place: ShardAddr,
    pages: Pages<D, R>,
    partitions: Partitions,
}

/// The first part of a key range: what one leaf covers, or one unreadable page.
pub struct Chunk {
    /// The rows in the tree, in key order.
    pub flushed: Result<Vec<KeyAndImage>, TreeError>,
    /// The newer rows and tombstones in the memtable.
    pub unflushed: Vec<Operation>,
    /// Where the next chunk starts; `None` at the end of the range.
    pub next: Option<Vec<u8>>,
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
        (partitions.is_salvage, partitions.may_lack_replicas) =
            (is_salvage, opened.manifest.may_lack_replicas);
        for row in &opened.manifest.partitions {
            let partition = checkpointed(&pages, row.clone(), &mut partitions).await?;
            partitions.insert(row.id, partition);
        }
        let (cluster, node, shard) = (config.cluster, config.node, config.shard);
        let identity =
            Identity { cluster, node, shard, run: runtime.random(), cipher: pages.cipher().cloned() };
        let (segment_bytes, log_frame) = (segment_bytes(disk).await?, opened.manifest.log_frame);
        let mut replay = ObservedReplay { partitions: &mut partitions, observer };
        let log = match is_salvage {
            true => salvage(disk, runtime, &identity, segment_bytes, log_frame, &mut replay).await?,
            false => recover(disk, runtime, &identity, segment_bytes, &mut replay).await?,
        };
        check_junction(&log, opened.sequence, log_frame)?;
        let recovery = describe(&log, &mut partitions)?;
        Ok((OfflineShard { cluster, place: ShardAddr { node, shard }, pages, partitions }, recovery))
    }

    /// The estimated size of a replica; `None` for a log replica.
    pub fn counts(&self, id: PartitionId) -> Option<Counts> {
        let content = &self.partitions.get(id)?.content;
        (!content.is_absent()).then(|| content.counts())
    }

    /// Reads the start of a key range, which must lie inside the partition.
    ///
    /// # Panics
    /// If the partition is not here.
    pub async fn read(&self, id: PartitionId, lower: &[u8], upper: Option<&[u8]>) -> Chunk {
        let content = &self.partitions.get(id).expect("recovery has listed the partition").content;
        let (mut flushed, end) = match content.tree() {
            Some(root) => {
                let mut cursor = Cursor::new(&self.pages, self.pages.pin(), root, false);
                (cursor.next(lower.into()).await.map(|leaf| leaf.items), cursor.upper().map(<[u8]>::to_vec))
            }
            None => (Ok(Vec::new()), None),
        };
        let is_inside = |key: &[u8]| upper.is_none_or(|upper| key < upper);
        if let Ok(rows) = &mut flushed {
            rows.retain(|(key, _)| is_inside(key));
        }
        let next = end.filter(|end| is_inside(end));
        let memtable = content.memtable().range(lower, next.as_deref().or(upper), false);
        let unflushed = memtable
            .map(|(key, image)| match image {
                Some(image) => Operation::Put { key: key.clone(), image: image.clone() },
                None => Operation::Delete { key: key.clone() },
            })
            .collect();
        Chunk { flushed, unflushed, next }
    }
}

struct ObservedReplay<'a, 'b> {
    partitions: &'a mut Partitions,
    observer: &'a mut EntryObserver<'b>,
}

impl Replay for ObservedReplay<'_, '_> {
    fn frame(&mut self, run: u64, sequence: u64) {
        self.partitions.frame(run, sequence);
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
