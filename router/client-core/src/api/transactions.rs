//! Transactions. The client is their coordinator: see [`evenkeel_caller::transact`].
//!
//! A coordinator that stops halfway leaves its items locked until their partitions recover them, seconds later. It therefore
//! runs in the caller's task, and moves to a task of its own if the caller drops it.

use crate::admin::control::{Control, control_requests};
use crate::admin::tables::{response_row, table_row};
use crate::api::table_lookup::KeyHint;
use crate::client::{Client, Inner};
use crate::erased::BoxFuture;
use crate::limits::{DETACHED_OVERHEAD_BYTES, HANDOVER_GRACE, TIMEOUT_MAX};
use crate::telemetry::latency::Operation;
use crate::transport::links::is_current;
use bytes::Bytes;
use evenkeel_availability::{READS, WRITES};
use evenkeel_caller::{
    Caller, Cause, Error, Options, TRANSACTION_BACKOFF, Transact, TransactCall, TransactGetOutcome,
    TransactKind, TransactName, TransactOutcome, TransactionHost, check_actions, check_items,
    delete_ledger_row, open_spare_row, transact,
};
use evenkeel_model::catalogue::features::LEDGER;
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_wire::message::MakeLedger;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::Instrument;
use tracing::instrument::WithSubscriber;

type Coordinator = BoxFuture<'static, Result<TransactOutcome, Error>>;

#[doc(hidden)]
impl Client {
    /// Writes distinct items atomically. With a `name`, the request is idempotent for ten minutes, and different
    /// actions with the same token are rejected. That costs one more write and round trip.
    ///
    /// If the future is dropped, the transaction commits or aborts in the background.
    pub async fn transact(
        &self,
        actions: &[Transact],
        name: Option<TransactName>,
    ) -> Result<TransactOutcome, Error> {
        self.transact_shared(actions.into(), name, TransactCall::default()).await
    }

    /// Like [`transact`](Self::transact), for a caller that makes several attempts of one call, possibly through
    /// different clients, with the same `name`. If a retry is cancelled or invalid, no attempt of the call has committed or ever will.
    pub fn transact_shared(
        &self,
        actions: Arc<[Transact]>,
        name: Option<TransactName>,
        call: TransactCall,
    ) -> BoxFuture<'_, Result<TransactOutcome, Error>> {
        Box::pin(async move {
            check_actions(&actions)?;
            let inner = self.inner();
            let deadline = self.deadline();
            let _begun = inner.in_flight.begin()?;
            // The grace applies to the prepares, and again to the decision.
            let latest = deadline + 2 * call.large_items_grace.min(TIMEOUT_MAX) + HANDOVER_GRACE;
            let coordinator = Host(self.clone()).coordinate(actions.clone(), name, call, deadline);
            let detachable =
                |coordinator| Detachable { coordinator: Some(coordinator), inner, actions: &actions };
            if is_current(inner.links.runtime()) {
                return detachable(coordinator).await;
            }
            // Timers belong to the runtime that creates them, and the caller's may end together with this future.
            let mut task = JoinSet::new();
            task.spawn_on(coordinator.in_current_span().with_current_subscriber(), inner.links.runtime());
            let joined = detachable(Box::pin(async move {
                match task.join_next().await.expect("it has one task") {
                    Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                    joined => joined.unwrap_or_else(|_| Err(runtime_stopped())),
                }
            }));
            timeout_at(latest, joined).await.unwrap_or_else(|_| Err(runtime_stopped()))
        })
    }

    /// Reads a consistent snapshot of several items, by table and encoded key.
    pub async fn get_together(
        &self,
        keys: &[(Arc<TableRow>, impl AsRef<[u8]> + Sync)],
    ) -> Result<TransactGetOutcome, Error> {
        self.read_snapshot(keys).await
    }

    fn read_snapshot<'a>(
        &'a self,
        keys: &'a [(Arc<TableRow>, impl AsRef<[u8]> + Sync)],
    ) -> BoxFuture<'a, Result<TransactGetOutcome, Error>> {
        Box::pin(async move {
            check_items(keys.iter().map(|(table, key)| (&**table, key.as_ref())))?;
            let _begun = self.inner().in_flight.begin()?;
            let timed = self.inner().timing.begin(Operation::Together, &keys[0].0);
            let got = timed.scope(pin!(self.caller().get_together(keys, self.options()))).await;
            match got {
                Ok(TransactGetOutcome::Conflict(_)) => timed.reject(),
                _ => timed.end(&got),
            }
            self.inner().count_each(keys.iter().map(|(table, _)| &**table), READS, &got);
            got
        })
    }
}

