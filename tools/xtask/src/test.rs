//! `cargo xtask test CRATE [FILTER]`: builds and runs the tests of one crate.

use crate::failure::Failure;
use crate::run::{Call, SummaryFormat};
use crate::workspace::Workspace;

#[derive(clap::Args)]
pub struct Arguments {
    /// A directory or a package: `node/storage`, `storage` or `evenkeel-storage`
    #[arg(value_name = "CRATE")]
    name: String,
    /// Arguments of `cargo test`: a filter on test names, `--lib` to build only the unit tests
    #[arg(value_name = "FILTER", allow_hyphen_values = true)]
    rest: Vec<String>,
}

/// Runs the tests; fails if the filter matches none.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let (name, rest) = (arguments.name.trim_end_matches('/'), &arguments.rest);
    let has_target = rest.iter().any(|word| word == "--test" || word == "--lib");
    let mut call = match package(name)? {
        // These need the program. With the workspace's features, both share one build of their dependencies.
        "evenkeel-cluster-tests" if !has_target => {
            Call::new("cargo test --workspace --test cluster --test exclusive")
        }
        package => Call::new(&format!("cargo test -p {package}")),
    };
    call.words.extend_from_slice(rest);
    let (counts, outcome) = call.run_counted(&workspace.root, SummaryFormat::Cargo);
    outcome?;
    println!("{counts}");
    if counts.passed == 0 { Err(Failure::not_run(call.line(), "no test matches")) } else { Ok(()) }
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
