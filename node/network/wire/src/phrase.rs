//! The failures that travel as text, because their released structs have no room for a [`Cause`]: a transaction's
//! reasons, an [`ArchiveState`], and the faults between regions.
//!
//! The previous release matches the same phrases, so they are as fixed as codes. No other module matches a message's text.

use crate::Cause;
use crate::message::{ArchiveState, REGION_REMOVED, REPLICA_DENIED};

/// Begins the failure that a node reports until it has found the archive's marker.
pub const UNATTACHED: &str = "the archive's marker has not been found yet";
/// A request needs formats that the cluster has not adopted yet.
pub const DURING_UPGRADE: &str = "not available during an upgrade";
/// An index key has the wrong type. The words are DynamoDB's.
const KEY_TYPE: &str = "Type mismatch";

/// Why another region has rejected a change of a global table.
pub fn cause_in_region(message: &str) -> Cause {
    if message.starts_with(REPLICA_DENIED) {
        Cause::ReplicaDenied
    } else if message.contains(DURING_UPGRADE) {
        Cause::UpgradeUnfinished
    } else {
        Cause::Invalid
    }
}

/// Whether a transaction's `Invalid` reason says that an index key has the wrong type.
pub fn is_key_type_mismatch(message: &str) -> bool {
    message.contains(KEY_TYPE)
}

/// Whether a node's failure to report its archive says that none is configured.
pub fn lacks_archive(message: &str) -> bool {
    message.contains("[archive]")
}

/// Whether a node has not found the archive's marker yet.
pub fn is_unattached(state: &ArchiveState) -> bool {
    state.failure.as_ref().is_some_and(|failure| failure.starts_with(UNATTACHED))
}

/// Whether a region's denial says that it has removed this one.
pub fn is_region_removed(message: &str) -> bool {
    message == REGION_REMOVED
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_of_regions_have_causes() {
        for (expected, message) in [
            (Cause::ReplicaDenied, "access denied in region eu: user ann is not authorized"),
            (Cause::UpgradeUnfinished, "policies: not available during an upgrade; upgrade all nodes"),
            (Cause::Invalid, "the node is not encrypted"),
        ] {
            assert_eq!(cause_in_region(message), expected, "{message}");
        }
    }

    #[test]
    fn the_phrases_that_the_previous_release_looks_for_are_frozen() {
        assert_eq!(KEY_TYPE, "Type mismatch");
        assert_eq!(REPLICA_DENIED, "access denied in region");
        assert_eq!(REGION_REMOVED, "an operator of that region has removed this one");
        assert_eq!(UNATTACHED, "the archive's marker has not been found yet");
    }
}
