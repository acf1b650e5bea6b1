//! Hands drained tables over. One write commits all of them, since transactions may span them.
//!
//! Protections, and what the way back needs, come before that write. TTL and throughput follow it: their failure fails the
//! command, but cannot undo the cut-over.

use super::arguments::Setting;
use super::context::Context;
use super::job::Job;
use super::plan::Plan;
use super::protections::{Protections, copy_stream_policy, not_copied};
use super::settings::{enable_stream, set_ttl};
use super::state::{Prepared, RECORD, Record, State};
use super::verify;
use crate::api::stream_label;
use crate::error::{Error, Result};
use crate::lease::token;
use evenkeel_host::join;
use std::time::Duration;

/// How long one setting may delay the exit.
const SETTING_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn instructions(context: &Context<'_>) -> String {
    [
        "in sync. To cut over:",
        &format!("1. Stop all writers of {}, or deny them write access.", context.source.api.name),
        "2. Stop this command (Ctrl-C), and repeat it with --cutover.",
        &format!("3. When that succeeds, point the applications at {}.", context.target.api.name),
    ]
    .join("\n  ")
}

/// The replay must have stopped.
pub(super) async fn commit(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    let (api, commit) = (&context.target.api, token());
    for job in jobs {
        // They may have changed during the copy.
        let protections =
            Protections::read(context, &context.source.api.table(&job.source.name).await?).await?;
        protections.restrict(api).await?;
        protections.preserve(api).await?;
        let State { view, stream: source_stream, .. } = job.state.borrow().clone();
        let stream = enable_stream(api, &job.target.name, &view).await?;
        copy_stream_policy(context, &job.source.name, [&source_stream, &stream]).await?;
        let prepared =
            Prepared { commit, stream: stream_label(&stream).to_owned(), source: job.checksum.take() };
        let record = Record { prepared: Some(prepared), ..job.record.clone() };
        job.claim.lease.valid().await;
        context.checkpoints(&context.target, &job.target.name).put(RECORD, &record).await?;
    }
    join::all(jobs.iter().map(|job| job.claim.lease.valid())).await;
    Record::commit(context.checkpoints(&context.target, ""), commit).await?;
    move_settings(context, jobs.iter().map(|job| &job.claim.plan)).await?;
    context.progress.print(&format!("cut over: point the applications and stream consumers at {}", api.name));
    context
        .progress
        .print("To keep a way back, run this command with --from and --to swapped, without --cutover.");
    Ok(())
}

/// For tables that are cut over already: fails if their source has newer writes, and moves the remaining settings.
pub(super) async fn repeat(context: &Context<'_>, plans: &[Plan]) -> Result {
    let mut changed = Vec::new();
    for plan in plans {
        let state = State::load(&plan.record.directory(&context.arguments.state))?;
        let is_reported = state.is_none_or(|state| state.reported);
        let [source, _] = context.tables(&plan.settings.table);
        match plan.record.prepared.as_ref().and_then(|prepared| prepared.source.as_ref()) {
            Some(checksum) if checksum.matches(&source).await? => {}
            Some(_) => changed.push(plan.name.as_str()),
            None if is_reported => {
                tracing::warn!("{}: cannot check whether the source has newer writes", plan.name)
            }
            // The applications have not been told to move, so the target has no writes of its own.
            None => verify::compare_only(context, &[plan.name.clone()].into()).await?,
        }
    }
    if !changed.is_empty() {
        return Err(Error::Verification(format!(
            "the source of {} has changed since the cut-over, and the target lacks those writes; list the \
             differences with --verify, or delete the target table to start again",
            changed.join(", ")
        )));
    }
    move_settings(context, plans.iter()).await
}

/// A table's local state stays until all its settings have moved, so that the next run retries them.
async fn move_settings(context: &Context<'_>, plans: impl Iterator<Item = &Plan>) -> Result {
    let (mut outcomes, mut failures) = (Vec::new(), Vec::new());
    for plan in plans {
        let directory = plan.record.directory(&context.arguments.state);
        let (state, before) = (State::load(&directory)?, failures.len());
        // Without the state, as on another machine, the source shows whether its TTL has moved.
        let unmoved = plan.settings.ttl.as_ref().filter(|_| context.arguments.cutover.cutover);
        let ttl = state.as_ref().map_or(unmoved, |state| state.ttl.as_ref());
        let mut is_complete = true;
        if let Some(attribute) = ttl.filter(|_| context.arguments.copies(Setting::Ttl)) {
            match move_ttl(context, &plan.name, attribute).await {
                Ok(is_moved) => is_complete = is_moved,
                Err(error) => failures.push(error.to_string()),
            }
        }
        let Some(state) = state else { continue };
        if plan.record.created && context.arguments.copies(Setting::Throughput) {
            let applied = in_time(plan.settings.apply_throughput(&context.target.api)).await;
            failures.extend(
                applied.err().map(|error| not_copied(&plan.name, Setting::Throughput)(error).to_string()),
            );
        }
        outcomes.push((directory, (!is_complete || failures.len() > before).then_some(state)));
    }
    for (directory, remaining) in outcomes {
        let result = match remaining {
            Some(state) => State { reported: true, ..state }.store(&directory),
            None => std::fs::remove_dir_all(&directory),
        };
        if let Err(error) = result {
            tracing::warn!("{}: {error}", directory.display());
        }
    }
    if failures.is_empty() { Ok(()) } else { Err(Error::Incomplete(failures.join("\n"))) }
}

/// Enables the target's TTL, and returns whether the source's is disabled, which only the way back needs.
async fn move_ttl(context: &Context<'_>, name: &str, attribute: &str) -> Result<bool> {
    in_time(set_ttl(&context.target.api, name, attribute, true))
        .await
        .map_err(not_copied(name, Setting::Ttl))?;
    if let Err(error) = in_time(set_ttl(&context.source.api, name, attribute, false)).await {
        tracing::warn!("{name}: TTL is still enabled on the source: {error}; repeat this command in an hour");
        return Ok(false);
    }
    context.progress.print(&format!("{name}: moved TTL from the source to the target"));
    Ok(true)
}

async fn in_time(change: impl Future<Output = Result>) -> Result {
    let late = |_| Error::Precondition("the request timed out".to_owned());
    tokio::time::timeout(SETTING_TIMEOUT, change).await.map_err(late)?
}
