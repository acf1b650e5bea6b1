//! Counts the datagrams that the kernel has dropped at this process's UDP sockets.
//!
//! The kernel counts them per socket, so the request path does nothing for this.

use evenkeel_congestion::receive_drops_by_inode;
use std::fs;

/// The sum over all open sockets; `None` without `/proc`.
pub(crate) fn count() -> Option<u64> {
    let mut drops = receive_drops_by_inode()?;
    drops.retain(|_, count| *count > 0);
    let mut total = 0;
    for file in fs::read_dir("/proc/self/fd").ok()?.flatten() {
        if drops.is_empty() {
            break;
        }
        total += socket_inode(&file).and_then(|inode| drops.remove(&inode)).unwrap_or(0);
    }
    Some(total)
}

fn socket_inode(file: &fs::DirEntry) -> Option<u64> {
    let target = fs::read_link(file.path()).ok()?;
    target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::UdpSocket;

    #[test]
    fn datagrams_beyond_the_receive_buffer_are_counted_once() {
        let receiver = UdpSocket::bind("127.0.0.1:0").unwrap();
        let _duplicate = receiver.try_clone().unwrap();
        let sender = UdpSocket::bind("127.0.0.1:0").unwrap();
        let before = count().unwrap();
        let sent = 1000;
        for _ in 0..sent {
            sender.send_to(&[0; 60_000], receiver.local_addr().unwrap()).unwrap();
        }
        let dropped = count().unwrap() - before;
        assert!(dropped > 0 && dropped < sent, "{dropped}");
    }
}
