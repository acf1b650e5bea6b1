//! Tracks the keys of applied entries, for a consumer that mirrors a replica's data.

use super::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_storage::{Entry, Operation};
use std::cell::RefCell;

/// The keys changed since they were last taken. `None` without a watcher, or if some were lost.
#[derive(Default)]
pub(crate) struct KeyWatch(RefCell<Option<Keys>>);

struct Keys {
    changed: Vec<Vec<u8>>,
    most: usize,
}

impl KeyWatch {
    /// Records an entry that is being applied.
    pub fn pass(&self, entry: &Entry) {
        let mut noted = self.0.borrow_mut();
        let Some(keys) = noted.as_mut() else { return };
        keys.changed.extend(entry.operations.iter().map(|operation| match operation {
            Operation::Put { key, .. } | Operation::Delete { key } => key.to_vec(),
        }));
        if keys.changed.len() > keys.most {
            *noted = None;
        }
    }

    /// Invalidates the watch because the data is being replaced.
    pub fn lose(&self) {
        self.0.replace(None);
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Starts tracking applied keys, up to `most`.
    pub fn note_keys(&self, most: usize) {
        self.noted.0.replace(Some(Keys { changed: Vec::new(), most }));
    }

    /// The applied slot and the keys changed since the last call, possibly with duplicates. The keys are `None` after
    /// an overflow or a snapshot install: call [`note_keys`](Self::note_keys) again and reread everything.
    pub fn take_noted(&self) -> (Slot, Option<Vec<Vec<u8>>>) {
        let keys = self.noted.0.borrow_mut().as_mut().map(|keys| std::mem::take(&mut keys.changed));
        (self.applied(), keys)
    }
}
