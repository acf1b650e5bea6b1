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
    pub fn new(bytes_max: usize) -> BufferPool {
        BufferPool { spare: Vec::new(), free_bytes: bytes_max }
    }

    /// Takes the largest buffer, if the request is large and fits in it.
    pub fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let buffer = self.spare.pop_if(|buffer| (POOLED_BYTES_MIN..=buffer.capacity()).contains(&bytes))?;
        self.free_bytes += buffer.capacity();
        Some(buffer)
    }

    /// Pools a buffer if it is large and the pool has space.
    pub fn keep(&mut self, mut buffer: Vec<u8>) {
        if (POOLED_BYTES_MIN..=self.free_bytes).contains(&buffer.capacity()) {
            buffer.clear();
            self.free_bytes -= buffer.capacity();
            let at = self.spare.partition_point(|spare| spare.capacity() < buffer.capacity());
            self.spare.insert(at, buffer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_are_pooled_up_to_a_limit_and_returned_empty() {
        let mut buffers = BufferPool::new(500_000);
        for bytes in [300_000, 1_000, 100_000, 200_000] {
            buffers.keep(vec![1; bytes]);
        }
        let mut take = |bytes| buffers.take(bytes).map(|buffer| (buffer.len(), buffer.capacity()));
        assert_eq!((take(1_000), take(300_001)), (None, None));
        assert_eq!(
            [take(70_000), take(70_000), take(70_000)],
            [Some((0, 300_000)), Some((0, 100_000)), None]
        );
        buffers.keep(vec![1; 500_000]);
        assert!(buffers.take(500_000).is_some(), "what was given out does not count");
    }
}
