//! `evenkeel-sim`: runs simulator seeds.
//!
//! Exit status: 0 on success; 1 on a violation (printed last), or if a range missed a required event; 2 on a usage
//! error.

/// With the system's allocator a seed takes a tenth longer.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    evenkeel_sim::cli::main()
}
