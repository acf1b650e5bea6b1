//! Finds the files that must be deployed with a configuration file.

use evenkeel_model::cold::SortedSet;
use std::fs;
use std::path::{Path, PathBuf};
use toml::{Table, Value};

/// The files beside a configuration that it names. Any value counts, so that no list of keys can fall behind.
pub fn beside(config: &Path) -> SortedSet<PathBuf> {
    let table = fs::read_to_string(config).ok().and_then(|text| text.parse::<Table>().ok());
    let (mut values, mut files) = (Vec::from_iter(table.map(Value::Table)), SortedSet::new());
    while let Some(value) = values.pop() {
        match value {
            Value::Table(table) => values.extend(table.into_iter().map(|(_, value)| value)),
            Value::Array(array) => values.extend(array),
            Value::String(name) if !name.contains('/') => {
                files.extend(Some(config.with_file_name(name)).filter(|path| path.is_file()));
            }
            _ => {}
        }
    }
    files
}
