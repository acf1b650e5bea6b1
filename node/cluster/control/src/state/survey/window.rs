//! Selects the groups for one plan when the catalogue has too many, in time independent of their number.

use crate::catalogue::view::{CatalogueView, Subset};
use crate::slices::Slices;
use evenkeel_model::PartitionId;
use evenkeel_model::cold::SortedMap;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// The last group selected from each subset.
#[derive(Default)]
pub(crate) struct Window(SortedMap<Subset, PartitionId>);

impl Window {
    /// Adds about `count` groups to `selected`, in equal parts from each subset. Each subset rotates, so blocked groups
    /// never keep others out.
    pub async fn advance(
        &mut self,
        view: &CatalogueView,
        subsets: &[Subset],
        count: usize,
        selected: &mut BTreeSet<PartitionId>,
        slices: Slices<'_>,
    ) {
        let occupied = || subsets.iter().filter(|&&subset| !view.ids(subset).is_empty());
        let share = count.div_ceil(occupied().count().max(1));
        for &subset in occupied() {
            let ids = view.ids(subset);
            let last = self.0.entry(subset).or_default();
            for &id in ids.range((Excluded(*last), Unbounded)).chain(ids.range(..=*last)).take(share) {
                slices.yield_if_due().await;
                selected.insert(id);
                *last = id;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::catalogue::PartitionRow;
    use evenkeel_model::{NodeId, TableId};

    #[test]
    fn each_group_has_its_turn_and_a_small_subset_is_always_selected() {
        let mut view = CatalogueView::default();
        let mut window = Window::default();
        for id in (1..=7).map(PartitionId) {
            let table = TableId(u64::from(id.0 == 5));
            view.set_partition(id, Some(PartitionRow { id, table, ..PartitionRow::catalogue(Vec::new()) }));
        }
        let subsets = [Subset::Table(TableId(0)), Subset::Table(TableId(1)), Subset::Node(NodeId(9))];
        for expected in [[1, 2, 3, 5], [4, 5, 6, 7], [1, 2, 3, 5]] {
            let mut selected = BTreeSet::new();
            Slices::unsliced(|slices| window.advance(&view, &subsets, 6, &mut selected, slices));
            assert_eq!(selected, expected.map(PartitionId).into());
        }
    }
}
