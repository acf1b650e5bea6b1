//! What a machine may lack that a node or a router needs: the one table of findings.
//!
//! Each function judges values that others have read. Its sentences are the same wherever they appear: in `evenkeel
//! doctor`, in the error of a start that fails, and in the log.

use crate::{
    limits::{
        CLOCK_READING_SLOW_NS, FLUSH_SLOW_MS, KERNEL_OLDEST, MEMLOCK_BYTES_MIN, MEMLOCK_BYTES_USUAL,
        PINNED_BYTES, SOCKET_BUFFER_BYTES, WAKE_UP_SLOW_MS,
    },
    system::Limits,
};
use evenkeel_units::size::integer_size;
use std::{fmt, io, path::Path, time::Duration};

const NO_NODE: &str = "No storage node can run here";
const NO_CORE: &str = "The node cannot start another core";
const NO_DATA: &str = "No storage node can keep its data there";
const RAISE_MEMLOCK: &str =
    "LimitMEMLOCK= of a systemd unit, --ulimit memlock= of a container, ulimit -l of a shell";
const RAISE_FILES: &str =
    "LimitNOFILE= of a systemd unit, --ulimit nofile= of a container, ulimit -n of a shell";
/// Clock sources that a process reads without a system call, best first.
const FAST_CLOCKS: [&str; 3] = ["tsc", "arch_sys_counter", "kvm-clock"];

/// One thing that was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// What it is, for example `open files`.
    pub subject: &'static str,
    /// What was found.
    pub measured: String,
    /// What is wrong with that, if anything.
    pub fault: Option<Fault>,
}

/// What is wrong with a machine. Both texts are sentences without their full stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Whether a process cannot start because of this, or stops working some day. Otherwise it works, only worse.
    pub is_fatal: bool,
    /// What follows.
    pub consequence: &'static str,
    /// What to do.
    pub remedy: String,
}

/// What may keep io_uring from a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Guards {
    /// The value of `kernel.io_uring_disabled`, if the kernel has it.
    pub disabled: Option<u32>,
    /// Whether a seccomp filter looks at the system calls of the process.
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

    /// Whether something will not work because of this.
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

/// The kernel, by its release.
pub fn kernel(release: &str) -> Finding {
    let found = Finding::good("kernel", format!("Linux {release}"));
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map_while(|part| part.parse::<u32>().ok());
    match (numbers.next(), numbers.next()) {
        (Some(major), Some(minor)) if (major, minor) < KERNEL_OLDEST => {
            let (major, minor) = KERNEL_OLDEST;
            let remedy = format!("Use Linux {major}.{minor} or later");
            found.poor("Evenkeel is not tested on a kernel this old, and may be slow there", remedy)
        }
        _ => found,
    }
}

/// What the kernel said when it was asked for a ring, if it refused.
pub fn io_uring(refused: Option<&io::Error>, guards: Guards, limits: Limits) -> Finding {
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
        (_, Guards { disabled: Some(2), .. }) => {
            found("; kernel.io_uring_disabled is 2").fatal(NO_NODE, switch_on())
        }
        (_, Guards { disabled: Some(1), .. }) => {
            let remedy = format!(
                "{}. Or put the user of this process into the group that kernel.io_uring_group names",
                switch_on()
            );
            found("; kernel.io_uring_disabled is 1").fatal(NO_NODE, remedy)
        }
        (_, Guards { is_filtered: true, .. }) => found("; a seccomp filter is active").fatal(
            NO_NODE,
            "Allow io_uring_setup, io_uring_enter and io_uring_register in the seccomp profile of the container, or in \
             SystemCallFilter= of the systemd unit",
        ),
        (Some(libc::ENOSYS), _) => found("").fatal(NO_NODE, "Use Linux 6.1 or later, built with io_uring"),
        _ => found("").fatal(NO_NODE, "Check the kernel log (dmesg) for the cause"),
    }
}

/// The limit for locked memory. `is_exempt` says whether the kernel lets this process lock more for its rings.
pub fn locked_memory(limit_bytes: u64, is_exempt: bool, cores: usize) -> Finding {
    let found = Finding::good("locked memory", most(limit_bytes, integer_size));
    let wanted = PINNED_BYTES as u64 * cores as u64;
    let remedy =
        || format!("Raise the limit to {}: {RAISE_MEMLOCK}", integer_size(wanted.max(MEMLOCK_BYTES_USUAL)));
    if limit_bytes < MEMLOCK_BYTES_MIN {
        found.fatal(NO_NODE, remedy())
    } else if limit_bytes < wanted && !is_exempt {
        found.poor("Some cores cannot register their WAL buffers, so writes use more CPU", remedy())
    } else {
        found
    }
}

