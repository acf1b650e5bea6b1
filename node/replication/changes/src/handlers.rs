//! Handlers for feed requests from other cores and from stream readers.

use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::catalogue::features::GlobalIndex;
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_model::system_rows::SystemRow;
use evenkeel_partition::{Batch, ChangePage, Partition, ReadError, WriteError};
use evenkeel_wire::message::{ArchivedTakeChanges, Changes, ChangesAck, ReadChanges, Row, StreamDiscarded};
use std::rc::Rc;

const RECORDS_MAX: usize = 1000;
/// Maximum bytes of changes read per response.
const RECORDS_BYTES_MAX: usize = 1024 * 1024;

/// Records of a stream's shard.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// The resume position; `None` if the stream shard has ended.
    pub next: Option<FeedPosition>,
    /// The oldest retained record.
    pub oldest: FeedPosition,
    /// The keys and images of changes.
    pub rows: Vec<(Vec<u8>, Rc<[u8]>)>,
}

impl Records {
    pub fn answer(&self) -> Changes<'_> {
        let rows = self.rows.iter().map(|(key, item)| Row { key, item }).collect();
        Changes { next: self.next, oldest: self.oldest, rows }
    }
}

/// Applies a batch to the index partition that it names, and returns that partition's cursor.
pub async fn apply_changes<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    request: &ArchivedTakeChanges<'_>,
) -> Result<ChangesAck, WriteError> {
    let rows = request.rows.iter().map(|row| (&*row.key, row.item.as_deref())).collect();
    let feed = request.feed.into();
    let after = (&request.after).into();
    let upto = (&request.upto).into();
    Ok(ChangesAck { upto: partition.index_writer().apply_changes(&Batch { feed, after, upto, rows }).await? })
}

/// Reads stream records from the partition that the request names.
pub async fn read_changes<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    request: &ReadChanges,
) -> Result<Records, ReadError> {
    if partition.tenure().is_none() {
        return Err(partition.redirect().into());
    }
    let records_max = (request.records_max as usize).min(RECORDS_MAX);
    let bytes_max = (request.bytes_max as usize).min(RECORDS_BYTES_MAX);
    let mut from = request.from;
    let (page, oldest) = loop {
        let page = partition.changelog().changes(from, records_max, bytes_max).await?;
        // The trim point is read second, so that it covers every record that is missing from the page.
        let oldest = partition.changelog().trim_point().await?;
        // Discarded records stay in the feed until every index and region has them.
        if page.rows.first().is_none_or(|(first, _)| *first >= oldest) {
            break (page, oldest);
        }
        from = oldest;
    };
    let (next, records) = records_of(request, &page, records_max);
    let row = |(position, image): &Record| {
        (partition.system().key(SystemRow::Change, &position.to_bytes()), image.clone())
    };
    Ok(Records { next, oldest, rows: records.into_iter().map(row).collect() })
}

/// How far the leader has got with deleting the changes before a trim point.
pub async fn discard_progress<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    trim_point: FeedPosition,
) -> Result<StreamDiscarded, ReadError> {
    if partition.tenure().is_none() {
        return Err(partition.redirect().into());
    }
    let log = partition.changelog();
    let page = log.stored_changes(log.changes_start(), 1, 0).await?;
    let remaining = page.rows.first().map(|(first, _)| *first).filter(|first| *first < trim_point);
    let needed_by = match remaining {
        Some(first) => needed_by(partition, first.slot)?,
        None => None,
    };
    Ok(StreamDiscarded { trim_point, remaining, needed_by })
}

/// Names an index or a region that has not received the changes of a slot.
fn needed_by<D: Disk, R: Runtime>(
    partition: &Partition<D, R>,
    slot: Slot,
) -> Result<Option<String>, ReadError> {
    let cursors = partition.changelog().feed_report()?.unwrap_or_default().sent;
    let Some(plan) = partition.table() else { return Ok(None) };
    let lags = |index: &&GlobalIndex| cursors.iter().any(|(id, upto, _)| *id == index.table && *upto < slot);
    if let Some(index) = plan.table.features.followed().find(lags) {
        return Ok(Some(format!("index {}", index.name)));
    }
    let region_lags = partition.global().trim_limit().is_some_and(|limit| limit < slot);
    Ok(region_lags.then(|| "another region".to_owned()))
}

