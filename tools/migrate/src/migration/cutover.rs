//! The cut-over. All tables are drained and verified before any is handed over, since transactions may span them.

use super::Context;
use super::job::{Job, UNCERTAIN_KEYS_MAX};
use super::plan::Plan;
use super::replay::wait_until;
use super::settings::{enable_stream, set_ttl};
use super::state::{RECORD, Record, State};
use super::verify::Verifier;
use crate::api::{enabled_stream, stream_label};
use crate::error::{Error, Result};
use futures_util::future::{join_all, try_join_all};
use serde_json::json;
use std::time::Duration;

/// A policy that fences writers takes effect gradually.
const QUIET_ATTEMPTS: usize = 3;
const CLOSE_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn instructions(context: &Context<'_>) -> String {
    [
        "in sync. To cut over:",
        &format!("1. Stop all writers of {}, or deny them write access.", context.source.api.name),
        "2. Stop this command (Ctrl-C), and repeat it with --cutover.",
        &format!("3. When that succeeds, point the applications at {}.", context.target.api.name),
    ]
    .join("\n  ")
}

/// Succeeds if the source takes no writes and both sides are equal.
pub(super) async fn drain(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    let options = &context.arguments.cutover;
    let period = evenkeel_units::duration::argument(options.quiet_period);
    let mut writes = Vec::new();
    for attempt in 1..=QUIET_ATTEMPTS {
        context.progress.print(&format!("waiting for {period} without writes on the source"));
        writes = jobs.iter().map(|job| job.writes.get()).collect();
        tokio::time::sleep(options.quiet_period).await;
        match check_quiet(jobs, &writes).await {
            Ok(()) => break,
            Err(error) if attempt == QUIET_ATTEMPTS => return Err(error),
            Err(_) => {}
        }
    }
    if options.close_stream {
        try_join_all(jobs.iter().map(close_stream)).await?;
    }
    for job in jobs {
        let state = job.state.borrow().clone();
        if options.close_stream && state.verified && state.uncertain.len() < UNCERTAIN_KEYS_MAX {
            recheck(job, state).await?;
        } else {
            job.verify().await?;
        }
    }
    try_join_all(jobs.iter().map(Job::check_stream)).await?;
    check_quiet(jobs, &writes).await
}

async fn check_quiet(jobs: &[Job<'_>], writes: &[u64]) -> Result {
    join_all(jobs.iter().map(Job::catch_up)).await;
    let Some((job, _)) = jobs.iter().zip(writes).find(|(job, before)| job.writes.get() != **before) else {
        return Ok(());
    };
    let name = &job.source.name;
    Err(Error::Precondition(format!(
        "not cut over: {name} is still being written on the source; stop its writers"
    )))
}

async fn close_stream(job: &Job<'_>) -> Result {
    let (api, name) = (&job.context.source.api, &job.source.name);
    job.check_stream().await?;
    // Writes since an earlier attempt may have left no records.
    job.update(|state| (state.verified, state.closing) = (state.verified && !state.closing, true));
    job.checkpoint().await?;
    let State { ttl, stream, .. } = job.state.borrow().clone();
    if let Some(attribute) = ttl {
        set_ttl(api, name, &attribute, false).await?;
        job.print("disabled TTL on the source");
    }
    if enabled_stream(&api.table(name).await?).map(stream_label) == Some(stream_label(&stream)) {
        api.call("UpdateTable", json!({"TableName": name, "StreamSpecification": {"StreamEnabled": false}}))
            .await?;
        job.print("disabled the source's stream");
    }
    tokio::time::timeout(CLOSE_TIMEOUT, wait_until(|| job.drained.get())).await.map_err(|_| {
        Error::Precondition(format!("not cut over: the shards of {name} have not closed; repeat the command"))
    })?;
    job.catch_up().await;
    Ok(())
}

/// Compares the keys written since the verification began, and those of uncertain writes.
async fn recheck(job: &Job<'_>, State { mut recheck, uncertain, .. }: State) -> Result {
    let (mut verifier, mut count) = (Verifier::of(job), uncertain.len());
    verifier.compare_keys(uncertain.into_iter().collect()).await?;
    while recheck.start < recheck.end {
        let (mut keys, next) = job.on_disk(job.recheck.read(recheck))?;
        keys.sort_unstable();
        keys.dedup();
        count += keys.len();
        verifier.compare_keys(keys).await?;
        recheck.start = next;
    }
    verifier.conclude(&format!("{count} recently written keys"))
}

/// Hands the tables over. The replay must have stopped.
pub(super) async fn commit(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    let api = &context.target.api;
    for job in jobs {
        let view = job.state.borrow().view.clone();
        let stream = enable_stream(api, &job.target.name, &view).await?;
        let record =
            Record { cut_over: Some((api.now_ms(), stream_label(&stream).to_owned())), ..job.record.clone() };
        job.claim.lease.valid().await;
        context.checkpoints(&context.target, &job.target.name).put(RECORD, &record).await?;
        complete(context, &job.claim.plan).await?;
    }
    context.progress.print(&format!("cut over: point the applications and stream consumers at {}", api.name));
    context
        .progress
        .print("To keep a way back, run this command with --from and --to swapped, without --cutover.");
    Ok(())
}

/// Moves TTL and deletes the local state, after the cut-over was recorded. Idempotent.
pub(super) async fn complete(context: &Context<'_>, plan: &Plan) -> Result {
    let (name, directory) = (&plan.name, plan.record.directory(&context.arguments.state));
    let Some(state) = State::load(&directory)? else { return Ok(()) };
    if let Some(attribute) = &state.ttl {
        set_ttl(&context.target.api, name, attribute, true).await?;
        match set_ttl(&context.source.api, name, attribute, false).await {
            Ok(()) => context.progress.print(&format!("{name}: moved TTL from the source to the target")),
            Err(error) => tracing::warn!("{name}: disable TTL on the source before moving back: {error}"),
        }
    }
    std::fs::remove_dir_all(&directory).map_err(Error::file(&directory))
}
