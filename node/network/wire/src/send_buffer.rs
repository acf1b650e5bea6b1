//! The outgoing bytes of one stream.
//!
//! Frames are encoded next to each other in a block, and a turn's frames reach QUIC as one chunk. That saves an
//! allocation and a copy per frame. It also keeps quinn-proto fast, which scans all unacknowledged chunks for every
//! datagram. Streams do not share blocks, so a stalled peer pins only its own.

use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

/// A frame starts a new block if less than this is free. A larger frame grows its block.
const FREE_BYTES_MIN: usize = 2 * 1024;
/// Blocks follow the size of a stream's bursts, within these limits.
const BLOCK_BYTES_MIN: usize = 8 * 1024;
const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// A queue of encoded frames.
#[derive(Debug, Default)]
pub struct SendBuffer {
    /// The bytes before `open`.
    chunks: VecDeque<Bytes>,
    open: BytesMut,
    /// The previous block, which is reused if all of it has been acknowledged.
    previous: BytesMut,
    bytes: usize,
    last_chunk_bytes: usize,
}

impl SendBuffer {
    /// The queued bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.bytes
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// Queues what `encode` appends to the block, usually with [`encode_into`](crate::encode_into).
    #[inline]
    pub fn append<T>(&mut self, encode: impl FnOnce(&mut BytesMut) -> T) -> T {
        self.reserve(FREE_BYTES_MIN);
        let before = self.open.len();
        let result = encode(&mut self.open);
        self.bytes += self.open.len() - before;
        if self.open.capacity() > BLOCK_BYTES_MAX {
            // A block that a large frame has grown is freed with that frame.
            self.chunks.push_back(std::mem::take(&mut self.open).freeze());
        }
        result
    }

    /// Queues encoded bytes. Only small ones are copied.
    pub fn push(&mut self, bytes: Bytes) {
        if bytes.len() <= FREE_BYTES_MIN {
            return self.append(|block| block.extend_from_slice(&bytes));
        }
        self.seal();
        self.bytes += bytes.len();
        self.chunks.push_back(bytes);
    }

    /// Makes room for a frame of a known size, so that encoding it moves nothing.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) {
        if self.open.capacity() - self.open.len() < bytes {
            self.next_block(bytes);
        }
    }

    fn next_block(&mut self, bytes_min: usize) {
        self.seal();
        let burst = self.last_chunk_bytes.max(bytes_min / 2);
        let wanted = (8 * burst).next_power_of_two().clamp(BLOCK_BYTES_MIN, BLOCK_BYTES_MAX).max(bytes_min);
        std::mem::swap(&mut self.open, &mut self.previous);
        if !self.open.try_reclaim(wanted) {
            self.open = BytesMut::with_capacity(wanted);
        }
    }

    fn seal(&mut self) {
        if !self.open.is_empty() {
            self.last_chunk_bytes = self.open.len();
            self.chunks.push_back(self.open.split().freeze());
        }
    }

    /// Passes the chunks to `write` in order. It removes what it has written from the front of its chunk.
    ///
    /// # Errors
    /// The first error of `write`. Unwritten bytes stay queued.
    pub fn drain<E>(&mut self, mut write: impl FnMut(&mut Bytes) -> Result<(), E>) -> Result<(), E> {
        loop {
            if self.chunks.is_empty() {
                self.seal();
            }
            let Some(chunk) = self.chunks.front_mut() else { return Ok(()) };
            let before = chunk.len();
            let result = write(chunk);
            self.bytes -= before - chunk.len();
            if chunk.is_empty() {
                self.chunks.pop_front();
            }
            result?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Drains up to `window` bytes.
    fn drained(buffer: &mut SendBuffer, mut window: usize) -> Vec<Bytes> {
        let mut chunks = Vec::new();
        let _ = buffer.drain(|chunk| {
            chunks.push(chunk.split_to(window.min(chunk.len())));
            window -= chunks.last().unwrap().len();
            if window == 0 { Err(()) } else { Ok(()) }
        });
        chunks
    }

    #[test]
    fn bytes_leave_in_order_whatever_their_sizes_and_the_window() {
        let sizes = [1, 900, FREE_BYTES_MIN, FREE_BYTES_MIN + 1, 7, BLOCK_BYTES_MAX + 1, 30_000];
        for window in [1, 1000, 20_000, usize::MAX] {
            let mut buffer = SendBuffer::default();
            let mut queued = Vec::new();
            let mut sent = Vec::new();
            for (index, &size) in sizes.iter().cycle().take(70).enumerate() {
                let frame = vec![index as u8; size];
                queued.extend_from_slice(&frame);
                match index % 2 {
                    0 => buffer.push(frame.into()),
                    _ => buffer.append(|block| block.extend_from_slice(&frame)),
                }
                if index % 3 == 0 {
                    sent.extend(drained(&mut buffer, window).concat());
                }
                assert_eq!(buffer.len(), queued.len() - sent.len());
                assert!(buffer.open.capacity() <= BLOCK_BYTES_MAX);
            }
            sent.extend(drained(&mut buffer, usize::MAX).concat());
            assert!(buffer.is_empty() && sent == queued, "window {window}");
        }
    }

    #[test]
    fn small_frames_share_a_chunk_and_a_large_one_is_not_copied() {
        let mut buffer = SendBuffer::default();
        let large = Bytes::from(vec![1; FREE_BYTES_MIN + 1]);
        for frame in [Bytes::from("ab"), Bytes::from("c"), large.clone()] {
            buffer.push(frame);
        }
        let chunks = drained(&mut buffer, usize::MAX);
        assert_eq!((chunks.len(), &chunks[0][..], chunks[1].as_ptr()), (2, &b"abc"[..], large.as_ptr()));
    }
}
