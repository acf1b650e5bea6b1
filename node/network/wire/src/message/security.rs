//! Security settings in the catalogue.

use rkyv::{Archive, Serialize};

/// Writes or deletes a security setting. Idempotent. Returns [`SecurityChanged`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ChangeSecurity {
    pub name: String,
    /// Its new value; `None` deletes it.
    pub value: Option<Vec<u8>>,
    /// The revision that it must have now; 0 if it must be absent.
    pub expected_revision: Option<u64>,
}

/// The response to [`ChangeSecurity`].
#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecurityChanged {
    /// False if the setting had another revision than expected.
    pub is_applied: bool,
    /// Its current revision; 0 if it is absent.
    pub revision: u64,
}

/// With a user's name appended, the setting that holds the time of its last deletion, in decimal milliseconds. Sessions
/// carry that value, so none outlives a deletion, and the next user of that name gets it as its generation.
pub const DELETED_USER_PREFIX: &str = "deleted-user/";
/// The longest session.
pub const SESSION_MINUTES_MAX: u32 = 2160;
