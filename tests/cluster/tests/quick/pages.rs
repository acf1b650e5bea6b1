//! Runs the commands of the README and of pages under `docs`, in order.

use evenkeel_cluster_tests::{Dev, binary, data_directory};
use std::path::Path;
use std::process::Command;

const README: &str = include_str!("../../../../README.md");
const DEV: &str = include_str!("../../../../docs/dev.md");
const COMMANDS: &str = include_str!("../../../../docs/commands.md");
const USERS: &str = include_str!("../../../../docs/users.md");
/// How steps call the program.
const CALLS: [&str; 2] = ["cargo run -- ", "evenkeel "];

/// Types all shell commands of the texts, in a directory of their own. The first one starts a cluster.
fn follow(texts: &[&str]) {
    let directory = data_directory();
    let data = directory.path().join("evenkeel-data");
    let mut running: Option<Dev> = None;
    for text in texts {
        let blocks = text.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
        let steps: Vec<&str> = blocks.flat_map(str::lines).collect();
        assert!(!steps.is_empty(), "{text} has no steps");
        for step in steps {
            let Some(flags) = CALLS.iter().find_map(|call| step.strip_prefix(*call)?.strip_prefix("dev"))
            else {
                run(step, directory.path());
                continue;
            };
            if let Some(dev) = running.take() {
                assert!(dev.stop().status.success(), "Ctrl-C before {step}");
            }
            let flags: Vec<&str> = flags.split_whitespace().collect();
            running = Some(Dev::try_start(&data, &flags).unwrap_or_else(|exit| panic!("{step}: {exit:?}")));
        }
    }
    assert!(running.expect("the first step starts it").stop().status.success());
}

/// Runs a command line in a directory, with the binary under test.
fn run(step: &str, directory: &Path) {
    let program = binary::evenkeel().display();
    let script =
        format!("evenkeel() {{ '{program}' \"$@\"; }}\ncargo() {{ shift 2; evenkeel \"$@\"; }}\n{step}");
    let output = Command::new("sh").args(["-c", &script]).current_dir(directory).output().expect("sh runs");
    assert!(output.status.success(), "{step}: {output:?}");
}

fn section<'page>(page: &'page str, heading: &str) -> &'page str {
    page.split("\n## ").find(|section| section.starts_with(heading)).expect("it is there")
}

#[test]
fn the_readme_leads_to_a_working_failover() {
    follow(&[section(README, "Use it"), section(DEV, "See a failover")]);
}

#[test]
fn tables_and_users_are_managed_from_the_cli() {
    follow(&["```sh\nevenkeel dev\n```", COMMANDS, USERS]);
}
