//! Trims changes from the feed once every index and region has them and no stream retains them. A stream retains a
//! record for a day, unless an operator discards it by moving the trim point past it.
//!
//! Trimming runs in batches, or when the feed is briefly idle. The index cursors are then also saved in the feed head,
//! where a new leader resumes. The log of an idle partition ends with one such entry.

use crate::mutants;
use crate::progress::{Progress, until};
use crate::rate_limit::JobRetry;
use crate::shared::Shared;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Slot;
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_model::limits::STREAM_KEPT_MS;
use evenkeel_partition::{Job, Partition, WriteError};
use std::error::Error;
use std::time::Duration;

const TRIM_BATCH_MAX: usize = 256;
/// Maximum bytes of changes read per batch.
const PAGE_BYTES: usize = 256 * 1024;
/// After this long without a new change, a partial batch is trimmed.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Interval at which index cursors are saved in the head of an active feed, in nanoseconds.
const SAVE_INTERVAL_NS: u64 = 10_000_000_000;
/// Stream records are trimmed in steps of ten minutes.
const TRIM_STEP_MS: u64 = 600_000;

pub(crate) struct Trimmer<'a, D: Disk, R: Runtime, W> {
    partition: &'a Partition<D, R>,
    tenure: u64,
    shared: &'a Shared<R, W>,
    progress: &'a Progress,
    /// When stream retention of the oldest remaining change ends, in milliseconds since the Unix epoch.
    expires_ms: Option<u64>,
    /// The slot of the last discard that was acted on.
    last_discard: Slot,
}

/// When retention of a change ends, in milliseconds since the Unix epoch, if it is a stream record.
fn expires_ms(image: &[u8]) -> Option<u64> {
    let (header, change) = Change::parse(image)?;
    (change.stream != 0).then(|| header.timestamp.0 / 1_000_000 + STREAM_KEPT_MS)
}

impl<'a, D: Disk, R: Runtime, W> Trimmer<'a, D, R, W> {
    pub fn new(
        partition: &'a Partition<D, R>,
        tenure: u64,
        shared: &'a Shared<R, W>,
        progress: &'a Progress,
    ) -> Self {
        Trimmer { partition, tenure, shared, progress, expires_ms: None, last_discard: Slot(0) }
    }

    /// Trims the feed for as long as this is polled.
    pub async fn run(mut self) {
        let mut seen = Slot(0);
        let mut noted_ns = 0;
        let mut pause = JobRetry::new(self.partition, Job::Trim);
        let mut has_news = false;
        loop {
            let is_quiet = self.until_due(seen).await;
            let last_discard = self.partition.changelog().last_discard();
            if last_discard > self.last_discard {
                self.last_discard = last_discard;
                self.expires_ms = None;
            }
            let upto = self.sent();
            if self.remaining().is_none_or(|remaining| remaining.is_zero()) {
                // A full or idle partition gets no new change that would prompt another attempt.
                has_news |= loop {
                    match self.trim(upto).await {
                        Ok(is_any) => break is_any,
                        Err(error) => pause.wait(&self.shared.runtime, error).await,
                    }
                };
            }
            pause.end();
            seen = upto;
            has_news |= self.progress.take_sent();
            let now_ns = self.shared.runtime.now_ns();
            if has_news && (is_quiet || now_ns - noted_ns >= SAVE_INTERVAL_NS) {
                // On failure the next leader rediscovers the cursors.
                let _ = self.save_cursors().await;
                (has_news, noted_ns) = (false, now_ns);
            }
        }
    }

    /// Waits until changes may have become unneeded. Returns whether the feed is idle.
    async fn until_due(&self, seen: Slot) -> bool {
        let discarded = until(|| self.partition.changelog().last_discard() > self.last_discard);
        let sent = async { unless(discarded, self.until_sent(seen)).await.unwrap_or(false) };
        match self.remaining() {
            Some(remaining) => self.shared.runtime.within(remaining, sent).await.unwrap_or(true),
            None => sent.await,
        }
    }

    /// The lowest cursor of an index or another region.
    fn sent(&self) -> Slot {
        let applied = self.partition.applied();
        let mutant_enabled = self.shared.runtime.mutant_enabled(mutants::TRIMMED_EARLY);
        let replicated =
            self.partition.global().trim_limit().filter(|_| !self.partition.is_deleted()).unwrap_or(applied);
        if mutant_enabled { applied } else { self.progress.lowest().min(replicated).min(applied) }
    }

