//! The internal tags that hold a table's [regions](crate::catalogue::stretched::TableRegions). Rows store them among the users' tags, and
//! requests change them as tags. The DynamoDB API can neither write nor list them.

use super::{Part, TAGS};
use crate::catalogue::TableRow;
use crate::catalogue::stretched::{RegionChange, RegionRole, TableRegions};
use crate::value::{Attribute, AttributeValue, Attributes};
use std::collections::BTreeMap;

const INTERNAL_PREFIX: &str = "evenkeel#";
const ROLE_PREFIX: &str = "evenkeel#role#";
const NO_RECOVERY_PREFIX: &str = "evenkeel#no-recovery#";

/// Whether a tag key is reserved for Evenkeel.
pub fn is_internal_tag(key: &str) -> bool {
    key.starts_with(INTERNAL_PREFIX)
}

fn role_key(region: &str) -> String {
    format!("{ROLE_PREFIX}{region}")
}

/// The key of the tag by which a region declines point-in-time recovery.
pub fn no_recovery_tag(region: &str) -> String {
    format!("{NO_RECOVERY_PREFIX}{region}")
}

impl RegionRole {
    /// The tag that gives a region this role.
    pub fn tag(self, region: &str) -> (String, String) {
        (role_key(region), self.name().to_owned())
    }

    /// The role and the region in such a tag.
    pub fn from_tag<'a>(key: &'a str, value: &str) -> Option<(RegionRole, &'a str)> {
        Some((RegionRole::from_name(value)?, key.strip_prefix(ROLE_PREFIX)?))
    }
}

#[doc(hidden)]
impl TableRow {
    /// The users' tags and the internal ones, as they are stored.
    pub fn stored_tags(&self) -> BTreeMap<String, String> {
        let mut tags = self.tags.clone();
        for (key, value) in self.unknown.of(&Part::Tags) {
            if let AttributeValue::S(value) = value {
                tags.insert(key.to_owned(), value.clone());
            }
        }
        tags.extend(self.regions.roles.iter().map(|(region, role)| role.tag(region)));
        for region in &self.regions.without_recovery {
            tags.insert(no_recovery_tag(region), String::new());
        }
        tags
    }

    /// Replaces the tags and the regions with those in the stored form.
    pub fn set_stored_tags(&mut self, stored: BTreeMap<String, String>) {
        self.tags.clear();
        self.regions = TableRegions::default();
        let mut unknown = Vec::new();
        for (key, value) in stored {
            if !is_internal_tag(&key) {
                self.tags.insert(key, value);
            } else if let Some((role, region)) = RegionRole::from_tag(&key, &value) {
                self.regions.roles.insert(region.to_owned(), role);
            } else if let Some(region) = key.strip_prefix(NO_RECOVERY_PREFIX).filter(|_| value.is_empty()) {
                self.regions.without_recovery.insert(region.to_owned());
            } else {
                unknown.push(Attribute { name: key, value: AttributeValue::S(value) });
            }
        }
        self.unknown.set(Part::Tags, Attributes::new(unknown));
    }

    /// Applies the tag changes of a request, including any encoded [`RegionChange`].
    pub fn change_tags<'a>(
        &mut self,
        removed: impl IntoIterator<Item = &'a str>,
        set: impl IntoIterator<Item = (String, String)>,
    ) {
        let mut tags = self.stored_tags();
        for key in removed {
            tags.remove(key);
        }
        tags.extend(set);
        self.set_stored_tags(tags);
    }

    /// Reduces a stored row's tags to what routing needs, which is the witness. The rest may take many kilobytes.
    pub fn retain_routing_tags(row: &mut Vec<Attribute>) {
        let is_witness = |tag: &Attribute| match &tag.value {
            AttributeValue::S(value) => {
                matches!(RegionRole::from_tag(&tag.name, value), Some((RegionRole::Witness, _)))
            }
            _ => false,
        };
        row.retain_mut(|attribute| match &mut attribute.value {
            AttributeValue::M(tags) if attribute.name == TAGS => {
                tags.retain(is_witness);
                !tags.is_empty()
            }
            _ => true,
        });
    }
}

impl RegionChange {
    /// Adds the change to the tags that a request sets and removes.
    pub fn encode(&self, set: &mut Vec<(String, String)>, removed: &mut Vec<String>) {
        match self {
            RegionChange::SetRole { region, role } => set.push(role.tag(region)),
            RegionChange::WantRecovery { region } => removed.push(no_recovery_tag(region)),
            RegionChange::DeclineRecovery { region } => set.push((no_recovery_tag(region), String::new())),
            RegionChange::Remove { region } => removed.extend([no_recovery_tag(region), role_key(region)]),
        }
    }
}
