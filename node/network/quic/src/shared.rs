//! The state that the endpoint's task shares with all holders of connections and lanes.

use crate::connection::ConnectionState;
use evenkeel_congestion::ConnectionClass;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::Waker,
};

/// The work queue of connections, and the waker of the task that serves it.
///
/// The task is woken once however many responses are queued, and not at all while it runs.
#[derive(Default)]
pub struct Work {
    connections: RefCell<Vec<Rc<ConnectionState>>>,
    waker: Cell<Option<Waker>>,
    pub counters: Counters,
}

impl Work {
    /// Adds a connection for the task to serve.
    pub fn add(&self, connection: &Rc<ConnectionState>) {
        if !connection.queued.replace(true) {
            self.connections.borrow_mut().push(Rc::clone(connection));
            self.wake();
        }
    }

    /// Wakes the task, so that it checks everything.
    pub fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Takes the connections to serve, in exchange for an empty list whose memory is reused. They stay
    /// marked as queued until the caller has finished with them.
    pub fn take(&self, empty: &mut Vec<Rc<ConnectionState>>) {
        assert!(empty.is_empty());
        std::mem::swap(&mut *self.connections.borrow_mut(), empty);
    }

    pub fn is_empty(&self) -> bool {
        self.connections.borrow().is_empty()
    }

    /// Wakes `waker` at the next piece of work.
    pub fn register(&self, waker: Waker) {
        self.waker.set(Some(waker));
    }

    /// Marks the task as running, so it is not woken.
    pub fn unregister(&self) {
        self.waker.take();
    }
}

/// Counts of the endpoint since it was bound.
#[derive(Default)]
pub struct Counters {
    pub turns: Cell<u64>,
    pub datagrams_received: Cell<u64>,
    pub bytes_received: Cell<u64>,
    pub datagrams_sent: Cell<u64>,
    pub bytes_sent: Cell<u64>,
    pub frames_received: Cell<u64>,
    pub frames_sent: Cell<u64>,
    pub frames_malformed: Cell<u64>,
    pub connections_opened: Cell<u64>,
    pub connections_lost: Cell<u64>,
    pub connections_refused: Cell<u64>,
    /// Current connections in any phase, by class.
    pub connections: [Cell<u32>; 3],
}

pub fn count(counter: &Cell<u64>, by: usize) {
    counter.set(counter.get() + by as u64);
}

/// Counters of an endpoint since it was bound.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointStatistics {
    /// Turns of the endpoint's task.
    pub turns: u64,
    /// Datagrams received, counting each in a GRO batch.
    pub datagrams_received: u64,
    /// Their bytes.
    pub bytes_received: u64,
    /// Datagrams sent, counting each in a GSO batch.
    pub datagrams_sent: u64,
    /// Their bytes.
    pub bytes_sent: u64,
    /// Frames handed to the handler.
    pub frames_received: u64,
    /// Frames queued for sending.
    pub frames_sent: u64,
    /// Connections closed because of a malformed frame.
    pub frames_malformed: u64,
    /// Connections established, incoming and outgoing.
    pub connections_opened: u64,
    /// Established connections that have ended.
    pub connections_lost: u64,
    /// Connections refused because there were too many.
    pub connections_refused: u64,
    /// Current connections of routers and applications.
    pub client_connections: u32,
    /// Their limit.
    pub client_connections_max: u32,
    /// Current connections of operators' tools and canaries.
    pub operator_connections: u32,
    /// Current connections to and from nodes and metadata servers.
    pub peer_connections: u32,
}

impl Counters {
    pub fn connections_of(&self, class: ConnectionClass) -> &Cell<u32> {
        &self.connections[class as usize]
    }

    pub fn snapshot(&self, client_connections_max: u32) -> EndpointStatistics {
        EndpointStatistics {
            turns: self.turns.get(),
            datagrams_received: self.datagrams_received.get(),
            bytes_received: self.bytes_received.get(),
            datagrams_sent: self.datagrams_sent.get(),
            bytes_sent: self.bytes_sent.get(),
            frames_received: self.frames_received.get(),
            frames_sent: self.frames_sent.get(),
            frames_malformed: self.frames_malformed.get(),
            connections_opened: self.connections_opened.get(),
            connections_lost: self.connections_lost.get(),
            connections_refused: self.connections_refused.get(),
            client_connections: self.connections_of(ConnectionClass::Client).get(),
            client_connections_max,
            operator_connections: self.connections_of(ConnectionClass::Operator).get(),
            peer_connections: self.connections_of(ConnectionClass::Peer).get(),
        }
    }
}
