//! The storage engine's disk: file I/O through the core's reactor.
//!
//! An append is submitted when called, using registered buffers and files where the kernel allows, and is durable when
//! its future resolves. The reactor has already resubmitted whatever may be repeated, so nothing is retried here.

use crate::files::OpenError;
use crate::{
    backend::IoBackend,
    blocking_thread::BlockingThread,
    buffer::{BufferPool, IoBuffer},
    caching::Caching,
    files,
    limits::SELF_TEST_FILE_BYTES,
    reactor::{OpenFile, Reactor, WriteMode},
    self_test::{self, Effort, SelfTest},
    slabs::Slabs,
    sparse,
};
use evenkeel_host::{BLOCK_BYTES, Disk, DiskError, FileId, FillPace, runtime::yield_now};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    fs::File,
    future::Future,
    io,
    ops::Range,
    path::{Path, PathBuf},
    rc::Rc,
};

/// How an append becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncStrategy {
    /// A write linked to an fdatasync.
    Linked,
    /// One write with `RWF_DSYNC`.
    Dsync,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct DiskConfig {
    /// The strategy to use; `None` lets the self-test choose.
    pub strategy: Option<SyncStrategy>,
}

pub(crate) fn holder(process: Option<u32>) -> String {
    process.map_or_else(String::new, |process| format!(" by process {process}"))
}

/// The files of one shard, as opened by one core.
#[derive(Clone, Debug)]
pub struct CoreDisk {
    inner: Rc<Inner>,
}

#[derive(Debug)]
struct Inner {
    directory: PathBuf,
    reactor: Rc<Reactor>,
    caching: Caching,
    pool: Rc<BufferPool>,
    slabs: Rc<Slabs>,
    helper: BlockingThread,
    files: RefCell<BTreeMap<FileId, Rc<OpenFile>>>,
    /// Whether new file space is left unallocated.
    is_sparse: Cell<bool>,
    /// False once the device has rejected a read of less than a block.
    reads_sectors: Cell<bool>,
    append_mode: WriteMode,
    self_test: Option<SelfTest>,
    /// Never read: it keeps the directory locked.
    _lock: File,
}

impl CoreDisk {
    pub(crate) async fn open(
        reactor: Rc<Reactor>,
        backend: IoBackend,
        directory: &Path,
        config: DiskConfig,
    ) -> Result<CoreDisk, OpenError> {
        let owned = directory.to_owned();
        let helper = BlockingThread::start()
            .map_err(|source| OpenError::Directory { directory: owned.clone(), source })?;
        let opened = helper.call(move || {
            let lock = files::open_directory(&owned)?;
            let wal = files::wal(&owned);
            let caching = Caching::choose(backend, &wal);
            match files::create_unnamed(&wal, SELF_TEST_FILE_BYTES as u64, caching) {
                Ok(scratch) => Ok((lock, caching, Some(scratch))),
                // A node must start even on a full disk; it then skips the test.
                Err(source) if source.kind() == io::ErrorKind::StorageFull => Ok((lock, caching, None)),
                Err(source) if source.kind() == io::ErrorKind::InvalidInput => {
                    Err(OpenError::DirectIo { directory: owned, source })
                }
                Err(source) => Err(OpenError::Directory { directory: owned, source }),
            }
        });
        let (lock, caching, scratch) = opened.await?;
        let pool = reactor.pool();
        let self_test = match scratch.filter(|_| config.strategy.is_none()) {
            None => None,
            Some(scratch) => Some(
                self_test::run(&reactor, &reactor.file(scratch.into()), Effort::QUICK)
                    .await
                    .map_err(|source| OpenError::SelfTest { directory: directory.to_owned(), source })?,
            ),
        };
        let strategy = config.strategy.or(self_test.map(|test| test.chosen)).unwrap_or(SyncStrategy::Linked);
        tracing::debug!(directory = %directory.display(), ?caching, ?strategy, ?self_test, "disk opened");
        let append_mode = match strategy {
            _ if cfg!(evenkeel_unflushed) => {
                tracing::warn!("built without disk flushes: acknowledged writes are lost on power failure");
                WriteMode::Plain
            }
            SyncStrategy::Linked => WriteMode::Linked,
            SyncStrategy::Dsync => WriteMode::Dsync,
        };
        let directory = directory.to_owned();
        let (slabs, files) = Default::default();
        let inner = Inner {
            directory,
            reactor,
            caching,
            pool,
            slabs,
            helper,
            files,
            is_sparse: Cell::new(false),
            reads_sectors: Cell::new(true),
            append_mode,
            self_test,
            _lock: lock,
        };
        Ok(CoreDisk { inner: Rc::new(inner) })
    }

