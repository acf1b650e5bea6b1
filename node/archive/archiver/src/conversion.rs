//! Gives each partition an encrypted snapshot once its archive encrypts, so that new backups depend on no plaintext.

use crate::request::{RebuildError, RebuildLimit, RebuildRequest};
use crate::snapshots::Snapshots;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::SortedSet;
use std::rc::Rc;

impl<D: Disk, R: Runtime> Snapshots<D, R> {
    /// Converts the partitions that are led here, one at a time. Never returns, because leadership moves.
    pub(crate) async fn convert(self: Rc<Self>) {
        let mut converted = SortedSet::new();
        loop {
            let partitions: SortedSet<_> = self
                .context
                .shard
                .partitions()
                .iter()
                .map(|held| (held.row().id, held.row().generation))
                .collect();
            converted.retain(|partition| partitions.contains(partition));
            let mut left = partitions;
            left.retain(|partition| !converted.contains(partition));
            for (id, generation) in left {
                let led_here = self
                    .context
                    .led_here(id, generation)
                    .filter(|_| self.context.store_proxy.is_converting());
                let Some(wanted) =
                    led_here.map(|led_here| self.context.wanted(led_here.row(), RebuildLimit::End))
                else {
                    continue;
                };
                match self.replace_plaintext(wanted).await {
                    Ok(()) => drop(converted.insert((id, generation))),
                    // It has no objects of its own yet, or is about to be reseeded.
                    Err(RebuildError::Missing(_)) => {}
                    Err(error) => {
                        tracing::warn!(partition = id.0, "cannot take an encrypted snapshot: {error}")
                    }
                }
            }
            self.context.runtime.sleep(self.context.settings.every).await;
        }
    }

    /// Takes a snapshot if a restore would read plaintext.
    async fn replace_plaintext(&self, wanted: RebuildRequest) -> Result<(), RebuildError> {
        if self.context.store_proxy.plan(wanted.clone()).await?.reads_plaintext() {
            let id = wanted.folder.partition;
            // Overdue at any size: backups depend on plaintext until it is done.
            self.context.store_proxy.extend(wanted, 0).await?;
            self.logs.forget(id);
        }
        Ok(())
    }
}
