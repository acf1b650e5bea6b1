//! The in-memory cluster's route responses, for clients and metadata servers.

use super::data::Partition;
use super::items::{Answer, invalid};
use super::nodes::IncomingRequest;
use evenkeel_caller::lock;
use evenkeel_model::{PartitionId, ShardAddr, ShardId, Slot};
use evenkeel_wire::message::{
    AskLed, CompareMaps, LedResponse, LookUps, MetadataServer, MetadataState, NodeAddress, PartitionLocation,
};
use evenkeel_wire::{Cause, Refusal, decode};
use std::ops::Bound;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum look-ups per request.
const LOOKUPS_MAX: usize = 256;
/// Maximum groups per response.
const LED_MAX: usize = 64;

impl IncomingRequest {
    pub(super) fn look_up(&self) -> Answer {
        let asked = decode::<LookUps>(self.frame()).map_err(invalid)?;
        let count = asked.asked.len();
        if count > LOOKUPS_MAX {
            return Err(invalid(format_args!(
                "{count} lookups in one message exceed the limit of {LOOKUPS_MAX}"
            )));
        }
        let mut data = lock(&self.state().data);
        if !data.servers.contains(&self.node()) {
            return Err(Refusal::new(Cause::Unsupported, "this node serves no metadata"));
        }
        data.asked.entry(self.node()).or_default().look_ups += count as u64;
        Ok(self.reply(&data.map.look_up(asked)))
    }

    /// The next page of the partitions that this node leads.
    pub(super) fn led(&self) -> Answer {
        let AskLed { turn, .. } = decode::<AskLed>(self.frame()).map_err(invalid)?.into();
        let data = lock(&self.state().data);
        let behind = data.partitions.range((Bound::Excluded(turn), Bound::Unbounded));
        let leads_here = |partition: &&Partition| partition.row.replicas[0].place.node == self.node();
        let here = behind.map(|(_, partition)| partition).filter(leads_here);
        let groups: Vec<PartitionLocation> = here.take(LED_MAX).map(Partition::location).collect();
        // Wrap around after the last one.
        let last = groups.last().filter(|_| groups.len() == LED_MAX);
        let turn = last.map_or(PartitionId::CATALOGUE, |last| last.word.partition);
        Ok(self.reply(&LedResponse { incarnation: 1, upto: *self.state().applied.borrow(), turn, groups }))
    }

    pub(super) async fn compare_maps(&self) -> Answer {
        let asked = CompareMaps::from(decode::<CompareMaps>(self.frame()).map_err(invalid)?);
        let deadline = Instant::now() + Duration::from_micros(self.frame().header.timeout_us) / 2;
        let mut applied = self.state().applied.subscribe();
        loop {
            let slot = Slot(*applied.borrow_and_update());
            let compared = lock(&self.state().data).map.compare(&asked, slot);
            let is_equal = compared.differing.is_empty() && compared.told.is_empty();
            if !(asked.waits && is_equal) || timeout_at(deadline, applied.changed()).await.is_err() {
                return Ok(self.reply(&compared));
            }
        }
    }

    pub(super) fn metadata_state(&self) -> Answer {
        let data = lock(&self.state().data);
        let server = |node: &NodeAddress| MetadataServer {
            address: format!("{}:{}", node.host, node.port_base),
            place: Some(ShardAddr { node: node.id, shard: ShardId(0) }),
        };
        let servers = data.nodes.iter().filter(|node| data.servers.contains(&node.id));
        let asked = data.asked.get(&self.node()).copied().unwrap_or_default();
        Ok(self.reply(&MetadataState {
            servers: servers.map(server).collect(),
            is_whole: data.servers.contains(&self.node()),
            slot: Slot(*self.state().applied.borrow()),
            tables: data.map.table_count() as u64,
            partitions: data.map.partition_count() as u64,
            partition_bytes: data.map.partition_bytes() as u64,
            look_ups: asked.look_ups,
            requests: asked.requests,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::tables::CreateTable;
    use crate::client::Client;
    use crate::testing::Cluster;
    use evenkeel_caller::Target;
    use evenkeel_metadata::{Comparison, Map};
    use evenkeel_model::{KeyType, NodeId};
    use evenkeel_wire::message::{AskMetadata, MapPart, MapsCompared};
    use evenkeel_wire::{Frame, Kind, Message};

    async fn call<M: Message + Sync>(
        client: &Client,
        node: &NodeAddress,
        question: &M,
        answer: Kind,
    ) -> Frame {
        client.inner().call_replica(&Target::of(node, ShardId(0)).unwrap(), question, answer).await.unwrap()
    }

    fn berths(name: &str) -> CreateTable {
        CreateTable::with_keys(name, ("port", KeyType::S), None)
    }

    #[tokio::test]
    async fn a_map_syncs_with_the_cluster_and_learns_leaders() {
        let cluster = Cluster::with_nodes(2);
        let client = cluster.client().await;
        let nodes = cluster.data().nodes.clone();
        client.create_table(berths("north")).await.unwrap();
        let mut map = Map::new();
        for part in [MapPart::Rows, MapPart::Routes, MapPart::Words] {
            let mut comparison = Comparison::new(part);
            while let Some(question) = comparison.question(&map, false) {
                let frame = call(&client, &nodes[0], &question, Kind::MapsCompared).await;
                comparison.take(&mut map, &MapsCompared::from(decode::<MapsCompared>(&frame).unwrap()));
            }
        }
        assert_eq!((map.table_count(), map.partition_count(), map.nodes().count()), (1, 4, 2));

        for node in &nodes {
            let frame = call(&client, node, &AskLed::default(), Kind::LedResponse).await;
            let LedResponse { groups, turn, .. } = decode::<LedResponse>(&frame).unwrap().into();
            assert_eq!((groups.len(), turn), (2, PartitionId::CATALOGUE));
            assert!(groups.iter().all(|group| group.copies[0].node == node.id && map.merge_route(group)));
        }
        let question = Comparison::new(MapPart::Rows).question(&map, true).unwrap();
        let (frame, created) = tokio::join!(
            call(&client, &nodes[0], &question, Kind::MapsCompared),
            client.create_table(berths("south"))
        );
        let compared = MapsCompared::from(decode::<MapsCompared>(&frame).unwrap());
        assert_eq!((created.is_ok(), compared.told.len()), (true, 1), "it waited for the second table");
    }

    #[tokio::test]
    async fn nodes_report_metadata_servers_and_lookup_counts() {
        let cluster = Cluster::with_nodes(2);
        let client = cluster.client().await;
        let nodes = cluster.data().nodes.clone();
        client.create_table(berths("north")).await.unwrap();
        let frame = call(&client, &nodes[1], &AskMetadata {}, Kind::MetadataState).await;
        let state = MetadataState::from(decode::<MetadataState>(&frame).unwrap());
        let place = Some(ShardAddr { node: NodeId(1), shard: ShardId(0) });
        assert_eq!(state.servers, [MetadataServer { address: cluster.seed(0), place }]);
        assert_eq!((state.is_whole, state.tables, state.partitions, state.requests), (false, 1, 4, 0));
    }
}
