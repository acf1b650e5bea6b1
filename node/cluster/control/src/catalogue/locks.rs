//! Catalogue locks: changes to differently named tables run concurrently, all others exclusively.
//!
//! While a lock is held, the rows that its holder has read do not change, and all its writes belong to the term in
//! which it was acquired.

use crate::ControlError;
use crate::catalogue::{Catalogue, Term};
use crate::tables::indexes::table_of;
use evenkeel_model::catalogue::SequenceRow;
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Table names hash to this many lock stripes; tables in one stripe block each other.
const NAME_STRIPES: usize = 64;
/// Ids reserved from the catalogue per batch. A leader change discards the remainder.
const IDS_AT_ONCE: u64 = 1000;
/// An upper bound on the ids allocated in a lost part of the catalogue's log.
const IDS_LOST_MAX: u64 = 1 << 32;

/// The locks of one control plane.
pub(crate) struct CatalogueLocks {
    /// Shared by changes to single tables; exclusive for all other changes.
    global: RwLock<()>,
    names: [Mutex<()>; NAME_STRIPES],
    ids: Mutex<Ids>,
}

/// Ids reserved from the catalogue but not yet assigned.
#[derive(Default)]
struct Ids {
    term: Option<Term>,
    next: u64,
    left: u64,
}

/// A lock guard for the entire catalogue or for one table.
pub(crate) struct CatalogueGuard<'a> {
    /// The leader term of all operations under this lock.
    pub term: Term,
    _held: LockScope<'a>,
}

enum LockScope<'a> {
    Global(#[expect(dead_code, reason = "held")] RwLockWriteGuard<'a, ()>),
    Table(#[expect(dead_code, reason = "held")] (RwLockReadGuard<'a, ()>, MutexGuard<'a, ()>)),
}

impl Default for CatalogueLocks {
    fn default() -> CatalogueLocks {
        CatalogueLocks {
            global: RwLock::default(),
            names: std::array::from_fn(|_| Mutex::default()),
            ids: Mutex::default(),
        }
    }
}

impl Catalogue {
    /// Locks the entire catalogue.
    pub(crate) async fn lock(&self) -> Result<CatalogueGuard<'_>, ControlError> {
        let held = LockScope::Global(self.lock_set.global.write().await);
        Ok(CatalogueGuard { term: self.term()?, _held: held })
    }

    /// Locks the named table for creation, update or deletion. Its indexes share the lock.
    pub(crate) async fn lock_table(&self, name: &str) -> Result<CatalogueGuard<'_>, ControlError> {
        let global = self.lock_set.global.read().await;
        let mut hasher = DefaultHasher::new();
        table_of(name).hash(&mut hasher);
        let stripe = hasher.finish() as usize % NAME_STRIPES;
        let held = LockScope::Table((global, self.lock_set.names[stripe].lock().await));
        Ok(CatalogueGuard { term: self.term()?, _held: held })
    }

    /// Allocates `count` consecutive unused ids and returns the first.
    pub(crate) async fn take_ids(&self, term: Term, count: u64) -> Result<u64, ControlError> {
        let lost = if self.may_have_lost_ids() { IDS_LOST_MAX } else { 0 };
        self.lock_set.ids.lock().await.take(self, term, count, lost).await
    }

    /// Whether the catalogue's only replica has lost writes. Partitions it has forgotten may then still exist on their
    /// shards under their ids.
    fn may_have_lost_ids(&self) -> bool {
        let is_only = self.partition().redirect().members.places.len() == 1;
        is_only && self.shard.may_lack_replicas()
    }
}

impl Ids {
    async fn take(
        &mut self,
        catalogue: &Catalogue,
        term: Term,
        count: u64,
        lost: u64,
    ) -> Result<u64, ControlError> {
        if self.term != Some(term) || self.left < count {
            let last = catalogue.sequence().await?.last + lost;
            assert!(self.term != Some(term) || last + 1 >= self.next + self.left, "ids are never reused");
            let taken = IDS_AT_ONCE.max(count);
            catalogue.put_sequence(term, SequenceRow { last: last + taken }).await?;
            *self = Ids { term: Some(term), next: last + 1, left: taken };
        }
        let first = self.next;
        assert!(first > 0, "id 0 is the catalogue's");
        (self.next, self.left) = (first + count, self.left - count);
        Ok(first)
    }
}
