//! System call wrappers: resource limits, io_uring settings, file locks, socket buffers.
#![expect(unsafe_code, reason = "system calls that the standard library lacks")]

use std::{
    fs::File,
    io,
    ops::Range,
    os::fd::{AsRawFd, FromRawFd},
    path::Path,
};

/// Two clock reads count as simultaneous if at most this many ticks apart (a few microseconds on most CPUs). A larger
/// gap means that the thread was interrupted.
const SKEW_TICKS_MAX: u64 = 20_000;
/// Maximum attempts at a simultaneous read.
const READINGS_MAX: usize = 4;
/// The initial size of the descriptor table, which takes 8 bytes per entry. Eight times a router's default connections.
const DESCRIPTORS_RESERVED: u64 = 65_536;

/// The resource limits that a node depends on, after [`raise_limits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Memory that may be locked, in bytes; `u64::MAX` for no limit.
    pub memlock_bytes: u64,
    /// Maximum open files.
    pub files: u64,
}

/// Raises the soft limits for locked memory and open files to the hard ones, and grows the descriptor table. Call it
/// once, when a process starts. Limits that cannot be raised stay as they are; the result has the limits that now hold.
pub fn raise_limits() -> Limits {
    let limits = Limits { memlock_bytes: raise(libc::RLIMIT_MEMLOCK), files: raise(libc::RLIMIT_NOFILE) };
    reserve_descriptors(limits.files.min(DESCRIPTORS_RESERVED));
    limits
}

/// Makes all that this process and its children create private, whatever umask it inherited: directories get mode 0700
/// and files 0600. Only the umask also covers the files that libraries create. A directory's default ACL takes
/// precedence, so an operator can still share an archive with another account.
pub fn create_private_files() {
    // SAFETY: the call takes an integer and cannot fail.
    unsafe { libc::umask(0o077) };
}

/// Grows the descriptor table to `count` entries; it never shrinks. A failure is harmless, and ignored.
///
/// The kernel doubles the table on demand. In a process with threads it then waits for an RCU grace period, which blocks
/// every thread that needs a descriptor for about 10 ms. A new router would stall several times while its clients connect.
fn reserve_descriptors(count: u64) {
    let Ok(source) = event() else { return };
    let last = count.saturating_sub(1) as libc::c_int;
    // SAFETY: the descriptor is open and nothing else is passed but integers.
    let duplicate = unsafe { libc::fcntl(source.as_raw_fd(), libc::F_DUPFD_CLOEXEC, last) };
    if duplicate >= 0 {
        // SAFETY: the descriptor was just created and has no other owner.
        drop(unsafe { File::from_raw_fd(duplicate) });
    }
}

fn raise(resource: libc::__rlimit_resource_t) -> u64 {
    let Some(mut limit) = limit(resource) else { return 0 };
    if limit.rlim_cur < limit.rlim_max {
        let soft = limit.rlim_cur;
        limit.rlim_cur = limit.rlim_max;
        // SAFETY: the pointer is to a live, initialised structure of the right type.
        if unsafe { libc::setrlimit(resource, &raw const limit) } != 0 {
            limit.rlim_cur = soft;
        }
    }
    limit.rlim_cur
}

fn limit(resource: libc::__rlimit_resource_t) -> Option<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live, initialised structure of the right type.
    (unsafe { libc::getrlimit(resource, &raw mut limit) } == 0).then_some(limit)
}

/// Disables transparent huge pages. They inflate memory use, and a fault that zeroes one is a hundred times slower than
/// a normal one.
pub fn disable_huge_pages() {
    // SAFETY: this option takes integers only. A kernel without it has nothing to disable.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0) };
}

pub fn limits() -> Limits {
    let soft = |resource| limit(resource).map_or(0, |limit| limit.rlim_cur);
    Limits { memlock_bytes: soft(libc::RLIMIT_MEMLOCK), files: soft(libc::RLIMIT_NOFILE) }
}

