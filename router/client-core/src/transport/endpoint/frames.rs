//! Moves frames into and out of a send buffer that many requests share.

use crate::limits::SMALL_BODY_BYTES_MAX;
use bytes::{Bytes, BytesMut};
use evenkeel_wire::{HEADER_BYTES, SendBuffer};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

/// Appends the frame that `encode` writes. A frame that is too large for the small lane is returned instead.
pub(super) fn append_small(buffer: &mut SendBuffer, encode: impl FnOnce(&mut BytesMut)) -> Option<Bytes> {
    buffer.append(|block| {
        let start = block.len();
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| encode(block))) {
            // A partial frame would fail the other requests on the stream.
            block.truncate(start);
            resume_unwind(panic);
        }
        (block.len() - start > HEADER_BYTES + SMALL_BODY_BYTES_MAX).then(|| {
            // The grown block is freed with the frame.
            let mut frame = mem::take(block).freeze();
            block.extend_from_slice(&frame.split_to(start));
            frame
        })
    })
}

/// Moves all frames to the end of `chunks`, without copying them.
pub(super) fn drain_into(buffer: &mut SendBuffer, chunks: &mut VecDeque<Bytes>) {
    let Ok(()) = buffer.drain(|chunk| {
        chunks.push_back(mem::take(chunk));
        Ok::<_, Infallible>(())
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_a_large_frame_nor_a_panic_disturbs_the_small_frames_around_it() {
        let mut buffer = SendBuffer::default();
        let large = vec![7; 2 * SMALL_BODY_BYTES_MAX];
        assert_eq!(append_small(&mut buffer, |block| block.extend_from_slice(b"a")), None);
        let broken = |block: &mut BytesMut| {
            block.extend_from_slice(b"partial");
            panic!("the message is too large");
        };
        catch_unwind(AssertUnwindSafe(|| append_small(&mut buffer, broken))).unwrap_err();
        append_small(&mut buffer, |block| block.extend_from_slice(b"b"));
        assert_eq!(append_small(&mut buffer, |block| block.extend_from_slice(&large)).unwrap(), large);
        append_small(&mut buffer, |block| block.extend_from_slice(b"c"));
        let mut chunks = VecDeque::new();
        drain_into(&mut buffer, &mut chunks);
        assert_eq!(chunks, ["ab", "c"]);
        assert!(buffer.is_empty());
    }
}
