//! Lets the batches of several feeds share one log entry of an index partition.
//!
//! The more partitions a table has, the fewer rows each feed sends at a time. An entry for each batch would cost three replicas
//! about as much as the put that caused it. All feeds of a core send in the same turn, so a short wait collects their batches.

use crate::error::WriteError;
use crate::partition::batch::ValidatedWrite;
use crate::partition::write::Proposal;
use evenkeel_model::Slot;
use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};

/// How long the first batch waits for others. A busy core takes about this long to derive the rows of one feed.
const WAIT_NS_PER_FEED: u64 = 200_000;
/// This bounds the lag that sharing adds to an index.
const WAIT_NS_MAX: u64 = 10_000_000;
/// An entry of this size gains nothing from more rows.
pub(super) const BYTES_MAX: usize = 64 * 1024;

/// Batches that each start at the cursor of their feed.
pub(super) struct SharedEntry {
    pub tenure: u64,
    pub due_ns: u64,
    /// Each feed, with its cursor after the entry.
    pub cursors: RefCell<Vec<(u64, Slot)>>,
    pub rows: RefCell<Vec<ValidatedWrite<'static>>>,
    pub proposal: OnceCell<Result<Proposal, WriteError>>,
    bytes: Cell<usize>,
}

pub(super) fn bytes_of(rows: &[ValidatedWrite<'_>]) -> usize {
    rows.iter().map(|(key, item)| key.len() + item.as_ref().map_or(0, |(item, _)| item.len())).sum()
}

impl SharedEntry {
    pub fn new(tenure: u64, now_ns: u64, other_feeds: usize) -> SharedEntry {
        SharedEntry {
            tenure,
            due_ns: now_ns + WAIT_NS_MAX.min(other_feeds as u64 * WAIT_NS_PER_FEED),
            cursors: RefCell::default(),
            rows: RefCell::default(),
            proposal: OnceCell::new(),
            bytes: Cell::new(0),
        }
    }

    /// Whether it must be proposed before a batch of this feed is compared with the cursor, or joins it.
    pub fn must_precede(&self, feed: u64) -> bool {
        self.bytes.get() >= BYTES_MAX || self.cursors.borrow().iter().any(|(waiting, _)| *waiting == feed)
    }

    pub fn add(&self, feed: u64, upto: Slot, rows: Vec<ValidatedWrite<'_>>) {
        assert!(self.proposal.get().is_none(), "an entry takes no rows once it is proposed");
        self.bytes.update(|bytes| bytes + bytes_of(&rows));
        self.cursors.borrow_mut().push((feed, upto));
        let owned = |(key, item): ValidatedWrite<'_>| {
            (key, item.map(|(item, header)| (Cow::Owned(item.into_owned()), header)))
        };
        self.rows.borrow_mut().extend(rows.into_iter().map(owned));
    }
}
