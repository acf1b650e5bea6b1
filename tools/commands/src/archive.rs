//! `evenkeel archive`: lists and verifies a cluster's archive.
//!
//! It reads only the object store, so the cluster need not be running.

mod backups;
mod catalogue;
mod init;
mod list;
mod location;
mod reencrypt;
mod verify;

use crate::output::{Output, PrintError};
use clap::{Args, Subcommand};
use evenkeel_archive::names::{Folder, SnapshotName};
use evenkeel_archive::{Group, RebuildError};
use evenkeel_host::ObjectError;
use evenkeel_model::catalogue::RowError;
pub use evenkeel_model::text::date as moment;
use evenkeel_objects::StoreError;
use std::path::PathBuf;

pub use backups::{StoredBackup, list_all};
pub use catalogue::Catalogue;
pub use location::{Archive, LocationArguments, RetryingStore, open_store, optional_section_of, section_of};
pub use moment::{exact as exact_moment, parse as parse_moment, shown as shown_moment};

/// Arguments of `evenkeel archive`.
#[derive(Args, Clone, Debug)]
pub struct ArchiveArguments {
    #[command(subcommand)]
    command: ArchiveCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum ArchiveCommand {
    /// List the tables in an archive, with their time range and size.
    List(ReadArguments),
    /// List the backups in an object store: those of all clusters, unless --from names one.
    Backups(ReadArguments),
    /// Check that an archive can restore the latest state of each partition, every recovery point and every backup.
    ///
    /// Reads only object names and manifests. Prints one line per problem and exits with status 1 if there is any.
    Verify {
        #[command(flatten)]
        look: ReadArguments,
        /// Read all objects too, and rebuild each partition, recovery window start and backup as a restore does.
        #[arg(long)]
        content: bool,
    },
    /// Create a cluster's marker in an empty store that replaces a lost archive at the same URL.
    ///
    /// Nodes write only to a store with their marker. A new archive gets one automatically.
    #[command(mut_arg("from", |from| from.required(true).help("The id of the cluster")))]
    Init(LocationArguments),
    /// Rewrite all objects that are plaintext or under an older data key, including those of backups.
    ///
    /// Run it after converting a cluster to encryption, or after rotating a leaked data key. The cluster keeps running.
    /// It reads the entire archive, and can be interrupted and repeated.
    Reencrypt(LocationArguments),
}

/// What is looked at.
#[derive(Args, Clone, Debug)]
struct ReadArguments {
    /// Only this table.
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    #[command(flatten)]
    place: LocationArguments,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
}

/// Why an archive cannot be read, or what is wrong with it.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The configuration file gives no usable archive location.
    #[error("{}: {reason}; pass a node's configuration file with --config, or use --url", path.display())]
    Config {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The store has no archive.
    #[error("there is no archive at {0}")]
    Empty(String),
    /// The store has archives of several clusters.
    #[error("{url} holds archives of several clusters; select one with --from: {ids}")]
    Several {
        /// The store's URL.
        url: String,
        /// The ids of the clusters.
        ids: String,
    },
    /// It has no table of this name.
    #[error("the archive has no table {0}")]
    NoTable(String),
    /// The object store cannot be used.
    #[error(transparent)]
    Open(#[from] StoreError),
    /// The root key cannot be used.
    #[error(transparent)]
    RootKey(#[from] evenkeel_keys::KeyError),
    /// Something cannot be rebuilt.
    #[error(transparent)]
    Read(#[from] RebuildError),
    /// The archived catalogue is unreadable.
    #[error("the archive cannot be read by this version of Evenkeel: {0}")]
    Row(#[from] RowError),
    /// Verification found problems.
    #[error("{0} problems found in the archive")]
    Faults(usize),
    /// A local OS error.
    #[error("cannot initialize the process: {0}")]
    Process(#[from] std::io::Error),
    /// The result cannot be printed.
    #[error(transparent)]
    Print(#[from] PrintError),
}

impl From<ObjectError> for ArchiveError {
    fn from(error: ObjectError) -> ArchiveError {
        RebuildError::from(error).into()
    }
}

/// A partition's snapshots, excluding those that a repair replaced.
fn snapshots_of(folder: Folder, group: &Group) -> Vec<SnapshotName> {
    let bases = folder.bases();
    let names = group.objects.iter().map(|object| object.name.as_str());
    names.filter(|name| name.starts_with(&bases)).filter_map(SnapshotName::parse).collect()
}

/// Runs the command.
pub fn run(arguments: &ArchiveArguments) -> Result<(), ArchiveError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        match &arguments.command {
            ArchiveCommand::Backups(look) => backups::run(look).await,
            ArchiveCommand::List(look) => list::run(look).await,
            ArchiveCommand::Verify { look, content } => verify::run(look, *content).await,
            ArchiveCommand::Init(place) => init::run(place).await,
            ArchiveCommand::Reencrypt(place) => reencrypt::run(place).await,
        }
    })
}
