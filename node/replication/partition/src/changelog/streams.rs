//! The stream state of a feed: shard rotation, the shards of replaced streams, and the trim point.
//!
//! The head lists the shards of the latest stream. Two kinds of rows extend its key; earlier releases ignore them.
//!
//! | key suffix | content |
//! |---|---|
//! | `stream`, then the stream, u64 big-endian | a [`Head`] with only the shards of that replaced stream |
//! | `trimmed` | the [`FeedPosition`] after the last expired or discarded record |

use super::ChangeLog;
use super::derived_rows::system_put;
use super::head::{EntryStamp, end_shards, rotate};
use crate::error::{ReadError, WriteError};
use crate::partition::multi_write::ExtraRows;
use crate::partition::write::Proposal;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::TableFeatures;
use evenkeel_model::changes::{Change, FeedPosition, Head, StreamShard};
use evenkeel_model::item::{HEADER_BYTES, system_row_image};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_model::{ItemError, Slot, StoredHeader};
use evenkeel_storage::{Entry, Operation, Operations, RangeQuery};
use std::rc::Rc;

const REPLACED_SUFFIX: &[u8] = b"stream";
const TRIMMED_SUFFIX: &[u8] = b"trimmed";
/// Maximum rows deleted per entry.
const DELETES_MAX: usize = 256;
/// Maximum changes that are read to find a feed's last stream record.
const SEARCHED_MAX: usize = 16;

fn written_ms(image: &[u8]) -> Result<u64, ItemError> {
    Ok(StoredHeader::read(image)?.timestamp.0 / 1_000_000)
}

