//! The keys of what is applied, for whoever keeps something in step with the content of a member.

use super::Partition;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_storage::{Entry, Operation};
use std::cell::RefCell;

/// The keys that were changed since somebody took them; nothing if nobody wants them, or if some are missing.
#[derive(Default)]
pub(crate) struct Noted(RefCell<Option<Keys>>);

struct Keys {
    changed: Vec<Vec<u8>>,
    most: usize,
}

impl Noted {
    /// Takes note of an entry that is being applied.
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

    /// The content is replaced by another one.
    pub fn lose(&self) {
        self.0.replace(None);
    }
}

impl<D: Disk, R: Runtime> Partition<D, R> {
    /// Keeps the keys of what is applied from now on, until there are more than `most`.
    pub fn note_keys(&self, most: usize) {
        self.noted.0.replace(Some(Keys { changed: Vec::new(), most }));
    }

    /// The slot applied last, and the keys that were changed since they were taken before, some maybe more than once.
    /// Nothing in place of the keys if there were too many, or if the content was copied from another member: then all
    /// of it has to be read, after another call of [`note_keys`](Self::note_keys).
    pub fn take_noted(&self) -> (Slot, Option<Vec<Vec<u8>>>) {
        let keys = self.noted.0.borrow_mut().as_mut().map(|keys| std::mem::take(&mut keys.changed));
        (self.applied(), keys)
    }
}
