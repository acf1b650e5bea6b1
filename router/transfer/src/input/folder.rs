//! Expands a local folder to the files that [`select`] chooses.

use super::Source;
use super::selection::{File, Kind, Listing, Storage, select};
use evenkeel_model::cold::{IndirectSort, SortedMap, SortedSet};
use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::task::{Context, Poll, Waker};

const SHOWN_MAX: usize = 50;

#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    #[error("{}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{} holds no files to import; name a folder that does, or the files{}", .0.display(), .1)]
    Empty(PathBuf, String),
    /// It holds several exports, or an incomplete one.
    #[error("{0}")]
    Export(String),
}

pub fn unreadable(path: &Path) -> impl Fn(io::Error) -> FolderError {
    move |source| FolderError::Unreadable { path: path.to_owned(), source }
}

/// Expands a folder to its files, in read order. `warn` is told what is skipped. A file that may hold items is never
/// skipped: it is [`Source::Rejected`] if it is not loaded.
pub fn files(folder: &Path, warn: &mut dyn FnMut(String)) -> Result<Vec<Source>, FolderError> {
    let canonical = folder.canonicalize().map_err(unreadable(folder))?;
    let prefix = format!("{}/", canonical.to_string_lossy().trim_end_matches('/'));
    let storage = FileSystem { paths: RefCell::default() };
    storage.paths.borrow_mut().insert(prefix.clone(), folder.to_owned());
    let Poll::Ready(selection) =
        std::pin::pin!(select(&storage, &prefix)).poll(&mut Context::from_waker(Waker::noop()))
    else {
        unreachable!("the file system blocks instead of waiting");
    };
    let mut selection = selection?;
    if let Some(fault) = selection.faults.into_iter().next() {
        return Err(FolderError::Export(fault));
    }
    selection.warnings.into_iter().for_each(&mut *warn);
    selection.files.sort_indirect_by_key(|file| file.kind);
    let mut sources = Vec::new();
    let mut skipped = 0;
    let rejected = |path, reason| {
        Source::Rejected(
            path,
            format!("not loaded: {reason}; move it away, or name it separately to load it"),
        )
    };
    for File { name, kind, stated, .. } in selection.files {
        let path = storage.path(&name);
        let reason = match kind {
            Kind::Data if selection.is_export => {
                let verify = |file| io::copy(&mut stated.verifying(file), &mut io::sink());
                std::fs::File::open(&path).and_then(verify).map_err(unreadable(&path))?;
                sources.push(Source::Exported(path, stated.item_count));
                continue;
            }
            Kind::Data => {
                sources.push(Source::found(path, &name[prefix.len()..]));
                continue;
            }
            Kind::Other(reason) => {
                sources.push(rejected(path, reason));
                continue;
            }
            Kind::Unlisted => {
                sources.push(rejected(path, "no manifest of this export lists it"));
                continue;
            }
            Kind::Hidden => "it is hidden",
            Kind::Backup => "it is a backup",
            Kind::Metadata => "it is not a data file",
        };
        skipped += 1;
        if skipped <= SHOWN_MAX {
            warn(format!("skipped {}: {reason}", path.display()));
        }
    }
    if skipped > SHOWN_MAX {
        warn(format!("skipped {} more files in {}", skipped - SHOWN_MAX, folder.display()));
    }
    let partitions = sources.iter().flat_map(|source| match source {
        Source::Partition(_, values) => values.as_slice(),
        _ => &[],
    });
    for name in partitions.map(|(name, _)| name).collect::<SortedSet<_>>() {
        warn(format!("the values in the folder names {name}=... are added to the items that lack {name}"));
    }
    // Data comes first.
    match sources.first() {
        _ if selection.is_export => Ok(sources),
        None => Err(FolderError::Empty(folder.to_owned(), String::new())),
        Some(Source::Rejected(path, reason)) => {
            Err(FolderError::Empty(folder.to_owned(), format!("\n{}: {reason}", path.display())))
        }
        Some(_) => Ok(sources),
    }
}

