//! The replicas in the data directories of stopped nodes.

use super::transactions::History;
use crate::error::{CommandError, Context, failure};
use crate::inspect::{LocalRuntime, ReadOnlyDisk, all_shards, keys_of, lock};
use crate::output::eprint;
use evenkeel_host::{Disk, FileId};
use evenkeel_keys::RootKey;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{ClusterId, PartitionId, ShardAddr, TableId};
use evenkeel_partition::row_of;
use evenkeel_storage::engine::offline::{Chunk, OfflineShard, PageCorrector, UnreadablePage};
use evenkeel_storage::space::PageError;
use evenkeel_storage::{Counts, DataKeys, OpenError, RecoveredPartition, Recovery, TreeError};
use std::cell::RefCell;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

/// Everything that the directories hold.
pub struct Survivors {
    pub(super) cluster: ClusterId,
    pub(super) shards: Vec<Shard>,
    pub(super) replicas: SortedMap<TableId, Vec<Rc<Replica>>>,
    pub(super) history: History,
}

/// An open shard. No node can start on it meanwhile.
pub struct Shard {
    pub path: PathBuf,
    pub files: OfflineShard<ReadOnlyDisk, LocalRuntime>,
    disk: ReadOnlyDisk,
    corrector: RefCell<PageCorrector>,
    /// The first error of each page that has failed, by offset.
    errors: RefCell<SortedMap<u64, TreeError>>,
    _lock: File,
}

pub struct Replica {
    /// Index of its [`Shard`].
    pub shard: usize,
    pub place: ShardAddr,
    pub row: PartitionRow,
    pub log: RecoveredPartition,
    /// Estimated size; `None` for a log replica.
    pub counts: Option<Counts>,
}

impl Survivors {
    /// Opens every shard in the directories. An unreadable one is reported and treated as lost.
    pub async fn open(directories: &[PathBuf], root: Option<&RootKey>) -> Result<Survivors, CommandError> {
        let (paths, mut locked) = (all_shards(directories)?, Vec::new());
        for path in &paths {
            check_format(path)?;
            locked.push((lock(path)?, path.clone()));
        }
        let (mut shards, mut history) = (Vec::<Shard>::new(), History::default());
        let mut replicas = SortedMap::<_, Vec<_>>::new();
        for ((lock, path), keys) in locked.into_iter().zip(keys_of(&paths, root)?) {
            let (shard, recovery) = match Shard::open(&path, lock, keys, &mut history).await {
                Err(error @ OpenError::Corrupt { .. }) => {
                    eprint(format_args!("warning: skipping {}: {error}", path.display()));
                    continue;
                }
                opened => opened.context(path.display())?,
            };
            let files = &shard.files;
            let expected = shards.first().map_or(files.cluster, |first| first.files.cluster);
            if files.cluster != expected {
                return Err(failure!(
                    "{} belongs to cluster {}, but the other directories to {expected}",
                    path.display(),
                    files.cluster
                ));
            }
            for log in recovery.partitions {
                let Some(row) = row_of(&log.meta) else {
                    eprint(format_args!(
                        "warning: skipping partition {} in {}: its key range is lost",
                        log.id,
                        path.display()
                    ));
                    continue;
                };
                let replica = Replica {
                    shard: shards.len(),
                    place: files.addr,
                    counts: files.counts(log.id),
                    row,
                    log,
                };
                replicas.entry(replica.row.table).or_default().push(Rc::new(replica));
            }
            shards.push(shard);
        }
        let Some(cluster) = shards.first().map(|shard| shard.files.cluster) else {
            return Err(failure!("no shard is readable; `evenkeel inspect --verify` shows the faults"));
        };
        Ok(Survivors { cluster, shards, replicas, history })
    }
}

impl Shard {
    /// Replays its WAL, and adds the transactions in it to `history`.
    pub(super) async fn open(
        path: &Path,
        lock: File,
        keys: Option<DataKeys>,
        history: &mut History,
    ) -> Result<(Shard, Recovery), OpenError> {
        let (disk, runtime) = (ReadOnlyDisk::new(path), LocalRuntime(Instant::now()));
        let (files, recovery) = OfflineShard::open(disk.clone(), runtime, keys, &mut |header, payload| {
            history.observe(header, payload)
        })
        .await?;
        let (corrector, errors) = Default::default();
        Ok((Shard { path: path.to_owned(), files, disk, corrector, errors, _lock: lock }, recovery))
    }

    /// Reads the start of a key range. With `corrects`, pages in which only one byte has changed are corrected in memory.
    ///
    /// A page that has failed is never read from the device again. So a failing device is slow only once, and a later read
    /// cannot claim to have rows that an earlier one has skipped.
    pub async fn read(&self, id: PartitionId, lower: &[u8], upper: Option<&[u8]>, corrects: bool) -> Chunk {
        loop {
            let known = self.errors.borrow().len();
            let mut chunk = self.files.read(id, lower, upper).await;
            for page in chunk.flushed.as_mut().err().into_iter().flat_map(|damage| &mut damage.pages) {
                let offset = page.extent.offset();
                if !self.errors.borrow().contains_key(&offset) {
                    self.disk.replace_page(offset, if corrects { self.corrected(page).await } else { None });
                }
                page.error = self.errors.borrow_mut().entry(offset).or_insert(page.error.clone()).clone();
            }
            // This read or a concurrent one may have corrected a page.
            if self.errors.borrow().len() == known {
                return chunk;
            }
        }
    }

    async fn corrected(&self, page: &UnreadablePage) -> Option<Vec<u8>> {
        let TreeError::Page(PageError::Corrupt { expected, .. }) = page.error else { return None };
        let buffer = self.disk.page_buffer(page.extent.bytes());
        let mut bytes = self.disk.read(FileId::Pages, page.extent.offset(), buffer).await.ok()?;
        self.corrector.borrow_mut().correct(&mut bytes, expected).then(|| {
            let (path, error) = (self.path.display(), &page.error);
            eprint(format_args!("warning: a page in {path} was corrected by its checksum: {error}"));
            bytes
        })
    }
}

/// Rejects a shard whose node directory a later version has closed to this one.
fn check_format(shard: &Path) -> Result<(), CommandError> {
    let store = std::fs::read_to_string(shard.with_file_name("store.toml")).unwrap_or_default();
    match store.parse::<toml::Table>() {
        Ok(store) if store.contains_key("format") => {
            Err(failure!("{} was written by a later version of Evenkeel; use that version", shard.display()))
        }
        _ => Ok(()),
    }
}
