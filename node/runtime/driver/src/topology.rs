//! The CPUs that the process may use, grouped into physical cores and NUMA nodes.

use crate::{core::Placement, system};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::{fs, path::Path};

/// The CPUs available to a process.
#[derive(Clone, Debug)]
pub struct Topology {
    /// Ordered by NUMA node.
    cores: Vec<PhysicalCore>,
    /// The cgroup's quota in CPUs, if it covers fewer than the affinity mask.
    quota: Option<usize>,
    /// Whether the affinity mask excludes CPUs of the machine.
    is_restricted: bool,
}

#[derive(Clone, Debug)]
struct PhysicalCore {
    numa_node: usize,
    /// The sibling threads that the affinity mask allows.
    cpus: Vec<usize>,
}

impl Topology {
    /// Reads the topology for the calling thread, which must not be pinned yet.
    pub fn read() -> Topology {
        let granted = std::thread::available_parallelism().map_or(1, usize::from);
        Topology::read_from(Path::new("/sys/devices/system"), &system::processors(), granted)
    }

    /// Without sysfs, each CPU counts as a core of NUMA node 0.
    fn read_from(root: &Path, allowed: &[usize], granted: usize) -> Topology {
        let list = |path: &str| parse_list(&fs::read_to_string(root.join(path)).unwrap_or_default());
        let cpus_of =
            |node| list(&format!("node/node{node}/cpulist")).into_iter().map(move |cpu| (cpu, node));
        let numa_nodes: SortedMap<usize, usize> = list("node/online").into_iter().flat_map(cpus_of).collect();
        let mut cores = SortedMap::<_, Vec<usize>>::new();
        for cpu in allowed {
            let siblings = list(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"));
            let core = (*numa_nodes.get(cpu).unwrap_or(&0), *siblings.first().unwrap_or(cpu));
            cores.entry(core).or_default().push(*cpu);
        }
        Topology {
            cores: cores.into_iter().map(|((numa_node, _), cpus)| PhysicalCore { numa_node, cpus }).collect(),
            quota: (granted < allowed.len()).then_some(granted),
            is_restricted: allowed.len() < list("cpu/online").len(),
        }
    }

    /// The part for one of `count` processes on this machine: whole cores, on as few NUMA nodes as possible. A process
    /// with a restricted affinity mask already has its part.
    #[must_use]
    pub fn share(&self, index: usize, count: usize) -> Topology {
        let each = self.cores.len() / count;
        if self.is_restricted {
            self.clone()
        } else {
            Topology { cores: self.cores[index * each..][..each].to_vec(), ..*self }
        }
    }

    /// The number of CPUs, within the quota.
    pub fn cpu_count(&self) -> usize {
        self.within_quota(self.cores.iter().map(|core| core.cpus.len()).sum())
    }

    /// The number of physical cores, within the quota.
    pub fn core_count(&self) -> usize {
        self.within_quota(self.cores.len())
    }

    fn within_quota(&self, count: usize) -> usize {
        self.quota.map_or(count, |quota| quota.min(count))
    }

    /// Where thread `index` of a process runs. Threads alternate between NUMA nodes, so that each node's memory is used
    /// locally, and share a core only when all cores are taken.
    ///
    /// Under a quota the CPUs are probably shared, and the scheduler finds an idle one better than a fixed rule.
    pub fn placement(&self, index: usize) -> Placement {
        if self.quota.is_some() || self.cores.is_empty() {
            return Placement::Unbound;
        }
        let mut order = Vec::new();
        for numa_node in self.cores.chunk_by(|one, next| one.numa_node == next.numa_node) {
            for (rank, core) in numa_node.iter().enumerate() {
                order.extend(core.cpus.iter().enumerate().map(|(sibling, cpu)| (sibling, rank, *cpu)));
            }
        }
        order.sort_indirect();
        let (.., cpu) = order[index % order.len()];
        Placement::Fixed(cpu)
    }
}

/// Parses the kernel's list format: `0-3,8`.
fn parse_list(text: &str) -> Vec<usize> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse::<usize>().ok()?..=last.parse().ok()?)
    };
    text.trim().split(',').filter_map(range).flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: &[usize] = &[0, 1, 2, 3, 4, 5, 6, 7];
    /// The CPUs of two NUMA nodes and of four cores, in the two common numberings.
    const ADJACENT: [&str; 2] = ["0-3 4-7", "0-1 2-3 4-5 6-7"];
    const APART: [&str; 2] = ["0-1,4-5 2-3,6-7", "0,4 1,5 2,6 3,7"];

    fn mock([numa_nodes, cores]: [&str; 2], allowed: &[usize], granted: usize) -> Topology {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write("cpu/online", "0-7");
        write("node/online", "0-1");
        for (node, cpus) in numa_nodes.split_whitespace().enumerate() {
            write(&format!("node/node{node}/cpulist"), cpus);
        }
        for core in cores.split_whitespace() {
            for cpu in parse_list(core) {
                write(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"), core);
            }
        }
        Topology::read_from(root.path(), allowed, granted)
    }

    #[track_caller]
    fn check(topology: &Topology, cores: usize, cpus: &[usize]) {
        assert_eq!((topology.core_count(), topology.cpu_count()), (cores, cpus.len()));
        for (index, cpu) in cpus.iter().chain(cpus).enumerate() {
            assert_eq!(topology.placement(index), Placement::Fixed(*cpu), "thread {index}");
        }
    }

    #[test]
    fn threads_alternate_between_numa_nodes_and_take_siblings_last() {
        check(&mock(ADJACENT, ALL, 8), 4, &[0, 4, 2, 6, 1, 5, 3, 7]);
        check(&mock(APART, ALL, 8), 4, &[0, 2, 1, 3, 4, 6, 5, 7]);
        check(&mock(["", ""], ALL, 8), 8, ALL);
    }

    #[test]
    fn affinity_and_quota_limit_the_cpus() {
        check(&mock(ADJACENT, &[1, 2, 3, 7], 4), 3, &[1, 7, 2, 3]);
        let limited = mock(ADJACENT, ALL, 3);
        assert_eq!((limited.core_count(), limited.placement(0)), (3, Placement::Unbound));
        assert_eq!(mock(ADJACENT, &[], 1).placement(0), Placement::Unbound);
    }

    #[test]
    fn processes_on_one_machine_get_separate_cores() {
        let machine = mock(APART, ALL, 8);
        check(&machine.share(0, 2), 2, &[0, 1, 4, 5]);
        check(&machine.share(1, 2), 2, &[2, 3, 6, 7]);
        check(&machine.share(4, 5), 0, &[]);
        check(&mock(APART, &[2, 3], 2).share(1, 2), 2, &[2, 3]);
    }
}
