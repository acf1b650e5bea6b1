//! The revocation list on disk: a line `confirmed UNIX_SECONDS`, then one fingerprint per line.

use crate::List;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const CONFIRMED: &str = "confirmed ";

/// Where a process without a data directory keeps its list: in systemd's state directory, or beside its certificate.
pub fn default_path(certificate: &Path) -> PathBuf {
    let beside = certificate.with_extension("revoked");
    let state = std::env::var_os("STATE_DIRECTORY").and_then(|paths| std::env::split_paths(&paths).next());
    state.zip(beside.file_name()).map(|(state, name)| state.join(name)).unwrap_or(beside)
}

/// Reads what is intact. The catalogue supplies the rest later.
pub(crate) fn read(path: &Path) -> List {
    let mut list = List::default();
    let file = path.display();
    let bytes = fs::read(path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%file, "cannot read the revocation list: {error}");
        }
        Vec::new()
    });
    for line in String::from_utf8_lossy(&bytes).lines() {
        if let Some(time) = line.strip_prefix(CONFIRMED) {
            list.confirmed_s = time.parse().ok();
        } else if let Ok(key) = line.parse() {
            list.keys.insert(key);
        } else {
            tracing::warn!(%file, "skipping a damaged line of the revocation list");
            list.confirmed_s = None;
        }
    }
    list
}

/// Replaces the file atomically. Several processes may share it; `writer` tells them apart.
pub(crate) fn write(path: &Path, list: &List, writer: u64) -> io::Result<()> {
    let header = list.confirmed_s.iter().map(|time| format!("{CONFIRMED}{time}\n"));
    let text: String = header.chain(list.keys.iter().map(|key| format!("{key}\n"))).collect();
    let temporary = path.with_extension(format!("{writer:x}.tmp"));
    let mut file = File::create(&temporary)?;
    // Processes of other users may have to read it. A file system without modes has none to keep.
    let _ = fs::metadata(path).and_then(|former| file.set_permissions(former.permissions()));
    let written = file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    written.and_then(|()| fs::rename(&temporary, path)).inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    #[cfg(unix)]
    File::open(path.with_file_name("."))?.sync_all()?;
    Ok(())
}
