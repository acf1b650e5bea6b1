//! The program of the other systems as a process that communicates in lines of JSON.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// How to build the program.
pub(crate) const MANIFEST: &str = "bench/replicated-peers/Cargo.toml";

/// A running process. It ends with its standard input, at the latest when this is dropped.
pub(crate) struct Process {
    child: Child,
    /// Closing it ends the process.
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Process {
    /// Starts it.
    ///
    /// # Errors
    /// Why that is not possible.
    pub(crate) fn start(command: &mut Command) -> Result<Process, String> {
        let program = command.get_program().to_string_lossy().into_owned();
        let spawned = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A process group of its own, so that the terminal's signals do not reach it and it
            // ends in order.
            .process_group(0)
            .spawn();
        let mut child = spawned.map_err(|error| format!("{program}: {error}"))?;
        let output = child.stdout.take().expect("it was asked for");
        let input = child.stdin.take();
        Ok(Process { child, input, output: BufReader::new(output) })
    }

    /// Tells it something.
    ///
    /// # Errors
    /// Why it does not listen.
    pub(crate) fn say(&mut self, what: &impl Serialize) -> Result<(), String> {
        let line = serde_json::to_string(what).map_err(|error| error.to_string())?;
        let input = self.input.as_mut().ok_or("interrupted")?;
        writeln!(input, "{line}").map_err(|error| self.last_words(&error.to_string()))
    }

    /// Waits for what it says next.
    ///
    /// # Errors
    /// Why it says nothing, or nothing that makes sense.
    pub(crate) fn hear<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        self.line()?.ok_or_else(|| self.last_words("the process exited"))
    }

    /// The same, for a process that may end in order instead: then it yields nothing.
    ///
    /// # Errors
    /// As [`Process::hear`].
    pub(crate) fn hear_more<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        if let Some(said) = self.line()? {
            return Ok(Some(said));
        }
        let words = self.last_words("the process failed without output");
        let status = self.child.wait().map_err(|error| error.to_string())?;
        if status.success() { Ok(None) } else { Err(words) }
    }

    fn line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        let mut line = String::new();
        match self.output.read_line(&mut line) {
            Ok(0) => Ok(None),
            Ok(_) => {
                let said = serde_json::from_str(&line);
                said.map(Some).map_err(|error| format!("{}: {error}", line.trim_end()))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Tells it to end. It may still have something to say.
    pub(crate) fn end(&mut self) {
        self.input = None;
    }

    /// What the process said about its end, or else what was observed.
    fn last_words(&mut self, seen: &str) -> String {
        self.input = None;
        let mut said = String::new();
        if let Some(mut errors) = self.child.stderr.take() {
            // If reading fails, the part that was read has to do.
            let _ = errors.read_to_string(&mut said);
        }
        match said.trim() {
            "" => seen.to_owned(),
            said => said.to_owned(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.input = None;
        // The process ends by itself; nobody needs its result.
        let _ = self.child.wait();
    }
}
