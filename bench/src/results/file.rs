//! Atomically written result files.

use super::{Results, VERSION};
use crate::error::{BenchError, InPhase};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fs, io};

/// The header common to all format versions.
#[derive(Deserialize)]
struct Head {
    version: u32,
}

impl Results {
    /// Reads what [`Results::write`] has written.
    ///
    /// # Errors
    /// The file cannot be read, has something else in it, or is of a later version.
    pub fn read(file: &Path) -> Result<Results, BenchError> {
        let fault = |source| BenchError::File { path: file.to_owned(), source };
        let invalid = |reason: String| fault(io::Error::new(io::ErrorKind::InvalidData, reason));
        let foreign = |error: serde_json::Error| {
            invalid(format!("not written by `evenkeel bench run --json`: {error}"))
        };
        let json = fs::read_to_string(file).map_err(fault)?;
        let Head { version } = serde_json::from_str(&json).map_err(foreign)?;
        if version > VERSION {
            let known = "this program knows formats up to";
            return Err(invalid(format!("has format {version}, and {known} {VERSION}; use a later one")));
        }
        serde_json::from_str(&json).map_err(foreign)
    }

    /// Writes them as JSON.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, file: &Path) -> Result<(), BenchError> {
        write_json(file, self)
    }
}

/// Writes figures as JSON, as [`write()`] does.
///
/// # Errors
/// The file cannot be written.
pub fn write_json(file: &Path, figures: &impl Serialize) -> Result<(), BenchError> {
    let json = serde_json::to_string(figures).phase("results")?;
    write(file, &(json + "\n"))
}

/// Writes a file atomically, by renaming a temporary file. Special files such as `/dev/null` are written directly.
///
/// # Errors
/// The file cannot be written.
pub fn write(file: &Path, text: &str) -> Result<(), BenchError> {
    let written = match fs::metadata(file) {
        Ok(known) if !known.is_file() => fs::write(file, text),
        _ => evenkeel_driver::write_file(file, text.as_bytes()),
    };
    written.map_err(|source| BenchError::File { path: file.to_owned(), source })
}

/// Checks up front that [`write()`] can write the file, so that a long run does not fail at the end.
///
/// # Errors
/// If it is not writable.
pub(crate) fn check(file: &Path) -> Result<(), BenchError> {
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let tried = match fs::metadata(file) {
        Ok(known) if known.is_dir() => Err(io::ErrorKind::IsADirectory.into()),
        Ok(known) if !known.is_file() => Ok(()),
        _ => tempfile::tempfile_in(parent.unwrap_or(Path::new("."))).map(drop),
    };
    tried.map_err(|source| BenchError::File { path: file.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Setup, Summary};

    #[test]
    fn results_are_read_as_they_were_written() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("run.json");
        let setup = Setup { target: "quic://".to_owned(), ..Setup::default() };
        let mut results = Summary::new(setup).end(true);
        // These floats do not round-trip through JSON.
        results.environment.others.clear();
        results.write(&file).unwrap();
        results.write(&file).unwrap();
        assert_eq!(Results::read(&file).unwrap(), results);
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1, "no other file is left");
    }

    #[test]
    fn other_files_are_refused_with_their_name_and_the_reason() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("run.json");
        let cases = [
            ("{\"version\": 99, \"target\": 7}", "has format 99"),
            ("{\"version\": 1}", "missing field"),
            ("[]", "not written by"),
            ("", "not written by"),
        ];
        for (text, reason) in cases {
            fs::write(&file, text).unwrap();
            let refused = Results::read(&file).unwrap_err().to_string();
            assert!(refused.contains("run.json: ") && refused.contains(reason), "{text}: {refused}");
        }
        assert!(Results::read(&directory.path().join("none")).is_err());
    }

    #[test]
    fn checking_a_path_leaves_no_file() {
        let directory = tempfile::tempdir().unwrap();
        for (name, is_possible) in [("run.json", true), ("none/run.json", false), ("", false)] {
            let file = directory.path().join(name);
            assert_eq!(check(&file).is_ok(), is_possible, "{name}");
            assert_eq!(fs::read_dir(&directory).unwrap().count(), 0, "{name}");
            assert_eq!(write(&file, "text").is_ok(), is_possible, "{name}");
            let _ = fs::remove_file(&file);
        }
    }
}