impl<D: Disk, R: Runtime> ChangeLog<'_, D, R> {
    fn replaced_key(self, stream: u64) -> Vec<u8> {
        self.partition.system.key(SystemRow::Head, &[REPLACED_SUFFIX, &stream.to_be_bytes()].concat())
    }

    /// The row that keeps the shards of a stream, if this change of features replaces it.
    pub(super) fn replaced_row(
        self,
        head: Option<&Head>,
        [before, after]: [&TableFeatures; 2],
        entry: EntryStamp,
    ) -> Option<Operation> {
        let old = before.stream.filter(|old| after.stream.is_some_and(|new| new.since != old.since))?;
        let mut kept = Head { shards: head?.shards.clone(), ..Head::default() };
        end_shards(&mut kept, entry.slot);
        Some(system_put(self.replaced_key(old.since), &kept.encode(), entry.slot, entry.timestamp))
    }

    /// The shards of the latest or a replaced stream, and an upper bound on the slot of its last record. Both are chosen:
    /// a reader never returns to a shard that it has seen end.
    pub async fn stream_shards(self, stream: u64) -> Result<(Vec<StreamShard>, Slot), ReadError> {
        let tenure = self.partition.readable().await?;
        let mut head = self.head(tenure).await?;
        let latest =
            self.features.newest().and_then(|plan| Some((plan.table.features.stream?.since, plan.slot)));
        let bounds =
            head.iter().flat_map(|head| &head.shards).map(|shard| shard.ends.unwrap_or(shard.begins));
        let slot = bounds.chain(latest.map(|(_, slot)| slot)).max().unwrap_or_default();
        let end = self.feed_end().min(self.partition.applied());
        if slot > self.partition.applied()
            && self.partition.lifecycle.chosen(Proposal { slot, tenure }).await.is_err()
        {
            return Err(self.partition.redirect().into());
        }
        if latest.is_none_or(|(since, _)| since != stream) {
            let image = self.partition.newest(&Rc::from(self.replaced_key(stream))).await?.image;
            let decoded = image.map(|image| Head::decode(&image)).transpose();
            head = decoded.map_err(|error| ItemError::Malformed(error.to_string()))?;
        }
        self.partition.still_readable(tenure).await?;
        Ok((head.map(|head| head.shards).unwrap_or_default(), end))
    }

    /// Closes the open shard and opens its child. Chosen on return.
    pub async fn rotate_shard(self, tenure: u64) -> Result<(), WriteError> {
        let key = self.head_key();
        let latch = self.partition.latches.hold(&key).await;
        let Some(mut head) = self.head(tenure).await.map_err(WriteError::from_read)? else { return Ok(()) };
        self.partition.check_open()?;
        let proposed =
            self.partition.propose_next(&mut self.partition.group.borrow_mut(), |slot, timestamp| {
                rotate(&mut head, EntryStamp { slot, timestamp });
                let operations =
                    Operations::from([system_put(key.to_vec(), &head.encode(), slot, timestamp)]);
                Entry { slot, timestamp, operations, ..Entry::default() }
            });
        let slot = proposed.map_err(|refused| self.partition.propose_error(refused))?;
        self.features.set_head(Some(head));
        drop(latch);
        self.partition.lifecycle.chosen(Proposal { slot, tenure }).await
    }

    /// Deletes the shard lists of the streams that were replaced before this time.
    pub async fn delete_replaced_streams(self, tenure: u64, before_ms: u64) -> Result<(), WriteError> {
        loop {
            let lower = self.replaced_key(0);
            let upper = Some(self.replaced_key(u64::MAX));
            let query =
                RangeQuery { lower, upper, reverse: false, items_max: DELETES_MAX, bytes_max: usize::MAX };
            let page = self.partition.read_rows(query).await.map_err(WriteError::from_read)?;
            let old = page.items.iter().filter(|(_, image)| written_ms(image).is_ok_and(|ms| ms < before_ms));
            let delete: Vec<_> = old.map(|(key, _)| key.to_vec()).collect();
            if delete.is_empty() {
                return Ok(());
            }
            self.commit_rows(tenure, ExtraRows { delete, ..ExtraRows::default() }).await?;
        }
    }

    /// Records that the stream records before this position are about to be trimmed, so that later leaders know it.
    pub async fn save_trim_point(self, tenure: u64, point: FeedPosition) -> Result<(), WriteError> {
        let proposal = self.propose_trim_point(tenure, point).await?;
        self.partition.lifecycle.chosen(proposal).await
    }

    async fn propose_trim_point(self, tenure: u64, point: FeedPosition) -> Result<Proposal, WriteError> {
        let key = self.trim_point_key();
        // Expiry and a discard may both move the point. If it moved back, discarded records would reappear.
        let _latch = self.partition.latches.hold(&key).await;
        let point = point.max(self.trim_point().await.map_err(WriteError::from_read)?);
        let put = vec![(key.to_vec(), system_row_image(&point.to_bytes()))];
        self.partition.propose_many(&[], ExtraRows { put, ..ExtraRows::default() }, tenure)
    }

    /// Discards the applied records of all streams by moving the trim point past them, and returns that point. Chosen
    /// on return. The trimmer of this or a later leader deletes the records once every index and region has them.
    pub async fn discard_records(self) -> Result<FeedPosition, WriteError> {
        let tenure = self.partition.readable().await.map_err(WriteError::from_read)?;
        if self.features.newest().is_none_or(|plan| plan.is_index()) {
            return Ok(FeedPosition::default());
        }
        let Some(point) = self.records_end(tenure).await.map_err(WriteError::from_read)? else {
            return Ok(FeedPosition::default());
        };
        let proposal = self.propose_trim_point(tenure, point).await?;
        self.features.record_discard(proposal.slot);
        self.partition.lifecycle.chosen(proposal).await?;
        Ok(point)
    }

    /// The slot of this tenure's last [discard](Self::discard_records), or 0.
    pub fn last_discard(self) -> Slot {
        self.features.last_discard()
    }

    /// The position after the last applied stream record, if there is one. A later position would tell the readers that
    /// have every record that they missed some.
    async fn records_end(self, tenure: u64) -> Result<Option<FeedPosition>, ReadError> {
        let Some(head) = self.head(tenure).await? else { return Ok(None) };
        // Changes that are only for indexes pile up behind the records of a disabled stream.
        let last_slot = head.shards.last().and_then(|shard| shard.ends).unwrap_or(self.partition.applied());
        let key = |position: FeedPosition| self.partition.system.key(SystemRow::Change, &position.to_bytes());
        let query = RangeQuery {
            lower: key(FeedPosition::default()),
            upper: Some(key(FeedPosition::first_of(last_slot.next()))),
            reverse: true,
            items_max: SEARCHED_MAX,
            bytes_max: usize::MAX,
        };
        let page = self.partition.read_rows(query).await?;
        self.partition.still_readable(tenure).await?;
        let is_record = |image: &[u8]| Change::parse(image).is_some_and(|(_, change)| change.stream != 0);
        if let Some((key, _)) = page.items.iter().find(|(_, image)| is_record(image)) {
            return Ok(Some(self.position_of(key)?.successor()));
        }
        // The rest of a long run of other changes, as from a backfill, is not searched.
        match page.items.last() {
            Some((key, _)) if page.more => Ok(Some(self.position_of(key)?)),
            _ => Ok(None),
        }
    }

    fn trim_point_key(self) -> Rc<[u8]> {
        Rc::from(self.partition.system.key(SystemRow::Head, TRIMMED_SUFFIX))
    }

    /// A stream reader that has reached this position has missed no records.
    pub async fn trim_point(self) -> Result<FeedPosition, ReadError> {
        let image = self.partition.newest(&self.trim_point_key()).await?.image;
        let saved = image.and_then(|image| FeedPosition::from_bytes(image.get(HEADER_BYTES..)?));
        Ok(saved.unwrap_or_default().max(self.records_start()))
    }

    /// The position that separates the changes before a time from the others. Timestamps rise with slots, so this is a
    /// binary search.
    pub async fn seek(self, at_ms: u64) -> Result<FeedPosition, ReadError> {
        self.partition.readable().await?;
        let mut low = self.changes_start().slot;
        let mut high = self.partition.applied().next();
        while at_ms > 0 && low < high {
            let middle = Slot(low.0.midpoint(high.0));
            match self.stored_changes(FeedPosition::first_of(middle), 1, 0).await?.rows.first() {
                Some((position, image)) if written_ms(image)? < at_ms => low = position.slot.next(),
                _ => high = middle,
            }
        }
        Ok(FeedPosition::first_of(low))
    }

    /// Deletes a page of a deleted table's items, with their local index rows. Returns their size and the next key.
    pub async fn purge_items(self, tenure: u64, from: &[u8]) -> Result<(u64, Option<Vec<u8>>), WriteError> {
        assert!(self.partition.is_deleted(), "only a deleted table is purged");
        let (page, next) = self.rows_from(from, DELETES_MAX).await.map_err(WriteError::from_read)?;
        let delete: Vec<_> = page.items.iter().map(|(key, _)| key.to_vec()).collect();
        if !delete.is_empty() {
            self.commit_rows(tenure, ExtraRows { delete, ..ExtraRows::default() }).await?;
        }
        Ok((page.items.iter().map(|(key, image)| (key.len() + image.len()) as u64).sum(), next))
    }

    async fn commit_rows(self, tenure: u64, rows: ExtraRows) -> Result<(), WriteError> {
        let proposal = self.partition.propose_many(&[], rows, tenure)?;
        self.partition.lifecycle.chosen(proposal).await
    }
}
