//! Corrupts recent WAL frames of a node, even while it runs.
//!
//! Only frames that a later frame records as durable are corrupted. Otherwise a lost frame is indistinguishable from an
//! unacknowledged one. See docs/internals/log-format.md for the reason and the header layout.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

const BLOCK_BYTES: usize = 4096;
const SECTOR_BYTES: usize = 512;
const FRAME_MAGIC: u32 = 0x454B_5746;
/// A byte of the header that is 0 in every intact frame: here a bit changes.
const FLIP_AT: usize = 100;
const BIT: u8 = 8;
/// Trailing frames left intact: two may be in flight, and the one before records which are durable.
const SPARED: usize = 3;
/// Most frames of a log that go bad at a time.
const CORRUPT_MAX: usize = 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptFrame {
    pub sequence: u64,
    segment: u32,
    wal: PathBuf,
}

struct Frame {
    offset: usize,
    bytes: usize,
    segment: u32,
    sequence: u64,
    /// The last frame that was durable when this one was written.
    durable: u64,
    records: u32,
    /// Those before it are not needed any more.
    oldest_segment: u32,
}

struct Segment {
    path: PathBuf,
    frames: Vec<Frame>,
}

/// Damages some of the newest frames with records in the logs of a node's data directory. In every other one a bit
/// changes, the rest lose a sector.
///
/// # Errors
/// A file cannot be read or written.
pub fn corrupt_frames(data: &Path) -> io::Result<Vec<CorruptFrame>> {
    let mut corrupt = Vec::new();
    for shard in fs::read_dir(data)? {
        let wal = shard?.path().join("wal");
        if !wal.exists() {
            continue;
        }
        let Some(Segment { path, frames }) = Segment::newest(&wal)? else { continue };
        let file = File::options().write(true).open(path)?;
        for (number, frame) in to_corrupt(&frames).enumerate() {
            if number.is_multiple_of(2) {
                file.write_all_at(&[BIT], (frame.offset + FLIP_AT) as u64)?;
            } else {
                file.write_all_at(&[0; SECTOR_BYTES], frame.offset as u64)?;
            }
            let Frame { sequence, segment, .. } = *frame;
            corrupt.push(CorruptFrame { sequence, segment, wal: wal.clone() });
        }
    }
    Ok(corrupt)
}

/// The frames to damage. Between them others stay intact, and so does the first one, by which the segment is found.
fn to_corrupt(frames: &[Frame]) -> impl Iterator<Item = &Frame> {
    let durable = frames.iter().nth_back(SPARED - 1).map_or(0, |frame| frame.durable);
    let may_rot = move |frame: &&Frame| frame.records > 0 && frame.sequence <= durable;
    frames.iter().skip(1).filter(may_rot).rev().step_by(2).take(CORRUPT_MAX)
}

impl CorruptFrame {
    /// Whether the next start has to read it. Nothing may write to the log meanwhile.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn is_needed(&self) -> io::Result<bool> {
        let newest = Segment::newest(&self.wal)?;
        let last = newest.as_ref().and_then(|newest| newest.frames.last());
        let pages = self.wal.with_file_name("pages.dat");
        let start = if pages.exists() { replay_segment(&File::open(pages)?)? } else { 0 };
        Ok(last.is_some_and(|last| last.oldest_segment.max(start) <= self.segment))
    }

    /// Whether this startup output reports the frame as lost.
    pub fn is_reported(&self, logged: &str) -> bool {
        // "frame 7 is lost", or "frames 7 to 9 are lost".
        let mut lost = logged.lines().filter_map(|line| line.split_once(" is corrupt: frame"));
        lost.any(|(_, lost)| {
            let numbers: Vec<u64> = lost.split(' ').filter_map(|word| word.parse().ok()).collect();
            match numbers[..] {
                [one] => one == self.sequence,
                [first, last] => (first..=last).contains(&self.sequence),
                _ => false,
            }
        })
    }
}

/// The segment at which the last checkpoint lets replay start, or 0. See docs/internals/page-file.md for the layout.
fn replay_segment(pages: &File) -> io::Result<u32> {
    let read = |block: usize, blocks: usize| {
        let mut bytes = vec![0; blocks * BLOCK_BYTES];
        pages.read_exact_at(&mut bytes, (block * BLOCK_BYTES) as u64).map(|()| bytes)
    };
    let field = |bytes: &[u8], at: usize| {
        u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes")) as usize
    };
    let superblock = read(if read(0, 1)? == read(16, 1)? { 0 } else { 32 }, 1)?;
    let mut manifest = Vec::new();
    for piece in superblock[96..].chunks(24).take(field(&superblock, 36)) {
        manifest.extend(read(field(piece, 0), field(piece, 8))?);
    }
    if manifest.is_empty() || field(&manifest, 4) < 6 {
        return Ok(0);
    }
    let runs =
        (0..field(&manifest, 24)).fold(40, |row, _| row + 168 + field(&manifest, row + 12) % (1 << 30));
    let bookmarks = runs + 8 + 24 * field(&manifest, runs) + field(&manifest, runs + 4);
    let last = field(&manifest, bookmarks).checked_sub(1);
    Ok(last.map_or(0, |last| field(&manifest, bookmarks + 4 + 16 * last) as u32))
}

