//! Advisory locks on ports, so that clusters on one machine do not take each other's while a node starts or restarts.

use crate::error::LocalError;
use crate::layout::HOST;
use evenkeel_process::system::random;
use std::io::ErrorKind;
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Reserves consecutive loopback ports that are free for UDP and TCP, at a random place in a range.
///
/// # Errors
/// If none are found.
pub fn free_ports(range: Range<u16>, count: u16) -> Result<Range<u16>, LocalError> {
    let is_free = |port| {
        reserve_port(port) && UdpSocket::bind((HOST, port)).is_ok() && TcpListener::bind((HOST, port)).is_ok()
    };
    let span = u64::from(range.end - range.start - count);
    let firsts = (0..64).map(|_| range.start + (random() % span) as u16);
    let found = firsts.map(|first| first..first + count).find(|ports| ports.clone().all(is_free));
    found.ok_or(LocalError::Ports { ports: count, first: range.start, last: range.end - 1 })
}

/// Reserves a port until this process exits. Returns false if it is already reserved.
///
/// The lock is an abstract socket name, which has the same scope as a port. Where those are unavailable, every port
/// counts as unreserved.
pub fn reserve_port(port: u16) -> bool {
    let name = SocketAddr::from_abstract_name(format!("evenkeel-port-{port}"));
    let lock = name.and_then(|name| UnixDatagram::bind_addr(&name));
    !lock.map(std::mem::forget).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_reserved_only_once() {
        let port = (1..1024).find(|port| reserve_port(*port)).unwrap();
        assert!(!reserve_port(port));
    }
}
