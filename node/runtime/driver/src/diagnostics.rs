//! Host environment checks for nodes and routers.
//!
//! Each function evaluates values read by its caller. `evenkeel doctor`, startup errors and the log share these
//! messages.

use crate::{
    backend::IoBackend,
    device::DeviceQueue,
    limits::{
        CLOCK_READING_SLOW_NS, KERNEL_MIN, MEMLOCK_BYTES_DEFAULT, MEMLOCK_BYTES_MIN, PINNED_BYTES,
        SYNC_SLOW_MS, WAKE_UP_SLOW_MS,
    },
    system::Limits,
};
use evenkeel_congestion::SOCKET_BUFFER_BYTES;
use evenkeel_model::text::size::integer_size;
use std::{fmt, io, path::Path, time::Duration};

const NO_NODE: &str =
    "No storage node can run here, except on the slower portable backend (io_backend = \"auto\")";
const PORTABLE: &str = "Nodes use the portable I/O backend, which is as durable but slower";
const NO_CORE: &str = "The node cannot start another core";
const NO_DATA: &str = "No storage node can keep its data there";
const RAISE_MEMLOCK: &str =
    "LimitMEMLOCK= of a systemd unit, --ulimit memlock= of a container, ulimit -l of a shell";
const RAISE_FILES: &str =
    "LimitNOFILE= of a systemd unit, --ulimit nofile= of a container, ulimit -n of a shell";
const RAISE_THREADS: &str = "TasksMax= of a systemd unit, --pids-limit of a container, ulimit -u of a shell";
/// Clock sources that a process reads without a system call, best first.
const FAST_CLOCKS: [&str; 3] = ["tsc", "arch_sys_counter", "kvm-clock"];

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What was checked, such as `open files`.
    pub subject: &'static str,
    /// The observed value.
    pub measured: String,
    pub fault: Option<Fault>,
}

/// A problem with the host. Both texts are sentences without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Whether this prevents startup or eventually causes a failure, rather than only degrading service.
    pub is_fatal: bool,
    /// The impact.
    pub consequence: &'static str,
    /// How to fix it.
    pub remedy: String,
}

/// Settings that may block io_uring.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// The value of `kernel.io_uring_disabled`, if the kernel has it.
    pub disabled: Option<u32>,
    /// Whether a seccomp filter is active.
    pub is_filtered: bool,
}

impl Finding {
    fn good(subject: &'static str, measured: impl Into<String>) -> Finding {
        Finding { subject, measured: measured.into(), fault: None }
    }

    fn poor(self, consequence: &'static str, remedy: impl Into<String>) -> Finding {
        Finding { fault: Some(Fault { is_fatal: false, consequence, remedy: remedy.into() }), ..self }
    }

    fn fatal(self, consequence: &'static str, remedy: impl Into<String>) -> Finding {
        Finding { fault: Some(Fault { is_fatal: true, consequence, remedy: remedy.into() }), ..self }
    }

    /// This finding about io_uring, for a process that can do without.
    pub(crate) fn with_fallback(self) -> Finding {
        match self.fault.clone() {
            Some(fault) if fault.is_fatal => self.poor(PORTABLE, fault.remedy),
            _ => self,
        }
    }

    pub fn is_fatal(&self) -> bool {
        self.fault.as_ref().is_some_and(|fault| fault.is_fatal)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject, self.measured)?;
        match &self.fault {
            Some(fault) => write!(f, ". {}. {}", fault.consequence, fault.remedy),
            None => Ok(()),
        }
    }
}

pub fn kernel(release: &str) -> Finding {
    let found = Finding::good("kernel", format!("Linux {release}"));
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse::<u32>().ok());
    match (numbers.next(), numbers.next()) {
        (Some(major), Some(minor)) if (major, minor) < KERNEL_MIN => {
            let (major, minor) = KERNEL_MIN;
            let remedy = format!("Use Linux {major}.{minor} or later");
            found.poor("Evenkeel is not tested on a kernel this old, and may be slow there", remedy)
        }
        _ => found,
    }
}

/// Checks io_uring availability, given the ring creation error, if any.
pub fn io_uring(refused: Option<&io::Error>, guards: Restrictions, limits: Limits) -> Finding {
    let subject = "io_uring";
    let Some(error) = refused else { return Finding::good(subject, "works") };
    let found = |cause: &str| Finding::good(subject, format!("{error}{cause}"));
    let switch_on = || sysctl("kernel.io_uring_disabled to 0");
    match (error.raw_os_error(), guards) {
        (Some(libc::ENOMEM), _) => {
            let limit = most(limits.memlock_bytes, integer_size);
            let remedy = format!("Raise the limit ({RAISE_MEMLOCK}), or run fewer cores");
            found(&format!("; locked memory: {limit}")).fatal(NO_CORE, remedy)
        }
        (Some(libc::EMFILE), _) => {
            let limit = most(limits.files, |files| files.to_string());
            found(&format!("; open files: {limit}")).fatal(NO_CORE, format!("Raise the limit: {RAISE_FILES}"))
        }
        (_, Restrictions { disabled: Some(2), .. }) => {
            found("; kernel.io_uring_disabled is 2").fatal(NO_NODE, switch_on())
        }
        (_, Restrictions { disabled: Some(1), .. }) => {
            let remedy = format!(
                "{}. Or put the user of this process into the group that kernel.io_uring_group names",
                switch_on()
            );
            found("; kernel.io_uring_disabled is 1").fatal(NO_NODE, remedy)
        }
        (_, Restrictions { is_filtered: true, .. }) => found("; a seccomp filter is active").fatal(
            NO_NODE,
            "Allow io_uring_setup, io_uring_enter and io_uring_register in the seccomp profile of the container, or in \
             SystemCallFilter= of the systemd unit",
        ),
        (Some(libc::ENOSYS), _) => found("").fatal(NO_NODE, "Use Linux 6.1 or later, built with io_uring"),
        _ => found("").fatal(NO_NODE, "Check the kernel log (dmesg) for the cause"),
    }
}

