//! Gives each write of a global table its version, and each delete its tombstone.
//!
//! An item hides its key's tombstone, which stays until it is purged or replaced. Range reads are not snapshots: if a put
//! removed the tombstone, a scan could pass the key without seeing either. The item's latch covers both rows.

use super::GlobalReplica;
use crate::changelog::derived_rows::system_put;
use crate::error::{NotReady, WriteError};
use crate::mutants;
use crate::partition::Image;
use crate::partition::multi_write::{ExtraRows, Write};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::Cause;
use evenkeel_model::global::{Version, schedule_key, tombstone_key};
use evenkeel_model::item::system_row_image;
use evenkeel_model::system_rows::SystemRange;
use evenkeel_model::{Slot, Timestamp};
use evenkeel_storage::{Operation, Operations};
use std::rc::Rc;

/// How a write gets its version.
#[derive(Clone, Copy)]
pub(crate) struct Versioning {
    /// A remote row's version, or the least that a local write may have.
    pub version: Version,
    pub is_local: bool,
    /// The version time of the key's tombstone, which a delete replaces.
    pub tombstone: Option<Timestamp>,
    /// The version time of the item, if TTL deletes it here.
    pub expired: Option<Timestamp>,
}

impl Versioning {
    /// The version in an entry with this timestamp. Remote times never advance the partition's clock.
    pub fn at(self, timestamp: Timestamp) -> Version {
        let time = if self.is_local { self.version.time.max(timestamp) } else { self.version.time };
        self.expired.map_or(Version { time, ..self.version }, |expired| Version::expiry(time, expired))
    }

    /// Writes the version into an image that was just stamped.
    pub fn stamp(self, image: &mut Image, timestamp: Timestamp) {
        self.at(timestamp).stamp(Rc::get_mut(image).expect("the image is not shared yet"));
    }

    /// Appends a delete's tombstone, and moves its row in the purge schedule.
    pub fn add_tombstone(
        self,
        key: &[u8],
        system: &SystemRange,
        slot: Slot,
        timestamp: Timestamp,
        to: &mut Operations,
    ) {
        let time = self.at(timestamp).time;
        let empty = system_row_image(&[]);
        let mut tombstone = system_put(tombstone_key(key), &empty, slot, timestamp);
        if let Operation::Put { image, .. } = &mut tombstone {
            self.stamp(image, timestamp);
        }
        to.extend([tombstone, system_put(schedule_key(system, time, key), &empty, slot, timestamp)]);
        let replaced = self.tombstone.filter(|&old| old != time);
        to.extend(replaced.map(|old| Operation::Delete { key: Rc::from(schedule_key(system, old, key)) }));
    }
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// The version of a key's newest tombstone.
    pub(super) async fn tombstone(self, key: &[u8]) -> Result<Option<Version>, WriteError> {
        let newest =
            self.partition.newest(&Rc::from(tombstone_key(key))).await.map_err(WriteError::from_read)?;
        Ok(newest.image.as_deref().map(Version::of).transpose()?)
    }

    /// The versioning of a local write that replaces `old` under its latch; `None` without peers.
    pub(crate) async fn versioning(
        self,
        key: &[u8],
        old: Option<&Image>,
        deletes: bool,
    ) -> Result<Option<Versioning>, WriteError> {
        if !self.has_peers() {
            return Ok(None);
        }
        // Boxed, because few tables are global.
        let tombstone = if deletes || old.is_none() { Box::pin(self.tombstone(key)).await? } else { None };
        Ok(self.local(old.map(|old| Version::of(old)).transpose()?, tombstone))
    }

    /// The versioning of a TTL delete, which loses to every later write of the key in any region.
    pub(crate) async fn expiry_versioning(
        self,
        key: &[u8],
        old: &Image,
    ) -> Result<Option<Versioning>, WriteError> {
        let time = Version::of(old)?.time;
        let expired = if self.mutant_enabled(mutants::EXPIRY_BEATS_LATER_WRITE) { None } else { Some(time) };
        let versioning = self.versioning(key, Some(old), true).await?;
        Ok(versioning.map(|versioning| Versioning { expired, ..versioning }))
    }

    /// Whether an item is below the floor, so that every write still on its way has a later version time.
    pub(crate) fn is_below_floor(self, item: &[u8]) -> bool {
        let Some(state) = self.proposed() else { return true };
        if !self.has_peers() || self.mutant_enabled(mutants::TTL_IGNORES_FLOOR) {
            return true;
        }
        let is_below = Version::of(item).is_ok_and(|version| version.time < state.floor());
        if !is_below {
            self.request_floor();
        }
        is_below
    }

    /// [`versioning`](Self::versioning) for a table with peers; `None` if it would have to wait.
    pub(crate) fn try_versioning(self, key: &[u8], old: Option<&Image>, deletes: bool) -> Option<Versioning> {
        let version = |image: Option<&Image>| image.map(|image| Version::of(image)).transpose().ok();
        let reads = deletes || old.is_none();
        let tombstone = if reads { self.partition.try_newest(&tombstone_key(key))?.image } else { None };
        self.local(version(old)?, version(tombstone.as_ref())?)
    }

    fn local(self, item: Option<Version>, tombstone: Option<Version>) -> Option<Versioning> {
        let stored = if self.mutant_enabled(mutants::LOCAL_WRITE_BLIND) { None } else { item.or(tombstone) };
        let time = Timestamp(stored.map_or(0, |stored| stored.time.0.saturating_add(1)));
        let version = Version { time, replica: self.proposed()?.config.replica };
        Some(Versioning {
            version,
            is_local: true,
            tombstone: tombstone.map(|tombstone| tombstone.time),
            expired: None,
        })
    }

    /// Rejects a write if the table has become global, or ceased to be, since the write read its key.
    pub(crate) fn check_versioning(self, versioning: Option<Versioning>) -> Result<(), WriteError> {
        let own = match self.proposed() {
            Some(state) if self.has_peers() => Some(state.config.replica),
            _ => None,
        };
        let is_current = match versioning {
            Some(Versioning { is_local: false, .. }) => own.is_some(),
            local => local.map(|local| local.version.replica) == own,
        };
        if is_current { Ok(()) } else { Err(NotReady::TableChanged.into()) }
    }

    /// Writes a key's item, or its absence, again with a new version, so that it replaces what other regions hold. Chosen on
    /// return.
    pub async fn rewrite(self, key: &[u8]) -> Result<(), WriteError> {
        self.partition.check_key(key)?;
        self.partition.lead().await?;
        let tenure = self.partition.leader_tenure()?;
        let key = Rc::<[u8]>::from(key);
        self.partition.transactions().until_unlocked(&key).await?;
        let latch = self.partition.latches.hold(&key).await;
        let before = self.partition.newest(&key).await.map_err(WriteError::from_read)?.image;
        let versioning = self.versioning(&key, before.as_ref(), before.is_none()).await?;
        self.partition.changelog().check_write(&key)?;
        self.check_serving()?;
        if self.partition.locks.holds(&key) {
            return Err(WriteError::Conflict);
        }
        let item = before.as_deref().map(<[u8]>::to_vec);
        let write = Write { key, before, item, cause: Cause::Request, versioning };
        let proposal = self.partition.propose_many(&[write], ExtraRows::default(), tenure)?;
        drop(latch);
        self.partition.lifecycle.chosen(proposal).await
    }
}
