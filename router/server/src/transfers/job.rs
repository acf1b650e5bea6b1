//! The thread of an export or import, and its heartbeats to the archive.

use super::export::failure;
use super::record::{HEARTBEAT_TIMEOUT, Jobs, Record};
use crate::archive::{Archive, store_write_error};
use evenkeel_archive_format::names::JobKind;
use evenkeel_archive_format::{RetryStore, StoreLimits};
use evenkeel_dynamodb::reply::{EpochMillis, ExportState, Failure, ImportState, JobStatus, described};
use evenkeel_dynamodb::request::RequestFields;
use evenkeel_dynamodb::{ApiError, ErrorKind};
use evenkeel_host::join::unless;
use evenkeel_host::{ObjectError, Objects, Runtime};
use evenkeel_model::JobId;
use evenkeel_objects::{Store, TokioRuntime, apart};
use evenkeel_process::system::now_ms;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, oneshot};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);

pub trait State: Serialize + Send + 'static {
    const KIND: JobKind;

    fn end(&mut self, at: EpochMillis, failure: Option<Failure>);
}

fn status(failure: Option<&Failure>) -> JobStatus {
    if failure.is_some() { JobStatus::Failed } else { JobStatus::Completed }
}

impl State for ExportState {
    const KIND: JobKind = JobKind::Export;

    fn end(&mut self, at: EpochMillis, failure: Option<Failure>) {
        (self.export_status, self.end_time, self.failure) = (status(failure.as_ref()), Some(at), failure);
    }
}

impl State for ImportState {
    const KIND: JobKind = JobKind::Import;

    fn end(&mut self, at: EpochMillis, failure: Option<Failure>) {
        (self.import_status, self.end_time, self.failure) = (status(failure.as_ref()), Some(at), failure);
    }
}

pub type RetryingStore<O = Store> = RetryStore<O, TokioRuntime>;

/// Wraps a store with retries on this runtime's thread.
pub fn retrying<O: Objects>(store: O, runtime: TokioRuntime) -> RetryingStore<O> {
    RetryStore::new(store, runtime, StoreLimits::default())
}

pub struct RunningJob<S> {
    pub archive: Archive,
    pub runtime: TokioRuntime,
    pub state: RefCell<S>,
    /// Signals the exit of a helper thread that uses this thread's connections.
    pub helper: RefCell<Option<oneshot::Receiver<()>>>,
    id: JobId,
    params: RequestFields,
    /// The time in the last stored heartbeat; `None` once there was a gap in which the job counted as failed.
    heartbeat_ms: Cell<Option<u64>>,
}

/// Records and starts a job, and returns its description. `permit` is its concurrency permit.
pub async fn begin<S: State>(
    (archive, permit): (&Archive, OwnedSemaphorePermit),
    id: JobId,
    params: RequestFields,
    state: S,
    work: impl AsyncFnOnce(&RunningJob<S>) -> Result<(), Failure> + Send + 'static,
) -> Result<RequestFields, ApiError> {
    let fault = |error: String| {
        ApiError::new(ErrorKind::InternalServerError, "The router cannot start the job").with_cause(error)
    };
    // Connections belong to the thread that opened them.
    let own = archive.new_handle().map_err(|error| fault(error.to_string()))?;
    let description = described(&params, &state);
    let record = Record { params: params.clone(), description: description.clone(), updated_ms: now_ms() };
    let name = Jobs::new(archive, S::KIND).object(id);
    archive.store.put(&name, record.encode().into()).await.map_err(store_write_error)?;
    let table = description.get("TableArn").and_then(|arn| arn.as_str()?.rsplit('/').next());
    let label = archive.track_job(format!("{:?} of {}", S::KIND, table.unwrap_or("a table")));
    let heartbeat_ms = Cell::new(Some(record.updated_ms));
    let run = move |runtime| async move {
        let state = RefCell::new(state);
        let helper = RefCell::default();
        let running = RunningJob { archive: own, runtime, state, helper, id, params, heartbeat_ms };
        running.until_done(work).await;
        drop((permit, label));
    };
    apart("transfer".to_owned(), run).map_err(|error| fault(error.to_string()))?;
    Ok(description)
}

