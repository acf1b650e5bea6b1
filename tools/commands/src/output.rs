//! Command output as text or JSON.
//!
//! A closed pipe is not an error: output is discarded and the command continues.

use clap::ValueEnum;
pub use evenkeel_model::text::{duration::span, size::size};
use evenkeel_process::output::{Stderr, write_stdout};
use serde_json::Value;
use std::fmt::Display;
use std::io::{self, Write};

#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output: {0}")]
pub struct PrintError(io::Error);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Human-readable text.
    Table,
    /// Machine-readable JSON.
    Json,
}

/// Prints text or JSON to stdout.
///
/// # Errors
/// Any OS error except a closed pipe.
pub fn print(text: &str) -> Result<(), PrintError> {
    print_part(text).map(drop)
}

/// Prints part of a long result. Returns false if the pipe is closed, so that the caller can stop.
///
/// # Errors
/// As [`print()`].
pub fn print_part(text: &str) -> Result<bool, PrintError> {
    let mut output = io::stdout().lock();
    match output.write_all(without_controls(text).as_bytes()).and_then(|()| output.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        result => result.map(|()| true).map_err(PrintError),
    }
}

/// Prints a result as JSON.
///
/// # Errors
/// As [`print()`].
pub fn print_json(value: &Value) -> Result<(), PrintError> {
    print(&format!("{value}\n"))
}

/// Prints a server's status line. Ignores a closed pipe or full disk, so that serving continues.
pub fn announce(line: impl Display) {
    write_stdout(without_controls(&format!("{line}\n")).as_bytes());
}

/// Prints a message to stderr, ignoring errors.
pub fn eprint(text: impl Display) {
    let _ = Stderr.write_all(without_controls(&format!("{text}\n")).as_bytes());
}

/// Asks a question on stderr, and returns whether the next line of input is "yes".
pub async fn confirm(question: &str) -> io::Result<bool> {
    eprint(question);
    // The client's connections must stay alive meanwhile.
    let answer = evenkeel_tasks::spawn_blocking(|| io::stdin().lines().next()).await?.transpose()?;
    Ok(answer.unwrap_or_default().trim().eq_ignore_ascii_case("yes"))
}

/// JSON-escapes control characters other than newline and tab, so that data cannot control the terminal.
fn without_controls(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | '\t' => shown.push(character),
            _ if character.is_control() => shown.push_str(&format!("\\u{:04x}", u32::from(character))),
            _ => shown.push(character),
        }
    }
    shown
}

pub fn warning_lines(warnings: &[String]) -> String {
    warnings.iter().map(|text| format!("warning: {text}\n")).collect()
}

/// Formats aligned columns; the last is not padded.
pub fn columns<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let rows: Vec<&[String]> = rows.iter().map(<[String; N]>::as_slice).collect();
    lines(&head, &rows)
}

/// Like `columns`, for a dynamic column count. Rows must match the header's length.
pub fn lines(head: &[&str], rows: &[&[String]]) -> String {
    let width =
        |at: usize| rows.iter().map(|row| row[at].chars().count()).chain([head[at].chars().count()]).max();
    let widths: Vec<usize> = (0..head.len()).map(|at| width(at).unwrap_or(0)).collect();
    let line = |cells: &[&str]| {
        // A format width panics above 65,535, and an attribute can be longer.
        let pad =
            |(&cell, width): (&&str, &usize)| cell.to_owned() + &" ".repeat(width - cell.chars().count());
        let padded: Vec<String> = cells.iter().zip(&widths).map(pad).collect();
        format!("{}\n", padded.join("  ").trim_end())
    };
    let below = rows.iter().map(|row| line(&row.iter().map(String::as_str).collect::<Vec<_>>()));
    [line(head)].into_iter().chain(below).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_user_text_are_sanitized() {
        let text = "a\u{1b}]0;title\u{7} \u{9b}31m b\r\tc\nÄ";
        assert_eq!(without_controls(text), r"a\u001b]0;title\u0007 \u009b31m b\u000d".to_owned() + "\tc\nÄ");
    }

    #[test]
    fn spans_and_sizes_are_short() {
        let spans = [0, 119_999, 120_000, 7_199_999, 7_200_000, 200_000_000].map(span);
        assert_eq!(spans, ["0 s", "119 s", "2 min", "119 min", "2 h", "2 d"]);
        assert_eq!(
            [0, 3 << 20, 1536 << 20, u64::MAX].map(size),
            ["0 B", "3.0 MiB", "1.5 GiB", "16384.0 PiB"]
        );
    }

    #[test]
    fn columns_fit_their_content() {
        let rows = [["1".to_owned(), "long name".to_owned()], ["22".to_owned(), "x".to_owned()]];
        assert_eq!(columns(["ID", "NAME"], &rows), "ID  NAME\n1   long name\n22  x\n");
        assert_eq!(columns(["ID"], &[]), "ID\n");
        let long = "é".repeat(70_000);
        assert!(columns(["VALUE"], &[[long.clone()]]) == format!("VALUE\n{long}\n"));
    }
}
