//! A binary's shared library and glibc requirements.

use std::collections::BTreeSet;
use std::path::Path;

use crate::failure::Failure;
use crate::run::Call;

/// Libraries of glibc, and the one of the compiler on which glibc depends itself.
const PRESENT: [&str; 5] =
    ["libc.so.6", "libm.so.6", "libgcc_s.so.1", "ld-linux-x86-64.so.2", "ld-linux-aarch64.so.1"];

/// That of Debian 12.
const GLIBC_NEWEST: (u32, u32) = (2, 36);

/// What the dynamic linker resolves at startup.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SharedLibraries {
    libraries: BTreeSet<String>,
    /// Versions of glibc's interfaces, without `GLIBC_`.
    versions: BTreeSet<String>,
}

impl SharedLibraries {
    /// Reads them with objdump, which comes with every compiler.
    pub fn of(program: &Path, directory: &Path) -> Result<SharedLibraries, Failure> {
        let call = Call::new("objdump --private-headers").path(program).with("LC_ALL", "C");
        Ok(SharedLibraries::parse(&String::from_utf8_lossy(&call.output(directory)?)))
    }

    fn parse(listing: &str) -> SharedLibraries {
        let mut needs = SharedLibraries::default();
        for line in listing.lines() {
            let mut words = line.split_whitespace();
            if words.next() == Some("NEEDED") {
                needs.libraries.extend(words.next().map(str::to_owned));
            } else if let Some(version) = words.next_back().and_then(|word| word.strip_prefix("GLIBC_")) {
                needs.versions.insert(version.to_owned());
            }
        }
        needs
    }

    /// Libraries that a system may lack.
    pub fn foreign_libraries(&self) -> Vec<String> {
        self.libraries.iter().filter(|library| !PRESENT.contains(&library.as_str())).cloned().collect()
    }

    /// What Debian 12 lacks of all this.
    pub fn missing(&self) -> Vec<String> {
        let is_missing = |version: &&String| number(version).is_none_or(|version| version > GLIBC_NEWEST);
        let versions = self.versions.iter().filter(is_missing).map(|version| format!("GLIBC_{version}"));
        self.foreign_libraries().into_iter().chain(versions).collect()
    }

    /// The oldest glibc that is new enough.
    pub fn glibc(&self) -> String {
        let newest = self.versions.iter().filter_map(|version| number(version)).max();
        let (major, minor) = newest.unwrap_or(GLIBC_NEWEST);
        format!("{major}.{minor}")
    }
}

/// The glibc that brought an interface, if that is known.
fn number(version: &str) -> Option<(u32, u32)> {
    if version == "ABI_DT_RELR" {
        return Some((2, 36));
    }
    let mut numbers = version.split('.').map(|part| part.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTING: &str = "
/target/release/evenkeel:     file format elf64-x86-64

Dynamic Section:
  NEEDED               libgcc_s.so.1
  NEEDED               libc.so.6
  FLAGS                0x0000000000000008

Version References:
  required from libgcc_s.so.1:
    0x0b792650 0x00 05 GCC_3.0
  required from libc.so.6:
    0x09691a75 0x00 03 GLIBC_2.2.5
    0x069691b4 0x00 02 GLIBC_2.34
    0x06969189 0x00 23 GLIBC_2.9
";

    #[test]
    fn a_program_of_glibc_alone_lacks_nothing() {
        let needs = SharedLibraries::parse(LISTING);
        assert_eq!(needs.missing(), Vec::<String>::new());
        assert_eq!(needs.glibc(), "2.34");
    }

    #[test]
    fn foreign_libraries_and_newer_interfaces_are_named() {
        let listing = LISTING.replace("libgcc_s.so.1\n  N", "libssl.so.3\n  N").replace("2.34", "2.38");
        let needs = SharedLibraries::parse(
            &(listing + "    0x0 0x00 04 GLIBC_PRIVATE\n    0x0 0x00 04 GLIBC_ABI_DT_RELR\n"),
        );
        assert_eq!(needs.foreign_libraries(), ["libssl.so.3"]);
        assert_eq!(needs.missing(), ["libssl.so.3", "GLIBC_2.38", "GLIBC_PRIVATE"]);
    }
}
