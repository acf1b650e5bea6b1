//! Streams the rows of a key range from its sources, each once and in no particular order.

mod gaps;
mod proofs;
#[cfg(test)]
mod tests;

use super::losses::Losses;
use super::ranges::{KeyRange, Overlay, Source, apply};
use super::survivors::Shard;
use super::{unaccepted_loss, unreadable_archive};
use crate::archive::Archive;
use crate::error::CommandError;
use evenkeel_archive::limits::REBUILD_BYTES_MAX;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{Item, RebuildLimit, RebuildRequest, rebuild};
use evenkeel_model::item::packed::unpacked;
use evenkeel_model::system_rows::is_item;
use evenkeel_storage::engine::offline::{Chunk, DamagedRange};
use gaps::Gaps;
use std::cell::RefCell;
use std::fmt;
use std::ops::{Bound, ControlFlow};
use std::pin::Pin;
use tokio::sync::Mutex;

/// The first key, and the first key after the end.
type Bounds<'a> = (&'a [u8], Option<&'a [u8]>);

/// An async closure that takes the key and the image of each row. It is erased, so that a scan is compiled once.
pub trait RowSink {
    fn take<'a>(&'a mut self, key: &'a [u8], image: &'a [u8]) -> Taking<'a>;
}

type Taking<'a> = Pin<Box<dyn Future<Output = Result<(), CommandError>> + 'a>>;

impl<F: AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>> RowSink for F {
    fn take<'a>(&'a mut self, key: &'a [u8], image: &'a [u8]) -> Taking<'a> {
        Box::pin(self(key, image))
    }
}

/// Reads the survivors and the old archive.
pub struct Scanner {
    pub shards: Vec<Shard>,
    pub archive: Option<Archive>,
    accepts_loss: bool,
    /// Whether older values may stand in for lost items.
    salvages: bool,
    losses: RefCell<Losses>,
    /// Rebuilds share the archive's scratch directory, so one runs at a time.
    rebuilding: Mutex<()>,
}

