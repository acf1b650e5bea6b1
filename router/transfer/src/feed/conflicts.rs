//! Finds records that have the same key but different content, in an input of any size.
//!
//! Each record leaves an entry of 40 bytes in one of [`BUCKETS`] buckets, chosen by its key. Full chunks of entries go to
//! a temporary file. At the end, one bucket at a time is read back and sorted, which takes 40 MB per billion records.

use super::Origin;
use crate::convert::Change;
use evenkeel_model::compact;
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::fs::FileExt;

const BUCKETS: usize = 1024;
const ENTRY_BYTES: usize = 5 * size_of::<u64>();
/// All buckets together hold at most 10 MiB in memory.
const CHUNK_BYTES: usize = 256 * ENTRY_BYTES;

struct Entry {
    /// A hash of 128 bits, so that different keys do not collide among billions.
    key: [u64; 2],
    content: u64,
    is_incremental: bool,
    origin: Origin,
}

impl Entry {
    fn encode(&self) -> impl Iterator<Item = u8> {
        let source = (self.origin.source as u64) << 1 | u64::from(self.is_incremental);
        [self.key[0], self.key[1], self.content, source, self.origin.line]
            .into_iter()
            .flat_map(u64::to_le_bytes)
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Entry {
        let word = |at: usize| u64::from_le_bytes(bytes.as_chunks().0[at]);
        let origin = Origin { source: (word(3) >> 1) as usize, line: word(4) };
        Entry { key: [word(0), word(1)], content: word(2), is_incremental: word(3) & 1 == 1, origin }
    }
}

#[derive(Clone, Default)]
struct Bucket {
    /// The offsets of its chunks in the file, oldest first.
    chunks: Vec<u64>,
    newest: Vec<u8>,
}

pub struct Conflicts {
    buckets: Vec<Bucket>,
    file: Option<File>,
    file_bytes: u64,
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Conflicts {
    pub fn new() -> Conflicts {
        Conflicts { buckets: vec![Bucket::default(); BUCKETS], file: None, file_bytes: 0 }
    }

    /// Adds the next record of the input.
    pub fn add(&mut self, origin: Origin, change: &Change) -> io::Result<()> {
        let key = [0_u8, 1].map(|salt| hash((salt, &change.key)));
        let content = hash(change.item.as_ref().map(compact::encode));
        let bucket = &mut self.buckets[key[0] as usize % BUCKETS];
        bucket.newest.extend(Entry { key, content, is_incremental: change.is_incremental, origin }.encode());
        if bucket.newest.len() == CHUNK_BYTES {
            let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
            self.file.insert(file).write_all_at(&bucket.newest, self.file_bytes)?;
            bucket.chunks.push(self.file_bytes);
            bucket.newest.clear();
            self.file_bytes += CHUNK_BYTES as u64;
        }
        Ok(())
    }

    /// Reports each record that differs from the previous one with its key: the earlier origin, then the later one.
    pub fn report(
        self,
        mut report: impl FnMut(Origin, Origin) -> ControlFlow<()>,
    ) -> io::Result<ControlFlow<()>> {
        let mut chunk = vec![0; CHUNK_BYTES];
        for bucket in &self.buckets {
            let mut entries = Vec::new();
            for &offset in &bucket.chunks {
                self.file.as_ref().expect("it has the chunks").read_exact_at(&mut chunk, offset)?;
                entries.extend(chunk.as_chunks().0.iter().map(Entry::decode));
            }
            entries.extend(bucket.newest.as_chunks().0.iter().map(Entry::decode));
            // The sort is stable, so the records of a key stay in the input's order.
            entries.sort_by_key(|entry| entry.key);
            for (earlier, later) in entries.iter().zip(entries.iter().skip(1)) {
                let differs = earlier.key == later.key && earlier.content != later.content;
                if differs && !later.is_incremental && report(earlier.origin, later.origin).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::AttributeValue;

    #[test]
    fn a_conflict_is_found_with_a_record_that_has_left_memory() {
        let mut conflicts = Conflicts::new();
        for line in 1..=1000 {
            let item = [("v", AttributeValue::Bool(line == 1 || line == 1000))].into_iter().collect();
            let change = Change { key: vec![7], item: Some(item), is_incremental: false };
            conflicts.add(Origin { source: 3, line }, &change).unwrap();
        }
        assert!(
            conflicts.file_bytes > 0 && conflicts.buckets.iter().all(|one| one.newest.len() < CHUNK_BYTES)
        );
        let mut found = Vec::new();
        let flow = conflicts.report(|earlier, later| {
            found.push((earlier.source, earlier.line, later.line));
            ControlFlow::Continue(())
        });
        assert!(flow.unwrap().is_continue());
        assert_eq!(found, [(3, 1, 2), (3, 999, 1000)]);
    }
}
