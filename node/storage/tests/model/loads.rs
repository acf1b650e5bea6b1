//! Bulk loads and snapshot installs, interleaved with other operations.

use super::{
    durable_changes::{ChangeOutcome, Failure},
    facts::{Fact, ModelPartition},
    world::{End, World},
};
use evenkeel_model::{Ballot, PartitionId, Slot, Timestamp};
use evenkeel_storage::{NewPartition, Position};
use std::rc::Rc;

impl World {
    /// Loads a partition of a few items, unless it exists.
    pub fn load(&mut self, id: PartitionId) -> Result<(), End> {
        if self.newest.contains_key(&id) || self.is_stopped() || !self.write_everything() {
            return Ok(());
        }
        let mut partition = ModelPartition::new(id, self.next_generation());
        partition.last_slot = Slot(self.random.below(1_000));
        partition.items.extend(self.some_items(partition.generation));
        let checksum = u128::from(self.random.bits());
        let loading = self.loading(id, partition.clone(), checksum);
        self.checkpointed.insert(id);
        match self.make(Some(Fact::Made(None, vec![(id, partition.clone())])), loading)? {
            ChangeOutcome::Done => {
                self.coverage.loads += 1;
                self.applied.insert(id, partition.last_slot);
            }
            ChangeOutcome::Cut => self.coverage.loads_cut += 1,
            ChangeOutcome::Refused => {}
        }
        Ok(())
    }

    fn loading(
        &self,
        id: PartitionId,
        partition: ModelPartition,
        checksum: u128,
    ) -> impl Future<Output = Result<(), Failure>> + 'static {
        let engine = self.engine();
        async move {
            let ModelPartition { meta, generation, last_slot, items } = partition;
            let new = NewPartition {
                id,
                generation,
                meta: &meta,
                state: &meta,
                base: Position { slot: last_slot, checksum },
                timestamp: Timestamp(0),
                promised: Ballot::default(),
            };
            let mut items = items.into_iter().map(|(key, image)| (Rc::from(key), Rc::from(image)));
            Ok(engine.trees().load(new, async || items.next()).await?)
        }
    }

    /// Installs a snapshot at a slot after the applied one.
    pub fn install(&mut self, id: PartitionId) -> Result<(), End> {
        let Some(known) = self.newest.get(&id).cloned() else { return Ok(()) };
        if self.is_stopped() || !self.write_everything() {
            return Ok(());
        }
        let applied = self.applied[&id];
        let end = known.last_slot;
        let slot = Slot((applied.0 + self.random.below(end.0 - applied.0 + 4)).max(1));
        let continued = match self.engine().position(id, slot) {
            Some(base) if self.random.once_in(2) => Some(base),
            _ => None,
        };
        let (content, base) = match continued {
            // Entries after the base are kept.
            Some(base) => (self.at_slot(id, slot), base),
            None => {
                let items = self.some_items(known.generation).into_iter().collect();
                let other = ModelPartition { last_slot: slot, items, ..known };
                (other, Position { slot, checksum: u128::from(self.random.bits()) })
            }
        };
        let fact = continued.is_none().then(|| Fact::Made(Some(id), vec![(id, content.clone())]));
        let installing = self.installing(id, content, base);
        self.checkpointed.insert(id);
        match self.make(fact, installing)? {
            ChangeOutcome::Done => {
                self.coverage.installs += 1;
                self.coverage.installs_continued += u64::from(continued.is_some());
                self.applied.insert(id, slot);
            }
            ChangeOutcome::Cut => self.coverage.installs_cut += 1,
            ChangeOutcome::Refused => {}
        }
        Ok(())
    }

    fn installing(
        &self,
        id: PartitionId,
        content: ModelPartition,
        base: Position,
    ) -> impl Future<Output = Result<(), Failure>> + 'static {
        let engine = self.engine();
        async move {
            let state = content.meta;
            let mut items = content.items.into_iter().map(|(key, image)| (Rc::from(key), Rc::from(image)));
            let loaded = engine.trees().load_content(id, async || items.next()).await?;
            let prepared = engine.trees().prepare(id, loaded, &state).await?;
            let installed = prepared.install(base, Timestamp(0))?;
            installed.until_durable().await.map_err(Failure::NotDurable)
        }
    }
}