/// What a scan reads.
#[derive(Clone, Copy)]
pub enum Subject<'a> {
    Catalogue,
    Ledger,
    /// The prepared items of this table.
    Prepared(&'a str),
    /// The items of this table.
    Table(&'a str),
}

/// A part of a key range in one replica.
struct Window {
    start: Vec<u8>,
    chunk: Chunk,
    /// The writes after the replica's tree.
    newer: Overlay,
}

impl Scanner {
    pub fn new(shards: Vec<Shard>, archive: Option<Archive>, accepts_loss: bool, salvages: bool) -> Scanner {
        let (losses, rebuilding) = Default::default();
        Scanner { shards, archive, accepts_loss, salvages, losses, rebuilding }
    }

    /// Prints and records a loss if the operator has accepted losses, and fails otherwise.
    pub fn report_loss(&self, loss: String) -> Result<(), CommandError> {
        if !self.accepts_loss {
            return Err(unaccepted_loss(&loss));
        }
        self.losses.borrow_mut().report(loss);
        Ok(())
    }

    /// The losses that were reported since the last call.
    pub fn take_losses(&self) -> Losses {
        self.losses.take()
    }

    /// Passes the key and the image of each item to `take`.
    pub async fn items(
        &self,
        subject: Subject<'_>,
        range: &KeyRange,
        mut take: impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let mut take_item =
            async |key: &[u8], image: &[u8]| if is_item(key) { take(key, image).await } else { Ok(()) };
        let bounds = (&range.lower[..], range.upper.as_deref());
        self.rows(subject, &range.sources, bounds, &range.committed, &mut take_item).await
    }

    /// The same for all rows, including system rows. `overlay` must lie within the bounds.
    pub async fn rows(
        &self,
        subject: Subject<'_>,
        sources: &[Source],
        bounds: Bounds<'_>,
        overlay: &Overlay,
        sink: &mut dyn RowSink,
    ) -> Result<(), CommandError> {
        let mut take = async |key: &[u8], image: &[u8]| sink.take(key, &unpacked(image)).await;
        let Some((best, others)) = sources.split_first() else { return emit(overlay, &mut take).await };
        if best.replica.is_none() {
            let mut take_older = async |key: &[u8], image: &[u8]| {
                if overlay.contains_key(key) { Ok(()) } else { take(key, image).await }
            };
            Box::pin(self.archived_rows(best, bounds, &mut take_older)).await?;
            return emit(overlay, &mut take).await;
        }
        let (mut gaps, mut next) = (Gaps::new(self, best, overlay, bounds.1), Some(bounds.0.to_vec()));
        while let Some(start) = next {
            let window = self.window(best, (&start, bounds.1), overlay).await;
            gaps.observe(&window);
            window.emit(&mut take).await?;
            next = window.chunk.next;
        }
        Box::pin(gaps.fill(subject, others, &mut take)).await
    }

    /// Reads the start of a range from a source that is a replica.
    async fn window(&self, source: &Source, (start, upper): Bounds<'_>, overlay: &Overlay) -> Window {
        let replica = source.replica.as_ref().expect("the archive has no windows");
        let chunk = self.shards[replica.shard].read(replica.row.id, start, upper, self.accepts_loss).await;
        let end = chunk.next.as_deref().or(upper);
        let keys = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let mut newer = Overlay::new();
        apply(&mut newer, &chunk.unflushed);
        for layer in [&source.tail, overlay] {
            newer.extend(layer.range::<[u8], _>(keys).map(|(key, image)| (key.clone(), image.clone())));
        }
        Window { start: start.to_vec(), chunk, newer }
    }

    /// The window with the first key of `bounds`. Keys mostly ascend, so it is usually the `cached` one.
    async fn window_of<'a>(
        &self,
        source: &Source,
        cached: &'a mut Option<Window>,
        bounds: Bounds<'_>,
        overlay: &Overlay,
    ) -> &'a Window {
        match cached.take().filter(|window| window.contains(bounds.0)) {
            Some(window) => cached.insert(window),
            None => cached.insert(self.window(source, bounds, overlay).await),
        }
    }

    /// Passes rows to `sink` as they are stored. This reads a whole log, however small the range.
    async fn archived_rows(
        &self,
        source: &Source,
        (lower, upper): Bounds<'_>,
        sink: &mut dyn RowSink,
    ) -> Result<(), CommandError> {
        let archive = self.archive.as_ref().expect("the source was found in the archive");
        let folder =
            Folder { cluster: archive.timeline.id, table: source.row.table, partition: source.row.id };
        let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
        let wanted = RebuildRequest {
            lower,
            upper,
            ..RebuildRequest::all(folder, RebuildLimit::Slot(source.end.slot))
        };
        let mut taken = Ok(());
        let take_page = async |items: Vec<Item>| {
            for item in &items {
                taken = sink.take(&item.key, &item.image).await;
                if taken.is_err() {
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        };
        let _guard = self.rebuilding.lock().await;
        let rebuilt = rebuild(&archive.store, &archive.scratch, &wanted, REBUILD_BYTES_MAX, take_page).await;
        taken?;
        rebuilt.map_err(unreadable_archive)?;
        Ok(())
    }
}

impl Window {
    fn damage(&self) -> Option<&DamagedRange> {
        self.chunk.flushed.as_ref().err()
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && self.chunk.next.as_deref().is_none_or(|end| key < end)
    }

    /// Passes the rows that are known to be current to `take`, as they are stored.
    async fn emit(
        &self,
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        for (key, image) in self.chunk.rows().iter().filter(|(key, _)| !self.newer.contains_key(key)) {
            take(key, image).await?;
        }
        emit(&self.newer, take).await
    }
}

async fn emit(
    overlay: &Overlay,
    take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    for (key, image) in overlay {
        if let Some(image) = image {
            take(key, image).await?;
        }
    }
    Ok(())
}

impl fmt::Display for Subject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Catalogue => f.write_str("catalogue"),
            Subject::Ledger => f.write_str("transaction ledger"),
            Subject::Prepared(table) => write!(f, "open transactions of table {table}"),
            Subject::Table(table) => write!(f, "table {table}"),
        }
    }
}
