//! A mount point of the object store, which can show an empty store for a while.

use super::CLUSTER;
use bytes::Bytes;
use evenkeel_archive::names::marker;
use evenkeel_host::memory::{MemoryObjects, TestRuntime};
use evenkeel_host::{Mutant, ObjectError, ObjectListing, Objects, Runtime};
use std::cell::Cell;
use std::rc::Rc;

/// Requests go to whatever store is mounted, and a backup's objects are not checked.
pub const EMPTY_STORE_USED: Mutant = Mutant("archive: a store without the marker is used");

/// One core's view of the store. Like `evenkeel-objects`, which needs real I/O, it rejects an empty store for its
/// missing marker.
#[derive(Clone)]
pub struct Mount {
    pub store: MemoryObjects<TestRuntime>,
    pub empty: MemoryObjects<TestRuntime>,
    pub is_replaced: Rc<Cell<bool>>,
    pub runtime: TestRuntime,
}

impl Mount {
    fn current(&self) -> Result<&MemoryObjects<TestRuntime>, ObjectError> {
        if !self.is_replaced.get() {
            Ok(&self.store)
        } else if self.runtime.mutant_enabled(EMPTY_STORE_USED) {
            Ok(&self.empty)
        } else {
            Err(ObjectError::Transient(format!("{} is missing", marker(CLUSTER))))
        }
    }
}

impl Objects for Mount {
    async fn put(&self, name: &str, content: Bytes) -> Result<(), ObjectError> {
        self.current()?.put(name, content).await
    }

    async fn get(&self, name: &str) -> Result<Bytes, ObjectError> {
        self.current()?.get(name).await
    }

    async fn list(&self, folder: &str, after: &str) -> Result<ObjectListing, ObjectError> {
        self.current()?.list(folder, after).await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectError> {
        self.current()?.delete(name).await
    }
}
