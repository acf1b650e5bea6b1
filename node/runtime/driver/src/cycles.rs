//! A cheap, approximate clock from the CPU's cycle counter.
//!
//! It may drift, stop during sleep, or jump when the thread changes CPUs. It therefore only guides scheduling: no timer
//! fires and no lease holds because of it.

use crate::system;
use std::sync::LazyLock;

/// How long the counter is compared with the system clock, once per process.
const CALIBRATION_NS: u64 = 200_000;
const FRACTION_BITS: u32 = 32;

/// Nanoseconds per cycle, in fixed point.
static CYCLE_NS: LazyLock<u128> = LazyLock::new(|| {
    let (start_ns, start) = system::boot_ns_with(counter);
    while system::boot_ns() < start_ns + CALIBRATION_NS {}
    let (end_ns, end) = system::boot_ns_with(counter);
    (u128::from(end_ns - start_ns) << FRACTION_BITS) / u128::from(end.abs_diff(start).max(1))
});

/// A reading of the counter.
#[derive(Clone, Copy, Debug)]
pub struct Cycles(u64);

impl Cycles {
    pub fn now() -> Cycles {
        Cycles(counter())
    }

    /// Nanoseconds since `earlier`. A backward jump counts as elapsed time, so that it postpones nothing.
    pub fn ns_since(self, earlier: Cycles) -> u64 {
        ((u128::from(self.0.abs_diff(earlier.0)) * *CYCLE_NS) >> FRACTION_BITS) as u64
    }

    pub fn elapsed_ns(self) -> u64 {
        Cycles::now().ns_since(self)
    }
}

#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "reads a CPU register")]
fn counter() -> u64 {
    // SAFETY: every processor of this kind has the instruction, and it touches no memory.
    unsafe { core::arch::x86_64::_rdtsc() }
}

#[cfg(not(target_arch = "x86_64"))]
fn counter() -> u64 {
    system::boot_ns()
}
