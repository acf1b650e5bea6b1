//! The parent-child relations of a core's partitions, including expected children.

use evenkeel_model::PartitionId;
use evenkeel_model::cold::{SortedMap, SortedSet};

/// Partitions by parent. May include dropped ones, so callers look them up.
#[derive(Default)]
pub(crate) struct Lineage {
    /// Local partitions as (parent, child) pairs.
    children: SortedSet<(PartitionId, PartitionId)>,
    /// Children listed in a local partition's log, mapped to that parent.
    expected: SortedMap<PartitionId, PartitionId>,
    split_count: u64,
}

impl Lineage {
    /// Records a local child partition.
    pub fn add(&mut self, parent: PartitionId, id: PartitionId) {
        self.children.insert((parent, id));
    }

    pub fn children(&self, parent: PartitionId) -> Vec<PartitionId> {
        let all = (parent, PartitionId(0))..=(parent, PartitionId(u64::MAX));
        self.children.range(all).map(|&(_, id)| id).collect()
    }

    /// The children of this partition and of all with higher ids.
    pub fn children_from(&self, first: PartitionId) -> Vec<PartitionId> {
        self.children.range((first, PartitionId(0))..).map(|&(_, id)| id).collect()
    }

    /// Records the children in a logged split, chosen or not.
    pub fn expect(&mut self, parent: PartitionId, children: [PartitionId; 2]) {
        self.expected.extend(children.map(|child| (child, parent)));
    }

    /// The partition whose log lists a child.
    pub fn parent(&self, child: PartitionId) -> Option<PartitionId> {
        self.expected.get(&child).copied()
    }

    /// A partition is gone from here.
    pub fn forget(&mut self, parent: Option<PartitionId>, id: PartitionId) {
        self.expected.retain(|_, parent| *parent != id);
        if let Some(parent) = parent {
            self.children.remove(&(parent, id));
        }
    }

    /// A partition has been replaced by its children.
    pub fn record_split(&mut self, parent: Option<PartitionId>, id: PartitionId) {
        self.forget(parent, id);
        self.split_count += 1;
    }

    pub fn split_count(&self) -> u64 {
        self.split_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_is_found_by_its_parent_until_removed() {
        let [root, left, right, other] = [7, 11, 12, 13].map(PartitionId);
        let mut lineage = Lineage::default();
        lineage.expect(root, [left, right]);
        assert_eq!([left, right, root].map(|id| lineage.parent(id)), [Some(root), Some(root), None]);
        lineage.forget(None, root);
        assert_eq!(lineage.parent(left), None);
        for (parent, id) in [(root, right), (root, left), (left, other)] {
            lineage.add(parent, id);
        }
        assert_eq!(lineage.children(root), [left, right]);
        assert_eq!(
            (lineage.children_from(root), lineage.children_from(right)),
            (vec![left, right, other], vec![])
        );
        lineage.forget(Some(root), left);
        assert_eq!((lineage.children(root), lineage.children(left)), (vec![right], vec![other]));
    }
}
