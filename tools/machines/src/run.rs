//! Running commands: programs of this machine, which bring them to others.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;
use tokio::time::timeout;

/// What a command may print. The metrics of a router with a thousand tables take a tenth of it.
const PRINTED_BYTES_MAX: u64 = 16 << 20;
/// Lines of a command that failed which are worth showing.
const LAST_LINES: usize = 15;

/// Runs a program with a file as its standard input if there is one; yields what it printed.
///
/// # Errors
/// How it ended, with its last words.
pub async fn said(words: &[String], input: Option<&Path>, within: Duration) -> Result<String, String> {
    let (program, arguments) = words.split_first().ok_or("cannot run: `reach` is empty")?;
    let fault = |path: &Path, error: io::Error| format!("needs {}: {error}", path.display());
    let file = input.map(|path| File::open(path).map_err(|error| fault(path, error))).transpose()?;
    let input = file.map_or_else(Stdio::null, Stdio::from);
    let mut command = Command::new(program);
    command.args(arguments).stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
    // Ctrl-C at the terminal is for this program, which lets a command come to its end.
    let child = command.process_group(0).kill_on_drop(true).spawn();
    let mut child = child.map_err(|error| format!("failed to start {program}: {error}"))?;
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let end = async { tokio::join!(text(output), text(errors), child.wait()) };
    let (printed, complained, status) =
        timeout(within, end).await.map_err(|_| format!("timed out after {within:?}"))?;
    match status {
        Ok(status) if status.success() => Ok(printed),
        Ok(status) => Err(format!("failed ({status}): {}", last_words(&printed, &complained))),
        Err(error) => Err(format!("ended with an unknown status: {error}")),
    }
}

async fn text(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // What came before a fault is worth having.
        let _ = pipe.take(PRINTED_BYTES_MAX).read_to_end(&mut bytes).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn last_words(printed: &str, complained: &str) -> String {
    let said = if complained.trim().is_empty() { printed } else { complained };
    let lines: Vec<&str> = said.trim().lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}

/// A shell command that runs `command`, after it has started what undoes it later. It prints the file that is there until
/// then.
pub fn passing(command: &str, undo: &str, at_most: Duration) -> String {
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

/// A shell command that undoes it now. Without the mark, what sleeps there does nothing more.
pub fn ending(undo: &str, mark: &str) -> String {
    format!("( {undo}\n) && rm -f {}", quoted(mark))
}

/// A text as a shell reads it.
pub fn quoted(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-@:=,".contains(&byte);
    match !text.is_empty() && text.bytes().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
