//! The replicas in the data directories of stopped nodes.

use super::error::RecoverError;
use super::transactions::History;
use crate::inspect::{InspectError, LocalRuntime, ReadOnlyDisk, all_shards, keys_of, lock};
use crate::output::eprint;
use evenkeel_keys::RootKey;
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{ClusterId, ShardAddr, TableId};
use evenkeel_partition::row_of;
use evenkeel_storage::engine::offline::OfflineShard;
use evenkeel_storage::{Counts, OpenError, RecoveredPartition};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Instant;

/// Everything that the directories hold.
pub struct Survivors {
    pub(super) cluster: ClusterId,
    pub(super) shards: Vec<Shard>,
    pub(super) replicas: BTreeMap<TableId, Vec<Rc<Replica>>>,
    pub(super) history: History,
}

/// An open shard. No node can start on it meanwhile.
pub struct Shard {
    pub path: PathBuf,
    pub files: OfflineShard<ReadOnlyDisk, LocalRuntime>,
    _lock: File,
}

/// A surviving replica.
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
    pub async fn open(directories: &[PathBuf], root: Option<&RootKey>) -> Result<Survivors, RecoverError> {
        let (paths, mut locked) = (all_shards(directories)?, Vec::new());
        for path in &paths {
            check_format(path)?;
            locked.push((lock(path)?, path.clone()));
        }
        let (mut shards, mut history) = (Vec::<Shard>::new(), History::default());
        let mut replicas = BTreeMap::<_, Vec<_>>::new();
        for ((lock, path), keys) in locked.into_iter().zip(keys_of(&paths, root)?) {
            let (disk, runtime) = (ReadOnlyDisk::new(&path), LocalRuntime(Instant::now()));
            let opened = OfflineShard::open(disk, runtime, keys, &mut |header, payload| {
                history.observe(header, payload)
            })
            .await;
            let (files, recovery) = match opened {
                Err(error @ OpenError::Corrupt { .. }) => {
                    eprint(format_args!("warning: skipping {}: {error}", path.display()));
                    continue;
                }
                opened => opened.map_err(|source| InspectError::Device { shard: path.clone(), source })?,
            };
            let expected = shards.first().map_or(files.cluster, |first| first.files.cluster);
            if files.cluster != expected {
                return Err(RecoverError::MixedClusters { path, expected, found: files.cluster });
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
                    place: files.place,
                    counts: files.counts(log.id),
                    row,
                    log,
                };
                replicas.entry(replica.row.table).or_default().push(Rc::new(replica));
            }
            shards.push(Shard { path, files, _lock: lock });
        }
        let cluster = shards.first().ok_or(RecoverError::NoShard)?.files.cluster;
        Ok(Survivors { cluster, shards, replicas, history })
    }
}

/// Rejects a shard whose node directory a later version has closed to this one.
fn check_format(shard: &Path) -> Result<(), RecoverError> {
    let store = std::fs::read_to_string(shard.with_file_name("store.toml")).unwrap_or_default();
    match store.parse::<toml::Table>() {
        Ok(store) if store.contains_key("format") => Err(RecoverError::LaterVersion(shard.to_owned())),
        _ => Ok(()),
    }
}
