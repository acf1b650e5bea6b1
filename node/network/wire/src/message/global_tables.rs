//! Requests that manage the replicas of global tables, and the calls between their regions' control planes.

use evenkeel_model::catalogue::global::Overrides;
use rkyv::{Archive, Deserialize, Serialize};

/// How a rejection begins if another region has not authorized a change to its replica. It must not change.
pub const REPLICA_DENIED: &str = "access denied in region";

/// Asks the control plane to change a table's replicas. Returns [`GlobalTable`] once the change is durable; it then
/// completes in the background.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ChangeReplicas {
    pub table: String,
    pub change: ReplicaChange,
}

/// A change to a table's replicas. Strings are region names.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub enum ReplicaChange {
    Create(String, Overrides),
    Update(String, Overrides),
    /// Deletes a replica and its table, once the others have its writes.
    Delete(String),
    /// Turns the replica, which must be the local one, into an ordinary table.
    Disassociate(String),
    /// Sets whether the local replica rejects `Disassociate`.
    SetDisassociationProtection(bool),
}

/// Removes a replica without its region's consent. Its unreplicated writes are lost. Returns [`GlobalTable`] once the
/// decision is durable. The replica is listed as expelled until the remaining regions have agreed.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ExpelReplica {
    pub table: String,
    pub region: String,
}

/// The response to [`ChangeReplicas`] and [`ExpelReplica`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct GlobalTable {
    /// The table's `GlobalTableRow`, as a stored item.
    pub row: Vec<u8>,
}

/// Asks whether this region has the recent writes of the others, in all global tables. Returns [`CatchUp`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug)]
pub struct AskCatchUp {
    /// A greater replication lag counts as behind.
    pub lag_ms_max: u64,
    /// So does a lag that was measured longer ago.
    pub age_ms_max: u64,
}

/// The response to [`AskCatchUp`]. It names no tables or addresses, so every application may see it.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default)]
pub struct CatchUp {
    /// The name of this region, if it has one.
    pub region: Option<String>,
    /// Whether a table lacks writes of a reachable region, or is fenced.
    pub is_behind: bool,
    /// The regions from which replication is interrupted.
    pub interrupted: Vec<String>,
}

/// A call from another region's control plane. Returns [`ReplicaReply`]. Duplicates are harmless.
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub struct ReplicaCall {
    /// The calling region. The receiving gateway overwrites it with the authenticated one.
    pub region: String,
    /// The table's name, which is overwritten likewise.
    pub table: String,
    pub request: ReplicaRequest,
}

#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub enum ReplicaRequest {
    /// Returns the receiver's row.
    Read,
    /// Like `Read`. The caller has news, which the receiver should read soon.
    Notify,
    /// Like `Read`, after creating the replica if the caller's current descriptor asks for it.
    Invite,
    /// Rejects this encoded descriptor if the receiver could not play its part in it, or does not authorize it.
    Check(Vec<u8>),
    /// Like `Read`, after storing this encoded descriptor if it is the next revision and the receiver orders changes.
    Propose(Vec<u8>),
}

/// The response to [`ReplicaCall`].
#[derive(Archive, Serialize, Deserialize, Clone, Debug)]
pub enum ReplicaReply {
    /// The receiver's `GlobalTableRow` as a stored item, if it has one.
    Row(Option<Vec<u8>>),
    /// The request is invalid, for this reason.
    Rejected(String),
}

evenkeel_model::from_archived!(
    ArchivedAskCatchUp as AskCatchUp,
    ArchivedCatchUp as CatchUp,
    ArchivedChangeReplicas as ChangeReplicas,
    ArchivedReplicaCall as ReplicaCall,
    ArchivedReplicaReply as ReplicaReply
);
