//! Checks that all commands and flags in the operator pages exist. `cargo xtask long guide` tests the behaviour of
//! those in docs/operations.md, which takes machines and minutes.

use std::path::Path;
use std::process::Command;

const PAGES: [&str; 9] = [
    "operations.md",
    "archive.md",
    "security.md",
    "sizing.md",
    "observing.md",
    "gamedays.md",
    "console.md",
    "drives.md",
    "load.md",
];
const PROGRAM: &str = "evenkeel ";

/// The lines that a page tells operators to type.
fn lines(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```sh\n").skip(1);
    blocks.flat_map(|block| block.split("```").next().unwrap_or_default().lines())
}

/// The arguments of the program, if the line calls it: here or on another machine, by itself or in a loop.
fn arguments(line: &str) -> Option<Vec<&str>> {
    let mut found = line.match_indices(PROGRAM).map(|(at, _)| at);
    let at = found.find(|&at| at == 0 || line[..at].ends_with(' '))?;
    let call = line[at + PROGRAM.len()..].split(['|', '>', ';', '#']).next()?;
    Some(call.split_whitespace().collect())
}

#[test]
fn every_command_in_the_operator_docs_exists() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    for page in PAGES {
        let text = std::fs::read_to_string(docs.join(page)).unwrap_or_else(|error| panic!("{page}: {error}"));
        let calls: Vec<_> = lines(&text).filter_map(arguments).collect();
        assert!(calls.len() > 1, "{page}");
        for call in calls {
            // Arguments before `--help` are parsed first, and rejected if unknown.
            let output = Command::new(env!("CARGO_BIN_EXE_evenkeel")).args(&call).arg("--help").output();
            let output = output.expect("the binary starts");
            assert!(output.status.success(), "{page}: {call:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }
}
