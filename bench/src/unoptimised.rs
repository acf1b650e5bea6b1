//! Marks results that an unoptimised build took part in, because they say nothing about a release.

use crate::results::report::printable;
use evenkeel_model::cold::IndirectSort;
use evenkeel_process::build::{IS_UNOPTIMISED, UNOPTIMISED};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The line for a report, if one of these descriptions of a target or a load generator names an unoptimised build.
pub fn warning<'a>(descriptions: impl IntoIterator<Item = &'a String>) -> Option<String> {
    let mut named: Vec<&str> =
        descriptions.into_iter().map(String::as_str).filter(|text| text.contains(UNOPTIMISED)).collect();
    named.sort_indirect();
    named.dedup();
    (!named.is_empty()).then(|| {
        format!("UNOPTIMISED: these timings say nothing about a release ({})", printable(&named.join("; ")))
    })
}

/// Prints the [`warning`], if there is one.
pub fn warn<'a>(descriptions: impl IntoIterator<Item = &'a String>) {
    warning(descriptions).iter().for_each(|line| println!("{line}"));
}

/// The description of this binary, given its version.
pub fn describe(version: &str) -> String {
    if IS_UNOPTIMISED { format!("{version}, {UNOPTIMISED} build") } else { version.to_owned() }
}

/// Prints the warning ahead of the report of a benchmark that starts its own servers. `program` describes this binary.
pub fn announce<'a>(
    program: &String,
    others: impl IntoIterator<Item = &'a Option<PathBuf>>,
    prints_json: bool,
) {
    let others: Vec<String> = others.into_iter().flatten().filter_map(|path| describe_other(path)).collect();
    match warning(others.iter().chain([program])) {
        Some(warning) if prints_json => eprintln!("{warning}"),
        Some(warning) => println!("{warning}"),
        None => {}
    }
}

/// The description of another `evenkeel` binary, if its `doctor` reports an unoptimised build.
fn describe_other(program: &Path) -> Option<String> {
    let output = Command::new(program).args(["doctor", "--output", "json"]).output().ok()?;
    let findings: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).ok()?;
    let is_unoptimised = findings.iter().any(|finding| finding["measured"] == UNOPTIMISED);
    is_unoptimised.then(|| format!("{}, {UNOPTIMISED} build", program.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unoptimised_builds_are_named() {
        let descriptions =
            ["0.3.0", "version 0.3.0+unoptimised", "version 0.3.0+unoptimised"].map(String::from);
        assert_eq!(warning(&descriptions[..1]), None);
        assert!(warning(&descriptions).unwrap().ends_with("release (version 0.3.0+unoptimised)"));
    }
}
