//! An application must accept the client's rkyv format. `tools/package/crates.sh` tests that with a whole project.

use std::process::{Command, Output};

/// Compiles only the module with the check, because the crate's dependencies would take a minute.
fn compile(options: &[&str]) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "--crate-type=lib", "--emit=metadata", "src/rkyv_format.rs"]);
    rustc.args(options).arg("--out-dir").arg(directory.path()).output().unwrap()
}

#[test]
fn the_client_compiles_only_with_the_feature_and_gives_the_reason() {
    let rejected = compile(&[]);
    assert!(!rejected.status.success());
    assert!(String::from_utf8_lossy(&rejected.stderr).contains("would then return wrong values"));
    assert!(compile(&["--cfg", r#"feature="rkyv-unaligned""#]).status.success());
    assert!(include_str!("../../src/lib.rs").contains("\nmod rkyv_format;\n"));
    assert!(!include_str!("../../Cargo.toml").contains("\ndefault ="));
}
