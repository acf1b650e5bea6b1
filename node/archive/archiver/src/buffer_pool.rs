//! A pool of large buffers. The allocator returns large blocks to the kernel, and fresh kernel memory costs more than
//! all other processing of a record.

/// The allocator caches smaller buffers itself.
const POOLED_BYTES_MIN: usize = 64 * 1024;

/// A pool of empty buffers.
pub struct BufferPool {
    /// The smallest one first.
    spare: Vec<Vec<u8>>,
    /// Remaining pool capacity.
    free_bytes: usize,
}

impl BufferPool {
    /// A pool of at most `bytes_max`.
    pub fn new(bytes_max: usize) -> BufferPool {
        BufferPool { spare: Vec::new(), free_bytes: bytes_max }
    }

    /// Takes the largest buffer, if the request is large and fits in it.
    pub fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let room = self.spare.pop_if(|room| (POOLED_BYTES_MIN..=room.capacity()).contains(&bytes))?;
        self.free_bytes += room.capacity();
        Some(room)
    }

    /// Pools a buffer if it is large and the pool has space.
    pub fn keep(&mut self, mut room: Vec<u8>) {
        if (POOLED_BYTES_MIN..=self.free_bytes).contains(&room.capacity()) {
            room.clear();
            self.free_bytes -= room.capacity();
            let at = self.spare.partition_point(|spare| spare.capacity() < room.capacity());
            self.spare.insert(at, room);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_pieces_are_kept_up_to_a_limit_and_given_out_empty() {
        let mut rooms = BufferPool::new(500_000);
        for bytes in [300_000, 1_000, 100_000, 200_000] {
            rooms.keep(vec![1; bytes]);
        }
        let mut take = |bytes| rooms.take(bytes).map(|room| (room.len(), room.capacity()));
        assert_eq!((take(1_000), take(300_001)), (None, None));
        assert_eq!(
            [take(70_000), take(70_000), take(70_000)],
            [Some((0, 300_000)), Some((0, 100_000)), None]
        );
        rooms.keep(vec![1; 500_000]);
        assert!(rooms.take(500_000).is_some(), "what was given out does not count");
    }
}
