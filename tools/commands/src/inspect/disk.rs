//! Read-only access to a shard's files; writes are discarded.
//!
//! Reads are blocking, which suffices offline.

use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, FillPace, Runtime};
use evenkeel_model::cold::SortedMap;
use std::cell::RefCell;
use std::fs::File;
use std::future::Future;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

const PAGES: &str = "pages.dat";
const SEGMENTS: &str = "wal";

/// The directory of one shard.
#[derive(Clone)]
pub struct ReadOnlyDisk {
    directory: Rc<Path>,
    /// By offset in the page file.
    replaced: Rc<RefCell<SortedMap<u64, Replacement>>>,
}

/// What is read instead of a page: these bytes, or an error.
type Replacement = Option<Vec<u8>>;

impl ReadOnlyDisk {
    pub fn new(directory: &Path) -> ReadOnlyDisk {
        ReadOnlyDisk { directory: directory.into(), replaced: Rc::default() }
    }

    /// Makes later reads of the page at this offset return these bytes, or fail, without using the device.
    pub fn replace_page(&self, offset: u64, bytes: Replacement) {
        self.replaced.borrow_mut().insert(offset, bytes);
    }

    pub fn path(&self, file: FileId) -> PathBuf {
        match file {
            FileId::Pages => self.directory.join(PAGES),
            FileId::Segment(number) => self.directory.join(SEGMENTS).join(format!("segment-{number:08}.log")),
        }
    }

    fn list(&self) -> io::Result<Vec<(FileId, u64)>> {
        let mut found = Vec::new();
        let pages = self.path(FileId::Pages);
        if pages.exists() {
            found.push((FileId::Pages, whole_blocks(pages.metadata()?.len())));
        }
        for entry in std::fs::read_dir(self.directory.join(SEGMENTS))? {
            let entry = entry?;
            let name = entry.file_name();
            let number = name.to_str().and_then(|name| name.strip_prefix("segment-")?.strip_suffix(".log"));
            // Files still being created have other names.
            let Some(number) = number.and_then(|number| number.parse().ok()) else { continue };
            found.push((FileId::Segment(number), entry.metadata()?.len()));
        }
        Ok(found)
    }
}

/// A page file that was being extended may end mid-block.
fn whole_blocks(bytes: u64) -> u64 {
    bytes - bytes % BLOCK_BYTES as u64
}

impl Disk for ReadOnlyDisk {
    type Buffer = Vec<u8>;

    fn buffer(&self, bytes: usize) -> Vec<u8> {
        vec![0; bytes]
    }

    fn page_buffer(&self, bytes: usize) -> Vec<u8> {
        vec![0; bytes]
    }

    async fn files(&self) -> Result<Vec<(FileId, u64)>, DiskError> {
        self.list().map_err(|error| DiskError::new("list", None, 0, &error))
    }

    async fn create(&self, _: FileId, _: u64, _: &impl FillPace) -> Result<(), DiskError> {
        Ok(())
    }

    async fn extend(&self, _: FileId, _: u64, _: u64, _: &impl FillPace) -> Result<(), DiskError> {
        Ok(())
    }

    async fn read(&self, file: FileId, offset: u64, mut buffer: Vec<u8>) -> Result<Vec<u8>, DiskError> {
        let failed = |error: io::Error| DiskError::new("read", Some(file), offset, &error);
        if let Some(page) = self.replaced.borrow().get(&offset).filter(|_| file == FileId::Pages) {
            let page = page.clone().filter(|page| page.len() == buffer.len());
            return page.ok_or_else(|| failed(io::ErrorKind::InvalidData.into()));
        }
        let opened = File::open(self.path(file)).map_err(failed)?;
        opened.read_exact_at(&mut buffer, offset).map_err(failed)?;
        Ok(buffer)
    }

    async fn append(&self, _: FileId, _: u64, buffer: Vec<u8>, _: usize) -> Result<Vec<u8>, DiskError> {
        Ok(buffer)
    }

    async fn write(&self, _: FileId, _: u64, buffer: Vec<u8>) -> Result<Vec<u8>, DiskError> {
        Ok(buffer)
    }

    async fn sync(&self, _: FileId) -> Result<(), DiskError> {
        Ok(())
    }
}

/// Tokio's tasks and timers, on one thread.
#[derive(Clone)]
pub struct LocalRuntime(pub Instant);

impl Runtime for LocalRuntime {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        evenkeel_tasks::spawn_local(task);
    }

    fn now_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn wall_ns(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> {
        tokio::time::sleep(duration)
    }

    fn random(&self) -> u64 {
        // Inspection draws only a run id, which it never uses, and a single process needs no retry jitter.
        0
    }
}
