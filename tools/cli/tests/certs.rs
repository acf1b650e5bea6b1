//! `evenkeel certs`, as an operator calls it.

use std::path::Path;
use std::process::{Command, Output};

fn certs(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_evenkeel"));
    command.arg("certs").args(arguments).current_dir(directory).output().expect("the binary starts")
}

/// The lines that a call prints; it must succeed.
fn lines(directory: &Path, arguments: &[&str]) -> Vec<String> {
    let output = certs(directory, arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text").lines().map(str::to_owned).collect()
}

#[test]
fn a_cluster_gets_its_certificates_and_renews_them() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    let too_early = certs(here, &["node", "1"]);
    let printed = String::from_utf8_lossy(&too_early.stderr);
    assert!(
        too_early.status.code() == Some(1) && printed.contains("create one with `evenkeel certs init`"),
        "{printed}"
    );

    assert_eq!(lines(here, &["init"]), ["./evenkeel-certs"]);
    let alpha = |name: &str| format!("./evenkeel-certs/alpha/{name}");
    let issued = lines(here, &["node", "1", "--machine", "alpha", "--days", "20"]);
    assert_eq!(issued, [alpha("node.pem"), alpha("node.key")]);
    let hosts = ["--host", "db.example.com", "--host", "10.0.0.1"];
    assert_eq!(lines(here, &["router", "--machine", "alpha"]), ["router.pem", "router.key"].map(alpha));
    let issued = lines(here, &[&["router", "--machine", "alpha"][..], &hosts[..]].concat());
    assert_eq!(issued, ["http.pem", "http.key"].map(alpha));
    assert_eq!(lines(here, &["client"])[0], "./evenkeel-certs/client/client.pem");
    assert_eq!(lines(here, &["metadata"])[0], "./evenkeel-certs/metadata/metadata.pem");
    assert_eq!(certs(here, &["node", "1", "--machine", "alpha"]).status.code(), Some(1), "it is there");

    let listed = lines(here, &["show"]);
    let row = |file: &str, names: &str, days: u32| {
        let is_match = |line: &&String| line.starts_with(&format!("{file} "));
        let line = listed.iter().find(is_match).unwrap_or_else(|| panic!("{file} in {listed:?}"));
        // A second after it was made, a certificate has one whole day less.
        let left = [days, days - 1].map(|left| format!(" {left} d"));
        assert!(
            line.contains(&format!(" {names} ")) && left.iter().any(|left| line.ends_with(left)),
            "{line}"
        );
    };
    row("./evenkeel-certs/ca.pem", "authority", 7300);
    row(&alpha("node.pem"), "node.evenkeel 1.node.evenkeel", 20);
    row(&alpha("http.pem"), "db.example.com 10.0.0.1", 730);
    row("./evenkeel-certs/metadata/metadata.pem", "metadata.evenkeel", 730);

    let key = std::fs::read(here.join(alpha("node.key"))).unwrap();
    let renewed = lines(here, &["renew", "alpha", "--days", "100"]);
    assert_eq!(renewed, ["ca.pem", "http.pem", "node.pem", "router.pem"].map(alpha));
    assert_eq!(std::fs::read(here.join(alpha("node.key"))).unwrap(), key);
    let shown = lines(here, &["show", &alpha("node.pem"), "-o", "json"]).concat();
    let shown: serde_json::Value = serde_json::from_str(&shown).unwrap();
    assert!(
        shown[0]["left_s"].as_i64().is_some_and(|left_s| (99 * 86_400..=100 * 86_400).contains(&left_s)),
        "{shown}"
    );
    assert_eq!(shown[0]["names"][1], "1.node.evenkeel");
}

#[test]
fn a_certificate_outliving_the_ca_reports_the_ca_expiry() {
    let directory = tempfile::tempdir().unwrap();
    let here = directory.path();
    lines(here, &["init", "--days", "100"]);
    let warns = |arguments: &[&str]| {
        let output = certs(here, arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8_lossy(&output.stderr).contains("all certificates expire with their CA on ")
    };
    assert!(!warns(&["node", "1", "--days", "99"]) && warns(&["node", "2"]));
    assert!(!warns(&["renew", "--days", "99"]) && warns(&["renew"]));
}

#[test]
fn invalid_arguments_are_explained() {
    let directory = tempfile::tempdir().unwrap();
    lines(directory.path(), &["init", "--dir", "one"]);
    let cases: [(&[&str], i32, &str); 6] = [
        (&["init", "--dir", "one"], 1, "already exists"),
        (&["node", "0", "--dir", "one"], 2, "0 is not in 1.."),
        (&["node", "1", "--dir", "one", "--machine", "../alpha"], 1, "\"../alpha\" cannot be the name"),
        (
            &["router", "--dir", "one", "--host", "node.evenkeel"],
            1,
            "\"node.evenkeel\" is not a valid host name",
        ),
        (&["renew", "--dir", "one", "alfa"], 1, "one/alfa"),
        (&["show", "nowhere.pem"], 1, "nowhere.pem"),
    ];
    for (arguments, code, reason) in cases {
        let output = certs(directory.path(), arguments);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && printed.contains(reason), "{arguments:?}: {output:?}");
    }
}
