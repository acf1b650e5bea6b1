//! The file from which an interrupted recovery resumes. It also keeps a repeated one from overwriting newer writes.

use super::losses::Losses;
use crate::error::{CommandError, failure};
use evenkeel_model::cold::SortedMap;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;

#[derive(Clone, Default, Serialize, Deserialize)]
pub struct TableProgress {
    /// Identifies the state that is copied.
    pub fingerprint: String,
    /// The table's id in the new cluster, once it is created.
    pub id: Option<u64>,
    /// Batches of key ranges that are copied.
    pub batches: usize,
    pub items: u64,
    pub is_done: bool,
    /// What those batches have lost, so that a resumed recovery reports it too.
    #[serde(default)]
    pub losses: Losses,
}

/// The progress of all tables, by name.
pub struct ProgressFile {
    path: PathBuf,
    tables: SortedMap<String, TableProgress>,
}

impl ProgressFile {
    /// Reads the file, if it exists.
    pub fn open(path: PathBuf) -> Result<ProgressFile, CommandError> {
        match std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(failure!("cannot use the progress file {}: {source}", path.display()))
            }
            tables => Ok(ProgressFile { path, tables: tables.unwrap_or_default() }),
        }
    }

    pub fn get(&self, table: &str) -> Option<&TableProgress> {
        self.tables.get(table)
    }

    /// Records a table's progress durably.
    pub fn save(&mut self, table: &str, progress: &TableProgress) -> Result<(), CommandError> {
        self.tables.insert(table.to_owned(), progress.clone());
        let bytes = serde_json::to_vec(&self.tables).expect("all keys are strings");
        evenkeel_driver::write_file(&self.path, &bytes)
            .map_err(|source| failure!("cannot use the progress file {}: {source}", self.path.display()))
    }
}