impl Segment {
    /// The newest segment of a log, if there is one.
    fn newest(wal: &Path) -> io::Result<Option<Segment>> {
        let mut newest: Option<(u32, PathBuf)> = None;
        for entry in fs::read_dir(wal)? {
            let path = entry?.path();
            // Others are files that are still being created.
            if path.extension().is_some_and(|extension| extension == "log") {
                let mut block = [0; BLOCK_BYTES];
                File::open(&path)?.read_exact_at(&mut block, 0)?;
                newest = newest.max(Frame::read(&block, 0).map(|first| (first.segment, path)));
            }
        }
        let Some((segment, path)) = newest else { return Ok(None) };
        let (bytes, mut frames, mut offset) = (fs::read(&path)?, Vec::new(), 0);
        while offset < bytes.len() {
            let frame = Frame::read(&bytes[offset..], offset).filter(|frame| frame.segment == segment);
            offset += frame.as_ref().map_or(BLOCK_BYTES, |frame| frame.bytes.max(BLOCK_BYTES));
            frames.extend(frame);
        }
        Ok(Some(Segment { path, frames }))
    }
}

impl Frame {
    /// The frame that begins with this block at this offset of its file, unless it is damaged.
    fn read(block: &[u8], offset: usize) -> Option<Frame> {
        let u32_at = |at: usize| u32::from_le_bytes(block[at..at + 4].try_into().expect("four bytes"));
        let u64_at = |at: usize| u64::from_le_bytes(block[at..at + 8].try_into().expect("eight bytes"));
        let is_whole = u32_at(0) == FRAME_MAGIC && u32_at(88) as usize == offset && block[FLIP_AT] == 0;
        is_whole.then(|| Frame {
            offset,
            bytes: u32_at(44) as usize,
            segment: u32_at(40),
            sequence: u64_at(48),
            durable: u64_at(56),
            records: u32_at(84),
            oldest_segment: u32_at(92),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::RangeInclusive;

    /// Writes a segment of frames with one block each. Two frames are always on their way to the disk.
    fn write(data: &Path, segment: u32, oldest: u32, frames: RangeInclusive<u64>) {
        let mut bytes = Vec::new();
        for sequence in frames {
            let offset = bytes.len();
            bytes.resize(offset + BLOCK_BYTES, 0);
            let mut put =
                |at: usize, field: &[u8]| bytes[offset + at..][..field.len()].copy_from_slice(field);
            put(0, &FRAME_MAGIC.to_le_bytes());
            put(40, &segment.to_le_bytes());
            put(44, &(BLOCK_BYTES as u32).to_le_bytes());
            put(48, &sequence.to_le_bytes());
            put(56, &(sequence - 2).to_le_bytes());
            put(84, &1u32.to_le_bytes());
            put(88, &(offset as u32).to_le_bytes());
            put(92, &oldest.to_le_bytes());
        }
        let wal = data.join("shard-0000/wal");
        fs::create_dir_all(&wal).unwrap();
        fs::write(wal.join(format!("segment-{segment:08}.log")), bytes).unwrap();
    }

    fn rot(data: &Path) -> Vec<u64> {
        corrupt_frames(data).unwrap().iter().map(|frame| frame.sequence).collect()
    }

    #[test]
    fn frames_are_corrupted_once_and_only_if_known_durable() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        write(data, 1, 1, 11..=20);
        write(data, 2, 1, 21..=23);
        assert_eq!(rot(data), [0; 0], "the end of the log is spared");
        write(data, 2, 1, 21..=32);
        assert_eq!(rot(data), [28, 26, 24, 22]);
        assert_eq!(rot(data), [27, 23]);
        assert_eq!(rot(data), [25]);
        assert_eq!(rot(data), [0; 0]);
    }

    #[test]
    fn a_frame_is_needed_until_its_segment_is_released() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        write(data, 2, 1, 21..=32);
        let corrupt = corrupt_frames(data).unwrap();
        assert!(corrupt[0].is_needed().unwrap());
        write(data, 3, 2, 33..=34);
        assert!(corrupt[0].is_needed().unwrap());
        write(data, 4, 3, 35..=36);
        assert!(!corrupt[0].is_needed().unwrap());
    }

    #[test]
    fn an_unreported_lost_frame_is_detected() {
        let frame = |sequence| CorruptFrame { sequence, segment: 1, wal: PathBuf::new() };
        let one = "disk corruption: segment-00000001 at offset 4096 is corrupt: frame 7 is lost node=2";
        let more = "disk corruption: segment-00000001 at offset 8192 is corrupt: frames 9 to 11 are lost";
        let logged = format!("node starting\n{one}\n{more}\n");
        let reported: Vec<u64> = (1..=20).filter(|&sequence| frame(sequence).is_reported(&logged)).collect();
        assert_eq!(reported, [7, 9, 10, 11]);
        // The open error names only the first lost frame, and some intact ones.
        let refused = "segment-00000001 at offset 4096 is corrupt: expected frame 7, found no intact frame";
        assert!(!frame(7).is_reported(refused) && !frame(7).is_reported(""));
    }
}
