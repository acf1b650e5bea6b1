//! The random id of a node's disk, chosen when the data directory is formatted.
//!
//! A node with a wiped disk has lost its promises and must not resume its old identity. The catalogue records each
//! node's disk id and rejects the node if it changes.

use evenkeel_driver::write_file;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "store.toml";
/// The line `format = N` by which a later version tells this one to leave the whole directory alone. This version writes
/// none.
const FORMAT: &str = "format";

/// A formatted data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Store {
    /// The random id chosen when it was formatted.
    pub id: u128,
    /// Whether it was just formatted, so the node has made no promises.
    pub is_fresh: bool,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// It cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The file is malformed.
    #[error("{}: {reason}", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// A later version has written the directory, in a way that this one must not touch.
    #[error(
        "{} was written by a later version of Evenkeel, in format {format}, which this one cannot read; nothing was \
         changed: start the later version", data.display()
    )]
    Later {
        /// The data directory.
        data: PathBuf,
        /// What the later version calls its format.
        format: toml::Value,
    },
    /// There are shards, but nothing says to which node they belong.
    #[error(
        "{} contains shards but no store.toml; restore the file, or give the node a fresh id and an empty \
         directory",
        data.display()
    )]
    Unnamed {
        /// The data directory.
        data: PathBuf,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct StoreFile {
    store: String,
}

impl Store {
    /// Reads a data directory's id, or generates one if the directory is empty.
    pub fn open(data: &Path, holds_shards: bool, random: impl Fn() -> u64) -> Result<Store, StoreError> {
        let path = data.join(FILE);
        let malformed = |reason: String| StoreError::Malformed { path: path.clone(), reason };
        match fs::read_to_string(&path) {
            Ok(text) => {
                let table: toml::Table =
                    toml::from_str(&text).map_err(|error| malformed(error.to_string()))?;
                if let Some(format) = table.get(FORMAT) {
                    return Err(StoreError::Later { data: data.to_owned(), format: format.clone() });
                }
                let file: StoreFile = toml::from_str(&text).map_err(|error| malformed(error.to_string()))?;
                let id = u128::from_str_radix(&file.store, 16);
                let id = id.map_err(|_| malformed("store must be hexadecimal digits".to_owned()))?;
                Ok(Store { id, is_fresh: false })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound && holds_shards => {
                Err(StoreError::Unnamed { data: data.to_owned() })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let id = u128::from(random()) << 64 | u128::from(random());
                let text = format!("store = \"{id:032x}\"\n");
                // Durable before anything else is written there.
                let written = write_file(&path, text.as_bytes(), 0o644);
                written.map_err(|source| StoreError::File { path, source })?;
                Ok(Store { id, is_fresh: true })
            }
            Err(source) => Err(StoreError::File { path, source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_the_number_it_was_formatted_with() {
        let directory = tempfile::tempdir().unwrap();
        let first = Store::open(directory.path(), false, || 7).unwrap();
        assert_eq!(first, Store { id: 7 << 64 | 7, is_fresh: true });
        let again = Store::open(directory.path(), true, || 9).unwrap();
        assert_eq!(again, Store { is_fresh: false, ..first });
        let later = "store = \"7\"\nformat = 2\ncolour = \"red\"\n";
        fs::write(directory.path().join(FILE), later).unwrap();
        let refused = Store::open(directory.path(), true, || 9).unwrap_err().to_string();
        assert!(refused.contains("was written by a later version of Evenkeel, in format 2"), "{refused}");
        assert_eq!(fs::read_to_string(directory.path().join(FILE)).unwrap(), later);
        fs::write(directory.path().join(FILE), "store = \"x\"").unwrap();
        let malformed = Store::open(directory.path(), true, || 9).unwrap_err();
        assert!(malformed.to_string().ends_with("store must be hexadecimal digits"), "{malformed}");
        fs::remove_file(directory.path().join(FILE)).unwrap();
        let unnamed = Store::open(directory.path(), true, || 9).unwrap_err();
        assert!(matches!(unnamed, StoreError::Unnamed { .. }), "{unnamed}");
    }
}
