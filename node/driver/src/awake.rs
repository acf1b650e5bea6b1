//! Keeps a core from sleeping while a page is read.
//!
//! To sleep and to be woken takes about as long as a fast device needs to read a page. So while a page is read, an idle
//! core looks for the completion again and again. If a read takes longer than it would on a fast device, the core sleeps
//! until it completes.
//!
//! This module knows nothing of what is read.

use std::{
    cell::Cell,
    rc::Rc,
    time::{Duration, Instant},
};

/// Time for which a read keeps a core awake.
const AWAKE_FOR: Duration = Duration::from_micros(100);

/// The reads of one core that are under way.
#[derive(Debug, Default)]
pub struct Reads {
    under_way: Cell<u32>,
    /// When the core was first idle after the newest of them began.
    idle_since: Cell<Option<Instant>>,
}

/// Marks a read as under way until it is dropped.
#[derive(Debug)]
pub struct Awake(Rc<Reads>);

impl Reads {
    /// Notes that a read begins.
    pub fn begin(self: &Rc<Self>) -> Awake {
        self.under_way.set(self.under_way.get() + 1);
        self.idle_since.set(None);
        Awake(Rc::clone(self))
    }

    /// How many reads are under way.
    pub fn under_way(&self) -> u32 {
        self.under_way.get()
    }

    /// Whether a core that has nothing to do stays awake.
    pub fn keep_awake(&self, now: Instant) -> bool {
        let since = self.idle_since.get().unwrap_or(now);
        self.idle_since.set(Some(since));
        self.under_way.get() > 0 && now - since < AWAKE_FOR
    }
}

impl Drop for Awake {
    fn drop(&mut self) {
        self.0.under_way.set(self.0.under_way.get() - 1);
    }
}
