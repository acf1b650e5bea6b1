//! The `evenkeel` binary. LTO runs at this package's optimisation level, so the commands, which are optimised for
//! size, are in `tools/commands`.

/// Cores allocate and free locally, where glibc's arenas cost more (decision 0005).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    evenkeel::run()
}
