//! A directory as an object store. The path is resolved for each request, so it may be mounted or replaced at any time.

mod listing;

use crate::failure::Failure;
use bytes::Bytes;
use evenkeel_host::{ObjectError, ObjectListing};
use listing::Lister;
pub(crate) use listing::found;
use object_store::local::LocalFileSystem;
use object_store::path::Path as StorePath;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt};
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use rustix::process::geteuid;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A directory, which need not exist before the first object is stored.
pub struct Directory {
    pub root: PathBuf,
    pub is_durable: bool,
    lister: Lister,
}

impl Directory {
    /// Does no IO. With `is_durable`, changes are synced before they are acknowledged.
    pub fn new(root: &Path, is_durable: bool) -> Arc<Directory> {
        Arc::new(Directory { root: root.to_owned(), is_durable, lister: Lister::default() })
    }

    /// Runs system calls outside the runtime's thread: a network file system may hang.
    pub async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Directory) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ObjectError> {
        let this = Arc::clone(self);
        let result = evenkeel_tasks::spawn_blocking(move || work(&this)).await;
        result.unwrap_or_else(|error| Err(error.into())).map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => ObjectError::Refused(error.to_string()),
            _ => ObjectError::Transient(error.to_string()),
        })
    }

    /// The file of an object.
    pub fn file(&self, path: &StorePath) -> PathBuf {
        self.root.join(path.as_ref())
    }

    fn files(&self) -> io::Result<LocalFileSystem> {
        // Resolved here too, to keep the kind of the error.
        Ok(LocalFileSystem::new_with_prefix(self.root.canonicalize()?)?.with_fsync(self.is_durable))
    }

    pub async fn put(self: &Arc<Self>, path: &StorePath, content: Bytes) -> Result<(), ObjectError> {
        let files = self.blocking(|this| fs::create_dir_all(&this.root).and_then(|()| this.files())).await?;
        files.put(path, content.into()).await.map_err(|error| ObjectError::from(Failure::from(error)))?;
        if !geteuid().is_root() {
            return Ok(());
        }
        let path = path.clone();
        self.blocking(move |this| found(this.hand_over(&path)).map(drop)).await
    }

    /// Gives an object that root has written, and its new folders, to the owner of the folder above them. Files are
    /// private, so the nodes could not otherwise read what a command such as `restore` stores for them.
    fn hand_over(&self, path: &StorePath) -> io::Result<()> {
        let mut parent = File::open(&self.root)?;
        for name in path.as_ref().split('/') {
            // The owner must not be able to lead root to other files.
            let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            let child = match openat(&parent, name, flags, Mode::empty()) {
                Err(Errno::LOOP) => break,
                opened => File::from(opened?),
            };
            let above = parent.metadata()?;
            if above.uid() != 0 && child.metadata()?.uid() == 0 {
                // Some file systems have no owners to change.
                let _ = fchown(&child, Some(above.uid()), Some(above.gid()));
            }
            parent = child;
        }
        Ok(())
    }

    pub async fn get(
        self: &Arc<Self>,
        path: &StorePath,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, ObjectError> {
        let files = self.blocking(|this| found(this.files())).await?;
        let files = files.ok_or_else(|| ObjectError::Absent(path.to_string()))?;
        let read = async { files.get_opts(path, GetOptions::new().with_range(range)).await?.bytes().await };
        read.await.map_err(|error| Failure::from(error).reading(path.as_ref()))
    }

    pub async fn list(
        self: &Arc<Self>,
        folder: &StorePath,
        after: &str,
    ) -> Result<ObjectListing, ObjectError> {
        let folder = if folder.as_ref().is_empty() { String::new() } else { format!("{folder}/") };
        let after = after.to_owned();
        self.blocking(move |this| this.lister.page(&this.root, &folder, &after)).await
    }

    /// Deletes files, and the directories that become empty. Each directory is synced once.
    pub async fn delete(self: &Arc<Self>, paths: Vec<StorePath>) -> Result<(), ObjectError> {
        self.blocking(move |this| {
            let files: Vec<PathBuf> = paths.iter().map(|path| this.file(path)).collect();
            for file in &files {
                found(fs::remove_file(file))?;
            }
            for parent in files.iter().filter_map(|file| file.parent()).collect::<BTreeSet<_>>() {
                if this.is_durable {
                    found(File::open(parent).and_then(|parent| parent.sync_all()))?;
                }
                // Stops at the first one that is not empty.
                let _ = parent.ancestors().take_while(|path| *path != this.root).try_for_each(fs::remove_dir);
            }
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_object_belongs_to_the_owner_of_its_folder() {
        let root = tempfile::tempdir().unwrap();
        let cluster = root.path().join("cluster");
        fs::create_dir(&cluster).unwrap();
        if geteuid().is_root() {
            std::os::unix::fs::chown(&cluster, Some(999), Some(999)).unwrap();
        }
        Directory::new(root.path(), false).put(&"cluster/new/object".into(), Bytes::new()).await.unwrap();
        let owner = |path: &str| fs::metadata(cluster.join(path)).unwrap().uid();
        assert_eq!(["new", "new/object"].map(owner), [owner("."); 2]);
    }
}
