//! Turns to change the catalogue: changes to tables of different names run side by side, all others one at a time.
//!
//! During a turn nobody else changes what its holder has read, and all its writes belong to the reign in which it
//! began.

use crate::ControlError;
use crate::catalogue::{Catalogue, Reign};
use crate::tables::indexes::table_of;
use evenkeel_model::catalogue::SequenceRow;
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Table names are hashed to this many marks; tables with the same mark wait for each other.
const NAME_MARKS: usize = 64;
/// Ids taken from the catalogue at once. If another member comes to lead, the ones left over are never given.
const IDS_AT_ONCE: u64 = 1000;
/// More ids than a catalogue can have given in the lost part of its log.
const IDS_LOST_MAX: u64 = 1 << 32;

/// The turns of one control plane.
pub(crate) struct Turns {
    /// Shared by changes to single tables; exclusive for all other changes.
    whole: RwLock<()>,
    names: [Mutex<()>; NAME_MARKS],
    ids: Mutex<Ids>,
}

/// Ids that were taken from the catalogue and not given yet.
#[derive(Default)]
struct Ids {
    reign: Option<Reign>,
    next: u64,
    left: u64,
}

/// The turn to change the catalogue, or one table of it.
pub(crate) struct Turn<'a> {
    /// The reign in which everything of this turn happens.
    pub reign: Reign,
    _held: Held<'a>,
}

enum Held<'a> {
    Whole(#[expect(dead_code, reason = "held")] RwLockWriteGuard<'a, ()>),
    Table(#[expect(dead_code, reason = "held")] (RwLockReadGuard<'a, ()>, MutexGuard<'a, ()>)),
}

impl Default for Turns {
    fn default() -> Turns {
        Turns {
            whole: RwLock::default(),
            names: std::array::from_fn(|_| Mutex::default()),
            ids: Mutex::default(),
        }
    }
}

impl Catalogue {
    /// Waits for the turn to change anything in the catalogue.
    pub(crate) async fn turn(&self) -> Result<Turn<'_>, ControlError> {
        let held = Held::Whole(self.turns.whole.write().await);
        Ok(Turn { reign: self.reign()?, _held: held })
    }

    /// Waits for the turn to make, change or delete the table of this name. It has one turn with its indexes.
    pub(crate) async fn turn_of(&self, name: &str) -> Result<Turn<'_>, ControlError> {
        let whole = self.turns.whole.read().await;
        let mut hasher = DefaultHasher::new();
        table_of(name).hash(&mut hasher);
        let mark = hasher.finish() as usize % NAME_MARKS;
        let held = Held::Table((whole, self.turns.names[mark].lock().await));
        Ok(Turn { reign: self.reign()?, _held: held })
    }

    /// The first of `count` ids in a row that were never given before.
    pub(crate) async fn take_ids(&self, reign: Reign, count: u64) -> Result<u64, ControlError> {
        let lost = if self.may_have_lost_ids() { IDS_LOST_MAX } else { 0 };
        self.turns.ids.lock().await.take(self, reign, count, lost).await
    }

    /// Whether the only copy of the catalogue has lost some of its writes. Partitions that it no longer knows may then
    /// still be on their shards, with their ids.
    fn may_have_lost_ids(&self) -> bool {
        let is_only = self.partition().redirect().members.places.len() == 1;
        is_only && self.shard.is_forgetful()
    }
}

impl Ids {
    async fn take(
        &mut self,
        catalogue: &Catalogue,
        reign: Reign,
        count: u64,
        lost: u64,
    ) -> Result<u64, ControlError> {
        if self.reign != Some(reign) || self.left < count {
            let last = catalogue.sequence().await?.last + lost;
            let taken = IDS_AT_ONCE.max(count);
            catalogue.put_sequence(reign, SequenceRow { last: last + taken }).await?;
            *self = Ids { reign: Some(reign), next: last + 1, left: taken };
        }
        let first = self.next;
        (self.next, self.left) = (first + count, self.left - count);
        Ok(first)
    }
}