    /// The remaining retention of the oldest change, regardless of the indexes.
    fn remaining(&self) -> Option<Duration> {
        let until_ms = self.expires_ms?.next_multiple_of(TRIM_STEP_MS);
        let now_ms = self.partition.wall_ns() / 1_000_000;
        Some(Duration::from_millis(until_ms.saturating_sub(now_ms)))
    }

    /// Waits until the indexes advance past a slot, then until a batch is full or the feed is idle. Returns whether it
    /// is idle.
    async fn until_sent(&self, seen: Slot) -> bool {
        let has_more = |than: Slot| self.sent() > than && self.partition.changelog().feed_end() > than;
        until(|| has_more(seen)).await;
        loop {
            let before = self.sent();
            if before.0 - seen.0 >= TRIM_BATCH_MAX as u64 {
                return false;
            }
            let more = self.shared.runtime.within(IDLE_AFTER, until(|| has_more(before)));
            if more.await.is_none() {
                return true;
            }
        }
    }

    /// Deletes unneeded changes up to a slot. Returns whether there were any.
    async fn trim(&mut self, upto: Slot) -> Result<bool, Box<dyn Error>> {
        let mut is_any = false;
        loop {
            let page = self
                .partition
                .changelog()
                .changes(self.partition.changelog().changes_start(), TRIM_BATCH_MAX, PAGE_BYTES)
                .await?;
            let now_ms = self.partition.wall_ns() / 1_000_000;
            let is_record = |image: &[u8]| expires_ms(image).is_some();
            let trim_point = if page.rows.iter().any(|(_, image)| is_record(image)) {
                self.partition.changelog().trim_point().await?
            } else {
                FeedPosition::default()
            };
            let kept = |position: FeedPosition, image: &[u8]| {
                if position < trim_point { None } else { expires_ms(image).filter(|until| *until > now_ms) }
            };
            let gone = page
                .rows
                .iter()
                .take_while(|(position, image)| position.slot <= upto && kept(*position, image).is_none());
            let gone: Vec<FeedPosition> = gone.map(|(position, _)| *position).collect();
            let first = page.rows.get(gone.len());
            self.expires_ms = first.and_then(|(position, image)| kept(*position, image));
            let Some(&last) = gone.last() else { return Ok(is_any) };
            assert!(last.slot <= self.partition.applied(), "only applied changes are trimmed");
            let is_full = gone.len() == page.rows.len();
            // Stream readers do not miss changes that were only for an index.
            let record = page.rows[..gone.len()].iter().rfind(|(_, image)| is_record(image));
            let records = record.map_or(FeedPosition::default(), |(position, _)| position.successor());
            if records > trim_point {
                match self.partition.changelog().save_trim_point(self.tenure, records).await {
                    // The deletes must go on, because they free space.
                    Ok(()) | Err(WriteError::Refused(_) | WriteError::NotReady(_)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.partition.changelog().trim(self.tenure, gone).await?;
            self.partition.changelog().record_trim(last.successor(), records);
            is_any = true;
            if !is_full {
                return Ok(true);
            }
        }
    }

    /// Saves the index cursors in the feed head.
    async fn save_cursors(&self) -> Result<(), WriteError> {
        let progress = self.progress;
        let change = self.partition.changelog().update_head(self.tenure, |head| {
            for sent in &mut head.sent {
                sent.upto = sent.upto.max(progress.of(sent.index).unwrap_or_default());
            }
        });
        change.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::changes::Cause;
    use evenkeel_model::{StoredHeader, TableId, Timestamp, stamp_item};

    #[test]
    fn stream_records_are_kept_for_a_day() {
        let old = None;
        let old_is_whole = false;
        let new = None;
        let new_is_whole = false;
        let record = |stream: u64| {
            let cause = Cause::Request;
            let index = TableId(0);
            let key = &b"key"[..];
            let change = Change { cause, stream, index, key, old, old_is_whole, new, new_is_whole };
            let mut image = change.encode();
            let timestamp = Timestamp(7_000_000);
            stamp_item(&mut image, StoredHeader { item_bytes: 0, timestamp, slot: Slot(1) });
            image
        };
        assert_eq!(expires_ms(&record(5)), Some(7 + STREAM_KEPT_MS));
        assert_eq!(expires_ms(&record(0)), None);
    }
}
