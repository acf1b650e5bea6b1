//! What all replicas of a global table agree on: its members and its shared settings.

use super::codec::{self, Field, choice, record};
use crate::catalogue::{Rates, TableClass, TableRow, Throughput};
use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// The greatest number of revisions whose hashes a descriptor lists.
pub const HISTORY_MAX: usize = 256;

record! {
    /// One revision of a global table's definition.
    pub struct Descriptor {
        /// Identifies the global table. Tables of the same name with different ids are unrelated.
        pub id: u128,
        /// Increases by one with every change.
        pub revision: u64,
        /// The hashes of the latest revisions, ending with this one. Each covers its predecessors.
        pub history: Vec<u64>,
        /// Increases whenever a member is added or removed.
        pub epoch: u64,
        /// The id of the next new member.
        pub next_id: u64,
        /// The replicas, by id.
        pub members: Vec<Member>,
        /// The shared settings, as a table: key schema, billing, class, indexes, stream and TTL.
        pub template: TableRow,
        /// The capacity of each global index.
        pub indexes: Vec<(String, Capacity)>,
        /// Whether the table has an SSESpecification. Its key is regional.
        pub has_sse: bool,
        /// Increases with every change of the shared settings or of an override.
        pub settings_version: u64,
    }
}

record! {
    /// The capacity settings of a table or index.
    #[derive(Default)]
    pub struct Capacity {
        /// Provisioned throughput; `None` for on demand.
        pub throughput: Option<Throughput>,
        /// The on-demand limit.
        pub on_demand_max: Rates,
        /// The requested warm throughput.
        pub warm: Rates,
    }
}

record! {
    /// A replica of a global table.
    pub struct Member {
        /// Its replica id, which is never reused.
        pub id: u64,
        /// Its region.
        pub region: String,
        /// Its lifecycle state.
        pub state: MemberState,
        /// Its exceptions to the shared settings.
        pub overrides: Overrides,
    }
}

choice! {
    /// A replica's lifecycle state.
    pub enum MemberState {
        /// It is being created and backfilled.
        Joining,
        /// It serves requests.
        Active,
        /// It sends its last writes, then deletes its table.
        Deleting,
        /// It exchanges its last writes, then keeps its table.
        Disassociating,
    }
}

record! {
    /// A replica's exceptions to the shared settings. In a request, unset fields are unchanged and 0 removes an override.
    #[derive(Archive, Serialize, Deserialize, Default)]
    pub struct Overrides {
        /// Provisioned read capacity units.
        pub read_units: Option<u64>,
        /// The on-demand read limit.
        pub on_demand_read_units_max: Option<u64>,
        /// The table class.
        pub class: Option<TableClass>,
        /// The key that its SSEDescription names.
        pub sse_key: Option<String>,
        /// Provisioned read capacity units of global indexes, by name.
        pub index_read_units: Vec<(String, u64)>,
    }
}

impl MemberState {
    /// Whether the replica is leaving the global table.
    pub fn is_leaving(self) -> bool {
        matches!(self, MemberState::Deleting | MemberState::Disassociating)
    }
}

impl Descriptor {
    /// A descriptor without members or history.
    pub fn new(template: TableRow) -> Descriptor {
        Descriptor {
            id: 0,
            revision: 0,
            history: Vec::new(),
            epoch: 0,
            next_id: 1,
            members: Vec::new(),
            template,
            indexes: Vec::new(),
            has_sse: false,
            settings_version: 1,
        }
    }

    /// The member with this id.
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The member in this region.
    pub fn member_in(&self, region: &str) -> Option<&Member> {
        self.members.iter().find(|member| member.region == region)
    }

    /// Turns an edited copy of a descriptor into its next revision.
    pub fn seal(&mut self) {
        self.revision += 1;
        self.history.push(xxh3_64(&self.encode()));
        self.history.drain(..self.history.len().saturating_sub(HISTORY_MAX));
    }

    /// Whether `other` is this revision or one of those in its history.
    pub fn descends_from(&self, other: &Descriptor) -> bool {
        let distance =
            self.revision.checked_sub(other.revision).and_then(|count| usize::try_from(count).ok());
        let hash = distance.and_then(|distance| self.history.iter().nth_back(distance));
        self.id == other.id && hash.is_some() && hash == other.history.last()
    }

    /// Encodes the descriptor for messages.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// The reverse of [`Self::encode`].
    pub fn decode(item: &[u8]) -> Option<Descriptor> {
        codec::decode(item)
    }
}
