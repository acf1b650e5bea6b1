//! Counts that keep builds short. See docs/internals/testing.md#profiles.

use std::path::Path;

use crate::failure::Failure;
use crate::run::Call;
use crate::test::Selection;
use crate::workspace::Workspace;

/// The future of `Client::manage`, as `nm` prints it.
const MANAGE: &str = "evenkeel_client::audit::<impl evenkeel_client::client::Client>::manage::{{closure}}";

/// After the workspace's tests are built, fails if `cargo xtask test CRATE` would compile anything for any crate.
pub fn nothing_is_rebuilt(workspace: &Workspace) -> Result<(), Failure> {
    let metadata = workspace.metadata()?;
    for package in metadata.workspace_packages() {
        let compiled = Selection::new(&metadata, Some(&package.name), false, &[]).build(workspace)?.compiled;
        if !compiled.is_empty() {
            println!("the tests of {} rebuilt {}", package.name, compiled.join(", "));
            println!("tests/features/Cargo.toml must enable every feature that a member's tests enable");
            return Err(Failure::Violations { check: "build once", count: compiled.len() });
        }
    }
    Ok(())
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
