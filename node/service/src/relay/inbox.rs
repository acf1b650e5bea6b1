//! The calls that shards pass to each other.

use evenkeel_control::CallError;
use evenkeel_model::ShardAddr;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::Frame;
use evenkeel_wire::message::NodeAddress;
use std::cell::RefCell;
use std::sync::{Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, oneshot};

pub(super) type CallResult = Result<Frame, CallError>;

/// A request on its way to a proxy.
pub(super) struct Call {
    pub to: ShardAddr,
    /// The destination's node, as the caller knows it.
    pub address: NodeAddress,
    pub request: Frame,
    /// Receives `None` if the proxy declines to send the request.
    pub reply: oneshot::Sender<Option<CallResult>>,
}

/// The calls that wait for one shard. Each has a waiting caller, which bounds their number.
#[derive(Default)]
pub(crate) struct Inbox {
    pub(super) queue: Mutex<Queue>,
    pub(super) arrived: Notify,
}

#[derive(Default)]
pub(super) struct Queue {
    pub calls: SortedMap<u64, Call>,
    pub last_id: u64,
    pub is_stalled: bool,
}

impl Inbox {
    pub(super) fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, call: Call) -> u64 {
        let mut queue = self.lock();
        queue.last_id += 1;
        let id = queue.last_id;
        queue.calls.insert(id, call);
        drop(queue);
        self.arrived.notify_one();
        id
    }

    /// Takes an overdue call back, unless the proxy has it. The pending notification ends the stall later.
    pub(super) fn retract(&self, id: u64) -> bool {
        let mut queue = self.lock();
        let is_retracted = queue.calls.remove(&id).is_some();
        queue.is_stalled |= is_retracted;
        is_retracted
    }

    pub(super) async fn take(&self) -> impl Iterator<Item = Call> {
        self.arrived.notified().await;
        let mut queue = self.lock();
        queue.is_stalled = false;
        std::mem::take(&mut queue.calls).into_values()
    }
}

/// Calls of one kind to one destination.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) calls: RefCell<Vec<Call>>,
    pub(super) full: Notify,
}
