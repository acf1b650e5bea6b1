//! How this program was compiled.

/// Whether this is an unoptimised build: Cargo's profile `dev`, or `test`, which optimises only the nodes' crates.
pub const IS_UNOPTIMISED: bool = cfg!(unoptimised);

/// Ends the build metadata in the version that an unoptimised node reports: `0.3.0+unoptimised`.
pub const UNOPTIMISED: &str = "unoptimised";

/// The build metadata of the version that a node reports: its commit if known, and whether it is unoptimised.
pub fn metadata(commit: Option<&str>) -> Option<String> {
    let identifiers: Vec<&str> = commit.into_iter().chain(IS_UNOPTIMISED.then_some(UNOPTIMISED)).collect();
    (!identifiers.is_empty()).then(|| identifiers.join("."))
}

/// Whether files in the data directory may inject faults. Users also run unoptimised builds, so it takes
/// `EVENKEEL_FAULT_INJECTION=1`. Release builds never inject faults.
pub fn injects_faults() -> bool {
    cfg!(debug_assertions) && std::env::var_os("EVENKEEL_FAULT_INJECTION").is_some_and(|value| value == "1")
}
