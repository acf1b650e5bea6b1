//! What the binary has for packages: its version, completions for shells, and manual pages.

use std::path::Path;
use std::process::Command;

fn stdout_of(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_evenkeel")).args(arguments).output().expect("it starts");
    assert!(output.status.success() && output.stderr.is_empty(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn the_version_names_only_a_commit_that_the_build_was_given() {
    let commit = option_env!("EVENKEEL_COMMIT").map(str::trim).filter(|commit| !commit.is_empty());
    let suffix = commit.map(|commit| format!(" ({commit})")).unwrap_or_default();
    assert_eq!(stdout_of(&["--version"]), format!("evenkeel {}{suffix}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn shells_complete_every_command() {
    for shell in ["bash", "fish", "zsh"] {
        let script = stdout_of(&["completions", shell]);
        for word in ["evenkeel", "drain", "accept-loss"] {
            assert!(script.contains(word), "{word} in the script for {shell}");
        }
    }
}

#[test]
fn every_command_has_a_manual_page() {
    let directory = tempfile::tempdir().expect("there is room");
    let pages = directory.path().join("man1");
    assert_eq!(stdout_of(&["manual", pages.to_str().expect("text")]), "");
    // Strip roff escapes.
    let page = |name: &str| std::fs::read_to_string(pages.join(name)).unwrap_or_default().replace('\\', "");
    assert!(page("evenkeel.1").contains("evenkeel-router(1)"), "{}", page("evenkeel.1"));
    assert!(page("evenkeel-node.1").contains("exits with status 3"), "{}", page("evenkeel-node.1"));
    assert!(page("evenkeel-node-drain.1").contains("--wait"), "{}", page("evenkeel-node-drain.1"));
}

#[test]
fn every_service_starts_a_command_that_the_program_has_and_names_its_page() {
    let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("../package");
    let directory = tempfile::tempdir().expect("there is room");
    stdout_of(&["manual", directory.path().to_str().expect("text")]);
    let services =
        std::fs::read_dir(files).expect("it is there").map(|entry| entry.expect("it is there").path());
    let services: Vec<_> =
        services.filter(|path| path.extension().is_some_and(|end| end == "service")).collect();
    assert_eq!(services.len(), 4, "{services:?}");
    for service in services {
        let text = std::fs::read_to_string(&service).expect("text");
        let value = |key: &str| text.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default();
        let page = value("Documentation=man:").trim_end_matches("(1)");
        assert!(directory.path().join(format!("{page}.1")).is_file(), "{page:?} of {service:?}");
        let call = value("ExecStart=/usr/bin/evenkeel ").split_whitespace().chain(["--help"]);
        assert!(stdout_of(&call.collect::<Vec<_>>()).contains("--config"), "{service:?}");
    }
}
