//! The library that slows the clocks of processes under callgrind, for `evenkeel bench cost --instructions`.
//!
//! Callgrind runs a program about a hundred times slower. On a real clock, heartbeats would then cost as much as the
//! requests, timers would fire between any two of them, and leaders would lose their leases.
//!
//! `COST_CLOCK` names a file with the [`Schedule`] that all processes share. Only the calls with which Evenkeel's portable
//! backend, tokio and std wait are stretched. Any other wait ends early.

#![expect(unsafe_code, reason = "interposes C functions, only in processes that a benchmark starts")]

use std::ffi::{CStr, c_char, c_int, c_long};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{LazyLock, OnceLock};
use std::{array, env, mem, ptr};

const SECOND_NS: i64 = 1_000_000_000;
const RTLD_NEXT: isize = -1;
const PROT_READ: c_int = 1;
const MAP_SHARED: c_int = 1;
const CLOCK_MONOTONIC: c_int = 1;
/// The clocks with a fixed id.
const CLOCK_COUNT: usize = 12;
/// The CPU time of this process and thread. The clocks of others have negative ids.
const CPU_CLOCKS: [c_int; 2] = [2, 3];
const SYS_FUTEX: c_long = if cfg!(target_arch = "x86_64") { 202 } else { 98 };
/// The operation with which std waits until a time of the monotonic clock.
const FUTEX_WAIT_BITSET_PRIVATE: c_int = 9 | 128;

#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Timespec {
    seconds: i64,
    nanoseconds: i64,
}

impl Timespec {
    fn from_ns(total: i64) -> Timespec {
        Timespec { seconds: total / SECOND_NS, nanoseconds: total % SECOND_NS }
    }

    fn ns(self) -> i64 {
        self.seconds.saturating_mul(SECOND_NS).saturating_add(self.nanoseconds)
    }
}

/// When the clocks slow down, on the real monotonic clock, and by what factor.
#[repr(C)]
struct Schedule {
    startup_slowdown: i64,
    counting_slowdown: i64,
    startup_ns: i64,
    /// `i64::MAX` until the startup is over.
    counting_ns: AtomicI64,
}

impl Schedule {
    /// How far the slow clocks are behind at this real time.
    fn lag_ns(&self, real_ns: i64) -> i64 {
        let end_of_startup_ns = self.counting_ns.load(Ordering::Relaxed).min(real_ns);
        let starting_ns = end_of_startup_ns - self.startup_ns;
        let counting_ns = real_ns - end_of_startup_ns;
        let slow_ns = starting_ns / self.startup_slowdown + counting_ns / self.counting_slowdown;
        starting_ns + counting_ns - slow_ns
    }

    fn slowdown(&self) -> i64 {
        match self.counting_ns.load(Ordering::Relaxed) {
            i64::MAX => self.startup_slowdown,
            _ => self.counting_slowdown,
        }
    }
}

static SCHEDULE: LazyLock<&Schedule> = LazyLock::new(|| {
    let path = env::var_os("COST_CLOCK").expect("COST_CLOCK is set");
    let file = File::open(path).expect("COST_CLOCK names a file");
    // SAFETY: a new mapping at an address of the kernel's choice changes no existing memory.
    let address = unsafe { mmap(0, size_of::<Schedule>(), PROT_READ, MAP_SHARED, file.as_raw_fd(), 0) };
    assert_ne!(address, usize::MAX, "the schedule can be mapped");
    // SAFETY: the mapping is aligned, large enough and never removed.
    unsafe { &*(address as *const Schedule) }
});

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> usize;
    fn mmap(address: usize, bytes: usize, protection: c_int, flags: c_int, file: c_int, offset: i64)
    -> usize;
}

/// Finds libc's function of this name, whose pointer type must be `F`.
unsafe fn original<F: Copy>(cache: &OnceLock<F>, name: &CStr) -> F {
    *cache.get_or_init(|| {
        // SAFETY: the name ends with a NUL.
        let address = unsafe { dlsym(RTLD_NEXT, name.as_ptr()) };
        // SAFETY: the caller has given the function's type.
        unsafe { mem::transmute_copy(&address) }
    })
}

/// The real time of a clock, unless it does not exist.
fn real_ns(clock: c_int) -> Option<i64> {
    static ORIGINAL: OnceLock<extern "C" fn(c_int, &mut Timespec) -> c_int> = OnceLock::new();
    // SAFETY: that is its signature.
    let clock_gettime = unsafe { original(&ORIGINAL, c"clock_gettime") };
    let mut time = Timespec::default();
    (clock_gettime(clock, &mut time) == 0).then(|| time.ns())
}

