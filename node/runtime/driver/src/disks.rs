//! Finds the disks that store a path, through partitions, volume managers, loop devices and pooled file systems.

use crate::device::entries;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// More layers than any real stack of volumes has.
const LAYERS_MAX: usize = 16;

/// Whether some disk holds a part of both paths. One that does not exist yet counts as its nearest parent that does.
pub fn share_a_disk(one: &Path, other: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let kernel = Kernel { sys: Path::new("/sys"), mounts: &mounts };
    !kernel.disks(one).is_disjoint(&kernel.disks(other))
}

/// One layer of the storage under a path. Two paths share a disk if they share any layer.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Layer {
    /// A file system's device number, as `MAJOR:MINOR`.
    FileSystem(String),
    /// The sysfs directory of a whole block device, or of the controller that has it as a namespace.
    Device(PathBuf),
    /// A ZFS pool, whose disks the kernel does not list.
    Pool(String),
}

/// What the kernel says about its devices.
struct Kernel<'a> {
    sys: &'a Path,
    /// The text of `/proc/self/mountinfo`.
    mounts: &'a str,
}

/// The fields of a line of `mountinfo` that lead to a disk.
struct Mount<'a> {
    point: PathBuf,
    kind: &'a str,
    source: &'a str,
    options: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Mount<'a>> {
        let (of_mount, of_file_system) = line.split_once(" - ")?;
        let point = of_mount.split(' ').nth(4)?.replace("\\040", " ").into();
        let mut fields = of_file_system.split(' ');
        Some(Mount { point, kind: fields.next()?, source: fields.next()?, options: fields.next()? })
    }
}

fn number_of(device: u64) -> String {
    format!("{}:{}", libc::major(device), libc::minor(device))
}

impl Kernel<'_> {
    fn disks(&self, path: &Path) -> BTreeSet<Layer> {
        let mut layers = BTreeSet::new();
        let absolute = std::path::absolute(path).unwrap_or_default();
        if let Some(existing) = absolute.ancestors().find_map(|ancestor| ancestor.canonicalize().ok()) {
            self.add_file(&existing, LAYERS_MAX, &mut layers);
        }
        layers
    }

    fn add_file(&self, path: &Path, depth_left: usize, layers: &mut BTreeSet<Layer>) {
        let (Ok(metadata), Some(depth_left)) = (path.metadata(), depth_left.checked_sub(1)) else { return };
        let number = number_of(metadata.dev());
        self.add_device(&self.sys.join("dev/block").join(&number), depth_left, layers);
        layers.insert(Layer::FileSystem(number));
        // Btrfs, ZFS and overlays have device numbers of their own, even several per mount.
        let mounts =
            self.mounts.lines().filter_map(Mount::parse).filter(|mount| path.starts_with(&mount.point));
        if let Some(mount) = mounts.max_by_key(|mount| mount.point.as_os_str().len()) {
            self.add_mount(&mount, depth_left, layers);
        }
    }

    fn add_mount(&self, mount: &Mount<'_>, depth_left: usize, layers: &mut BTreeSet<Layer>) {
        match mount.kind {
            "zfs" => layers.extend(mount.source.split('/').next().map(|pool| Layer::Pool(pool.to_owned()))),
            "overlay" => {
                if let Some(upper) =
                    mount.options.split(',').find_map(|option| option.strip_prefix("upperdir="))
                {
                    self.add_file(Path::new(upper), depth_left, layers);
                }
            }
            _ => {
                let Ok(source) = fs::metadata(mount.source) else { return };
                if source.file_type().is_block_device() {
                    let link = self.sys.join("dev/block").join(number_of(source.rdev()));
                    for member in self.btrfs_members(&link) {
                        self.add_device(&member, depth_left, layers);
                    }
                }
            }
        }
    }

    /// A device, with the others of its Btrfs file system if it is in one.
    fn btrfs_members(&self, link: &Path) -> Vec<PathBuf> {
        let is_this = |member: &PathBuf| member.canonicalize().ok() == link.canonicalize().ok();
        let systems = entries(&self.sys.join("fs/btrfs"));
        let mut lists = systems.iter().map(|system| entries(&system.join("devices")));
        lists.find(|members| members.iter().any(is_this)).unwrap_or_else(|| vec![link.to_owned()])
    }

    fn add_device(&self, link: &Path, depth_left: usize, layers: &mut BTreeSet<Layer>) {
        let (Ok(mut directory), Some(depth_left)) = (link.canonicalize(), depth_left.checked_sub(1)) else {
            return;
        };
        if directory.join("partition").exists() {
            directory.pop();
        }
        for member in entries(&directory.join("slaves")) {
            self.add_device(&member, depth_left, layers);
        }
        if let Ok(file) = fs::read_to_string(directory.join("loop/backing_file")) {
            self.add_file(Path::new(file.trim_end()), depth_left, layers);
        }
        // The namespaces of an NVMe drive are stolen together.
        if directory.join("nsid").exists() {
            directory.pop();
        }
        layers.insert(Layer::Device(directory));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn partitions_volumes_and_namespaces_lead_to_their_disk() {
        let root = tempfile::tempdir().unwrap();
        let sys = root.path();
        for file in [
            "sda/sda1/partition",
            "sda/sda2/partition",
            "sdb/sdb1/partition",
            "nvme0/nvme0n1/nsid",
            "nvme0/nvme0n2/nsid",
            "nvme1/nvme1n1/nsid",
        ] {
            fs::create_dir_all(sys.join(file)).unwrap();
        }
        for (volume, member) in [("md0", "sda/sda2"), ("md0", "nvme1/nvme1n1"), ("dm-0", "md0")] {
            let slaves = sys.join(volume).join("slaves");
            fs::create_dir_all(&slaves).unwrap();
            symlink(sys.join(member), slaves.join(member.replace('/', "-"))).unwrap();
        }
        let layers = |device: &str| {
            let mut layers = BTreeSet::new();
            Kernel { sys, mounts: "" }.add_device(&sys.join(device), LAYERS_MAX, &mut layers);
            layers
        };
        for (one, other, is_shared) in [
            ("sda/sda1", "sda/sda2", true),
            ("sda/sda1", "dm-0", true),
            ("nvme1/nvme1n1", "dm-0", true),
            ("nvme0/nvme0n1", "nvme0/nvme0n2", true),
            ("sda/sda1", "sdb/sdb1", false),
            ("nvme0/nvme0n1", "dm-0", false),
        ] {
            assert_eq!(!layers(one).is_disjoint(&layers(other)), is_shared, "{one} and {other}");
        }
    }

    #[test]
    fn datasets_share_their_pool_and_an_overlay_its_upper_directory() {
        let mounts = "1 0 0:1 / /proc rw - zfs tank/keys rw\n2 0 0:2 / /dev rw shared:1 - zfs tank/data rw\n\
            3 0 0:3 / /sys rw - overlay overlay rw,lowerdir=/none,upperdir=/proc\n";
        let kernel = Kernel { sys: Path::new("/none"), mounts };
        for path in ["/proc", "/dev/not/yet", "/sys"] {
            assert!(kernel.disks(Path::new(path)).contains(&Layer::Pool("tank".to_owned())), "{path}");
        }
    }

    #[test]
    fn links_and_missing_directories_are_followed_to_their_file_system() {
        let root = tempfile::tempdir().unwrap();
        symlink("/proc/version", root.path().join("elsewhere")).unwrap();
        let data = root.path().join("not/yet");
        assert!(share_a_disk(&root.path().join("root.key"), &data));
        assert!(!share_a_disk(&root.path().join("elsewhere"), &data));
    }
}
