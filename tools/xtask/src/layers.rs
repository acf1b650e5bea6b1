//! `cargo xtask layers`: enforces the dependency rules of ARCHITECTURE.md.
//!
//! The rules are tables ([`rules`]), the checker is a pure function over a small graph ([`check`]), and only [`graph`]
//! uses cargo. Change a rule in its table, with its reason.

mod check;
mod graph;
mod rules;

pub use rules::RULES;

use std::collections::BTreeSet;

use crate::failure::Failure;
use crate::workspace::Workspace;

/// The ids, as cargo gives them, of the third-party crates that a member is built with.
pub fn third_party(workspace: &Workspace, package: &str) -> Result<BTreeSet<String>, Failure> {
    Ok(check::third_party(&graph::load(workspace)?, package))
}

/// Prints each violation; fails when there is one.
pub fn run(workspace: &Workspace) -> Result<(), Failure> {
    let graph = graph::load(workspace)?;
    let violations = check::check(&graph, &RULES);
    for violation in &violations {
        println!("layers: {violation}");
    }
    println!("layers: {} members", graph.members.len());
    match violations.len() {
        0 => Ok(()),
        count => Err(Failure::Violations { check: "layers", count }),
    }
}
