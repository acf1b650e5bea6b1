//! Finds the keys that differ between two unordered scans, in bounded memory.
//!
//! One side adds its items' digests and the other subtracts them, in buckets by key hash. Each bucket also logs its
//! entries to a temporary file, which is read only if its sum is not zero. A large one is divided again.

use evenkeel_model::cold::SortedMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const FANOUT: u8 = 32;
const LOADED_BYTES_MAX: u64 = if cfg!(test) { 4 << 10 } else { 8 << 20 };
const ENTRIES_PER_YIELD: usize = 10_000;

struct Bucket {
    file: BufWriter<File>,
    sum: u128,
    depth: u64,
}

pub struct Buckets<'a> {
    directory: &'a Path,
    buckets: Vec<Bucket>,
}

impl<'a> Buckets<'a> {
    pub fn new(directory: &'a Path) -> io::Result<Buckets<'a>> {
        Buckets::at_depth(directory, 0)
    }

    fn at_depth(directory: &'a Path, depth: u64) -> io::Result<Buckets<'a>> {
        let bucket =
            |_| Ok(Bucket { file: BufWriter::new(tempfile::tempfile_in(directory)?), sum: 0, depth });
        Ok(Buckets { directory, buckets: (0..FANOUT).map(bucket).collect::<io::Result<_>>()? })
    }

    /// Must precede [`Buckets::next_differences`].
    pub fn add(&mut self, key: &str, digest: u128) -> io::Result<()> {
        let hash = xxh3_64_with_seed(key.as_bytes(), self.buckets[0].depth).to_le_bytes()[0];
        let bucket = &mut self.buckets[usize::from(hash % FANOUT)];
        bucket.sum = bucket.sum.wrapping_add(digest);
        writeln!(bucket.file, "{digest:x} {key}")
    }

    /// The keys of the next bucket whose digests do not cancel out.
    pub async fn next_differences(&mut self) -> io::Result<Option<Vec<String>>> {
        self.buckets.retain(|bucket| bucket.sum != 0);
        let Some(Bucket { file, depth, .. }) = self.buckets.pop() else { return Ok(None) };
        let mut file = file.into_inner()?;
        let large = file.stream_position()? > LOADED_BYTES_MAX;
        let mut parts = large.then(|| Buckets::at_depth(self.directory, depth + 1)).transpose()?;
        let mut sums = SortedMap::<String, u128>::new();
        file.rewind()?;
        for (index, line) in BufReader::new(file).lines().enumerate() {
            let line = line?;
            let (digest, key) = line.split_once(' ').unwrap_or_default();
            let digest = u128::from_str_radix(digest, 16).map_err(io::Error::other)?;
            if let Some(parts) = &mut parts {
                parts.add(key, digest)?;
            } else {
                let sum = sums.entry(key.to_owned()).or_default();
                *sum = sum.wrapping_add(digest);
            }
            // The lease and the replay share this thread.
            if index.is_multiple_of(ENTRIES_PER_YIELD) {
                tokio::task::yield_now().await;
            }
        }
        self.buckets.extend(parts.into_iter().flat_map(|parts| parts.buckets));
        Ok(Some(sums.into_iter().filter(|(_, sum)| *sum != 0).map(|(key, _)| key).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_extra_and_changed_keys_are_found_in_divided_buckets() {
        let directory = tempfile::tempdir().unwrap();
        let mut buckets = Buckets::new(directory.path()).unwrap();
        for key in 1..5_000_u128 {
            buckets.add(&key.to_string(), if key == 77 { 9 } else { key }).unwrap();
            buckets.add(&(key + 1).to_string(), (key + 1).wrapping_neg()).unwrap();
        }
        let mut found = Vec::new();
        while let Some(keys) = buckets.next_differences().await.unwrap() {
            found.extend(keys);
        }
        found.sort();
        assert_eq!(found, ["1", "5000", "77"]);
    }
}
