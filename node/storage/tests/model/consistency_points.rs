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
    pub fn set_consistency_point(&mut self, id: PartitionId) {
        let Some(generation) = self.newest.get(&id).map(|partition| partition.generation) else { return };
        if self.engine().trees().set_consistency_point(id, &self.state(id)).is_err() {
            self.coverage.points_skipped += 1;
            return;
        }
        let slot = self.applied[&id];
        let content_hash = content_hash(&self.at_slot(id, slot));
        self.checkpointed.insert(id);
        self.consistency_points
            .insert(id, (generation, ConsistencyPoint { slot, content_hash: Some(content_hash) }));
    }

    /// Checks flushed consistency points against the model.
    pub fn compare_consistency_points(&mut self) -> Result<(), End> {
        let engine = self.engine();
        let ended = |(id, (generation, point)): (&PartitionId, &(_, ConsistencyPoint))| {
            let same_generation = engine.generation(*id) == Some(*generation);
            let last = engine
                .trees()
                .last_consistency_point(*id)
                .filter(|last| same_generation && last.slot == point.slot)?;
            Some((*id, *point, last))
        };
        let ended: Vec<_> = self.consistency_points.iter().filter_map(ended).collect();
        for (id, point, last) in ended {
            self.consistency_points.remove(&id);
            if last.content_hash.is_none() {
                continue;
            }
            self.coverage.points_compared += 1;
            if point != last {
                return Err(End::Broken(format!(
                    "partition {id} is {last:?} after a merge, and was {point:?}"
                )));
            }
        }
        Ok(())
    }
}
