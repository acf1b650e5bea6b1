//! Ledger rows that are opened ahead of their transactions, which saves each of them a durable round.
//!
//! A row must exist before any prepare, because recovery takes a missing row for an abort. It need not list the
//! participants until it is committed. Each transaction takes one row and orders another, so the pool grows to the
//! client's concurrency. Rows that are never used expire.
//!
//! Clones of a machine snapshot have the same rows, and only the one that keeps its connections may use them. So a row
//! is valid only in the [session](crate::Tokens) that has opened it.

use super::{ledger, unique_id};
use crate::mutants::{SPARE_ROW_OUTLIVES_SESSION, SPARE_ROW_REUSED};
use crate::{Destination, Error, Options, TransactionHost, Transport, lock};
use evenkeel_model::catalogue::features::ledger::{KEPT_SECONDS, key};
use std::collections::VecDeque;
use std::sync::Mutex;

const ROWS_MAX: usize = 1024;
/// Far below a row's lifetime.
const AGE_NS_MAX: u64 = KEPT_SECONDS / 24 * 1_000_000_000;
/// If a zone leads a third of the ledger, one search in 17,000 misses it.
const DRAWS_MAX: usize = 24;

/// A client's unused rows, oldest first.
#[derive(Default)]
pub struct SpareRows(Mutex<VecDeque<SpareRow>>);

#[derive(Clone)]
pub(super) struct SpareRow {
    pub(super) id: u128,
    pub(super) session: u128,
    zone: Option<String>,
    opened_ns: u64,
}

impl SpareRows {
    /// How many rows are open and unused.
    pub fn count(&self) -> usize {
        lock(&self.0).len()
    }
}

/// What a snapshot of the machine does, for the simulator.
impl Clone for SpareRows {
    fn clone(&self) -> SpareRows {
        SpareRows(Mutex::new(lock(&self.0).clone()))
    }
}

/// Whether the rows of this session may still be used.
pub(super) fn is_current(transport: &impl Transport, session: u128) -> bool {
    transport.state().tokens.session() == session || transport.mutant_enabled(SPARE_ROW_OUTLIVES_SESSION)
}

/// Takes a row that was opened for this zone.
pub(super) fn take(transport: &impl Transport, zone: Option<&str>, wall_ns: u64) -> Option<SpareRow> {
    let mut rows = lock(&transport.state().spare_rows.0);
    while rows.front().is_some_and(|row| !is_current(transport, row.session)) {
        rows.pop_front();
    }
    let is_usable = |row: &SpareRow| {
        row.zone.as_deref() == zone
            && wall_ns.abs_diff(row.opened_ns) < AGE_NS_MAX
            && is_current(transport, row.session)
    };
    let at = rows.iter().rposition(is_usable)?;
    if transport.mutant_enabled(SPARE_ROW_REUSED) {
        return Some(rows[at].clone());
    }
    rows.remove(at)
}

/// Empties the pool, because one of its rows was missing. The others may have been lost or have expired with it.
pub(super) fn discard_all(transport: &impl Transport) {
    lock(&transport.state().spare_rows.0).clear();
}

/// Adds a row to the client's pool. If that fails, a later transaction opens its own.
pub async fn open_spare_row<H: TransactionHost>(
    host: &H,
    zone: Option<String>,
    options: Options<'_, H::Transport>,
) {
    let Ok(id) = id_led_in(host, zone.as_deref(), options).await else { return };
    let opened_ns = host.caller().0.wall_ns();
    if let Ok(session) = ledger::create(host, &ledger::pending_row(id, None, opened_ns), options).await {
        let mut rows = lock(&host.caller().0.state().spare_rows.0);
        if rows.len() == ROWS_MAX {
            rows.pop_front();
        }
        rows.push_back(SpareRow { id, session, zone, opened_ns });
    }
}

/// A new transaction id whose row is led in a zone, if the ledger has leaders there.
pub(super) async fn id_led_in<H: TransactionHost>(
    host: &H,
    zone: Option<&str>,
    options: Options<'_, H::Transport>,
) -> Result<u128, Error> {
    let caller = host.caller();
    let first = unique_id(caller.0);
    let Some(zone) = zone else { return Ok(first) };
    let table = host.ledger(options).await?;
    // This look-up refreshes the routes of partitions that are otherwise avoided.
    caller.partition_of(Destination::owner(&table, &key(first)), options, false).await?;
    let is_near = |id: &u128| {
        let route = caller.cached(&Destination::owner(&table, &key(*id)));
        route.is_none_or(|route| &*route.replicas.first().zone == zone)
    };
    Ok((0..DRAWS_MAX).map(|_| unique_id(caller.0)).find(is_near).unwrap_or(first))
}
