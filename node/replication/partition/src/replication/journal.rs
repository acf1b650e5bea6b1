//! The in-flight writes of a shard's partitions, in WAL order. One task waits for all of them and sends the groups'
//! proposals.
//!
//! That task runs after the proposing tasks, so a group sends all proposals of one event loop turn in one message per
//! member. The WAL writer is woken first, so the same entries are already on their way to disk.
//!
//! Frames become durable in order, so the task waits only for the oldest write, and one wake-up serves every partition
//! in a frame. Each is notified once, however many of its writes completed and however they were interleaved. The
//! journal does not know what was written.

use evenkeel_paxos::Token;
use evenkeel_storage::{Durable, WalFailed};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

/// A partition that is notified when its writes are durable.
pub(crate) trait Writes {
    /// Sends the other members what has been proposed.
    fn send_proposed(&self);

    /// Holds the newest durable write not yet reported to the partition.
    fn unreported(&self) -> &Cell<Option<Token>>;

    /// All writes up to this one are durable.
    fn persisted(&self, token: Token);

    /// No more writes will become durable.
    fn failed(&self, reason: &WalFailed);
}

/// An in-flight write, with the time of the core's latest proposal when it was appended.
type Write<P> = (Rc<P>, Token, Durable, u64);

/// The queue of in-flight writes.
pub(crate) struct Journal<P> {
    waiting: RefCell<VecDeque<Write<P>>>,
    /// The partitions that have proposed something and not sent it.
    proposing: RefCell<Vec<Rc<P>>>,
    /// The partitions to notify; an empty reusable buffer between polls.
    done: RefCell<Vec<Rc<P>>>,
    waker: RefCell<Waker>,
    closed: Cell<bool>,
}

impl<P: Writes> Journal<P> {
    pub fn new() -> Rc<Journal<P>> {
        Rc::new(Journal {
            waiting: RefCell::default(),
            proposing: RefCell::default(),
            done: RefCell::default(),
            waker: RefCell::new(Waker::noop().clone()),
            closed: Cell::new(false),
        })
    }

    /// Appends a write. After the shard has closed, it is never awaited.
    pub fn push(&self, partition: Rc<P>, token: Token, durable: Durable, proposed_ns: u64) {
        if self.closed.get() {
            return;
        }
        let mut waiting = self.waiting.borrow_mut();
        waiting.push_back((partition, token, durable, proposed_ns));
        if waiting.len() == 1 {
            self.wake();
        }
    }

    /// Schedules sending a partition's proposals at the end of this event loop turn.
    pub fn send_later(&self, partition: Rc<P>) {
        if self.closed.get() {
            return;
        }
        let mut proposing = self.proposing.borrow_mut();
        proposing.push(partition);
        if proposing.len() == 1 {
            self.wake();
        }
    }

    /// Stops all notifications, because the shard is gone.
    pub fn close(&self) {
        self.closed.set(true);
        drop(std::mem::take(&mut *self.waiting.borrow_mut()));
        drop(self.proposing.take());
        self.wake();
    }

    fn wake(&self) {
        self.waker.borrow().wake_by_ref();
    }

    /// Waits for the writes until the journal is closed. `on_durable` gets the time of the latest durable proposal.
    pub async fn run(self: Rc<Self>, on_durable: impl Fn(u64)) {
        poll_fn(|context| self.poll(context, &on_durable)).await;
    }

    fn poll(&self, context: &mut Context<'_>, on_durable: &dyn Fn(u64)) -> Poll<()> {
        self.waker.borrow_mut().clone_from(context.waker());
        let mut done = std::mem::take(&mut *self.done.borrow_mut());
        assert!(done.is_empty(), "the previous poll notified every partition");
        let mut latest_ns = None;
        while let Some((partition, token, result)) = self.next_done(context) {
            match result {
                Ok(proposed_ns) => {
                    latest_ns = Some(proposed_ns);
                    // A partition's writes complete in order, so the last covers all.
                    let before = partition.unreported().replace(Some(token));
                    assert!(before <= Some(token), "writes become durable in order");
                    if before.is_none() {
                        done.push(partition);
                    }
                }
                Err(reason) => {
                    notify(&mut done);
                    partition.failed(&reason);
                }
            }
        }
        if let Some(latest_ns) = latest_ns {
            on_durable(latest_ns);
        }
        notify(&mut done);
        *self.done.borrow_mut() = done;
        self.send_proposed();
        if self.closed.get() { Poll::Ready(()) } else { Poll::Pending }
    }

    fn send_proposed(&self) {
        let mut proposing = self.proposing.take();
        for partition in proposing.drain(..) {
            partition.send_proposed();
        }
        let mut since = self.proposing.borrow_mut();
        if since.is_empty() {
            // Reuse the buffer.
            *since = proposing;
        }
    }

    /// The oldest write, if it is done, with the time of its proposal.
    fn next_done(&self, context: &mut Context<'_>) -> Option<(Rc<P>, Token, Result<u64, WalFailed>)> {
        let mut waiting = self.waiting.borrow_mut();
        let (_, _, durable, _) = waiting.front_mut()?;
        let Poll::Ready(result) = Pin::new(durable).poll(context) else { return None };
        let (partition, token, _, proposed_ns) = waiting.pop_front().expect("checked on the line above");
        Some((partition, token, result.map(|()| proposed_ns)))
    }
}

/// Notifies partitions of their newest durable writes.
fn notify<P: Writes>(partitions: &mut Vec<Rc<P>>) {
    for partition in partitions.drain(..) {
        let upto = partition.unreported().take().expect("a listed partition has unreported writes");
        partition.persisted(upto);
    }
}