/// Names are absolute paths.
struct FileSystem {
    /// The listed paths as the user wrote them, which need not be UTF-8.
    paths: RefCell<SortedMap<String, PathBuf>>,
}

impl FileSystem {
    fn path(&self, name: &str) -> PathBuf {
        self.paths.borrow().get(name).cloned().unwrap_or_else(|| name.into())
    }
}

impl Storage for FileSystem {
    type Error = FolderError;

    async fn list(&self, prefix: &str) -> Result<Listing, FolderError> {
        let mut listing = Listing::new();
        let mut folders = vec![prefix.to_owned()];
        let mut visited = SortedSet::new();
        while let Some(folder) = folders.pop() {
            let path = self.path(&folder);
            // Symbolic links can form a cycle.
            if !path
                .metadata()
                .is_ok_and(|found| found.is_dir() && visited.insert((found.dev(), found.ino())))
            {
                continue;
            }
            let entries = match path.read_dir() {
                // A folder such as lost+found is an error only if it is selected.
                Err(_) if folder != prefix => {
                    listing.insert(folder, 1);
                    continue;
                }
                entries => entries.map_err(unreadable(&path))?,
            };
            for entry in entries {
                let entry = entry.map_err(unreadable(&path))?;
                let part = entry.file_name().into_string();
                let mut name = folder.clone()
                    + &part.unwrap_or_else(|raw| raw.as_encoded_bytes().escape_ascii().to_string());
                match entry.path().metadata() {
                    Ok(found) if found.is_dir() => {
                        name.push('/');
                        folders.push(name.clone());
                    }
                    Ok(found) if !found.is_file() => continue,
                    // The same holds for a broken link.
                    found => _ = listing.insert(name.clone(), found.map_or(1, |found| found.len())),
                }
                self.paths.borrow_mut().insert(name, entry.path());
            }
        }
        Ok(listing)
    }

