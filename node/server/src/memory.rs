//! Sizes shard memory to fit the machine.

/// 1/N of memory is reserved for buffers, connections, code and other processes.
const PART_TO_REST: u64 = 4;

/// The default memtable budget per shard, which is also the page cache size: `usual`, or its share of the machine if
/// less.
pub fn share_bytes(usual: u64, least: u64, memory_bytes: u64, shards: u16) -> u64 {
    let given = memory_bytes - memory_bytes / PART_TO_REST;
    usual.min(given / 2 / u64::from(shards.max(1))).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_get_what_is_usual_or_their_part() {
        let (usual, least) = (1 << 30, 16 << 20);
        assert_eq!(share_bytes(usual, least, 64 << 30, 8), usual);
        assert_eq!(share_bytes(usual, least, 16 << 30, 8), 768 << 20);
        assert_eq!(share_bytes(usual, least, 128 << 20, 8), least);
    }
}
