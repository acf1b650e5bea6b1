//! Advisory locks on ports, so that clusters on one machine do not take each other's while a node starts or restarts.

use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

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
