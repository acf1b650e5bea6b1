//! Spools the source's stream from the start, and applies it to the target after the copy.
//!
//! A spooled line is `TIME_MS<tab>KEY<tab>NEW_IMAGE`; a deletion has no image. All shards share one spool, in which
//! the reader's order is the order per key.

use super::job::{Job, Phase};
use super::plan::COPY_AGAIN;
use super::table::{delete_request, put_request};
use crate::api::{enabled_stream, stream_label};
use crate::error::{Error, Result};
use crate::reader::{Consumer, PAGE_RECORDS_MAX, Position, created_ms};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
const STREAM_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

async fn every(interval: Duration, action: impl AsyncFn() -> Result) -> Result {
    loop {
        sleep(interval).await;
        action().await?;
    }
}

impl Job<'_> {
    /// Spools, replays and checkpoints until one of them fails.
    pub async fn follow(&self) -> Result {
        let result = tokio::select! {
            Err(error) = self.spool() => Err(error),
            result = self.replay() => result,
            result = every(CHECKPOINT_INTERVAL, async || self.checkpoint().await) => result,
            result = every(STREAM_CHECK_INTERVAL, async || self.check_stream().await) => result,
        };
        let Err(Error::Gap(gap)) = result else { return result };
        self.update(|state| state.gap = Some(gap.clone()));
        self.checkpoint().await?;
        Err(Error::Gap(format!("{gap}; {COPY_AGAIN}")))
    }

    async fn spool(&self) -> Result {
        self.reader.run(self, PAGE_RECORDS_MAX).await?;
        self.drained.set(self.state.borrow().closing);
        if self.drained.get() { Ok(()) } else { Err(self.stream_ended()) }
    }

    /// Fails if the stream no longer records the source's writes. Not every implementation closes its shards then.
    pub async fn check_stream(&self) -> Result {
        let table = self.context.source.api.table(&self.source.name).await?;
        let state = self.state.borrow();
        let current = enabled_stream(&table).map(stream_label) == Some(stream_label(&state.stream));
        if current || state.closing { Ok(()) } else { Err(self.stream_ended()) }
    }

    fn stream_ended(&self) -> Error {
        Error::Gap(format!("the stream of {} was disabled or replaced", self.source.name))
    }

    /// Waits until the changes made before this call appear to be applied. More may follow behind empty pages.
    pub async fn catch_up(&self) {
        let now_ms = self.context.source.api.now_ms();
        wait_until(|| self.drained.get() || self.reader.progress_ms() > now_ms).await;
        self.wait_for_replay().await;
    }

    /// Looks for records for some time, and applies them.
    pub async fn poll_stream(&self, duration: Duration) {
        self.reader.poll_fast(duration).await;
        self.catch_up().await;
    }

    /// Waits until the changes spooled so far are applied.
    pub async fn wait_for_replay(&self) {
        let end = self.state.borrow().changes.end;
        wait_until(|| self.state.borrow().changes.start >= end).await;
    }

    async fn replay(&self) -> Result {
        loop {
            let (pending, read_ms) = (self.state.borrow().changes, self.reader.progress_ms());
            let idle = pending.start == pending.end;
            if idle || self.applied_ms.get() == 0 {
                self.applied_ms.set(self.applied_ms.get().max(read_ms));
            }
            if idle || self.phase.get() == Phase::Copying {
                sleep(POLL_INTERVAL).await;
                continue;
            }
            let _exclusive = self.writing.lock().await;
            let _permit = self.context.replays.acquire().await;
            let (lines, next) = self.on_disk(self.changes.read(pending))?;
            let (mut latest, mut time_ms) = (BTreeMap::new(), read_ms);
            for line in lines {
                let mut fields = line.split('\t');
                let [time, key, image] = std::array::from_fn(|_| fields.next().unwrap_or_default());
                time_ms = time.parse().unwrap_or(0);
                latest.insert(
                    key.to_owned(),
                    if image.is_empty() { delete_request(key) } else { put_request(image) },
                );
            }
            let (keys, requests): (Vec<_>, Vec<_>) = latest.into_iter().unzip();
            self.target.write_paced(&requests, self).await?;
            self.record_for_recheck(&keys)?;
            self.replayed.update(|count| count + keys.len() as u64);
            self.update(|state| state.changes.start = next);
            self.applied_ms.set(if next == pending.end { read_ms } else { time_ms.min(read_ms) });
        }
    }

    fn record_for_recheck(&self, keys: &[String]) -> Result {
        let state = &mut *self.state.borrow_mut();
        state.recheck_budget = state.recheck_budget.saturating_sub(keys.len() as u64);
        if state.recheck_budget == 0 {
            (state.verified, state.recheck.start) = (false, state.recheck.end);
        } else {
            state.recheck.end = self.on_disk(self.recheck.append(state.recheck.end, keys))?;
        }
        Ok(())
    }
}

impl Consumer for Job<'_> {
    async fn consume(&self, records: Vec<Value>) -> Result {
        let mut lines = Vec::with_capacity(records.len());
        for record in records {
            let key = self.source.key(&record["dynamodb"]["Keys"]);
            let image = match &record["dynamodb"]["NewImage"] {
                _ if record["eventName"] == "REMOVE" => String::new(),
                Value::Null => {
                    return Err(self.context.source.api.invalid("GetRecords", "a record has no NewImage"));
                }
                image => image.to_string(),
            };
            let time_ms = created_ms(&record);
            self.oldest_record_ms.update(|oldest_ms| oldest_ms.min(time_ms));
            self.has_late_records.update(|earlier| earlier || time_ms <= self.late_until_ms.get());
            if record["userIdentity"].is_null() {
                self.writes.update(|count| count + 1);
                self.last_write_ms.update(|last_ms| last_ms.max(time_ms));
            }
            lines.push(format!("{time_ms}\t{key}\t{image}"));
        }
        let changes = &mut self.state.borrow_mut().changes;
        changes.end = self.on_disk(self.changes.append(changes.end, &lines))?;
        Ok(())
    }

    /// The next checkpoint stores the positions and the spool's end together.
    async fn save(&self, shard: &str, position: Option<&Position>) -> Result {
        let positions = &mut self.state.borrow_mut().positions;
        match position {
            Some(position) => positions.insert(shard.to_owned(), position.clone()),
            None => positions.remove(shard),
        };
        Ok(())
    }
}