    /// Keeps new files sparse while the shard is small. Until then, writes are slower and fail if the disk is full.
    pub fn defer_preallocation(&self) {
        self.inner.is_sparse.set(true);
    }

    pub fn strategy(&self) -> SyncStrategy {
        match self.inner.append_mode {
            WriteMode::Dsync => SyncStrategy::Dsync,
            WriteMode::Linked | WriteMode::Plain => SyncStrategy::Linked,
        }
    }

    /// Results of the self-test, if it chose the strategy.
    pub fn self_test(&self) -> Option<SelfTest> {
        self.inner.self_test
    }
}

impl Inner {
    /// Returns the file, opening it on first use.
    fn file(&self, file: FileId) -> io::Result<Rc<OpenFile>> {
        if let Some(open) = self.files.borrow().get(&file) {
            return Ok(Rc::clone(open));
        }
        let opened = self.reactor.file(files::open(&self.directory, file, self.caching)?);
        self.files.borrow_mut().insert(file, Rc::clone(&opened));
        Ok(opened)
    }

    /// Runs a function of [`sparse`] if preallocation is still deferred. Returns whether it did the work.
    async fn try_sparse(
        &self,
        grow: impl FnOnce(&Path) -> io::Result<bool> + Send + 'static,
    ) -> io::Result<bool> {
        if self.is_sparse.get() {
            let directory = self.directory.clone();
            self.is_sparse.set(self.helper.call(move || grow(&directory)).await?);
        }
        Ok(self.is_sparse.get())
    }

    async fn create(&self, file: FileId, bytes: u64, pace: &impl FillPace) -> io::Result<()> {
        if self.try_sparse(move |directory| sparse::create(directory, file, bytes)).await? {
            return self.file(file).map(drop);
        }
        let directory = self.directory.clone();
        let caching = self.caching;
        let created =
            self.helper.call(move || files::create_temporary(&directory, file, bytes, caching)).await?;
        let created = self.reactor.file(created);
        self.fill_with_zeros(&created, 0..bytes, pace).await?;
        self.reactor.sync(&created).await?;
        let directory = self.directory.clone();
        self.helper.call(move || files::publish(&directory, file)).await?;
        self.files.borrow_mut().insert(file, created);
        Ok(())
    }

    async fn extend(&self, file: FileId, bytes: Range<u64>, pace: &impl FillPace) -> io::Result<()> {
        self.file(file)?;
        let hole = bytes.clone();
        if self.try_sparse(move |directory| sparse::extend(directory, file, hole)).await? {
            return Ok(());
        }
        self.fill(file, &[bytes], pace).await
    }

    async fn punch_holes(&self, file: FileId, ranges: Vec<Range<u64>>) -> io::Result<()> {
        // Ending the deferral later would allocate these holes again.
        self.try_sparse(|directory| Ok(!sparse::reserve_if_large(directory, None)?)).await.ok();
        let directory = self.directory.clone();
        self.helper.call(move || files::punch_holes(&directory, file, ranges)).await
    }

    async fn holes(&self, file: FileId) -> io::Result<Vec<Range<u64>>> {
        // A small shard writes into its holes. A large one must start even if the disk is full.
        let is_small = move |directory: &Path| Ok(!sparse::reserve_if_large(directory, Some(file))?);
        if self.try_sparse(is_small).await.unwrap_or(false) {
            return Ok(Vec::new());
        }
        let directory = self.directory.clone();
        self.helper.call(move || files::holes(&directory, file)).await
    }

