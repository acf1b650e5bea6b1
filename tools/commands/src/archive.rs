//! `evenkeel archive`: lists and verifies a cluster's archive.
//!
//! It reads only the object store, so the cluster need not be running.

mod backups;
mod catalogue;
mod init;
mod list;
mod location;
mod reencrypt;
mod timelines;
mod verify;

use crate::error::{CommandError, Context, SETUP};
use crate::output::Output;
use crate::signals::waiting_runtime;
use clap::{Args, Subcommand};
use evenkeel_archive::Group;
use evenkeel_archive::names::{Folder, SnapshotName};
pub use evenkeel_model::text::date as moment;

pub use backups::{Backups, StoredBackup, list_all};
pub use catalogue::Catalogue;
pub use location::{Archive, LocationArguments, RetryingStore, open_store, optional_section_of, section_of};
pub use moment::{exact as exact_moment, parse as parse_moment, shown as shown_moment};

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

/// A partition's snapshots, excluding those that a repair replaced.
fn snapshots_of(folder: Folder, group: &Group) -> Vec<SnapshotName> {
    let bases = folder.bases();
    let names = group.objects.iter().map(|object| object.name.as_str());
    names.filter(|name| name.starts_with(&bases)).filter_map(SnapshotName::parse).collect()
}

pub fn run(arguments: &ArchiveArguments) -> Result<(), CommandError> {
    let runtime = waiting_runtime().context(SETUP)?;
    evenkeel_tasks::block_on(&runtime, async {
        match &arguments.command {
            ArchiveCommand::Backups(look) => backups::run(look).await,
            ArchiveCommand::List(look) => list::run(look).await,
            ArchiveCommand::Verify { look, content } => verify::run(look, *content).await,
            ArchiveCommand::Init(place) => init::run(place).await,
            ArchiveCommand::Reencrypt(place) => reencrypt::run(place).await,
        }
    })
}
