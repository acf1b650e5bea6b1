//! The load machine and its background load, from /proc and /sys. Unreadable values are left empty.

use super::Environment;
use crate::machine::{self, CpuSample};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const OTHERS_MAX: usize = 5;
/// Programs below this percentage of all CPUs are omitted.
const OTHERS_PERCENT_MIN: f64 = 0.1;
const BYTES_PER_MIB: u64 = 1 << 20;
/// How /proc writes characters that separate its columns.
const ESCAPES: [(&str, &str); 4] = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];

impl Environment {
    /// What is known before the load begins.
    pub(super) fn here(program: String) -> Environment {
        let directory = std::env::current_dir().unwrap_or_default();
        Environment {
            program,
            processors: std::thread::available_parallelism()
                .map_or(0, |processors| u32::try_from(processors.get()).unwrap_or(u32::MAX)),
            processor: processor(&read("/proc/cpuinfo")).unwrap_or_default(),
            kernel: evenkeel_driver::kernel_release(),
            governor: Some(read("/sys/devices/system/cpu/cpu0/cpufreq/scaling_governor"))
                .filter(|governor| !governor.is_empty()),
            scheduling: scheduling(&read("/proc/thread-self/stat")).unwrap_or_default(),
            memory_mib: evenkeel_driver::memory_bytes().unwrap_or(0) / BYTES_PER_MIB,
            disk: disk(&read("/proc/self/mountinfo"), &directory).unwrap_or_default(),
            others: Vec::new(),
        }
    }
}

/// Samples background CPU usage.
#[derive(Debug)]
pub(super) struct Watch {
    began: Option<CpuSample>,
    last: Option<CpuSample>,
    /// Time of the last sample.
    sampled: Instant,
    programs: SortedMap<u32, Program>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Program {
    name: String,
    /// CPU time used.
    ticks: u64,
}

impl Watch {
    /// Takes the first sample.
    pub(super) fn new() -> Watch {
        let now = machine::now();
        Watch { began: now, last: now, sampled: Instant::now(), programs: programs() }
    }

    /// Machine-wide CPU time in the interval that ends now, if available. Prorated if the last call was earlier, as
    /// between rounds.
    pub(super) fn taken(&mut self, lasted: Duration) -> Option<Duration> {
        let part = (lasted.as_secs_f64() / self.sampled.elapsed().as_secs_f64()).min(1.0);
        let (before, now) = (self.last, machine::now());
        (self.last, self.sampled) = (now, Instant::now());
        Some(now?.since(before?).taken.mul_f64(part))
    }

