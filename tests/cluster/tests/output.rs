//! Commands with a closed output pipe, as in `evenkeel dev | head -1`.

use evenkeel_cluster_tests::import::CREATE;
use evenkeel_cluster_tests::processes::{ChildGuard, signal};
use evenkeel_cluster_tests::{Dev, Http, binary, data_directory};
use std::io::{BufRead, BufReader, Write};
use std::process::{Output, Stdio};

/// Runs a command whose standard output, and standard error if `both`, is a pipe without a reader.
fn unread(dev: &Dev, arguments: &[&str], both: bool, input: &[u8]) -> Output {
    let closed = || Stdio::from(std::io::pipe().expect("the system has pipes").1);
    let mut command = dev.command(arguments);
    command.stdin(Stdio::piped()).stdout(closed()).stderr(if both { closed() } else { Stdio::piped() });
    let mut child = command.spawn().expect("the binary starts");
    child.stdin.take().expect("piped").write_all(input).expect("it reads");
    child.wait_with_output().expect("it is our child")
}

#[tokio::test]
async fn a_closed_pipe_fails_no_command() {
    let dev = Dev::temporary(&[]);
    let commands: [&[&str]; 4] = [
        &["partition", "list"],
        &["partition", "describe", "0"],
        &["user", "list"],
        &["user", "list", "-o", "json"],
    ];
    for command in commands {
        let output = unread(&dev, command, false, b"");
        assert!(output.status.success() && output.stderr.is_empty(), "{command:?}: {output:?}");
    }
    let lines: String = (0..100).map(|n| format!("{{\"pk\":\"a\",\"sk\":\"{n}\"}}\nbad\n")).collect();
    let import = [&["import", "--table", "unread"], &CREATE[..], &["-"]].concat();
    assert_eq!(unread(&dev, &import, true, lines.as_bytes()).status.code(), Some(1), "there were bad lines");
    assert_eq!(dev.http().await.count("unread").await, 100, "it went on to the end");
}

#[tokio::test]
async fn dev_goes_on_serving_when_only_its_first_line_is_read() {
    let directory = data_directory();
    // With an explicit backend, there is no fallback to report on machines without io_uring.
    let arguments = ["dev", "--io-backend", "portable", "--port", "0", "--data"];
    let (reader, writer) = std::io::pipe().expect("the system has pipes");
    let mut dev = ChildGuard::spawn(binary::command(&arguments).arg(directory.path()).stdout(writer));
    let line = BufReader::new(reader).lines().next().expect("it prints a line").expect("text");
    let address = line.trim().strip_prefix("ready: http://").expect("the first line is for programs");
    let mut http = Http::connect(address).await.expect("it serves");
    http.create_table("voyages", &[("ship", "S")]).await;
    assert_eq!(http.count("voyages").await, 0);
    signal("TERM", dev.id());
    let (status, logged) = (dev.until_exit(), dev.logged());
    let lines: Vec<&str> =
        logged.lines().filter(|line| !line.starts_with("warning: build: unoptimised")).collect();
    assert_eq!((status.code(), lines), (Some(0), vec!["stopping"]));
}