/// A change's feed position and encoding.
type Record = (FeedPosition, Rc<[u8]>);

/// The requested records of a page, and the resume position.
fn records_of<'a>(
    request: &ReadChanges,
    page: &'a ChangePage,
    records_max: usize,
) -> (Option<FeedPosition>, Vec<&'a Record>) {
    let is_behind = |slot: Slot| request.before.is_some_and(|end| slot >= end);
    let mut records = Vec::new();
    for row in &page.rows {
        let (position, image) = row;
        if is_behind(position.slot) {
            return (None, records);
        }
        if records.len() >= records_max {
            return (Some(*position), records);
        }
        if Change::parse(image).is_some_and(|(_, change)| change.stream == request.stream) {
            records.push(row);
        }
    }
    let next = FeedPosition::first_of(page.applied.next()).max(request.from);
    ((!is_behind(next.slot)).then_some(next), records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::changes::Cause;
    use evenkeel_model::{Generation, PartitionId, TableId};

    const STREAM: u64 = 5;

    fn position(slot: u64, ordinal: u16) -> FeedPosition {
        FeedPosition { slot: Slot(slot), ordinal }
    }

    /// A page with changes of these streams, complete up to slot 20.
    fn page(changes: &[(FeedPosition, u64)]) -> ChangePage {
        let image = |stream: u64| {
            let cause = Cause::Request;
            let index = TableId(0);
            let key = &b"key"[..];
            let old = None;
            let old_is_whole = false;
            let new = None;
            let new_is_whole = false;
            Change { cause, stream, index, key, old, old_is_whole, new, new_is_whole }.encode()
        };
        let rows = changes.iter().map(|(position, stream)| (*position, Rc::from(image(*stream))));
        ChangePage { rows: rows.collect(), applied: Slot(20) }
    }

    /// Returns the resume position and the records of a read from slot 3.
    fn read(
        page: &ChangePage,
        before: Option<u64>,
        records_max: usize,
    ) -> (Option<FeedPosition>, Vec<FeedPosition>) {
        let request = ReadChanges {
            partition: PartitionId(7),
            generation: Generation(1),
            stream: STREAM,
            from: position(3, 0),
            before: before.map(Slot),
            records_max: 0,
            bytes_max: 0,
        };
        let (next, records) = records_of(&request, page, records_max);
        (next, records.into_iter().map(|(position, _)| *position).collect())
    }

    #[test]
    fn a_reader_gets_its_stream_records_and_resumes_after_them() {
        let page = page(&[
            (position(4, 0), STREAM),
            (position(5, 0), 0),
            (position(5, 1), STREAM),
            (position(6, 0), 4),
        ]);
        assert_eq!(read(&page, None, 9), (Some(position(21, 0)), vec![position(4, 0), position(5, 1)]));
        assert_eq!(read(&page, None, 1), (Some(position(5, 0)), vec![position(4, 0)]));
    }

    #[test]
    fn a_reader_at_the_end_waits_there_unless_the_shard_has_ended() {
        let empty = page(&[]);
        let last = page(&[(position(4, 0), STREAM), (position(9, 0), STREAM)]);
        assert_eq!(read(&empty, None, 9), (Some(position(21, 0)), Vec::new()));
        assert_eq!(read(&empty, Some(30), 9), (Some(position(21, 0)), Vec::new()));
        assert_eq!(read(&empty, Some(9), 9), (None, Vec::new()));
        assert_eq!(
            read(&last, Some(9), 9),
            (None, vec![position(4, 0)]),
            "what follows is in the next shard"
        );
        assert_eq!(
            read(&last, Some(12), 9),
            (None, vec![position(4, 0), position(9, 0)]),
            "there is no more"
        );
    }
}
