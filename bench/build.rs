//! Compiles the libraries that `evenkeel bench cost` preloads. It embeds them, so that it needs no compiler at run time.

use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

fn main() {
    compile("preload");
    compile("slow_clock");
}

fn compile(name: &str) {
    let source = format!("{name}.rs");
    println!("cargo::rerun-if-changed={source}");
    let variable = |name| env::var_os(name).expect("cargo sets it");
    let library = PathBuf::from(variable("OUT_DIR")).join(format!("{name}.so"));
    // Other targets link libc statically. The benchmark then reports the library's counts as unavailable.
    if variable("CARGO_CFG_TARGET_ENV") != "gnu" {
        return fs::write(library, []).expect("the output directory is writable");
    }
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.args([&source, "--edition=2024", "--crate-type=cdylib", "--cap-lints=allow"]);
    rustc.args(["-Copt-level=2", "-Cpanic=abort", "-Cstrip=symbols"]);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let status = rustc.arg("--target").arg(variable("TARGET")).arg("-o").arg(library).status();
    assert!(status.expect("rustc runs").success(), "{source} does not compile");
}
