//! Establishes that the tables are equal when the command exits.
//!
//! A stream can deliver records late, behind any number of empty pages, so its silence proves nothing. The evidence is a
//! comparison, during which no record arrives: the source then still equals a target that has only older writes.

use super::context::Context;
use super::job::{Job, UNCERTAIN_KEYS_MAX};
use super::settings::set_ttl;
use super::state::State;
use crate::api::{enabled_stream, stream_label};
use crate::error::{Error, Result};
use evenkeel_host::join;
use serde_json::json;
use std::time::{Duration, Instant};

/// A policy that fences writers takes effect gradually.
const QUIET_ATTEMPTS: usize = 3;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// For `--once`: compares the keys again that old records have taken back in time since their verification.
pub(super) async fn settle(jobs: &[Job<'_>]) -> Result {
    while let Some(job) = jobs.iter().find(|job| job.has_late_records.get()) {
        job.recheck().await?;
    }
    Ok(())
}

/// Succeeds if the source takes no writes and both sides are equal. The replay must stop immediately afterwards.
pub(super) async fn drain(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    let (options, began_ms) = (&context.arguments.cutover, context.source.api.now_ms());
    let period = evenkeel_model::text::duration::argument(options.quiet_period);
    let (mut attempts, mut is_compared) = (0, false);
    jobs.iter().for_each(|job| job.late_until_ms.set(began_ms));
    loop {
        context.progress.print(&format!("waiting for {period} without writes on the source"));
        let (round, round_ms) = (Round::begin(jobs), context.source.api.now_ms());
        join::all(jobs.iter().map(|job| job.poll_stream(options.quiet_period))).await;
        if round.is_quiet() {
            compare(context, jobs, is_compared).await?;
            is_compared = true;
            join::try_all(jobs.iter().map(Job::check_stream)).await?;
            join::all(jobs.iter().map(Job::catch_up)).await;
            if let Some(job) = round.written_since(round_ms) {
                return Err(still_written(&job.source.name));
            }
            if round.is_quiet() && !jobs.iter().any(|job| job.has_late_records.get()) {
                return Ok(());
            }
        }
        // A backlog of earlier writes ends by itself, and costs no attempt.
        let Some(job) = round.written_since(began_ms).or(round.repaired()) else { continue };
        attempts += 1;
        if attempts == QUIET_ATTEMPTS {
            return Err(still_written(&job.source.name));
        }
    }
}

pub(super) fn still_written(table: &str) -> Error {
    Error::Precondition(format!(
        "not cut over: {table} is still being written on the source; stop its writers"
    ))
}

/// Each table, with its counts of writes and repairs at the start of a quiet period.
struct Round<'a>(Vec<(&'a Job<'a>, u64, u64)>);

impl<'a> Round<'a> {
    fn begin(jobs: &'a [Job<'a>]) -> Round<'a> {
        Round(jobs.iter().map(|job| (job, job.writes.get(), job.repairs.get())).collect())
    }

    fn is_quiet(&self) -> bool {
        self.0
            .iter()
            .all(|&(job, writes, repairs)| (job.writes.get(), job.repairs.get()) == (writes, repairs))
    }

    /// A table that this round has found to be written after a time.
    fn written_since(&self, time_ms: u64) -> Option<&'a Job<'a>> {
        self.0.iter().find_map(|&(job, writes, _)| {
            (job.writes.get() > writes && job.last_write_ms.get() > time_ms).then_some(job)
        })
    }

    fn repaired(&self) -> Option<&'a Job<'a>> {
        self.0.iter().find_map(|&(job, _, repairs)| (job.repairs.get() > repairs).then_some(job))
    }
}

async fn compare(context: &Context<'_>, jobs: &[Job<'_>], is_compared: bool) -> Result {
    let closes = context.arguments.cutover.close_stream;
    if closes && !is_compared {
        join::try_all(jobs.iter().map(close_stream)).await?;
    }
    for job in jobs {
        // What needed a repair may be the work of a writer that the stream does not show.
        let is_covered = (closes || is_compared) && job.repairs.get() == 0;
        if is_covered && job.state.borrow().uncertain.len() < UNCERTAIN_KEYS_MAX {
            job.recheck().await?;
        } else {
            job.verify().await?;
        }
    }
    Ok(())
}

async fn close_stream(job: &Job<'_>) -> Result {
    let (api, name) = (&job.context.source.api, &job.source.name);
    job.check_stream().await?;
    // Writes since an earlier attempt may have left no records.
    job.update(|state| (state.verified, state.closing) = (state.verified && !state.closing, true));
    job.checkpoint().await?;
    let State { ttl, stream, .. } = job.state.borrow().clone();
    if let Some(attribute) = ttl {
        match set_ttl(api, name, &attribute, false).await {
            Ok(()) => job.print("disabled TTL on the source"),
            Err(error) => tracing::warn!("{name}: expiring items may fail the comparison: {error}"),
        }
    }
    if enabled_stream(&api.wait_for(name, |_| true).await?).map(stream_label) == Some(stream_label(&stream)) {
        let request = json!({"TableName": name, "StreamSpecification": {"StreamEnabled": false}});
        api.change_setting("UpdateTable", request).await?;
        job.print("disabled the source's stream");
    }
    let began = Instant::now();
    while !job.drained.get() {
        if began.elapsed() > CLOSE_TIMEOUT {
            let problem = format!("not cut over: the shards of {name} have not closed; repeat the command");
            return Err(Error::Precondition(problem));
        }
        job.reader.poll_fast(CLOSE_POLL_INTERVAL).await;
    }
    job.catch_up().await;
    Ok(())
}
