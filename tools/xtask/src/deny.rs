//! `cargo xtask deny`: runs cargo-deny, and checks that each direct dependency has a reason in deny.toml.
//!
//! Reasons are comments, `# reason: NAME — TEXT`, because cargo-deny rejects unknown keys.

use std::collections::BTreeSet;

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

const CARGO_DENY: &str = "cargo deny --locked --workspace check licenses bans sources --allow duplicate";

/// Prints each violation, and fails if there is one.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    Call::new(CARGO_DENY).run(&workspace.root)?;
    let metadata = workspace.metadata()?;
    let named = metadata.workspace_packages().into_iter().flat_map(|member| &member.dependencies);
    let direct = named.filter(|dependency| dependency.path.is_none()).map(|dependency| &*dependency.name);
    let violations = check_reasons(&direct.collect(), &workspace.read("deny.toml")?);
    violations.iter().for_each(|violation| println!("deny: {violation}"));
    match violations.len() {
        0 => Ok(()),
        count => Err(Failure::Violations { check: "deny", count }),
    }
}

fn check_reasons(direct: &BTreeSet<&str>, policy: &str) -> Vec<String> {
    let reasons = policy.lines().filter_map(|line| line.trim().strip_prefix("# reason: ")?.split_once(" — "));
    let explained: BTreeSet<&str> = reasons.map(|(name, _)| name).collect();
    let describe = |name: &&str| {
        if direct.contains(name) {
            format!("{name} needs a `# reason:` line in deny.toml")
        } else {
            format!("{name} has a reason, but is not a direct dependency")
        }
    };
    direct.symmetric_difference(&explained).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_empty_and_stale_reasons_are_reported() {
        let policy = "# reason: a — needed\n# reason: b — \n# reason: d — removed";
        let expected = [
            "b needs a `# reason:` line in deny.toml",
            "c needs a `# reason:` line in deny.toml",
            "d has a reason, but is not a direct dependency",
        ];
        assert_eq!(check_reasons(&["a", "b", "c"].into(), policy), expected);
    }
}
