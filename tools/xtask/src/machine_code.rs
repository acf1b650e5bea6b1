//! Limits on the program's machine code. Build times follow its size, which unlike them repeats exactly.

use std::path::Path;

use crate::failure::Failure;
use crate::run::Call;
use crate::workspace::Workspace;

/// A build of the program, and the most machine code that it may have.
pub struct Limit {
    profile: &'static str,
    megabytes: f64,
}

/// What the gate builds.
pub const TEST: Limit = Limit { profile: "test", megabytes: 64.0 };
/// What `cargo run` builds.
const DEV: Limit = Limit { profile: "dev", megabytes: 85.0 };
/// What `cargo install` builds.
const RELEASE: Limit = Limit { profile: "release", megabytes: 42.0 };

impl Limit {
    /// Fails if a binary of this profile has more.
    pub fn check(&self, binary: &Path) -> Result<(), Failure> {
        let symbols = Call::new("nm --print-size --defined-only").path(binary).output(Path::new("."))?;
        self.check_symbols(&String::from_utf8_lossy(&symbols))
    }

    fn check_symbols(&self, symbols: &str) -> Result<(), Failure> {
        let bytes: u64 = symbols.lines().filter_map(function_bytes).sum();
        if bytes == 0 {
            return Err(Failure::not_run("the count of machine code", "the binary has no symbols"));
        }
        let megabytes = bytes as f64 / 1e6;
        println!("machine code of the profile {}: {megabytes:.1} MB of {}", self.profile, self.megabytes);
        if megabytes > self.megabytes {
            println!("CONTRIBUTING.md#machine-code says how to compile less");
            return Err(Failure::Violations { check: "machine code", count: 1 });
        }
        Ok(())
    }
}

/// The size in a line of `nm`, if the symbol is a function.
fn function_bytes(line: &str) -> Option<u64> {
    match line.split(' ').collect::<Vec<_>>()[..] {
        [_address, size, "t" | "T", _name] => u64::from_str_radix(size, 16).ok(),
        _ => None,
    }
}

/// Builds the program as users do, and checks both builds.
pub fn check_user_builds(workspace: &Workspace) -> Result<(), Failure> {
    for (limit, directory) in [(DEV, "debug"), (RELEASE, "release")] {
        Call::new(&format!("cargo build --profile {}", limit.profile)).run(&workspace.root)?;
        limit.check(&workspace.program(directory)?)?;
    }
    // For `cargo xtask long`, which counts what has run.
    println!("2 passed, 0 failed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_functions_count_and_a_stripped_binary_does_not_pass() {
        let limit = Limit { profile: "dev", megabytes: 1.0 };
        let symbols = "0010 07a120 t local\n0020 07a120 T global\n0030 ffffff r constant\n0040 t unsized\n";
        assert!(limit.check_symbols(symbols).is_ok());
        assert!(limit.check_symbols(&format!("{symbols}0050 000001 t more")).is_err());
        assert!(limit.check_symbols("").is_err());
    }
}
