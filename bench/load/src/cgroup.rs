//! Control groups that limit a server's memory, page cache included, and count its CPU time. They can also limit its drive.
//!
//! They are children of this process's own cgroup, so limits that apply to the benchmark still apply to its servers.

use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Deref;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

const MOUNT: &str = "/sys/fs/cgroup";
/// The cgroup v2 that this process moves into. It is removed with its parent, when the systemd scope ends.
const LEAF: &str = "evenkeel-bench-main";
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The directories of a cgroup. They differ in cgroup v1, where each controller has its own hierarchy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cgroup {
    /// In the memory controller's hierarchy.
    pub memory: PathBuf,
    cpu: PathBuf,
    /// `None` in cgroup v1 without the `blkio` controller.
    io: Option<PathBuf>,
}

/// The quotas of a cloud volume. A cgroup applies them to reads and to writes separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DriveLimit {
    pub operations_per_second: u64,
    pub bytes_per_second: u64,
}

/// A cgroup that is removed on drop.
#[derive(Debug)]
pub struct OwnedCgroup(Cgroup);

impl Cgroup {
    /// Creates a cgroup with a memory limit and no swap. The error says how to get the permission.
    pub fn create(name: &str, memory_bytes: u64) -> Result<OwnedCgroup, String> {
        let own = Cgroup::own().and_then(|own| own.create_child(name, memory_bytes));
        own.map_err(|error| {
            format!(
                "cannot create a memory cgroup: {error}; run the command under `systemd-run --user --scope -p \
                 Delegate=yes`, or with cgroup v1 as root"
            )
        })
    }

    /// Makes the command's process join before it executes, so that all its memory and children are counted.
    #[expect(unsafe_code, reason = "std has no other way to act between fork and exec")]
    pub fn attach(&self, command: &mut Command) -> io::Result<()> {
        for directory in self.directories() {
            let mut members = File::options().write(true).open(directory.join("cgroup.procs"))?;
            // SAFETY: the closure only writes to an open file, which neither allocates nor takes a lock.
            unsafe { command.pre_exec(move || members.write_all(b"0")) };
        }
        Ok(())
    }

    /// User and kernel time of all its processes, including those that have exited.
    pub fn cpu_us(&self) -> Option<u64> {
        if self.is_v2() {
            number(&self.cpu.join("cpu.stat"), "usage_usec ")
        } else {
            number(&self.cpu.join("cpuacct.usage"), "").map(|ns| ns / 1000)
        }
    }

    /// The most memory that it has used. With cgroup v2, this needs Linux 5.19.
    pub fn peak_bytes(&self) -> Option<u64> {
        number(&self.memory.join(if self.is_v2() { "memory.peak" } else { "memory.max_usage_in_bytes" }), "")
    }

    /// Whether the kernel has killed one of its processes for lack of memory.
    pub fn has_oom_kill(&self) -> bool {
        let file = if self.is_v2() { "memory.events" } else { "memory.oom_control" };
        number(&self.memory.join(file), "oom_kill ").is_some_and(|kills| kills > 0)
    }

    /// Limits its I/O on a device, given as `major:minor`. Cgroup v1 does not limit the writeback of the page cache.
    pub fn limit_drive(&self, device: &str, limit: DriveLimit) -> io::Result<()> {
        let directory = self.io.as_ref().ok_or_else(|| io::Error::other("there is no blkio controller"))?;
        let DriveLimit { operations_per_second: operations, bytes_per_second: bytes } = limit;
        if self.is_v2() {
            write(&directory.with_file_name("cgroup.subtree_control"), "+io")?;
            let limits = format!("{device} riops={operations} wiops={operations} rbps={bytes} wbps={bytes}");
            return write(&directory.join("io.max"), &limits);
        }
        let limits = [
            ("read_iops", operations),
            ("write_iops", operations),
            ("read_bps", bytes),
            ("write_bps", bytes),
        ];
        limits.into_iter().try_for_each(|(name, limit)| {
            write(&directory.join(format!("blkio.throttle.{name}_device")), &format!("{device} {limit}"))
        })
    }

    fn directories(&self) -> impl Iterator<Item = &PathBuf> {
        [&self.memory, &self.cpu].into_iter().chain(&self.io)
    }

    fn is_v2(&self) -> bool {
        self.memory == self.cpu
    }

    fn own() -> io::Result<Cgroup> {
        let own = Cgroup::parse(Path::new(MOUNT), &fs::read_to_string("/proc/self/cgroup")?);
        own.ok_or_else(|| io::Error::other("this process has no memory controller"))
    }

