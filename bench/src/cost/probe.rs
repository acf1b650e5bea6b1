//! Counts a server's calls with the library in `preload.rs`, and reads its CPU time.

use super::report::Metric;
use object::read::elf::ElfFile64;
use object::{Endianness, Object, ObjectSymbol};
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{self, Command};

const LIBRARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/preload.so"));
/// The library's counters, in its order.
pub const COUNTERS: [Metric; 5] =
    [Metric::Allocations, Metric::CopiedBytes, Metric::SystemCalls, Metric::ClockReads, Metric::Datagrams];
const ALLOCATOR: [&str; 3] = ["mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned"];

/// The library, prepared for one executable.
pub struct Probe {
    library: File,
    allocator_offsets: Option<String>,
}

/// The counters of one process.
pub struct Counters(File);

impl Probe {
    pub fn new(program: &Path) -> io::Result<Probe> {
        Ok(Probe {
            library: memory_file(LIBRARY)?,
            allocator_offsets: allocator_offsets(&fs::read(program)?),
        })
    }

    /// Makes the command load the library.
    pub fn attach(&self, command: &mut Command) -> io::Result<Counters> {
        let counters = memory_file(&[0; 8 * COUNTERS.len()])?;
        command.env("LD_PRELOAD", shared_path(&self.library)).env("COST_COUNTERS", shared_path(&counters));
        command.env("COST_ALLOCATOR", self.allocator_offsets.as_deref().unwrap_or_default());
        Ok(Counters(counters))
    }
}

impl Counters {
    /// The totals since the process started. Every server does all of these at startup, so a counter at zero does not
    /// work and is omitted.
    pub fn read(&self) -> io::Result<impl Iterator<Item = (Metric, f64)>> {
        let mut bytes = [[0; 8]; COUNTERS.len()];
        self.0.read_exact_at(bytes.as_flattened_mut(), 0)?;
        let totals = COUNTERS.into_iter().zip(bytes.map(|bytes| u64::from_ne_bytes(bytes) as f64));
        Ok(totals.filter(|(_, total)| *total > 0.0))
    }
}

/// Unlike a file in the data directory, this can be loaded even if that is mounted `noexec`.
pub fn memory_file(content: &[u8]) -> io::Result<File> {
    let mut file = File::from(memfd_create("evenkeel-cost", MemfdFlags::CLOEXEC)?);
    file.write_all(content)?;
    Ok(file)
}

/// The path by which a child process opens one of this process's files.
pub fn shared_path(file: &File) -> String {
    format!("/proc/{}/fd/{}", process::id(), file.as_raw_fd())
}

/// Finds the GOT entries through which Rust calls mimalloc. `None` if the executable is stripped or calls it directly,
/// as on AArch64.
fn allocator_offsets(executable: &[u8]) -> Option<String> {
    let file = ElfFile64::<Endianness>::parse(executable).ok()?;
    let offset = |name| {
        let address = file.symbol_by_name(name)?.address();
        let (entry, _) = file.dynamic_relocations()?.find(|(_, target)| target.addend() as u64 == address)?;
        Some(format!("{} ", entry.wrapping_sub(file.entry())))
    };
    ALLOCATOR.into_iter().map(offset).collect()
}

/// The CPU time of a process, including threads that have exited. `/proc` has it only in steps of 10 ms.
#[expect(unsafe_code, reason = "neither std nor rustix reads another process's CPU clock")]
pub fn cpu_us(pid: u32) -> Option<f64> {
    let (mut clock, mut time) = (0, libc::timespec { tv_sec: 0, tv_nsec: 0 });
    // SAFETY: the pointer is to a live value of the right type.
    let has_clock = unsafe { libc::clock_getcpuclockid(pid.cast_signed(), &raw mut clock) } == 0;
    // SAFETY: likewise.
    let has_time = has_clock && unsafe { libc::clock_gettime(clock, &raw mut time) } == 0;
    has_time.then(|| time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn system_calls_are_exact_and_a_missing_allocator_is_not_zero() {
        let probe = Probe::new(Path::new("/bin/sh")).unwrap();
        let count = |script: &str| {
            let mut shell = Command::new("/bin/sh");
            let counters = probe.attach(shell.args(["-c", script])).unwrap();
            assert!(shell.output().unwrap().status.success());
            counters.read().unwrap().collect::<BTreeMap<_, _>>()
        };
        // Each block is a read and a write.
        let [one, eleven] = [1, 11].map(|blocks| count(&format!("exec dd if=/dev/zero count={blocks}")));
        assert_eq!(eleven[&Metric::SystemCalls] - one[&Metric::SystemCalls], 20.0);
        assert!(!one.contains_key(&Metric::Allocations));
    }
}
