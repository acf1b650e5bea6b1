//! The peer runner as a child process that speaks JSON lines.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// How to build the program.
pub(crate) const MANIFEST: &str = "bench/replicated-peers/Cargo.toml";

/// A child process that exits when its stdin closes, at the latest on drop.
pub(crate) struct Process {
    child: Child,
    /// Closing it ends the process.
    input: Option<ChildStdin>,
    output: BufReader<ChildStdout>,
}

impl Process {
    /// Spawns the process.
    ///
    /// # Errors
    /// If spawning fails.
    pub(crate) fn start(command: &mut Command) -> Result<Process, String> {
        let program = command.get_program().to_string_lossy().into_owned();
        let spawned = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A separate process group shields it from terminal signals, so it shuts down cleanly.
            .process_group(0)
            .spawn();
        let mut child = spawned.map_err(|error| format!("{program}: {error}"))?;
        let output = child.stdout.take().expect("it was asked for");
        let input = child.stdin.take();
        Ok(Process { child, input, output: BufReader::new(output) })
    }

    /// Sends a message.
    ///
    /// # Errors
    /// If the write fails.
    pub(crate) fn send(&mut self, what: &impl Serialize) -> Result<(), String> {
        let line = serde_json::to_string(what).map_err(|error| error.to_string())?;
        let input = self.input.as_mut().ok_or("interrupted")?;
        writeln!(input, "{line}").map_err(|error| self.error_output(&error.to_string()))
    }

    /// Receives the next message.
    ///
    /// # Errors
    /// On EOF or a malformed message.
    pub(crate) fn receive<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        self.line()?.ok_or_else(|| self.error_output("the process exited"))
    }

    /// Like `receive`, but returns `None` on a clean exit.
    ///
    /// # Errors
    /// As [`Process::receive`].
    pub(crate) fn receive_optional<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        if let Some(text) = self.line()? {
            return Ok(Some(text));
        }
        let errors = self.error_output("the process failed without output");
        let status = self.child.wait().map_err(|error| error.to_string())?;
        if status.success() { Ok(None) } else { Err(errors) }
    }

    fn line<T: DeserializeOwned>(&mut self) -> Result<Option<T>, String> {
        let mut line = String::new();
        match self.output.read_line(&mut line) {
            Ok(0) => Ok(None),
            Ok(_) => {
                let text = serde_json::from_str(&line);
                text.map(Some).map_err(|error| format!("{}: {error}", line.trim_end()))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Requests shutdown. More messages may follow.
    pub(crate) fn end(&mut self) {
        self.input = None;
    }

    /// The process's error output, or else `seen`.
    fn error_output(&mut self, seen: &str) -> String {
        self.input = None;
        let mut text = String::new();
        if let Some(mut errors) = self.child.stderr.take() {
            // On a read error, use the partial output.
            let _ = errors.read_to_string(&mut text);
        }
        match text.trim() {
            "" => seen.to_owned(),
            text => text.to_owned(),
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.input = None;
        // The process exits by itself; its status is not needed.
        let _ = self.child.wait();
    }
}
