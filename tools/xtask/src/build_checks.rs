//! Counts that keep builds short and the client's API small. See docs/internals/testing.md#profiles.

use std::path::Path;

use crate::failure::Failure;
use crate::run::Call;
use crate::test::{Profile, Selection};
use crate::workspace::Workspace;

/// The future of `Client::manage`, as `nm` prints it.
const MANAGE: &str =
    "evenkeel_client_core::audit::<impl evenkeel_client_core::client::Client>::manage::{{closure}}";
/// Pages of the client's reference, how their entries start, and how many they may have.
const CLIENT_API_MAX: [(&str, &str, usize); 2] =
    [("all.html", "<li><a href=\"", 120), ("struct.Client.html", "class=\"code-header\">pub ", 27)];

/// After the workspace's tests are built, fails if `cargo xtask test CRATE` or the quick tier would compile anything.
pub fn nothing_is_rebuilt(workspace: &Workspace) -> Result<(), Failure> {
    let metadata = workspace.metadata()?;
    let of_package = |name| (name, Selection::new(&metadata, Profile::Test, Some(name), false, &[]));
    let packages = metadata.workspace_packages().into_iter().map(|package| of_package(package.name.as_str()));
    for (name, selection) in packages.chain([("the quick tier", Selection::quick(Profile::Test))]) {
        let compiled = selection.build(workspace)?.compiled;
        if !compiled.is_empty() {
            println!("the tests of {name} rebuilt {}", compiled.join(", "));
            println!("tests/features/Cargo.toml must enable every feature that a member's tests enable");
            return Err(Failure::Violations { check: "build once", count: compiled.len() });
        }
    }
    Ok(())
}

/// A compilation in Cargo's unit graph.
#[derive(serde::Deserialize, PartialEq)]
struct Unit {
    pkg_id: String,
    features: Vec<String>,
}

/// Fails if the quick tier would compile a crate that `cargo run` has compiled with other features. Builds nothing.
pub fn quick_tier_reuses_the_program(workspace: &Workspace) -> Result<(), Failure> {
    let program = units(workspace, Call::new("cargo build"))?;
    let mut count = 0;
    for call in Selection::quick(Profile::Dev).calls {
        for unit in units(workspace, call)? {
            if !program.contains(&unit) && program.iter().any(|built| built.pkg_id == unit.pkg_id) {
                println!(
                    "the quick tier compiles {} again, with the features {:?}",
                    unit.pkg_id, unit.features
                );
                count += 1;
            }
        }
    }
    if count == 0 { Ok(()) } else { Err(Failure::Violations { check: "features of the quick tier", count }) }
}

fn units(workspace: &Workspace, cargo: Call) -> Result<Vec<Unit>, Failure> {
    #[derive(serde::Deserialize)]
    struct Graph {
        units: Vec<Unit>,
    }
    // Only this unstable output has the features of each unit. The variable enables it on a stable toolchain.
    let cargo = cargo.arguments(&["-Zunstable-options", "--unit-graph"]).with("RUSTC_BOOTSTRAP", 1);
    let graph = serde_json::from_slice::<Graph>(&cargo.output(&workspace.root)?);
    graph.map(|graph| graph.units).map_err(|error| Failure::not_run(cargo.line(), error))
}

/// Fails unless the client's management requests are compiled once.
pub fn client_is_compiled_once(binary: &Path) -> Result<(), Failure> {
    let symbols = Call::new("nm --demangle --defined-only").path(binary).output(Path::new("."))?;
    let count = copies(&String::from_utf8_lossy(&symbols), MANAGE);
    println!("copies of Client::manage: {count}");
    match count {
        0 => Err(Failure::not_run("the count of copies", format!("the binary has no symbol {MANAGE}"))),
        1 => Ok(()),
        _ => Err(Failure::Violations { check: "copies of Client::manage", count: count - 1 }),
    }
}

/// Fails if the client's reference has grown, as it does when a method for the router is not hidden.
pub fn client_api_is_small(documentation: &Path) -> Result<(), Failure> {
    for (page, entry, max) in CLIENT_API_MAX {
        let path = documentation.join("evenkeel_client").join(page);
        let count = std::fs::read_to_string(&path).map_err(Failure::file(&path))?.matches(entry).count();
        println!("entries in the client's {page}: {count} of {max}");
        if count == 0 {
            return Err(Failure::not_run("the count of the client's API", format!("{page} lacks {entry}")));
        }
        if count > max {
            println!("mark what applications do not need #[doc(hidden)], or raise CLIENT_API_MAX");
            return Err(Failure::Violations { check: "the client's API", count: count - max });
        }
    }
    Ok(())
}

fn copies(symbols: &str, name: &str) -> usize {
    symbols.lines().filter(|line| line.splitn(3, ' ').nth(2) == Some(name)).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_closures_and_destructors_are_not_copies() {
        let symbols = format!(
            "01 t {MANAGE}\n02 T {MANAGE}\n03 t {MANAGE}::{{{{closure}}}}\n04 t drop_in_place<{MANAGE}>"
        );
        assert_eq!(copies(&symbols, MANAGE), 2);
    }
}
