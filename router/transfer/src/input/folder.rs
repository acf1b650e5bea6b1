//! Expands a folder to its files or, for an S3 export, to the files in its manifest.
//!
//! DynamoDB writes `AWSDynamoDB/<export>/manifest-files.json` beside a full export's `data` folder; all incremental
//! exports share `AWSDynamoDB/data`. Any of these folders can be given. A full export can also be read without its
//! manifest.

use super::Source;
use super::manifest::{self, FILES, NAMES, STARTED, SUMMARY};
use serde::Deserialize;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};

const EXPORTS: &str = "AWSDynamoDB";
const DATA: &str = "data";

/// Why a file or folder cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum FolderError {
    /// It, or something in it, cannot be read.
    #[error("{}: {source}", path.display())]
    Unreadable {
        /// What cannot be read.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// There is nothing to import.
    #[error("{} holds no files; name a folder that does, or the files", .0.display())]
    Empty(PathBuf),
    /// The folder holds several exports.
    #[error("{} holds several exports; name one of them, or those of one table in this order:{exports}", folder.display())]
    Several {
        /// The folder.
        folder: PathBuf,
        /// A line for each.
        exports: String,
    },
    /// The export is incomplete.
    #[error("{} lists {file}, which is missing; copy the whole export, with its data", manifest.display())]
    Missing {
        /// The manifest.
        manifest: PathBuf,
        /// The file's name.
        file: String,
    },
}

/// An export's summary manifest; older ones have fewer fields.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Summary {
    table_arn: String,
    export_time: Option<String>,
    export_to_time: Option<String>,
}

/// Expands a folder to its files, in read order.
pub fn files(folder: &Path) -> Result<Vec<Source>, FolderError> {
    let mut exports = exports(folder)?;
    match exports.len() {
        0 => plain_files(folder),
        1 => data_files(&exports.remove(0), folder),
        _ => Err(several(folder, &exports)),
    }
}

/// Adds the path to an I/O error.
pub fn unreadable(path: &Path) -> impl Fn(io::Error) -> FolderError {
    move |source| FolderError::Unreadable { path: path.to_owned(), source }
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, FolderError> {
    let entries = std::fs::read_dir(folder).map_err(unreadable(folder))?;
    let paths: io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(unreadable(folder))?;
    paths.sort();
    Ok(paths)
}

/// The exports that a folder is, holds, or holds the data of.
fn exports(folder: &Path) -> Result<Vec<PathBuf>, FolderError> {
    let is_export = |path: &PathBuf| path.join(FILES).is_file();
    let is_data = folder.canonicalize().map_err(unreadable(folder))?.ends_with(DATA);
    let above = folder.join("..");
    for one in [Some(folder.to_owned()), is_data.then_some(above.clone())].into_iter().flatten() {
        if is_export(&one) {
            return Ok(vec![one]);
        }
    }
    let mut found = Vec::new();
    for around in [Some(folder.to_owned()), Some(folder.join(EXPORTS)), is_data.then_some(above)] {
        if let Some(around) = around.filter(|around| around.is_dir()) {
            found.extend(entries(&around)?.into_iter().filter(is_export));
        }
    }
    Ok(found)
}

fn plain_files(folder: &Path) -> Result<Vec<Source>, FolderError> {
    let is_shown = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_about_export = NAMES.contains(&&*name);
        path.is_file() && !name.starts_with(['.', '_']) && !is_about_export
    };
    let files: Vec<PathBuf> = entries(folder)?.into_iter().filter(is_shown).collect();
    if !files.is_empty() {
        let is_export = [STARTED, SUMMARY].iter().any(|name| folder.join("..").join(name).exists());
        let source = |path| if is_export { Source::Exported(path, None) } else { Source::File(path) };
        return Ok(files.into_iter().map(source).collect());
    }
    let data = folder.join(DATA);
    // Incremental exports share a folder, and only their manifests give the order of changes.
    let is_of_many = folder.canonicalize().map_err(unreadable(folder))?.ends_with(EXPORTS);
    if data.is_dir() && !is_of_many { plain_files(&data) } else { Err(FolderError::Empty(folder.to_owned())) }
}

/// Finds a manifest's files in the export's data folder, the shared one, or the given folder.
fn data_files(export: &Path, folder: &Path) -> Result<Vec<Source>, FolderError> {
    let mut contents = [const { None }; 4];
    for (content, path) in contents.iter_mut().zip(NAMES.map(|name| export.join(name))) {
        *content = path.exists().then(|| std::fs::read(&path)).transpose().map_err(unreadable(&path))?;
    }
    let places = [folder.to_owned(), export.join(DATA), export.join("..").join(DATA)];
    let mut files = Vec::new();
    for listed in manifest::parse(&contents).map_err(unreadable(export))? {
        let names = listed.names();
        let mut paths = places.iter().flat_map(|place| names.map(|name| place.join(name)));
        let missing = || FolderError::Missing { manifest: export.join(FILES), file: names[0].to_owned() };
        let path = paths.find(|path| path.is_file()).ok_or_else(missing)?;
        let verify = |file| io::copy(&mut listed.verifying(file), &mut io::sink());
        File::open(&path).and_then(verify).map_err(unreadable(&path))?;
        files.push(Source::Exported(path, listed.item_count));
    }
    Ok(files)
}

fn summary(export: &Path) -> Summary {
    // The summary is informational and optional.
    let file = File::open(export.join(SUMMARY)).ok();
    file.and_then(|file| serde_json::from_reader(BufReader::new(file)).ok()).unwrap_or_default()
}

fn several(folder: &Path, exports: &[PathBuf]) -> FolderError {
    let line = |export: &PathBuf| {
        let Summary { table_arn, export_time, export_to_time, .. } = summary(export);
        let table = table_arn.rsplit('/').next().unwrap_or_default().to_owned();
        let time = export_to_time.or(export_time).unwrap_or_default();
        (time.clone(), format!("\n  {}  {table}  {time}", export.display()))
    };
    let mut lines: Vec<(String, String)> = exports.iter().map(line).collect();
    lines.sort();
    let exports = lines.into_iter().map(|(_, line)| line).collect();
    FolderError::Several { folder: folder.to_owned(), exports }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes files below a new directory.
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
        let files = files(&root.join(folder)).map_err(|error| error.to_string())?;
        let canonical = files.iter().map(|file| Path::new(&file.name()).canonicalize().unwrap());
        let root = root.canonicalize().unwrap();
        Ok(canonical.map(|file| file.strip_prefix(&root).unwrap().display().to_string()).collect())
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
    fn of_incremental_exports_one_must_be_named_for_they_share_their_data() {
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
            assert!(lines[1].ends_with("/b  Ships  2026-01-01") && lines[2].contains("/a  Ships"), "{error}");
        }
    }

    #[test]
    fn any_other_folder_stands_for_its_files_in_the_order_of_their_names() {
        let root =
            tree(&[("b.json", ""), ("a.csv", ""), (".hidden", ""), ("_SUCCESS", ""), ("below/c.json", "")]);
        assert_eq!(names(root.path(), "").unwrap(), ["a.csv", "b.json"]);
        let root = tree(&[("below/c.json", "")]);
        assert!(names(root.path(), "").unwrap_err().contains("holds no files"));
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
        assert_eq!(names(root.path(), "AWSDynamoDB/01-a").unwrap(), ["AWSDynamoDB/01-a/data/1.json.gz"]);
        assert!(names(root.path(), "AWSDynamoDB").unwrap_err().contains("holds no files"));
    }
}
