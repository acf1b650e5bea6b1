//! Tests each check with good and bad values.

use super::*;

const LIMITS: Limits = Limits { memlock_bytes: 8 << 20, files: 1024 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Good,
    Poor,
    Fatal,
}
use State::{Fatal, Good, Poor};

/// Asserts a finding's severity and that its text contains all given strings.
fn check(finding: &Finding, state: State, texts: &[&str]) {
    let found = match &finding.fault {
        None => Good,
        Some(fault) if fault.is_fatal => Fatal,
        Some(_) => Poor,
    };
    let text = finding.to_string();
    assert_eq!((found, finding.is_fatal()), (state, state == Fatal), "{text}");
    for part in texts {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_finding_reads_as_sentences() {
    let text = locked_memory(256 << 10, false, 1).to_string();
    let expected = "locked memory: at most 256 KiB. No storage node can run here, except on the slower \
                    portable backend (io_backend = \"auto\"). Raise the limit to 8 MiB: \
                    LimitMEMLOCK= of a systemd unit, --ulimit memlock= of a container, ulimit -l of a shell";
    assert_eq!(text, expected);
    assert_eq!(open_files(u64::MAX, 1, 1).to_string(), "open files: no limit");
}

#[test]
fn old_kernels_are_named() {
    check(&kernel("6.18.44-fc"), Good, &["kernel: Linux 6.18.44-fc"]);
    check(&kernel("6.1.0"), Good, &[]);
    check(&kernel("10.0"), Good, &[]);
    check(&kernel(""), Good, &[]);
    check(&kernel("5.15.0-91-generic"), Poor, &["5.15", "Use Linux 6.1 or later"]);
}

#[test]
fn causes_of_blocked_io_uring_are_distinguished() {
    let open = Restrictions::default();
    let filtered = Restrictions { disabled: Some(0), is_filtered: true };
    let switched = |value| Restrictions { disabled: Some(value), is_filtered: true };
    check(&io_uring(None, switched(2), LIMITS), Good, &["works"]);
    let cases = [
        (libc::EPERM, switched(2), "Set kernel.io_uring_disabled to 0"),
        (libc::EPERM, switched(1), "the group that kernel.io_uring_group names"),
        (libc::EPERM, filtered, "Allow io_uring_setup"),
        (libc::ENOSYS, filtered, "Allow io_uring_setup"),
        (libc::ENOSYS, open, "Use Linux 6.1 or later, built with io_uring"),
        (libc::EPERM, open, "dmesg"),
        (libc::ENOMEM, open, "locked memory: at most 8 MiB"),
        (libc::ENOMEM, filtered, "run fewer cores"),
        (libc::EMFILE, filtered, "open files: at most 1024"),
    ];
    for (code, guards, texts) in cases {
        let error = io::Error::from_raw_os_error(code);
        check(&io_uring(Some(&error), guards, LIMITS), Fatal, &[&error.to_string(), texts]);
    }
}

#[test]
fn memlock_is_required_for_one_core_and_advised_for_all() {
    check(&locked_memory(8 << 20, false, 3), Good, &["at most 8 MiB"]);
    check(&locked_memory(u64::MAX, false, 64), Good, &["no limit"]);
    check(&locked_memory(8 << 20, false, 16), Poor, &["Raise the limit to 15 MiB"]);
    check(&locked_memory(8 << 20, true, 16), Good, &[]);
    check(&locked_memory(64 << 10, true, 1), Fatal, &["at most 64 KiB", "LimitMEMLOCK="]);
}

#[test]
fn the_open_file_limit_has_a_required_and_an_advised_minimum() {
    check(&open_files(1024, 161, 161), Good, &["at most 1024"]);
    check(&open_files(1024, 256, 8448), Poor, &["Raise the limit to 8448", "connection limit"]);
    check(&open_files(100, 161, 161), Fatal, &["at most 100", "LimitNOFILE="]);
}

#[test]
fn unprivileged_socket_buffers_are_too_small() {
    check(&socket_buffers(4 << 20, 4 << 20), Good, &["4 MiB to receive, 4 MiB to send"]);
    let advice = "Set net.core.rmem_max and net.core.wmem_max to 4194304";
    check(&socket_buffers(212_992, 212_992), Poor, &["208 KiB to receive", advice]);
    check(&socket_buffers(4 << 20, 212_992), Poor, &["208 KiB to send"]);
}

#[test]
fn each_shard_needs_a_cpu() {
    check(&processors(8, 8, 8), Good, &["8, for 8 shards"]);
    check(&processors(2, 2, 0), Good, &["processors: 2"]);
    assert_eq!(processors(2, 2, 1).measured, "2, for 1 shard");
    check(&processors(4, 4, 8), Poor, &["4, for 8 shards", "a machine with 8 CPUs"]);
    check(&processors(16, 2, 8), Poor, &["16, with a quota of 2", "CPUQuota="]);
    check(&processors(16, 8, 8), Good, &["with a quota of 8"]);
}

#[test]
fn settings_that_overcommit_memory_are_reported() {
    check(
        &memory(16 << 30, 16 << 30, "--memory-mib"),
        Good,
        &["16 GiB, of which --memory-mib may use 16 GiB"],
    );
    check(&memory(1536 << 20, 2 << 30, "--memory-mib"), Fatal, &["1536 MiB", "2 GiB", "Lower --memory-mib"]);
}

#[test]
fn the_clock_must_be_fast_and_synchronised() {
    check(&clock_source("tsc", "tsc kvm-clock", 25), Good, &["tsc, read in 25 ns"]);
    check(
        &clock_source("hpet", "tsc hpet acpi_pm", 1200),
        Poor,
        &["1200 ns", "Write tsc to", "clocksource=tsc"],
    );
    check(&clock_source("xen", "xen", 900), Poor, &["dmesg"]);
    check(&clock_source("tsc", "tsc", 900), Poor, &["dmesg"]);
    check(&time_service(Some(true)), Good, &[]);
    check(&time_service(None), Good, &["unknown: blocked"]);
    check(&time_service(Some(false)), Poor, &["chrony"]);
}

#[test]
fn slow_wake_ups_and_syncs_are_reported_with_their_latency() {
    let us = Duration::from_micros;
    check(&wake_ups(us(60), "6.18.44"), Good, &["0.06 ms"]);
    check(&wake_ups(us(10_000), "6.1.9"), Poor, &["10.00 ms", "Linux 6.1.9 wakes io_uring programs late"]);
    check(&flushes(us(250), us(90_000)), Good, &["median 0.25 ms, tail 90.00 ms"]);
    check(&flushes(us(8_000), us(9_000)), Poor, &["8.00 ms", "SSD"]);
}

#[test]
fn a_directory_must_take_direct_io_and_be_writable() {
    let path = Path::new("/data");
    check(&data_directory(path, false), Good, &["/data supports direct I/O"]);
    check(&data_directory(path, true), Poor, &["/data is in memory", "lost on power failure"]);
    let error = io::Error::from_raw_os_error;
    check(&unusable_directory(path, &error(libc::EMFILE)), Fatal, &["ulimit -n"]);
    assert!(exhausted(&error(libc::EAGAIN)).contains("ulimit -u"));
    check(&no_direct_io(path, &error(libc::EINVAL)), Fatal, &["file system of /data", "ext4 or xfs"]);
    let cases = [
        (libc::ENOSPC, "Free up disk space"),
        (libc::EACCES, "Give this process's user"),
        (libc::EIO, "Choose another"),
    ];
    for (code, remedy) in cases {
        check(&unusable_directory(path, &error(code)), Fatal, &["/data cannot be used", remedy]);
    }
}
