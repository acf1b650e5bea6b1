//! The catalogue row of a global table's local replica: the agreed [`Descriptor`], and replication progress.
//!
//! It is written when a table first becomes global, and deleted with the table. A table that is no longer replicated
//! keeps a row with itself as the only member. Restores do not copy the row. Not part of the stable client API.

mod codec;
mod descriptor;

pub use descriptor::*;

use super::reader::RowError;
use super::{row_key, text};
use crate::Timestamp;
use crate::key::{KeyValue, collection_prefix};
use crate::value::Attributes;
use codec::{Field, choice, record};

const GLOBAL: &str = "global";

record! {
    /// The local replica of a global table.
    pub struct GlobalTableRow {
        /// The latest descriptor known here.
        pub descriptor: Descriptor,
        /// The local replica id.
        pub own: u64,
        /// Members that an operator has removed by force, until the descriptor drops them.
        pub expelled: Vec<u64>,
        /// One for each other member.
        pub links: Vec<Link>,
        /// Every replica has every write up to this time.
        pub horizon: Timestamp,
        /// Whether the local replica has received the table's items.
        pub is_backfilled: bool,
        /// A time that partitions must close before they serve.
        pub serves_after: Timestamp,
        /// Increases when the epoch, a resync round or the serving state changes.
        pub version: u64,
        /// The version that all partitions have.
        pub delivered: u64,
        /// The settings version that the local table has.
        pub applied: u64,
        /// While leaving: the time up to which writes must be replicated first.
        pub drain_to: Option<Timestamp>,
        /// Whether Disassociate is rejected.
        pub disassociation_protection: bool,
        /// Why the table left its global table without a local request.
        pub detached: Option<String>,
        /// The number of tombstones, as last reported by the partitions.
        pub tombstones: u64,
        /// When all partitions last reported, in Unix milliseconds.
        pub measured_ms: u64,
        /// Since when the table rejects writes, because the other replicas have dropped it, in Unix milliseconds.
        pub fenced_ms: Option<u64>,
        /// The descriptor with capacity that was raised here while the ordering replica was away.
        pub raised: Option<Descriptor>,
        /// Only in a response to another region: the sender's time, in Unix milliseconds.
        pub clock_ms: Option<u64>,
    }
}

record! {
    /// Replication between the local replica and one peer.
    #[derive(Default)]
    pub struct Link {
        /// The peer's replica id.
        pub peer: u64,
        /// Its region.
        pub region: String,
        /// Increases when the backlog for the peer is dropped in favour of a resync.
        pub round: u64,
        /// The peer has every local write up to this time. `None` until the resync of this epoch and round ends.
        pub outbound: Option<Timestamp>,
        /// The local replica has every write of the peer up to this time. `None` until reported in this epoch.
        pub inbound: Option<Timestamp>,
        /// The latest `inbound` of any epoch. Later writes of the peer may be lost if it is removed by force.
        pub received: Option<Timestamp>,
        /// The least of the peer's outbound watermarks in this epoch.
        pub peer_watermark: Option<Timestamp>,
        /// The peer's descriptor revision.
        pub peer_revision: u64,
        /// The settings version that the peer's table has.
        pub peer_applied: u64,
        /// The members that the peer has expelled.
        pub peer_expelled: Vec<u64>,
        /// Increases with each exchange. A catalogue that was rolled back has a lower one.
        pub counter: u64,
        /// The peer's counter.
        pub peer_counter: u64,
        /// When the peer last responded as a member, or else when it was added, in Unix milliseconds.
        pub contact_ms: u64,
        /// Why the last exchange failed.
        pub fault: Option<Fault>,
        /// Why some partition's last attempt to send to the peer failed.
        pub error: Option<String>,
        /// The age of the oldest local write that the peer may lack.
        pub lag_ms: u64,
        /// The size of those writes.
        pub backlog_bytes: u64,
        /// Writes of the peer that lost to a newer version here.
        pub conflicts: u64,
        /// The last completed comparison with the peer.
        pub verification: Option<Verification>,
        /// The latest `outbound` of any epoch and round.
        pub sent: Option<Timestamp>,
        /// How far the local replica is behind the peer, by the peer's watermark.
        pub inbound_lag_ms: Option<u64>,
        /// Whether the peer is resyncing the local replica.
        pub is_resyncing_inbound: Option<bool>,
        /// The peer's time at `contact_ms`.
        pub peer_clock_ms: Option<u64>,
    }
}

record! {
    /// Why an exchange with a peer failed.
    pub struct Fault {
        /// The cause.
        pub kind: FaultKind,
        /// A description for the operator.
        pub message: String,
    }
}

choice! {
    /// The cause of a [`Fault`].
    pub enum FaultKind {
        /// The region did not respond.
        Unreachable,
        /// A pairing does not permit the call.
        Denied,
        /// The region does not have the replica.
        Absent,
        /// The region's descriptor has a different history.
        Forked,
        /// The region has lost data that it acknowledged.
        RolledBack,
    }
}

