//! Ports that stay free until a child process binds them, and while it restarts.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self as unix, UnixDatagram};

/// Above the ports of `evenkeel dev` and the kernel's ephemeral ones, which any client may take at any time.
const PORTS: Range<u16> = 61_000..65_000;

/// Reserves a TCP and UDP port, and the one after it, against all other tests until this process exits.
pub fn free_port() -> u16 {
    let is_free = |port| {
        let address = (Ipv4Addr::LOCALHOST, port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    let mut ports = PORTS.step_by(2);
    ports.find(|&port| lock(port) && is_free(port) && is_free(port + 1)).expect("there are free ports")
}

/// A loopback address with a [`free_port`].
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}

/// The lock is an abstract socket name: it has the same scope as ports, and the kernel releases it on exit.
fn lock(port: u16) -> bool {
    let name = unix::SocketAddr::from_abstract_name(format!("evenkeel-test-port-{port}"));
    UnixDatagram::bind_addr(&name.expect("the name is short")).map(std::mem::forget).is_ok()
}
