//! The library that slows the clocks of processes under callgrind, for `evenkeel bench cost --instructions`.
//!
//! Callgrind runs a program about a hundred times slower. On a real clock, heartbeats would then cost as much as the
//! requests, timers would fire between any two of them, and leaders would lose their leases.
//!
//! `COST_CLOCK_ORIGIN` is the Unix time, in nanoseconds, from which the clocks of all processes run slowly. Only the calls
//! with which Evenkeel's portable backend, tokio and std wait are stretched. Any other wait ends early.

#![expect(unsafe_code, reason = "interposes C functions, only in processes that a benchmark starts")]

use std::ffi::{CStr, c_char, c_int, c_long};
use std::sync::{LazyLock, OnceLock};
use std::{env, mem, ptr};

/// A higher factor would lengthen the startup, which waits for elections.
const SLOWDOWN: i64 = 20;
const SECOND_NS: i64 = 1_000_000_000;
const RTLD_NEXT: isize = -1;
const CLOCK_REALTIME: c_int = 0;
const CLOCK_MONOTONIC: c_int = 1;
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

unsafe extern "C" {
    fn dlsym(handle: isize, name: *const c_char) -> usize;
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

/// The origin, on the monotonic clock.
static ORIGIN_NS: LazyLock<i64> = LazyLock::new(|| {
    let unix_ns = env::var("COST_CLOCK_ORIGIN").ok().and_then(|text| text.parse::<i64>().ok());
    let age_ns = real_ns(CLOCK_REALTIME).zip(unix_ns).map_or(0, |(now, origin)| now - origin);
    real_ns(CLOCK_MONOTONIC).unwrap_or_default() - age_ns
});

#[unsafe(no_mangle)]
extern "C" fn clock_gettime(clock: c_int, time: &mut Timespec) -> c_int {
    let origin_ns = *ORIGIN_NS;
    let Some(now_ns) = real_ns(clock) else { return -1 };
    let elapsed_ns = match clock {
        CLOCK_MONOTONIC => now_ns - origin_ns,
        _ if clock < 0 || CPU_CLOCKS.contains(&clock) => 0,
        _ => real_ns(CLOCK_MONOTONIC).unwrap_or(origin_ns) - origin_ns,
    };
    *time = Timespec::from_ns(now_ns - elapsed_ns + elapsed_ns / SLOWDOWN);
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(epoll: c_int, events: usize, count: c_int, timeout_ms: c_int) -> c_int {
    static ORIGINAL: OnceLock<unsafe extern "C" fn(c_int, usize, c_int, c_int) -> c_int> = OnceLock::new();
    // SAFETY: that is its signature.
    let epoll_wait = unsafe { original(&ORIGINAL, c"epoll_wait") };
    let timeout_ms = timeout_ms.saturating_mul(SLOWDOWN as c_int).max(-1);
    // SAFETY: the other arguments are the caller's.
    unsafe { epoll_wait(epoll, events, count, timeout_ms) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ppoll(polls: usize, count: usize, timeout: Option<&Timespec>, mask: usize) -> c_int {
    static ORIGINAL: OnceLock<unsafe extern "C" fn(usize, usize, Option<&Timespec>, usize) -> c_int> =
        OnceLock::new();
    // SAFETY: that is its signature.
    let ppoll = unsafe { original(&ORIGINAL, c"ppoll") };
    let timeout = timeout.map(|timeout| Timespec::from_ns(timeout.ns().saturating_mul(SLOWDOWN)));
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
        // SAFETY: the fourth argument of that operation points to its deadline.
        let slow_ns = unsafe { *d }.ns() - *ORIGIN_NS;
        Timespec::from_ns(slow_ns.saturating_mul(SLOWDOWN).saturating_add(*ORIGIN_NS))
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
    LazyLock::force(&ORIGIN_NS);
    // SAFETY: that call reads no argument.
    unsafe { syscall(SYS_GETPID, 0, 0, 0, ptr::null(), 0, 0) };
}
