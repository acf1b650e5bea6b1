//! Coalesces a lane's small queued frames before writing them.
//!
//! quinn-proto keeps each chunk until it is acknowledged and scans the chunks from the oldest for every datagram, so
//! many small ones cost quadratic time. The bytes on the wire are the same.

use crate::limits::{JOINED_BYTES_MAX, JOINED_FRAME_BYTES_MAX};
use bytes::Bytes;
use std::collections::VecDeque;

/// Coalesces the small frames at the front of the queue. A lone frame is left as is.
pub fn join_small(queue: &mut VecDeque<Bytes>) {
    let (mut frames, mut bytes) = (0, 0);
    for frame in queue.iter() {
        if frame.len() > JOINED_FRAME_BYTES_MAX || bytes + frame.len() > JOINED_BYTES_MAX {
            break;
        }
        frames += 1;
        bytes += frame.len();
    }
    if frames < 2 {
        return;
    }
    let mut piece: Vec<u8> = Vec::with_capacity(bytes);
    queue.drain(..frames).for_each(|frame| piece.extend_from_slice(&frame));
    queue.push_front(Bytes::from(piece));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(sizes: &[usize]) -> VecDeque<Bytes> {
        sizes.iter().enumerate().map(|(at, &bytes)| Bytes::from(vec![at as u8; bytes])).collect()
    }

    #[test]
    fn small_frames_at_the_front_become_one_piece_and_no_byte_moves() {
        const SMALL: usize = JOINED_FRAME_BYTES_MAX;
        let full = JOINED_BYTES_MAX / SMALL;
        let cases = [
            (vec![], vec![]),
            (vec![5], vec![5]),
            (vec![5, 6, 7], vec![18]),
            (vec![5, 6, SMALL + 1, 7, 8], vec![11, SMALL + 1, 7, 8]),
            (vec![SMALL + 1, 5, 6], vec![SMALL + 1, 5, 6]),
            (vec![5, SMALL + 1, 6], vec![5, SMALL + 1, 6]),
            (vec![SMALL; full + 2], vec![full * SMALL, SMALL, SMALL]),
        ];
        for (sizes, expected) in cases {
            let mut joined = queue(&sizes);
            join_small(&mut joined);
            let found: Vec<usize> = joined.iter().map(Bytes::len).collect();
            assert_eq!(found, expected, "{sizes:?}");
            assert!(joined.iter().flatten().eq(queue(&sizes).iter().flatten()), "{sizes:?}");
        }
    }

    #[test]
    fn a_frame_that_stands_alone_is_not_copied() {
        let mut alone = queue(&[100]);
        let at = alone[0].as_ptr();
        join_small(&mut alone);
        assert_eq!(alone[0].as_ptr(), at);
    }
}
