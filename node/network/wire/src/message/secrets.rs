//! Messages for retiring secrets: revocation lists, the credentials in use, and re-encrypted access keys.

use super::NewAccessKey;
use rkyv::{Archive, Deserialize, Serialize};

/// Polls any shard for its node's revocation list.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct ReadRevocations {
    /// The digest of the list that the sender last received.
    pub digest: u64,
    /// A random id of the sending process.
    pub process: u64,
    /// The credentials that it has loaded; may be empty.
    pub report: Vec<u8>,
}

/// A node's revocation list.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct Revocations {
    /// Changes with the list; 0 if it is empty.
    pub digest: u64,
    /// SHA-256 of each revoked public key. Omitted if the request had the same digest.
    pub keys: Vec<[u8; 32]>,
    /// Seconds since the list last matched the catalogue, if it ever has.
    pub age_s: Option<u64>,
}

/// Requests a node's own report, and those of recent [`ReadRevocations`] requests.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct ListCredentials {}

/// The response to [`ListCredentials`].
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct CredentialReports {
    /// The process id, the report's age in milliseconds, and the report.
    pub reports: Vec<(u64, u64, Vec<u8>)>,
}

/// Asks the control plane to store an access key's secret under another key file. Idempotent; does nothing if the access
/// key no longer exists.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ResealSecret {
    pub name: String,
    /// The access key, with the same secret.
    pub key: NewAccessKey,
}

evenkeel_model::from_archived!(ArchivedRevocations as Revocations);
