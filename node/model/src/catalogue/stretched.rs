//! Stretched clusters, whose three zones are regions, and their tables with `MultiRegionConsistency=STRONG`.
//!
//! Every table of such a cluster is stored in all regions, so a replica is only a role. Roles are kept in internal tags,
//! which all releases preserve. The API can neither write nor list them.

use super::{SecurityRow, TableRow};

/// The security setting that declares a cluster stretched. Its value is the regions, separated by commas.
pub const STRETCHED_SETTING: &str = "region/stretched";
/// The regions of a stretched cluster.
pub const REGION_COUNT: usize = 3;

const INTERNAL_PREFIX: &str = "evenkeel#";
const ROLE_PREFIX: &str = "evenkeel#role#";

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
    const NAMES: [(RegionRole, &str); 3] =
        [(RegionRole::Home, "home"), (RegionRole::Replica, "replica"), (RegionRole::Witness, "witness")];

    /// Its name.
    pub fn name(self) -> &'static str {
        RegionRole::NAMES[self as usize].1
    }

    /// The tag that gives a region this role.
    pub fn tag(self, region: &str) -> (String, String) {
        (format!("{ROLE_PREFIX}{region}"), self.name().to_owned())
    }
}

/// The regions in the setting's row.
pub fn declared_regions(row: &SecurityRow) -> Vec<String> {
    String::from_utf8_lossy(&row.value).split(',').map(str::to_owned).collect()
}

/// Whether a tag belongs to this module.
pub fn is_internal_tag(key: &str) -> bool {
    key.starts_with(INTERNAL_PREFIX)
}

/// The key of the tag by which a replica declines point-in-time recovery.
pub fn no_recovery_tag(region: &str) -> String {
    format!("{INTERNAL_PREFIX}no-recovery#{region}")
}

#[doc(hidden)]
impl TableRow {
    /// The tags that users have set.
    pub fn user_tags(&self) -> impl Iterator<Item = (&String, &String)> {
        self.tags.iter().filter(|(key, _)| !is_internal_tag(key))
    }

    /// The regions by name; none unless the table is strongly consistent.
    pub fn region_roles(&self) -> impl Iterator<Item = (RegionRole, &str)> {
        self.tags.iter().filter_map(|(key, value)| {
            let region = key.strip_prefix(ROLE_PREFIX)?;
            Some((RegionRole::NAMES.iter().find(|(_, name)| name == value)?.0, region))
        })
    }

    /// A region's role.
    pub fn region_role(&self, region: &str) -> Option<RegionRole> {
        self.region_roles().find(|(_, name)| *name == region).map(|(role, _)| role)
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
        table.tags.extend([Witness.tag("a"), Replica.tag("b"), Home.tag("c")]);
        for (leader_zone, up, expected) in
            [("a", "abc", "c"), ("a", "ab", "b"), ("b", "abc", "b"), ("b", "ac", "c"), ("b", "a", "b")]
        {
            table.tags.insert(LEADER_ZONE_TAG.to_owned(), leader_zone.to_owned());
            assert_eq!(table.preferred_zone(|zone| up.contains(zone)), Some(expected));
        }
        assert_eq!(table.user_tags().count(), 1);
    }
}
