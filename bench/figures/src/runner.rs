//! Runs each benchmark once per binary, and keeps its result for a run that resumes.

use crate::error::{FiguresError, at};
use serde::de::DeserializeOwned;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use xxhash_rust::xxh3::xxh3_64;

pub struct Runner {
    binary: PathBuf,
    /// The results of this binary.
    directory: PathBuf,
}

impl Runner {
    pub fn new(binary: &Path, results: &Path) -> Result<Runner, FiguresError> {
        let directory = results.join(format!("{:016x}", xxh3_64(&fs::read(binary).map_err(at(binary))?)));
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        Ok(Runner { binary: binary.to_owned(), directory })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The first line of the binary's `--version`.
    pub fn version(&self) -> Result<String, FiguresError> {
        let output = Command::new(&self.binary).arg("--version").output().map_err(at(&self.binary))?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().next().unwrap_or_default().to_owned())
    }

    /// The result of `evenkeel bench` with these flags, and with `--peers` if given. A result is kept only if `check`
    /// accepts it, and is used again only for the same name and flags.
    pub fn run<R: DeserializeOwned, T>(
        &self,
        name: &str,
        flags: &str,
        peers: Option<&Path>,
        check: impl FnOnce(R) -> Result<T, String>,
    ) -> Result<T, FiguresError> {
        let kept = self.directory.join(format!("{name}-{:016x}.json", xxh3_64(flags.as_bytes())));
        let file = if kept.exists() { kept.clone() } else { self.measure(name, flags, peers)? };
        let report = serde_json::from_slice(&fs::read(&file).map_err(at(&file))?);
        let checked = report.map_err(|error| error.to_string()).and_then(check);
        let result = checked.map_err(|reason| FiguresError::Unusable { step: name.to_owned(), reason })?;
        fs::rename(&file, &kept).map_err(at(&kept))?;
        Ok(result)
    }

    fn measure(&self, name: &str, flags: &str, peers: Option<&Path>) -> Result<PathBuf, FiguresError> {
        println!("figures: {name}: evenkeel bench {flags}");
        let file = self.directory.join(format!("{name}.unchecked"));
        let mut command = Command::new(&self.binary);
        command.arg("bench").args(flags.split_whitespace()).arg("--json").arg(&file);
        command.args(peers.into_iter().flat_map(|peers| [Path::new("--peers"), peers]));
        let status = command.status().map_err(at(&self.binary))?;
        if status.success() { Ok(file) } else { Err(FiguresError::Failed { step: name.to_owned(), status }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_runs_again_unless_it_has_passed_with_the_same_flags() {
        let directory = tempfile::tempdir().unwrap();
        let (script, runs) = (directory.path().join("binary"), directory.path().join("runs"));
        let text = format!("#!/bin/sh\necho >>{runs:?}\nwc -l <{runs:?} >\"$4\"\nexit \"$2\"\n");
        // A child writes it, because a file that this process has had open may be busy while other tests fork.
        let written = Command::new("sh")
            .args(["-c", "printf %s \"$1\" >\"$0\" && chmod +x \"$0\""])
            .arg(&script)
            .arg(text)
            .status();
        assert!(written.unwrap().success());
        let run = |flags, least: u32| {
            let check = |count: u32| if count >= least { Ok(count) } else { Err("too few".to_owned()) };
            Runner::new(&script, directory.path()).unwrap().run("step", flags, None, check)
        };
        assert!(matches!(run("1", 0), Err(FiguresError::Failed { .. })));
        assert!(matches!(run("0", 3), Err(FiguresError::Unusable { .. })));
        assert_eq!([run("0", 3), run("0", 3), run("00", 0)].map(Result::unwrap), [3, 3, 4]);
    }
}
