//! Security settings: named values that nodes and routers watch, like users.
//!
//! | name | scope |
//! |---|---|
//! | `user/NAME/…` | a user; deleted with it |
//! | `table/ID/…` | a table; deleted with it |
//! | `region/…` | [pairings](super::pairing) |
//! | `quota/TABLE` | a [table's name](super::quotas) |
//! | any other | the cluster |

use super::pairing::{Pairings, STRETCHED_SETTING, declared_regions};
use super::reader::RowError;
use super::{Reader, integer, row_key, text};
use crate::cold::CollectByInsert;
use crate::ids::TableId;
use crate::item::ItemView;
use crate::key::{KeyValue, collection_prefix, sort_prefix};
use crate::value::{AttributeValue, Attributes};
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

const SECURITY: &str = "security";
/// The row whose presence switches enforcement on.
pub const ENFORCEMENT: &str = "enforcement";
/// The row whose presence records that the operator accepts one replica on several nodes.
pub const SINGLE_REPLICA: &str = "single-replica";

/// A security setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecurityRow {
    /// Its name.
    pub name: String,
    /// Increases with each change; close to its time in Unix milliseconds.
    pub revision: u64,
    /// Its value, whose encoding depends on the name.
    pub value: Vec<u8>,
}

/// A snapshot of all security settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityRows {
    rows: BTreeMap<String, SecurityRow>,
    pairings: Arc<Pairings>,
    stretched_regions: Vec<String>,
}

/// Key of a setting's row.
pub fn security_key(name: &str) -> Vec<u8> {
    row_key(SECURITY, name)
}

/// The common prefix of the keys of all settings.
pub fn security_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(SECURITY.to_owned()))
}

/// The common prefix of the keys of the settings whose names begin with `start`.
pub fn security_prefix_of(start: &str) -> Vec<u8> {
    sort_prefix(&KeyValue::S(SECURITY.to_owned()), &KeyValue::S(start.to_owned()))
}

/// The name of a user's setting.
pub fn user_security_name(user: &str, part: &str) -> String {
    format!("user/{user}/{part}")
}

/// The name of a table's setting.
pub fn table_security_name(table: TableId, part: &str) -> String {
    format!("table/{}/{part}", table.0)
}

/// The user and the part in a setting's name.
pub fn split_user_security_name(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("user/")?.split_once('/')
}

/// The table and the part in a setting's name.
pub fn split_table_security_name(name: &str) -> Option<(TableId, &str)> {
    let (id, part) = name.strip_prefix("table/")?.split_once('/')?;
    Some((TableId(id.parse().ok()?), part))
}

impl SecurityRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        Attributes::from_iter([
            ("pk", text(SECURITY)),
            ("sk", text(&self.name)),
            ("revision", integer(self.revision)),
            ("value", AttributeValue::B(self.value.clone())),
        ])
    }

    /// Decodes the row.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<SecurityRow, RowError> {
        let row = Reader::new(attributes);
        Ok(SecurityRow {
            name: row.text("sk")?,
            revision: row.integer("revision")?,
            value: row.binary("value")?,
        })
    }

    /// Decodes the row from a stored item.
    pub fn from_item(item: &[u8]) -> Option<SecurityRow> {
        SecurityRow::from_attributes(&ItemView::parse(item).ok()?.to_attributes()).ok()
    }
}

impl SecurityRows {
    /// The setting of this name.
    pub fn get(&self, name: &str) -> Option<&SecurityRow> {
        self.rows.get(name)
    }

    /// The settings whose names have this prefix, by name.
    pub fn with_prefix<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a SecurityRow> {
        let rest = self.rows.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        rest.map(|(_, row)| row).take_while(move |row| row.name.starts_with(prefix))
    }

    /// Whether certificate roles and bucket permissions are enforced.
    pub fn is_enforced(&self) -> bool {
        self.rows.contains_key(ENFORCEMENT)
    }

    /// The cluster's region name, its gateways and the regions that it is paired with.
    pub fn pairings(&self) -> &Arc<Pairings> {
        &self.pairings
    }

    /// The regions that the cluster's zones are, by name. There are none unless it is stretched.
    pub fn stretched_regions(&self) -> &[String] {
        &self.stretched_regions
    }
}

impl FromIterator<SecurityRow> for SecurityRows {
    fn from_iter<I: IntoIterator<Item = SecurityRow>>(rows: I) -> SecurityRows {
        let rows = rows.into_iter().map(|row| (row.name.clone(), row)).collect_by_insert();
        let mut all = SecurityRows { rows, ..SecurityRows::default() };
        all.pairings = Arc::new(Pairings::from_rows(&all));
        all.stretched_regions = all.get(STRETCHED_SETTING).map(declared_regions).unwrap_or_default();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::item::encode_item;

    #[test]
    fn a_users_prefix_excludes_users_with_longer_names() {
        let row = |user| SecurityRow { name: user_security_name(user, "a/b"), revision: 7, value: vec![0] };
        let rows = SecurityRows::from_iter(["an", "ann", "anna"].map(row));
        let start = user_security_name("ann", "");
        assert!(rows.with_prefix(&start).eq([&row("ann")]));
        let is_within = |user| security_key(&row(user).name).starts_with(&security_prefix_of(&start));
        assert_eq!(["an", "ann", "anna"].map(is_within), [false, true, false]);
        assert_eq!(SecurityRow::from_item(&encode_item(&row("ann").to_attributes())), Some(row("ann")));
    }
}
