//! Everything that the [findings](crate::findings) rest on.

use crate::encryption::EncryptionReport;
use crate::names::NodeNames;
use crate::traffic::Traffic;
use evenkeel_client_core::global_tables::GlobalTableRow;
use evenkeel_client_core::health::{self, ClusterHealth, Problems, QuotaUsage, Restorable, WaitCause};
use evenkeel_client_core::{Client, ClusterState, CoreArchive, Error, MetadataReport, NodeVersions};
use evenkeel_model::catalogue::SINGLE_REPLICA;
use evenkeel_process::system::now_ms;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Mutex;

/// A reader that polls asks every shard at most this often.
const SURVEY_INTERVAL: Duration = Duration::from_secs(15);

/// The state of a cluster whose catalogue responds.
#[derive(Default)]
pub struct Facts {
    pub state: ClusterState,
    /// Out-of-sync replicas, failing jobs and stuck transactions.
    pub problems: Problems,
    pub names: NodeNames,
    pub waits: Vec<(Option<WaitCause>, String)>,
    pub servers: Vec<MetadataReport>,
    pub restorable: Restorable,
    pub global_tables: Vec<GlobalTableRow>,
    pub traffic: Traffic,
    pub quotas: Vec<QuotaUsage>,
    pub survey: Arc<Survey>,
    pub accepts_single_replica: bool,
    /// The routers without the archive that point-in-time recovery needs.
    pub routers_unable_to_restore: Vec<String>,
    pub now_ms: u64,
}

/// What takes a request to each node or shard.
#[derive(Default)]
pub struct Survey {
    pub versions: Vec<NodeVersions>,
    pub archive: Vec<CoreArchive>,
    pub encryption: EncryptionReport,
}

#[derive(Default)]
pub struct FactReader {
    last_survey: Mutex<Option<(Instant, Arc<Survey>)>>,
}

impl FactReader {
    /// With `is_thorough`, the restorable times are current to the moment and come with their gaps.
    ///
    /// # Errors
    /// The catalogue does not respond, or the client may not monitor the cluster.
    pub async fn read(&self, client: &Client, is_thorough: bool) -> Result<Facts, Error> {
        let ClusterHealth { state, problems, .. } = health::describe(client).await?;
        let (servers, names, traffic, others) = tokio::join!(
            client.metadata_servers(),
            NodeNames::read(client),
            Traffic::read(client, &state),
            async {
                tokio::try_join!(
                    health::waits(client),
                    health::restorable(client, is_thorough),
                    client.global_tables(),
                    client.security_rows(),
                    self.survey(client)
                )
            }
        );
        let (waits, restorable, global_tables, security, survey) = others?;
        let mut routers_unable_to_restore = Vec::from_iter(traffic.routers_without_archive.iter().cloned());
        // Nodes of release 0.4.0 do not tell a console.
        if !routers_unable_to_restore.is_empty() && !health::has_recovery(client).await.unwrap_or(false) {
            routers_unable_to_restore.clear();
        }
        Ok(Facts {
            state,
            problems,
            names,
            waits,
            servers: servers.unwrap_or_default(),
            restorable,
            global_tables,
            traffic,
            quotas: health::quota_usage(client, &security).await?,
            survey,
            accepts_single_replica: security.get(SINGLE_REPLICA).is_some(),
            routers_unable_to_restore,
            now_ms: now_ms(),
        })
    }

    async fn survey(&self, client: &Client) -> Result<Arc<Survey>, Error> {
        let mut last = self.last_survey.lock().await;
        if let Some((_, survey)) = last.as_ref().filter(|(at, _)| at.elapsed() < SURVEY_INTERVAL) {
            return Ok(survey.clone());
        }
        let (versions, archive, encryption) = tokio::try_join!(
            client.admin().node_versions(),
            client.archive_states(),
            EncryptionReport::read(client)
        )?;
        let survey = Arc::new(Survey { versions, archive, encryption });
        *last = Some((Instant::now(), survey.clone()));
        Ok(survey)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use evenkeel_client_core::{ClusterState, NodeAddress, NodeState, ShardLoad};
    use evenkeel_model::{NodeId, NodeStatus};

    pub fn node(id: u32, zone: &str, life: NodeStatus, copies: u64) -> NodeState {
        let zone = zone.to_owned();
        let host = format!("db{id}");
        let address = NodeAddress { id: NodeId(id), zone, host, port_base: 7101, shards: 2 };
        NodeState { address, life, life_ms: None, silent_ms: 0, copies, load: ShardLoad::default() }
    }

    pub fn state(nodes: Vec<NodeState>) -> ClusterState {
        ClusterState { nodes, copies_wanted: 3, partitions: [0, 0, 0, 7], ..ClusterState::default() }
    }
}
