//! Global tables as a partition sees them: item versions, tombstones and the replication configuration.
//!
//! | row | key | header timestamp | header origin |
//! |---|---|---|---|
//! | item | the item's | version time | replica id; 0 if written while the table was not global |
//! | tombstone | the item's, marker, kind 8 | version time | replica id |
//! | tombstone of an expiry | the same | version time | 2^63 + the expired item's version time |
//! | purge schedule | margin, kind 7, version time (u64 big-endian), item key | entry time | 0 |
//! | change | see [`crate::changes`] | entry time | version time if it is sent to other regions, or 0 |
//! | change of an expiry | the same | entry time | the expired item's version time + 1, which is below the entry time |
//!
//! Tombstones and schedule rows are system rows without a body. This module is not part of the client's API.

use crate::item::{HEADER_BYTES, ItemError, ORIGIN, StoredHeader, is_system_row};
use crate::system_rows::{SystemRange, SystemRow};
use crate::time::Timestamp;
use rkyv::{Archive, Deserialize, Serialize};
use std::cmp::Ordering;
use std::fmt;

const TOMBSTONE_SUFFIX: [u8; 4] = [0, 0, 0, SystemRow::Tombstone as u8];
/// Marks the replica id of an expiry.
const EXPIRY_BIT: u64 = 1 << 63;

/// A replica of a global table. Ids start at 1 and are never reused.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash,
)]
pub struct ReplicaId(pub u64);

/// The version of an item or tombstone. The greater one wins.
///
/// Versions are ordered by time, then replica. An [expiry](Version::expiry) is the exception: it ranks just above the
/// item that expired, while floors, purges and verification go by its time as usual.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Version {
    /// At least the timestamp of the log entry that wrote it first.
    pub time: Timestamp,
    /// The replica that took the write.
    pub replica: ReplicaId,
}

/// What the control plane delivers to each partition of a global table.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicationConfig {
    /// Increases with each change other than of `horizon`, for the lifetime of the local table.
    pub version: u64,
    /// The id of the global table, which is the same in all regions.
    pub global_table: u128,
    /// The local replica.
    pub replica: ReplicaId,
    /// The membership epoch.
    pub epoch: u64,
    /// The other replicas. Without any, writes are not versioned and all tombstones are purged.
    pub peers: Vec<Peer>,
    /// Whether local writes are accepted.
    pub is_serving: bool,
    /// Later entries get greater timestamps than this.
    pub closed: Timestamp,
    /// Every replica has every write up to this time; 0 if unknown.
    pub horizon: Timestamp,
}

/// A replica in another region.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    pub replica: ReplicaId,
    pub region: String,
    /// Raised to drop the backlog for this peer and resync it.
    pub round: u64,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<&ArchivedReplicaId> for ReplicaId {
    fn from(archived: &ArchivedReplicaId) -> ReplicaId {
        ReplicaId(archived.0.into())
    }
}

impl From<&ArchivedVersion> for Version {
    fn from(archived: &ArchivedVersion) -> Version {
        Version { time: (&archived.time).into(), replica: (&archived.replica).into() }
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Version) -> Ordering {
        let rank =
            |version: &Version| (version.expired().unwrap_or(version.time), version.replica, version.time);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Version) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Version {
    /// The version of a TTL delete at `time`, of an item whose version time is `expired`.
    pub fn expiry(time: Timestamp, expired: Timestamp) -> Version {
        Version { time, replica: ReplicaId(EXPIRY_BIT | expired.0) }
    }

    /// The version time of the item that expired, if this is an expiry.
    pub fn expired(self) -> Option<Timestamp> {
        self.replica.0.checked_sub(EXPIRY_BIT).map(Timestamp)
    }

    /// The version of a stored item or tombstone.
    ///
    /// # Errors
    /// The image has no valid header.
    pub fn of(image: &[u8]) -> Result<Version, ItemError> {
        let time = StoredHeader::read(image)?.timestamp;
        Ok(Version { time, replica: ReplicaId(origin(image).unwrap_or_default()) })
    }

    /// Writes the version into an image, after [`crate::stamp_item`].
    pub fn stamp(self, image: &mut [u8]) {
        image[8..16].copy_from_slice(&self.time.0.to_le_bytes());
        image[ORIGIN].copy_from_slice(&self.replica.0.to_le_bytes());
    }
}

fn origin(image: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(image.get(ORIGIN)?.try_into().ok()?))
}

