//! Messages to the control plane, and from it to the shards, about creating, changing and deleting tables and
//! partitions.

use super::NodeAddress;
use super::SettingsChange;
use crate::tagged::{Tag, Tagged, decode_tagged};
use crate::{DecodeError, Frame};
use evenkeel_model::catalogue::PasswordHash;
use evenkeel_model::{Generation, KeySchema, MemberId, MemberKind, NodeId, PartitionId, ShardAddr};
use rkyv::with::InlineAsBox;
use rkyv::{Archive, Serialize};

/// Asks the control plane to create a table.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CreateTable {
    pub name: String,
    pub schema: KeySchema,
    pub billing: Billing,
    /// Whether DeleteTable is rejected.
    pub deletion_protection: bool,
    pub tags: Vec<(String, String)>,
}

#[derive(Archive, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Billing {
    /// Pay per request.
    OnDemand,
    /// Provisioned read and write capacity units per second.
    Provisioned(u64, u64),
}

/// Asks the control plane to update a table. Unset fields are unchanged.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct UpdateTable {
    pub name: String,
    /// The new billing mode.
    pub billing: Option<Billing>,
    /// Whether DeleteTable is rejected.
    pub deletion_protection: Option<bool>,
    /// Tags to be set, by key and value.
    pub tags_set: Vec<(String, String)>,
    /// Keys of tags to be removed; those that are not there are ignored.
    pub tags_removed: Vec<String>,
}

/// [`CreateTable`] for a table that has settings from the start.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CreateTableWith {
    pub table: CreateTable,
    pub settings: SettingsChange,
}

/// [`UpdateTable`] that changes settings too.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct UpdateTableWith {
    /// The other changes.
    pub change: UpdateTable,
    pub settings: SettingsChange,
}

/// Asks the control plane to delete a table.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct DeleteTable {
    pub name: String,
}

impl DeleteTable {
    /// The request as one attempt of a call.
    pub fn in_call(self, call: u64) -> Tagged<DeleteTable> {
        Tagged::new(self, [(Tag::FinalBackup, call.to_le_bytes().to_vec())])
    }

    /// Decodes either form into the table's name and the call.
    ///
    /// # Errors
    /// Those of [`decode_tagged`].
    pub fn read(frame: &Frame) -> Result<(&str, Option<u64>), DecodeError> {
        let (request, fields) = decode_tagged::<DeleteTable>(frame, &[Tag::FinalBackup])?;
        let call = fields.values(Tag::FinalBackup).find_map(|value| value.first_chunk().copied());
        Ok((request.name.as_str(), call.map(u64::from_le_bytes)))
    }
}

impl ArchivedCreateTable {
    pub fn tags(&self) -> impl Iterator<Item = (String, String)> {
        self.tags.iter().map(|tag| (tag.0.as_str().to_owned(), tag.1.as_str().to_owned()))
    }
}

impl ArchivedUpdateTable {
    /// Tags to be set, by key and value.
    pub fn tags_set(&self) -> impl Iterator<Item = (String, String)> {
        self.tags_set.iter().map(|tag| (tag.0.as_str().to_owned(), tag.1.as_str().to_owned()))
    }
}

/// The response to creating, updating or deleting a table.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Table<'a> {
    /// The table's row of the catalogue, as a stored item.
    #[rkyv(with = InlineAsBox)]
    pub row: &'a [u8],
}

/// Asks the control plane to create, update or delete an API user.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ChangeUser {
    pub name: String,
    pub action: UserAction,
}

/// What is done to a user.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub enum UserAction {
    /// Creates the user with this access key, and no permissions.
    Create(NewAccessKey),
    /// It gets this access key; the previous one stays valid.
    Rotate(NewAccessKey),
    /// It gets this access key; all others become invalid.
    Replace(NewAccessKey),
    /// It is deleted, with its access keys.
    Delete,
}

/// An access key as the cluster knows it.
#[derive(Archive, Serialize, Clone, Debug, PartialEq, Eq)]
pub struct NewAccessKey {
    /// Names it in requests.
    pub id: String,
    /// Its secret, encrypted under a key that the cluster does not hold.
    pub sealed_secret: Vec<u8>,
}