/// How many more than `needed` files the process may open. Under a limit that is too low even for those, an eighth of it.
pub fn spare_files(needed: u64) -> usize {
    let files = limits().files;
    usize::try_from(files.saturating_sub(needed).max(files / 8)).unwrap_or(usize::MAX)
}

/// The value of `kernel.io_uring_disabled`, if the kernel has it.
pub fn io_uring_disabled() -> Option<u32> {
    std::fs::read_to_string("/proc/sys/kernel/io_uring_disabled").ok()?.trim().parse().ok()
}

/// Makes a system call that returns -1 on failure, again if a signal interrupts it.
pub fn retry_interrupted(mut call: impl FnMut() -> isize) -> io::Result<usize> {
    loop {
        match usize::try_from(call()).map_err(|_| io::Error::last_os_error()) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Pins the calling thread to one of [`processors`].
pub fn pin_thread(cpu: usize) -> io::Result<()> {
    // SAFETY: all-zero bytes are a valid `cpu_set_t`, a set of bits.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the set is initialised, and the index is bounds-checked.
    unsafe { libc::CPU_SET(cpu, &mut set) };
    // SAFETY: the pointer is to a live set of the size given; thread 0 is the caller.
    retry_interrupted(|| unsafe { libc::sched_setaffinity(0, size_of_val(&set), &raw const set) } as isize)
        .map(drop)
}

/// Evicts a file's clean pages from the page cache, where the file system allows.
pub fn evict_cached(file: &File) {
    // SAFETY: the descriptor is open and the call takes no pointers.
    unsafe { libc::posix_fadvise(file.as_raw_fd(), 0, 0, libc::POSIX_FADV_DONTNEED) };
}

/// A new eventfd that never blocks.
pub fn event() -> io::Result<File> {
    // SAFETY: eventfd takes no pointers.
    let event = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
    if event < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the descriptor was just created and has no other owner.
    Ok(unsafe { File::from_raw_fd(event) })
}

/// The kernel release, such as `6.12.90`; empty if unknown.
pub fn kernel_release() -> String {
    std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default().trim().to_owned()
}

/// Whether the kernel reports the file system as memory-backed.
pub fn is_memory_backed(path: &Path) -> bool {
    let kinds = [libc::TMPFS_MAGIC, 0x8584_58f6_u32 as i64];
    file_system(path).is_some_and(|status| kinds.contains(&status.f_type))
}

/// Free bytes available to unprivileged users; `None` if unknown.
pub fn free_bytes(path: &Path) -> Option<u64> {
    file_system(path).as_ref().map(available_bytes)
}

/// Blocks are counted in fragments. `f_bsize` is only the best size for a transfer, which is 1 MiB on virtiofs.
fn available_bytes(status: &libc::statfs) -> u64 {
    status.f_bavail.saturating_mul(status.f_frsize as u64)
}

fn file_system(path: &Path) -> Option<libc::statfs> {
    let file = File::open(path).ok()?;
    // SAFETY: all-zero bytes are a valid `statfs`, a structure of integers.
    let mut status: libc::statfs = unsafe { std::mem::zeroed() };
    // SAFETY: the descriptor is open and the pointer is to a live structure of the right type.
    let result = unsafe { libc::fstatfs(file.as_raw_fd(), &raw mut status) };
    (result == 0).then_some(status)
}

/// Nanoseconds since boot, including suspend, so that leases expire during it.
pub fn boot_ns() -> u64 {
    clock_ns(libc::CLOCK_BOOTTIME)
}

/// Reads [`boot_ns`] and a tick counter at the same moment.
pub fn boot_ns_with(ticks: fn() -> u64) -> (u64, u64) {
    let mut narrowest = (u64::MAX, u64::MAX, 0);
    for _ in 0..READINGS_MAX {
        let before = ticks();
        let now_ns = boot_ns();
        let width = ticks().wrapping_sub(before);
        narrowest = narrowest.min((width, now_ns, before));
        if width <= SKEW_TICKS_MAX {
            break;
        }
    }
    (narrowest.1, narrowest.2)
}

/// The calling thread's CPU time. This is a system call.
pub fn thread_cpu_ns() -> u64 {
    clock_ns(libc::CLOCK_THREAD_CPUTIME_ID)
}

fn clock_ns(clock: libc::clockid_t) -> u64 {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the pointer is to a live structure of the right type.
    let result = unsafe { libc::clock_gettime(clock, &raw mut now) };
    assert_eq!(result, 0, "every supported kernel has this clock");
    now.tv_sec.cast_unsigned() * 1_000_000_000 + now.tv_nsec.cast_unsigned()
}

/// Whether the system clock is synchronised; `None` if unknown.
pub fn is_clock_synchronised() -> Option<bool> {
    // SAFETY: all-zero bytes are a valid `timex`, a structure of integers. Without a mode, nothing is changed.
    let mut clock: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a live, initialised structure of the right type.
    let result = unsafe { libc::adjtimex(&raw mut clock) };
    (result >= 0).then_some(clock.status & libc::STA_UNSYNC == 0)
}

/// The CPU's timestamp counter, if invariant. It may keep running while a VM and its clocks are paused
/// ([`detects_pauses`]). Falls back to nanoseconds on the clock that excludes suspend.
pub fn ticks() -> u64 {
    #[cfg(target_arch = "x86_64")]
    if has_invariant_tsc() {
        // SAFETY: every processor of this kind has the instruction, and it touches no memory.
        return unsafe { core::arch::x86_64::_rdtsc() };
    }
    clock_ns(libc::CLOCK_MONOTONIC)
}

/// Whether this machine is known to notice its pauses. It asks only the CPU, so a container gets its host's answer.
#[cfg(target_arch = "x86_64")]
pub fn detects_pauses() -> bool {
    use core::arch::x86_64::__cpuid;
    const HAS_HYPERVISOR: u32 = 1 << 31;
    const HYPERVISOR_NAME: u32 = 0x4000_0000;
    let hypervisor = (__cpuid(1).ecx & HAS_HYPERVISOR != 0).then(|| {
        let name = __cpuid(HYPERVISOR_NAME);
        [name.ebx, name.ecx, name.edx].map(u32::to_le_bytes).concat()
    });
    counts_pauses(has_invariant_tsc(), hypervisor.as_deref())
}

/// aarch64 has no second clock. The only counter that Linux lets a process read, `CNTVCT_EL0`, is the source of the
/// kernel's clocks, so a hypervisor that hides a pause from them hides it from the counter too. A process also cannot
/// prove that there is no hypervisor.
#[cfg(not(target_arch = "x86_64"))]
pub fn detects_pauses() -> bool {
    false
}

/// Whether the timestamp counter runs during a pause. KVM derives it from the host's counter, which does not stop.
/// Other hypervisors may stop it with the guest.
#[cfg(target_arch = "x86_64")]
fn counts_pauses(is_invariant: bool, hypervisor: Option<&[u8]>) -> bool {
    is_invariant && hypervisor.is_none_or(|name| name == b"KVMKVMKVM\0\0\0")
}

#[cfg(target_arch = "x86_64")]
fn has_invariant_tsc() -> bool {
    use core::arch::x86_64::__cpuid;
    /// The CPUID leaf on power management. A bit in its fourth register shows that the counter's rate is constant.
    const POWER_MANAGEMENT: u32 = 0x8000_0007;
    const INVARIANT_COUNTER: u32 = 1 << 8;
    static IS_INVARIANT: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
        __cpuid(0x8000_0000).eax >= POWER_MANAGEMENT && __cpuid(POWER_MANAGEMENT).edx & INVARIANT_COUNTER != 0
    });
    *IS_INVARIANT
}

