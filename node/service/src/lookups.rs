//! Requests served from a partition map: route look-ups and map comparisons. Used by nodes and dedicated metadata
//! servers.

use crate::limits::{LOOK_UPS_MAX, SURE_PATIENCE_MAX, WATCH_PATIENCE_MAX};
use crate::response::{Rejection, malformed, reply};
use bytes::Bytes;
use evenkeel_control::metadata::Keeper;
use evenkeel_host::Runtime;
use evenkeel_wire::message::{CompareMaps, LookUps, MetadataState};
use evenkeel_wire::{Frame, RefusalCode, decode};
use std::cell::Cell;
use std::time::Duration;

/// Looks up tables and partitions, and adds the number of queries to `answered`. Waits only for a consistent look-up.
///
/// # Errors
/// The rejection to send.
pub async fn look_up<R: Runtime>(
    runtime: &R,
    keeper: &Keeper<R>,
    frame: &Frame,
    answered: &Cell<u64>,
) -> Result<Bytes, Rejection> {
    let questions = decode::<LookUps>(frame).map_err(malformed)?;
    let count = questions.asked.len();
    if count > LOOK_UPS_MAX {
        let message = format!("{count} lookups in one message exceed the limit of {LOOK_UPS_MAX}");
        return Err(Rejection::new(RefusalCode::Invalid, message));
    }
    check_whole(keeper)?;
    if questions.is_sure {
        // Boxed, because few look-ups need it.
        let sure = Box::pin(runtime.within(SURE_PATIENCE_MAX, keeper.until_sure())).await;
        let fault = match sure {
            Some(sure) => sure.err().map(|error| error.to_string()),
            None => Some(format!("this server is {SURE_PATIENCE_MAX:?} behind the catalogue")),
        };
        if let Some(fault) = fault {
            let message = format!("cannot confirm the current table list: {fault}; retry shortly");
            return Err(Rejection::new(RefusalCode::Overloaded, message));
        }
    }
    answered.set(answered.get() + count as u64);
    Ok(keeper.read(|map| reply(&frame.header, &map.look_up(questions))))
}

/// Returns what another core's map lacks.
///
/// # Errors
/// The rejection to send.
pub async fn compare<R: Runtime>(keeper: &Keeper<R>, frame: &Frame) -> Result<Bytes, Rejection> {
    let question = CompareMaps::from(decode::<CompareMaps>(frame).map_err(malformed)?);
    check_whole(keeper)?;
    let given = Duration::from_micros(frame.header.timeout_us);
    Ok(reply(&frame.header, &keeper.compare(&question, given.min(WATCH_PATIENCE_MAX)).await))
}

fn check_whole<R: Runtime>(keeper: &Keeper<R>) -> Result<(), Rejection> {
    let message = "this metadata server has not loaded all tables yet";
    if keeper.is_whole() { Ok(()) } else { Err(Rejection::new(RefusalCode::Overloaded, message)) }
}

/// A map's status.
pub fn describe<R: Runtime>(keeper: &Keeper<R>) -> MetadataState {
    let (is_whole, slot) = (keeper.is_whole(), keeper.slot());
    keeper.read(|map| MetadataState {
        is_whole,
        slot,
        tables: map.table_count() as u64,
        partitions: map.partition_count() as u64,
        partition_bytes: map.partition_bytes() as u64,
        ..MetadataState::default()
    })
}
