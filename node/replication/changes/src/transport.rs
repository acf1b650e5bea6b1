//! How the workers reach other partitions.

use evenkeel_model::{ShardAddr, Slot, TableId};
use evenkeel_wire::RefusalCode;
use evenkeel_wire::message::{
    AskFeed, Delete, FeedState, Finish, Get, PartitionLocation, TakeChanges, Update,
};
use std::pin::Pin;
use std::rc::Rc;

pub type Reply<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// The transport to partitions on any core, including this one.
pub trait Transport: 'static {
    /// Locates the partition of a table that owns an encoded key.
    fn find<'a>(&'a self, table: TableRef<'a>, key: &'a [u8]) -> Reply<'a, Owner>;

    /// Sends a request to a core. Returns [`WorkerReply::Silent`] after 2 s without a response.
    fn ask<'a>(&'a self, at: ShardAddr, asked: WorkerRequest<'a>) -> Reply<'a, WorkerReply>;
}

/// A table reference. With an id, it does not match a later table of the same name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableRef<'a> {
    pub name: &'a str,
    pub id: Option<TableId>,
}

/// The result of looking up a key's partition.
#[derive(Clone, Debug)]
pub enum Owner {
    At(Rc<PartitionLocation>),
    /// The table definitely does not exist.
    NoTable,
    /// The owner cannot be determined now.
    Unknown,
}

/// A worker's request to a core.
#[derive(Clone, Debug)]
pub enum WorkerRequest<'a> {
    /// Apply index rows.
    Take(TakeChanges<'a>),
    Feed(AskFeed),
    /// Apply a transaction decision.
    Finish(Finish<'a>),
    Get(Get<'a>),
    Update(Update<'a>),
    Delete(Delete<'a>),
    /// Return the wall clock time.
    Clock,
}

#[derive(Clone, Debug)]
pub enum WorkerReply {
    /// The index's cursor in the feed.
    Taken(Slot),
    /// The same from an index partition whose disk is full, except for its reserve.
    TakenButFull(Slot),
    /// The index partition has rejected the rows, because they do not fit.
    NoSpace,
    Feed(FeedState),
    Done,
    /// The stored item, if there is one.
    Found(Option<Vec<u8>>),
    Written {
        /// The previous item, if requested and present.
        old: Option<Vec<u8>>,
    },
    /// An item was not written, because its condition does not hold.
    ConditionFailed {
        /// The current item, if requested and present.
        old: Option<Vec<u8>>,
    },
    /// Its wall clock, in nanoseconds since the Unix epoch.
    Clock(u64),
    /// Redirect to another core, with its location if known.
    Elsewhere(Option<Box<PartitionLocation>>),
    /// The table definitely does not exist.
    NoTable,
    Refused(RefusalCode),
    /// Timeout: the outcome is unknown.
    Silent,
}

impl WorkerReply {
    /// Describes a response that the caller cannot use, as the predicate of a sentence. Never includes item data.
    pub(crate) fn failure(&self) -> String {
        match self {
            WorkerReply::Refused(code) => format!("rejects the request ({code:?})"),
            WorkerReply::Elsewhere(_) => "has no reachable leader".to_owned(),
            WorkerReply::Silent => "does not answer".to_owned(),
            _ => "gives an unexpected answer".to_owned(),
        }
    }
}
