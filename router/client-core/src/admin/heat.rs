//! A table's hot partitions and keys, and how they are being handled.

use crate::client::Client;
use crate::limits::PARTITIONS_ASKED_MAX;
use evenkeel_caller::{Cause, Error, Route};
use evenkeel_model::PartitionId;
use evenkeel_model::cold::IndirectSort;
use evenkeel_tasks::TaskSet;
use evenkeel_wire::message::AskHeat;
pub use evenkeel_wire::message::{Heat, HotKey, Remedy};
use evenkeel_wire::{Kind, decode};

/// The load on a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionHeat {
    /// The partition ID.
    pub partition: PartitionId,
    /// The inclusive lower bound, encoded.
    pub lower: Vec<u8>,
    /// The exclusive upper bound, encoded; `None` for the last partition.
    pub upper: Option<Vec<u8>>,
    /// The leader's report, or the error.
    pub heat: Result<Heat, String>,
}

#[doc(hidden)]
impl Client {
    /// Fetches the hottest keys from each of a table's partition leaders, in key order.
    pub async fn heat(&self, table: &str) -> Result<Vec<PartitionHeat>, Error> {
        if table.is_empty() {
            // The empty name is the catalogue's, which is not accessible.
            return Err(Error::TableNotFound { table: String::new() });
        }
        let id = self.describe_table(table).await?.id;
        let routes = self.inner().listed_partitions(Some(id), self.deadline()).await?;
        if routes.is_empty() {
            return Err(Error::TableInUse {
                cause: Cause::TableInUse,
                message: format!("table {table} has no partitions"),
            });
        }
        let mut calls = TaskSet::default();
        let mut found = Vec::with_capacity(routes.len());
        for route in routes {
            if calls.len() >= PARTITIONS_ASKED_MAX {
                found.extend(calls.join_next().await.transpose().map_err(Error::internal)?);
            }
            let client = self.clone();
            calls.spawn(async move { client.heat_of(route).await });
        }
        found.extend(calls.join_all().await);
        found.sort_indirect_by(|one: &PartitionHeat, other| one.lower.cmp(&other.lower));
        Ok(found)
    }

    /// Tries a partition's replicas in turn until the leader responds.
    async fn heat_of(&self, route: Route) -> PartitionHeat {
        let request = AskHeat { partition: route.partition, generation: route.generation };
        let mut heat = Err("it has no replicas".to_owned());
        for target in route.replicas.targets() {
            let answer = self.inner().call_replica(target, &request, Kind::Heat).await;
            heat = answer
                .and_then(|frame| decode::<Heat>(&frame).map(Heat::from).map_err(|error| error.to_string()));
            if heat.is_ok() {
                break;
            }
        }
        let Route { partition, lower, upper, .. } = route;
        PartitionHeat { partition, lower, upper, heat }
    }
}