    async fn read(&self, name: &str) -> Result<Option<Vec<u8>>, FolderError> {
        let path = self.path(name);
        match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            content => content.map(Some).map_err(unreadable(&path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    fn names(root: &Path, folder: &str) -> Result<Vec<String>, String> {
        let files = files(&root.join(folder), &mut drop).map_err(|error| error.to_string())?;
        let root = root.canonicalize().unwrap();
        let shown = |file: &Source| {
            let canonical = Path::new(&file.name()).canonicalize().unwrap();
            let mark = if matches!(file, Source::Rejected(..)) { "!" } else { "" };
            format!("{mark}{}", canonical.strip_prefix(&root).unwrap().display())
        };
        Ok(files.iter().map(shown).collect())
    }

    const MANIFEST_OF_A: &str = r#"{"itemCount":2,"dataFileS3Key":"p/AWSDynamoDB/01-a/data/2.json.gz"}
{"itemCount":1,"dataFileS3Key":"p/AWSDynamoDB/01-a/data/1.json.gz"}"#;

    #[test]
    fn a_full_export_is_named_at_any_level() {
        let root = tree(&[
            ("AWSDynamoDB/01-a/_started", ""),
            ("AWSDynamoDB/01-a/manifest-files.json", MANIFEST_OF_A),
            ("AWSDynamoDB/01-a/manifest-files.md5", "IZfVhQjzLK5Y2O4aZGuB4w=="),
            ("AWSDynamoDB/01-a/manifest-summary.json", r#"{"outputFormat":"DYNAMODB_JSON"}"#),
            ("AWSDynamoDB/01-a/data/1.json.gz", ""),
            ("AWSDynamoDB/01-a/data/2.json", ""),
            ("AWSDynamoDB/01-a/data/left-over.json", ""),
        ]);
        let expected = ["AWSDynamoDB/01-a/data/2.json", "AWSDynamoDB/01-a/data/1.json.gz"];
        for folder in ["", "AWSDynamoDB", "AWSDynamoDB/01-a", "AWSDynamoDB/01-a/", "AWSDynamoDB/01-a/data"] {
            assert_eq!(names(root.path(), folder).unwrap(), expected, "{folder}");
        }
        std::fs::remove_file(root.path().join(expected[0])).unwrap();
        let error = names(root.path(), "").unwrap_err();
        assert!(error.contains("lists 2.json.gz, which is missing"), "{error}");
    }

    #[test]
    fn incremental_export_must_be_selected_explicitly() {
        let manifest = |file: &str| format!(r#"{{"dataFileS3Key":"AWSDynamoDB/data/{file}"}}"#);
        let summary = |time: &str| {
            format!(r#"{{"tableArn":"arn:aws:dynamodb:eu:1:table/Ships","exportToTime":"{time}"}}"#)
        };
        let root = tree(&[
            ("AWSDynamoDB/b/manifest-files.json", &manifest("1.json.gz")),
            ("AWSDynamoDB/b/manifest-summary.json", &summary("2026-01-01")),
            ("AWSDynamoDB/a/manifest-files.json", &manifest("2.json.gz")),
            ("AWSDynamoDB/a/manifest-summary.json", &summary("2026-01-02")),
            ("AWSDynamoDB/data/1.json.gz", ""),
            ("AWSDynamoDB/data/2.json.gz", ""),
        ]);
        assert_eq!(names(root.path(), "AWSDynamoDB/b").unwrap(), ["AWSDynamoDB/data/1.json.gz"]);
        for folder in ["", "AWSDynamoDB", "AWSDynamoDB/data"] {
            let error = names(root.path(), folder).unwrap_err();
            let lines: Vec<&str> = error.lines().collect();
            assert!(lines[0].contains("holds several exports"), "{error}");
            assert!(
                lines[1].ends_with("/b  Ships  2026-01-01  incremental") && lines[2].contains("/a  Ships"),
                "{error}"
            );
        }
    }

    #[test]
    fn other_folders_expand_to_sorted_files() {
        let root =
            tree(&[("b.json", ""), ("a.csv", ""), (".hidden", ""), ("_SUCCESS", ""), ("below/c.json", "")]);
        assert_eq!(names(root.path(), "").unwrap(), ["a.csv", "b.json"]);
        let root = tree(&[("orders/a.json", ""), ("users/a.json", "")]);
        assert!(names(root.path(), "").unwrap_err().contains("holds no files"));
    }

    #[test]
    fn backups_are_skipped_and_other_files_that_may_hold_items_are_rejected() {
        let files =
            ["a.json", "a.json.bak", "a.json.old", "a copy.json", "below/b.json", ".git/HEAD", "README.md"];
        let root = tree(&files.map(|name| (name, "x")));
        let mut found = names(root.path(), "").unwrap();
        found.sort();
        assert_eq!(found, ["!a copy.json", "!a.json.old", "!below/b.json", "a.json"]);

        let named = |files: &[&str]| {
            let paths = Vec::from_iter(files.iter().map(|name| root.path().join(name).display().to_string()));
            Source::all_named(&paths, &mut drop).unwrap().len()
        };
        assert_eq!([named(&files[..2]), named(&files[1..2])], [1, 1], "a backup loads only on purpose");

        let root = tree(&["AWSDynamoDB/1/data/a.json", "AWSDynamoDB/1/data/a.json~"].map(|name| (name, "x")));
        assert_eq!(names(root.path(), "").unwrap(), ["AWSDynamoDB/1/data/a.json"]);
    }

    #[test]
    fn a_full_export_without_its_manifest_stands_for_its_data() {
        let root = tree(&[
            ("AWSDynamoDB/01-a/_started", ""),
            ("AWSDynamoDB/01-a/manifest-summary.json", "{}"),
            ("AWSDynamoDB/01-a/manifest-summary.md5", "x"),
            ("AWSDynamoDB/01-a/data/1.json.gz", ""),
            ("AWSDynamoDB/data/changes.json.gz", ""),
        ]);
        for folder in ["AWSDynamoDB/01-a", "AWSDynamoDB"] {
            assert_eq!(names(root.path(), folder).unwrap(), ["AWSDynamoDB/01-a/data/1.json.gz"]);
        }
    }
}
