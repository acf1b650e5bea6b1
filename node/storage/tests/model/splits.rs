//! Splits interleaved with other operations, including splits of children that still share a tree. Each is an ordinary
//! WAL record; physical splits run in the background.

use super::{
    common::Appends,
    durable_changes::{KEYS, key},
    facts::Fact,
    fault_profile::is_excused,
    world::{PARTITIONS, World},
};
use evenkeel_host::Runtime;
use evenkeel_model::PartitionId;
use evenkeel_storage::{CheckpointError, Child, PartitionError, PendingTreeSplit};
use std::rc::Rc;

impl World {
    /// Splits a partition, if it exists and ids are free.
    pub fn split(&mut self, parent: PartitionId) {
        let free = PARTITIONS.into_iter().filter(|id| !self.newest.contains_key(id));
        let &[left, right] = &free.take(2).collect::<Vec<_>>()[..] else { return };
        let Some(known) = self.newest.get(&parent).cloned() else { return };
        let keys = self.keys.get(&known.generation).cloned().unwrap_or_else(all_keys);
        if self.is_stopped() || keys.len() < 2 {
            return;
        }
        let (low, high) = keys.split_at(1 + self.random.below(keys.len() as u64 - 1) as usize);
        let generations = [self.next_generation(), self.next_generation()];
        let children = known.split(&high[0], [(left, generations[0]), (right, generations[1])]);
        let engine = self.engine();
        engine.apply_to(parent, known.last_slot);
        self.applied.insert(parent, known.last_slot);
        let parts = children.each_ref().map(|(id, child)| Child {
            id: *id,
            generation: child.generation,
            meta: &child.meta,
        });
        let durable = match engine.split(parent, &high[0], parts) {
            Ok(durable) => durable,
            Err(PartitionError::Refused(_)) => return,
            Err(error) => panic!("{error}"),
        };
        self.coverage.splits += 1;
        self.coverage.splits_of_children +=
            u64::from(engine.trees().pending_tree_splits().iter().any(|unsplit| unsplit.parts.len() > 2));
        self.applied.remove(&parent);
        self.applied.extend(children.each_ref().map(|(id, child)| (*id, child.last_slot)));
        // Until the physical split, their counts are estimates.
        self.checkpointed.extend([left, right]);
        self.keys.extend([(generations[0], low.to_vec()), (generations[1], high.to_vec())]);
        self.learned(Fact::Made(Some(parent), children.to_vec()), durable);
    }

    /// Starts all pending physical splits in the background.
    pub fn split_trees(&mut self) {
        for PendingTreeSplit { parent, parts } in self.engine().trees().pending_tree_splits() {
            let states: Vec<Rc<[u8]>> = parts.into_iter().map(|part| Rc::from(self.state(part))).collect();
            let splitting = self.engine().trees().split_tree(parent, &states);
            let cuts = Rc::clone(&self.cuts);
            let fault_profile = self.fault_profile;
            self.runtime.spawn(async move {
                match splitting.await {
                    Ok(()) => cuts.set(cuts.get() + 1),
                    Err(
                        CheckpointError::Gone { .. }
                        | CheckpointError::InProgress { .. }
                        | CheckpointError::Pinned(_),
                    ) => {}
                    Err(error) => assert!(is_excused(fault_profile, &error), "{error}"),
                }
            });
        }
    }
}

/// All keys, in order.
fn all_keys() -> Vec<Vec<u8>> {
    let mut keys: Vec<_> = (0..KEYS).map(key).collect();
    keys.sort();
    keys
}