    /// Allocates and zeroes byte ranges.
    async fn fill(&self, file: FileId, ranges: &[Range<u64>], pace: &impl FillPace) -> io::Result<()> {
        let open = self.file(file)?;
        let ranges: Vec<Range<u64>> = ranges.iter().filter(|bytes| !bytes.is_empty()).cloned().collect();
        let directory = self.directory.clone();
        let reserved = ranges.clone();
        self.helper.call(move || files::reserve_unused(&directory, file, &reserved)).await?;
        for bytes in ranges {
            self.fill_with_zeros(&open, bytes, pace).await?;
        }
        Ok(())
    }

    /// Writes every block, so later writes change no metadata.
    async fn fill_with_zeros<P: FillPace>(
        &self,
        file: &Rc<OpenFile>,
        bytes: Range<u64>,
        pace: &P,
    ) -> io::Result<()> {
        let mut zeros = IoBuffer::owned(P::SLICE_BYTES);
        for offset in bytes.clone().step_by(P::SLICE_BYTES) {
            let slice = (bytes.end - offset).min(P::SLICE_BYTES as u64) as usize;
            let write = async move { self.reactor.write(file, offset, zeros, slice, WriteMode::Plain).await };
            let (written, buffer) = pace.write(slice, write).await;
            written?;
            zeros = buffer;
        }
        Ok(())
    }

    /// Submits a write immediately.
    fn write(
        &self,
        operation: &'static str,
        file: FileId,
        offset: u64,
        buffer: IoBuffer,
        bytes: usize,
        mode: WriteMode,
    ) -> impl Future<Output = Result<IoBuffer, DiskError>> + use<> {
        check_aligned(offset, bytes);
        let write = self.file(file).map(|open| self.reactor.write(&open, offset, buffer, bytes, mode));
        let failed = move |error: &io::Error| DiskError::new(operation, Some(file), offset, error);
        async move {
            let (written, buffer) = write.map_err(|error| failed(&error))?.await;
            written.map_err(|error| failed(&error))?;
            Ok(buffer)
        }
    }
}

impl Disk for CoreDisk {
    type Buffer = IoBuffer;

    fn buffer(&self, bytes: usize) -> IoBuffer {
        self.inner.pool.buffer(bytes)
    }

    fn page_buffer(&self, bytes: usize) -> IoBuffer {
        IoBuffer::page(&self.inner.slabs, bytes)
    }

    async fn files(&self) -> Result<Vec<(FileId, u64)>, DiskError> {
        let directory = self.inner.directory.clone();
        let listed = self.inner.helper.call(move || files::list(&directory)).await;
        listed.map_err(|error| DiskError::new("list", None, 0, &error))
    }

    async fn create(&self, file: FileId, bytes: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        check_aligned(bytes, 0);
        let created = self.inner.create(file, bytes, pace).await;
        created.map_err(|error| DiskError::new("create", Some(file), 0, &error))
    }

    async fn extend(&self, file: FileId, from: u64, to: u64, pace: &impl FillPace) -> Result<(), DiskError> {
        check_aligned(from, 0);
        check_aligned(to, 0);
        assert!(from <= to, "a file grows");
        let extended = self.inner.extend(file, from..to, pace).await;
        extended.map_err(|error| DiskError::new("extend", Some(file), from, &error))
    }

    async fn punch_holes(&self, file: FileId, ranges: &[Range<u64>]) -> Result<(), DiskError> {
        let punched = self.inner.punch_holes(file, ranges.to_vec()).await;
        punched.map_err(|error| DiskError::new("punch", Some(file), first_offset(ranges), &error))
    }

    async fn fill_holes(
        &self,
        file: FileId,
        ranges: &[Range<u64>],
        pace: &impl FillPace,
    ) -> Result<(), DiskError> {
        let filled = self.inner.fill(file, ranges, pace).await;
        filled.map_err(|error| DiskError::new("allocation", Some(file), first_offset(ranges), &error))
    }

    async fn holes(&self, file: FileId) -> Result<Vec<Range<u64>>, DiskError> {
        self.inner.holes(file).await.map_err(|error| DiskError::new("seek", Some(file), 0, &error))
    }

