//! Finds the files of a seed, and the table that a file's path names.
//!
//! Files are chosen by [their names](evenkeel_transfer::input::names), as for `import`. That also skips the `..data` of a
//! Kubernetes ConfigMap, whose files are reached through their links. Unlike an import, a seed has subfolders for its
//! tables, but the files of one table must share a folder too.

use super::assembly::{Stacks, is_assembly};
use super::formats::{DEFINITION_BYTES_MAX, unread_format};
use crate::error::{CommandError, Context, failure};
use evenkeel_model::cold::CollectByInsert;
use evenkeel_transfer::input::Source;
use evenkeel_transfer::input::names::{Siblings, Verdict, judge_folder, stem};
use evenkeel_transfer::input::selection::marks_export;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// A file or folder with a doubtful name, such as `orders_old.json`.
pub struct Doubt {
    path: PathBuf,
    reason: &'static str,
}

impl Doubt {
    /// Fails unless that is the name of a table.
    pub fn check(&self, is_table: impl Fn(&str) -> bool) -> Result<(), CommandError> {
        let Doubt { path, reason } = self;
        if is_table(stem(&path.file_name().unwrap_or_default().to_string_lossy())) {
            return Ok(());
        }
        let doubtful = || failure!("{}: {reason}; move it away, or rename it", path.display());
        Err(unread_format(&Source::File(path.clone())).unwrap_or_else(doubtful))
    }
}

/// Where an item file is, apart from folders that name its table or an attribute.
pub struct Folder {
    root: PathBuf,
    below: PathBuf,
}

impl Folder {
    pub fn conflicts_with(&self, other: &Folder) -> bool {
        self.root == other.root && self.below != other.below
    }
}

/// The search of one value of `--seed`.
struct Walk<'a, 'b> {
    stacks: &'a mut Stacks<'b>,
    root: &'a Path,
    data: Option<&'a Path>,
    found: Vec<(PathBuf, Source)>,
    doubts: &'a mut Vec<Doubt>,
    warnings: &'a mut Vec<String>,
}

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
    stacks: &mut Stacks<'_>,
    warnings: &mut Vec<String>,
) -> Result<(Vec<SeedFile>, Vec<Doubt>), CommandError> {
    let data = data.canonicalize().ok();
    let (mut files, mut doubts) = (Vec::new(), Vec::new());
    for argument in arguments {
        let (given_table, root) = match argument.to_str().and_then(|text| text.split_once('=')) {
            Some((table, path)) if !table.contains('/') && !argument.exists() => {
                (Some(table), Path::new(path))
            }
            _ => (None, argument.as_path()),
        };
        let mut walk =
            Walk { stacks, root, data: data.as_deref(), found: Vec::new(), doubts: &mut doubts, warnings };
        walk.visit(root)?;
        let found = walk.found;
        // A choice of stacks may leave nothing of one assembly.
        if found.is_empty() && stacks.found.is_empty() {
            return Err(failure!("{}: it holds no files with tables or items", root.display()));
        }
        files.extend(found.into_iter().map(|(path, source)| SeedFile {
            source,
            given_table: given_table.map(str::to_owned),
            root: root.to_owned(),
            path,
        }));
    }
    stacks.check()?;
    Ok((files, doubts))
}

impl Walk<'_, '_> {
    fn visit(&mut self, path: &Path) -> Result<(), CommandError> {
        // This follows links, and fails in a cycle of them.
        let metadata = path.metadata().context(path.display())?;
        if metadata.is_file() {
            let relative = path.strip_prefix(self.root).expect("it was found there").to_string_lossy();
            self.found.push((path.to_owned(), Source::found(path.to_owned(), &relative)));
            return Ok(());
        }
        if !metadata.is_dir() {
            return Err(failure!(
                "{}: a pipe or device cannot be read twice; save it as a file",
                path.display()
            ));
        }
        let entries =
            path.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let entries: BTreeSet<_> = entries.context(path.display())?;
        // Files beside `AWSDynamoDB`, such as the table's definition, are not part of the export.
        let mut is_export = marks_export(&path.file_name().unwrap_or_default().to_string_lossy());
        let mut siblings = Siblings::default();
        for entry in &entries {
            let name = entry.to_string_lossy();
            is_export |= marks_export(&name) && !path.join(entry).is_dir();
            siblings.add(&as_json(&name));
        }
        if is_export {
            let sources = Source::named(&path.to_string_lossy(), &mut |text| self.warnings.push(text))?;
            self.found.extend(sources.into_iter().map(|source| (path.to_owned(), source)));
            return Ok(());
        }
        if is_assembly(path) {
            return self.stacks.templates(path)?.iter().try_for_each(|template| self.visit(template));
        }
        for entry in entries {
            let name = entry.to_string_lossy();
            let entry = path.join(&entry);
            if self.data.is_some_and(|data| entry.canonicalize().is_ok_and(|entry| entry == data)) {
                continue;
            }
            match if entry.is_dir() { judge_folder(&name) } else { siblings.judge(&as_json(&name)) } {
                Verdict::Metadata | Verdict::Hidden => {}
                Verdict::Backup => self.warnings.push(format!("skipped {}: it is a backup", entry.display())),
                Verdict::Data => self.visit(&entry)?,
                Verdict::Doubtful(reason) => {
                    self.visit(&entry)?;
                    self.doubts.push(Doubt { path: entry, reason });
                }
            }
        }
        Ok(())
    }
}

/// A template's name with the extension of JSON, so that the rule for names covers it and its backups.
fn as_json(name: &str) -> String {
    let extension = |part| match part {
        _ if ["yaml", "yml", "template"].iter().any(|known| known.eq_ignore_ascii_case(part)) => "json",
        other => other,
    };
    let mut parts = name.split('.');
    Vec::from_iter(parts.next().into_iter().chain(parts.map(extension))).join(".")
}

impl SeedFile {
    pub fn folder(&self, table: &str) -> Folder {
        let below = self.path.strip_prefix(&self.root).expect("it was found there").parent();
        let is_telling = |part: &&OsStr| *part != table && !part.to_string_lossy().contains('=');
        Folder { root: self.root.clone(), below: below.into_iter().flatten().filter(is_telling).collect() }
    }

    /// The table of an item file: the one that was given, or that its name or a folder names.
    pub fn table<'a>(&'a self, defined: &[&'a str]) -> Result<&'a str, String> {
        if let Some(given) = &self.given_table {
            return Ok(given);
        }
        let folder_table = |folder: &OsStr| defined.iter().copied().find(|table| folder == *table);
        let below = self.path.strip_prefix(&self.root).expect("it was found there");
        let mut named: BTreeSet<&str> = below.iter().filter_map(folder_table).collect_by_insert();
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
                "it is neither a table definition, model or template of at most {} MiB, nor named after a defined \
                 table ({}); name items as in TABLE.json or TABLE/1.json, or pass --seed TABLE=PATH",
                DEFINITION_BYTES_MAX >> 20,
                if defined.is_empty() { "there is none".to_owned() } else { defined.join(", ") }
            )),
            ref several => Err(format!(
                "its path names the tables {}; rename it, or pass --seed TABLE=PATH",
                several.join(" and ")
            )),
        }
    }
}
