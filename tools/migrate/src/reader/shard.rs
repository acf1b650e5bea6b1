//! Reads one shard, and decides whether its unread records can have expired.
//!
//! The endpoint reports expiry only for a sequence number, so the first unread record's is saved as soon as it is
//! known, even while the shard waits for its parent. Otherwise the age of the records decides.

use super::{Consumer, Cursor, POLL_INTERVAL, Position, RETENTION_MS, Reader, created_ms, sequence_number};
use crate::error::{Error, Result};
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Records can follow empty pages. A reader that is behind takes this many quickly before it considers a shard idle.
const EMPTY_PAGES_TO_IDLE: u32 = 256;
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A record of this age shows that the reader is behind.
const BEHIND_MS: u64 = 5_000;
/// Record times are approximate, and records are published with a delay.
pub(super) const TIME_MARGIN_MS: u64 = 60_000;
const IDLE_SAVE_INTERVAL_MS: u64 = 600_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Page {
    #[serde(default)]
    records: Vec<Value>,
    next_shard_iterator: Option<String>,
}

pub(super) struct ShardReader<'a> {
    reader: &'a Reader<'a>,
    id: String,
    position: Position,
    iterator: Option<String>,
    /// Whether the iterator continues a LATEST one, which needs no filter by time.
    is_latest: bool,
    empty_pages_to_idle: u32,
}

