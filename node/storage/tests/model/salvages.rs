//! Salvages WALs that fail to open and checks the result against the model. A partition considered intact must match a
//! prefix of the records that includes all acknowledged ones, and none may go missing unreported.

use super::{
    common::*,
    facts::{Model, learn},
    fault_profile::FaultProfile,
    world::{End, World, broken, read_back},
};
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_storage::{EngineConfig, OpenError, ReadError};

impl World {
    /// The possible models: the acknowledged records alone, and then with one more record each.
    pub fn candidates(&self, least: usize) -> Vec<Model> {
        let mut model = self.base.clone();
        let mut candidates = Vec::new();
        for count in 0..=self.facts.len() {
            if count >= least {
                candidates.push(model.clone());
            }
            if let Some(fact) = self.facts.get(count) {
                learn(&mut model, fact);
            }
        }
        candidates
    }

    /// Salvages a copy of a disk whose WAL fails to open.
    pub fn salvage(
        &mut self,
        disk: &MemoryDisk,
        config: EngineConfig,
        candidates: &[Model],
    ) -> Result<(), End> {
        let disk = disk.cut_power(|_, _, _| false);
        disk.set_faults(FaultProfile::Calm.faults(0));
        let runtime = TestRuntime::new(7);
        runtime.set_mutants(self.mutants);
        let opened = runtime.block_on(&disk, TestEngine::salvage(disk.clone(), runtime.clone(), config));
        let (engine, recovery) = match opened {
            Ok(opened) => opened,
            // The damage is in the page file.
            Err(OpenError::Corrupt { .. }) => return Ok(()),
            Err(error) => return Err(broken(error)),
        };
        self.coverage.salvaged += 1;
        for partition in &recovery.partitions {
            if partition.missing.is_some() {
                self.coverage.salvaged_damaged += 1;
                continue;
            }
            let found = match read_back(&runtime, &disk, &engine, partition) {
                Ok((_, found)) => found,
                Err(ReadError::Tree(_)) => continue,
                Err(error) => return Err(broken(error)),
            };
            self.coverage.salvaged_intact += 1;
            if !candidates.iter().any(|model| model.get(&partition.id) == Some(&found)) {
                let id = partition.id;
                let slot = partition.last_slot;
                return Err(broken(format!(
                    "partition {id} is taken for whole with {slot} as its last slot: {:?}, damage {:?}",
                    recovery.gaps,
                    self.disk.damage()
                )));
            }
        }
        let is_known = |id| recovery.partitions.iter().any(|found| found.id == id);
        let mut certain =
            candidates[0].keys().filter(|id| candidates.iter().all(|model| model.contains_key(id)));
        if let Some(id) = certain.find(|id| !is_known(**id))
            && !recovery.may_lack_replicas
        {
            return Err(broken(format!("partition {id} is gone without a report: {:?}", recovery.gaps)));
        }
        runtime.stop();
        Ok(())
    }
}
