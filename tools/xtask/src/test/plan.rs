//! Which tests run, and with which Cargo profile.

use super::build::TestBinary;
use crate::failure::Failure;

/// Selects the profile. The gate sets it, so that the quick tier and the rest share one build.
pub const PROFILE_VARIABLE: &str = "EVENKEEL_TEST_PROFILE";

/// The crates whose unit tests are in the quick tier. They compile quickly, and need no test-only feature of a crate
/// that the program links, which would compile that crate and all above it again.
pub const QUICK_UNITS: [&str; 14] = [
    "evenkeel-model",
    "evenkeel-expression",
    "evenkeel-cipher",
    "evenkeel-policy",
    "evenkeel-audit",
    "evenkeel-wire",
    "evenkeel-partition",
    "evenkeel-archive-format",
    "evenkeel-metadata",
    "evenkeel-admission",
    "evenkeel-authentication",
    "evenkeel-caller",
    "evenkeel-dynamodb",
    "evenkeel-transfer",
];
/// The test target of `tests/cluster` that is in the quick tier.
pub const QUICK_TARGET: &str = "quick";

/// A part of the tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tier {
    All,
    Quick,
    /// All that are not in the quick tier.
    Rest,
}

/// A Cargo profile.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Profile {
    /// Level 0, as `cargo run` builds.
    Dev,
    /// Level 1, as `cargo test` builds.
    Test,
}

impl Tier {
    /// Whether the tests of a binary belong to this tier.
    pub fn has(self, binary: &TestBinary) -> bool {
        let is_quick = if binary.is_library {
            QUICK_UNITS.contains(&binary.target.replace('_', "-").as_str())
        } else {
            binary.target == QUICK_TARGET
        };
        match self {
            Tier::All => true,
            Tier::Quick => is_quick,
            Tier::Rest => !is_quick,
        }
    }

    /// The tier's profile, given the value of [`PROFILE_VARIABLE`].
    pub fn profile(self, variable: Option<&str>) -> Result<Profile, Failure> {
        match variable.unwrap_or_default() {
            "" if self == Tier::Quick => Ok(Profile::Dev),
            "dev" => Ok(Profile::Dev),
            "" | "test" => Ok(Profile::Test),
            other => {
                Err(Failure::not_run("test", format!("{PROFILE_VARIABLE} is `{other}`; use `dev` or `test`")))
            }
        }
    }
}

impl Profile {
    /// Cargo's name for it.
    pub fn name(self) -> &'static str {
        match self {
            Profile::Dev => "dev",
            Profile::Test => "test",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_overrides_the_profile_of_a_tier() {
        assert_eq!(Tier::Quick.profile(None).unwrap(), Profile::Dev);
        assert_eq!(Tier::All.profile(None).unwrap(), Profile::Test);
        assert_eq!(Tier::Quick.profile(Some("test")).unwrap(), Profile::Test);
        assert_eq!(Tier::All.profile(Some("dev")).unwrap(), Profile::Dev);
        assert!(Tier::All.profile(Some("release")).unwrap_err().to_string().contains(PROFILE_VARIABLE));
    }

    #[test]
    fn every_binary_is_in_exactly_one_of_the_two_tiers() {
        for (target, is_library, is_quick) in [
            ("evenkeel_archive_format", true, true),
            ("evenkeel_storage", true, false),
            ("quick", false, true),
            ("cluster", false, false),
        ] {
            let binary = TestBinary { target: target.to_owned(), is_library, ..TestBinary::default() };
            assert_eq!(
                [Tier::Quick.has(&binary), Tier::Rest.has(&binary)],
                [is_quick, !is_quick],
                "{target}"
            );
        }
    }
}
