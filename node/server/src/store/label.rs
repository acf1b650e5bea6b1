//! A drive's label, `store.toml`.
//!
//! Earlier releases wrote only `store`, and reject other keys. Their label stays as it is until the layout changes, so
//! that the node can roll back.

use super::error::{StoreError, at};
use evenkeel_driver::write_file;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_model::toml_file;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FILE: &str = "store.toml";
/// The key by which a later version closes the whole directory to this one.
const FORMAT: &str = "format";

/// Identifies a drive within its node. Random, or 0 if an earlier release formatted it.
pub type DriveId = u32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    pub store: u128,
    pub drive: DriveId,
    pub layout: Layout,
}

/// A node's drives and shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    /// Increases with each change.
    pub revision: u32,
    /// The node and its cluster; unknown in revision 0.
    pub owner: Option<String>,
    pub drives: Vec<DriveEntry>,
    /// By shard number.
    pub shards: Vec<ShardEntry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DriveEntry {
    pub id: DriveId,
    /// Where it was last mounted.
    pub path: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShardEntry {
    pub drive: DriveId,
    pub epoch: u8,
    /// The drive that may still have the original of a moved shard.
    pub moved_from: Option<DriveId>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StoreFile {
    store: String,
    #[serde(default)]
    drive: DriveId,
    layout: Option<Layout>,
}

impl DriveEntry {
    pub fn new(id: DriveId, path: &Path) -> DriveEntry {
        DriveEntry { id, path: std::path::absolute(path).as_deref().unwrap_or(path).display().to_string() }
    }
}

impl Layout {
    pub fn has(&self, drive: DriveId) -> bool {
        self.drives.iter().any(|entry| entry.id == drive)
    }

    pub fn shards_on(&self, drive: DriveId) -> Vec<usize> {
        (0..self.shards.len()).filter(|&shard| self.shards[shard].drive == drive).collect()
    }

    /// The layout of a directory from an earlier release.
    fn infer(data: &Path) -> Result<Layout, StoreError> {
        let shards = vec![ShardEntry::default(); shards_in(data)?.last().map_or(0, |last| last + 1)];
        Ok(Layout { drives: vec![DriveEntry::new(0, data)], shards, ..Layout::default() })
    }
}

impl Label {
    /// Reads the label of a data directory, if it has one.
    pub fn read(data: &Path) -> Result<Option<Label>, StoreError> {
        let path = data.join(FILE);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(at(&path))?,
        };
        let malformed = |reason: String| StoreError::Malformed { path: path.clone(), reason };
        let table: toml::Table = toml_file::from_str(&text).map_err(|error| malformed(error.to_string()))?;
        if let Some(format) = table.get(FORMAT) {
            return Err(StoreError::TooNew { data: data.to_owned(), format: format.clone() });
        }
        let file: StoreFile = toml_file::from_str(&text).map_err(|error| malformed(error.to_string()))?;
        let store = u128::from_str_radix(&file.store, 16);
        let store = store.map_err(|_| malformed("store must be hexadecimal digits".to_owned()))?;
        let layout = file.layout.map_or_else(|| Layout::infer(data), Ok)?;
        if !layout.shards.iter().all(|shard| layout.has(shard.drive)) {
            return Err(malformed("a shard is on an unknown drive".to_owned()));
        }
        Ok(Some(Label { store, drive: file.drive, layout }))
    }

    /// Replaces the label atomically; durable on return.
    pub fn write(&self, data: &Path) -> Result<(), StoreError> {
        let layout = toml::Value::try_from(&self.layout).expect("it has only strings and small integers");
        let text = format!("store = \"{:032x}\"\ndrive = {}\nlayout = {layout}\n", self.store, self.drive);
        let path = data.join(FILE);
        write_file(&path, text.as_bytes()).map_err(at(&path))
    }
}

pub fn shard_directory(data: &Path, shard: usize) -> PathBuf {
    data.join(format!("shard-{shard:04}"))
}

/// The shards that have a directory in `data`.
pub fn shards_in(data: &Path) -> Result<BTreeSet<usize>, StoreError> {
    let entries = match fs::read_dir(data) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        listed => listed.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(at(data))?,
    };
    let number = |entry: &fs::DirEntry| {
        entry
            .file_name()
            .to_str()?
            .strip_prefix("shard-")
            .filter(|digits| digits.len() == 4)?
            .parse::<usize>()
            .ok()
    };
    Ok(entries.iter().filter_map(number).collect_by_insert())
}
