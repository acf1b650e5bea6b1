//! Finds the files of a seed, and the table that a file's path names.
//!
//! Every file in a directory counts, at any depth, except hidden ones, markers such as `_SUCCESS`, notes and backups. That
//! also skips the `..data` of a Kubernetes ConfigMap, whose files are reached through their links.

use crate::error::{CommandError, Context, failure};
use evenkeel_transfer::input::Source;
use evenkeel_transfer::input::selection::{is_metadata, marks_export};
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// An editor's backup would bring back deleted items.
const SKIPPED_SUFFIXES: [&str; 4] = ["~", ".bak", ".orig", ".md"];
const FORMAT_EXTENSIONS: [&str; 6] = ["json", "jsonl", "ndjson", "csv", "tsv", "ion"];
/// What compression or an editor's save dialog appends to those.
const OUTER_EXTENSIONS: [&str; 6] = ["gz", "gzip", "bz2", "zst", "zstd", "txt"];

pub struct SeedFile {
    pub source: Source,
    /// The table in `TABLE=PATH`.
    pub given_table: Option<String>,
    /// The value of `--seed` that leads to it.
    root: PathBuf,
    /// The file, or the folder of its export.
    path: PathBuf,
}

/// The files in the order of the arguments, and within a directory by name. The cluster's `data` directory is left out.
pub fn list(
    arguments: &[PathBuf],
    data: &Path,
    warnings: &mut Vec<String>,
) -> Result<Vec<SeedFile>, CommandError> {
    let data = data.canonicalize().ok();
    let mut files = Vec::new();
    for argument in arguments {
        let (given_table, root) = match argument.to_str().and_then(|text| text.split_once('=')) {
            Some((table, path)) if !table.contains('/') && !argument.exists() => {
                (Some(table), Path::new(path))
            }
            _ => (None, argument.as_path()),
        };
        let mut found = Vec::new();
        walk(root, data.as_deref(), &mut found, warnings)?;
        if found.is_empty() {
            return Err(failure!("{}: it holds no files with tables or items", root.display()));
        }
        files.extend(found.into_iter().map(|(path, source)| SeedFile {
            source,
            given_table: given_table.map(str::to_owned),
            root: root.to_owned(),
            path,
        }));
    }
    Ok(files)
}

fn walk(
    path: &Path,
    data: Option<&Path>,
    found: &mut Vec<(PathBuf, Source)>,
    warnings: &mut Vec<String>,
) -> Result<(), CommandError> {
    // This follows links, and fails in a cycle of them.
    let metadata = path.metadata().context(path.display())?;
    if metadata.is_file() {
        found.push((path.to_owned(), Source::File(path.to_owned())));
        return Ok(());
    }
    if !metadata.is_dir() {
        return Err(failure!("{}: a pipe or device cannot be read twice; save it as a file", path.display()));
    }
    let entries = path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
    let entries: BTreeSet<_> = entries.context(path.display())?;
    // Files beside `AWSDynamoDB`, such as the table's definition, are not part of the export.
    let mut is_export = marks_export(&path.file_name().unwrap_or_default().to_string_lossy());
    for entry in &entries {
        let name = entry.to_string_lossy();
        let entry = path.join(entry);
        if marks_export(&name) && !entry.is_dir() {
            is_export = true;
        } else if name.contains('=') && entry.is_dir() {
            warnings.push(format!(
                "{}: the value in the folder's name is not added to the items",
                entry.display()
            ));
        }
    }
    if is_export {
        let sources = Source::named(&path.to_string_lossy(), &mut |text| warnings.push(text))?;
        found.extend(sources.into_iter().map(|source| (path.to_owned(), source)));
        return Ok(());
    }
    for entry in entries {
        let name = entry.to_string_lossy();
        let entry = path.join(&entry);
        let is_data = || data.is_some_and(|data| entry.canonicalize().is_ok_and(|entry| entry == data));
        if name.starts_with('.') || is_metadata(&name) || is_data() {
            continue;
        }
        if SKIPPED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix)) && !entry.is_dir() {
            warnings.push(format!("{}: skipped, as a backup or a note", entry.display()));
            continue;
        }
        if has_unknown_suffix(&name) && !entry.is_dir() {
            return Err(failure!(
                "{}: this may be a backup; move it away, or end its name with its format, as in .json",
                entry.display()
            ));
        }
        walk(&entry, data, found, warnings)?;
    }
    Ok(())
}

/// Whether something unknown follows the format's extension, as in `orders.csv.1`. Such a file may be a backup or a part of
/// the data, so neither loading nor skipping it is safe.
fn has_unknown_suffix(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let Some((stem, last)) = name.rsplit_once('.') else { return false };
    let is_known = FORMAT_EXTENSIONS.contains(&last) || OUTER_EXTENSIONS.contains(&last);
    !is_known && stem.split('.').skip(1).any(|extension| FORMAT_EXTENSIONS.contains(&extension))
}

impl SeedFile {
    /// The table of an item file: the one that was given, or that its name or a folder names.
    pub fn table<'a>(&'a self, defined: &[&'a str]) -> Result<&'a str, String> {
        if let Some(given) = &self.given_table {
            return Ok(given);
        }
        let folder_table = |folder: &OsStr| defined.iter().copied().find(|table| folder == *table);
        let below = self.path.strip_prefix(&self.root).expect("it was found there");
        let mut named: BTreeSet<&str> = below.iter().filter_map(folder_table).collect();
        // Table names may contain dots, so the longest one wins.
        let name = self.path.file_name().unwrap_or_default().to_string_lossy();
        let begins_name = |table: &&str| {
            name.strip_prefix(*table).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        named.extend(defined.iter().copied().filter(begins_name).max_by_key(|table| table.len()));
        if named.is_empty() {
            named.extend(self.root.file_name().and_then(folder_table));
        }
        match Vec::from_iter(named)[..] {
            [table] => Ok(table),
            [] => Err(format!(
                "it is neither a CreateTable request or DescribeTable output in JSON, nor named after a defined \
                 table ({}); name items as in TABLE.json or TABLE/1.json, or pass --seed TABLE=PATH",
                if defined.is_empty() { "there is none".to_owned() } else { defined.join(", ") }
            )),
            ref several => Err(format!(
                "its path names the tables {}; rename it, or pass --seed TABLE=PATH",
                several.join(" and ")
            )),
        }
    }
}
