//! Rebuilds a partition's content from the archive alone.
//!
//! ```text
//! plan ──► logs, in order ──► newest image of each key ──► merged with the snapshot ──► pages of items
//!   ▲                   └ an object that is missing, corrupt or divergent
//!   └─────────────────────┘ excluded
//! ```

mod replay;

use crate::format::{Item, SnapshotManifest, take_item};
use crate::limits::PAGE_BYTES;
use crate::names::{Folder, LogName};
use crate::plan::{Archive, Junction, Plan};
use crate::request::{RebuildError, RebuildLimit, RebuildRequest, RebuildSummary};
use crate::runs::{LatestImages, SnapshotParts};
use bytes::Bytes;
use evenkeel_host::join::at_most;
use evenkeel_host::{ObjectError, Objects};
use evenkeel_model::cold::SortedSet;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::log::item_hash;
use evenkeel_model::system_rows::is_item;
use replay::{AttemptError, Replay};
use std::ops::ControlFlow;
use std::pin::Pin;

/// Logs fetched concurrently.
const LOGS_AT_ONCE: usize = 4;

/// Rebuilds the target and passes it to `take` in key order, page by page, until `take` breaks. Data beyond
/// `memory_bytes` spills to `scratch`, which must not be shared; four objects are in memory in addition. Missing or
/// corrupt objects are bypassed if others cover them and no page has been emitted yet.
///
/// # Errors
/// See [`RebuildError`]. Pages already emitted are then invalid.
pub async fn rebuild(
    store: &impl Objects,
    scratch: &impl Objects,
    wanted: &RebuildRequest,
    memory_bytes: usize,
    take: impl AsyncFnMut(Vec<Item>) -> ControlFlow<()>,
) -> Result<RebuildSummary, RebuildError> {
    Archive::of(store).rebuild(scratch, wanted, memory_bytes, take).await
}

/// Entries that are missing after a corrupt object was excluded are blamed on that object.
pub fn cause(error: RebuildError, corrupt: Option<RebuildError>) -> RebuildError {
    corrupt.filter(|_| matches!(error, RebuildError::Missing(_))).unwrap_or(error)
}

/// An async closure that takes pages. It is erased, so that a rebuild is compiled once for each kind of store.
trait TakePage {
    fn take(&mut self, page: Vec<Item>) -> Pin<Box<dyn Future<Output = ControlFlow<()>> + '_>>;
}

impl<F: AsyncFnMut(Vec<Item>) -> ControlFlow<()>> TakePage for F {
    fn take(&mut self, page: Vec<Item>) -> Pin<Box<dyn Future<Output = ControlFlow<()>> + '_>> {
        Box::pin(self(page))
    }
}

struct PageSink<'a> {
    target: &'a mut dyn TakePage,
    /// Whether a page has been emitted.
    is_begun: bool,
}

impl PageSink<'_> {
    async fn emit(&mut self, page: Vec<Item>) -> ControlFlow<()> {
        self.is_begun = true;
        self.target.take(page).await
    }
}

