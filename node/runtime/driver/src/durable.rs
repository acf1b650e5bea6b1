//! Crash-safe creation of directories and small files: configuration, identities, marker files.
//!
//! Files are replaced atomically. All functions block; none is on the request path.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown},
    path::Path,
};

/// Extension of a file that is being written. If a crash leaves one behind, it does no harm.
const TEMPORARY: &str = "tmp";

/// Creates a directory and any missing parents.
pub fn create_dir(directory: &Path) -> io::Result<()> {
    let is_named = |directory: &&Path| !directory.as_os_str().is_empty();
    let missing = directory.ancestors().filter(is_named).take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(directory)?;
    directory.ancestors().take(missing).try_for_each(sync_parent)
}

/// Closes a directory that all users may enter, as releases up to 0.4.0 created it under the usual umask. Access for a
/// group alone is an operator's choice, and stays.
pub fn make_private(directory: &Path) {
    if let Some(mode) =
        fs::metadata(directory).ok().map(|found| found.mode()).filter(|mode| mode & 0o007 != 0)
    {
        // Another user's directory, or a file system without modes, is no reason not to start.
        let _ = fs::set_permissions(directory, Permissions::from_mode(mode & !0o077));
    }
}

/// Creates `temporary`, which the caller renames to `path`. It gets the owner, group and mode of the file that it
/// replaces, and is otherwise private.
pub fn create_replacement(temporary: &Path, path: &Path) -> io::Result<File> {
    // One that a crash has left may be open to others.
    let _ = fs::remove_file(temporary);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(temporary)?;
    if let Ok(former) = fs::metadata(path) {
        // The group's permissions must not pass to another group. Only root may give a file away.
        let has_group =
            file.metadata()?.gid() == former.gid() || fchown(&file, None, Some(former.gid())).is_ok();
        file.set_permissions(Permissions::from_mode(former.mode() & if has_group { 0o777 } else { 0o707 }))?;
        let _ = fchown(&file, Some(former.uid()), None);
    }
    Ok(file)
}

/// Writes a private file, or replaces one and keeps its mode. No other file with the same stem may be written
/// concurrently.
///
/// # Errors
/// The OS error; the file is unchanged.
pub fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension(TEMPORARY);
    let mut file = create_replacement(&temporary, path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    sync_parent(path)
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_directory(parent.unwrap_or(Path::new(".")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_is_private_and_a_replaced_one_keeps_its_mode() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("a/b/c");
        create_dir(&deep).unwrap();
        create_dir(&deep).unwrap();
        let path = deep.join("file.toml");
        fs::write(deep.join("file.tmp"), "left by a crash, and longer than what comes").unwrap();
        for (text, mode) in [("one", 0o600), ("two", 0o640)] {
            write_file(&path, text.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
            fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        }
        assert_eq!(fs::read_dir(&deep).unwrap().count(), 1);
        assert!(write_file(&deep.join("missing/file"), b"").is_err());
    }

    #[test]
    fn only_a_directory_that_is_open_to_all_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        for (before, after) in [(0o755, 0o700), (0o711, 0o700), (0o750, 0o750)] {
            fs::set_permissions(&directory, Permissions::from_mode(before)).unwrap();
            make_private(directory.path());
            assert_eq!(fs::metadata(&directory).unwrap().mode() & 0o777, after);
        }
    }
}
