//! The local writes that other regions need, and the watermark that their acknowledgements prove.
//!
//! Only applied entries count. Pending entries, later leaders and the commits of prepared transactions all get later
//! timestamps. Changes from before a split stay in the left child, whose watermark then holds back the table's.

use super::state::Link;
use super::{GlobalReplica, VersionedRow};
use crate::error::{NotReady, WriteError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_model::global::outgoing_version;
use evenkeel_model::{ItemError, Slot, StoredHeader, Timestamp};
use std::rc::Rc;

/// Local writes in log order.
#[derive(Clone, Debug, Default)]
pub struct OutgoingPage {
    /// The writes. After a split, the left child has some whose keys it no longer owns.
    pub rows: Vec<VersionedRow>,
    /// The page is complete up to this slot.
    pub upto: Slot,
    /// The entry timestamp of the first write.
    pub oldest: Option<Timestamp>,
    /// The size of their keys and items.
    pub bytes: u64,
    /// The average size of the changes that were read, including old images and merged rows.
    pub change_bytes: Option<usize>,
}

impl<D: Disk, R: Runtime> GlobalReplica<'_, D, R> {
    /// No entry after this slot has a local write, as known to this leader.
    pub fn outgoing_end(self) -> Slot {
        self.active.with(|leader| leader.outgoing_end).unwrap_or_default()
    }

    /// The size of the keys and items of the local writes proposed in this tenure.
    pub fn outgoing_bytes(self) -> u64 {
        self.active.with(|leader| leader.outgoing_bytes).unwrap_or_default()
    }

    /// Records a proposed local write.
    pub(crate) fn record_outgoing(self, slot: Slot, key: &[u8], item: Option<&[u8]>) {
        self.active.with(|leader| {
            leader.outgoing_end = slot;
            leader.outgoing_bytes += (key.len() + item.map_or(0, <[u8]>::len)) as u64;
        });
    }

    /// Changes after this slot must stay in the feed for a peer.
    pub fn trim_limit(self) -> Option<Slot> {
        self.state()?.progress.iter().map(|progress| progress.sent).min()
    }

    /// Every entry that is not applied yet has a later timestamp.
    pub fn applied_time(self) -> Timestamp {
        // After a restart, the sessions may know only an earlier entry.
        let logged = self.state().map(|state| state.logged).unwrap_or_default();
        self.partition.group.borrow().meta.sessions.last_timestamp().max(logged)
    }

    /// Reads applied local writes after a slot, never splitting an entry. Merged rows count towards the limits, so a page
    /// may be empty although more follow.
    pub async fn outgoing(
        self,
        tenure: u64,
        after: Slot,
        rows_max: usize,
        bytes_max: usize,
    ) -> Result<OutgoingPage, WriteError> {
        self.partition.check_tenure(tenure)?;
        let replica = self.state().ok_or(NotReady::NotGlobal)?.config.replica;
        if after >= self.outgoing_end() {
            return Ok(OutgoingPage { upto: after.max(self.partition.applied()), ..OutgoingPage::default() });
        }
        let changes =
            self.partition.changelog().changes(FeedPosition::first_of(after.next()), rows_max, bytes_max);
        let changes = changes.await.map_err(WriteError::from_read)?;
        let read_bytes: usize = changes.rows.iter().map(|(_, image)| image.len()).sum();
        let change_bytes = read_bytes.checked_div(changes.rows.len());
        let mut page =
            OutgoingPage { upto: after.max(changes.applied), change_bytes, ..OutgoingPage::default() };
        for (_, image) in &changes.rows {
            let Some(version) = outgoing_version(image, replica) else { continue };
            let malformed = || ItemError::Malformed("invalid change record".to_owned());
            let (header, Change { key, new, .. }) = Change::parse(image).ok_or_else(malformed)?;
            page.oldest.get_or_insert(header.timestamp);
            page.bytes += (key.len() + new.map_or(0, <[u8]>::len)) as u64;
            page.rows.push(VersionedRow { key: Rc::from(key), version, item: new.map(Rc::from) });
        }
        Ok(page)
    }

    /// The entry timestamp up to which a peer has every local write, given that it has acknowledged the feed up to a slot.
    /// `None` until the end of its resync is saved, and for an outdated link.
    pub async fn watermark(
        self,
        tenure: u64,
        link: Link,
        acknowledged: Slot,
    ) -> Result<Option<Timestamp>, WriteError> {
        self.partition.check_tenure(tenure)?;
        let saved =
            || Some(self.state()?.progress_of(link).filter(|progress| progress.resync.is_none())?.sent);
        let Some(sent) = saved().map(|saved| saved.max(acknowledged)) else { return Ok(None) };
        let mut time = self.applied_time();
        if sent < self.outgoing_end() {
            let next =
                self.partition.changelog().stored_changes(FeedPosition::first_of(sent.next()), 1, 1).await;
            if let Some((_, image)) = next.map_err(WriteError::from_read)?.rows.first() {
                time = Timestamp(StoredHeader::read(image)?.timestamp.0.saturating_sub(1));
            }
        }
        // A new round may have dropped the backlog during the read.
        Ok(saved().map(|_| time))
    }
}
