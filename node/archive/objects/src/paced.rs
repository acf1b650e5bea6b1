//! A store whose file I/O passes the budget of its drive, if that is also a data drive.
//!
//! Files are read and written in pieces, and do not stay in the page cache. The kernel would otherwise write a whole
//! object, or many, in one burst ahead of the WAL, and the budget could not tell which reads reach the drive.

use crate::directory::{Directory, found};
use crate::store::{Client, Store};
use bytes::Bytes;
use evenkeel_host::{BURST_BYTES, ObjectError, ObjectListing, Objects};
use rustix::fs::{Advice, fadvise};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The budgets of a node's data drives, by the device numbers of their file systems. Clones share them.
pub trait DrivePace: Clone + 'static {
    fn has_budget(&self, device: u64) -> bool;

    /// Waits until one read or write of at most [`BURST_BYTES`] may be submitted to a device that has a budget.
    fn admit(&self, device: u64, bytes: usize) -> impl Future<Output = ()>;
}

/// Paces a directory on a data drive. Other stores are used as they are.
#[derive(Clone)]
pub struct PacedStore<P> {
    store: Store,
    pace: P,
}

impl<P: DrivePace> PacedStore<P> {
    pub fn new(store: Store, pace: P) -> Self {
        PacedStore { store, pace }
    }

    /// The store's directory and its device, if that has a budget. Checked per request, because mounts change.
    async fn paced_directory(&self) -> Option<(&Arc<Directory>, u64)> {
        let Client::Directory(directory) = &self.store.client else { return None };
        let device = directory.blocking(|this| Ok(fs::metadata(&this.root)?.dev())).await.ok()?;
        self.pace.has_budget(device).then_some((directory, device))
    }

    async fn write(
        &self,
        directory: &Arc<Directory>,
        device: u64,
        path: PathBuf,
        content: Bytes,
    ) -> Result<(), ObjectError> {
        let upload = directory.blocking(move |this| Upload::create(path, this.is_durable)).await?;
        let upload = Arc::new(upload);
        for offset in (0..content.len()).step_by(BURST_BYTES) {
            let piece = content.slice(offset..content.len().min(offset + BURST_BYTES));
            self.pace.admit(device, piece.len()).await;
            let upload = Arc::clone(&upload);
            directory.blocking(move |_| upload.write(&piece, offset as u64)).await?;
        }
        directory.blocking(move |this| upload.publish(this.is_durable)).await
    }

    /// The file's content; `None` if there is no such file.
    async fn read(
        &self,
        directory: &Arc<Directory>,
        device: u64,
        path: PathBuf,
    ) -> Result<Option<Bytes>, ObjectError> {
        let Some((file, bytes)) = directory.blocking(move |_| open(&path)).await? else { return Ok(None) };
        let file = Arc::new(file);
        let mut content = Vec::with_capacity(bytes);
        for offset in (0..bytes).step_by(BURST_BYTES) {
            let end = bytes.min(offset + BURST_BYTES);
            self.pace.admit(device, end - offset).await;
            let file = Arc::clone(&file);
            let reading = directory.blocking(move |_| {
                content.resize(end, 0);
                file.read_exact_at(&mut content[offset..], offset as u64)?;
                evict(&file);
                Ok(content)
            });
            content = reading.await?;
        }
        Ok(Some(content.into()))
    }
}

impl<P: DrivePace> Objects for PacedStore<P> {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        let Some((directory, device)) = self.paced_directory().await else {
            return self.store.put(name, content).await;
        };
        let path = directory.file(&self.store.path(name)?);
        self.store.checked(Box::pin(self.write(directory, device, path, content))).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        let Some((directory, device)) = self.paced_directory().await else {
            return self.store.get(name).await;
        };
        let path = directory.file(&self.store.path(name)?);
        let content = self.store.checked(Box::pin(self.read(directory, device, path))).await?;
        content.ok_or_else(|| ObjectError::Absent(name.to_owned()))
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.store.list(folder, after).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.store.delete(name).await
    }

    async fn delete_batch(&self, names: &[&str]) -> Result<(), ObjectError> {
        self.store.delete_batch(names).await
    }
}

/// A file that is being written as `NAME#NUMBER`, which listings skip. It is removed unless it is published.
struct Upload {
    file: File,
    staging: PathBuf,
    path: PathBuf,
}

impl Upload {
    fn create(path: PathBuf, is_durable: bool) -> io::Result<Upload> {
        let mut staging = path.clone().into_os_string();
        staging.push(format!("#{}", getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?));
        let staging = PathBuf::from(staging);
        // Repeated, because a concurrent deletion removes empty folders.
        loop {
            if let Some(file) = found(File::create_new(&staging))? {
                return Ok(Upload { file, staging, path });
            }
            create_folder(folder_of(&path), is_durable)?;
        }
    }

    fn write(&self, piece: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(piece, offset)?;
        evict(&self.file);
        Ok(())
    }

