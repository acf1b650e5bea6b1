//! Runs other programs: prints what is run, passes their output on, counts the tests in it.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::failure::Failure;

/// A program with its arguments and the environment added to ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Call {
    pub words: Vec<String>,
    pub environment: Vec<(&'static str, String)>,
}

/// The format of a test program's summary line.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SummaryFormat {
    /// `test result: ok. 3 passed; 0 failed; …`, one for each test binary
    Cargo,
    /// `3 passed, 0 failed` alone on a line
    Plain,
}

/// Test counts from summary lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TestCounts {
    pub passed: u64,
    pub failed: u64,
    pub skipped: u64,
}

impl Call {
    /// A call from a command line without quoting.
    pub fn new(line: &str) -> Call {
        Call { words: line.split_whitespace().map(str::to_owned).collect(), environment: Vec::new() }
    }

    pub fn with(mut self, name: &'static str, value: impl ToString) -> Call {
        self.environment.push((name, value.to_string()));
        self
    }

    /// Adds a path as an argument.
    pub fn path(mut self, path: &Path) -> Call {
        self.words.push(path.to_string_lossy().into_owned());
        self
    }

    /// Adds arguments, which may contain spaces.
    pub fn arguments(mut self, arguments: &[impl ToString]) -> Call {
        self.words.extend(arguments.iter().map(ToString::to_string));
        self
    }

    /// Runs the program through a wrapper command.
    pub fn under(mut self, wrapper: &[&str]) -> Call {
        self.words.splice(..0, wrapper.iter().map(ToString::to_string));
        self
    }

    /// Gives the program only CPU time that others do not need. Unlike `nice`, the idle policy yields at once to a
    /// thread that wakes up, but some sandboxes reject it.
    pub fn when_idle(self) -> Call {
        const IDLE: &[&str] = &["chrt", "--idle", "0"];
        static HAS_POLICY: LazyLock<bool> =
            LazyLock::new(|| Call::new("true").under(IDLE).capture(Path::new(".")).1.is_ok());
        self.under(if *HAS_POLICY { IDLE } else { &["nice", "-n", "19"] })
    }

    /// The call as a person would type it.
    pub fn line(&self) -> String {
        let environment = self.environment.iter().map(|(name, value)| format!("{name}={value}"));
        environment.chain(self.words.iter().cloned()).collect::<Vec<_>>().join(" ")
    }

    fn command(&self, directory: &Path) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]).current_dir(directory).stdin(Stdio::null());
        // Hide the package variables that `cargo run` sets, or other crates' build scripts would rerun.
        for (name, _) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_", "CARGO_CRATE_"]
                .iter()
                .any(|prefix| name.starts_with(prefix))
            {
                command.env_remove(&*name);
            }
        }
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }

    /// Runs to the end with the output passed through.
    pub fn run(&self, directory: &Path) -> Result<(), Failure> {
        println!("$ {}", self.line());
        self.run_silently(directory)
    }

    /// The same without printing the command.
    pub fn run_silently(&self, directory: &Path) -> Result<(), Failure> {
        let status = self.command(directory).status();
        self.check_status(status.map_err(|error| Failure::not_run(self.line(), error))?)
    }

    /// Runs to completion and returns stdout.
    pub fn output(&self, directory: &Path) -> Result<Vec<u8>, Failure> {
        println!("$ {}", self.line());
        let output = self.command(directory).stderr(Stdio::inherit()).output();
        let output = output.map_err(|error| Failure::not_run(self.line(), error))?;
        self.check_status(output.status)?;
        Ok(output.stdout)
    }

    /// Runs to completion without printing. Returns stdout and stderr together, also after a failure.
    pub fn capture(&self, directory: &Path) -> (String, Result<(), Failure>) {
        let run = || -> std::io::Result<_> {
            // A pipe would stay open for as long as any process that the program leaves behind.
            let log = tempfile::NamedTempFile::new()?;
            let (stdout, stderr) = (log.as_file().try_clone()?, log.as_file().try_clone()?);
            let status = self.command(directory).stdout(stdout).stderr(stderr).status()?;
            Ok((std::fs::read(&log)?, status))
        };
        match run() {
            Ok((output, status)) => {
                (String::from_utf8_lossy(&output).into_owned(), self.check_status(status))
            }
            Err(error) => (String::new(), Err(Failure::not_run(self.line(), error))),
        }
    }

    /// Runs to the end with the output passed through, and counts the tests in standard output.
    /// The counts are also given for a run that failed.
    pub fn run_counted(&self, directory: &Path, closing: SummaryFormat) -> (TestCounts, Result<(), Failure>) {
        println!("$ {}", self.line());
        let mut counts = TestCounts::default();
        let outcome = self.tee(directory, &mut std::io::stdout(), |line| counts.add_line(line, closing));
        (counts, outcome)
    }

    /// Runs to the end; copies standard output to `sink` and shows each line to `see`.
    fn tee(&self, directory: &Path, sink: &mut impl Write, mut see: impl FnMut(&str)) -> Result<(), Failure> {
        let not_run = |error| Failure::not_run(self.line(), error);
        let mut child = self.command(directory).stdout(Stdio::piped()).spawn().map_err(not_run)?;
        let mut output = BufReader::new(child.stdout.take().expect("standard output is piped"));
        let mut line = Vec::new();
        while output.read_until(b'\n', &mut line).map_err(not_run)? > 0 {
            sink.write_all(&line).map_err(not_run)?;
            see(&String::from_utf8_lossy(&line));
            line.clear();
        }
        self.check_status(child.wait().map_err(not_run)?)
    }

    fn check_status(&self, status: std::process::ExitStatus) -> Result<(), Failure> {
        if status.success() { Ok(()) } else { Err(Failure::Command { command: self.line(), status }) }
    }
}

