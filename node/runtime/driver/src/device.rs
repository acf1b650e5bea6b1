//! Reads the queue limits of the block device behind a file system from sysfs.
//!
//! `nr_requests` is the number of requests beyond which a submitter sleeps, with or without an I/O scheduler. It applies
//! to each hardware queue, but any number of cores may share one, so it is taken as the limit of the whole device.

use evenkeel_host::BLOCK_BYTES;
use evenkeel_model::cold::IndirectSort;
use std::{
    fs,
    path::{Path, PathBuf},
};

/// The queue of a device, or the most restrictive among those under a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceQueue {
    /// The physical devices, such as `sda` or the controller `nvme0`. File systems with equal names share their queue.
    pub names: Vec<String>,
    pub depth: u32,
    /// The block layer may split a larger operation into several.
    pub split_bytes: usize,
}

impl DeviceQueue {
    /// The depth of a device that sysfs does not describe: that of a small cloud volume.
    pub const DEFAULT_DEPTH: u32 = 64;
    /// The same for the size of an operation.
    const DEFAULT_SPLIT_BYTES: usize = 256 * 1024;

    /// The queue behind the file system with this device number. `None` if it has no block device of its own, as with
    /// btrfs, ZFS, overlayfs, tmpfs and NFS.
    pub fn of(device: u64) -> Option<DeviceQueue> {
        let link = format!("/sys/dev/block/{}:{}", libc::major(device), libc::minor(device));
        DeviceQueue::at(Path::new("/sys/block"), Path::new(&link))
    }

    /// Like [`of`](Self::of), with the defaults for a file system that sysfs does not describe.
    pub fn or_default(device: u64) -> DeviceQueue {
        DeviceQueue::of(device).unwrap_or_else(|| DeviceQueue {
            names: vec![device.to_string()],
            depth: DeviceQueue::DEFAULT_DEPTH,
            split_bytes: DeviceQueue::DEFAULT_SPLIT_BYTES,
        })
    }

    /// `disks` is the directory that lists all whole disks.
    fn at(disks: &Path, link: &Path) -> Option<DeviceQueue> {
        let mut directory = link.canonicalize().ok()?;
        if directory.join("partition").exists() {
            directory.pop();
        }
        let name = directory.file_name()?.to_str()?;
        let read = |file: &str| -> Option<u32> {
            fs::read_to_string(directory.join("queue").join(file)).ok()?.trim().parse().ok()
        };
        if directory.join("mq").exists() {
            // Memory is contiguous only within a page, so each page may take a segment.
            let segment_bytes = read("max_segments")? as usize * BLOCK_BYTES;
            let split_bytes = segment_bytes.min(read("max_sectors_kb")? as usize * 1024).max(BLOCK_BYTES);
            return Some(DeviceQueue {
                names: vec![queue_owner(name).to_owned()],
                depth: read("nr_requests")?,
                split_bytes,
            });
        }
        // Device mapper, md and NVMe multipath have no queue of their own, whatever their `nr_requests` says.
        let mut members = entries(&directory.join("slaves"));
        members.extend(entries(disks).into_iter().filter(|disk| is_nvme_path(disk, name)));
        let queues: Option<Vec<_>> = members.iter().map(|member| DeviceQueue::at(disks, member)).collect();
        queues?.into_iter().reduce(DeviceQueue::combine)
    }

    /// All operations in flight may go to the same member.
    fn combine(mut self, other: DeviceQueue) -> DeviceQueue {
        self.names.extend(other.names);
        self.names.sort_indirect();
        self.names.dedup();
        self.depth = self.depth.min(other.depth);
        self.split_bytes = self.split_bytes.min(other.split_bytes);
        self
    }
}

/// The namespaces of an NVMe controller, such as `nvme0n1` and `nvme0n2`, share its queues.
fn queue_owner(disk: &str) -> &str {
    disk.rsplit_once('n').filter(|_| disk.starts_with("nvme")).map_or(disk, |(controller, _)| controller)
}

pub(crate) fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Whether `disk` is a path to a multipath namespace, as `nvme0c1n2` is to `nvme0n2`.
fn is_nvme_path(disk: &Path, namespace: &str) -> bool {
    let Some((subsystem, number)) = namespace.rsplit_once('n') else { return false };
    let name = disk.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.starts_with(&format!("{subsystem}c")) && name.ends_with(&format!("n{number}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_and_volumes_resolve_to_the_queues_of_their_disks() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        let write = |name: String, value: u32| {
            fs::create_dir_all(path(&name).parent().unwrap()).unwrap();
            fs::write(path(&name), format!("{value}\n")).unwrap();
        };
        let namespaces = ["nvme0c1n2", "nvme3n1", "nvme3n2"].map(|disk| (disk, 1023, 128, 127));
        for (disk, depth, kib, segments) in [("sda", 64, 1280, 33)].into_iter().chain(namespaces) {
            write(format!("{disk}/queue/nr_requests"), depth);
            write(format!("{disk}/queue/max_sectors_kb"), kib);
            write(format!("{disk}/queue/max_segments"), segments);
            fs::create_dir(path(disk).join("mq")).unwrap();
        }
        write("sda/sda1/partition".to_owned(), 1);
        for stacked in ["nvme0n2", "dm-0", "zram0"] {
            write(format!("{stacked}/queue/nr_requests"), 128);
            fs::create_dir(path(stacked).join("slaves")).unwrap();
        }
        symlink(path("sda/sda1"), path("dm-0/slaves/sda1")).unwrap();
        symlink(path("nvme0n2"), path("dm-0/slaves/nvme0n2")).unwrap();

        let found = |name: &str| {
            let queue = DeviceQueue::at(root.path(), &path(name))?;
            Some(format!("{} {} {}", queue.names.join("+"), queue.depth, queue.split_bytes / 1024))
        };
        assert_eq!(found("sda/sda1").unwrap(), "sda 64 132");
        assert_eq!(found("nvme0n2").unwrap(), "nvme0c1 1023 128");
        assert_eq!(["nvme3n1", "nvme3n2"].map(|disk| found(disk).unwrap()), ["nvme3 1023 128"; 2]);
        assert_eq!(found("dm-0").unwrap(), "nvme0c1+sda 64 128");
        assert_eq!(found("zram0"), None);
        assert_eq!(found("missing"), None);
    }
}