record! {
    /// The result of comparing the whole table with a peer.
    #[derive(Default)]
    pub struct Verification {
        /// The time up to which it covers all writes, in Unix milliseconds.
        pub finished_ms: u64,
        /// The number of items compared.
        pub items: u64,
        /// The number of differing keys found; 0 if the replicas are equal.
        pub differences: u64,
    }
}

/// Key of a global table's row.
pub fn global_table_key(name: &str) -> Vec<u8> {
    row_key(GLOBAL, name)
}

/// The common prefix of the keys of all such rows.
pub fn global_tables_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(GLOBAL.to_owned()))
}

impl Link {
    /// How far the peer's clock is ahead of the local one, to within the duration of a call.
    pub fn clock_offset_ms(&self) -> i64 {
        self.peer_clock_ms.map_or(0, |peer_ms| peer_ms.wrapping_sub(self.contact_ms).cast_signed())
    }

    /// Whether the peer has dropped writes for the local replica, and has not finished sending its items again.
    pub fn awaits_dropped_writes(&self) -> bool {
        self.is_resyncing_inbound == Some(true) && self.inbound.is_some()
    }
}

impl GlobalTableRow {
    /// The row of a replica that has made no progress and has no links yet.
    pub fn new(descriptor: Descriptor, own: u64) -> GlobalTableRow {
        GlobalTableRow {
            descriptor,
            own,
            expelled: Vec::new(),
            links: Vec::new(),
            horizon: Timestamp(0),
            is_backfilled: false,
            serves_after: Timestamp(0),
            version: 0,
            delivered: 0,
            applied: 0,
            drain_to: None,
            disassociation_protection: true,
            detached: None,
            tombstones: 0,
            measured_ms: 0,
            fenced_ms: None,
            raised: None,
            clock_ms: None,
        }
    }

    /// The table's name.
    pub fn name(&self) -> &str {
        &self.descriptor.template.name
    }

    /// Whether the table has replicas in other regions.
    pub fn is_global(&self) -> bool {
        self.descriptor.members.len() > 1
    }

    /// Whether the table rejects writes until an operator detaches or deletes it.
    pub fn is_fenced(&self) -> bool {
        self.fenced_ms.is_some()
    }

    /// The local replica.
    pub fn local(&self) -> &Member {
        self.descriptor.member(self.own).expect("a row lists its own replica")
    }

    /// The other replicas.
    pub fn peers(&self) -> impl Iterator<Item = &Member> {
        self.descriptor.members.iter().filter(|member| member.id != self.own)
    }

    /// The link to the replica with this id.
    pub fn link(&self, peer: u64) -> Option<&Link> {
        self.links.iter().find(|link| link.peer == peer)
    }

    /// DynamoDB's `ReplicaStatus` of a member. For the local one it is also a `TableStatus`.
    pub fn status(&self, member: &Member) -> &'static str {
        let link = self.link(member.id);
        let is_serving = link.is_none() && self.is_backfilled && self.delivered == self.version;
        match (member.state, link.and_then(|link| link.fault.as_ref()).map(|fault| fault.kind)) {
            _ if self.is_fenced() => "REPLICATION_NOT_AUTHORIZED",
            _ if self.expelled.contains(&member.id) => "DELETING",
            (MemberState::Deleting, _) => "DELETING",
            (MemberState::Disassociating, _) => "UPDATING",
            (_, Some(FaultKind::Denied)) => "REPLICATION_NOT_AUTHORIZED",
            (MemberState::Joining, None | Some(FaultKind::Unreachable)) if !is_serving => "CREATING",
            (_, None) if link.is_some_and(|link| link.peer_applied < self.descriptor.settings_version) => {
                "UPDATING"
            }
            (_, None | Some(FaultKind::Unreachable)) => "ACTIVE",
            (MemberState::Joining, _) => "CREATION_FAILED",
            (MemberState::Active, _) => "REGION_DISABLED",
        }
    }

    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let value = self.store().map(|value| ("value", value));
        [("pk", text(GLOBAL)), ("sk", text(self.name()))].into_iter().chain(value).collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// It is malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<GlobalTableRow, RowError> {
        Self::load(attributes.get("value")).filter(Self::lists_itself).ok_or(RowError { attribute: "value" })
    }

    /// Encodes the row as a stored item.
    pub fn encode(&self) -> Vec<u8> {
        crate::encode_item(&self.to_attributes())
    }

    /// Decodes the row from a stored item.
    pub fn decode(item: &[u8]) -> Option<GlobalTableRow> {
        codec::decode(item).filter(Self::lists_itself)
    }

    fn lists_itself(&self) -> bool {
        self.descriptor.member(self.own).is_some()
    }
}
