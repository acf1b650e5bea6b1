//! How a server knows the users who may look at its admin endpoint: by a client of its own cluster.

use evenkeel_client::{Client, ClientConfig, ClientTls, TlsFiles};
use evenkeel_node::config::NodeEntry;
use evenkeel_process::TlsSection;
use evenkeel_process::config::{cluster_id, in_url};
use evenkeel_router::visitors::Followed;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Pause after no node has answered, this one included.
const PAUSE: Duration = Duration::from_secs(1);

/// The cluster of a server, as its file names it.
pub struct Cluster {
    /// 32 hexadecimal digits; nothing if any cluster will do.
    pub id: Option<String>,
    /// `host:port` of shards that may be asked.
    pub seeds: Vec<String>,
    /// The server's own identity.
    pub tls: TlsSection,
}

impl Cluster {
    /// The cluster of these nodes.
    pub fn of_nodes(id: &str, nodes: &[NodeEntry], tls: &TlsSection) -> Cluster {
        let seeds = nodes.iter().map(|node| format!("{}:{}", in_url(&node.host), node.port)).collect();
        Cluster { id: Some(id.to_owned()), seeds, tls: tls.clone() }
    }
}

/// Follows the users of a cluster from when a node of it answers. `file` is where the configuration stands.
pub async fn follow(file: PathBuf, cluster: Cluster, users: Followed) {
    loop {
        match connect(&file, &cluster).await {
            Ok(client) => {
                // Nobody else sets it.
                let _ = users.set(client);
                return;
            }
            // Whatever is wrong with its files, the server says so itself.
            Err(error) => tracing::debug!("users are not loaded yet: {error}"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn connect(file: &Path, cluster: &Cluster) -> Result<Client, Box<dyn Error + Send + Sync>> {
    let TlsSection { ca, certificate, key } = cluster.tls.clone();
    let tls = ClientTls::from_files(TlsFiles { ca, certificate, key }, file)?;
    let mut client = ClientConfig::new(cluster.seeds.clone(), tls);
    client.cluster = cluster.id.as_deref().map(cluster_id).transpose()?;
    client.follow_users = true;
    Ok(Client::connect(client).await?)
}
