//! Runs every test on every backend. Where io_uring is unavailable its tests are reported as ignored, which fails the
//! gate.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use evenkeel_driver::{
    Core, CoreConfig, CoreHandle, IoBackend, io_uring_unavailable, raise_limits, run_core,
};
use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

type Test = (&'static str, fn(IoBackend));

/// Lists a module's tests. The compiler reports one that is left out as unused.
macro_rules! tests {
    ($($test:ident),* $(,)?) => {
        pub const TESTS: &[crate::Test] = &[$((stringify!($test), $test)),*];
    };
}

mod disk;
mod idle;
mod lifecycle;
mod pages;
mod resubmission;
mod scheduling;
mod udp;
mod wake;

fn main() -> ExitCode {
    raise_limits();
    let unavailable = io_uring_unavailable();
    if let Some(reason) = &unavailable {
        eprintln!("skipping the io_uring tests: {reason}");
    }
    let tests = [
        disk::TESTS,
        idle::TESTS,
        lifecycle::TESTS,
        pages::TESTS,
        resubmission::TESTS,
        scheduling::TESTS,
        udp::TESTS,
        wake::TESTS,
    ]
    .concat();
    let mut trials = Vec::new();
    for backend in [IoBackend::IoUring, IoBackend::Portable, IoBackend::Buffered] {
        for &(name, test) in &tests {
            let trial = Trial::test(format!("{backend}::{name}"), move || {
                test(backend);
                Ok(())
            });
            trials.push(trial.with_ignored_flag(backend == IoBackend::IoUring && unavailable.is_some()));
        }
    }
    // One at a time, because some measure the disk.
    libtest_mimic::run(&Arguments { test_threads: Some(1), ..Arguments::from_args() }, trials).exit_code()
}

fn start<T: Send + 'static, Run: Future<Output = T> + 'static>(
    backend: IoBackend,
    test: impl FnOnce(Core) -> Run + Send + 'static,
) -> CoreHandle<T> {
    run_core(CoreConfig { backend, ..CoreConfig::new("test") }, test).unwrap()
}

fn on_a_core<T: Send + 'static, Run: Future<Output = T> + 'static>(
    backend: IoBackend,
    test: impl FnOnce(Core) -> Run + Send + 'static,
) -> T {
    start(backend, test).join().unwrap()
}

/// A directory on the disk with the build; the default temporary directory may be in memory.
fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}
