//! Estimates from a stack page alone how much a fold would free.

use super::Stack;
use crate::space::{Pages, RootReference};
use crate::tree::pages::TreeError;
use evenkeel_host::{Disk, Runtime};

/// What a new item's weight may exceed its size by, for its key and headers.
const ITEM_OVERHEAD_BYTES: i64 = 128;

/// What a partition's runs hide, by the recorded sizes of items.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Garbage {
    /// A rough measure of the overwritten and deleted items; 0 if the runs only add items.
    pub hidden_bytes: u64,
    /// By how much the visible items are smaller than those of the base.
    pub deleted_bytes: u64,
    /// The items of the base.
    pub base_bytes: u64,
}

pub(crate) async fn garbage<D: Disk, R: Runtime>(
    pages: &Pages<D, R>,
    root: RootReference,
) -> Result<Garbage, TreeError> {
    let stack = Stack::read(pages, Some(root)).await?;
    let base_bytes = stack.base.map_or(0, |base| base.item_bytes);
    // A run's sums are differences, so the weight that they do not explain replaces something.
    let hidden_bytes = stack.runs.iter().map(|run| {
        let overhead = run.root.item_count.cast_signed().max(0).saturating_mul(ITEM_OVERHEAD_BYTES);
        run.weight.saturating_sub_signed(run.root.item_bytes.cast_signed().saturating_add(overhead))
    });
    Ok(Garbage {
        hidden_bytes: hidden_bytes.fold(0, u64::saturating_add),
        deleted_bytes: base_bytes.saturating_sub(root.counts().bytes),
        base_bytes,
    })
}
