//! How many zones replication needs.

use crate::cold::CollectByInsert;
use std::collections::BTreeSet;

/// The replicas of the catalogue, each in its own zone.
pub const CATALOGUE_REPLICAS: usize = 3;

/// Checks that nodes in these zones, one entry for each, need no consent to a single replica.
///
/// One node obviously has the only replica. Several suggest a redundancy that too few zones do not give.
///
/// # Errors
/// What would happen to the data, for a message that goes on to say how to consent.
pub fn check_zones<'a>(zones: impl IntoIterator<Item = &'a str>) -> Result<(), String> {
    let zones = Vec::from_iter(zones);
    let distinct = Vec::from_iter(zones.iter().copied().collect_by_insert::<BTreeSet<_>>());
    if zones.len() <= 1 || distinct.len() >= CATALOGUE_REPLICAS {
        return Ok(());
    }
    Err(format!(
        "replication needs three zones, but the {} nodes are only in {}, so each item has one replica and is lost \
         with its machine",
        zones.len(),
        distinct.join(" and ")
    ))
}
