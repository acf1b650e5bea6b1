//! The `node.data` setting: one directory, or one per drive.

use evenkeel_process::ConfigError;
use evenkeel_process::config::fault;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Deref;
use std::path::{Path, PathBuf};

/// A node's data directories. A single one is written as a string, which earlier releases can read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "data must be a directory or a list of directories")]
pub enum DataDirectories {
    One(PathBuf),
    /// One directory per drive, in any order.
    Several(Vec<PathBuf>),
}

impl DataDirectories {
    /// Resolves relative paths against `base`.
    pub(super) fn locate(&mut self, base: &Path) {
        *self = self.iter().map(|path| base.join(path)).collect();
    }

    /// Checks the list, without accessing the directories.
    ///
    /// # Errors
    /// It is empty, or has a duplicate.
    pub fn check(&self) -> Result<(), ConfigError> {
        if self.is_empty() {
            return Err(fault("node.data", "must name at least one directory"));
        }
        match self.iter().enumerate().find(|(index, path)| self[..*index].contains(path)) {
            Some((_, path)) => Err(fault("node.data", format!("{} is given twice", path.display()))),
            None => Ok(()),
        }
    }
}

impl Deref for DataDirectories {
    type Target = [PathBuf];

    fn deref(&self) -> &[PathBuf] {
        match self {
            DataDirectories::One(path) => std::slice::from_ref(path),
            DataDirectories::Several(paths) => paths,
        }
    }
}

impl<P: Into<PathBuf>> From<P> for DataDirectories {
    fn from(path: P) -> Self {
        DataDirectories::One(path.into())
    }
}

impl FromIterator<PathBuf> for DataDirectories {
    fn from_iter<I: IntoIterator<Item = PathBuf>>(paths: I) -> Self {
        <[PathBuf; 1]>::try_from(Vec::from_iter(paths)).map_or_else(Self::Several, |[path]| Self::One(path))
    }
}

impl fmt::Display for DataDirectories {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(", "))
    }
}
