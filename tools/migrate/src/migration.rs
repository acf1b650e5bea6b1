//! `evenkeel migrate`: moves live tables between two endpoints, of which one takes writes at a time.
//!
//! | step | module | invariant |
//! |---|---|---|
//! | check | `plan` | nothing changes until all tables pass |
//! | spool | `setup`, `replay` | stream positions are durable before the scan starts |
//! | protect | `protections` | the source's policy and encryption apply before the first item arrives |
//! | copy | `job` | scans are consistent, and advance after the target's acknowledgement |
//! | replay | `replay` | starts after the copy, with one write in flight per key |
//! | verify | `verify` | both sides are scanned |
//! | drain | `drain` | no record arrives between the last comparison and the end of the replay |
//! | cut over | `cutover` | one write commits all tables; the target's TTL and stream start after the replay |

mod arguments;
mod buckets;
mod checksum;
mod context;
mod cutover;
mod drain;
mod item;
mod job;
mod plan;
mod policy;
mod progress;
mod protections;
mod replay;
mod settings;
mod setup;
mod spool;
mod state;
mod table;
mod verify;

use crate::error::{Error, Result};
pub use arguments::MigrateArguments;
use context::Context;
use evenkeel_host::join;
use job::Job;
use plan::{Mode, Plan};
use setup::Claim;
use std::cell::OnceCell;

/// Runs until the work is done or `stop` resolves. `print` writes a line to standard output.
///
/// # Errors
/// If a check or a request fails, the tables differ, or the run is stopped before they are in sync.
pub async fn run(arguments: &MigrateArguments, print: fn(&str), stop: impl Future<Output = ()>) -> Result {
    let context = Context::new(arguments, print)?;
    let claims = OnceCell::new();
    let result = tokio::select! {
        result = Box::pin(execute(&context, &claims)) => result,
        () = stop => if context.following.get() { Ok(()) } else { Err(Error::Interrupted) },
    };
    join::all(claims.get().into_iter().flatten().map(|claim| claim.lease.release())).await;
    result
}

async fn execute<'a>(context: &'a Context<'a>, claims: &OnceCell<Vec<Claim<'a>>>) -> Result {
    let names = context.table_names().await?;
    if context.arguments.goal.verify {
        return verify::compare_only(context, &names).await;
    }
    let plans = plan::check_all(context, &names).await?;
    if context.arguments.goal.dry_run {
        context.progress.print("dry run: nothing was changed");
        return Ok(());
    }
    let (done, plans): (Vec<Plan>, Vec<Plan>) = plans.into_iter().partition(|plan| plan.mode == Mode::Done);
    Box::pin(cutover::repeat(context, &done)).await?;
    let Some(first) = plans.first() else { return Ok(()) };
    context.checkpoints(&context.target, &first.name).create().await?;
    let acquired = join::try_all(plans.into_iter().map(|plan| Claim::acquire(context, plan))).await?;
    let claims = claims.get_or_init(|| acquired);
    tokio::select! {
        Err(error) = join::try_all(claims.iter().map(|claim| claim.lease.renew())) => Err(error),
        result = Box::pin(migrate(context, claims)) => result,
    }
}

async fn migrate<'a>(context: &'a Context<'a>, claims: &'a [Claim<'a>]) -> Result {
    let mut jobs = Vec::new();
    for claim in claims {
        jobs.push(Job::open(context, claim, claim.prepare(context).await?)?);
    }
    tokio::select! {
        Err(error) = join::try_all(jobs.iter().map(Job::follow)) => return Err(error),
        never = context.progress.show(&jobs) => match never {},
        result = synchronize(context, &jobs) => result?,
    }
    join::try_all(jobs.iter().map(Job::checkpoint)).await?;
    if context.arguments.cutover.cutover {
        cutover::commit(context, &jobs).await?;
    }
    Ok(())
}

async fn synchronize(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    join::try_all(jobs.iter().map(Job::synchronize)).await?;
    if context.arguments.cutover.cutover {
        return Box::pin(drain::drain(context, jobs)).await;
    }
    if context.arguments.goal.once {
        Box::pin(drain::settle(jobs)).await?;
    }
    context.following.set(true);
    context.progress.print(&cutover::instructions(context));
    if context.arguments.goal.once { Ok(()) } else { std::future::pending().await }
}
