//! A disk that omits one durability step, to verify that tests catch it.
//!
//! The superblock tests omit the sync between the two pairs. The sync after the second pair guards against corruption,
//! not crashes: the next commit's first sync covers it.

use evenkeel_host::{
    BLOCK_BYTES, Disk, DiskError, FileId, FillPace,
    memory::{MemoryBuffer, MemoryDisk},
};
use evenkeel_storage::space::{anchor::COPY_BLOCKS, manifest::MANIFEST_MAGIC};
use std::{cell::Cell, future::Future, pin::Pin, rc::Rc};

/// The step that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    Nothing,
    /// The syncs after pages and after the manifest. The former alone only pace the device, since the manifest's sync
    /// covers them.
    ManifestFlush,
    /// The second pair itself.
    SecondPair,
    /// All syncs.
    EveryFlush,
}

/// The kind of the last write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    Pages,
    Manifest,
    FirstPair,
    SecondPair,
}

/// A disk with a mutation. A clone is the same disk.
#[derive(Clone, Debug)]
pub struct MutantDisk {
    disk: MemoryDisk,
    mutation: Mutation,
    last: Rc<Cell<Written>>,
}

impl MutantDisk {
    pub fn new(disk: MemoryDisk, mutation: Mutation) -> Self {
        MutantDisk { disk, mutation, last: Rc::new(Cell::new(Written::Pages)) }
    }
}

impl MutantDisk {
    /// Whether the last write was of a superblock.
    pub fn is_at_superblock(&self) -> bool {
        matches!(self.last.get(), Written::FirstPair | Written::SecondPair)
    }
}

impl Disk for MutantDisk {
    type Buffer = MemoryBuffer;

    fn buffer(&self, bytes: usize) -> MemoryBuffer {
        self.disk.buffer(bytes)
    }

    fn page_buffer(&self, bytes: usize) -> MemoryBuffer {
        self.disk.page_buffer(bytes)
    }

    fn files(&self) -> impl Future<Output = Result<Vec<(FileId, u64)>, DiskError>> {
        self.disk.files()
    }

    fn create(
        &self,
        file: FileId,
        bytes: u64,
        pace: &impl FillPace,
    ) -> impl Future<Output = Result<(), DiskError>> {
        self.disk.create(file, bytes, pace)
    }

    fn extend(
        &self,
        file: FileId,
        from: u64,
        to: u64,
        pace: &impl FillPace,
    ) -> impl Future<Output = Result<(), DiskError>> {
        self.disk.extend(file, from, to, pace)
    }

    fn read(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        self.disk.read(file, offset, buffer)
    }

    fn append(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
        bytes: usize,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        self.disk.append(file, offset, buffer, bytes)
    }

    fn write(
        &self,
        file: FileId,
        offset: u64,
        buffer: MemoryBuffer,
    ) -> impl Future<Output = Result<MemoryBuffer, DiskError>> {
        let copy = COPY_BLOCKS.iter().position(|block| block * BLOCK_BYTES as u64 == offset);
        self.last.set(match copy {
            Some(0 | 1) => Written::FirstPair,
            Some(_) => Written::SecondPair,
            None if buffer[..4] == MANIFEST_MAGIC.to_le_bytes() => Written::Manifest,
            None => Written::Pages,
        });
        let skipped = self.mutation == Mutation::SecondPair && self.last.get() == Written::SecondPair;
        let write: Pin<Box<dyn Future<Output = Result<MemoryBuffer, DiskError>>>> = if skipped {
            Box::pin(std::future::ready(Ok(buffer)))
        } else {
            Box::pin(self.disk.write(file, offset, buffer))
        };
        write
    }

    async fn sync(&self, file: FileId) -> Result<(), DiskError> {
        let skipped = match self.mutation {
            Mutation::Nothing | Mutation::SecondPair => false,
            Mutation::ManifestFlush => matches!(self.last.get(), Written::Pages | Written::Manifest),
            Mutation::EveryFlush => true,
        };
        if skipped { Ok(()) } else { self.disk.sync(file).await }
    }
}