    async fn free_bytes(&self) -> Option<u64> {
        let directory = self.inner.directory.clone();
        self.inner.helper.call(move || crate::system::free_bytes(&directory)).await
    }

    async fn read(&self, file: FileId, offset: u64, buffer: IoBuffer) -> Result<IoBuffer, DiskError> {
        let bytes = buffer.len();
        check_aligned(offset, bytes);
        let failed = |error: &io::Error| DiskError::of_read(file, offset, bytes, error);
        let open = self.inner.file(file).map_err(|error| failed(&error))?;
        let awake = self.inner.reactor.reads().begin();
        let (read, buffer) = self.inner.reactor.read(&open, offset, buffer).await;
        drop(awake);
        read.map_err(|error| failed(&error))?;
        Ok(buffer)
    }

    async fn read_sectors(
        &self,
        file: FileId,
        offset: u64,
        bytes: usize,
    ) -> Result<Option<IoBuffer>, DiskError> {
        if !self.inner.reads_sectors.get() {
            return Ok(None);
        }
        let failed = |error: &io::Error| DiskError::of_read(file, offset, bytes, error);
        let open = self.inner.file(file).map_err(|error| failed(&error))?;
        let mut buffer = self.page_buffer(bytes.next_multiple_of(BLOCK_BYTES));
        buffer.truncate(bytes);
        let _awake = self.inner.reactor.reads().begin();
        let (read, buffer) = self.inner.reactor.read(&open, offset, buffer).await;
        if read.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput) {
            self.inner.reads_sectors.set(false);
            return Ok(None);
        }
        read.map_err(|error| failed(&error))?;
        Ok(Some(buffer))
    }

    async fn read_adjacent(
        &self,
        file: FileId,
        offset: u64,
        buffers: Vec<IoBuffer>,
    ) -> Result<Vec<IoBuffer>, DiskError> {
        check_aligned(offset, 0);
        let bytes = buffers.iter().map(|buffer| buffer.len()).sum();
        let failed = |error: &io::Error| DiskError::of_read(file, offset, bytes, error);
        let open = self.inner.file(file).map_err(|error| failed(&error))?;
        let awake = self.inner.reactor.reads().begin();
        let read = self.inner.reactor.read_vectored(&open, offset, buffers).await;
        drop(awake);
        read.map_err(|error| failed(&error))
    }

    fn append(
        &self,
        file: FileId,
        offset: u64,
        buffer: IoBuffer,
        bytes: usize,
    ) -> impl Future<Output = Result<IoBuffer, DiskError>> {
        self.inner.write("append", file, offset, buffer, bytes, self.inner.append_mode)
    }

    fn write(
        &self,
        file: FileId,
        offset: u64,
        buffer: IoBuffer,
    ) -> impl Future<Output = Result<IoBuffer, DiskError>> {
        let bytes = buffer.len();
        self.inner.write("write", file, offset, buffer, bytes, WriteMode::Plain)
    }

    fn submit_reads(&self) {
        self.inner.reactor.flush();
    }

    async fn yield_now(&self) {
        self.inner.reactor.turn();
        yield_now().await;
    }

    fn together(&self) -> impl Sized {
        self.inner.reactor.hold()
    }

    async fn sync(&self, file: FileId) -> Result<(), DiskError> {
        if cfg!(evenkeel_unflushed) {
            return Ok(());
        }
        let failed = |error: &io::Error| DiskError::new("sync", Some(file), 0, error);
        let open = self.inner.file(file).map_err(|error| failed(&error))?;
        self.inner.reactor.sync(&open).await.map_err(|error| failed(&error))
    }
}

fn first_offset(ranges: &[Range<u64>]) -> u64 {
    ranges.first().map_or(0, |bytes| bytes.start)
}

fn check_aligned(offset: u64, bytes: usize) {
    let whole = offset.is_multiple_of(BLOCK_BYTES as u64) && bytes.is_multiple_of(BLOCK_BYTES);
    assert!(whole, "{bytes} bytes at {offset} are not whole blocks");
}
