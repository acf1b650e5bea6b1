//! What a migration stores: its progress in a local directory, and a record in the target's checkpoint table.

use super::checksum::Checksum;
use super::spool::Extent;
use crate::checkpoints::Checkpoints;
use crate::error::{Error, Result};
use crate::reader::Positions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The checkpoint entry of a [`Record`].
pub const RECORD: &str = "migration";
/// The checkpoint job of commits.
const COMMITS: &str = "cutover";
const FILE: &str = "state.json";

/// The latest migration into a table.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Record {
    pub id: u64,
    /// Orders the migrations of a table in both directions.
    pub generation: u64,
    /// The identity of the source table.
    pub source: String,
    /// The identity of the target table, once it exists.
    pub target: Option<String>,
    /// Whether the migration created the target, and so owns its settings.
    pub created: bool,
    /// The time of the cut-over in Unix milliseconds, and the label of the target's stream since then.
    pub cut_over: Option<(u64, String)>,
    pub prepared: Option<Prepared>,
}

/// A table's part in a cut-over, which has no effect until its commit is written.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Prepared {
    pub commit: u64,
    /// The label of the target's stream.
    pub stream: String,
    /// Absent if the cut-over has not scanned the source.
    pub source: Option<Checksum>,
}

impl Record {
    /// Reads a table's record, with the outcome of a prepared cut-over.
    pub async fn load(checkpoints: Checkpoints<'_>) -> Result<Option<Record>> {
        let Some(mut record) = checkpoints.get::<Record>(RECORD).await? else { return Ok(None) };
        if let Some(Prepared { commit, stream, .. }) = &record.prepared {
            let time_ms =
                Checkpoints { job: COMMITS.to_owned(), ..checkpoints }.get(&commit.to_string()).await?;
            record.cut_over = time_ms.map(|time_ms| (time_ms, stream.clone()));
        }
        Ok(Some(record))
    }

    /// Cuts over all tables that are prepared for this commit.
    pub async fn commit(checkpoints: Checkpoints<'_>, commit: u64) -> Result {
        let commits = Checkpoints { job: COMMITS.to_owned(), ..checkpoints };
        commits.put(&commit.to_string(), &commits.api.now_ms()).await
    }

    pub fn directory(&self, root: &Path) -> PathBuf {
        root.join(format!("{:016x}", self.id))
    }
}

/// The format of the directory. Other versions fail to parse.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub enum Version {
    #[default]
    V1,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub enum Segment {
    /// The scan continues after this key.
    Pending(Option<serde_json::Value>),
    Copied,
}

/// One table's progress.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    pub version: Version,
    pub stream: String,
    /// The source's stream view type and TTL attribute, which the cut-over may turn off there.
    pub view: String,
    pub ttl: Option<String>,
    pub positions: Positions,
    pub segments: Vec<Segment>,
    pub copied_items: u64,
    /// The changes that are not yet applied.
    pub changes: Extent,
    /// Whether the target may still have items from before the migration.
    pub overwriting: bool,
    /// Whether a full verification has passed, and `recheck` has all keys written since it began.
    pub verified: bool,
    pub recheck: Extent,
    /// How many more keys `recheck` takes before a full comparison is cheaper.
    pub recheck_budget: u64,
    /// Keys of writes with an unknown outcome.
    pub uncertain: BTreeSet<String>,
    /// Whether the cut-over may have disabled the stream.
    pub closing: bool,
    /// Whether the cut-over was reported as successful, with settings left to move.
    #[serde(default)]
    pub reported: bool,
    /// Why the migration cannot continue.
    pub gap: Option<String>,
}

impl State {
    pub fn load(directory: &Path) -> Result<Option<State>> {
        let path = directory.join(FILE);
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => serde_json::from_slice(&bytes.map_err(Error::file(&path))?).map_err(|error| {
                Error::Precondition(format!(
                    "{}: {error}; delete it and add --overwrite to copy again",
                    path.display()
                ))
            }),
        }
    }

    /// Replaces the stored state atomically and durably.
    pub fn store(&self, directory: &Path) -> io::Result<()> {
        let temporary = directory.join("state.new");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(self)?)?;
        file.sync_data()?;
        fs::rename(temporary, directory.join(FILE))?;
        File::open(directory)?.sync_all()
    }
}

/// Creates a directory that only its owner can read, since it holds items.
pub fn create_directory(path: &Path) -> Result {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(Error::file(path))
}
