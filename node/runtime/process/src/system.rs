//! The machine's wall clock, randomness and name. Deterministic code uses a `Runtime` instead.

use std::time::UNIX_EPOCH;

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

/// A random number from the kernel.
pub fn random() -> u64 {
    getrandom::u64().expect("the kernel's random source works on every supported kernel")
}

pub fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname");
    name.map_or_else(|_| "localhost".to_owned(), |name| name.trim().to_owned())
}
