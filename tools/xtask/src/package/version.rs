//! The commit that a package build embeds, and the package version that follows from a binary.

use std::path::Path;

use super::text;
use crate::failure::Failure;
use crate::run::Call;

/// The build variable that gives the binary its commit: the hash, optionally followed by a space and the date.
pub const COMMIT_VARIABLE: &str = "EVENKEEL_COMMIT";
/// Follows the hash if tracked files differ from the commit.
const DIRTY: &str = "-dirty";

/// What `evenkeel --version` prints.
#[derive(Debug, PartialEq, Eq)]
pub struct BinaryVersion<'a> {
    pub release: &'a str,
    pub commit: Option<&'a str>,
    date: Option<&'a str>,
}

impl<'a> BinaryVersion<'a> {
    /// Parses `evenkeel RELEASE [(COMMIT [DATE])]`.
    pub fn parse(line: &'a str) -> Option<Self> {
        let mut words =
            line.strip_prefix("evenkeel ")?.split([' ', '(', ')']).filter(|word| !word.is_empty());
        // These words become part of file names and command lines.
        let is_plain = |word: &str| {
            !word.starts_with('-') && word.chars().all(|c| c.is_ascii_alphanumeric() || ".-".contains(c))
        };
        if !words.clone().all(is_plain) {
            return None;
        }
        Some(BinaryVersion { release: words.next()?, commit: words.next(), date: words.next() })
    }

    /// The commit's UTC time as `YYYYMMDDHHMM` and in seconds, if this checkout has the commit.
    pub fn commit_time(&self, root: &Path) -> Option<(String, String)> {
        let time = git_log(root, self.commit?.trim_end_matches(DIRTY), "%cd %ct").ok()?;
        time.split_once(' ').map(|(minute, seconds)| (minute.to_owned(), seconds.to_owned()))
    }

    /// The package version, which increases with the commit's time. Without `minute`, the start of its day counts.
    pub fn package_version(&self, minute: Option<String>) -> String {
        let Some(commit) = self.commit else { return self.release.to_owned() };
        let minute = minute.unwrap_or_else(|| self.date.unwrap_or_default().replace('-', "") + "0000");
        format!("{}+git{minute}.{commit}", self.release)
    }
}

/// The value of [`COMMIT_VARIABLE`] for a build of this checkout, unless the environment overrides it.
pub fn commit_of_checkout(root: &Path) -> Result<String, Failure> {
    if let Some(commit) = std::env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.trim().is_empty()) {
        return Ok(commit);
    }
    // Git would otherwise report the commit of an unrelated enclosing repository.
    if !root.join(".git").exists() {
        return Err(Failure::not_run(
            "package",
            format!("this is not a git checkout: set {COMMIT_VARIABLE}"),
        ));
    }
    let changes = Call::new("git status --porcelain --untracked-files=no").output(root)?;
    git_log(root, "HEAD", &format!("%h{} %cs", if changes.is_empty() { "" } else { DIRTY }))
}

fn git_log(root: &Path, commit: &str, format: &str) -> Result<String, Failure> {
    let line =
        "git -c log.showSignature=false log -1 --ignore-missing --abbrev=12 --date=format-local:%Y%m%d%H%M";
    let mut call = Call::new(line).with("TZ", "UTC");
    call.words.extend([format!("--format={format}"), commit.to_owned(), "--".to_owned()]);
    call.output(root).map(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_package_version_comes_from_the_binary() {
        for (line, minute, expected) in [
            ("evenkeel 0.1.0 (412d0969 2026-12-30)", Some("202612300842"), "0.1.0+git202612300842.412d0969"),
            ("evenkeel 0.2.0 (abc-dirty 2026-12-30)", None, "0.2.0+git202612300000.abc-dirty"),
            ("evenkeel 0.2.0 (abc)", None, "0.2.0+git0000.abc"),
            ("evenkeel 0.2.0", None, "0.2.0"),
        ] {
            assert_eq!(
                BinaryVersion::parse(line).unwrap().package_version(minute.map(str::to_owned)),
                expected
            );
        }
    }

    #[test]
    fn other_programs_and_malformed_commits_are_rejected() {
        for line in ["", "true (GNU coreutils) 9.1", "evenkeel ", "evenkeel 0.2.0 (origin/main)"] {
            assert_eq!(BinaryVersion::parse(line), None, "{line}");
        }
    }
}
