//! `evenkeel migrate`: moves live tables between two endpoints, of which one takes writes at a time.
//!
//! | step | module | invariant |
//! |---|---|---|
//! | check | `plan` | nothing changes until all tables pass |
//! | spool | `setup`, `replay` | stream positions are durable before the scan starts |
//! | copy | `job` | scans are consistent, and advance after the target's acknowledgement |
//! | replay | `replay` | starts after the copy, with one write in flight per key |
//! | verify | `verify` | both sides are scanned |
//! | drain | `drain` | no record arrives between the last comparison and the end of the replay |
//! | cut over | `cutover` | one write commits all tables; the target's TTL and stream start after the replay |

mod arguments;
mod buckets;
mod checksum;
mod cutover;
mod drain;
mod item;
mod job;
mod plan;
mod progress;
mod replay;
mod settings;
mod setup;
mod spool;
mod state;
mod table;
mod verify;

use crate::api::transport::is_aws;
use crate::api::{Api, Profile, text};
use crate::checkpoints::{Checkpoints, TABLE_DEFAULT};
use crate::error::{Error, Result};
pub use arguments::MigrateArguments;
use evenkeel_availability::{CANARY_TABLE, GAMEDAY_TABLE};
use futures_util::future::{join_all, try_join_all};
use job::Job;
use plan::{Mode, Plan};
use progress::Progress;
use serde_json::json;
use setup::Claim;
use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use table::{Endpoint, Table};
use tokio::sync::{Mutex, Semaphore};

/// Tables about a cluster itself, which are migrated only by name.
const INTERNAL_TABLES: [&str; 4] = [TABLE_DEFAULT, evenkeel_availability::TABLE, CANARY_TABLE, GAMEDAY_TABLE];
const STREAM_PAGES_MAX: usize = 16;
const REPLAYS_MAX: usize = 4;

/// What all tables share. Its permits bound the memory, however many tables there are.
struct Context<'a> {
    arguments: &'a MigrateArguments,
    source: Endpoint,
    target: Endpoint,
    progress: Progress,
    stream_pages: Semaphore,
    replays: Semaphore,
    verification: Mutex<()>,
    /// Whether all tables are verified, and only the replay continues.
    following: Cell<bool>,
}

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
    join_all(claims.get().into_iter().flatten().map(|claim| claim.lease.release())).await;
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
    let acquired = try_join_all(plans.into_iter().map(|plan| Claim::acquire(context, plan))).await?;
    let claims = claims.get_or_init(|| acquired);
    tokio::select! {
        Err(error) = try_join_all(claims.iter().map(|claim| claim.lease.renew())) => Err(error),
        result = Box::pin(migrate(context, claims)) => result,
    }
}

async fn migrate<'a>(context: &'a Context<'a>, claims: &'a [Claim<'a>]) -> Result {
    let mut jobs = Vec::new();
    for claim in claims {
        jobs.push(Job::open(context, claim, claim.prepare(context).await?)?);
    }
    tokio::select! {
        Err(error) = try_join_all(jobs.iter().map(Job::follow)) => return Err(error),
        never = context.progress.show(&jobs) => match never {},
        result = synchronize(context, &jobs) => result?,
    }
    try_join_all(jobs.iter().map(Job::checkpoint)).await?;
    if context.arguments.cutover.cutover {
        cutover::commit(context, &jobs).await?;
    }
    Ok(())
}

async fn synchronize(context: &Context<'_>, jobs: &[Job<'_>]) -> Result {
    try_join_all(jobs.iter().map(Job::synchronize)).await?;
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

impl<'a> Context<'a> {
    fn new(arguments: &'a MigrateArguments, print: fn(&str)) -> Result<Context<'a>> {
        let profile = |name: Option<&str>| Profile::load(name.or(arguments.profile.as_deref()));
        let MigrateArguments {
            from,
            from_profile,
            from_region,
            from_ca,
            to,
            to_profile,
            to_region,
            to_ca,
            ..
        } = arguments;
        let source = profile(from_profile.as_deref())?;
        let streams = match arguments.from_streams.clone() {
            // On the way back, the configured endpoints are those of the target.
            None if source.is_endpoint(to) || (is_aws(to) && !is_aws(from)) => None,
            None => source.streams_endpoint(from)?,
            explicit => explicit,
        };
        let source = Api::new(from, streams, source, from_region.as_deref(), from_ca.as_deref())?;
        let target =
            Api::new(to, None, profile(to_profile.as_deref())?, to_region.as_deref(), to_ca.as_deref())?;
        Ok(Context {
            arguments,
            source: Endpoint::new(source, arguments.concurrency.into(), arguments.rate),
            target: Endpoint::new(target, arguments.concurrency.into(), arguments.rate),
            progress: Progress::new(print),
            stream_pages: Semaphore::new(STREAM_PAGES_MAX),
            replays: Semaphore::new(REPLAYS_MAX),
            verification: Mutex::new(()),
            following: Cell::new(false),
        })
    }

    async fn table_names(&self) -> Result<BTreeSet<String>> {
        let mut names: BTreeSet<String> = self.arguments.tables.iter().cloned().collect();
        if let Some(name) = names.get(&self.arguments.checkpoint_table) {
            return Err(Error::Precondition(format!(
                "{name} is the checkpoint table, and cannot be migrated"
            )));
        }
        if names.is_empty() {
            let token = ["LastEvaluatedTableName", "ExclusiveStartTableName"];
            let listed = self.source.api.list("ListTables", json!({}), "TableNames", token).await?;
            names.extend(listed.iter().map(|name| text(name).to_owned()));
            names.retain(|name| {
                *name != self.arguments.checkpoint_table && !INTERNAL_TABLES.contains(&name.as_str())
            });
        }
        if names.is_empty() {
            let source = &self.source.api.name;
            return Err(Error::Precondition(format!(
                "{source} has no tables; check the region and the credentials"
            )));
        }
        Ok(names)
    }

    /// The source and target tables.
    fn tables(&self, description: &serde_json::Value) -> [Table<'_>; 2] {
        [&self.source, &self.target].map(|endpoint| Table::new(endpoint, description))
    }

    /// The entries about migrations into a table at an endpoint.
    fn checkpoints(&self, endpoint: &'a Endpoint, table: &str) -> Checkpoints<'a> {
        Checkpoints {
            api: &endpoint.api,
            table: &self.arguments.checkpoint_table,
            job: format!("migrate/{table}"),
        }
    }
}