impl<S: State> RunningJob<S> {
    async fn until_done(&self, work: impl AsyncFnOnce(&RunningJob<S>) -> Result<(), Failure>) {
        let jobs = Jobs::new(&self.archive, S::KIND);
        let name = jobs.object(self.id);
        let store = retrying(self.archive.store.clone(), self.runtime);
        let over = Notify::new();
        let working = async {
            let done = unless(self.stopped(), fail_on_panic(work(self))).await;
            over.notify_one();
            done
        };
        // A late heartbeat must not overwrite the final state, so none is in flight when this ends.
        let telling = async {
            while self.runtime.within(HEARTBEAT_INTERVAL, over.notified()).await.is_none() {
                // If this keeps failing, other routers notice the missing heartbeats.
                let _ = self.heartbeat(&store, &name).await;
            }
        };
        let (done, ()) = tokio::join!(working, telling);
        let failure = match done {
            Some(done) => done.err(),
            None => Some(Failure {
                failure_code: "RouterGone",
                failure_message: "The router running the job was stopped; start the job again".to_owned(),
            }),
        };
        match &failure {
            None => tracing::info!(name, "export or import completed"),
            Some(Failure { failure_code, failure_message }) => {
                tracing::warn!(name, code = failure_code, "export or import failed: {failure_message}");
            }
        }
        self.state.borrow_mut().end(EpochMillis(now_ms()), failure);
        if let Err(error) = self.heartbeat(&store, &name).await {
            tracing::warn!(name, "cannot record the result of an export or import: {error}");
        }
        // On failure, a later job cleans up.
        let _ = jobs.prune().await;
        let helper = self.helper.take();
        if let Some(over) = helper {
            // It fails when the other thread ends.
            let _ = over.await;
        }
    }

    /// Records the progress before a step that cannot be undone.
    ///
    /// # Errors
    /// The job may have been reported as failed, because its heartbeats were missing.
    pub async fn confirm_running(&self) -> Result<(), Failure> {
        let name = Jobs::new(&self.archive, S::KIND).object(self.id);
        let store = retrying(self.archive.store.clone(), self.runtime);
        self.heartbeat(&store, &name).await.map_err(|error| failure("InternalError", error))?;
        let text = "The router running the job was out of contact for too long; start the job again";
        self.heartbeat_ms.get().map(drop).ok_or_else(|| failure("RouterGone", text))
    }

    /// Ends when the router stops.
    async fn stopped(&self) {
        let mut stop = self.archive.shared.stop.clone();
        // An error means that there is no router any more.
        let _ = stop.wait_for(|stop| *stop).await;
    }

    async fn heartbeat(&self, store: &impl Objects, name: &str) -> Result<(), ObjectError> {
        let description = described(&self.params, &*self.state.borrow());
        let record = Record { params: self.params.clone(), description, updated_ms: now_ms() };
        store.put(name, record.encode().into()).await?;
        let is_recent = |last_ms: &u64| now_ms() <= last_ms + HEARTBEAT_TIMEOUT.as_millis() as u64;
        self.heartbeat_ms.update(|last_ms| last_ms.filter(is_recent).map(|_| record.updated_ms));
        Ok(())
    }
}

/// Turns a panic into a failure, so that the job does not stay IN_PROGRESS.
async fn fail_on_panic(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    let mut work = pin!(work);
    let failed = |_| Poll::Ready(Err(failure("InternalError", "The job crashed; see the router's log")));
    poll_fn(|context| catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))).unwrap_or_else(failed))
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_that_panics_has_failed() {
        let failure = fail_on_panic(async { panic!("on purpose") }).await.unwrap_err();
        assert_eq!(failure.failure_code, "InternalError");
    }
}