    /// The busiest other programs since the first sample, in percent of all CPUs.
    pub(super) fn others(&self) -> Vec<(String, f64)> {
        let Some((now, began)) = machine::now().zip(self.began) else { return Vec::new() };
        busiest(&self.programs, &programs(), now.since(began).all)
    }
}

/// All other processes.
fn programs() -> SortedMap<u32, Program> {
    let Ok(entries) = fs::read_dir("/proc") else { return SortedMap::new() };
    let known = entries.flatten().filter_map(|entry| {
        let process: u32 = entry.file_name().to_str()?.parse().ok()?;
        // A process may end at any moment, and its name may be anything.
        let stat = String::from_utf8_lossy(&fs::read(entry.path().join("stat")).ok()?).into_owned();
        let name = stat.split_once('(')?.1.rsplit_once(')')?.0.to_owned();
        Some((process, Program { name, ticks: machine::process_ticks(&stat)? }))
    });
    known.filter(|(process, _)| *process != std::process::id()).collect()
}

/// The busiest programs between two samples. `all` is the available CPU time.
fn busiest(
    before: &SortedMap<u32, Program>,
    after: &SortedMap<u32, Program>,
    all: Duration,
) -> Vec<(String, f64)> {
    let mut ticks: SortedMap<&str, u64> = SortedMap::new();
    for (process, program) in after {
        let known = before.get(process).filter(|known| known.name == program.name);
        let taken = program.ticks.saturating_sub(known.map_or(0, |known| known.ticks));
        *ticks.entry(&program.name).or_default() += taken;
    }
    let all_ticks = (all.as_secs_f64() * machine::TICKS_PER_SECOND).max(1.0);
    let percent = |(name, ticks): (&str, u64)| (name.to_owned(), 100.0 * ticks as f64 / all_ticks);
    let mut shares: Vec<(String, f64)> =
        ticks.into_iter().map(percent).filter(|(_, percent)| *percent >= OTHERS_PERCENT_MIN).collect();
    shares.sort_indirect_by(|(_, one), (_, other)| other.total_cmp(one));
    shares.truncate(OTHERS_MAX);
    shares
}

/// A small file's content; empty on error.
fn read(file: &str) -> String {
    fs::read_to_string(file).unwrap_or_default().trim().to_owned()
}

/// The CPU model, which not every architecture reports.
fn processor(cpuinfo: &str) -> Option<String> {
    let name = cpuinfo.lines().find_map(|line| line.strip_prefix("model name"))?;
    Some(name.trim_start_matches([' ', '\t', ':']).to_owned())
}

/// The policy and niceness of a thread, from its `stat`. Threads that it makes inherit them.
fn scheduling(stat: &str) -> Option<String> {
    // Fields are numbered as in proc(5); field 3 is the first after the name.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).copied();
    let (nice, priority) = (field(19)?, field(40)?);
    Some(match field(41)? {
        "0" => format!("SCHED_OTHER, nice {nice}"),
        "1" => format!("SCHED_FIFO, priority {priority}"),
        "2" => format!("SCHED_RR, priority {priority}"),
        "3" => format!("SCHED_BATCH, nice {nice}"),
        "5" => "SCHED_IDLE".to_owned(),
        "6" => "SCHED_DEADLINE".to_owned(),
        other => format!("policy {other}"),
    })
}

/// File system and device of a directory, with the name of the disk where it has one.
fn disk(mounts: &str, directory: &Path) -> Option<String> {
    let mounts = mounts.lines().filter_map(|line| {
        let (mount, source) = line.split_once(" - ")?;
        let mount: Vec<&str> = mount.split(' ').collect();
        let place = ESCAPES
            .iter()
            .fold((*mount.get(4)?).to_owned(), |place, (escape, character)| place.replace(escape, character));
        let mut source = source.split(' ');
        directory.starts_with(&place).then_some((place.len(), mount[2], source.next()?, source.next()?))
    });
    // The last mount on a mount point hides earlier ones.
    let (_, number, system, device) = mounts.max_by_key(|(length, ..)| *length)?;
    // The first is of a whole disk, the second of a partition.
    let models =
        ["device/model", "../device/model"].map(|file| read(&format!("/sys/dev/block/{number}/{file}")));
    let model = models.into_iter().find(|model| !model.is_empty());
    Some(format!("{system} on {device}{}", model.map_or(String::new(), |model| format!(" ({model})"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_reports_its_properties_and_load() {
        let environment = Environment::here("evenkeel 1".to_owned());
        assert!(environment.processors > 0 && environment.memory_mib > 0, "{environment:?}");
        assert!(
            !environment.kernel.is_empty() && environment.scheduling.contains("SCHED"),
            "{environment:?}"
        );
        let mut watch = Watch::new();
        assert!(watch.taken(Duration::from_secs(1)).is_some());
        assert_eq!(watch.taken(Duration::ZERO), Some(Duration::ZERO));
        assert!(watch.others().len() <= OTHERS_MAX);
        assert!(!programs().contains_key(&std::process::id()));
    }

    #[test]
    fn the_disk_is_that_of_the_deepest_mount() {
        let mounts = "21 1 0:98 / / rw - ext4 /dev/a rw\n\
                      22 21 0:99 / /data rw,noatime shared:1 - xfs /dev/b rw\n\
                      23 21 0:99 / /data\\040sets rw - btrfs /dev/c rw\n\
                      24 21 0:99 / /data rw - tmpfs none rw\n\
                      no mount";
        let of = |directory: &str| disk(mounts, Path::new(directory)).unwrap();
        assert_eq!(of("/dat"), "ext4 on /dev/a");
        assert_eq!(of("/data/run"), "tmpfs on none");
        assert_eq!(of("/data sets/run"), "btrfs on /dev/c");
        assert_eq!(disk("", Path::new("/")), None);
    }

    #[test]
    fn policies_have_their_names() {
        let stat = |nice, priority, policy| {
            let mut fields = vec!["0"; 50];
            (fields[16], fields[37], fields[38]) = (nice, priority, policy);
            format!("7 (a ) b) {}", fields.join(" "))
        };
        assert_eq!(scheduling(&stat("-5", "0", "0")).unwrap(), "SCHED_OTHER, nice -5");
        assert_eq!(scheduling(&stat("0", "50", "1")).unwrap(), "SCHED_FIFO, priority 50");
        assert_eq!(scheduling("7 (short) S 1"), None);
    }

    #[test]
    fn processors_have_a_name_or_none() {
        assert_eq!(
            processor("processor\t: 0\nmodel name\t: Some CPU @ 2 GHz\n").unwrap(),
            "Some CPU @ 2 GHz"
        );
        assert_eq!(processor("processor\t: 0\n"), None);
    }

    #[test]
    fn the_busiest_programs_stand_first_with_all_their_processes() {
        let look = |all: &[(u32, &str, u64)]| -> SortedMap<u32, Program> {
            let program = |(process, name, ticks): &(u32, &str, u64)| {
                (*process, Program { name: (*name).to_owned(), ticks: *ticks })
            };
            all.iter().map(program).collect()
        };
        let before =
            look(&[(1, "node", 1_000), (2, "node", 0), (3, "idle", 7), (4, "gone", 7), (5, "old", 900)]);
        // PID 5 has been reused.
        let after = look(&[(1, "node", 1_010), (2, "node", 20), (3, "idle", 7), (5, "new", 50)]);
        let found = busiest(&before, &after, Duration::from_secs(2));
        assert_eq!(found, [("new".to_owned(), 25.0), ("node".to_owned(), 15.0)]);
    }
}
