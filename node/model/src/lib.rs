//! The vocabulary of Evenkeel: ids, keys, attribute values, items, numbers, time and limits.
//!
//! Every other crate speaks in these types, so they are defined once, below everything, and do no
//! IO. What is persisted or sent is an encoding defined here ([`key`], [`number`], [`item`], [`compact`], [`system_rows`],
//! [`changes`], [`index`], [`log`]) and is frozen by golden-bytes tests: changing one is a format change and needs a new version.
//!
//! This crate knows nothing of files, replication, sockets or JSON.

#![warn(missing_docs)]

pub mod backoff;
pub mod catalogue;
pub mod changes;
#[doc(hidden)]
pub mod cold;
#[allow(missing_docs, reason = "the client does not re-export it")]
pub mod compact;
pub mod former_keys;
mod from_archived;
#[doc(hidden)]
pub mod global;
pub mod hex;
pub mod ids;
pub mod index;
pub mod item;
pub mod key;
pub mod limits;
#[allow(missing_docs, reason = "the client does not re-export it")]
pub mod log;
pub mod number;
pub mod place;
#[doc(hidden)]
pub mod redact;
mod shortage;
pub mod system_rows;
#[allow(missing_docs, reason = "the client does not re-export it")]
pub mod text;
pub mod time;
#[doc(hidden)]
pub mod toml_file;
pub mod units;
pub mod value;
pub mod vector;

mod archive;

pub use archive::{ArchivedPart, ArchivedSource, Backup, BackupKind, JobId, JobIdError, Part, Source};
pub use ids::{Ballot, ClusterId, Generation, MemberId, NodeId, PartitionId, ShardId, Slot, TableId};
pub use item::{ItemError, ItemView, StoredHeader, encode_item, stamp_item};
pub use key::{KeyAttribute, KeyFault, KeySchema, KeyType, KeyValue};
pub use number::{Number, NumberError};
pub use place::{MemberKind, NodeStatus, ReplicaDescriptor, ShardAddr};
pub use shortage::Shortage;
pub use time::{HybridClock, LogTime, Timestamp};
pub use units::Units;
pub use value::{ArchivedAttribute, ArchivedAttributeValue, Attribute, AttributeValue, Attributes};

// An application shares rkyv's features with us. This one type shows byte order, alignment and pointer width, so no
// choice of features or later rkyv can change them unnoticed.
const _: rkyv::Archived<usize> = rkyv::rend::unaligned::u32_ule::from_native(0);
