//! Which partitions and keys of a table take the most, and what is done about it.

use crate::client::Client;
use crate::limits::PARTITIONS_ASKED_MAX;
use evenkeel_caller::{Error, Route};
use evenkeel_model::PartitionId;
use evenkeel_wire::message::AskHeat;
pub use evenkeel_wire::message::{Heat, HotKey, Remedy};
use evenkeel_wire::{Kind, decode};
use tokio::task::JoinSet;

/// A partition, and what it has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionHeat {
    /// Which one.
    pub partition: PartitionId,
    /// The least encoded key that it owns.
    pub lower: Vec<u8>,
    /// The least encoded key behind it; nothing for the last partition.
    pub upper: Option<Vec<u8>>,
    /// What its leader says, or why nobody says anything.
    pub heat: Result<Heat, String>,
}

impl Client {
    /// Asks the leaders of a table's partitions which keys take the most. The partitions come in the order of their keys.
    ///
    /// # Errors
    /// [`Error::TableNotFound`], [`Error::TableInUse`], and failures to read the catalogue.
    pub async fn heat(&self, table: &str) -> Result<Vec<PartitionHeat>, Error> {
        if table.is_empty() {
            // The catalogue has an empty name, under which nobody may ask for it.
            return Err(Error::TableNotFound { table: String::new() });
        }
        let id = self.describe_table(table).await?.id;
        let routes = self.inner().listed_partitions(Some(id), self.deadline()).await?;
        if routes.is_empty() {
            return Err(Error::TableInUse { message: format!("table {table} has no partitions") });
        }
        let (mut asked, mut found) = (JoinSet::new(), Vec::with_capacity(routes.len()));
        for route in routes {
            if asked.len() >= PARTITIONS_ASKED_MAX {
                found.extend(asked.join_next().await.transpose().map_err(Error::internal)?);
            }
            let client = self.clone();
            asked.spawn(async move { client.heat_of(route).await });
        }
        found.extend(asked.join_all().await);
        found.sort_by(|one: &PartitionHeat, other| one.lower.cmp(&other.lower));
        Ok(found)
    }

    /// Asks the replicas of a partition one after the other, until the one that leads answers.
    async fn heat_of(&self, route: Route) -> PartitionHeat {
        let question = AskHeat { partition: route.partition, generation: route.generation };
        let mut heat = Err("it has no replicas".to_owned());
        for target in route.replicas.targets() {
            let answer = self.inner().ask_replica(target, &question, Kind::Heat).await;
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
