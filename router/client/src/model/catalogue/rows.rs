//! The released forms of the catalogue's rows, other than a table's.

use super::{PasswordHash, Permissions, PlannedSplit, RowError, convert_all};
use crate::model::{
    Attributes, Generation, MemberId, NodeId, NodeStatus, PartitionId, ReplicaDescriptor, Source, TableId,
};
use evenkeel_model::catalogue as internal;

/// Defines a struct whose fields its internal form still has, and the conversions between the two.
macro_rules! released {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$doc:meta])* pub $field:ident: $type:ty,)* }) => {
        $(#[$meta])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl From<internal::$name> for $name {
            fn from(value: internal::$name) -> $name {
                $name { $($field: value.$field,)* }
            }
        }

        impl From<$name> for internal::$name {
            fn from(value: $name) -> internal::$name {
                internal::$name { $($field: value.$field,)* }
            }
        }
    };
}
pub(super) use released;

/// Gives rows the codec of their internal form.
macro_rules! stored {
    ($($row:ident)*) => {$(
        impl $row {
            /// Encodes the row as an item.
            pub fn to_attributes(&self) -> Attributes {
                internal::$row::from(self.to_owned()).to_attributes()
            }

            /// Decodes the row from an item.
            ///
            /// # Errors
            /// The first attribute that is absent or malformed.
            pub fn from_attributes(attributes: &Attributes) -> Result<$row, RowError> {
                internal::$row::from_attributes(attributes).map($row::from)
            }
        }
    )*};
}
pub(super) use stored;

stored! { PartitionRow NodeRow UserRow RecoveryRow OriginRow SettingsAckRow SequenceRow }

released! {
    /// A partition: a contiguous range of one table's encoded keys, and the location of its replicas.
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub struct PartitionRow {
        /// The table it belongs to.
        pub table: TableId,
        /// Inclusive lower bound; empty for the first partition.
        pub lower: Vec<u8>,
        /// Exclusive upper bound; `None` for the last partition.
        pub upper: Option<Vec<u8>>,
        /// Its identity.
        pub id: PartitionId,
        /// Counts changes of range or owner.
        pub generation: Generation,
        /// Its group's initial members.
        pub founders: Vec<ReplicaDescriptor>,
        /// Its members; the first one should lead.
        pub replicas: Vec<ReplicaDescriptor>,
        /// Members not yet known to have been created.
        pub unmade: Vec<MemberId>,
        /// The planned split. Recorded before the group is asked to split, and kept until the children have rows.
        pub split: Option<PlannedSplit>,
        /// The partition it was split from.
        pub parent: Option<PartitionId>,
    }
}

impl PartitionRow {
    /// The catalogue's own partition, which owns every key of the catalogue.
    pub fn catalogue(replicas: Vec<ReplicaDescriptor>) -> PartitionRow {
        internal::PartitionRow::catalogue(replicas).into()
    }

    /// Whether the partition owns this encoded key.
    pub fn owns(&self, key: &[u8]) -> bool {
        self.lower.as_slice() <= key && self.upper.as_deref().is_none_or(|upper| key < upper)
    }

    /// Whether a split at this key leaves both children key space for system rows, and the existing ones in the left
    /// child.
    pub fn may_part_at(&self, key: &[u8]) -> bool {
        internal::PartitionRow::from(self.clone()).may_part_at(key)
    }

    /// The rows of the two children, both with this generation. `descriptors`, the parent's members at the split, become
    /// their initial members in this order, with new ids and not yet known to be created.
    ///
    /// # Panics
    /// If the partition does not own the split key, or the left child's range would be empty.
    pub fn halves(
        &self,
        split: &PlannedSplit,
        generation: Generation,
        descriptors: &[ReplicaDescriptor],
    ) -> [PartitionRow; 2] {
        internal::PartitionRow::from(self.clone()).halves(split, generation, descriptors).map(Into::into)
    }
}

released! {
    /// A node that belongs to the cluster.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct NodeRow {
        /// Its id.
        pub id: NodeId,
        /// Its availability zone.
        pub zone: String,
        /// IP address or name.
        pub host: String,
        /// UDP port of its shard 0.
        pub port_base: u16,
        /// How many shards it has.
        pub shards: u16,
        /// Random id from when its disk was formatted. A node that returns with another disk has lost its promises and is
        /// rejected.
        pub store: u128,
        /// The node that it has replaced.
        pub replaces: Option<NodeId>,
        /// Its state. Brief unreachability is not persisted, so this is never [`NodeStatus::Suspect`].
        pub life: NodeStatus,
        /// When it entered that state, in Unix milliseconds; 0 if not recorded.
        pub since_ms: u64,
    }
}

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserRow {
    /// Its name.
    pub name: String,
    /// Its access keys, the newest first.
    pub keys: Vec<AccessKeyRow>,
    /// Its permissions.
    pub rights: Permissions,
    /// SHA-256 of its password for admin endpoints.
    pub pass: Option<PasswordHash>,
}

impl UserRow {
    /// The row of a user with all permissions.
    pub fn new(name: &str, key: AccessKeyRow) -> UserRow {
        internal::UserRow::new(name, key.into()).into()
    }
}

impl From<internal::UserRow> for UserRow {
    fn from(value: internal::UserRow) -> UserRow {
        let internal::UserRow { name, keys, rights, pass, .. } = value;
        UserRow { name, keys: convert_all(keys), rights, pass }
    }
}

impl From<UserRow> for internal::UserRow {
    fn from(value: UserRow) -> internal::UserRow {
        let UserRow { name, keys, rights, pass } = value;
        internal::UserRow { name, keys: convert_all(keys), rights, pass }
    }
}

released! {
    /// An access key.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct AccessKeyRow {
        /// Names it in requests.
        pub id: String,
        /// Its secret, encrypted under a key that the cluster does not hold.
        pub sealed_secret: Vec<u8>,
        /// Milliseconds since the Unix epoch.
        pub created_ms: u64,
    }
}

released! {
    /// Point-in-time recovery of a table; there is none while it is off.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct RecoveryRow {
        /// The table.
        pub table: TableId,
        /// The recovery window, in days.
        pub days: u16,
        /// When it became restorable, in Unix milliseconds; `None` until all partitions are archived.
        pub since_ms: Option<u64>,
    }
}

released! {
    /// The source of a partition being restored. Deleted once the table is ACTIVE.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct OriginRow {
        /// The partition.
        pub partition: PartitionId,
        /// Its initial content.
        pub source: Source,
    }
}

released! {
    /// The settings version that all of a table's partitions have received. Absent until they have the first.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SettingsAckRow {
        /// The table.
        pub table: TableId,
        /// The version.
        pub version: u64,
    }
}

released! {
    /// The highest table or partition id allocated so far.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct SequenceRow {
        /// That id.
        pub last: u64,
    }
}
