//! Sends datagrams to several shards in one system call.
//!
//! The safe wrapper of `sendmmsg` offers no control messages for ECN, segmentation or the source address. The ECN
//! codepoint is therefore a socket option, which single sends override, and the other two rule out batching.

use super::outlet::{Outgoing, SendBatch};
use super::socket::Socket;
use crate::limits::SEND_BATCH_MAX;
use rustix::net::addr::SocketAddrArg;
use rustix::net::{MMsgHdr, SendAncillaryBuffer, SendFlags, sendmmsg, sockopt};
use std::array;
use std::io::IoSlice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// Batches up to this size prepare fewer headers.
const SMALL_BATCH_MAX: usize = 4;

pub(super) struct BatchSender {
    socket: Arc<Socket>,
    /// The socket's default ECN codepoint.
    ecn: AtomicU8,
}

impl BatchSender {
    pub(super) fn new(socket: Arc<Socket>) -> BatchSender {
        BatchSender { socket, ecn: AtomicU8::new(0) }
    }

    /// Sends at most `N` datagrams.
    fn send<const N: usize>(&self, batch: &[Outgoing]) -> usize {
        // Unused headers repeat the last datagram.
        let entries: [_; N] = array::from_fn(|at| &batch[at.min(batch.len() - 1)]);
        let mut parts = entries.map(|(transmit, buffer)| {
            let contents = [IoSlice::new(&buffer[..transmit.size])];
            (transmit.destination.as_any(), contents, SendAncillaryBuffer::default())
        });
        let mut headers =
            parts.each_mut().map(|(to, contents, control)| MMsgHdr::new_with_addr(to, contents, control));
        sendmmsg(&self.socket, &mut headers[..batch.len().min(N)], SendFlags::empty()).unwrap_or(0)
    }
}

impl SendBatch for BatchSender {
    fn send_batch(&self, queue: &[Outgoing]) -> usize {
        let ecn = queue.first().and_then(|(transmit, _)| transmit.ecn);
        let fits = |(transmit, _): &&Outgoing| {
            transmit.ecn == ecn && transmit.segment_size.is_none() && transmit.src_ip.is_none()
        };
        let batch = &queue[..queue.iter().take_while(fits).count()];
        if batch.len() < 2 {
            return 0;
        }
        let ecn = ecn.map_or(0, |ecn| ecn as u8);
        if self.ecn.swap(ecn, Ordering::Relaxed) != ecn {
            // An IPv4 socket rejects the second option. If marks are missing, QUIC stops using ECN.
            let _ = sockopt::set_ip_tos(&self.socket, ecn);
            let _ = sockopt::set_ipv6_tclass(&self.socket, ecn.into());
        }
        match batch.len() {
            ..=SMALL_BATCH_MAX => self.send::<SMALL_BATCH_MAX>(batch),
            _ => self.send::<SEND_BATCH_MAX>(batch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::AsyncUdpSocket;
    use quinn::udp::RecvMeta;
    use quinn_proto::{EcnCodepoint, Transmit};
    use std::future::poll_fn;
    use std::io::IoSliceMut;
    use std::net::UdpSocket;

    fn socket() -> Arc<Socket> {
        Arc::new(Socket::new(UdpSocket::bind("127.0.0.1:0").unwrap()).unwrap())
    }

    fn datagram(to: &Socket, ecn: Option<EcnCodepoint>, contents: Vec<u8>) -> Outgoing {
        let destination = to.local_addr().unwrap();
        (Transmit { destination, ecn, size: contents.len(), segment_size: None, src_ip: None }, contents)
    }

    #[tokio::test]
    async fn one_call_reaches_several_addresses() {
        let sender = BatchSender::new(socket());
        for (count, ecn) in [(2, Some(EcnCodepoint::Ect0)), (SMALL_BATCH_MAX + 1, None)] {
            let receivers: Vec<_> = (0..count as u8).map(|number| (number, socket())).collect();
            let queue: Vec<_> =
                receivers.iter().map(|(number, to)| datagram(to, ecn, vec![*number])).collect();
            assert_eq!(sender.send_batch(&queue), count);
            for (number, to) in receivers {
                let mut bytes = [0; 8];
                let mut meta = [RecvMeta::default()];
                poll_fn(|context| to.poll_recv(context, &mut [IoSliceMut::new(&mut bytes)], &mut meta))
                    .await
                    .unwrap();
                assert_eq!((&bytes[..meta[0].len], meta[0].ecn.is_some()), (&[number][..], ecn.is_some()));
            }
        }
    }

    #[tokio::test]
    async fn a_batch_ends_before_a_datagram_that_fails_or_needs_its_own_call() {
        let sender = BatchSender::new(socket());
        let to = socket();
        let plain = || datagram(&to, None, vec![0; 2]);
        let segmented = (Transmit { segment_size: Some(1), ..plain().0 }, plain().1);
        let marked = datagram(&to, Some(EcnCodepoint::Ect0), vec![0]);
        for odd in [segmented, marked, datagram(&to, None, vec![0; 70_000])] {
            let queue = [plain(), plain(), odd, plain()];
            assert_eq!((sender.send_batch(&queue), sender.send_batch(&queue[2..])), (2, 0));
        }
    }
}
