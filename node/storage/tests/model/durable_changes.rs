//! Changes that bypass the WAL and are made durable by a checkpoint. Each runs to completion or crashes, and must be
//! atomic.

use super::{
    facts::Fact,
    fault_profile::is_excused,
    world::{End, World, broken},
};
use evenkeel_host::Runtime;
use evenkeel_model::Generation;
use evenkeel_storage::{CheckpointError, LoadError};
use std::time::Duration;

/// Number of different keys.
pub const KEYS: u64 = 40;

pub fn key(number: u64) -> Vec<u8> {
    format!("k{number}").into_bytes()
}

/// Long enough for the WAL to write all appends.
const WRITTEN_WITHIN: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    Done,
    Cut,
    Refused,
}

#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("it is made, which is not durable yet: {0}")]
    NotDurable(CheckpointError),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("an earlier partition with this id is still on disk")]
    Busy,
    #[error("{0}")]
    Other(String),
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::NotDurable { reason, .. } => Failure::NotDurable(reason),
            LoadError::Checkpoint(error) => Failure::Checkpoint(error),
            LoadError::Exists { .. } => Failure::Busy,
            error => Failure::Other(error.to_string()),
        }
    }
}

impl World {
    /// Makes a change. `fact` describes it, if it changes the model.
    pub fn make(
        &mut self,
        fact: Option<Fact>,
        making: impl Future<Output = Result<(), Failure>> + 'static,
    ) -> Result<ChangeOutcome, End> {
        if self.random.once_in(3) {
            self.runtime.spawn(async move { drop(making.await) });
            self.cut(fact)?;
            return Ok(ChangeOutcome::Cut);
        }
        match self.runtime.block_on(&self.disk, making) {
            Ok(()) => {
                if let Some(fact) = fact {
                    self.learned(fact, std::future::ready(Ok::<(), Failure>(())));
                }
                Ok(ChangeOutcome::Done)
            }
            Err(Failure::NotDurable(reason)) if is_excused(self.fault_profile, &reason) => {
                self.cut(fact)?;
                Ok(ChangeOutcome::Cut)
            }
            Err(Failure::Busy) => Ok(ChangeOutcome::Refused),
            Err(Failure::Checkpoint(error)) if self.may_fail(&error) => Ok(ChangeOutcome::Refused),
            Err(error) => Err(broken(error)),
        }
    }

    /// Crashes partway through the change.
    fn cut(&mut self, fact: Option<Fact>) -> Result<(), End> {
        for _ in 0..self.random.below(24) {
            self.runtime.run_ready();
            self.disk.complete_oldest();
        }
        if let Some(fact) = fact {
            self.learned(fact, std::future::pending::<Result<(), Failure>>());
        }
        self.crash()
    }

    /// Whether the fault profile or a concurrent flush explains this flush failure.
    pub fn may_fail(&self, error: &CheckpointError) -> bool {
        let is_busy = matches!(error, CheckpointError::InProgress { .. } | CheckpointError::Pinned(_));
        is_busy || is_excused(self.fault_profile, error)
    }

    /// Waits for all appends to be written; returns whether they were. Changes that bypass the WAL must come after
    /// this.
    pub fn write_everything(&mut self) -> bool {
        self.runtime.pass(&self.disk, WRITTEN_WITHIN);
        *self.acknowledged.borrow() == self.facts.len() && !self.is_stopped()
    }

    /// A key that a partition of this generation may have.
    pub fn some_key(&mut self, generation: Generation) -> Vec<u8> {
        let number = self.random.below(KEYS);
        let key = key(number);
        match self.keys.get(&generation).filter(|keys| !keys.contains(&key)) {
            Some(keys) => keys[number as usize % keys.len()].clone(),
            None => key,
        }
    }

    /// A few items, each filled with one repeated byte.
    pub fn some_items(&mut self, generation: Generation) -> Vec<(Vec<u8>, Vec<u8>)> {
        let item = |world: &mut World| {
            let key = world.some_key(generation);
            let bytes = if world.random.once_in(15) { 9000 } else { world.random.below(600) };
            (key, vec![world.random.bits() as u8; bytes as usize])
        };
        (0..self.random.below(40)).map(|_| item(self)).collect()
    }
}
