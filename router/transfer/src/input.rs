//! Where records come from: files, folders and standard input, as UTF-8 text.

mod compression;
mod encoding;
mod folder;
pub mod manifest;
pub mod names;
mod pipe;
pub mod selection;
mod text;

pub use encoding::by_name as encoding_by_name;
pub use folder::FolderError;
pub(crate) use pipe::Pipe;
pub use text::Text;

use encoding_rs::Encoding;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// `-` on the command line.
    StandardInput,
    File(PathBuf),
    /// A data file of an export, and its number of records if a manifest states that.
    Exported(PathBuf, Option<u64>),
    /// A file below folders such as `day=1`, with the attributes that they name.
    Partition(PathBuf, Vec<(String, String)>),
    /// A file in a folder that must be neither loaded nor skipped. Opening it fails with this reason.
    Rejected(PathBuf, String),
    /// A JSON array that begins on this line of a file with other content.
    Embedded {
        path: PathBuf,
        line: u64,
        list: Arc<[u8]>,
    },
}

impl Source {
    /// Resolves all arguments like [`Source::named`]. A backup is skipped if its original is named too, as by `data/*`.
    ///
    /// # Errors
    /// What is wrong with a file or folder.
    pub fn all_named(arguments: &[String], warn: &mut dyn FnMut(String)) -> Result<Vec<Source>, FolderError> {
        let mut sources = Vec::new();
        for argument in arguments {
            if is_backup_among(Path::new(argument), arguments) {
                warn(format!("skipped {argument}: it is a backup"));
            } else {
                sources.extend(Source::named(argument, warn)?);
            }
        }
        Ok(sources)
    }

    /// A data file that was found at the `relative` path below a folder.
    pub fn found(path: PathBuf, relative: &str) -> Source {
        let values = names::partition_values(relative);
        if values.is_empty() { Source::File(path) } else { Source::Partition(path, values) }
    }

    /// Resolves a command-line argument, expanding a folder to its files. Verifies an export's checksums before
    /// anything is written. `warn` is told what is skipped.
    ///
    /// # Errors
    /// What is wrong with the file or folder.
    pub fn named(argument: &str, warn: &mut dyn FnMut(String)) -> Result<Vec<Source>, FolderError> {
        let path = Path::new(argument);
        match argument {
            "-" => Ok(vec![Source::StandardInput]),
            _ if path.is_dir() => folder::files(path, warn),
            _ => {
                // Report a bad path before anything is written. Do not open it yet: it may be a pipe.
                path.metadata().map_err(folder::unreadable(path))?;
                Ok(vec![Source::File(path.to_owned())])
            }
        }
    }

    pub fn name(&self) -> String {
        self.path().map_or_else(|| "-".to_owned(), |path| path.display().to_string())
    }

    fn path(&self) -> Option<&Path> {
        match self {
            Source::StandardInput => None,
            Source::File(path)
            | Source::Exported(path, _)
            | Source::Partition(path, _)
            | Source::Rejected(path, _)
            | Source::Embedded { path, .. } => Some(path),
        }
    }

    /// Whether `path` refers to the same file, under any name.
    pub fn is_at(&self, path: &Path) -> bool {
        let id = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
        id(path).is_some_and(|found| self.path().and_then(id) == Some(found))
    }

    pub fn bytes(&self) -> Option<u64> {
        match self {
            Source::Rejected(..) => Some(0),
            _ => self.path().and_then(file_bytes),
        }
    }

    /// Opens it as text, which is UTF-8 unless it has a byte order mark.
    ///
    /// # Errors
    /// Those of [`open`].
    pub fn text(&self) -> io::Result<Text> {
        open(self.open()?, None, |_| ())
    }

    pub(crate) fn open(&self) -> io::Result<Box<dyn Read + Send>> {
        Ok(match self {
            Source::StandardInput => Box::new(io::stdin()),
            Source::File(path) | Source::Exported(path, _) | Source::Partition(path, _) => {
                Box::new(File::open(path)?)
            }
            Source::Embedded { line, list, .. } => {
                // Line breaks after the bracket give the items the line numbers that they have in the file.
                let mut items = io::Cursor::new(list.clone());
                items.set_position(1);
                Box::new(b"[".chain(io::repeat(b'\n').take(line - 1)).chain(items))
            }
            Source::Rejected(path, reason) => {
                // Its type, such as a workbook, says more than its name.
                let opened = File::open(path).and_then(|file| open(file, None, |_| ()));
                let of_type = opened.err().filter(|error| error.kind() == io::ErrorKind::InvalidData);
                return Err(
                    of_type.unwrap_or_else(|| io::Error::new(io::ErrorKind::InvalidData, reason.clone()))
                );
            }
        })
    }
}

/// Opens a possibly compressed reader as text. `count` receives the bytes read.
///
/// # Errors
/// An I/O error, or the detected file type if it is not text.
pub fn open(
    raw: impl Read + Send + 'static,
    encoding: Option<&'static Encoding>,
    count: impl Fn(u64) + Send + 'static,
) -> io::Result<Text> {
    let bytes = compression::decompress(CountingReader { inner: raw, count })?;
    Ok(Text::new(encoding::to_utf8(bytes, encoding)?))
}

fn is_backup_among(file: &Path, arguments: &[String]) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_original = |other: &Path| {
        let other_name = other.file_name().map(|name| name.to_string_lossy());
        other.parent() == file.parent()
            && other_name.is_some_and(|other| !names::is_backup(&other) && name.contains(names::stem(&other)))
    };
    names::is_backup(&name) && arguments.iter().map(Path::new).any(is_original)
}

fn file_bytes(path: &Path) -> Option<u64> {
    let metadata = path.metadata().ok()?;
    metadata.is_file().then_some(metadata.len())
}

struct CountingReader<R, F> {
    inner: R,
    count: F,
}

impl<R: Read, F: Fn(u64)> Read for CountingReader<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.inner.read(buffer)?;
        (self.count)(bytes as u64);
        Ok(bytes)
    }
}
