//! Runs the local programs that execute remote commands.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::time::timeout;

/// Output limit: ten times the metrics of a router with 1,000 tables.
const PRINTED_BYTES_MAX: u64 = 16 << 20;
/// Output lines shown for a failed command.
const LAST_LINES: usize = 15;

/// Runs a program, optionally with a file as stdin, and returns its output.
///
/// # Errors
/// The exit status and last output lines.
pub async fn capture(words: &[String], input: Option<&Path>, within: Duration) -> Result<String, String> {
    let (program, arguments) = words.split_first().ok_or("cannot run: `reach` is empty")?;
    let fault = |path: &Path, error: io::Error| format!("needs {}: {error}", path.display());
    let file = input.map(|path| File::open(path).map_err(|error| fault(path, error))).transpose()?;
    let input = file.map_or_else(Stdio::null, Stdio::from);
    let mut command = Command::new(program);
    command.args(arguments).stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Shield the command from Ctrl-C, so that it can finish.
    let child = command.process_group(0).kill_on_drop(true).spawn();
    let mut child = child.map_err(|error| format!("failed to start {program}: {error}"))?;
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let end = async { tokio::join!(text(output), text(errors), child.wait()) };
    let (stdout, stderr, status) =
        timeout(within, end).await.map_err(|_| format!("timed out after {within:?}"))?;
    match status {
        Ok(status) if status.success() => Ok(stdout),
        Ok(status) => Err(format!("failed ({status}): {}", last_lines(&stdout, &stderr))),
        Err(error) => Err(format!("ended with an unknown status: {error}")),
    }
}

async fn text(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // Keep partial output after a read error.
        let _ = pipe.take(PRINTED_BYTES_MAX).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn last_lines(stdout: &str, stderr: &str) -> String {
    let output = if stderr.trim().is_empty() { stdout } else { stderr };
    let lines: Vec<&str> = output.trim().lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

/// A shell command that schedules `undo`, then runs `command`. It prints the marker file's path.
pub fn with_undo(command: &str, undo: &str, at_most: Duration) -> String {
    let seconds = at_most.as_secs_f64();
    let later = format!("sleep {seconds}; [ ! -e \"$0\" ] || {{ ( {undo}\n); rm -f \"$0\"; }}");
    // Others may write to /tmp, so the name there must be a new one.
    format!(
        "mark=$(mktemp /run/evenkeel-fault-XXXXXX 2>/dev/null || mktemp) || exit\n\
         setsid sh -c {} \"$mark\" </dev/null >/dev/null 2>&1 &\n\
         if ( {command}\n) >&2; then echo \"$mark\"\n\
         else status=$?; ( {undo}\n) >&2 && rm -f \"$mark\"; exit $status; fi",
        quoted(&later)
    )
}

/// A shell command that reverts the fault now. Removing the marker disarms the scheduled undo.
pub fn undo_now(undo: &str, mark: &str) -> String {
    format!("( {undo}\n) && rm -f {}", quoted(mark))
}

/// Quotes text for a shell.
pub fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-@:=,".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