/// io_uring is switched off by the configuration.
pub fn io_uring_unused(backend: IoBackend) -> Finding {
    Finding::good("io_uring", format!("not used: io_backend is \"{backend}\""))
        .poor(PORTABLE, "For the lowest latency, set io_backend to \"io_uring\"")
}

/// Checks the memlock limit. `is_exempt` means that the process's rings may exceed it.
pub fn locked_memory(limit_bytes: u64, is_exempt: bool, cores: usize) -> Finding {
    let found = Finding::good("locked memory", most(limit_bytes, integer_size));
    let wanted = PINNED_BYTES as u64 * cores as u64;
    let remedy =
        || format!("Raise the limit to {}: {RAISE_MEMLOCK}", integer_size(wanted.max(MEMLOCK_BYTES_DEFAULT)));
    if limit_bytes < MEMLOCK_BYTES_MIN {
        found.fatal(NO_NODE, remedy())
    } else if limit_bytes < wanted && !is_exempt {
        found.poor("Some cores cannot register their WAL buffers, so writes use more CPU", remedy())
    } else {
        found
    }
}

/// Checks the open file limit against the required and desired counts.
pub fn open_files(limit: u64, least: u64, wanted: u64) -> Finding {
    let found = Finding::good("open files", most(limit, |files| files.to_string()));
    let remedy = || format!("Raise the limit to {wanted}: {RAISE_FILES}");
    if limit < least {
        found.fatal(
            "The process will run out of file descriptors, and writes or connections will fail",
            remedy(),
        )
    } else if limit < wanted {
        found.poor("The configured connection limit cannot be reached", remedy())
    } else {
        found
    }
}

pub fn socket_buffers(receive_bytes: usize, send_bytes: usize) -> Finding {
    let receive = integer_size(receive_bytes as u64);
    let send = integer_size(send_bytes as u64);
    let found = Finding::good("socket buffers", format!("{receive} to receive, {send} to send"));
    if receive_bytes.min(send_bytes) >= SOCKET_BUFFER_BYTES {
        return found;
    }
    found.poor(
        "Under load, datagrams are dropped and retransmitted, which delays requests",
        sysctl(&format!("net.core.rmem_max and net.core.wmem_max to {SOCKET_BUFFER_BYTES}")),
    )
}

/// Checks the allowed CPUs and the cgroup CPU quota against the shards, which need one CPU each.
pub fn processors(allowed: usize, granted: usize, shards: usize) -> Finding {
    let has_quota = granted < allowed;
    let there = if has_quota { format!("{allowed}, with a quota of {granted}") } else { allowed.to_string() };
    let wanted = match shards {
        0 => String::new(),
        1 => ", for 1 shard".to_owned(),
        _ => format!(", for {shards} shards"),
    };
    let found = Finding::good("processors", there + &wanted);
    if shards <= granted {
        return found;
    }
    let remedy = if has_quota {
        format!("Raise the quota to {shards}: CPUQuota= of a systemd unit, --cpus of a container")
    } else {
        format!("Use a machine with {shards} CPUs, or create a new node with fewer shards")
    };
    found.poor("Shards compete for CPUs, which delays requests", remedy)
}

/// Checks the memory limit against the total that the named settings allocate.
pub fn memory(allowed_bytes: u64, given_bytes: u64, settings: &str) -> Finding {
    let allowed = integer_size(allowed_bytes);
    let given = integer_size(given_bytes);
    let found = Finding::good("memory", format!("{allowed}, of which {settings} may use {given}"));
    if given_bytes <= allowed_bytes {
        return found;
    }
    let remedy = format!("Lower {settings}, or give the process more memory");
    found.fatal("The kernel kills the process when it runs out of memory", remedy)
}

/// Checks the clock source, given the alternatives and the cost of reading it.
pub fn clock_source(name: &str, available: &str, reading_ns: u64) -> Finding {
    let found = Finding::good("clock source", format!("{name}, read in {reading_ns} ns"));
    if reading_ns <= CLOCK_READING_SLOW_NS {
        return found;
    }
    let is_better =
        |clock: &&str| *clock != name && available.split_whitespace().any(|other| other == *clock);
    let remedy = match FAST_CLOCKS.into_iter().find(is_better) {
        Some(better) => format!(
            "Write {better} to /sys/devices/system/clocksource/clocksource0/current_clocksource, and add \
             clocksource={better} to the kernel command line to persist it"
        ),
        None => "Check the kernel log (dmesg) for why no faster clock source is used".to_owned(),
    };
    found.poor("Every request reads the clock many times, so latency increases", remedy)
}

