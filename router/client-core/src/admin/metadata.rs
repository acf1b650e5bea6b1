//! Operator queries to metadata servers: their state, and the route of a key.

use crate::client::Client;
use crate::erased::{AnyMessage, BoxFuture};
use crate::limits::CONNECT_HEAD_START;
use crate::transport::exchange::call_once;
use crate::transport::race::first;
use evenkeel_caller::{Error, Target, Transport};
use evenkeel_model::ShardId;
use evenkeel_model::cold::IndirectSort;
use evenkeel_wire::message::{
    AskMetadata, LookUps, Lookup, LookupResponse, LookupTarget, MetadataServer, MetadataState,
    PartitionLocation,
};
use evenkeel_wire::{Frame, Kind, decode};

/// The state of a metadata server or another shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetadataReport {
    /// Where it is.
    pub server: MetadataServer,
    /// Its state, or the error.
    pub state: Result<MetadataState, String>,
}

#[doc(hidden)]
impl Client {
    /// Fetches the state of every metadata server listed by a node. Connected nodes are asked first, and an
    /// unresponsive one does not block the next.
    pub async fn metadata_servers(&self) -> Result<Vec<MetadataReport>, Error> {
        let inner = self.inner();
        let nodes = inner.links.dialer().nodes();
        let mut cores: Vec<Target> = nodes.iter().filter_map(|node| Target::of(node, ShardId(0))).collect();
        cores.sort_indirect_by_key(|core| (!inner.links.is_up(core), !inner.is_usable(core)));
        let calls = cores.into_iter().map(|core| async move { self.metadata_state(&at(&core)).await });
        match first(calls.collect(), CONNECT_HEAD_START).await {
            Ok(state) => self.metadata_reports(state.servers).await,
            Err(mut failures) => {
                let reason = failures.pop().unwrap_or_else(|| "no node is known".to_owned());
                Err(Error::unavailable(format!(
                    "cannot get the metadata server list from any node: {reason}"
                )))
            }
        }
    }

    /// Fetches the state of every shard, metadata server or not. Each includes its count of item requests.
    pub async fn metadata_on_cores(&self) -> Result<Vec<MetadataReport>, Error> {
        let nodes = self.inner().links.dialer().nodes();
        let cores =
            nodes.iter().flat_map(|node| (0..node.shards).map(move |shard| Target::of(node, ShardId(shard))));
        self.metadata_reports(cores.flatten().map(|core| at(&core)).collect()).await
    }

    /// A metadata server's route for an encoded key, if it has one.
    pub async fn whereabouts(
        &self,
        server: &MetadataServer,
        table: &str,
        key: &[u8],
    ) -> Result<Option<PartitionLocation>, String> {
        let asked = vec![Lookup { table, sought: LookupTarget::Owner, key }];
        let frame =
            self.query_server(server, &LookUps { is_sure: false, asked }, Kind::LookupResponse).await?;
        let reply = decode::<LookupResponse>(&frame).map_err(|error| error.to_string())?;
        Ok(reply.answers.first().and_then(|answer| answer.route.as_ref()).map(PartitionLocation::from))
    }

    /// Queries the servers concurrently and returns the reports in order.
    fn metadata_reports(
        &self,
        servers: Vec<MetadataServer>,
    ) -> BoxFuture<'_, Result<Vec<MetadataReport>, Error>> {
        Box::pin(async move {
            let ask = |server: MetadataServer| {
                let client = self.clone();
                evenkeel_tasks::spawn(async move {
                    let state = client.metadata_state(&server).await;
                    MetadataReport { server, state }
                })
            };
            let asked: Vec<_> = servers.into_iter().map(ask).collect();
            let mut reports = Vec::with_capacity(asked.len());
            for report in asked {
                reports.push(report.await.map_err(Error::internal)?);
            }
            Ok(reports)
        })
    }

    async fn metadata_state(&self, server: &MetadataServer) -> Result<MetadataState, String> {
        let frame = self.query_server(server, &AskMetadata {}, Kind::MetadataState).await?;
        decode::<MetadataState>(&frame).map(MetadataState::from).map_err(|error| error.to_string())
    }

    async fn query_server(
        &self,
        server: &MetadataServer,
        request: &dyn AnyMessage,
        wanted: Kind,
    ) -> Result<Frame, String> {
        let links = &self.inner().links;
        let link = match server.place {
            Some(place) => {
                let fallback = || Target { place, address: server.address.as_str().into(), zone: "".into() };
                links.link(&links.dialer().target(place).unwrap_or_else(fallback))
            }
            None => links.standalone(&server.address),
        };
        call_once(&link, request, wanted).await
    }
}

/// Addresses a shard as a metadata server.
fn at(core: &Target) -> MetadataServer {
    MetadataServer { address: core.address.to_string(), place: Some(core.place) }
}

#[cfg(test)]
mod tests {
    use crate::admin::tables::CreateTable;
    use crate::testing::Cluster;
    use evenkeel_model::{KeyType, NodeId};

    #[tokio::test]
    async fn every_server_and_shard_reports_its_state() {
        let cluster = Cluster::with_nodes(2);
        let client = cluster.client().await;
        client.create_table(CreateTable::with_keys("berths", ("port", KeyType::S), None)).await.unwrap();
        let servers = client.metadata_servers().await.unwrap();
        assert_eq!(servers.len(), 1, "{servers:?}");
        let state = servers[0].state.as_ref().unwrap();
        assert!(state.is_whole && state.tables == 1, "{state:?}");
        let cores = client.metadata_on_cores().await.unwrap();
        let nodes: Vec<_> =
            cores.iter().filter_map(|core| core.server.place).map(|place| place.node).collect();
        assert_eq!(nodes, [NodeId(1), NodeId(2)]);
        assert!(cores.iter().all(|core| core.state.is_ok()), "{cores:?}");

        let reply = client.whereabouts(&servers[0].server, "berths", b"").await.unwrap().unwrap();
        assert!(reply.lower.is_empty() && reply.copies.len() == 1, "{reply:?}");
        assert_eq!(client.whereabouts(&servers[0].server, "piers", b"").await, Ok(None));
        let refused = client.whereabouts(&cores[1].server, "berths", b"").await.unwrap_err();
        assert!(refused.contains("serves no metadata"), "{refused}");
    }
}
