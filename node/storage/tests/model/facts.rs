//! The model: the content of partitions as it follows from a list of facts.

use evenkeel_model::{Generation, PartitionId, Slot};
use std::collections::BTreeMap;

/// Separates the description from the slot in a caller state.
pub const SLOT: &str = " slot ";

/// A fact: a WAL record, or a change made durable by a checkpoint.
#[derive(Clone, Debug)]
pub enum Fact {
    Created(PartitionId, Generation),
    Dropped(PartitionId),
    Appended(PartitionId, Vec<(Vec<u8>, Option<Vec<u8>>)>),
    /// Complete partitions were added, either in place of another one or as new ones.
    Made(Option<PartitionId>, Vec<(PartitionId, ModelPartition)>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelPartition {
    /// The caller's description. A child's ends with its parent's.
    pub meta: Vec<u8>,
    pub generation: Generation,
    pub last_slot: Slot,
    pub items: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl ModelPartition {
    pub fn new(id: PartitionId, generation: Generation) -> Self {
        let meta = format!("partition {id} generation {generation}").into_bytes();
        ModelPartition { meta, generation, last_slot: Slot(0), items: BTreeMap::new() }
    }

    /// The children of a split at `key`.
    pub fn split(
        &self,
        key: &[u8],
        children: [(PartitionId, Generation); 2],
    ) -> [(PartitionId, ModelPartition); 2] {
        let mut left = self.items.clone();
        let right = left.split_off(key);
        let [one, other] = children;
        [(one, left), (other, right)].map(|((id, generation), items)| {
            let own = ModelPartition::new(id, generation);
            let meta = [&own.meta[..], &b" from "[..], &self.meta[..]].concat();
            (id, ModelPartition { meta, last_slot: self.last_slot, items, ..own })
        })
    }

    /// Whether this state was written for this partition or an ancestor.
    pub fn knows(&self, state: &[u8]) -> bool {
        let text = String::from_utf8_lossy(state);
        let owner = text.split(SLOT).next().expect("there is a first part");
        self.meta.ends_with(owner.as_bytes())
    }

    pub fn change(&mut self, changes: &[(Vec<u8>, Option<Vec<u8>>)]) {
        self.last_slot = self.last_slot.next();
        for (key, image) in changes {
            match image {
                Some(image) => drop(self.items.insert(key.clone(), image.clone())),
                None => drop(self.items.remove(key)),
            }
        }
    }
}

pub type Model = BTreeMap<PartitionId, ModelPartition>;

pub fn learn(model: &mut Model, fact: &Fact) {
    match fact {
        Fact::Created(id, generation) => {
            assert!(model.insert(*id, ModelPartition::new(*id, *generation)).is_none());
        }
        Fact::Dropped(id) => assert!(model.remove(id).is_some()),
        Fact::Made(replaced, made) => {
            if let Some(replaced) = replaced {
                assert!(model.remove(replaced).is_some());
            }
            for (id, partition) in made {
                assert!(model.insert(*id, partition.clone()).is_none());
            }
        }
        Fact::Appended(id, changes) => model.get_mut(id).expect("the partition exists").change(changes),
    }
}
