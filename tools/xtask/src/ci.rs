//! `cargo xtask ci`: all checks for a change, ordered to fail fast.
//!
//! It stops at the first failure. A step that cannot run fails rather than being skipped. The test and demo commands
//! are read from README.md. The demo and benchmarks use the test build, not a release build, since they check
//! correctness rather than speed.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::failure::Failure;
use crate::run::{Call, SummaryFormat, TestCounts};
use crate::workspace::Workspace;
use crate::{deny, layers, package, scripts, tidy};

/// Commands that README.md promises to work.
const TEST: &str = "cargo test --workspace";
const DEMO: &str = "cargo run --release -- dev --demo";

#[derive(clap::Args)]
pub struct Arguments {
    /// Write the counts of the test step, `N passed, M failed`, to this file
    #[arg(long, value_name = "FILE")]
    counts: Option<PathBuf>,
}

/// One step: its name and what it does.
type Step<'run> = (&'static str, Box<dyn FnOnce() -> Result<(), Failure> + 'run>);

/// Runs all steps.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let cargo = |line: &'static str| Box::new(move || Call::new(line).run(&workspace.root));
    let built = |line: &'static str| Box::new(move || run_built(workspace, &Call::new(line)));
    let demo = || run_built(workspace, &readme_command(workspace, DEMO)?);
    in_order(vec![
        ("fmt", cargo("cargo fmt --all --check")),
        ("layers", Box::new(|| layers::run(workspace))),
        ("deny", Box::new(|| deny::run(workspace))),
        ("tidy", Box::new(|| tidy::run(workspace))),
        ("scripts", Box::new(|| scripts::run(workspace))),
        ("clippy", cargo("cargo clippy --workspace --all-targets -- -D warnings")),
        ("test", Box::new(|| test(workspace, arguments))),
        ("bench", built("cargo run --release -- bench quick --check")),
        ("needs", Box::new(|| package::check_libraries(workspace))),
        ("engine", built("cargo run --release -- bench engine --quick --check")),
        ("demo", Box::new(demo)),
    ])
}

/// Runs steps until one fails; prints each with its time, and what was not reached.
fn in_order(steps: Vec<Step<'_>>) -> Result<(), Failure> {
    let total = steps.len();
    let mut times: Vec<(&str, Duration)> = Vec::new();
    for (name, step) in steps {
        println!("\n== {name} ({} of {total})", times.len() + 1);
        let started = Instant::now();
        let outcome = step();
        let elapsed = started.elapsed();
        if let Err(failure) = outcome {
            println!("== {name}: FAILED after {:.1} s; later steps were not reached", elapsed.as_secs_f64());
            return Err(failure);
        }
        println!("== {name}: ok, {:.1} s", elapsed.as_secs_f64());
        times.push((name, elapsed));
    }
    println!();
    for (name, elapsed) in &times {
        println!("{name:<8} {:>7.1} s", elapsed.as_secs_f64());
    }
    let all: Duration = times.iter().map(|(_, elapsed)| *elapsed).sum();
    println!("{:<8} {:>7.1} s", "all", all.as_secs_f64());
    Ok(())
}

/// The compiler passes that run during the tests, most of which wait rather than compute. At the lowest priority they
/// only take idle CPU time.
fn background_checks(workspace: &Workspace) -> Result<(), Failure> {
    let cargo = |line: &str| Call::new(&format!("nice -n 19 cargo {line}"));
    // The program must also compile without the features that only tests enable. With xtask, serde keeps the features
    // it had under clippy, so third-party crates are not checked again.
    cargo("check -p evenkeel -p xtask").run(&workspace.root)?;
    cargo("doc --workspace --no-deps").with("RUSTDOCFLAGS", "-Dwarnings").run(&workspace.root)?;
    let target = workspace.metadata()?.target_directory;
    for directory in ["router/client/python", "tests/fuzz"] {
        let check = format!("check --locked --no-default-features --manifest-path {directory}/Cargo.toml");
        cargo(&check).with("CARGO_TARGET_DIR", &target).run(&workspace.root)?;
    }
    Ok(())
}

fn test(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    // This builds the program too, so the cluster tests need not run cargo, whose lock the background checks hold.
    let call = readme_command(workspace, TEST)?.with("EVENKEEL_PREBUILT", 1);
    println!("$ {}", call.line());
    let (mut counts, mut skipped) = (TestCounts::default(), None);
    std::thread::scope(|scope| {
        let mut background = None;
        let outcome = call.pass_on(&workspace.root, &mut std::io::stdout(), |line| {
            // Standard output stays empty until the build is done.
            background.get_or_insert_with(|| scope.spawn(|| background_checks(workspace)));
            counts.add_line(line, SummaryFormat::Cargo);
            skipped = skipped.take().or_else(|| skipped_test(line).map(str::to_owned));
        });
        println!("{counts}");
        outcome.and(background.map_or(Ok(()), |checks| checks.join().expect("checks do not panic")))
    })?;
    if counts == TestCounts::default() {
        return Err(Failure::not_run(TEST, "it ran no test"));
    }
    if let Some(test) = skipped {
        return Err(Failure::not_run(test, "it was skipped; the gate needs a machine that allows io_uring"));
    }
    match &arguments.counts {
        Some(path) => std::fs::write(path, format!("{counts}\n")).map_err(Failure::file(path)),
        None => Ok(()),
    }
}

