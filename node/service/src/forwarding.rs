//! Split forwarding: the child partitions that serve a range of their parent.
//!
//! Clients address the parent until they refresh their routes. Meanwhile the children serve those requests on every
//! core that has them.

use crate::mutants::ABSENT_CHILD_SKIPPED;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{Generation, PartitionId};
use evenkeel_partition::{Partition, Shard};
use std::rc::Rc;

/// The local replicas that serve a range of a partition, in key order: its own or, after a split, those of the
/// overlapping children. `None` if part of the range may be elsewhere.
pub fn owners<D: Disk, R: Runtime>(
    shard: &Shard<D, R>,
    runtime: &R,
    id: PartitionId,
    generation: Generation,
    lower: &[u8],
    upper: Option<&[u8]>,
) -> Option<Vec<Rc<Partition<D, R>>>> {
    if let Some(whole) = shard.serving(id, generation) {
        return Some(vec![whole]);
    }
    let mut children = shard.children(id);
    let is_inside = |child: &Rc<Partition<D, R>>| {
        let end = child.row().upper.as_deref();
        child.row().lower.as_slice() <= lower && end.is_none_or(|end| upper.is_some_and(|upper| upper <= end))
    };
    let touches = |child: &Rc<Partition<D, R>>| {
        let end = child.row().upper.as_deref();
        end.is_none_or(|end| lower < end) && upper.is_none_or(|upper| child.row().lower.as_slice() < upper)
    };
    // With only one child here, the other's bounds are unknown.
    let is_all_here =
        children.len() == 2 || children.iter().any(is_inside) || runtime.mutant_enabled(ABSENT_CHILD_SKIPPED);
    children.retain(touches);
    (is_all_here && !children.is_empty()).then_some(children)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{GENERATION, WHOLE, split, with_partition};
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};

    #[test]
    fn the_children_answer_for_a_partition_that_was_split() {
        let (runtime, disk) = (TestRuntime::new(1), MemoryDisk::automatic());
        let shard = with_partition(&runtime, &disk);
        let at = |key: u8| shard.owner(WHOLE, GENERATION, &[key]).map(|owner| owner.row().id.0);
        let over = |lower: u8, upper: Option<u8>| {
            let upper = upper.as_ref().map(std::slice::from_ref);
            let owners = owners(&shard, &runtime, WHOLE, GENERATION, &[lower], upper)?;
            Some(owners.iter().map(|owner| owner.row().id.0).collect::<Vec<_>>())
        };
        assert_eq!((at(14), at(15), over(0, None)), (Some(7), Some(7), Some(vec![7])));

        split(&runtime, &disk, &shard);
        assert_eq!((at(14), at(15), at(20)), (Some(8), Some(9), None));
        assert_eq!(over(0, None), Some(vec![8, 9]), "the ranges of others do not matter");
        assert_eq!(over(11, Some(15)), Some(vec![8]));
        assert_eq!(over(15, Some(16)), Some(vec![9]));
        assert_eq!(over(30, None), None);

        let left = shard.owner(WHOLE, GENERATION, &[11]).unwrap();
        let dropped = shard.drop_partition(PartitionId(8), left.row().generation, None);
        runtime.block_on(&disk, dropped).unwrap();
        assert_eq!((at(14), at(15)), (None, Some(9)));
        assert_eq!(over(16, Some(18)), Some(vec![9]), "it lies in the half that is here");
        assert_eq!(over(14, Some(18)), None, "nothing is left out silently");
    }
}
