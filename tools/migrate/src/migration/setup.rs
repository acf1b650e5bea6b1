//! Takes exclusive ownership of a table's migration, and prepares both sides.

use super::context::Context;
use super::plan::{Mode, Plan, identity};
use super::settings::enable_stream;
use super::state::{RECORD, Record, Segment, State, create_directory};
use crate::error::{Error, Result};
use crate::lease::{Lease, token};
use crate::reader::{Reader, Start};
use std::fs::{self, File, TryLockError};
use std::path::PathBuf;

/// A plan with the lock on its directory and the lease on its target.
pub(super) struct Claim<'a> {
    pub plan: Plan,
    pub directory: PathBuf,
    pub lease: Lease<'a>,
    _lock: File,
}

impl<'a> Claim<'a> {
    pub async fn acquire(context: &'a Context<'a>, plan: Plan) -> Result<Claim<'a>> {
        let directory = plan.record.directory(&context.arguments.state);
        create_directory(&directory)?;
        let path = directory.join("lock");
        let busy = || Error::Lease(format!("the migration of {}", plan.name));
        let lock = File::options().create(true).append(true).open(&path).map_err(Error::file(&path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => busy(),
            TryLockError::Error(error) => Error::file(&path)(error),
        })?;
        // The lock proves that its previous holder has exited, so its lease need not expire first.
        let (dead, token) = (fs::read_to_string(&path).ok().and_then(|text| text.parse().ok()), token());
        let checkpoints = context.checkpoints(&context.target, &plan.name);
        let lease = Lease::acquire(&checkpoints, token, dead).await?;
        fs::write(&path, token.to_string()).map_err(Error::file(&path))?;
        if Record::load(checkpoints).await? != plan.previous {
            return Err(busy());
        }
        Ok(Claim { plan, directory, lease, _lock: lock })
    }

    /// Loads the state, or creates the target table and stores the stream's positions.
    pub async fn prepare(&self, context: &Context<'_>) -> Result<(Record, State)> {
        let (plan, mut record) = (&self.plan, self.plan.record.clone());
        if plan.source_was_target {
            // Both directions at once would echo old values over new ones.
            Lease::check_free(&context.checkpoints(&context.source, &plan.name)).await?;
        }
        if let Some(mut state) = State::load(&self.directory)? {
            if !state.closing {
                state.ttl.clone_from(&plan.settings.ttl);
            }
            // The cut-over applies them after the last write, which the policy may deny.
            if !context.arguments.cutover.cutover {
                plan.protections().restrict(&context.target.api).await?;
            }
            return Ok((record, state));
        }
        let checkpoints = context.checkpoints(&context.target, &plan.name);
        if plan.mode == Mode::Create {
            checkpoints.put(RECORD, &record).await?;
            let request = plan.settings.create_request(plan.protections().blocks_deletion);
            record.target = Some(identity(&context.target.api.create_table(&request).await?));
        }
        plan.protections().restrict(&context.target.api).await?;
        let stream = enable_stream(&context.source.api, &plan.name, plan.view()).await?;
        let (start, segments) = match plan.mode {
            Mode::Reverse => (Start::Oldest, 0),
            _ => (Start::OpenShards, context.source.segments),
        };
        let state = State {
            positions: Reader::start(&context.source.api, &stream, &context.stream_pages, start)
                .await?
                .positions(),
            stream,
            view: plan.view().to_owned(),
            ttl: plan.settings.ttl.clone(),
            segments: vec![Segment::Pending(None); segments],
            overwriting: plan.mode == Mode::Overwrite,
            ..State::default()
        };
        state.store(&self.directory).map_err(Error::file(&self.directory))?;
        checkpoints.put(RECORD, &record).await?;
        if let Some(previous) = &plan.previous {
            // It may be on another machine.
            let _ = fs::remove_dir_all(previous.directory(&context.arguments.state));
        }
        Ok((record, state))
    }
}