/// Checks clock synchronisation; `None` means unknown.
pub fn time_service(is_synchronised: Option<bool>) -> Finding {
    let found = |measured: &str| Finding::good("time service", measured);
    match is_synchronised {
        None => found("unknown: blocked by a seccomp filter"),
        Some(true) => found("clock is synchronised"),
        Some(false) => found("none").poor(
            "The clock will drift until signed requests are rejected and certificates appear expired",
            "Run chrony or systemd-timesyncd on this machine; for a container, on its host",
        ),
    }
}

/// Checks an idle core's wake-up latency on packet arrival.
pub fn wake_ups(median: Duration, kernel: &str) -> Finding {
    let found = Finding::good("wake-ups", format!("{} for a packet to wake an idle core", time_text(median)));
    if median <= Duration::from_millis(WAKE_UP_SLOW_MS) {
        return found;
    }
    let remedy = format!(
        "Check again while the CPUs are idle. If it is still slow, Linux {kernel} wakes io_uring programs \
         late: use another kernel, for example 6.18.44"
    );
    found.poor("Every request to an idle core takes at least that much longer", remedy)
}

/// An error from creating a thread or a descriptor, with the limit that causes it.
pub(crate) fn exhausted(error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(libc::EAGAIN) => format!("{error}; raise the thread limit: {RAISE_THREADS}"),
        Some(libc::EMFILE) => format!("{error}; raise the limit: {RAISE_FILES}"),
        _ => error.to_string(),
    }
}

/// A directory that supports direct I/O.
pub fn data_directory(directory: &Path, is_in_memory: bool) -> Finding {
    let directory = directory.display();
    if is_in_memory {
        Finding::good("data directory", format!("{directory} is in memory"))
            .poor("Its data is lost on power failure", "Choose a directory on a disk")
    } else {
        Finding::good("data directory", format!("{directory} supports direct I/O"))
    }
}

/// A directory whose file system does not support direct I/O.
pub fn no_direct_io(directory: &Path, refused: &io::Error) -> Finding {
    let measured =
        format!("the file system of {} does not support direct I/O ({refused})", directory.display());
    Finding::good("data directory", measured)
        .fatal(NO_DATA, "Choose a directory on ext4 or xfs, or allow buffered I/O with io_backend = \"auto\"")
}

/// A directory that is used through the page cache.
pub fn buffered_io(directory: &Path) -> Finding {
    Finding::good("data directory", format!("{} is used with buffered I/O", directory.display())).poor(
        "Writes are as durable, but latency is less predictable",
        "For production, use direct I/O on ext4 or xfs",
    )
}

/// A directory in which files cannot be created or written.
pub fn unusable_directory(directory: &Path, refused: &io::Error) -> Finding {
    let found =
        Finding::good("data directory", format!("{} cannot be used ({refused})", directory.display()));
    match refused.kind() {
        io::ErrorKind::StorageFull => found.fatal(
            "New nodes cannot start there, and existing nodes serve only reads and deletes",
            "Free up disk space",
        ),
        io::ErrorKind::PermissionDenied => found.fatal(
            NO_DATA,
            "Give this process's user read and write permission, or choose another directory",
        ),
        _ if refused.raw_os_error() == Some(libc::EMFILE) => {
            found.fatal(NO_CORE, format!("Raise the limit: {RAISE_FILES}"))
        }
        _ => found.fatal(NO_DATA, "Choose another directory, or remove the cause"),
    }
}

/// Checks the disk's sync latency.
pub fn flushes(median: Duration, tail: Duration) -> Finding {
    let measured = format!("median {}, tail {}", time_text(median), time_text(tail));
    let found = Finding::good("flushes", measured);
    if median <= Duration::from_millis(SYNC_SLOW_MS) {
        return found;
    }
    found.poor(
        "Every write waits for an fsync, and takes at least that long",
        "Use a dedicated SSD with power-loss protection",
    )
}

/// Reports the depth of the queue behind a data directory.
pub fn queue_depth(queue: Option<&DeviceQueue>) -> Finding {
    let measured = match queue {
        Some(queue) => format!("{} on {}", queue.depth, queue.names.join(", ")),
        None => format!(
            "unknown; {} is assumed unless storage.drive_queue_depth is set",
            DeviceQueue::DEFAULT_DEPTH
        ),
    };
    Finding::good("queue depth", measured)
}

fn sysctl(setting: &str) -> String {
    format!("Set {setting} with sysctl, and persist it in a file in /etc/sysctl.d")
}

fn most(limit: u64, shown: impl Fn(u64) -> String) -> String {
    if limit == u64::MAX { "no limit".to_owned() } else { format!("at most {}", shown(limit)) }
}

fn time_text(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests;
