//! Stretched clusters, whose three zones are regions, and their tables with `MultiRegionConsistency=STRONG`.
//!
//! Every table of such a cluster is stored in all regions, so a replica is only a role.

pub use super::table::codec::tags::{is_internal_tag, no_recovery_tag};

use super::TableRow;
use std::collections::{BTreeMap, BTreeSet};

/// The regions of a stretched cluster.
pub const REGION_COUNT: usize = 3;

/// The regions of a table; none unless it is strongly consistent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableRegions {
    /// The role of each region, by name.
    pub roles: BTreeMap<String, RegionRole>,
    /// The regions that decline point-in-time recovery.
    pub without_recovery: BTreeSet<String>,
}

/// A change to a table's [`TableRegions`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are the region's name and its role")]
pub enum RegionChange {
    SetRole { region: String, role: RegionRole },
    WantRecovery { region: String },
    DeclineRecovery { region: String },
    Remove { region: String },
}

/// What a region is to a strongly consistent table, in the order in which regions should lead it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RegionRole {
    /// The replica that added the others.
    Home,
    /// Another replica.
    Replica,
    /// It votes and stores the items, but its routers do not serve them.
    Witness,
}

impl RegionRole {
    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            RegionRole::Home => "home",
            RegionRole::Replica => "replica",
            RegionRole::Witness => "witness",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<RegionRole> {
        [RegionRole::Home, RegionRole::Replica, RegionRole::Witness]
            .into_iter()
            .find(|role| role.name() == name)
    }
}

#[doc(hidden)]
impl TableRow {
    /// The regions by name; none unless the table is strongly consistent.
    pub fn region_roles(&self) -> impl Iterator<Item = (RegionRole, &str)> {
        self.regions.roles.iter().map(|(region, role)| (*role, region.as_str()))
    }

    /// A region's role.
    pub fn region_role(&self, region: &str) -> Option<RegionRole> {
        self.regions.roles.get(region).copied()
    }

    /// The first `usable` zone that should lead: the leader zone, the home region, or the replica beside a witness.
    pub fn preferred_zone(&self, usable: impl Fn(&str) -> bool) -> Option<&str> {
        let with = |wanted| self.region_roles().find(|(role, _)| *role == wanted).map(|(_, region)| region);
        let witness = with(RegionRole::Witness);
        let zones = [self.leader_zone(), with(RegionRole::Home), witness.and(with(RegionRole::Replica))];
        let mut zones = zones.into_iter().flatten().filter(|zone| Some(*zone) != witness);
        zones.clone().find(|zone| usable(zone)).or_else(|| zones.next())
    }
}

#[cfg(test)]
mod tests {
    use super::RegionRole::{Home, Replica, Witness};
    use super::*;
    use crate::catalogue::{LEADER_ZONE_TAG, schema};

    #[test]
    fn a_witness_is_never_the_preferred_zone() {
        let mut table = TableRow::new(crate::TableId(1), "orders", schema());
        assert_eq!(table.preferred_zone(|_| true), None);
        table.regions.roles.extend([("a".into(), Witness), ("b".into(), Replica), ("c".into(), Home)]);
        for (leader_zone, up, expected) in
            [("a", "abc", "c"), ("a", "ab", "b"), ("b", "abc", "b"), ("b", "ac", "c"), ("b", "a", "b")]
        {
            table.tags.insert(LEADER_ZONE_TAG.to_owned(), leader_zone.to_owned());
            assert_eq!(table.preferred_zone(|zone| up.contains(zone)), Some(expected));
        }
    }
}
