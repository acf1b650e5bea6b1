//! The sockets of connections that have a local port of their own. A healthy network needs none.

use evenkeel_driver::{Readiness, UdpSocket};
use std::rc::Rc;
use std::task::Context;

/// Each takes a descriptor, and a check in every turn.
pub const OWN_PORTS_MAX: u32 = 16;

#[derive(Default)]
pub struct OwnPorts(Vec<(Readiness, Rc<UdpSocket>)>);

impl OwnPorts {
    pub fn is_full(&self) -> bool {
        self.0.len() >= OWN_PORTS_MAX as usize
    }

    pub fn add(&mut self, socket: Rc<UdpSocket>) {
        self.0.push((Readiness::default(), socket));
    }

    pub fn remove(&mut self, socket: &Rc<UdpSocket>) {
        self.0.retain(|(_, other)| !Rc::ptr_eq(other, socket));
    }

    /// The sockets that may have datagrams.
    pub fn readable(&mut self) -> Vec<Rc<UdpSocket>> {
        self.0
            .iter_mut()
            .filter_map(|(readiness, socket)| readiness.is_ready().then(|| Rc::clone(socket)))
            .collect()
    }

    /// Whether one has become readable. Otherwise it wakes the task then. Call it only after all were drained.
    pub fn poll_any(&mut self, context: &mut Context<'_>) -> bool {
        self.0.iter_mut().any(|(readiness, socket)| readiness.poll_ready(socket, context).is_ready())
    }
}
