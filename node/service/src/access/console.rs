//! What a console's certificate may request: the data of its pages, and of `evenkeel status`.
//!
//! It changes nothing, and reads neither applications' items nor users, whose rows hold secrets.

use super::decision::{Denial, Grant};
use super::directory::Snapshot;
use super::users::{TableOf, is_listing, table_in};
use evenkeel_model::catalogue::enrollment::EnrollmentRow;
use evenkeel_model::catalogue::global::global_tables_prefix;
use evenkeel_model::catalogue::{
    nodes_prefix, partitions_prefix, recoveries_prefix, security_prefix, tables_prefix,
};
use evenkeel_model::{Generation, PartitionId};
use evenkeel_wire::message::{Get, Range};
use evenkeel_wire::{Frame, Kind, decode};

/// The table in which canaries record availability.
const AVAILABILITY: &str = "evenkeel-availability";

/// Whether a console may send this kind of monitoring request. Others copy the catalogue, or write audit events.
pub(super) fn monitors(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::AskArchive
            | Kind::AskEncryption
            | Kind::AskHeat
            | Kind::AskMembership
            | Kind::AskPanic
            | Kind::AskPeerTrust
            | Kind::AskSlowest
            | Kind::AskVersions
            | Kind::DescribeCluster
            | Kind::DescribeHealth
            | Kind::DescribeRestorable
            | Kind::DescribeWaits
            | Kind::FindTrace
            | Kind::MeasureTables
            | Kind::PartitionState
            | Kind::ReadSamples
    )
}

/// Decides on a request for tables or items.
pub(super) fn check(
    snapshot: Option<&Snapshot>,
    kind: Kind,
    frame: &Frame,
    table_of: TableOf<'_>,
) -> Result<Grant, Denial> {
    let is_availability = |id: PartitionId, generation: Generation| -> Result<bool, Denial> {
        let table = table_of(id, generation).ok_or(Denial::Missing(id, generation))?;
        let table = snapshot.and_then(|snapshot| snapshot.tables.get(&table)).ok_or(Denial::Unknown)?;
        Ok(&*table.name == AVAILABILITY)
    };
    let is_allowed = match kind {
        Kind::AskRestore | Kind::PartitionStatistics => true,
        Kind::Get => {
            let get = decode::<Get>(frame)?;
            PartitionId::from(&get.partition) == PartitionId::CATALOGUE && table_in(&get.key).is_some()
        }
        Kind::Range => {
            let range = decode::<Range>(frame)?;
            match PartitionId::from(&range.partition) {
                PartitionId::CATALOGUE => is_listing(range, list_of),
                id => is_availability(id, (&range.generation).into())?,
            }
        }
        _ => false,
    };
    if is_allowed { Ok(Grant::Full) } else { Err(Denial::Role) }
}

/// The prefix of the catalogue's list that has this key, if the console may read that list.
pub(super) fn list_of(key: &[u8]) -> Option<Vec<u8>> {
    let lists = [
        tables_prefix,
        partitions_prefix,
        nodes_prefix,
        EnrollmentRow::prefix,
        global_tables_prefix,
        recoveries_prefix,
        security_prefix,
    ];
    lists.into_iter().map(|prefix| prefix()).find(|prefix| key.starts_with(prefix))
}
