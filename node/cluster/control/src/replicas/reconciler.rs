//! The background task of a global table.
//!
//! Each round applies the shared settings, polls the partitions, reads the peers' rows and writes the local one. Rounds
//! follow each other quickly after a change, then slow down to a period that grows with the number of partitions.

use super::exchange::Exchange;
use super::membership::{self, Exit};
use super::ordering::check_orderer;
use super::partitions::Responses;
use super::{ReplicaController, progress};
use crate::catalogue::Tenure;
use crate::error::{ControlError, StepError};
use crate::mutants;
use crate::regions::Regions;
use crate::state::replicas::Signal;
use crate::table_spec::has_index_in_flight;
use evenkeel_host::Runtime;
use evenkeel_host::join::{all, unless};
use evenkeel_model::Timestamp;
use evenkeel_model::catalogue::global::{GlobalTableRow, Link, MemberState};
use evenkeel_model::catalogue::{TableRow, TableStatus};
use evenkeel_wire::message::ReplicaRequest;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// The timeout of a background call to another region, in [`Regions::interval`]s.
pub(super) const CALL_INTERVALS: u32 = 5;
/// The bounds of the steady period, in intervals.
const PERIOD_INTERVALS_MIN: usize = 2;
const PERIOD_INTERVALS_MAX: usize = 60;
/// Within these bounds, all reconcilers together poll this many partitions and tables per interval.
const PARTITIONS_PER_INTERVAL: usize = 200;
const TABLES_PER_INTERVAL: usize = 10;
/// The rate of rounds right after a change.
const ROUNDS_PER_INTERVAL_MAX: u32 = 20;
/// How long a round waits for a deleted replica's last writes to be archived.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(25);

