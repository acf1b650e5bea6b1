//! Node rows: each node's address, state and disk identity.

use super::reader::RowError;
use super::{Reader, integer, text};
use crate::ids::NodeId;
use crate::key::{KeyValue, collection_prefix};
use crate::place::NodeStatus;
use crate::value::{AttributeValue, Attributes};
use std::collections::BTreeSet;

const NODE: &str = "node";

/// A node that belongs to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeRow {
    /// Its id.
    pub id: NodeId,
    /// Its availability zone.
    pub zone: String,
    /// IP address or name.
    pub host: String,
    /// UDP port of its shard 0.
    pub port_base: u16,
    /// How many shards it has.
    pub shards: u16,
    /// Random id from when its disk was formatted. A node that returns with another disk has lost its promises and is
    /// rejected.
    pub store: u128,
    /// The node that it has replaced.
    pub replaces: Option<NodeId>,
    /// Its state. Brief unreachability is not persisted, so this is never [`NodeStatus::Suspect`].
    pub life: NodeStatus,
    /// When it entered that state, in Unix milliseconds; 0 if not recorded.
    pub since_ms: u64,
}

/// The nodes that were removed or replaced. A replaced node's own row does not record that.
pub fn removed_nodes<'a>(rows: impl IntoIterator<Item = &'a NodeRow>) -> BTreeSet<NodeId> {
    let mut removed = BTreeSet::new();
    for row in rows {
        removed.extend(row.replaces);
        if row.life == NodeStatus::Gone {
            removed.insert(row.id);
        }
    }
    removed
}

/// Key of a node's row.
pub fn node_key(id: NodeId) -> Vec<u8> {
    super::row_key(NODE, &format!("{:010}", id.0))
}

/// The common prefix of the keys of all nodes' rows.
pub fn nodes_prefix() -> Vec<u8> {
    collection_prefix(&KeyValue::S(NODE.to_owned()))
}

impl NodeRow {
    /// Encodes the row as an item.
    pub fn to_attributes(&self) -> Attributes {
        let mut pairs = vec![
            ("pk", text(NODE)),
            ("sk", text(&format!("{:010}", self.id.0))),
            ("id", integer(self.id.0.into())),
            ("zone", text(&self.zone)),
            ("host", text(&self.host)),
            ("port", integer(self.port_base.into())),
            ("shards", integer(self.shards.into())),
            ("store", AttributeValue::B(self.store.to_be_bytes().to_vec())),
            ("life", text(self.life.name())),
            ("since_ms", integer(self.since_ms)),
        ];
        if let Some(replaces) = self.replaces {
            pairs.push(("replaces", integer(replaces.0.into())));
        }
        pairs.into_iter().collect()
    }

    /// Decodes the row from an item.
    ///
    /// # Errors
    /// The first attribute that is absent or malformed.
    pub fn from_attributes(attributes: &Attributes) -> Result<NodeRow, RowError> {
        let row = Reader::new(attributes);
        let store = row.binary("store")?.try_into().map_err(|_| RowError { attribute: "store" })?;
        let status = |name: String| NodeStatus::from_name(&name).ok_or(RowError { attribute: "life" });
        Ok(NodeRow {
            id: NodeId(row.integer("id")?),
            zone: row.text("zone")?,
            host: row.text("host")?,
            port_base: row.integer("port")?,
            shards: row.integer("shards")?,
            store: u128::from_be_bytes(store),
            replaces: if row.has("replaces") { Some(NodeId(row.integer("replaces")?)) } else { None },
            // Rows of earlier builds lack both.
            life: row.has("life").then(|| row.text("life").and_then(status)).transpose()?.unwrap_or_default(),
            since_ms: row.integer_if_any("since_ms")?.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row() -> NodeRow {
        NodeRow {
            id: NodeId(3),
            zone: "a".to_owned(),
            host: "::1".to_owned(),
            port_base: 7101,
            shards: 4,
            store: 5 << 100,
            replaces: None,
            life: NodeStatus::Up,
            since_ms: 0,
        }
    }

    #[test]
    fn node_rows_round_trip_and_have_their_prefix() {
        let later = NodeRow {
            replaces: Some(NodeId(1)),
            life: NodeStatus::Draining,
            since_ms: 1_700_000_000_123,
            ..row()
        };
        for row in [row(), later] {
            assert_eq!(NodeRow::from_attributes(&row.to_attributes()), Ok(row));
        }
        assert!(node_key(NodeId(3)).starts_with(&nodes_prefix()));
    }

    #[test]
    fn a_node_of_an_earlier_build_is_up() {
        let mut old = row().to_attributes().into_vec();
        old.retain(|attribute| !["life", "since_ms"].contains(&attribute.name.as_str()));
        assert_eq!(NodeRow::from_attributes(&Attributes::new(old)), Ok(row()));
    }
}
