//! Lists partitions and nodes from the catalogue, on demand, for operators. Item requests use look-ups instead.

use crate::client::Inner;
use crate::erased::BoxFuture;
use crate::routing::catalogue::of_table;
use evenkeel_caller::{Error, Route, Target};
use evenkeel_model::catalogue::{NodeRow, PartitionRow, nodes_prefix, partitions_prefix, removed_nodes};
use evenkeel_model::cold::SortedMap;
use evenkeel_model::{PartitionId, TableId};
use evenkeel_wire::message::NodeAddress;
use tokio::time::Instant;

impl Inner {
    /// All nodes, including removed ones, which partitions list until their replicas are rebuilt.
    pub(crate) fn listed_nodes(&self, deadline: Instant) -> BoxFuture<'_, Result<Vec<NodeAddress>, Error>> {
        Box::pin(async move { Ok(self.addresses_of(self.node_rows(deadline).await?)) })
    }

    /// The nodes that were neither removed nor replaced.
    pub(crate) async fn current_nodes(&self, deadline: Instant) -> Result<Vec<NodeAddress>, Error> {
        let rows = self.node_rows(deadline).await?;
        let removed = removed_nodes(&rows);
        let mut nodes = self.addresses_of(rows);
        nodes.retain(|node| !removed.contains(&node.id));
        Ok(nodes)
    }

    async fn node_rows(&self, deadline: Instant) -> Result<Vec<NodeRow>, Error> {
        Ok(self.read_rows(nodes_prefix(), None, deadline, NodeRow::from_attributes).await?.0)
    }

    /// Merges catalogue rows with the addresses reported by nodes, which are newer and take precedence.
    fn addresses_of(&self, rows: Vec<NodeRow>) -> Vec<NodeAddress> {
        let mut nodes = self.links.dialer().nodes();
        for NodeRow { id, zone, host, port_base, shards, .. } in rows {
            match nodes.iter_mut().find(|node| node.id == id) {
                // A node that has just started may not know the shard counts of the others.
                Some(node) => node.shards = node.shards.max(shards),
                None => nodes.push(NodeAddress { id, zone, host, port_base, shards }),
            }
        }
        nodes
    }

    /// The partitions of one or all tables, sorted by table and key. Omits those on unlisted nodes.
    pub(crate) fn listed_partitions(
        &self,
        table: Option<TableId>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<Route>, Error>> {
        Box::pin(async move {
            let filter = table.map(of_table);
            let convert = PartitionRow::from_attributes;
            let (rows, _) = self.read_rows(partitions_prefix(), filter.as_deref(), deadline, convert).await?;
            let nodes = self.listed_nodes(deadline).await?;
            let mut routes = SortedMap::new();
            for row in rows {
                if let Some(route) = Route::of_row(row, |place| Target::find(&nodes, place)) {
                    // Rows are in ID order. After a concurrent split, the left child comes later with the same lower bound.
                    routes.insert((route.table, route.lower.clone()), route);
                }
            }
            if table.is_none() && !routes.values().any(|route| route.partition == PartitionId::CATALOGUE) {
                let catalogue = self.catalogue(None).await?;
                routes.insert((catalogue.table, Vec::new()), Route::clone(&catalogue));
            }
            Ok(routes.into_values().collect())
        })
    }
}