/// The CPUs that this process may use; empty if unknown.
pub fn processors() -> Vec<usize> {
    // SAFETY: all-zero bytes are a valid `cpu_set_t`, a set of bits.
    let mut allowed: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is to a live set of the size given; process 0 is the caller.
    if unsafe { libc::sched_getaffinity(0, size_of_val(&allowed), &raw mut allowed) } != 0 {
        return Vec::new();
    }
    // SAFETY: the set is initialised, and no number is beyond its size.
    (0..libc::CPU_SETSIZE as usize).filter(|cpu| unsafe { libc::CPU_ISSET(*cpu, &allowed) }).collect()
}

/// Reserves the blocks of a file, so that writes need not allocate them one by one.
pub fn allocate(file: &File, bytes: Range<u64>) -> io::Result<()> {
    fallocate(file, 0, bytes)
}

/// Frees the blocks of a byte range, keeping the file's length.
pub fn punch_hole(file: &File, bytes: Range<u64>) -> io::Result<()> {
    fallocate(file, libc::FALLOC_FL_PUNCH_HOLE | libc::FALLOC_FL_KEEP_SIZE, bytes)
}

fn fallocate(file: &File, mode: libc::c_int, bytes: Range<u64>) -> io::Result<()> {
    let offset = bytes.start.cast_signed();
    let length = (bytes.end - bytes.start).cast_signed();
    // SAFETY: the descriptor is open and nothing else is passed but integers.
    retry_interrupted(|| unsafe { libc::fallocate(file.as_raw_fd(), mode, offset, length) } as isize)
        .map(drop)
}

