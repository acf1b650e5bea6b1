//! Whether a node's leaders rely on their leases.

use serde::{Deserialize, Serialize};

/// How a leader shows that it has not been replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LeaseMode {
    /// `Trust` if the machine can detect its pauses, and `Confirm` otherwise.
    #[default]
    Auto,
    /// By its clock.
    Trust,
    /// By a round trip to a quorum.
    Confirm,
}

impl LeaseMode {
    /// Whether configuration files can omit it, which keeps them readable by earlier releases.
    pub fn is_default(&self) -> bool {
        *self == LeaseMode::default()
    }

    /// Whether leaders on this machine rely on its clock.
    pub fn trusts_lease(self) -> bool {
        self.trusts_with(evenkeel_driver::detects_pauses())
    }

    fn trusts_with(self, detects_pauses: bool) -> bool {
        match self {
            LeaseMode::Auto => detects_pauses,
            LeaseMode::Trust => true,
            LeaseMode::Confirm => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_a_machine_that_detects_pauses_trusts_its_leases() {
        let trusts = |mode: LeaseMode| [true, false].map(|detects_pauses| mode.trusts_with(detects_pauses));
        assert_eq!(trusts(LeaseMode::default()), [true, false]);
        assert_eq!(trusts(LeaseMode::Trust), [true, true]);
        assert_eq!(trusts(LeaseMode::Confirm), [false, false]);
    }
}
