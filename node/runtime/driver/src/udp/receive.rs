//! Receive buffers that are lent out instead of copied.
//!
//! A small datagram pins its whole buffer until every view of it is dropped, which a paused stream can delay
//! indefinitely. So only a fixed number of buffers are lent at a time, and further datagrams are copied.
#![expect(unsafe_code, reason = "a returned buffer is not zeroed again")]

use crate::limits::{RECEIVE_BATCH, RECEIVE_BYTES};
use bytes::BytesMut;
use quinn_udp::{EcnCodepoint, RecvMeta};
use std::io::{self, IoSliceMut};
use std::net::{IpAddr, SocketAddr};

/// Buffers lent at a time: 2 MiB per core.
const LENT_MAX: usize = 32;

/// The datagrams received by one call.
#[derive(Debug)]
pub struct ReceiveBatch {
    buffers: [BytesMut; RECEIVE_BATCH],
    meta: [RecvMeta; RECEIVE_BATCH],
    /// An empty handle of each buffer that was lent.
    lent: Vec<BytesMut>,
    filled: usize,
    taken: usize,
}

/// One datagram, or several from one sender coalesced by GRO.
#[derive(Debug)]
pub struct Received {
    /// The sender.
    pub remote: SocketAddr,
    /// The local address it was sent to.
    pub local_ip: Option<IpAddr>,
    pub ecn: Option<EcnCodepoint>,
    /// The datagrams, one after the other.
    pub bytes: BytesMut,
    /// Length of each datagram except the last, which may be shorter.
    pub stride: usize,
}

impl Default for ReceiveBatch {
    fn default() -> Self {
        let buffers = std::array::from_fn(|_| BytesMut::zeroed(RECEIVE_BYTES));
        ReceiveBatch { buffers, meta: Default::default(), lent: Vec::new(), filled: 0, taken: 0 }
    }
}

impl ReceiveBatch {
    /// Whether the batch was filled. If not, the socket was drained.
    pub fn is_full(&self) -> bool {
        self.filled == RECEIVE_BATCH
    }

    /// Takes the next datagrams, in the order of arrival.
    pub fn pop(&mut self) -> Option<Received> {
        let index = self.taken;
        let meta = *self.meta[..self.filled].get(self.taken)?;
        self.taken += 1;
        let bytes = match self.free_buffer() {
            Some(free) => {
                let mut full = std::mem::replace(&mut self.buffers[index], free);
                full.truncate(meta.len);
                let bytes = full.split();
                self.lent.push(full);
                bytes
            }
            None => BytesMut::from(&self.buffers[index][..meta.len]),
        };
        let RecvMeta { addr: remote, dst_ip: local_ip, ecn, stride, .. } = meta;
        Some(Received { remote, local_ip, ecn, bytes, stride: stride.max(1) })
    }

    /// Prefers the buffer that was lent last, which is most likely in the CPU's cache.
    fn free_buffer(&mut self) -> Option<BytesMut> {
        let Some(index) = self.lent.iter_mut().rposition(|buffer| buffer.try_reclaim(RECEIVE_BYTES)) else {
            return (self.lent.len() < LENT_MAX).then(|| BytesMut::zeroed(RECEIVE_BYTES));
        };
        let mut buffer = self.lent.remove(index);
        // SAFETY: `try_reclaim` never allocates, so the capacity is the whole original allocation of `RECEIVE_BYTES`,
        // which `zeroed` initialised.
        unsafe { buffer.set_len(RECEIVE_BYTES) };
        Some(buffer)
    }

    /// Replaces the content with what `receive` writes. It returns how many buffers it has filled.
    pub(super) fn fill(
        &mut self,
        receive: impl FnOnce(&mut [IoSliceMut<'_>], &mut [RecvMeta]) -> io::Result<usize>,
    ) -> io::Result<()> {
        (self.filled, self.taken) = (0, 0);
        self.filled =
            receive(&mut self.buffers.each_mut().map(|buffer| IoSliceMut::new(buffer)), &mut self.meta)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receives `len` bytes of that value. Returns them, and whether they were lent.
    fn receive(batch: &mut ReceiveBatch, len: usize) -> (BytesMut, bool) {
        let address = batch.buffers[0].as_ptr();
        let filled = batch.fill(|buffers, meta| {
            assert_eq!(buffers[0].len(), RECEIVE_BYTES);
            buffers[0].fill(len as u8);
            meta[0].len = len;
            Ok(1)
        });
        let bytes = batch.pop().unwrap().bytes;
        assert!(filled.is_ok() && batch.pop().is_none());
        let is_lent = bytes.as_ptr() == address;
        (bytes, is_lent)
    }

    #[test]
    fn held_datagrams_are_never_overwritten_and_pin_a_bounded_number_of_buffers() {
        let mut batch = ReceiveBatch::default();
        for _ in 0..2 {
            let lengths = [0, RECEIVE_BYTES].into_iter().chain(1..3 * LENT_MAX);
            let held: Vec<_> = lengths.map(|len| (len, receive(&mut batch, len))).collect();
            assert!(held.iter().all(|(len, (bytes, _))| bytes[..] == vec![*len as u8; *len]));
            assert_eq!(held.iter().filter(|(len, (_, is_lent))| *is_lent && *len > 0).count(), LENT_MAX);
        }
    }
}
