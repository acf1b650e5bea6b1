//! The endpoint task's command queue. It is drained all at once, so frames queued before a turn are sent together.

use super::handle::{Lane, Line};
use crate::transport::pending::Errand;
use bytes::Bytes;
use evenkeel_caller::lock;
use quinn::ClientConfig;
use std::mem;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Waker;

/// A command.
pub(super) enum Order {
    Connect(Arc<Line>, Box<Dial>),
    Send(Arc<Line>, Lane, Bytes),
    /// Encode the inline request with this ID and send it on the small lane.
    Run(Arc<Line>, Arc<dyn Errand>, u64),
    /// Close an abandoned connection and notify the peer.
    Close(Arc<Line>),
    /// All connections are closed, and then the task ends.
    End,
}

/// The destination and configuration of a new connection.
pub(super) struct Dial {
    pub(super) config: ClientConfig,
    pub(super) address: SocketAddr,
    pub(super) name: String,
}

/// The pending commands.
#[derive(Default)]
pub(super) struct Orders(Mutex<Given>);

#[derive(Default)]
struct Given {
    orders: Vec<Order>,
    /// The task, unless it has been woken since its last turn.
    task: Option<Waker>,
    is_ended: bool,
}

impl Orders {
    /// Queues a command. Returns false after [`Order::End`].
    pub(super) fn give(&self, order: Order) -> bool {
        let mut given = lock(&self.0);
        if given.is_ended {
            return false;
        }
        given.is_ended = matches!(order, Order::End);
        given.orders.push(order);
        let task = given.task.take();
        drop(given);
        if let Some(task) = task {
            task.wake();
        }
        true
    }

    /// Swaps the pending commands into an empty list. The next command wakes the task.
    pub(super) fn take(&self, orders: &mut Vec<Order>, task: &Waker) {
        let mut given = lock(&self.0);
        mem::swap(&mut given.orders, orders);
        given.task.get_or_insert_with(|| task.clone());
    }

    /// Closes the queue when the task exits, and returns the unprocessed commands.
    pub(super) fn end(&self) -> Vec<Order> {
        mem::replace(&mut *lock(&self.0), Given { is_ended: true, ..Given::default() }).orders
    }
}
