//! Reads the WAL versions on a node's drives, without opening a shard.

use super::label::{shard_directory, shards_in};
use evenkeel_host::BLOCK_BYTES;
use evenkeel_storage::LOG_VERSION_MIN;
use evenkeel_storage::limits::STORED_FRAME_BYTES_MAX;
use evenkeel_storage::wal::frame;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The oldest WAL version among the shards that a start would migrate. Writes nothing, and needs no key. Unreadable files
/// are skipped, because the start reports them.
pub fn outdated_wal_version(data: &[PathBuf]) -> Option<u16> {
    let shards = data.iter().flat_map(|drive| {
        shards_in(drive).unwrap_or_default().into_iter().map(|shard| shard_directory(drive, shard))
    });
    shards.filter_map(|shard| outdated_version_of(&shard)).min()
}

/// Recycled segments keep older versions, so the highest one counts.
fn outdated_version_of(shard: &Path) -> Option<u16> {
    let mut newest = None;
    for entry in fs::read_dir(shard.join("wal")).ok()?.flatten() {
        let Ok(file) = File::open(entry.path()) else { continue };
        let Some(first) = frame_at(&file, 0) else { continue };
        if first.is_current() {
            return None;
        }
        if newest.as_ref().is_none_or(|(known, _)| first > *known) {
            newest = Some((first, file));
        }
    }
    let (first, file) = newest.filter(|(first, _)| first.version < LOG_VERSION_MIN)?;
    // On a full disk, a migration continues the last segment.
    let mut offsets = (0..file.metadata().ok()?.len()).step_by(BLOCK_BYTES);
    let is_migrated = offsets.any(|offset| frame_at(&file, offset).is_some_and(|frame| frame.is_current()));
    (!is_migrated).then_some(first.version)
}

/// Ordered so that a corrupt frame counts only if there is no intact one.
#[derive(PartialEq, PartialOrd)]
struct FoundFrame {
    is_intact: bool,
    segment: u32,
    version: u16,
}

impl FoundFrame {
    fn is_current(&self) -> bool {
        self.is_intact && self.version >= LOG_VERSION_MIN
    }
}

fn frame_at(file: &File, offset: u64) -> Option<FoundFrame> {
    let mut bytes = vec![0; BLOCK_BYTES];
    file.read_exact_at(&mut bytes, offset).ok()?;
    let claim = frame::claim(&bytes, STORED_FRAME_BYTES_MAX)?;
    bytes.resize(claim.frame_bytes, 0);
    file.read_exact_at(&mut bytes[BLOCK_BYTES..], offset + BLOCK_BYTES as u64).ok()?;
    let is_intact = matches!(frame::open(&bytes), Ok(_) | Err(frame::FrameFault::Unsupported { .. }));
    Some(FoundFrame { is_intact, segment: claim.segment, version: u16::from_le_bytes([bytes[4], bytes[5]]) })
}
