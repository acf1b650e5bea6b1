//! Reads segment files through a bounded window, with large reads that fetch each byte about once.
//!
//! It knows nothing of frames and only hands out their bytes.

use crate::background::{BackgroundQueue, IoClass};
use evenkeel_host::{Disk, DiskError, FileId, Runtime};
use std::{ops::Deref, pin::Pin, rc::Rc};

/// Waits for the turn of a read of this size.
type Admission = Box<dyn Fn(usize) -> Pin<Box<dyn Future<Output = ()>>>>;

/// A buffered reader over WAL segments.
pub(crate) struct Reader<D: Disk> {
    disk: D,
    file_bytes: u64,
    window_bytes: usize,
    window: Option<Window<D::Buffer>>,
    /// The last piece that spanned two windows.
    joined: Option<Window<Vec<u8>>>,
    read_bytes: u64,
    admission: Option<Admission>,
}

struct Window<B> {
    file: FileId,
    start: u64,
    buffer: B,
}

impl<B: Deref<Target = [u8]>> Window<B> {
    fn covers(&self, file: FileId, offset: u64, bytes: usize) -> bool {
        let end = self.start + self.buffer.len() as u64;
        self.file == file && self.start <= offset && offset + bytes as u64 <= end
    }

    fn rest(&self, offset: u64) -> &[u8] {
        &self.buffer[(offset - self.start) as usize..]
    }
}

impl<D: Disk> Reader<D> {
    /// Reads files of `file_bytes` through `window_bytes` of memory, or as much as one piece needs.
    pub(crate) fn new(disk: D, file_bytes: u64, window_bytes: usize) -> Self {
        let window_bytes = usize::try_from(file_bytes).unwrap_or(usize::MAX).min(window_bytes);
        Reader { disk, file_bytes, window_bytes, window: None, joined: None, read_bytes: 0, admission: None }
    }

    /// Makes each device read wait for a turn in the drive's budget.
    pub(crate) fn paced<R: Runtime>(self, queue: &Rc<BackgroundQueue<R>>, class: IoClass) -> Self {
        let queue = Rc::clone(queue);
        let admission: Admission = Box::new(move |bytes| {
            let queue = Rc::clone(&queue);
            Box::pin(async move {
                queue.admit(class, bytes).await;
            })
        });
        Reader { admission: Some(admission), ..self }
    }

    /// Changes the size of later reads.
    pub(crate) fn set_window(&mut self, bytes: usize) {
        self.window_bytes = self.file_bytes.min(bytes as u64) as usize;
    }

    /// Bytes read from the device so far.
    pub(crate) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The `bytes` at `offset`; all of them must lie inside the file.
    pub(crate) async fn piece(
        &mut self,
        file: FileId,
        offset: u64,
        bytes: usize,
    ) -> Result<&[u8], DiskError> {
        assert!(offset + bytes as u64 <= self.file_bytes, "pieces lie inside the file");
        if let Some(joined) = self.joined.take().filter(|joined| joined.covers(file, offset, bytes)) {
            return Ok(&self.joined.insert(joined).rest(offset)[..bytes]);
        }
        let window = match self.window.take() {
            Some(window) if window.covers(file, offset, bytes) => window,
            Some(window) if window.covers(file, offset, 1) => {
                let mut buffer = window.rest(offset).to_vec();
                let from = offset + buffer.len() as u64;
                let missing = bytes - buffer.len();
                let next = self.load(file, from, missing, Some(window.buffer)).await?;
                buffer.extend_from_slice(&self.window.insert(next).rest(from)[..missing]);
                return Ok(&self.joined.insert(Window { file, start: offset, buffer }).buffer);
            }
            other => self.load(file, offset, bytes, other.map(|window| window.buffer)).await?,
        };
        Ok(&self.window.insert(window).rest(offset)[..bytes])
    }

    async fn load(
        &mut self,
        file: FileId,
        offset: u64,
        bytes: usize,
        used: Option<D::Buffer>,
    ) -> Result<Window<D::Buffer>, DiskError> {
        let length = bytes.max(self.window_bytes);
        let buffer =
            used.filter(|used| used.len() == length).unwrap_or_else(|| self.disk.page_buffer(length));
        // At the end of the file the window begins earlier, so that it keeps its length.
        let start = offset.min(self.file_bytes - length as u64);
        if let Some(admission) = &self.admission {
            admission(length).await;
        }
        let buffer = self.disk.read(file, start, buffer).await?;
        self.read_bytes += length as u64;
        Ok(Window { file, start, buffer })
    }
}
