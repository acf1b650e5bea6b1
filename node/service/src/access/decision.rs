//! The results of an authorization check.

use evenkeel_model::{Generation, PartitionId};
use evenkeel_wire::DecodeError;

/// The conditions under which a request is allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grant {
    Full,
    /// Only for the user's own ledger rows, which the handler checks.
    OwnRows,
}

/// Why a request is not allowed.
#[derive(Debug)]
pub(super) enum Denial {
    /// Its certificate lacks the role.
    Role,
    /// Its user lacks a permission.
    Permission {
        table: Option<String>,
        message: String,
    },
    /// The directory is not loaded, or lacks the table.
    Unknown,
    /// Its partition is not here.
    Missing(PartitionId, Generation),
    Malformed(DecodeError),
}

impl From<DecodeError> for Denial {
    fn from(error: DecodeError) -> Denial {
        Denial::Malformed(error)
    }
}