/// The test that a line of output reports as skipped.
fn skipped_test(line: &str) -> Option<&str> {
    Some(line.strip_prefix("test ")?.split_once("... ignored")?.0.trim())
}

/// Runs a `cargo run --release` command with the test build instead; only correctness is checked.
fn run_built(workspace: &Workspace, call: &Call) -> Result<(), Failure> {
    with_program(&workspace.program("debug")?, call).run(&workspace.root)
}

/// The program with the arguments that a call of `cargo run` gives it.
fn with_program(program: &Path, call: &Call) -> Call {
    let mut with = Call::new("").path(program);
    with.words.extend(call.words.iter().skip_while(|word| *word != "--").skip(1).cloned());
    with
}

/// README.md's invocation of `command`, which must be a line in a fenced block.
fn readme_command(workspace: &Workspace, command: &str) -> Result<Call, Failure> {
    let readme = workspace.read("README.md").map_err(|failure| Failure::not_run(command, failure))?;
    let found = fenced_lines(&readme).find(|line| *line == command).map(Call::new);
    found.ok_or_else(|| Failure::not_run(command, "README.md does not give it in a fenced block"))
}

/// The lines inside fenced code blocks, without a leading prompt or a trailing comment.
fn fenced_lines(markdown: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    markdown.lines().filter_map(move |line| {
        let line = line.trim();
        if line.starts_with("```") {
            fenced = !fenced;
            return None;
        }
        let command = line.strip_prefix("$ ").unwrap_or(line);
        let command = command.split_once(" #").map_or(command, |(command, _)| command.trim_end());
        fenced.then_some(command)
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn skipped_tests_are_recognised() {
        assert_eq!(skipped_test("test io_uring::a    ... ignored\n"), Some("io_uring::a"));
        assert_eq!(skipped_test("test is_ignored ... ok\n"), None);
    }

    #[test]
    fn commands_are_read_from_fenced_blocks_only() {
        let readme =
            "cargo a\n```sh\n$ cargo b --c   # why\ncargo d\n```\ncargo e\n  ```\n  cargo f\n  ```\n";
        assert_eq!(fenced_lines(readme).collect::<Vec<_>>(), ["cargo b --c", "cargo d", "cargo f"]);
    }

    #[test]
    fn a_readme_without_the_command_is_a_step_that_cannot_run() {
        let directory = tempfile::tempdir().unwrap();
        let workspace = Workspace { root: directory.path().to_path_buf() };
        let said = |workspace: &Workspace| readme_command(workspace, TEST).unwrap_err().to_string();
        assert!(said(&workspace).starts_with("NOT RUN: cargo test --workspace: "));
        for text in ["", "cargo test --workspace\n", "```\ncargo test --workspace --release\n```\n"] {
            std::fs::write(directory.path().join("README.md"), text).unwrap();
            assert!(said(&workspace).ends_with("README.md does not give it in a fenced block"), "{text}");
        }
        std::fs::write(directory.path().join("README.md"), "```sh\ncargo test --workspace\n```\n").unwrap();
        assert_eq!(readme_command(&workspace, TEST).unwrap(), Call::new(TEST));
    }

    #[test]
    fn the_program_gets_what_cargo_run_would_hand_it() {
        let call = with_program(Path::new("target/debug/evenkeel"), &Call::new(DEMO));
        assert_eq!(call.words, ["target/debug/evenkeel", "dev", "--demo"]);
    }

    #[test]
    fn steps_stop_at_the_first_failure() {
        let ran = RefCell::new(Vec::new());
        let step = |name: &'static str, good: bool| -> Step<'_> {
            let ran = &ran;
            let act = move || {
                ran.borrow_mut().push(name);
                if good { Ok(()) } else { Err(Failure::not_run(name, "no reason")) }
            };
            (name, Box::new(act))
        };
        let outcome = in_order(vec![step("a", true), step("b", false), step("c", true)]);
        assert_eq!(outcome.unwrap_err().to_string(), "NOT RUN: b: no reason");
        assert_eq!(*ran.borrow(), ["a", "b"]);
        in_order(vec![step("d", true)]).unwrap();
    }
}
