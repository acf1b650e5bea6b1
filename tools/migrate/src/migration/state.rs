//! What a migration stores: its progress in a local directory, and a record in the target's checkpoint table.

use super::spool::Extent;
use crate::error::{Error, Result};
use crate::reader::Positions;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// The checkpoint entry of a [`Record`].
pub const RECORD: &str = "migration";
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
}

impl Record {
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
    Pending(Option<Value>),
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
