//! The kernel's counts for the block device that holds a directory. They include the I/O of all other processes.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The size of a sector in these counts, on every device.
const SECTOR_BYTES: u64 = 512;

/// A device's I/O since it was attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceIo {
    /// Reads and writes, without cache flushes.
    pub operations: u64,
    pub bytes: u64,
}

impl DeviceIo {
    /// `None` if the file system has no block device of its own.
    pub fn of(directory: &Path) -> Option<DeviceIo> {
        DeviceIo::parse(&fs::read_to_string(sysfs_of(directory).ok()?.join("stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<DeviceIo> {
        let field = |index: usize| stat.split_whitespace().nth(index)?.parse::<u64>().ok();
        // The kernel counts a cache flush as a write too.
        let writes = field(4)?.saturating_sub(field(15)?);
        Some(DeviceIo { operations: field(0)? + writes, bytes: (field(2)? + field(6)?) * SECTOR_BYTES })
    }

    /// The I/O since this sample.
    pub fn since(self, directory: &Path) -> Option<DeviceIo> {
        let now = DeviceIo::of(directory)?;
        Some(DeviceIo {
            operations: now.operations.saturating_sub(self.operations),
            bytes: now.bytes - self.bytes,
        })
    }
}

/// The `major:minor` of the whole disk that holds a directory. Cgroups cannot limit a partition.
pub fn disk_number(directory: &Path) -> io::Result<String> {
    let device = sysfs_of(directory)?;
    let file = if device.join("partition").exists() { "../dev" } else { "dev" };
    Ok(fs::read_to_string(device.join(file))?.trim_end().to_owned())
}

fn sysfs_of(directory: &Path) -> io::Result<PathBuf> {
    let device = rustix::fs::stat(directory)?.st_dev;
    Ok(format!("/sys/dev/block/{}:{}", rustix::fs::major(device), rustix::fs::minor(device)).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_leave_out_cache_flushes_and_discards() {
        let stat = "  100 1 800 2   70 3 200 4   0 5 6   9 7 999 8   20 10\n";
        assert_eq!(DeviceIo::parse(stat), Some(DeviceIo { operations: 150, bytes: 512_000 }));
        assert_eq!(DeviceIo::parse("1 2 3"), None);
    }
}
