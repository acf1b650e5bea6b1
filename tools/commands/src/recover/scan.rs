//! Streams the rows of a key range from its sources, each once and in no particular order.

use super::error::RecoverError;
use super::ranges::{KeyRange, Overlay, Source, apply};
use super::survivors::Shard;
use crate::archive::Archive;
use crate::output::eprint;
use evenkeel_archive::limits::REBUILD_BYTES_MAX;
use evenkeel_archive::names::Folder;
use evenkeel_archive::{Item, RebuildLimit, RebuildRequest, rebuild};
use evenkeel_model::item::packed::unpacked;
use evenkeel_model::system_rows::is_item;
use std::ops::{Bound, ControlFlow};
use tokio::sync::Mutex;

/// The first key, and the first key after the end.
type Bounds<'a> = (&'a [u8], Option<&'a [u8]>);

/// Reads the survivors and the old archive.
pub struct Scanner {
    pub shards: Vec<Shard>,
    pub archive: Option<Archive>,
    accepts_loss: bool,
    /// Rebuilds share the archive's scratch directory, so one runs at a time.
    rebuilding: Mutex<()>,
}

impl Scanner {
    pub fn new(shards: Vec<Shard>, archive: Option<Archive>, accepts_loss: bool) -> Scanner {
        Scanner { shards, archive, accepts_loss, rebuilding: Mutex::new(()) }
    }

    /// Prints a loss if the operator has accepted losses, and fails otherwise.
    pub fn report_loss(&self, loss: String) -> Result<(), RecoverError> {
        if !self.accepts_loss {
            return Err(RecoverError::Loss(loss));
        }
        eprint(format_args!("lost: {loss}"));
        Ok(())
    }

    /// Passes the key and the image of each item to `take`.
    pub async fn items<E: From<RecoverError>>(
        &self,
        range: &KeyRange,
        mut take: impl AsyncFnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut take_item =
            async |key: &[u8], image: &[u8]| if is_item(key) { take(key, image).await } else { Ok(()) };
        self.rows(&range.sources, (&range.lower, range.upper.as_deref()), &range.committed, &mut take_item)
            .await
    }

    /// The same for all rows, including system rows. `overlay` must lie within the bounds.
    pub async fn rows<E: From<RecoverError>>(
        &self,
        sources: &[Source],
        (lower, upper): Bounds<'_>,
        overlay: &Overlay,
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some((source, fallbacks)) = sources.split_first() else { return emit(overlay, take).await };
        let Some(replica) = &source.replica else {
            return Box::pin(self.archived_rows(source, (lower, upper), overlay, take)).await;
        };
        let (shard, id) = (&self.shards[replica.shard], replica.row.id);
        let mut next = Some(lower.to_vec());
        while let Some(start) = next {
            let chunk = shard.files.read(id, &start, upper).await;
            let end = chunk.next.as_deref().or(upper);
            let keys = (Bound::Included(&start[..]), end.map_or(Bound::Unbounded, Bound::Excluded));
            let mut newer = Overlay::new();
            apply(&mut newer, &chunk.unflushed);
            for layer in [&source.tail, overlay] {
                newer.extend(layer.range::<[u8], _>(keys).map(|(key, image)| (key.clone(), image.clone())));
            }
            match chunk.flushed {
                Ok(rows) => {
                    for (key, image) in rows.iter().filter(|(key, _)| !newer.contains_key(key)) {
                        take(key, &unpacked(image)).await?;
                    }
                    emit(&newer, take).await?;
                }
                Err(error) => {
                    if !fallbacks.first().is_some_and(|other| other.includes(replica.log.applied)) {
                        let path = shard.path.display();
                        self.report_loss(format!(
                            "a page of partition {id} in {path} is unreadable: {error}"
                        ))?;
                    }
                    Box::pin(self.rows(fallbacks, (&start, end), &newer, take)).await?;
                }
            }
            next = chunk.next;
        }
        Ok(())
    }

    async fn archived_rows<E: From<RecoverError>>(
        &self,
        source: &Source,
        (lower, upper): Bounds<'_>,
        overlay: &Overlay,
        take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let archive = self.archive.as_ref().expect("the source was found in the archive");
        let folder = Folder { cluster: archive.cluster, table: source.row.table, partition: source.row.id };
        let (lower, upper) = (lower.to_vec(), upper.map(<[u8]>::to_vec));
        let wanted = RebuildRequest {
            lower,
            upper,
            ..RebuildRequest::all(folder, RebuildLimit::Slot(source.end.slot))
        };
        let mut taken = Ok(());
        let take_page = async |items: Vec<Item>| {
            for item in items.iter().filter(|item| !overlay.contains_key(&item.key[..])) {
                taken = take(&item.key, &unpacked(&item.image)).await;
                if taken.is_err() {
                    return ControlFlow::Break(());
                }
            }
            ControlFlow::Continue(())
        };
        let _guard = self.rebuilding.lock().await;
        let rebuilt = rebuild(&archive.store, &archive.scratch, &wanted, REBUILD_BYTES_MAX, take_page).await;
        taken?;
        rebuilt.map_err(RecoverError::from)?;
        emit(overlay, take).await
    }
}

async fn emit<E>(
    overlay: &Overlay,
    take: &mut impl AsyncFnMut(&[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    for (key, image) in overlay {
        if let Some(image) = image {
            take(key, &unpacked(image)).await?;
        }
    }
    Ok(())
}