impl TestCounts {
    /// Adds the counts of a summary line; ignores other lines.
    pub fn add_line(&mut self, line: &str, closing: SummaryFormat) {
        let line = line.trim();
        let (counts, separator) = match (closing, line.strip_prefix("test result: ")) {
            (SummaryFormat::Cargo, Some(rest)) => {
                (rest.split_once(". ").map_or("", |(_, counts)| counts), "; ")
            }
            (SummaryFormat::Plain, None) => (line, ", "),
            (SummaryFormat::Cargo, None) | (SummaryFormat::Plain, Some(_)) => return,
        };
        let mut parts = counts.split(separator);
        let passed = parts.next().and_then(|part| part.strip_suffix(" passed"));
        let failed = parts.next().and_then(|part| part.strip_suffix(" failed"));
        let skipped =
            parts.next().and_then(|part| part.strip_suffix(" ignored").or(part.strip_suffix(" skipped")));
        let number = |text: Option<&str>| text.and_then(|text| text.parse::<u64>().ok());
        if let (Some(passed), Some(failed)) = (number(passed), number(failed)) {
            *self += TestCounts { passed, failed, skipped: number(skipped).unwrap_or(0) };
        }
    }
}

impl std::ops::AddAssign for TestCounts {
    fn add_assign(&mut self, other: TestCounts) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
    }
}

impl std::fmt::Display for TestCounts {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} passed, {} failed", self.passed, self.failed)?;
        if self.skipped > 0 { write!(formatter, ", {} skipped", self.skipped) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_test_summary_lines_are_counted() {
        let cargo_ok =
            "test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; in 0.1s\n";
        for (closing, line, passed, failed) in [
            (SummaryFormat::Cargo, cargo_ok, 12, 0),
            (SummaryFormat::Cargo, "test result: FAILED. 3 passed; 2 failed; 0 ignored; 0 measured", 3, 2),
            (SummaryFormat::Cargo, "test result: ", 0, 0),
            (SummaryFormat::Cargo, "test a ... ok", 0, 0),
            (SummaryFormat::Cargo, "7 passed, 0 failed", 0, 0),
            (SummaryFormat::Plain, "7 passed, 0 failed\n", 7, 0),
            (SummaryFormat::Plain, "7 passed, 1 failed, 2 skipped", 7, 1),
            (SummaryFormat::Plain, "all 7 passed, 0 failed", 0, 0),
            (SummaryFormat::Plain, cargo_ok, 0, 0),
            (SummaryFormat::Plain, "", 0, 0),
        ] {
            let mut counts = TestCounts::default();
            counts.add_line(line, closing);
            assert_eq!((counts.passed, counts.failed), (passed, failed), "{closing:?} {line}");
        }
    }

    #[test]
    fn output_is_streamed_and_the_status_is_checked() {
        let directory = std::env::temp_dir();
        let (mut sink, mut seen) = (Vec::new(), Vec::new());
        let call = Call::new("printf a\\nb").with("LC_ALL", "C");
        call.tee(&directory, &mut sink, |line| seen.push(line.to_owned())).unwrap();
        assert_eq!((sink.as_slice(), seen), (&b"a\nb"[..], vec!["a\n".to_owned(), "b".to_owned()]));
        assert_eq!(Call::new("printf").path(Path::new("a b")).output(&directory).unwrap(), b"a b");
        let failure = Call::new("false").run(&directory).unwrap_err();
        assert_eq!(failure.to_string(), "`false` failed: exit status: 1");
    }

    #[test]
    fn a_program_that_does_not_exist_is_not_run() {
        for outcome in [
            Call::new("no-such-program-here a").run(&std::env::temp_dir()),
            Call::new("no-such-program-here a").run_counted(&std::env::temp_dir(), SummaryFormat::Cargo).1,
        ] {
            assert!(outcome.unwrap_err().to_string().starts_with("NOT RUN: no-such-program-here a: "));
        }
    }

    #[test]
    fn a_call_is_shown_as_a_person_would_type_it() {
        assert_eq!(
            Call::new("cargo doc").with("RUSTDOCFLAGS", "-Dwarnings").line(),
            "RUSTDOCFLAGS=-Dwarnings cargo doc"
        );
    }
}
