//! Hands drained tables over. One write commits all of them, since transactions may span them.
//!
//! What the way back needs comes before that write. TTL and throughput follow it, and cannot fail the cut-over.

use super::context::Context;
use super::job::Job;
use super::plan::Plan;
use super::settings::{enable_stream, set_ttl};
use super::state::{Prepared, RECORD, Record, State};
use super::verify;
use crate::api::stream_label;
use crate::error::{Error, Result};
use crate::lease::token;
use futures_util::future::join_all;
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
        let view = job.state.borrow().view.clone();
        let stream = enable_stream(api, &job.target.name, &view).await?;
        let prepared =
            Prepared { commit, stream: stream_label(&stream).to_owned(), source: job.checksum.take() };
        let record = Record { prepared: Some(prepared), ..job.record.clone() };
        job.claim.lease.valid().await;
        context.checkpoints(&context.target, &job.target.name).put(RECORD, &record).await?;
    }
    join_all(jobs.iter().map(|job| job.claim.lease.valid())).await;
    Record::commit(context.checkpoints(&context.target, ""), commit).await?;
    move_settings(context, jobs.iter().map(|job| &job.claim.plan)).await;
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
    move_settings(context, plans.iter()).await;
    Ok(())
}

/// A table's local state stays until all its settings have moved, so that the next run retries them.
async fn move_settings(context: &Context<'_>, plans: impl Iterator<Item = &Plan>) {
    let mut outcomes = Vec::new();
    for plan in plans {
        let (name, directory) = (&plan.name, plan.record.directory(&context.arguments.state));
        let Ok(Some(state)) = State::load(&directory) else { continue };
        let (source, target, mut is_complete) = (&context.source.api, &context.target.api, true);
        if let Some(attribute) = &state.ttl {
            is_complete &=
                apply(name, "TTL is NOT enabled on the target", set_ttl(target, name, attribute, true)).await;
            is_complete &=
                apply(name, "TTL is still enabled on the source", set_ttl(source, name, attribute, false))
                    .await;
            if is_complete {
                context.progress.print(&format!("{name}: moved TTL from the source to the target"));
            }
        }
        if plan.record.created {
            is_complete &=
                apply(name, "the target has no throughput limit", plan.settings.apply_throughput(target))
                    .await;
        }
        outcomes.push((directory, (!is_complete).then_some(state)));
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
}

/// Returns whether a change succeeded, and otherwise warns of the `consequence`.
async fn apply(table: &str, consequence: &str, change: impl Future<Output = Result>) -> bool {
    let reason = match tokio::time::timeout(SETTING_TIMEOUT, change).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the request timed out".to_owned(),
    };
    tracing::warn!("{table}: {consequence}: {reason}; repeat this command in an hour, or change it yourself");
    false
}
