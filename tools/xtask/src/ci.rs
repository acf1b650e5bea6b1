//! `cargo xtask ci`: all checks for a change, ordered to fail fast.
//!
//! It stops at the first failure. A step that cannot run fails rather than being skipped. The test and demo commands
//! are read from README.md. They and the benchmarks all use the build of the full suite, so that the gate compiles
//! once; `cargo xtask long readme` runs them as a newcomer does.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use cargo_metadata::Message;

use crate::failure::Failure;
use crate::release::PYTHON_PACKAGE;
use crate::run::{Call, SummaryFormat};
use crate::test::{Profile, Tier};
use crate::workspace::Workspace;
use crate::{build_checks, compile_times, deny, layers, machine_code, package, scripts, test, tidy};

/// Commands that README.md promises to work.
const TEST: &str = "cargo xtask test --quick";
const DEMO: &str = "cargo run -- dev --demo";

#[derive(clap::Args)]
pub struct Arguments {
    /// Write the counts of the test step, `N passed, M failed`, to this file
    #[arg(long, value_name = "FILE")]
    counts: Option<PathBuf>,
}

/// One step: its name and what it does.
type Step<'run> = (&'static str, Box<dyn FnOnce() -> Result<(), Failure> + 'run>);

pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let measured = |line: &'static str| Box::new(move || compile_times::measure(workspace, Call::new(line)));
    let program = workspace.program("debug")?;
    in_order(vec![
        ("fmt", Box::new(|| Call::new("cargo fmt --all --check").run(&workspace.root))),
        ("layers", Box::new(|| layers::run(workspace))),
        ("deny", Box::new(|| deny::run(workspace))),
        ("tidy", Box::new(|| tidy::run(workspace))),
        ("scripts", Box::new(|| scripts::run(workspace))),
        ("features", Box::new(|| build_checks::quick_tier_reuses_the_program(workspace))),
        ("manual", Box::new(|| Call::new("mdbook build").run(&workspace.root))),
        ("clippy", measured("cargo clippy --workspace --all-targets -- -D warnings")),
        ("build", measured("cargo test --workspace --no-run")),
        ("rebuild", Box::new(|| build_checks::nothing_is_rebuilt(workspace))),
        ("copies", Box::new(|| build_checks::client_is_compiled_once(&program))),
        ("size", Box::new(|| machine_code::TEST.check(&program))),
        ("needs", Box::new(|| package::check_libraries(workspace))),
        ("test", Box::new(|| run_tests(workspace, arguments))),
        ("program", Box::new(|| program_and_compiler_checks(workspace, &program))),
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

fn run_tests(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let quick = readme_command(workspace, TEST)?.with(test::PROFILE_VARIABLE, Profile::Test.name());
    let (mut counts, outcome) = quick.run_counted(&workspace.root, SummaryFormat::Plain);
    outcome?;
    counts += test::run_tier(workspace, &test::Arguments::default(), Tier::Rest, Profile::Test)?;
    if counts.skipped > 0 {
        return Err(Failure::not_run("the skipped tests", "the gate needs a machine that allows io_uring"));
    }
    match &arguments.counts {
        Some(path) => std::fs::write(path, format!("{counts}\n")).map_err(Failure::file(path)),
        None => Ok(()),
    }
}

/// The checks of the program mostly wait, so the remaining compiler passes run beside them.
fn program_and_compiler_checks(workspace: &Workspace, program: &Path) -> Result<(), Failure> {
    std::thread::scope(|scope| {
        let compiler = scope.spawn(|| compiler_checks(workspace));
        program_checks(workspace, program).and(compiler.join().expect("checks do not panic"))
    })
}

fn program_checks(workspace: &Workspace, program: &Path) -> Result<(), Failure> {
    let run = |call: Call| with_program(program, &call).run(&workspace.root);
    let built = |line: &'static str| Box::new(move || run(Call::new(line)));
    // `cargo xtask` would wait for the lock that the compiler passes hold.
    let long = |part: &str| {
        Call::new(&format!("long {part} --binary"))
            .path(program)
            .under(&[&format!("/proc/{}/exe", std::process::id())])
    };
    in_order(vec![
        ("engine", built("cargo run -- bench engine --quick --check")),
        ("demo", Box::new(|| run(readme_command(workspace, DEMO)?))),
        (
            "clients",
            Box::new(|| long("clients").with("EVENKEEL_CLIENTS", "boto3 botocore").run(&workspace.root)),
        ),
        ("proxies", Box::new(|| long("proxies").run(&workspace.root))),
    ])
}

fn compiler_checks(workspace: &Workspace) -> Result<(), Failure> {
    let cargo = |line: &str| Call::new(&format!("cargo {line}")).when_idle();
    // The program must also compile without the features that only tests enable. With xtask, serde keeps the features
    // it had under clippy, so third-party crates are not checked again.
    cargo("check -p evenkeel -p xtask").run(&workspace.root)?;
    as_clippy(workspace, cargo(&format!("doc --workspace --no-deps {}", test::TEST_FEATURES)))?
        .with("RUSTDOCFLAGS", "-Dwarnings")
        .run(&workspace.root)?;
    let target = workspace.metadata()?.target_directory;
    build_checks::client_api_is_small(target.join("doc").as_std_path())?;
    // These are workspaces of their own, and reuse third-party crates only with this one's profile.
    let profile = [
        "opt-level=0",
        "debug=false",
        "debug-assertions=false",
        "overflow-checks=true",
        "incremental=false",
        "lto='off'",
        "codegen-units=16",
    ];
    let check = |line: &str| {
        let settings = profile.map(|setting| format!("--config=profile.dev.{setting}"));
        cargo(&format!("check --locked {line}")).arguments(&settings).with("CARGO_TARGET_DIR", &target)
    };
    check("--no-default-features --manifest-path tests/fuzz/Cargo.toml").run(&workspace.root)?;
    let json = "--message-format json-render-diagnostics";
    let checks = [
        cargo(&format!("clippy --workspace --all-targets {json} -- -D warnings")),
        check(&format!("-p pyo3 {json} --manifest-path {PYTHON_PACKAGE}/Cargo.toml")),
    ];
    check_python_extension(workspace, &checks, target.as_std_path())
}

/// Type-checks the extension against the libraries that `checks` report. Cargo would check the router and all its
/// dependencies again, because their features differ in the extension's workspace.
fn check_python_extension(workspace: &Workspace, checks: &[Call], target: &Path) -> Result<(), Failure> {
    let mut libraries = Vec::new();
    for check in checks {
        for message in Message::parse_stream(&check.output(&workspace.root)?[..]).flatten() {
            // A library that is built for a macro also has an rlib, and may have other features.
            if let Message::CompilerArtifact(artifact) = message
                && let [file] = &artifact.filenames[..]
                && artifact.target.is_lib()
                && !artifact.profile.test
            {
                libraries.push((artifact.package_id, file.clone()));
            }
        }
    }
    let resolved = Workspace { root: workspace.root.join(PYTHON_PACKAGE) }.metadata()?.resolve;
    let resolved = resolved.expect("the metadata includes dependencies");
    let extension = resolved.nodes.iter().filter(|node| Some(&node.id) == resolved.root.as_ref());
    let rustc = format!(
        "rustc --edition 2024 --crate-type cdylib --emit metadata -D warnings {PYTHON_PACKAGE}/src/lib.rs"
    );
    let mut rustc = Call::new(&rustc).arguments(&["--out-dir"]).path(&target.join("tmp"));
    for dependency in extension.flat_map(|node| &node.deps) {
        let (_, file) = libraries.iter().find(|(id, _)| *id == dependency.pkg).ok_or_else(|| {
            Failure::not_run(
                PYTHON_PACKAGE,
                format!("its Cargo.lock must have the workspace's version of {}", dependency.name),
            )
        })?;
        rustc = rustc.arguments(&[format!("--extern={}={file}", dependency.name)]);
    }
    rustc
        .arguments(&[format!("-Ldependency={}/debug/deps", target.display())])
        .when_idle()
        .run(&workspace.root)
}

/// Sets the environment of `cargo clippy -- -D warnings`, so that a command reuses its type-checked crates.
fn as_clippy(workspace: &Workspace, cargo: Call) -> Result<Call, Failure> {
    let sysroot = Call::new("rustc --print sysroot").output(&workspace.root)?;
    let driver = format!("{}/bin/clippy-driver", String::from_utf8_lossy(&sysroot).trim());
    let arguments = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";
    Ok(cargo.with("RUSTC_WORKSPACE_WRAPPER", driver).with("CLIPPY_ARGS", arguments))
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
    fn commands_are_read_from_fenced_blocks_only() {
        let readme =
            "cargo a\n```sh\n$ cargo b --c   # why\ncargo d\n```\ncargo e\n  ```\n  cargo f\n  ```\n";
        assert_eq!(fenced_lines(readme).collect::<Vec<_>>(), ["cargo b --c", "cargo d", "cargo f"]);
    }

    #[test]
    fn a_readme_without_the_command_is_a_step_that_cannot_run() {
        let directory = tempfile::tempdir().unwrap();
        let workspace = Workspace { root: directory.path().to_path_buf() };
        let error = |workspace: &Workspace| readme_command(workspace, TEST).unwrap_err().to_string();
        assert!(error(&workspace).starts_with("NOT RUN: cargo xtask test --quick: "));
        for text in ["", "cargo xtask test --quick\n", "```\ncargo xtask test\n```\n"] {
            std::fs::write(directory.path().join("README.md"), text).unwrap();
            assert!(error(&workspace).ends_with("README.md does not give it in a fenced block"), "{text}");
        }
        std::fs::write(directory.path().join("README.md"), "```sh\ncargo xtask test --quick\n```\n").unwrap();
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
