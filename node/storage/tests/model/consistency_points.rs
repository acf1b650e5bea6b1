//! Consistency points interleaved with other operations: a flush that ends at one has exactly that slot's data.

use super::{
    facts::ModelPartition,
    world::{End, World},
};
use evenkeel_model::PartitionId;
use evenkeel_storage::ConsistencyPoint;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

/// The sum of the hashes of a partition's items.
fn content_hash(partition: &ModelPartition) -> u128 {
    let each = partition.items.iter().map(|(key, image)| xxh3_128_with_seed(image, xxh3_64(key)));
    each.fold(0, u128::wrapping_add)
}

impl World {
    /// Sets a consistency point at the applied slot.
    pub fn mark(&mut self, id: PartitionId) {
        let Some(generation) = self.newest.get(&id).map(|partition| partition.generation) else { return };
        if self.engine().trees().mark(id, &self.state(id)).is_err() {
            self.coverage.marks_passed += 1;
            return;
        }
        let slot = self.applied[&id];
        let content_hash = content_hash(&self.at_slot(id, slot));
        self.checkpointed.insert(id);
        self.marks.insert(id, (generation, ConsistencyPoint { slot, content_hash }));
    }

    /// Checks flushed consistency points against the model.
    pub fn compare_marks(&mut self) -> Result<(), End> {
        let engine = self.engine();
        let ended = |(id, (generation, mark)): (&PartitionId, &(_, ConsistencyPoint))| {
            let same_life = engine.generation(*id) == Some(*generation);
            let last = engine.trees().last_mark(*id).filter(|last| same_life && last.slot == mark.slot)?;
            Some((*id, *mark, last))
        };
        let ended: Vec<_> = self.marks.iter().filter_map(ended).collect();
        for (id, mark, last) in ended {
            self.marks.remove(&id);
            self.coverage.marks += 1;
            if mark != last {
                return Err(End::Broken(format!(
                    "partition {id} is {last:?} after a merge, and was {mark:?}"
                )));
            }
        }
        Ok(())
    }
}