/// Marks a stamped change as a local write with this version.
pub fn mark_outgoing(change: &mut [u8], version: Version) {
    let time = version.expired().map_or(version.time.0, |expired| expired.0 + 1);
    change[ORIGIN].copy_from_slice(&time.to_le_bytes());
}

/// The version of a change in this replica, if it is sent to other regions.
pub fn outgoing_version(change: &[u8], replica: ReplicaId) -> Option<Version> {
    let time = Timestamp(origin(change).filter(|&time| time > 0)?);
    Some(match StoredHeader::read(change) {
        Ok(entry) if time < entry.timestamp => Version::expiry(entry.timestamp, Timestamp(time.0 - 1)),
        _ => Version { time, replica },
    })
}

/// The key of an item's tombstone.
pub fn tombstone_key(item_key: &[u8]) -> Vec<u8> {
    [item_key, &TOMBSTONE_SUFFIX].concat()
}

/// The key of the deleted item, if a row outside [`bookkeeping_rows`] is a tombstone.
pub fn deleted_key<'a>(key: &'a [u8], image: &[u8]) -> Option<&'a [u8]> {
    // The key of a request token may end in the same way, but its row has a body.
    key.strip_suffix(&TOMBSTONE_SUFFIX).filter(|_| image.len() == HEADER_BYTES && is_system_row(image))
}

/// The half-open part of a margin that never holds a tombstone. That of a partition's first item may be in the rest.
pub fn bookkeeping_rows(margin: &SystemRange) -> (Vec<u8>, Vec<u8>) {
    (margin.key(SystemRow::Head, &[]), margin.key(SystemRow::Tombstone, &[]))
}

/// The key of the row that schedules the purge of a tombstone.
pub fn schedule_key(margin: &SystemRange, time: Timestamp, item_key: &[u8]) -> Vec<u8> {
    [margin.begin(), &[SystemRow::Purge as u8], &time.0.to_be_bytes(), item_key].concat()
}

/// The version time and the item key in a [`schedule_key`].
pub fn parse_schedule_key<'a>(margin: &SystemRange, key: &'a [u8]) -> Option<(Timestamp, &'a [u8])> {
    let (_, rest) = margin.parse(key).filter(|(kind, _)| *kind == SystemRow::Purge)?;
    let (time, item_key) = rest.split_first_chunk()?;
    Some((Timestamp(u64::from_be_bytes(*time)), item_key))
}

crate::from_archived!(ArchivedReplicationConfig as ReplicationConfig);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::{stamp_item, system_row_image};
    use crate::key::{KeyValue, encode_key};
    use crate::system_rows::{behind_item, is_item, local_index_of, split_key};

    #[test]
    fn versions_are_frozen_and_stamping_clears_the_replica() {
        let mut image = system_row_image(&[]);
        let version = Version { time: Timestamp(5), replica: ReplicaId(3) };
        version.stamp(&mut image);
        assert_eq!((image[8], image[24], Version::of(&image)), (5, 3, Ok(version)));
        let header = StoredHeader::read(&image).unwrap();
        stamp_item(&mut image, header);
        assert_eq!(Version::of(&image), Ok(Version { replica: ReplicaId(0), ..version }));
    }

    #[test]
    fn tombstones_are_not_items_and_stay_with_their_keys() {
        let text = KeyValue::S("a".to_owned());
        for key in [encode_key(&text, None), encode_key(&text, Some(&text))] {
            let tombstone = tombstone_key(&key);
            let margin = SystemRange::of(&key);
            let schedule = schedule_key(&margin, Timestamp(9), &key);
            assert!([&tombstone, &schedule].iter().all(|row| !is_item(row) && local_index_of(row).is_none()));
            assert_eq!(parse_schedule_key(&margin, &schedule), Some((Timestamp(9), &key[..])));
            assert_eq!(deleted_key(&tombstone, &system_row_image(&[])), Some(&key[..]));
            let token = behind_item(&key, SystemRow::Token, &8u128.to_be_bytes());
            assert_eq!(deleted_key(&token, &system_row_image(&[0; 8])), None);
            assert!(split_key(&tombstone, false) > tombstone);
        }
    }
}
