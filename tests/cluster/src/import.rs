//! `evenkeel import` in a process of its own.

use crate::Dev;
use std::io::Write;
use std::process::{Output, Stdio};

/// The arguments that create a table with the keys `pk` and `sk`, both strings.
pub const CREATE: [&str; 5] = ["--create", "--partition-key", "pk", "--sort-key", "sk"];

/// Imports into a table and waits for the end; `input` is standard input.
pub fn import(dev: &Dev, table: &str, arguments: &[&str], input: &[u8]) -> Output {
    let mut command = dev.command(&["import", "--table", table]);
    let mut child = command.args(arguments).stdin(Stdio::piped()).spawn().expect("the binary starts");
    // An import that reads no standard input may have ended before.
    let _ = child.stdin.take().expect("piped").write_all(input);
    child.wait_with_output().expect("it is our child")
}

/// Panics unless this many items were imported and nothing else was printed.
pub fn assert_imported(output: &Output, items: usize) {
    let logged = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert!(logged.starts_with(&format!("imported {items} items, ")), "{logged}");
    assert_eq!(logged.lines().count(), 1, "one line of summary: {logged}");
    assert!(output.stderr.is_empty(), "silent where no terminal is: {output:?}");
}
