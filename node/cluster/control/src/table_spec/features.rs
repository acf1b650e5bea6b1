//! Applies requested indexes, streams and TTL to a table's row.

use super::has_index_in_flight;
use crate::error::ControlError;
use evenkeel_model::TableId;
use evenkeel_model::catalogue::features::{Expiry, GlobalIndex, IndexStatus, Stream};
use evenkeel_model::catalogue::{FIRST_VERSION, RowError, TableFeatures, TableRow};
use evenkeel_wire::message::{ArchivedExpiryChange, ArchivedIndexChange, ArchivedStreamChange};

fn invalid<T>(text: impl Into<String>) -> Result<T, ControlError> {
    Err(ControlError::Invalid(text.into()))
}

pub(crate) fn malformed(error: RowError) -> ControlError {
    ControlError::Invalid(format!("cannot decode the table's index, stream and TTL settings: {error}"))
}

pub(crate) fn first_features(wanted: TableFeatures, now_ms: u64) -> TableFeatures {
    let TableFeatures { mut local, global, stream, expiry, .. } = wanted;
    for (at, index) in local.iter_mut().enumerate() {
        // There are far fewer, or the table is rejected.
        index.id = u8::try_from(at + 1).unwrap_or(u8::MAX);
    }
    let global: Vec<_> = global.into_iter().map(|index| first_index(index, now_ms)).collect();
    let stream = stream.map(|wanted| Stream { since: FIRST_VERSION, made_ms: now_ms, is_on: true, ..wanted });
    let has_any = !local.is_empty() || !global.is_empty() || stream.is_some() || expiry.is_some();
    let version = if has_any { FIRST_VERSION } else { 0 };
    TableFeatures { version, local, global, stream, expiry, ..TableFeatures::default() }
}

/// The initial features of a restored table. Local indexes are part of its data and keep their ids; global indexes are
/// backfilled.
pub(crate) fn restored_features(wanted: TableFeatures, now_ms: u64) -> TableFeatures {
    let TableFeatures { local, global, .. } = wanted;
    let global: Vec<_> = global
        .into_iter()
        .map(|index| GlobalIndex { status: IndexStatus::Backfilling, ..first_index(index, now_ms) })
        .collect();
    let version = if local.is_empty() && global.is_empty() { 0 } else { FIRST_VERSION };
    TableFeatures { version, local, global, ..TableFeatures::default() }
}

/// A new global index, without a hidden table yet.
fn first_index(wanted: GlobalIndex, now_ms: u64) -> GlobalIndex {
    GlobalIndex { table: TableId::default(), status: IndexStatus::Creating, made_ms: now_ms, ..wanted }
}

pub(crate) fn change_stream(
    table: &mut TableRow,
    change: &ArchivedStreamChange,
    now_ms: u64,
) -> Result<(), ControlError> {
    let stream = &mut table.features.stream;
    match (change, stream.as_mut().filter(|stream| stream.is_on)) {
        (ArchivedStreamChange::On(_), Some(_)) => {
            invalid(format!("Table already has an enabled stream: TableName: {}", table.name))
        }
        (ArchivedStreamChange::On(view), None) => {
            // The time is the stream's label, so it must differ from that of its predecessor.
            let made_ms = now_ms.max(stream.map_or(0, |old| old.made_ms + 1));
            // The stream starts with the row's next version.
            *stream = Some(Stream { view: view.into(), since: 0, made_ms, is_on: true });
            Ok(())
        }
        (ArchivedStreamChange::Off, Some(stream)) => {
            stream.is_on = false;
            Ok(())
        }
        (ArchivedStreamChange::Off, None) => {
            invalid(format!("Table has no stream to disable: TableName: {}", table.name))
        }
    }
}

pub(crate) fn change_expiry(table: &mut TableRow, change: &ArchivedExpiryChange) -> Result<(), ControlError> {
    let now = table.features.expiry.as_ref().map(|expiry| expiry.attribute.as_str());
    table.features.expiry = match (change, now) {
        (ArchivedExpiryChange::On(attribute), Some(now)) if attribute.as_str() == now => {
            return invalid("TimeToLive is already enabled");
        }
        (ArchivedExpiryChange::On(_), Some(now)) => {
            return invalid(format!(
                "TimeToLive is active on a different AttributeName: current AttributeName is {now}"
            ));
        }
        (ArchivedExpiryChange::On(attribute), None) => Some(Expiry { attribute: attribute.to_string() }),
        (ArchivedExpiryChange::Off, Some(_)) => None,
        (ArchivedExpiryChange::Off, None) => return invalid("TimeToLive is already disabled"),
    };
    Ok(())
}

/// Only one index is created at a time. While `blocks_deletions`, an index may be deleted only during its backfill.
pub(crate) fn change_indexes(
    table: &mut TableRow,
    change: &ArchivedIndexChange,
    blocks_deletions: bool,
    now_ms: u64,
) -> Result<(), ControlError> {
    let is_in_flight = has_index_in_flight(table);
    let indexes = &mut table.features.global;
    match change {
        ArchivedIndexChange::Create(_) if is_in_flight => {
            return Err(ControlError::IndexInProgress(table.name.clone()));
        }
        ArchivedIndexChange::Create(wanted) => {
            let index = first_index(GlobalIndex::decode(wanted).map_err(malformed)?, now_ms);
            if indexes.iter().any(|other| other.name == index.name) {
                return invalid("Attempting to create an index which already exists");
            }
            indexes.push(index);
        }
        ArchivedIndexChange::Delete(name) => {
            let name = name.as_str();
            if table.features.local.iter().any(|index| index.name == name) {
                return invalid(format!("Cannot delete an index that is not a GlobalSecondaryIndex: {name}"));
            }
            let Some(index) = indexes.iter_mut().find(|index| index.name == name) else {
                return invalid(format!("table {} has no index {name}", table.name));
            };
            if blocks_deletions && index.status != IndexStatus::Backfilling {
                return Err(ControlError::IndexInProgress(table.name.clone()));
            }
            index.status = IndexStatus::Deleting;
        }
    }
    Ok(())
}
