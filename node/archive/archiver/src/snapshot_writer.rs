//! Uploads a snapshot: each part as it fills, then the manifest.

use crate::format::PartBuilder;
use crate::names::{Folder, SnapshotName};
use bytes::Bytes;
use evenkeel_host::ObjectError;
use evenkeel_model::{Generation, Slot, Timestamp};
use evenkeel_storage::Position;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    /// With the snapshots used for restores.
    Snapshots,
    /// Separately, so that operators can inspect what a repair replaced.
    Kept,
}

/// A snapshot upload in progress. `put` stores one object.
pub(crate) struct SnapshotWriter<P, Y> {
    /// Called between short steps of computation.
    pause: Y,
    uploader: Uploader<P>,
    parts: PartBuilder,
}

struct Uploader<P> {
    folder: Folder,
    target: Destination,
    put: P,
}

impl<P: AsyncFn(String, Bytes) -> Result<(), ObjectError>> Uploader<P> {
    async fn store(&self, name: String, object: Bytes) -> Result<(), ObjectError> {
        let name = match self.target {
            Destination::Snapshots => name,
            Destination::Kept => name.replacen(&self.folder.to_string(), &self.folder.kept(), 1),
        };
        (self.put)(name, object).await
    }
}

impl<P: AsyncFn(String, Bytes) -> Result<(), ObjectError>, Y: AsyncFn()> SnapshotWriter<P, Y> {
    /// Starts a partition's snapshot as of a slot. `writer` is random.
    pub fn new(
        folder: Folder,
        generation: Generation,
        slot: Slot,
        writer: u64,
        target: Destination,
        put: P,
        pause: Y,
    ) -> Self {
        SnapshotWriter {
            pause,
            uploader: Uploader { folder, target, put },
            parts: PartBuilder::new(folder, generation, slot, writer),
        }
    }

    /// Adds the next item in key order.
    pub async fn add(&mut self, key: &[u8], image: &[u8]) -> Result<(), ObjectError> {
        (self.pause)().await;
        if self.parts.push(key, image) { self.store_part().await } else { Ok(()) }
    }

    async fn store_part(&mut self) -> Result<(), ObjectError> {
        match self.parts.end_part(&self.pause).await {
            Some((name, part)) => self.uploader.store(name.in_folder(self.uploader.folder), part).await,
            None => Ok(()),
        }
    }

    /// Completes the snapshot. `at` is its last entry, `time` the greatest timestamp up to it.
    pub async fn finish(
        mut self,
        at: Position,
        time: Timestamp,
        is_verified: bool,
    ) -> Result<SnapshotName, ObjectError> {
        self.store_part().await?;
        let SnapshotWriter { uploader, parts, .. } = self;
        let (_, (name, manifest)) = parts.finish(at, time, is_verified);
        uploader.store(name.in_folder(uploader.folder), manifest).await?;
        Ok(name)
    }
}