/// The error for persistent transaction conflicts.
pub(crate) fn conflict_error() -> Error {
    Error::Conflict { message: "other transactions are in progress on the items".to_owned() }
}

fn runtime_stopped() -> Error {
    Error::OutcomeUnknown {
        cause: Cause::OutcomeUnknown,
        message: "the client's runtime is blocked or has shut down".to_owned(),
    }
}

/// A coordinator that continues in the background if it is dropped.
struct Detachable<'a> {
    /// `None` once it has returned or panicked.
    coordinator: Option<Coordinator>,
    inner: &'a Inner,
    actions: &'a [Transact],
}

impl Future for Detachable<'_> {
    type Output = Result<TransactOutcome, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut coordinator = self.coordinator.take().expect("it is not polled after its result");
        let polled = coordinator.as_mut().poll(context);
        self.coordinator = polled.is_pending().then_some(coordinator);
        polled
    }
}

impl Drop for Detachable<'_> {
    fn drop(&mut self) {
        let Some(coordinator) = self.coordinator.take() else { return };
        // A caller that does not wait feels no backpressure, so the memory needs a limit of its own.
        let bytes = DETACHED_OVERHEAD_BYTES + self.actions.iter().map(memory_bytes).sum::<usize>();
        let budget = self.inner.detached_bytes.clone();
        match budget.try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX)) {
            Ok(permit) => self.inner.links.spawn(async move { drop((coordinator.await, permit)) }),
            Err(_) => tracing::info!("too many dropped transactions; leaving one to its partitions"),
        }
    }
}

fn memory_bytes(action: &Transact) -> usize {
    let change = match &action.kind {
        TransactKind::Check | TransactKind::Delete => 0,
        TransactKind::Put(item) => item.len(),
        TransactKind::Update { program, key_item } => program.len() + key_item.len(),
    };
    size_of::<Transact>() + action.key.len() + change + action.condition.as_ref().map_or(0, Vec::len)
}

/// Keeps the trait out of the client's public API.
struct Host(Client);

impl Host {
    fn coordinate(
        self,
        actions: Arc<[Transact]>,
        name: Option<TransactName>,
        call: TransactCall,
        deadline: Instant,
    ) -> Coordinator {
        Box::pin(async move {
            let inner = self.0.inner();
            let options = Options { deadline, ..self.0.options() };
            // Makes `finish` wait, also once the caller has gone.
            let _begun = inner.in_flight.begin()?;
            let timed = inner.timing.begin(Operation::Transact, &actions[0].table);
            let done = timed.scope(pin!(transact(&self, &actions, name, call, options))).await;
            match done {
                Ok(TransactOutcome::Done { .. } | TransactOutcome::Before) | Err(_) => timed.end(&done),
                Ok(_) => timed.reject(),
            }
            inner.count_each(actions.iter().map(|action| &*action.table), WRITES, &done);
            done
        })
    }
}

impl TransactionHost for Host {
    type Transport = Inner;

    fn caller(&self) -> Caller<'_, Inner> {
        self.0.caller()
    }

    fn spawn_cleanup(&self, transaction: u128) {
        let host = Host(self.0.untraced());
        self.0
            .inner()
            .links
            .spawn(async move { delete_ledger_row(&host, transaction, host.0.options()).await });
    }

    fn spawn_spare_row(&self, zone: Option<String>) {
        let host = Host(self.0.untraced());
        self.0.inner().links.spawn(async move { open_spare_row(&host, zone, host.0.options()).await });
    }

    /// The first transaction that needs the ledger creates it.
    async fn ledger(&self, options: Options<'_, Inner>) -> Result<Arc<TableRow>, Error> {
        let mut backoff = TRANSACTION_BACKOFF;
        loop {
            let is_made = match self.0.open_table(LEDGER, || KeyHint::Nothing).await {
                Ok((_, table)) if table.status == TableStatus::Active => return Ok(table),
                Ok(_) | Err(Error::TableInUse { .. }) => true,
                Err(Error::TableNotFound { .. }) => false,
                Err(error) => return Err(error),
            };
            if !is_made {
                let created = table_row(&self.caller().call(&Control(&MakeLedger {}), options).await?)?;
                if created.status == TableStatus::Active {
                    return Ok(Arc::new(created));
                }
            }
            if !self.caller().back_off(&mut backoff, options.deadline).await {
                // Not a table-in-use error: the application's tables are ready.
                let message = "the transaction ledger is still being created".to_owned();
                return Err(Error::unavailable(message));
            }
        }
    }
}

control_requests!(as RepeatableWrite: MakeLedger => Bytes, response_row);
