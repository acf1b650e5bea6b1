//! The JSON of security rows that hold documents.
//!
//! The previous release treats a policy that it cannot compile as a Deny of everything, and ignores such a role. It may
//! share a cluster with this release, or return in a rollback. So a row holds a form with the same meaning that it does
//! compile. If the given form differs, it is in the member `original`.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// A value with policy documents.
pub(crate) trait Documents: PartialEq + Serialize + DeserializeOwned {
    /// The same value, as every release reads it.
    fn portable(&self) -> Self;
}

#[derive(Serialize, Deserialize)]
struct Row<T> {
    #[serde(flatten)]
    portable: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    original: Option<T>,
}

pub(crate) fn encode<T: Documents>(value: &T) -> Vec<u8> {
    let portable = value.portable();
    let original = (portable != *value).then_some(value);
    serde_json::to_vec(&Row { portable: &portable, original }).expect("strings and numbers are valid JSON")
}

pub(crate) fn decode<T: Documents>(bytes: &[u8]) -> Option<T> {
    let Row::<T> { portable, original } = evenkeel_json::from_slice(bytes).ok()?;
    // All releases must enforce the same policy, even if another program has written the row.
    Some(original.filter(|original| original.portable() == portable).unwrap_or(portable))
}