/// Asks the control plane to set a user's permissions or password. Unset fields are unchanged. Versions that predate
/// permissions reject this.
#[derive(Archive, Serialize, Clone, Debug, Default)]
pub struct SetUser {
    pub name: String,
    /// Creates the user with this access key. If `None`, the user must exist.
    pub create: Option<NewAccessKey>,
    /// The new permissions, in text form.
    pub rights: Option<Vec<String>>,
    /// SHA-256 of the new password.
    pub pass: Option<PasswordHash>,
}

/// Tells a shard to create a replica of a partition. Idempotent.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct CreatePartition<'a> {
    pub partition: PartitionId,
    pub generation: Generation,
    pub member: MemberId,
    pub kind: MemberKind,
    /// The receiving node's disk id.
    pub store: u128,
    /// The partition's row of the catalogue, as a stored item.
    #[rkyv(with = InlineAsBox)]
    pub row: &'a [u8],
}

/// Registers a node. Rejected if its disk id does not match the record.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct RegisterNode {
    /// Which node, and where it listens.
    pub node: NodeAddress,
    /// Its disk id, chosen at random when the disk was formatted.
    pub store: u128,
    /// The node that it replaces.
    pub replaces: Option<NodeId>,
}

/// Tells a partition's leader to replace a member. Returns [`Done`] once the old member is removed. Until then it is
/// rejected, as overloaded while in progress, and may be retried.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct ReplaceMember {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The member that is replaced.
    pub lost: MemberId,
    /// The new member's shard.
    pub to: ShardAddr,
    pub kind: MemberKind,
}

/// Tells a single-member group to add two members. Responds like [`ReplaceMember`].
#[derive(Archive, Serialize, Clone, Debug)]
pub struct GrowGroup {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The new members' shards.
    pub to: [ShardAddr; 2],
}

/// Tells a partition's leader to transfer leadership. Returns [`Done`] on success.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct PassLead {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The member that should lead.
    pub to: MemberId,
}

/// An orphaned replica, replaced or never admitted, asks the leader whether it may be dropped. Returns [`Done`] once
/// the group no longer needs it, and is rejected as overloaded until then. If the group lacks a full replica and the
/// orphan is one, the leader creates a member there that takes over its data.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct TakeBack {
    pub partition: PartitionId,
    pub generation: Generation,
    /// The member that asks.
    pub member: MemberId,
    pub kind: MemberKind,
    pub at: ShardAddr,
}

/// Tells a shard to drop a partition and what it holds; succeeds if it is gone already.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct DropPartition {
    pub partition: PartitionId,
    pub generation: Generation,
    /// Drops only this member; `None` drops whichever is there.
    pub member: Option<MemberId>,
}

/// A shard whose WAL lost records requests replacement of the replicas that may be affected. Returns [`Done`] once all
/// its replicas are intact. Until then it returns [`Rejoining`], or is rejected as overloaded.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Rejoin {
    pub place: ShardAddr,
    /// Chosen at random when the node started.
    pub incarnation: u64,
}

/// The response to [`Rejoin`] while replicas are being replaced.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Rejoining {
    /// Partitions from this id on were created after the shard started, so it cannot have lost them.
    pub first_new: PartitionId,
}

/// Lets a partition's only remaining replica resume despite losing acknowledged data. Must be sent to that replica's shard.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct AcceptLoss {
    pub partition: PartitionId,
}

/// The response to [`AcceptLoss`]: the partition has resumed, durably.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct LossAccepted {
    /// A human-readable description of the loss.
    pub lost: String,
}

/// The response to [`ChangeUser`], [`SetUser`], [`CreatePartition`], [`DropPartition`], [`RegisterNode`],
/// [`ChangeNode`](super::ChangeNode), [`ReplaceMember`], [`GrowGroup`], [`PassLead`] and [`TakeBack`]: done and
/// durable. For [`ShardWishes`](super::ShardWishes): received.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct Done {}
