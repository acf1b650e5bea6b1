//! The process's memory limit: physical memory, or the cgroup limit if lower.

use std::{fs, path::Path};

pub fn memory_bytes() -> Option<u64> {
    memory_share_bytes(1)
}

/// The memory for one of several processes on this machine. They share physical memory and the limits of enclosing
/// cgroups, such as a container's. A limit on the process's own cgroup is not divided.
pub fn memory_share_bytes(processes: u64) -> Option<u64> {
    memory_bytes_of(Path::new("/"), processes)
}

fn memory_bytes_of(root: &Path, processes: u64) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).ok();
    let machine = read(Path::new("proc/meminfo"))?;
    let machine = machine.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let machine = machine?.trim().parse::<u64>().ok()?.saturating_mul(1024);
    let groups = read(Path::new("proc/self/cgroup")).unwrap_or_default();
    let limits = groups.lines().filter_map(|line| {
        let (_, controllers_and_group) = line.split_once(':')?;
        let (controllers, group) = controllers_and_group.split_once(':')?;
        // Above `memory.high`, the kernel throttles the process.
        let (mount, files): (_, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => return None,
        };
        // A container may see its own cgroup as the root, although the path is relative to the host's hierarchy.
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let limit = |group: &Path| {
            let directory = Path::new(mount).join(group);
            files.iter().filter_map(|file| read(&directory.join(file))?.trim().parse::<u64>().ok()).min()
        };
        let sharers = |depth, group: &Path| if depth == 0 && group != Path::new("") { 1 } else { processes };
        groups.enumerate().filter_map(|(depth, group)| Some(limit(group)? / sharers(depth, group))).min()
    });
    Some(limits.fold(machine / processes, u64::min))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result with these files and 16 GiB in the machine.
    fn seen(files: &[(&str, &str)]) -> Option<u64> {
        share(files, 1)
    }

    fn share(files: &[(&str, &str)], processes: u64) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let machine = ("proc/meminfo", "MemTotal:       16777216 kB\nMemFree:         1234 kB\n");
        for (path, text) in [machine].iter().chain(files) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        memory_bytes_of(root.path(), processes)
    }

    #[test]
    fn the_lowest_cgroup_limit_applies_or_else_physical_memory() {
        let group = ("proc/self/cgroup", "0::/system.slice/node.service\n");
        let of_service = "sys/fs/cgroup/system.slice/node.service/memory.max";
        let of_slice = "sys/fs/cgroup/system.slice/memory.max";
        assert_eq!(seen(&[]), Some(16 << 30));
        assert_eq!(seen(&[group, (of_service, "max\n")]), Some(16 << 30));
        assert_eq!(seen(&[group, (of_service, "max\n"), (of_slice, "2147483648\n")]), Some(2 << 30));
        assert_eq!(seen(&[group, (of_service, "1073741824\n"), (of_slice, "2147483648\n")]), Some(1 << 30));
        let high = "sys/fs/cgroup/system.slice/node.service/memory.high";
        assert_eq!(seen(&[group, (of_service, "2147483648\n"), (high, "1073741824\n")]), Some(1 << 30));
        assert_eq!(seen(&[group, (of_service, "2147483648\n"), (high, "max\n")]), Some(2 << 30));
        assert_eq!(share(&[], 4), Some(4 << 30));
        assert_eq!(share(&[group, (of_slice, "2147483648\n")], 4), Some(512 << 20));
        assert_eq!(share(&[group, (of_service, "2147483648\n")], 4), Some(2 << 30));
        let first = ("proc/self/cgroup", "7:cpu,cpuacct:/docker/1\n5:memory:/docker/1\n");
        let unlimited = ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        assert_eq!(seen(&[first, unlimited]), Some(16 << 30));
        assert_eq!(seen(&[first, (unlimited.0, "536870912\n")]), Some(512 << 20));
    }

    #[test]
    fn this_machine_reports_its_memory() {
        assert!(memory_bytes().unwrap() > 64 << 20);
    }
}
