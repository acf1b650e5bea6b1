//! Per-core queue of task ids woken by other threads.

use crate::{reactor::Reactor, system};
use evenkeel_model::cold::SortedMap;
use std::{
    fs::File,
    io::{self, Read, Write},
    mem,
    rc::Rc,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU32, Ordering},
    },
};

/// The mailboxes of all running cores in this process.
static MAILBOXES: Mutex<SortedMap<u32, Arc<Shared>>> = Mutex::new(SortedMap::new());
static NEXT_CORE: AtomicU32 = AtomicU32::new(0);

struct Shared {
    tasks: Mutex<Vec<u32>>,
    /// An eventfd, readable while there are tasks.
    eventfd: File,
}

/// The mailbox of a core. What is posted after it was dropped is lost.
pub struct Mailbox {
    core: u32,
    shared: Arc<Shared>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Mailbox {
    /// Creates an empty mailbox with a unique id.
    ///
    /// # Errors
    /// No file could be opened.
    pub fn new() -> io::Result<Mailbox> {
        let shared = Arc::new(Shared { tasks: Mutex::default(), eventfd: system::event()? });
        let core = NEXT_CORE.fetch_add(1, Ordering::Relaxed);
        lock(&MAILBOXES).insert(core, Arc::clone(&shared));
        Ok(Mailbox { core, shared })
    }

    /// The mailbox id.
    pub fn core(&self) -> u32 {
        self.core
    }

    /// Posts a task id to a core.
    pub fn post(core: u32, task: u32) {
        let Some(shared) = lock(&MAILBOXES).get(&core).cloned() else { return };
        let is_first = {
            let mut tasks = lock(&shared.tasks);
            tasks.push(task);
            tasks.len() == 1
        };
        if is_first {
            (&shared.eventfd).write_all(&1u64.to_ne_bytes()).expect("an eventfd takes a count of one");
        }
    }

    pub async fn take(&self, reactor: &Rc<Reactor>) -> Vec<u32> {
        reactor.poll(&self.shared.eventfd, libc::POLLIN).await;
        // Reset the eventfd first: from now on a sender that finds the queue empty signals it again. It may already be
        // reset.
        drop((&self.shared.eventfd).read(&mut [0; 8]));
        mem::take(&mut lock(&self.shared.tasks))
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        lock(&MAILBOXES).remove(&self.core);
    }
}
