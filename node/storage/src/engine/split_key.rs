//! Finds the split key that halves a partition's size, and the size of key ranges.

use super::RangeQuery;
use super::read::ItemReader;
use crate::{error::ReadError, tree};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{PartitionId, item::stored_item_bytes};

/// Items scanned between yields.
const ITEMS_AT_ONCE: usize = 128;

impl<D: Disk, R: Runtime> ItemReader<D, R> {
    /// The number of sorted runs in front of a partition's tree.
    pub async fn run_count(&self, id: PartitionId) -> Result<usize, ReadError> {
        let tree =
            self.pin_tree(id, self.state.partitions.borrow().get(id).ok_or(ReadError::Unknown { id })?);
        let Some(tree) = tree else { return Ok(0) };
        Ok(tree::run_count(&self.state.pages, tree.root).await?)
    }

    /// The key that halves a partition's size; `None` if there is no interior one. Ignores the memtable unless it holds
    /// most of the data.
    pub async fn split_key(&self, id: PartitionId) -> Result<Option<Vec<u8>>, ReadError> {
        let (tree, bounds, bytes) = {
            let partitions = self.state.partitions.borrow();
            let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
            let content = &partition.content;
            (self.pin_tree(id, partition), content.memtable().bounds().clone(), content.counts().bytes)
        };
        if let Some(tree) = tree.filter(|tree| tree.root.counts().bytes >= bytes / 2) {
            let found = tree::split_key(&self.state.pages, &tree.root, &bounds).await;
            let found = found.inspect_err(|error| self.damage.on_error(tree.epoch, error))?;
            if found.is_some() || !tree.root.has_runs() {
                return Ok(found);
            }
        }
        self.middle_item(id, bytes / 2).await
    }

    /// The size in bytes of the items between two keys, ignoring the memtable.
    pub async fn range_bytes(&self, id: PartitionId, lower: &[u8], upper: &[u8]) -> Result<u64, ReadError> {
        let tree = {
            let partitions = self.state.partitions.borrow();
            let partition = partitions.get(id).ok_or(ReadError::Unknown { id })?;
            self.pin_tree(id, partition)
        };
        let Some(tree) = tree else { return Ok(0) };
        let measured = tree::range_bytes(&self.state.pages, &tree.root, lower, upper).await;
        Ok(measured.inspect_err(|error| self.damage.on_error(tree.epoch, error))?)
    }

    /// The key of the first item with at least `half` bytes before it; failing that, of the last one. This reads all
    /// items up to there.
    async fn middle_item(&self, id: PartitionId, half: u64) -> Result<Option<Vec<u8>>, ReadError> {
        let mut lower = Vec::new();
        let mut before = None;
        let mut last = None;
        loop {
            let items_max = ITEMS_AT_ONCE;
            let query = RangeQuery { lower, upper: None, reverse: false, items_max, bytes_max: usize::MAX };
            let page = self.range(id, query).await?;
            for (key, image) in &page.items {
                // Nothing is before the first one.
                if let Some(bytes) = before {
                    if bytes >= half {
                        return Ok(Some(key.to_vec()));
                    }
                    last = Some(key.clone());
                }
                before = Some(before.unwrap_or(0) + stored_item_bytes(image));
            }
            let key = match page.items.last() {
                Some((key, _)) if page.more => key,
                _ => return Ok(last.map(|key| key.to_vec())),
            };
            lower = [&key[..], &[0]].concat();
            self.state.runtime.yield_if_due().await;
        }
    }
}
