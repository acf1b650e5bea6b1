//! The buffers of the UDP sockets of nodes, routers and clients, and the datagrams that overflow them.

use socket2::Socket;
use std::collections::HashMap;
use std::fs;

/// Columns of the kernel's tables of UDP sockets, from 0.
const INODE_COLUMN: usize = 9;
const DROPS_COLUMN: usize = 12;

/// The size requested for each direction. The usual default of 208 KiB cannot hold the responses to one large batch.
pub const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;

/// Makes a socket's buffers as large as the system allows, up to [`SOCKET_BUFFER_BYTES`].
///
/// Smaller buffers cost only retransmissions, so errors are ignored.
pub fn enlarge_socket_buffers(socket: &Socket) {
    let _ = socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES);
    let _ = socket.set_send_buffer_size(SOCKET_BUFFER_BYTES);
    // A privileged process may exceed the system's limits.
    #[cfg(target_os = "linux")]
    {
        use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
        let _ = set_socket_recv_buffer_size_force(socket, SOCKET_BUFFER_BYTES);
        let _ = set_socket_send_buffer_size_force(socket, SOCKET_BUFFER_BYTES);
    }
}

/// The datagrams that the kernel has dropped at each UDP socket, by its inode; `None` without `/proc`. This includes the
/// sockets of other processes.
pub fn receive_drops_by_inode() -> Option<HashMap<u64, u64>> {
    let ipv4 = fs::read_to_string("/proc/self/net/udp").ok()?;
    // This file is absent without IPv6.
    let ipv6 = fs::read_to_string("/proc/self/net/udp6").unwrap_or_default();
    Some(ipv4.lines().chain(ipv6.lines()).filter_map(inode_and_drops).collect())
}

fn inode_and_drops(line: &str) -> Option<(u64, u64)> {
    let column = |index| line.split_whitespace().nth(index)?.parse::<u64>().ok();
    Some((column(INODE_COLUMN)?, column(DROPS_COLUMN)?))
}
