//! An on-disk queue of lines, in numbered segment files. Each line starts with its xxh3 in 16 hex digits.
//!
//! The owner stores the offsets. Opening discards whatever follows the stored end.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

const SEGMENT_BYTES: u64 = 16 << 20;
const READ_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Offset {
    segment: u64,
    bytes: u64,
}

/// The lines that are still needed.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct Extent {
    pub start: Offset,
    pub end: Offset,
}

#[derive(Clone)]
pub struct Spool {
    prefix: PathBuf,
}

impl Spool {
    pub fn open(prefix: &Path, end: Offset) -> io::Result<Spool> {
        let spool = Spool { prefix: prefix.to_owned() };
        let file = File::options().create(true).append(true).open(spool.path(end.segment))?;
        if file.metadata()?.len() < end.bytes {
            return Err(corrupt());
        }
        file.set_len(end.bytes)?;
        Ok(spool)
    }

    /// Returns the new end.
    pub fn append(&self, mut end: Offset, lines: &[String]) -> io::Result<Offset> {
        if end.bytes >= SEGMENT_BYTES {
            self.sync(end)?;
            end = Offset { segment: end.segment + 1, bytes: 0 };
            File::create(self.path(end.segment))?;
        }
        let mut file = BufWriter::new(File::options().append(true).open(self.path(end.segment))?);
        for line in lines {
            writeln!(file, "{:016x}{line}", xxh3_64(line.as_bytes()))?;
        }
        Ok(Offset { bytes: file.into_inner()?.metadata()?.len(), ..end })
    }

    /// The first lines of a non-empty extent, and the offset after them.
    pub fn read(&self, Extent { start, end }: Extent) -> io::Result<(Vec<String>, Offset)> {
        let mut file = File::open(self.path(start.segment))?;
        let is_last = start.segment == end.segment;
        let length = if is_last { end.bytes } else { file.metadata()?.len().max(SEGMENT_BYTES) };
        file.seek(SeekFrom::Start(start.bytes))?;
        let (mut input, mut lines, mut next) = (BufReader::new(file).lines(), Vec::new(), start);
        while next.bytes < length.min(start.bytes + READ_BYTES) {
            let line = input.next().ok_or_else(corrupt)??;
            let (checksum, content) = line.split_at_checked(16).ok_or_else(corrupt)?;
            if u64::from_str_radix(checksum, 16) != Ok(xxh3_64(content.as_bytes())) {
                return Err(corrupt());
            }
            lines.push(content.to_owned());
            next.bytes += line.len() as u64 + 1;
        }
        if next.bytes >= length && !is_last {
            next = Offset { segment: start.segment + 1, bytes: 0 };
        }
        Ok((lines, next))
    }

    pub fn sync(&self, end: Offset) -> io::Result<()> {
        File::open(self.path(end.segment))?.sync_data()
    }

    /// Deletes the segments before a durably stored offset.
    pub fn trim(&self, start: Offset) -> io::Result<()> {
        let paths = (0..start.segment).rev().map(|segment| self.path(segment));
        paths.take_while(|path| path.exists()).try_for_each(fs::remove_file)
    }

    fn path(&self, segment: u64) -> PathBuf {
        self.prefix.with_extension(segment.to_string())
    }
}

fn corrupt() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the spool is corrupt; delete this directory and add --overwrite",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_lines_survive_a_restart_and_corruption_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let (prefix, mut start) = (directory.path().join("spool"), Offset::default());
        let lines = ["x".repeat(SEGMENT_BYTES.try_into().unwrap()), "a".to_owned(), "b".to_owned()];
        let mut end = start;
        for line in lines.chunks(1) {
            let spool = Spool::open(&prefix, end).unwrap();
            end = spool.append(end, line).unwrap();
            spool.append(end, &["lost in a crash".to_owned()]).unwrap();
        }
        let (spool, mut read) = (Spool::open(&prefix, end).unwrap(), Vec::new());
        while start < end {
            let (more, next) = spool.read(Extent { start, end }).unwrap();
            read.extend(more);
            start = next;
        }
        assert!(read == lines);
        spool.trim(start).unwrap();
        assert!(!spool.path(0).exists());
        fs::write(spool.path(1), fs::read_to_string(spool.path(1)).unwrap().replace("a\n", "c\n")).unwrap();
        assert!(spool.read(Extent { start: Offset { segment: 1, bytes: 0 }, end }).is_err());
    }
}