    fn publish(&self, is_durable: bool) -> io::Result<()> {
        // Also for temporary files: only pages that have been written back can be evicted.
        self.file.sync_all()?;
        evict(&self.file);
        fs::rename(&self.staging, &self.path)?;
        if is_durable { sync_folder(folder_of(&self.path)) } else { Ok(()) }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // A published file no longer has this name.
        let _ = fs::remove_file(&self.staging);
    }
}

/// Opens a file without readahead, and returns its length too.
fn open(path: &Path) -> io::Result<Option<(File, usize)>> {
    let Some(file) = found(File::open(path))? else { return Ok(None) };
    let metadata = file.metadata()?;
    // Advice only affects timing.
    let _ = fadvise(&file, 0, None, Advice::Random);
    Ok(metadata.is_file().then_some((file, metadata.len() as usize)))
}

/// Starts the write-back of a file's dirty pages, and drops its clean ones from the page cache.
fn evict(file: &File) {
    // Advice only affects timing.
    let _ = fadvise(file, 0, None, Advice::DontNeed);
}

fn folder_of(path: &Path) -> &Path {
    path.parent().expect("objects lie inside the store's directory")
}

fn create_folder(folder: &Path, is_durable: bool) -> io::Result<()> {
    let missing = folder.ancestors().take_while(|ancestor| !ancestor.exists()).count();
    fs::create_dir_all(folder)?;
    if is_durable { folder.ancestors().skip(1).take(missing).try_for_each(sync_folder) } else { Ok(()) }
}

/// Makes a folder's entries durable. One that is gone had none left.
fn sync_folder(folder: &Path) -> io::Result<()> {
    found(File::open(folder).and_then(|folder| folder.sync_all())).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Marker, StoreSection};
    use std::cell::RefCell;
    use std::rc::Rc;

    #[derive(Clone)]
    struct Recorder {
        device: u64,
        admitted: Rc<RefCell<Vec<usize>>>,
    }

    impl DrivePace for Recorder {
        fn has_budget(&self, device: u64) -> bool {
            device == self.device
        }

        async fn admit(&self, device: u64, bytes: usize) {
            assert_eq!(device, self.device);
            self.admitted.borrow_mut().push(bytes);
        }
    }

    fn archive_in(path: &Path) -> Store {
        let url = format!("file://{}", path.display());
        Store::open(&StoreSection { url, options: Vec::new(), instance_credentials: false }, |_| None)
            .unwrap()
    }

    fn recorder(path: &Path) -> Recorder {
        Recorder { device: fs::metadata(path).unwrap().dev(), admitted: Rc::default() }
    }

    #[tokio::test]
    async fn every_byte_on_a_data_drive_is_admitted_in_pieces() {
        let directory = tempfile::tempdir().unwrap();
        let pace = recorder(directory.path());
        let content = Bytes::from_iter((0..2 * BURST_BYTES + 5).map(|at| (at % 251) as u8));
        let scratch = Store::directory(&directory.path().join("scratch")).unwrap();
        for plain in [archive_in(directory.path()), scratch] {
            let paced = PacedStore::new(plain.clone(), pace.clone());
            paced.put("a/b/c", Bytes::new()).await.unwrap();
            assert_eq!(paced.get("a/b/c").await, Ok(Bytes::new()));
            paced.put("a/b/c", content.clone()).await.unwrap();
            assert_eq!(pace.admitted.take(), [BURST_BYTES, BURST_BYTES, 5]);
            assert!(paced.get("a/b/c").await.unwrap() == content);
            assert_eq!(pace.admitted.take(), [BURST_BYTES, BURST_BYTES, 5]);
            assert!(plain.get("a/b/c").await.unwrap() == content, "other readers find the same object");
            for absent in ["a/b", "a/d/e"] {
                assert_eq!(paced.get(absent).await, Err(ObjectError::Absent(absent.to_owned())));
            }
        }
        assert_eq!(fs::read_dir(directory.path().join("a/b")).unwrap().count(), 1, "no staging file is left");
    }

    #[tokio::test]
    async fn another_drive_is_not_paced() {
        let directory = tempfile::tempdir().unwrap();
        let mut pace = recorder(directory.path());
        pace.device += 1;
        let store = PacedStore::new(archive_in(directory.path()), pace.clone());
        store.put("a", Bytes::from_static(b"one")).await.unwrap();
        assert_eq!(store.get("a").await, Ok(Bytes::from_static(b"one")));
        assert!(pace.admitted.take().is_empty());
    }

    #[tokio::test]
    async fn a_mount_point_on_a_data_drive_is_not_taken_for_the_archive() {
        let directory = tempfile::tempdir().unwrap();
        let guarded = archive_in(directory.path()).guarded(Marker::required("marker".to_owned()));
        let store = PacedStore::new(guarded, recorder(directory.path()));
        assert!(matches!(store.put("a", Bytes::new()).await, Err(ObjectError::Transient(_))));
        assert!(matches!(store.get("a").await, Err(ObjectError::Transient(_))));
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
