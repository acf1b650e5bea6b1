//! `cargo xtask test [CRATE] [FILTER]`: builds and runs all tests, the quick tier, or the tests of one crate.
//!
//! It uses the same binaries as `cargo test --workspace`, but overlaps the tests that wait with those that compute.

mod build;
mod plan;
mod runner;
mod wrapper;

pub use build::{Selection, TEST_FEATURES};
pub use plan::{PROFILE_VARIABLE, Profile, Tier};
pub use wrapper::with_wrapper;

use crate::failure::Failure;
use crate::run::TestCounts;
use crate::workspace::Workspace;

#[derive(clap::Args, Default)]
pub struct Arguments {
    /// A directory or a package: `node/storage`, `storage` or `evenkeel-storage` [default: all]
    #[arg(value_name = "CRATE")]
    name: Option<String>,
    /// Run only the tests whose names contain one of these
    #[arg(value_name = "FILTER")]
    filters: Vec<String>,
    /// Run the quick tier, which reuses the build of `cargo run`: unit tests that compile quickly, and real clusters
    #[arg(long, conflicts_with_all = ["name", "lib", "test"])]
    quick: bool,
    /// Build only the unit tests
    #[arg(long)]
    lib: bool,
    /// Build only this test target
    #[arg(long, value_name = "NAME")]
    test: Vec<String>,
    /// Build the tests without running them
    #[arg(long)]
    no_run: bool,
    /// Options of the test harness: `--skip FILTER`, `--exact`, or `--nocapture` to see the output of passing tests
    #[arg(last = true, value_name = "OPTION")]
    harness: Vec<String>,
}

/// Runs the tests; fails if one fails or the filters match none.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<TestCounts, Failure> {
    let tier = if arguments.quick { Tier::Quick } else { Tier::All };
    run_tier(workspace, arguments, tier, tier.profile(std::env::var(PROFILE_VARIABLE).ok().as_deref())?)
}

/// The same for a tier and a profile that the caller chooses.
pub fn run_tier(
    workspace: &Workspace,
    arguments: &Arguments,
    tier: Tier,
    profile: Profile,
) -> Result<TestCounts, Failure> {
    let package = arguments.name.as_deref().map(|name| package(name.trim_end_matches('/'))).transpose()?;
    let selection = match tier {
        Tier::Quick => Selection::quick(profile),
        _ => Selection::new(&workspace.metadata()?, profile, package, arguments.lib, &arguments.test),
    };
    let build = selection.build(workspace)?;
    if arguments.no_run {
        return Ok(TestCounts::default());
    }
    let options = [&arguments.filters[..], &arguments.harness].concat();
    let mut jobs = Vec::new();
    for binary in build.binaries.iter().filter(|binary| tier.has(binary)) {
        jobs.extend(runner::list(binary, &options)?);
    }
    jobs.extend(selection.doctests(&options).map(|call| runner::Job::doctests(call, &workspace.root)));
    let is_verbose =
        options.iter().any(|word| ["--nocapture", "--no-capture", "--show-output"].contains(&&**word));
    let counts = runner::run(jobs, is_verbose);
    println!("{counts}");
    match counts {
        TestCounts { passed: 0, failed: 0, .. } => Err(Failure::not_run("test", "no test matches")),
        TestCounts { failed: 0, .. } => Ok(counts),
        TestCounts { failed, .. } => Err(Failure::Tests { failed }),
    }
}

fn package(name: &str) -> Result<&'static str, Failure> {
    let crates = crate::layers::RULES.crates;
    let mut matches = crates.iter().filter(|member| {
        [name, &format!("evenkeel-{name}")].contains(&member.package)
            || format!("/{}", member.directory).ends_with(&format!("/{name}"))
    });
    if let (Some(member), None) = (matches.next(), matches.next()) {
        return Ok(member.package);
    }
    let all: Vec<&str> = crates.iter().map(|member| member.directory).collect();
    Err(Failure::not_run(name, format!("unknown or ambiguous crate; choose from {}", all.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_is_named_by_directory_or_package() {
        for name in ["router/server", "router", "evenkeel-router"] {
            assert_eq!(package(name).unwrap(), "evenkeel-router");
        }
        assert_eq!(package("cli").unwrap(), "evenkeel");
        assert!(package("server").is_err() && package("none").is_err());
    }
}