    /// A line of `memberships` is `id:controllers:path`. That of cgroup v2 names no controller.
    fn parse(mount: &Path, memberships: &str) -> Option<Cgroup> {
        let directory = |controller: &str| {
            memberships.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
                let is_listed = controllers.split(',').any(|name| name == controller);
                is_listed.then(|| mount.join(controller).join(path.trim_end_matches(LEAF)))
            })
        };
        match directory("memory") {
            Some(memory) => Some(Cgroup { memory, cpu: directory("cpuacct")?, io: directory("blkio") }),
            None => {
                directory("").map(|both| Cgroup { memory: both.clone(), cpu: both.clone(), io: Some(both) })
            }
        }
    }

    fn create_child(&self, name: &str, memory_bytes: u64) -> io::Result<OwnedCgroup> {
        if self.is_v2() {
            self.enable_memory_controller()?;
        }
        let name = format!("evenkeel-bench-{}-{name}", process::id());
        let io = self.io.as_ref().map(|parent| parent.join(&name));
        let child = OwnedCgroup(Cgroup { memory: self.memory.join(&name), cpu: self.cpu.join(&name), io });
        for directory in child.directories() {
            fs::create_dir_all(directory).map_err(at(directory))?;
        }
        let (limit, swap) = if self.is_v2() {
            ("memory.max", "memory.swap.max")
        } else {
            ("memory.limit_in_bytes", "memory.swappiness")
        };
        write(&child.memory.join(limit), &memory_bytes.to_string())?;
        // A kernel without swap has no such file.
        if child.memory.join(swap).exists() {
            write(&child.memory.join(swap), "0")?;
        }
        Ok(child)
    }

    /// Cgroup v2 gives controllers only to the children of a cgroup without processes, so this process moves to a
    /// child first. A cgroup that is shared with other processes is left alone.
    fn enable_memory_controller(&self) -> io::Result<()> {
        let read = |name| fs::read_to_string(self.memory.join(name)).map_err(at(&self.memory));
        if read("cgroup.subtree_control")?.contains("memory") {
            return Ok(());
        }
        if !read("cgroup.controllers")?.contains("memory") || read("cgroup.procs")?.lines().count() > 1 {
            let reason = "it has other processes, or no memory controller";
            return Err(at(&self.memory)(io::Error::other(reason)));
        }
        let leaf = self.memory.join(LEAF);
        fs::create_dir_all(&leaf).map_err(at(&leaf))?;
        write(&leaf.join("cgroup.procs"), "0")?;
        write(&self.memory.join("cgroup.subtree_control"), "+memory")
    }
}

impl Deref for OwnedCgroup {
    type Target = Cgroup;

    fn deref(&self) -> &Cgroup {
        &self.0
    }
}

impl Drop for OwnedCgroup {
    fn drop(&mut self) {
        // A server's children exit a little later than the server. An empty cgroup that remains does no harm.
        let deadline = Instant::now() + EXIT_TIMEOUT;
        for directory in self.directories() {
            while fs::remove_dir(directory).is_err_and(|error| error.kind() == ErrorKind::ResourceBusy)
                && Instant::now() < deadline
            {
                sleep(POLL_INTERVAL);
            }
        }
    }
}

/// The number on the first line that starts with `prefix`.
fn number(file: &Path, prefix: &str) -> Option<u64> {
    fs::read_to_string(file).ok()?.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok())
}

fn write(file: &Path, text: &str) -> io::Result<()> {
    fs::write(file, text).map_err(at(file))
}

fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_cgroup_is_found_in_both_versions() {
        let parse = |text: &str| Cgroup::parse(Path::new("/m"), text);
        let hybrid = parse("4:memory:/a/b\n2:cpu,cpuacct:/\n0::/c\n").unwrap();
        assert_eq!(hybrid, Cgroup { memory: "/m/memory/a/b".into(), cpu: "/m/cpuacct".into(), io: None });
        let unified =
            Cgroup { memory: "/m/a.scope".into(), cpu: "/m/a.scope".into(), io: Some("/m/a.scope".into()) };
        assert_eq!(parse("0::/a.scope\n").unwrap(), unified);
        assert_eq!(parse(&format!("0::/a.scope/{LEAF}\n")).unwrap(), unified);
        assert_eq!(parse("3:pids:/\n"), None);
    }

    #[test]
    fn a_v2_cgroup_is_divided_only_if_no_other_process_is_in_it() {
        let mount = std::env::temp_dir().join(format!("evenkeel-cgroup-test-{}", process::id()));
        fs::create_dir_all(&mount).unwrap();
        let own = Cgroup::parse(&mount, "0::/\n").unwrap();
        for (name, text) in [("controllers", "cpu memory"), ("subtree_control", ""), ("procs", "1\n2\n")] {
            write(&mount.join(format!("cgroup.{name}")), text).unwrap();
        }
        assert!(own.create_child("a", 4096).unwrap_err().to_string().contains("other processes"));
        assert!(!mount.join(LEAF).exists());

        write(&mount.join("cgroup.procs"), "1\n").unwrap();
        let child = own.create_child("a", 4096).unwrap();
        assert_eq!(fs::read_to_string(mount.join("cgroup.subtree_control")).unwrap(), "+memory");
        assert_eq!(number(&child.memory.join("memory.max"), ""), Some(4096));
        write(&child.cpu.join("cpu.stat"), "usage_usec 7\nuser_usec 5\n").unwrap();
        write(&child.memory.join("memory.events"), "oom 0\noom_kill 1\n").unwrap();
        assert_eq!((child.cpu_us(), child.has_oom_kill()), (Some(7), true));
        child.limit_drive("8:0", DriveLimit { operations_per_second: 3, bytes_per_second: 5 }).unwrap();
        assert_eq!(
            fs::read_to_string(child.memory.join("io.max")).unwrap(),
            "8:0 riops=3 wiops=3 rbps=5 wbps=5"
        );
        fs::remove_dir_all(mount).unwrap();
    }
}
