//! Catalogue locks: changes to differently named tables run concurrently, all others exclusively.
//!
//! While a lock is held, the rows that its holder has read do not change, and all its writes belong to the tenure in
//! which it was acquired.

use super::tenure::Tenure;
use crate::table_spec::table_of;
use std::hash::{DefaultHasher, Hash, Hasher};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Table names hash to this many lock stripes; tables in one stripe block each other.
const NAME_STRIPES: usize = 64;

pub(crate) struct CatalogueLocks {
    /// Shared by changes to single tables; exclusive for all other changes.
    global: RwLock<()>,
    names: [Mutex<()>; NAME_STRIPES],
}

/// A lock guard for the entire catalogue or for one table.
pub(crate) struct CatalogueGuard<'a> {
    /// The tenure of all operations under this lock.
    pub tenure: Tenure,
    pub(super) _held: LockScope<'a>,
}

pub(super) enum LockScope<'a> {
    Global(#[expect(dead_code, reason = "held")] RwLockWriteGuard<'a, ()>),
    Table(#[expect(dead_code, reason = "held")] (RwLockReadGuard<'a, ()>, MutexGuard<'a, ()>)),
}

impl Default for CatalogueLocks {
    fn default() -> CatalogueLocks {
        CatalogueLocks { global: RwLock::default(), names: std::array::from_fn(|_| Mutex::default()) }
    }
}

impl CatalogueLocks {
    pub(super) async fn global(&self) -> LockScope<'_> {
        LockScope::Global(self.global.write().await)
    }

    pub(super) async fn table(&self, name: &str) -> LockScope<'_> {
        let global = self.global.read().await;
        let mut hasher = DefaultHasher::new();
        table_of(name).hash(&mut hasher);
        let stripe = hasher.finish() as usize % NAME_STRIPES;
        LockScope::Table((global, self.names[stripe].lock().await))
    }
}
