//! Builds test binaries, always with the features of `cargo test --workspace`.

use std::path::PathBuf;

use cargo_metadata::{Message, Metadata, Package};

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

/// Cargo options that give every dependency the features that it has in the tests of the whole workspace.
pub const TEST_FEATURES: &str = "-p evenkeel-features --features evenkeel-features/tests";
/// The package whose tests run the program and the client's examples.
const CLUSTER_TESTS: &str = "evenkeel-cluster-tests";

/// The tests to build.
pub struct Selection<'a> {
    /// `None` selects the workspace.
    package: Option<&'a Package>,
    /// Cargo's target options.
    targets: Vec<String>,
    has_doctests: bool,
}

/// The result of a build.
#[derive(Default)]
pub struct Build {
    pub binaries: Vec<TestBinary>,
    /// The targets that were not up to date.
    pub compiled: Vec<String>,
}

/// An executable with a test harness.
pub struct TestBinary {
    /// The crate's directory, relative to the workspace.
    pub member: String,
    pub target: String,
    pub executable: PathBuf,
    /// The working directory of its tests.
    pub directory: PathBuf,
}

impl<'a> Selection<'a> {
    /// All tests of a package or the workspace, unless `lib` or `tests` name targets.
    pub fn new(metadata: &'a Metadata, package: Option<&str>, lib: bool, tests: &[String]) -> Self {
        let package =
            metadata.workspace_packages().into_iter().find(|member| Some(member.name.as_str()) == package);
        let tests = tests.iter().map(|name| format!("--test={name}"));
        let targets: Vec<String> = tests.chain(lib.then(|| "--lib".to_owned())).collect();
        let has_doctests = targets.is_empty()
            && package.is_none_or(|package| package.targets.iter().any(|target| target.doctest));
        Selection { package, targets, has_doctests }
    }

    /// Compiles what is out of date.
    pub fn build(&self, workspace: &Workspace) -> Result<Build, Failure> {
        let mut calls = vec![self.cargo_test("--no-run").arguments(&self.targets)];
        if self.package.map_or(!self.targets.is_empty(), |package| package.name == CLUSTER_TESTS) {
            calls.push(Call::new("cargo build --workspace --bin evenkeel --examples"));
        }
        let mut build = Build::default();
        for call in calls {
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
        self.has_doctests.then(|| self.cargo_test("--doc --").arguments(options))
    }

    fn cargo_test(&self, options: &str) -> Call {
        Call::new(&match self.package {
            Some(package) => format!("cargo test -p {} {TEST_FEATURES} {options}", package.name),
            None => format!("cargo test --workspace {options}"),
        })
    }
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
            target: artifact.target.name,
            executable: executable.into(),
            directory: directory.into(),
        });
    }
}