impl<'a> ShardReader<'a> {
    pub fn new(reader: &'a Reader<'a>, id: String) -> ShardReader<'a> {
        let position = reader.positions.borrow()[&id].clone();
        let iterator = reader.opened.borrow_mut().remove(&id);
        ShardReader { reader, id, position, is_latest: iterator.is_some(), iterator, empty_pages_to_idle: 0 }
    }

    pub async fn run(mut self, consumer: &impl Consumer, page_records: u16) -> Result {
        while self.position.cursor != Cursor::Finished {
            if let Some(pause) = self.step(consumer, page_records).await? {
                sleep(pause).await;
            }
        }
        self.reader.shard_finished.notify_one();
        Ok(())
    }

    /// Processes one page, and returns the pause before the next.
    async fn step(&mut self, consumer: &impl Consumer, page_records: u16) -> Result<Option<Duration>> {
        let (reader, is_probing) = (self.reader, matches!(self.position.cursor, Cursor::Since(_)));
        if !is_probing {
            self.wait_for_parent().await;
        }
        let mut permit = if is_probing { &reader.probes } else { reader.pages }.acquire().await.ok();
        let requested_ms = reader.api.now_ms();
        let Some(mut records) = self.next_page(page_records).await? else { return Ok(None) };
        let (last_ms, mut is_changed) = (records.last().map(created_ms), false);
        if let (Cursor::Since(time_ms), false) = (&self.position.cursor, self.is_latest) {
            let skipped =
                records.iter().take_while(|record| created_ms(record) / 1000 < time_ms / 1000).count();
            records.drain(..skipped);
        }
        if let Some((first, last)) = records.first().zip(records.last()) {
            self.pin(first, consumer).await?;
            if is_probing {
                permit = reader.pages.try_acquire().ok().filter(|_| self.is_parent_finished());
                if permit.is_none() {
                    self.iterator = None;
                    return Ok(None);
                }
            }
            self.position.cursor = Cursor::After(sequence_number(last).to_owned());
            (self.position.read_ms, self.position.record_ms) = (created_ms(last), last_ms);
            consumer.consume(records).await?;
            is_changed = true;
        }
        drop(permit);
        self.empty_pages_to_idle = match last_ms {
            Some(last_ms) if last_ms + BEHIND_MS < requested_ms => EMPTY_PAGES_TO_IDLE,
            Some(_) => 0,
            None => self.empty_pages_to_idle.saturating_sub(1),
        };
        let is_idle = last_ms.is_none() && self.empty_pages_to_idle == 0;
        if self.iterator.is_none() {
            // An empty shard must not release its children early.
            self.wait_for_parent().await;
            (self.position.cursor, is_changed) = (Cursor::Finished, true);
        } else {
            reader.progress_ms.borrow_mut().insert(self.id.clone(), last_ms.unwrap_or(requested_ms));
            if is_idle && requested_ms > self.position.read_ms + IDLE_SAVE_INTERVAL_MS {
                (self.position.read_ms, is_changed) = (requested_ms - TIME_MARGIN_MS, true);
            }
        }
        if is_changed {
            reader.save(&self.id, &self.position, consumer).await?;
        }
        let is_slow = is_idle && reader.fast_until.get() < Instant::now();
        let pause = if is_slow { POLL_INTERVAL } else { FAST_POLL_INTERVAL };
        Ok((last_ms.is_none() && self.iterator.is_some()).then_some(pause))
    }

    /// Saves the position of the next record, unless the saved position expires together with it.
    async fn pin(&mut self, next: &Value, consumer: &impl Consumer) -> Result {
        let (Position { cursor, read_ms, .. }, next_ms) = (&mut self.position, created_ms(next));
        if matches!(cursor, Cursor::Since(_))
            || !(*read_ms..*read_ms + IDLE_SAVE_INTERVAL_MS).contains(&next_ms)
        {
            (*cursor, *read_ms) = (Cursor::At(sequence_number(next).to_owned()), next_ms);
            self.reader.save(&self.id, &self.position, consumer).await?;
        }
        Ok(())
    }

    fn is_parent_finished(&self) -> bool {
        let positions = self.reader.positions.borrow();
        let parent = self.position.parent.as_ref().and_then(|id| positions.get(id));
        parent.is_none_or(|parent| parent.cursor == Cursor::Finished)
    }

    async fn wait_for_parent(&self) {
        while !self.is_parent_finished() {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The next records, or `None` if the shard must be opened again. No iterator remains after the last page.
    async fn next_page(&mut self, limit: u16) -> Result<Option<Vec<Value>>> {
        let error = match self.get_records(limit).await {
            Ok(records) => return Ok(Some(records)),
            Err(error) => error,
        };
        match (error.code(), &self.position.cursor) {
            ("ExpiredIteratorException", _) => Ok(None),
            // The last consumed record has aged out. Opening the shard checks whether a later one can have.
            ("TrimmedDataAccessException", Cursor::After(_)) if self.has_outlived_last_record() => {
                self.position.cursor = Cursor::Since(0);
                Ok(None)
            }
            // A shard that closed without records may disappear early.
            ("ResourceNotFoundException", Cursor::Since(_)) => Ok(Some(Vec::new())),
            ("TrimmedDataAccessException" | "ResourceNotFoundException", _) => Err(self.gap()),
            _ => Err(error),
        }
    }

    /// Whether the shard was seen idle after its last record, which is old enough to be trimmed.
    fn has_outlived_last_record(&self) -> bool {
        self.position.record_ms.is_some_and(|record_ms| {
            record_ms < self.position.read_ms
                && record_ms + RETENTION_MS < self.reader.api.now_ms() + TIME_MARGIN_MS
        })
    }

    async fn get_records(&mut self, limit: u16) -> Result<Vec<Value>> {
        if self.iterator.is_none() {
            self.open().await?;
        }
        let Some(iterator) = self.iterator.take() else { return Ok(Vec::new()) };
        let api = self.reader.api;
        let page: Page =
            api.call_as("GetRecords", &json!({"ShardIterator": iterator, "Limit": limit})).await?;
        let records = page.records;
        if records.iter().any(|record| sequence_number(record).is_empty()) {
            return Err(api.invalid("GetRecords", "a record has no sequence number"));
        }
        self.iterator = page.next_shard_iterator;
        Ok(records)
    }

    async fn open(&mut self) -> Result {
        let request = match &self.position.cursor {
            Cursor::At(number) => {
                json!({"ShardIteratorType": "AT_SEQUENCE_NUMBER", "SequenceNumber": number})
            }
            Cursor::After(number) => {
                json!({"ShardIteratorType": "AFTER_SEQUENCE_NUMBER", "SequenceNumber": number})
            }
            // TRIM_HORIZON would skip expired records without an error.
            _ if self.reader.is_stale(&self.position) => return Err(self.gap()),
            _ => json!({"ShardIteratorType": "TRIM_HORIZON"}),
        };
        (self.is_latest, self.empty_pages_to_idle) = (false, EMPTY_PAGES_TO_IDLE);
        self.iterator = self.reader.iterator(&self.id, request).await?;
        Ok(())
    }

    fn gap(&self) -> Error {
        Error::Gap(format!("the position in {} of {} has expired", self.id, self.reader.arn))
    }
}
