//! What other tasks want of the endpoint's task. It takes all of it at once, so what is ordered before its turn leaves
//! together.

use super::handle::{Lane, Line};
use crate::transport::pending::Errand;
use bytes::Bytes;
use evenkeel_caller::lock;
use quinn::ClientConfig;
use std::mem;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::Waker;

/// One thing to do.
pub(super) enum Order {
    Connect(Arc<Line>, Box<Dial>),
    Send(Arc<Line>, Lane, Bytes),
    /// The frame of an errand with this id is made, and sent on the small lane.
    Run(Arc<Line>, Arc<dyn Errand>, u64),
    /// The line was given up; the other side is to be told.
    Close(Arc<Line>),
    /// All connections are closed, and then the task ends.
    End,
}

/// To whom a connection is made, and how.
pub(super) struct Dial {
    pub(super) config: ClientConfig,
    pub(super) address: SocketAddr,
    pub(super) name: String,
}

/// The orders that the task has not taken yet.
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
    /// Returns whether the order will be carried out. None is behind [`Order::End`].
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

    /// Exchanges an empty list for the orders. The next one wakes the task.
    pub(super) fn take(&self, orders: &mut Vec<Order>, task: &Waker) {
        let mut given = lock(&self.0);
        mem::swap(&mut given.orders, orders);
        given.task.get_or_insert_with(|| task.clone());
    }

    /// The task is gone. Returns what it has left undone.
    pub(super) fn end(&self) -> Vec<Order> {
        mem::replace(&mut *lock(&self.0), Given { is_ended: true, ..Given::default() }).orders
    }
}