/// The limit for open files: how many a process cannot do without, and how many it may want.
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

/// The buffers that a core's socket is given.
pub fn socket_buffers(receive_bytes: usize, send_bytes: usize) -> Finding {
    let (receive, send) = (integer_size(receive_bytes as u64), integer_size(send_bytes as u64));
    let found = Finding::good("socket buffers", format!("{receive} to receive, {send} to send"));
    if receive_bytes.min(send_bytes) >= SOCKET_BUFFER_BYTES {
        return found;
    }
    found.poor(
        "Under load, datagrams are dropped and retransmitted, which delays requests",
        sysctl(&format!("net.core.rmem_max and net.core.wmem_max to {SOCKET_BUFFER_BYTES}")),
    )
}

/// The processors that a process may use, how many of them a control group's quota grants it, and how many shards want
/// one each.
pub fn processors(allowed: usize, granted: usize, shards: usize) -> Finding {
    let has_quota = granted < allowed;
    let there = match has_quota {
        true => format!("{allowed}, with a quota of {granted}"),
        false => allowed.to_string(),
    };
    let wanted = match shards {
        0 => String::new(),
        1 => ", for 1 shard".to_owned(),
        _ => format!(", for {shards} shards"),
    };
    let found = Finding::good("processors", there + &wanted);
    if shards <= granted {
        return found;
    }
    let remedy = match has_quota {
        true => format!("Raise the quota to {shards}: CPUQuota= of a systemd unit, --cpus of a container"),
        false => format!("Use a machine with {shards} CPUs, or create a new node with fewer shards"),
    };
    found.poor("Shards compete for CPUs, which delays requests", remedy)
}

/// The memory that a process may use, and how much of it the named settings give away.
pub fn memory(allowed_bytes: u64, given_bytes: u64, settings: &str) -> Finding {
    let (allowed, given) = (integer_size(allowed_bytes), integer_size(given_bytes));
    let found = Finding::good("memory", format!("{allowed}, of which {settings} may use {given}"));
    if given_bytes <= allowed_bytes {
        return found;
    }
    let remedy = format!("Lower {settings}, or give the process more memory");
    found.fatal("The kernel kills the process when it runs out of memory", remedy)
}

/// The kernel's clock source, the others that it has, and how long it takes to read the clock.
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

/// Whether a time service keeps the clock right; `None` if the kernel does not say.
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

/// How long it takes until an idle core hears of a packet.
pub fn wake_ups(median: Duration, kernel: &str) -> Finding {
    let found = Finding::good("wake-ups", format!("{} for a packet to wake an idle core", spent(median)));
    if median <= Duration::from_millis(WAKE_UP_SLOW_MS) {
        return found;
    }
    let remedy = format!(
        "Check again while the CPUs are idle. If it is still slow, Linux {kernel} wakes io_uring programs \
         late: use another kernel, for example 6.18.44"
    );
    found.poor("Every request to an idle core takes at least that much longer", remedy)
}

/// A directory that takes direct IO.
pub fn data_directory(directory: &Path, is_in_memory: bool) -> Finding {
    let directory = directory.display();
    match is_in_memory {
        false => Finding::good("data directory", format!("{directory} supports direct IO")),
        true => Finding::good("data directory", format!("{directory} is in memory"))
            .poor("Its data is lost on power failure", "Choose a directory on a disk"),
    }
}

/// A directory whose file system refuses direct IO.
pub fn no_direct_io(directory: &Path, refused: &io::Error) -> Finding {
    let measured =
        format!("the file system of {} does not support direct IO ({refused})", directory.display());
    Finding::good("data directory", measured).fatal(NO_DATA, "Choose a directory on ext4 or xfs")
}

/// A directory in which files cannot be made or written.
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
        _ => found.fatal(NO_DATA, "Choose another directory, or remove the cause"),
    }
}

/// How long the disk takes to make a block durable.
pub fn flushes(median: Duration, tail: Duration) -> Finding {
    let measured = format!("median {}, tail {}", spent(median), spent(tail));
    let found = Finding::good("flushes", measured);
    if median <= Duration::from_millis(FLUSH_SLOW_MS) {
        return found;
    }
    found.poor(
        "Every write waits for flushes, and takes at least that long",
        "Use a dedicated SSD with power-loss protection",
    )
}

fn sysctl(setting: &str) -> String {
    format!("Set {setting} with sysctl, and persist it in a file in /etc/sysctl.d")
}

fn most(limit: u64, shown: impl Fn(u64) -> String) -> String {
    if limit == u64::MAX { "no limit".to_owned() } else { format!("at most {}", shown(limit)) }
}

fn spent(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests;
