//! Why a recovery fails.

use crate::archive::ArchiveError;
use crate::inspect::InspectError;
use crate::output::PrintError;
use crate::restore::RestoreError;
use evenkeel_archive::RebuildError;
use evenkeel_client::ClientFileError;
use evenkeel_model::catalogue::RowError;
use evenkeel_model::{ClusterId, ItemError};
use std::io;
use std::path::PathBuf;

/// Why a recovery or an offline export failed.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Directory(#[from] InspectError),
    #[error("{} was written by a later version of Evenkeel; use that version", .0.display())]
    LaterVersion(PathBuf),
    #[error("no shard is readable; `evenkeel inspect --verify` shows the faults")]
    NoShard,
    #[error("{} belongs to cluster {found}, but the other directories to {expected}", path.display())]
    MixedClusters { path: PathBuf, expected: ClusterId, found: ClusterId },
    #[error(
        "no replica of the catalogue was found; add survivors with --data or the archive with --config, or export the \
         tables by id"
    )]
    NoCatalogue,
    #[error("the directory has no table {name}; it has: {known}")]
    NoTable { name: String, known: String },
    #[error("{0}; add survivors with --data, or give --accept-loss to continue without that data")]
    Loss(String),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("cannot read the old archive: {0}; omit --config to recover without it")]
    Rebuild(#[from] RebuildError),
    #[error("a stored item is malformed: {0}")]
    Item(#[from] ItemError),
    #[error(transparent)]
    Row(#[from] RowError),
    #[error(transparent)]
    Config(#[from] ClientFileError),
    #[error("{} must have the id of a new cluster; create one with `evenkeel init --dir NEW`", .0.display())]
    NotNew(PathBuf),
    #[error("not confirmed, so nothing was changed; answer yes, or give --yes")]
    Unconfirmed,
    #[error("new cluster: {0}")]
    Cluster(#[from] evenkeel_client::Error),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(
        "the new cluster has a table of this name that is not known to come from these sources; it is unchanged, \
         and is replaced only if you delete it"
    )]
    TableExists,
    #[error("cannot use the progress file {}: {source}", path.display())]
    Progress { path: PathBuf, source: io::Error },
    #[error("{0} tables and the users are not recovered yet; fix the causes above, and repeat the command")]
    Unfinished(usize),
    #[error(transparent)]
    Process(#[from] io::Error),
    #[error(transparent)]
    Print(#[from] PrintError),
}
