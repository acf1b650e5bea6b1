//! Partition splits as recorded in the catalogue.

use super::reader::RowError;
use super::{PartitionRow, Reader, integer, integer_in};
use crate::ids::{Generation, MemberId, PartitionId};
use crate::place::ReplicaDescriptor;
use crate::value::AttributeValue;

const SPLIT_AT: &str = "split_at";
const SPLIT_INTO: &str = "split_into";

/// A planned split.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedSplit {
    /// The right child's lower bound.
    pub key: Vec<u8>,
    /// The left child's id.
    pub left: PartitionId,
    /// The right child's id.
    pub right: PartitionId,
}

impl PlannedSplit {
    pub(super) fn to_pairs(&self) -> [(&'static str, AttributeValue); 2] {
        let halves = [self.left, self.right].map(|half| integer(half.0));
        [(SPLIT_AT, AttributeValue::B(self.key.clone())), (SPLIT_INTO, AttributeValue::L(halves.to_vec()))]
    }

    pub(super) fn from_row(row: &Reader<'_>) -> Result<Option<PlannedSplit>, RowError> {
        if !row.has(SPLIT_AT) {
            return Ok(None);
        }
        let halves = row.list(SPLIT_INTO, |half| integer_in(half).map(PartitionId))?;
        let &[left, right] = halves.as_slice() else { return Err(RowError { attribute: SPLIT_INTO }) };
        Ok(Some(PlannedSplit { key: row.binary(SPLIT_AT)?, left, right }))
    }
}

impl PartitionRow {
    /// The rows of the two children, both with this generation. `descriptors`, the parent's members at the split, become
    /// their initial members in this order, with new ids and not yet known to be created.
    ///
    /// # Panics
    /// If the partition does not own the split key, or the left child's range would be empty.
    pub fn halves(
        &self,
        split: &PlannedSplit,
        generation: Generation,
        descriptors: &[ReplicaDescriptor],
    ) -> [PartitionRow; 2] {
        assert!(self.owns(&split.key) && self.lower < split.key, "a partition is split inside its range");
        let initial = |(number, descriptor): (u32, &ReplicaDescriptor)| ReplicaDescriptor {
            member: MemberId(number),
            ..*descriptor
        };
        let initial_members: Vec<ReplicaDescriptor> = (1..).zip(descriptors).map(initial).collect();
        let half = |id, lower: &[u8], upper: Option<&[u8]>| PartitionRow {
            table: self.table,
            lower: lower.to_vec(),
            upper: upper.map(<[u8]>::to_vec),
            id,
            generation,
            founders: initial_members.clone(),
            replicas: initial_members.clone(),
            unmade: initial_members.iter().map(|initial| initial.member).collect(),
            split: None,
            parent: Some(self.id),
        };
        let key = split.key.as_slice();
        [half(split.left, &self.lower, Some(key)), half(split.right, key, self.upper.as_deref())]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{NodeId, ShardId};
    use crate::place::{MemberKind, ShardAddr};
    use crate::value::Attributes;

    fn descriptor(member: u32, node: u32) -> ReplicaDescriptor {
        let place = ShardAddr { node: NodeId(node), shard: ShardId(0) };
        ReplicaDescriptor { member: MemberId(member), kind: MemberKind::Storage, place }
    }

    #[test]
    fn children_cover_the_parent_range_and_have_new_members() {
        let whole = PartitionRow {
            id: PartitionId(9),
            lower: vec![10],
            upper: Some(vec![20]),
            ..PartitionRow::catalogue(vec![descriptor(1, 1), descriptor(4, 2), descriptor(7, 3)])
        };
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        let [left, right] =
            whole.halves(&split, Generation(5), &[descriptor(7, 3), descriptor(1, 1), descriptor(4, 2)]);
        for key in [[9], [10], [14], [15], [19], [20]] {
            let owners = [&left, &right].map(|half| half.owns(&key));
            assert_eq!(owners, [whole.owns(&key) && key < [15], whole.owns(&key) && key >= [15]]);
        }
        for half in [left, right] {
            assert_eq!(half.founders, [descriptor(1, 3), descriptor(2, 1), descriptor(3, 2)]);
            assert_eq!((half.unmade.len(), half.parent), (3, Some(PartitionId(9))));
            assert_eq!(half.generation, Generation(5));
            assert_eq!(PartitionRow::from_attributes(&half.to_attributes()), Ok(half));
        }
    }

    #[test]
    fn a_split_into_anything_but_two_is_refused_by_name() {
        let split = PlannedSplit { key: vec![15], left: PartitionId(11), right: PartitionId(12) };
        let row = PartitionRow { split: Some(split), ..PartitionRow::catalogue(vec![descriptor(1, 1)]) };
        let mut attributes = row.to_attributes().into_vec();
        let halves = attributes.iter_mut().find(|attribute| attribute.name == SPLIT_INTO);
        halves.expect("it was written").value = AttributeValue::L(vec![integer(11)]);
        let refused = PartitionRow::from_attributes(&Attributes::new(attributes));
        assert_eq!(refused, Err(RowError { attribute: SPLIT_INTO }));
    }
}
