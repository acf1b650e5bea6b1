//! Requests served from a partition map: route look-ups and map comparisons. Used by nodes and dedicated metadata
//! servers.

use crate::limits::{CATCH_UP_TIMEOUT_MAX, LOOKUPS_MAX, WATCH_TIMEOUT_MAX};
use crate::response::{Rejection, Response, reply_to_read};
use crate::session::Channel;
use evenkeel_control::metadata::MapUpdater;
use evenkeel_host::Runtime;
use evenkeel_metadata::LookupBuffers;
use evenkeel_wire::message::{CompareMaps, LookUps, MetadataState, RoutesUnchanged};
use evenkeel_wire::{Cause, Frame, decode};
use std::cell::{Cell, RefCell};
use std::time::Duration;

thread_local! {
    static BUFFERS: RefCell<LookupBuffers> = RefCell::default();
}

/// Responds to look-ups, unless [`look_up`] would wait or fail. Returns whether it did.
pub(crate) fn look_up_inline<R: Runtime>(
    map_updater: &MapUpdater<R>,
    channel: &dyn Channel,
    frame: &Frame,
    now_ns: u64,
    answered: &Cell<u64>,
) -> bool {
    let Ok(lookups) = decode::<LookUps>(frame) else { return false };
    if lookups.is_sure || lookups.asked.len() > LOOKUPS_MAX || !map_updater.is_whole() {
        return false;
    }
    answered.set(answered.get() + lookups.asked.len() as u64);
    let is_stale = map_updater.is_stale(now_ns);
    map_updater.read(|map| {
        let response = BUFFERS.with_borrow_mut(|buffers| map.look_up_in(lookups, buffers));
        if lookups.knows(frame, &response) {
            channel.reply(&frame.header, &RoutesUnchanged {}, is_stale);
        } else {
            channel.reply(&frame.header, &response, is_stale);
        }
        BUFFERS.with_borrow_mut(|buffers| buffers.recycle(response));
    });
    true
}

/// Looks up tables and partitions, and adds the number of queries to `answered`. Waits only for a consistent look-up.
///
/// # Errors
/// The rejection to send.
pub async fn look_up<R: Runtime>(
    runtime: &R,
    map_updater: &MapUpdater<R>,
    frame: &Frame,
    answered: &Cell<u64>,
) -> Response {
    let queries = decode::<LookUps>(frame)?;
    let count = queries.asked.len();
    if count > LOOKUPS_MAX {
        let message = format!("{count} lookups in one message exceed the limit of {LOOKUPS_MAX}");
        return Err(Rejection::new(Cause::Invalid, message));
    }
    check_complete(map_updater)?;
    if queries.is_sure {
        // Boxed, because few look-ups need it.
        let sure = Box::pin(runtime.within(CATCH_UP_TIMEOUT_MAX, map_updater.until_current())).await;
        let fault = match sure {
            Some(sure) => sure.err().map(|error| error.to_string()),
            None => Some(format!("this server is {CATCH_UP_TIMEOUT_MAX:?} behind the catalogue")),
        };
        if let Some(fault) = fault {
            let message = format!("cannot confirm the current table list: {fault}; retry shortly");
            return Err(Rejection::new(Cause::Overloaded, message));
        }
    }
    answered.set(answered.get() + count as u64);
    let is_stale = !queries.is_sure && map_updater.is_stale(runtime.now_ns());
    Ok(map_updater.read(|map| match map.look_up(queries) {
        response if queries.knows(frame, &response) => {
            reply_to_read(&frame.header, &RoutesUnchanged {}, is_stale)
        }
        response => reply_to_read(&frame.header, &response, is_stale),
    }))
}

/// Returns what another core's map lacks.
///
/// # Errors
/// The rejection to send.
pub async fn compare<R: Runtime>(map_updater: &MapUpdater<R>, frame: &Frame) -> Response {
    let query = CompareMaps::from(decode::<CompareMaps>(frame)?);
    check_complete(map_updater)?;
    let timeout = Duration::from_micros(frame.header.timeout_us);
    let compared = map_updater.compare(&query, timeout.min(WATCH_TIMEOUT_MAX)).await;
    Ok(reply_to_read(&frame.header, &compared.differences, compared.is_stale))
}

fn check_complete<R: Runtime>(map_updater: &MapUpdater<R>) -> Result<(), Rejection> {
    let message = "this metadata server has not loaded all tables yet";
    if map_updater.is_whole() { Ok(()) } else { Err(Rejection::new(Cause::Starting, message)) }
}

/// A map's status.
pub fn describe<R: Runtime>(map_updater: &MapUpdater<R>) -> MetadataState {
    let is_whole = map_updater.is_whole();
    let slot = map_updater.slot();
    map_updater.read(|map| MetadataState {
        is_whole,
        slot,
        tables: map.table_count() as u64,
        partitions: map.partition_count() as u64,
        partition_bytes: map.partition_bytes() as u64,
        ..MetadataState::default()
    })
}
