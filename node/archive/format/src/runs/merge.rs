//! Merges sorted item sources, from oldest to newest: a snapshot, runs, memory.

use super::{Images, first_items, open_chunk};
use crate::format::{FormatError, SnapshotManifest, SnapshotPart, open_part, take_item};
use crate::names::{Folder, SnapshotName};
use bytes::Bytes;
use evenkeel_host::{ObjectError, Objects};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::vec;

/// Approximate chunk size for in-memory items.
const MEMORY_CHUNK_BYTES: usize = 256 * 1024;

#[derive(Debug)]
pub(crate) enum MergeError {
    /// The snapshot is not intact: its manifest's name, and the reason.
    Base(String, String),
    Store(ObjectError),
    /// A snapshot part was written by a newer version.
    Newer(FormatError),
}

impl From<ObjectError> for MergeError {
    fn from(error: ObjectError) -> MergeError {
        MergeError::Store(error)
    }
}

/// The snapshot parts that cover a key range.
pub(crate) struct SnapshotParts {
    folder: Folder,
    /// The name of its manifest.
    name: String,
    parts: vec::IntoIter<SnapshotPart>,
}

impl SnapshotParts {
    pub fn new(
        folder: Folder,
        name: &SnapshotName,
        base: &SnapshotManifest,
        lower: &[u8],
        upper: Option<&[u8]>,
    ) -> SnapshotParts {
        let ends = base.parts.iter().skip(1).map(|next| Some(&next.first[..])).chain([None]);
        let has_some = |(part, end): &(&SnapshotPart, Option<&[u8]>)| {
            end.is_none_or(|end| lower < end) && upper.is_none_or(|upper| &part.first[..] < upper)
        };
        let parts = base.parts.iter().zip(ends).filter(has_some).map(|(part, _)| part.clone());
        SnapshotParts { folder, name: name.in_folder(folder), parts: parts.collect::<Vec<_>>().into_iter() }
    }

    /// The next part's items; `None` after the last.
    pub async fn next(&mut self, store: &impl Objects) -> Result<Option<Bytes>, MergeError> {
        let Some(part) = self.parts.next() else { return Ok(None) };
        let name = part.name.in_folder(self.folder);
        let corrupt =
            |reason: String| MergeError::Base(self.name.clone(), format!("its part {name}: {reason}"));
        let object = match store.get(&name).await {
            Err(error @ ObjectError::Absent(_)) => return Err(corrupt(error.to_string())),
            object => object?,
        };
        match open_part(self.folder, &object) {
            Err(fault @ FormatError::Newer { .. }) => Err(MergeError::Newer(fault)),
            items => items.map(Some).map_err(|fault| corrupt(fault.to_string())),
        }
    }

    /// The error for a malformed part.
    pub fn corrupt(&self, fault: FormatError) -> MergeError {
        MergeError::Base(self.name.clone(), fault.to_string())
    }
}

/// Where more items of a source come from.
enum Origin {
    Base(SnapshotParts),
    Run(vec::IntoIter<String>),
    Memory(Images),
}

struct Source {
    origin: Origin,
    /// Buffered items after the next one.
    items: Bytes,
    /// The image of the next one.
    image: Option<Bytes>,
}

/// The items of all sources in the order of their keys.
pub(crate) struct Merge<'a, O, S> {
    store: &'a O,
    scratch: &'a S,
    sources: Vec<Source>,
    /// The next key of each source. Of equal ones the newest comes first.
    next: BinaryHeap<(Reverse<Bytes>, usize)>,
}

impl<'a, O: Objects, S: Objects> Merge<'a, O, S> {
    /// `runs` holds each run's chunk names, oldest run first.
    pub async fn begin(
        store: &'a O,
        scratch: &'a S,
        base: Option<SnapshotParts>,
        runs: Vec<Vec<String>>,
        memory: Images,
    ) -> Result<Merge<'a, O, S>, MergeError> {
        let runs = runs.into_iter().map(|chunks| Origin::Run(chunks.into_iter()));
        let origins = base.map(Origin::Base).into_iter().chain(runs).chain([Origin::Memory(memory)]);
        let sources = origins.map(|origin| Source { origin, items: Bytes::new(), image: None }).collect();
        let mut merge = Merge { store, scratch, sources, next: BinaryHeap::new() };
        for source in 0..merge.sources.len() {
            merge.advance(source).await?;
        }
        Ok(merge)
    }

    /// The next key with its newest image, or `None` for a tombstone.
    pub async fn next(&mut self) -> Result<Option<(Bytes, Option<Bytes>)>, MergeError> {
        let Some((Reverse(key), newest)) = self.next.pop() else { return Ok(None) };
        let image = self.sources[newest].image.take();
        self.advance(newest).await?;
        while let Some((Reverse(same), older)) = self.next.peek()
            && *same == key
        {
            let older = *older;
            self.next.pop();
            self.advance(older).await?;
        }
        Ok(Some((key, image)))
    }

    /// Takes the next item of a source.
    async fn advance(&mut self, source: usize) -> Result<(), MergeError> {
        let Source { origin, items, image } = &mut self.sources[source];
        while items.is_empty() {
            let more = match origin {
                Origin::Base(parts) => parts.next(self.store).await?,
                Origin::Run(chunks) => match chunks.next() {
                    Some(chunk) => {
                        let damaged = || ObjectError::Refused(format!("temporary file {chunk} is corrupt"));
                        Some(open_chunk(&self.scratch.get(&chunk).await?).ok_or_else(damaged)?)
                    }
                    None => None,
                },
                Origin::Memory(images) if images.is_empty() => None,
                Origin::Memory(images) => Some(first_items(images, MEMORY_CHUNK_BYTES, 0).into()),
            };
            let Some(more) = more else { return Ok(()) };
            *items = more;
        }
        let whole = items.clone();
        let mut rest = &whole[..];
        let (key, newest) = take_item(&mut rest).map_err(|fault| match origin {
            Origin::Base(parts) => parts.corrupt(fault),
            _ => ObjectError::Refused(fault.to_string()).into(),
        })?;
        *image = newest.map(|image| whole.slice_ref(image));
        *items = whole.slice(whole.len() - rest.len()..);
        self.next.push((Reverse(whole.slice_ref(key)), source));
        Ok(())
    }
}