/// The holes of a file. Most file systems include blocks that are reserved but were never written.
pub fn holes(file: &File) -> io::Result<Vec<Range<u64>>> {
    let length = file.metadata()?.len();
    let seek = |from: u64, whence| {
        // SAFETY: the descriptor is open and nothing else is passed but integers.
        let call = || unsafe { libc::lseek(file.as_raw_fd(), from.cast_signed(), whence) } as isize;
        match retry_interrupted(call) {
            // There is none up to the end, or the file system does not know holes.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENXIO | libc::EINVAL)) => Ok(length),
            found => found.map(|offset| offset as u64),
        }
    };
    let mut holes = Vec::new();
    let mut start = seek(0, libc::SEEK_HOLE)?;
    while start < length {
        let end = seek(start, libc::SEEK_DATA)?;
        holes.push(start..end);
        start = seek(end, libc::SEEK_HOLE)?;
    }
    Ok(holes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn only_an_invariant_counter_on_bare_metal_or_kvm_counts_pauses() {
        for known in [None, Some(&b"KVMKVMKVM\0\0\0"[..])] {
            assert!(counts_pauses(true, known) && !counts_pauses(false, known), "{known:?}");
        }
        for other in [b"Microsoft Hv", b"VMwareVMware", b"XenVMMXenVMM", b"TCGTCGTCGTCG", &[0; 12]] {
            assert!(!counts_pauses(true, Some(other)), "{other:?}");
        }
    }

    #[test]
    fn the_allowed_cpus_are_known() {
        let processors = processors();
        assert!(processors.len() >= std::thread::available_parallelism().unwrap().get(), "{processors:?}");
        assert!(processors.is_sorted());
    }

    #[test]
    fn a_file_system_reports_free_space() {
        let directory = tempfile::tempdir().unwrap();
        assert!(free_bytes(directory.path()).is_some());
        assert_eq!(free_bytes(&directory.path().join("missing")), None);
    }

    #[test]
    fn limits_are_raised_to_the_hard_ones() {
        let raised = raise_limits();
        assert_eq!(raised, limits());
        assert_eq!(raised, raise_limits());
    }

    #[test]
    fn the_descriptor_table_is_grown_in_advance() {
        let expected = raise_limits().files.min(DESCRIPTORS_RESERVED);
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let entries = status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap();
        assert!(entries.trim().parse::<u64>().unwrap() >= expected, "{entries} of {expected}");
    }
}

#[cfg(test)]
mod free_space_tests {
    use super::*;

    #[test]
    fn free_space_is_counted_in_fragments() {
        let mut status = file_system(Path::new(".")).unwrap();
        (status.f_bavail, status.f_bsize, status.f_frsize) = (10, 1 << 20, 4096);
        assert_eq!(available_bytes(&status), 40_960);
    }
}
