//! A temporary cluster directory that is deleted however the process ends.
//!
//! | the process | the directory is deleted by |
//! |---|---|
//! | returns or unwinds | `Drop` |
//! | is killed or aborts | a shell that waits for it and its child processes to exit |
//! | is killed together with that shell, or the machine crashes | the next ephemeral cluster in the same place |

use crate::error::LocalError;
use crate::warn;
use evenkeel_process::system::random;
use rustix::io::{FdFlags, fcntl_setfd};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

const PREFIX: &str = "evenkeel-ephemeral-";
/// Locked while the owner runs, and empty until it is locked.
const OWNER_FILE: &str = "owner.lock";
/// `read` returns when the last process that holds the pipe has exited.
const CLEANUP_SCRIPT: &str = r#"trap '' HUP INT TERM; read -r line; command -p rm -rf -- "$DIRECTORY""#;

/// A private temporary directory. Stop its cluster before dropping it.
pub struct EphemeralDirectory {
    path: PathBuf,
    /// `None` on a system without a shell.
    cleaner: Option<Child>,
    _owner: File,
}

impl EphemeralDirectory {
    /// Creates a directory in `parent`, and deletes the abandoned ones there.
    ///
    /// # Errors
    /// If `parent` is missing or not writable.
    pub fn create_in(parent: &Path) -> Result<EphemeralDirectory, LocalError> {
        let failed = |source| LocalError::Temporary { parent: parent.to_owned(), source };
        remove_abandoned(parent);
        let name = format!("{PREFIX}{:016x}", random());
        let path = std::path::absolute(parent.join(name)).map_err(failed)?;
        DirBuilder::new().mode(0o700).create(&path).map_err(failed)?;
        let owner = claim(&path).inspect_err(|_| remove(&path)).map_err(failed)?;
        Ok(EphemeralDirectory { cleaner: spawn_cleaner(&path), path, _owner: owner })
    }

    /// The directory for the cluster.
    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }
}

impl Drop for EphemeralDirectory {
    fn drop(&mut self) {
        remove(&self.path);
        if let Some(cleaner) = &mut self.cleaner {
            // Both fail only if it has already exited.
            let _ = cleaner.kill();
            let _ = cleaner.wait();
        }
    }
}

fn claim(directory: &Path) -> io::Result<File> {
    let mut owner = File::create_new(directory.join(OWNER_FILE))?;
    owner.lock()?;
    writeln!(owner, "{}", std::process::id())?;
    owner.sync_all()?;
    Ok(owner)
}

fn spawn_cleaner(directory: &Path) -> Option<Child> {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", CLEANUP_SCRIPT]).env_clear().env("DIRECTORY", directory);
    // In a process group of its own, because test runners kill whole groups.
    let cleaner = command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0).spawn().ok()?;
    // Nodes in child processes inherit the pipe, because they write files while they stop.
    let pipe = cleaner.stdin.as_ref().expect("stdin is piped");
    fcntl_setfd(pipe, FdFlags::empty()).expect("the descriptor is open");
    Some(cleaner)
}

/// Deletes this user's ephemeral directories whose owners have exited.
fn remove_abandoned(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user)
            && let Ok(owner) = File::open(entry.path().join(OWNER_FILE))
            && owner.try_lock().is_ok()
            && owner.metadata().is_ok_and(|found| found.len() > 0)
        {
            remove(&entry.path());
        }
    }
}

fn remove(directory: &Path) {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            warn(format_args!("cannot delete {}: {error}", directory.display()));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_ephemeral_directories_are_deleted() {
        let parent = tempfile::tempdir().unwrap();
        let running = EphemeralDirectory::create_in(parent.path()).unwrap();
        let plant = |name: &str, file: &str, content: &str| {
            let path = parent.path().join(name);
            fs::create_dir(&path).unwrap();
            fs::write(path.join(file), content).unwrap();
            path
        };
        let abandoned = plant("evenkeel-ephemeral-1", OWNER_FILE, "7");
        let starting = plant("evenkeel-ephemeral-2", OWNER_FILE, "");
        let persistent = plant("evenkeel-ephemeral-3", "local.toml", "nodes = 3");
        let unrelated = plant("other", OWNER_FILE, "7");
        let link = parent.path().join("evenkeel-ephemeral-4");
        std::os::unix::fs::symlink(&unrelated, &link).unwrap();
        drop(EphemeralDirectory::create_in(parent.path()).unwrap());
        assert!(!abandoned.exists());
        let kept = [&running.path, &starting, &persistent, &unrelated, &link];
        assert!(kept.iter().all(|path| path.exists()));
        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), kept.len());
    }
}