impl ReplicaController<'_> {
    /// Starts the reconcilers of a new tenure.
    pub(crate) async fn resume(self, tenure: Tenure, tables: &[TableRow]) -> Result<(), ControlError> {
        if tables.iter().any(|table| table.features.stream.is_some()) {
            for row in self.catalogue.global_tables().await?.iter().filter(|row| !is_settled(row)) {
                self.wake(tenure, row.name());
            }
        }
        Ok(())
    }

    /// Makes a table's reconciler run a round soon, and starts it if necessary.
    pub(super) fn wake(self, tenure: Tenure, name: &str) -> Rc<Signal> {
        let key = (tenure, name.to_owned());
        if let Some(signal) = self.replicas.tasks.borrow().get(&key) {
            signal.is_woken.set(true);
            signal.notify.notify_waiters();
            return Rc::clone(signal);
        }
        let signal = Rc::new(Signal::default());
        self.replicas.tasks.borrow_mut().insert(key.clone(), Rc::clone(&signal));
        let control = Rc::clone(self.control);
        let own = Rc::clone(&signal);
        self.runtime.spawn(async move {
            let _work = control.begin_work();
            let replicas = control.replicas();
            unless(
                control.catalogue.tenure_ended.notified(),
                Box::pin(replicas.reconcile(tenure, &key.1, &own)),
            )
            .await;
            control.replicas.tasks.borrow_mut().remove(&key);
        });
        signal
    }

    /// Runs until the table is no longer global, or the tenure ends.
    async fn reconcile(self, tenure: Tenure, name: &str, signal: &Signal) {
        let Ok(interval) = self.regions().map(Regions::interval) else { return };
        let total = &self.replicas.partition_count;
        let counted = Cell::new(0);
        let count = |partitions| total.set(total.get() + partitions - counted.replace(partitions));
        let _uncount = scopeguard::guard((), |()| count(0));
        let pause_min = interval / ROUNDS_PER_INTERVAL_MAX;
        let retry = self.control.retry();
        let mut responses = Responses::default();
        let mut pause = pause_min;
        while !self.control.is_closing() && self.catalogue.check(tenure).is_ok() {
            match self.round(name, signal, &mut responses).await {
                Ok(true) if !signal.is_woken.get() => return,
                Ok(_) => retry.succeeded(),
                Err(error) => retry.failed(format_args!("replicas of table {name}: {error}")),
            }
            count(responses.partitions.len());
            let load = total.get() / PARTITIONS_PER_INTERVAL
                + self.replicas.tasks.borrow().len() / TABLES_PER_INTERVAL;
            pause =
                (pause * 3 / 2).min(interval * load.clamp(PERIOD_INTERVALS_MIN, PERIOD_INTERVALS_MAX) as u32);
            self.runtime.sleep(pause_min).await;
            if !signal.is_woken.get() {
                let mut wait_ns = pause.saturating_sub(pause_min).as_nanos() as u64;
                let tick_ns = interval.as_nanos() as u64 * PERIOD_INTERVALS_MIN as u64;
                if responses.is_idle && pause >= Duration::from_nanos(tick_ns) {
                    // Idle tables start their rounds together, so that their rows share WAL writes.
                    wait_ns = wait_ns.saturating_sub((self.runtime.now_ns() + wait_ns) % tick_ns.max(1));
                }
                self.runtime.within(Duration::from_nanos(wait_ns), signal.notify.notified()).await;
            }
            if signal.is_woken.take() {
                pause = pause_min;
            }
        }
    }

    /// Returns whether nothing is left to do. A step that fails does not hold up the others.
    async fn round(self, name: &str, signal: &Signal, responses: &mut Responses) -> Result<bool, StepError> {
        let (Some(table), Some(row)) =
            (self.catalogue.table(name).await?, self.catalogue.global_table(name).await?)
        else {
            return Ok(true);
        };
        if table.status != TableStatus::Active || is_settled(&row) {
            return Ok(table.status != TableStatus::Creating);
        }
        let applied = self.audited("UpdateTableReplica", name, self.apply_settings(&row)).await;
        let polled_ms = self.control.now_ms();
        let totals = self.poll_partitions(&table, &row, responses).await?;
        let polled = totals.error.clone().map_or(Ok(()), Err);
        let has_news = signal.has_news.take();
        let timeout = self.regions()?.interval() * CALL_INTERVALS;
        let call = |link: &Link| {
            let invites = membership::orderer(&row).id == row.own && membership::is_invited(&row, link.peer);
            let read = if has_news { ReplicaRequest::Notify } else { ReplicaRequest::Read };
            self.exchange(&row, link.peer, if invites { ReplicaRequest::Invite } else { read }, timeout)
        };
        let exchanges =
            all(row.links.iter().filter(|link| !row.expelled.contains(&link.peer)).map(call)).await;
        let row = self.advance(&row, &exchanges, |row| totals.record(row, polled_ms)).await?;
        if row.raised.is_some() && row.is_global() && check_orderer(&row).is_ok() {
            Box::pin(self.share_raised_capacity(name, timeout)).await?;
        }
        if row.local().state == MemberState::Joining && row.is_backfilled && row.delivered == row.version {
            let mut next = row.descriptor.clone();
            next.members
                .iter_mut()
                .filter(|one| one.id == row.own)
                .for_each(|one| one.state = MemberState::Active);
            self.propose(&row, next, timeout).await?;
        }
        if let (true, Some(Exit::Delete), Some(last_write)) =
            (row.is_backfilled, progress::exit(&row), row.drain_to)
        {
            let backup =
                self.control.backups().final_backup(&table, last_write.0 / 1_000_000, BACKUP_TIMEOUT);
            Box::pin(backup).await.map_err(|error| {
                StepError::Waiting(format!(
                    "no final backup yet ({error}); disable point-in-time recovery to delete it without one"
                ))
            })?;
            self.delete_local(&row).await?;
        }
        applied?;
        polled.map(|()| false)
    }

    /// Applies `edit` and the peers' responses to the row, with everything that follows from them. Returns the new row.
    pub(super) async fn advance(
        self,
        known: &GlobalTableRow,
        exchanges: &[Exchange<'_>],
        edit: impl FnOnce(&mut GlobalTableRow),
    ) -> Result<GlobalTableRow, ControlError> {
        self.advance_erased(known, exchanges, Box::new(edit)).await
    }

    async fn advance_erased(
        self,
        known: &GlobalTableRow,
        exchanges: &[Exchange<'_>],
        edit: super::Edit<'_>,
    ) -> Result<GlobalTableRow, ControlError> {
        let awaits_indexes = !known.is_backfilled
            && self.catalogue.table(known.name()).await?.as_ref().is_some_and(has_index_in_flight);
        let now_ms = self.control.now_ms();
        let mut deletes = false;
        let checks_counters = !self.runtime.mutant_enabled(mutants::ROLLBACK_COUNTER_IGNORED);
        let step = |row: &mut GlobalTableRow| {
            edit(row);
            let excluded =
                exchanges.iter().find_map(|exchange| exchange.absorb(row, now_ms, checks_counters));
            if excluded.is_none() {
                progress::age_interrupted_links(row, now_ms);
                membership::drop_departed(row, now_ms);
                if !awaits_indexes {
                    progress::finish_backfill(row, now_ms);
                }
                row.horizon = row.horizon.max(self.horizon(row).unwrap_or_default());
            }
            match excluded.or_else(|| progress::exit(row)) {
                Some(Exit::Detach(reason)) => self.detach(row, reason),
                Some(Exit::Fence(reason)) => {
                    self.detach(row, Some(reason));
                    row.fenced_ms = Some(now_ms);
                }
                // A replica that has served needs a final backup, for which only the reconciler has time.
                Some(Exit::Delete) => deletes = !row.is_backfilled,
                None => {}
            }
        };
        let row = self.update(known, step).await?;
        if deletes {
            self.delete_local(&row).await?;
        }
        Ok(row)
    }

    pub(super) fn detach(self, row: &mut GlobalTableRow, reason: Option<String>) {
        if let Some(reason) = &reason {
            tracing::warn!(table = row.name(), "the table is no longer replicated: {reason}");
        }
        membership::detach(row, self.random_id(), reason);
    }

    fn horizon(self, row: &GlobalTableRow) -> Option<Timestamp> {
        if self.runtime.mutant_enabled(mutants::HORIZON_INBOUND_ONLY) {
            return progress::least(row, |link| link.inbound);
        }
        if self.runtime.mutant_enabled(mutants::HORIZON_BY_AGE) && row.is_backfilled {
            return Some(Timestamp(self.control.shard.wall_ns().saturating_sub(2_000_000_000)));
        }
        progress::horizon(row)
    }
}

/// Whether the table and all its partitions are ordinary again.
fn is_settled(row: &GlobalTableRow) -> bool {
    !row.is_global() && row.delivered == row.version && row.local().state == MemberState::Active
}
