//! Builds test binaries, with the features of a build that exists already: `cargo test --workspace`, or `cargo run`.

use std::path::PathBuf;

use cargo_metadata::{Message, Metadata};

use super::plan::{Profile, QUICK_TARGET, QUICK_UNITS};
use super::wrapper::with_wrapper;
use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

/// Cargo options that give every dependency the features that it has in the tests of the whole workspace.
pub const TEST_FEATURES: &str = "-p evenkeel-features --features evenkeel-features/tests";
/// The package whose tests run the program and the client's examples.
const CLUSTER_TESTS: &str = "evenkeel-cluster-tests";

/// The tests to build.
pub struct Selection {
    profile: Profile,
    /// The Cargo commands that build the tests and the programs that they run.
    pub calls: Vec<Call>,
    /// The command that runs the doctests, if there are any.
    doctests: Option<Call>,
}

#[derive(Default)]
pub struct Build {
    pub binaries: Vec<TestBinary>,
    /// The targets that were not up to date.
    pub compiled: Vec<String>,
}

/// An executable with a test harness.
#[derive(Default)]
pub struct TestBinary {
    /// The crate's directory, relative to the workspace.
    pub member: String,
    pub target: String,
    /// Whether it has the unit tests of a library.
    pub is_library: bool,
    pub executable: PathBuf,
    /// The working directory of its tests.
    pub directory: PathBuf,
}

impl Selection {
    /// All tests of a package or the workspace, unless `lib` or `tests` name targets.
    pub fn new(
        metadata: &Metadata,
        profile: Profile,
        package: Option<&str>,
        lib: bool,
        tests: &[String],
    ) -> Self {
        let package =
            metadata.workspace_packages().into_iter().find(|member| Some(member.name.as_str()) == package);
        let tests = tests.iter().map(|name| format!("--test={name}"));
        let targets: Vec<String> = tests.chain(lib.then(|| "--lib".to_owned())).collect();
        let has_doctests = targets.is_empty()
            && package.is_none_or(|package| package.targets.iter().any(|target| target.doctest));
        let scope = package
            .map_or("--workspace".to_owned(), |package| format!("-p {} {TEST_FEATURES}", package.name));
        let mut calls = vec![cargo("test", profile, &format!("{scope} --no-run")).arguments(&targets)];
        if package.map_or(!targets.is_empty(), |package| package.name == CLUSTER_TESTS) {
            calls.push(cargo(
                "build",
                profile,
                &format!("--workspace {TEST_FEATURES} --bin evenkeel --bin evenkeel-experiments --examples"),
            ));
        }
        let doctests = has_doctests.then(|| cargo("test", profile, &format!("{scope} --doc --")));
        Selection { profile, calls, doctests }
    }

    /// The quick tier. It reuses the build that a profile is for: that of `cargo run`, or that of the full suite.
    pub fn quick(profile: Profile) -> Self {
        // Cargo unifies the features of the selected packages, also of those that have no target to build.
        let features = match profile {
            Profile::Dev => "-p evenkeel".to_owned(),
            Profile::Test => format!("-p evenkeel {TEST_FEATURES}"),
        };
        // The unit tests are built apart, because proptest adds features to a crate that the program links.
        let calls = vec![
            cargo("build", profile, &format!("{features} --bin evenkeel")),
            cargo("test", profile, &format!("{features} -p {CLUSTER_TESTS} --test {QUICK_TARGET} --no-run")),
            cargo("test", profile, &format!("{features} -p {} --lib --no-run", QUICK_UNITS.join(" -p "))),
        ];
        Selection { profile, calls, doctests: None }
    }

    /// Compiles what is out of date.
    pub fn build(&self, workspace: &Workspace) -> Result<Build, Failure> {
        let mut build = Build::default();
        for call in self.calls.iter().cloned() {
            let call = if self.profile == Profile::Test { with_wrapper(workspace, call) } else { call };
            let output =
                call.arguments(&["--message-format=json-render-diagnostics"]).output(&workspace.root)?;
            for message in Message::parse_stream(&output[..]).flatten() {
                build.add(workspace, message);
            }
        }
        Ok(build)
    }

    /// The command that runs the selected doctests with these harness options.
    pub fn doctests(&self, options: &[String]) -> Option<Call> {
        self.doctests.clone().map(|call| call.arguments(options))
    }
}

fn cargo(command: &str, profile: Profile, options: &str) -> Call {
    Call::new(&format!("cargo {command} --profile {} {options}", profile.name()))
}

impl Build {
    fn add(&mut self, workspace: &Workspace, message: Message) {
        let Message::CompilerArtifact(artifact) = message else { return };
        if !artifact.fresh {
            self.compiled.push(artifact.target.name.clone());
        }
        let Some(executable) = artifact.executable.filter(|_| artifact.profile.test) else { return };
        let directory = artifact.manifest_path.parent().expect("a manifest is in a directory");
        self.binaries.push(TestBinary {
            member: directory.strip_prefix(&workspace.root).unwrap_or(directory).to_string(),
            is_library: artifact.target.is_lib(),
            target: artifact.target.name,
            executable: executable.into(),
            directory: directory.into(),
        });
    }
}