impl<O: Objects> Archive<'_, O> {
    pub async fn rebuild(
        &self,
        scratch: &impl Objects,
        wanted: &RebuildRequest,
        memory_bytes: usize,
        mut take: impl AsyncFnMut(Vec<Item>) -> ControlFlow<()>,
    ) -> Result<RebuildSummary, RebuildError> {
        self.rebuild_into(scratch, wanted, memory_bytes, &mut take).await
    }

    async fn rebuild_into(
        &self,
        scratch: &impl Objects,
        wanted: &RebuildRequest,
        memory_bytes: usize,
        target: &mut dyn TakePage,
    ) -> Result<RebuildSummary, RebuildError> {
        let mut wanted = wanted.clone();
        let mut divergent = SortedSet::new();
        let mut pages = PageSink { target, is_begun: false };
        let mut corrupt = None;
        loop {
            let plan = self.plan(&wanted, &divergent).await.map_err(|error| cause(error, corrupt.clone()))?;
            let mut reading = Replay::begin(&wanted, &plan, LatestImages::new(scratch, memory_bytes));
            let done = match self.read(&wanted, &divergent, &plan, &mut reading).await {
                Ok(base) => self.emit_all(&plan, base, &mut reading, &mut pages).await,
                Err(fault) => Err(fault),
            };
            reading.newest.clear().await;
            match done {
                Ok(rebuilt) => return Ok(rebuilt),
                Err(AttemptError::Other(error)) => return Err(cause(error, corrupt)),
                Err(AttemptError::Corrupt(name, reason)) if pages.is_begun => {
                    return Err(RebuildError::Corrupt { name, reason });
                }
                Err(AttemptError::Corrupt(name, reason)) => {
                    tracing::warn!(name, reason, "an object of the archive cannot be used");
                    wanted.without.insert(name.clone());
                    corrupt = Some(RebuildError::Corrupt { name, reason });
                }
                Err(AttemptError::Disjoint(joint)) => {
                    divergent.insert(joint);
                }
            }
        }
    }

    /// Reads the plan's logs, and later ones that resolve open transactions. Returns the snapshot.
    async fn read<S: Objects>(
        &self,
        wanted: &RebuildRequest,
        divergent: &SortedSet<Junction>,
        plan: &Plan,
        reading: &mut Replay<'_, S>,
    ) -> Result<Option<SnapshotManifest>, AttemptError> {
        let mut base = None;
        if let Some((folder, name)) = &plan.base {
            let full_name = name.in_folder(*folder);
            let manifest = self.fetch(&full_name).await?;
            let found = SnapshotManifest::open(name, *folder, &manifest)
                .map_err(|fault| AttemptError::of(full_name, fault))?;
            if matches!(wanted.until, RebuildLimit::Time(_)) {
                self.read_margin(SnapshotParts::new(*folder, name, &found, &[], None), reading).await?;
            }
            base = Some(found);
        }
        self.read_logs(&plan.chain, wanted.folder, reading).await?;
        let begun_in = plan.base.as_ref().map_or(wanted.folder, |(folder, _)| *folder);
        let folder = plan.chain.last().map_or(begun_in, |(folder, _)| *folder);
        while reading.cut.is_open() {
            let logs = self.next_logs((folder, reading.at), wanted, divergent).await?;
            self.read_logs(&logs, wanted.folder, reading).await?;
        }
        Ok(base)
    }

    /// Finds the rows of open transactions in a snapshot. At most one item sorts before them.
    async fn read_margin<S: Objects>(
        &self,
        mut parts: SnapshotParts,
        reading: &mut Replay<'_, S>,
    ) -> Result<(), AttemptError> {
        let mut items = 0;
        while let Some(part) = parts.next(self.store).await? {
            let mut rest = &part[..];
            while !rest.is_empty() {
                let (key, _) = take_item(&mut rest).map_err(|fault| parts.corrupt(fault))?;
                reading.cut.add_row(key);
                items += u32::from(is_item(key));
                if items > 1 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn read_logs<S: Objects>(
        &self,
        logs: &[(Folder, LogName)],
        wanted: Folder,
        reading: &mut Replay<'_, S>,
    ) -> Result<(), AttemptError> {
        let mut next = logs.iter().skip(1).map(|(folder, _)| (*folder, false)).chain([(wanted, true)]);
        for some in logs.chunks(LOGS_AT_ONCE) {
            let names: Vec<String> = some.iter().map(|(folder, name)| name.in_folder(*folder)).collect();
            let objects = at_most(LOGS_AT_ONCE, names.iter().map(|name| self.fetch(name))).await;
            for ((log, object), next) in some.iter().zip(objects).zip(&mut next) {
                reading.read(log, &object?, next).await?;
            }
        }
        Ok(())
    }

    async fn fetch(&self, name: &str) -> Result<Bytes, AttemptError> {
        match self.store.get(name).await {
            Err(error @ ObjectError::Absent(_)) => {
                Err(AttemptError::Corrupt(name.to_owned(), error.to_string()))
            }
            object => object.map_err(|error| AttemptError::Other(error.into())),
        }
    }

    /// Emits the log's changes merged over the snapshot.
    async fn emit_all<S: Objects>(
        &self,
        plan: &Plan,
        base: Option<SnapshotManifest>,
        reading: &mut Replay<'_, S>,
        pages: &mut PageSink<'_>,
    ) -> Result<RebuildSummary, AttemptError> {
        let Replay { cut, range, newest, .. } = reading;
        let lower = &range.lower[..];
        let upper = range.upper.as_deref();
        let named = plan.base.as_ref().zip(base.as_ref());
        let parts = named.map(|((folder, name), base)| SnapshotParts::new(*folder, name, base, lower, upper));
        let mut merge = newest.merged(self.store, parts).await?;
        let mut rebuilt = RebuildSummary {
            at: cut.at,
            time: cut.time,
            hash: 0,
            items: 0,
            bytes: 0,
            is_verified: plan.is_verified,
            base: plan.base,
        };
        let mut page = Vec::new();
        let mut page_bytes = 0;
        while let Some((key, image)) = merge.next().await? {
            let Some(image) = image.filter(|_| range.holds(&key)) else { continue };
            let bytes = key.len() + image.len();
            if !page.is_empty() && page_bytes + bytes > PAGE_BYTES {
                if pages.emit(std::mem::take(&mut page)).await.is_break() {
                    return Ok(rebuilt);
                }
                page_bytes = 0;
            }
            page_bytes += bytes;
            rebuilt.hash = rebuilt.hash.wrapping_add(item_hash(&key, &image));
            rebuilt.items += 1;
            rebuilt.bytes += stored_item_bytes(&image);
            page.push(Item { key: key[..].into(), image: image[..].into() });
        }
        if !page.is_empty() {
            // This is the last page either way.
            let _ = pages.emit(page).await;
        }
        Ok(rebuilt)
    }
}