fn monotonic_ns() -> i64 {
    real_ns(CLOCK_MONOTONIC).expect("Linux has this clock")
}

/// How far each clock is ahead of the monotonic one. All follow from one reading of that: if a thread were preempted
/// between two readings, its slow clock would go back.
static OFFSETS_NS: LazyLock<[Option<i64>; CLOCK_COUNT]> = LazyLock::new(|| {
    array::from_fn(|clock| match clock as c_int {
        CLOCK_MONOTONIC => Some(0),
        clock if CPU_CLOCKS.contains(&clock) => None,
        clock => Some(real_ns(clock)? - monotonic_ns()),
    })
});

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: &mut Timespec) -> c_int {
    let slow_ns = match OFFSETS_NS.get(clock as usize) {
        Some(Some(offset_ns)) => {
            let now_ns = monotonic_ns();
            Some(offset_ns + now_ns - SCHEDULE.lag_ns(now_ns))
        }
        _ => real_ns(clock),
    };
    let Some(slow_ns) = slow_ns else { return -1 };
    *time = Timespec::from_ns(slow_ns);
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(epoll: c_int, events: usize, count: c_int, timeout_ms: c_int) -> c_int {
    static ORIGINAL: OnceLock<unsafe extern "C" fn(c_int, usize, c_int, c_int) -> c_int> = OnceLock::new();
    // SAFETY: that is its signature.
    let epoll_wait = unsafe { original(&ORIGINAL, c"epoll_wait") };
    let timeout_ms = timeout_ms.saturating_mul(SCHEDULE.slowdown() as c_int).max(-1);
    // SAFETY: the other arguments are the caller's.
    unsafe { epoll_wait(epoll, events, count, timeout_ms) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ppoll(polls: usize, count: usize, timeout: Option<&Timespec>, mask: usize) -> c_int {
    static ORIGINAL: OnceLock<unsafe extern "C" fn(usize, usize, Option<&Timespec>, usize) -> c_int> =
        OnceLock::new();
    // SAFETY: that is its signature.
    let ppoll = unsafe { original(&ORIGINAL, c"ppoll") };
    let timeout = timeout.map(|timeout| Timespec::from_ns(timeout.ns().saturating_mul(SCHEDULE.slowdown())));
    // SAFETY: the other arguments are the caller's.
    unsafe { ppoll(polls, count, timeout.as_ref(), mask) }
}

/// On the 64-bit Linux ABIs, variadic integers are passed like declared ones.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: usize,
    b: usize,
    c: usize,
    d: *const Timespec,
    e: usize,
    f: usize,
) -> c_long {
    static ORIGINAL: OnceLock<unsafe extern "C" fn(c_long, ...) -> c_long> = OnceLock::new();
    // SAFETY: that is its signature.
    let syscall = unsafe { original(&ORIGINAL, c"syscall") };
    let has_deadline = number == SYS_FUTEX && b as c_int == FUTEX_WAIT_BITSET_PRIVATE && !d.is_null();
    let deadline = has_deadline.then(|| {
        let now_ns = monotonic_ns();
        // SAFETY: the fourth argument of that operation points to its deadline.
        let wait_ns = unsafe { *d }.ns() - (now_ns - SCHEDULE.lag_ns(now_ns));
        Timespec::from_ns(wait_ns.max(0).saturating_mul(SCHEDULE.slowdown()).saturating_add(now_ns))
    });
    // SAFETY: the other arguments are the caller's.
    unsafe { syscall(number, a, b, c, deadline.as_ref().map_or(d, ptr::from_ref), e, f) }
}

#[used]
#[unsafe(link_section = ".init_array")]
static CONSTRUCTOR: extern "C" fn() = start;

/// Initialises what `syscall` needs before there is a second thread, which would wait for that by calling `syscall`.
extern "C" fn start() {
    const SYS_GETPID: c_long = if cfg!(target_arch = "x86_64") { 39 } else { 172 };
    LazyLock::force(&SCHEDULE);
    LazyLock::force(&OFFSETS_NS);
    // SAFETY: that call reads no argument.
    unsafe { syscall(SYS_GETPID, 0, 0, 0, ptr::null(), 0, 0) };
}
