//! Pairs the regions of `evenkeel dev --regions` through its relays. Their ports change, so this runs at every start.

use super::link::Links;
use super::network::{ANY_PORT, Link, relay};
use super::regions::RegionArguments;
use crate::error::{CommandError, Context, SETUP, failure};
use evenkeel_client_core::{Client, ClientConfig, ClientFile};
use evenkeel_model::catalogue::pairing::{Gateway, LocalRegion, PeerRegion};
use evenkeel_model::{ClusterId, NodeStatus, ShardAddr, ShardId};
use evenkeel_process::system::random;
use std::fmt::Display;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const GATEWAYS_MAX: usize = 3;
const STEP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

struct Region {
    client: Client,
    own: LocalRegion,
    cluster: ClusterId,
    ca: String,
}

/// Pairs every region with every other, for all tables and with forwarding. Returns once requests get through.
pub async fn pair_all(arguments: &RegionArguments, data: &Path) -> Result<Links, CommandError> {
    let (mut regions, mut links, mut reserved) = (Vec::new(), Links::new(), Vec::new());
    for name in &arguments.regions {
        regions.push(Region::connect(name, data, &mut reserved).await?);
    }
    for (index, one) in regions.iter().enumerate() {
        for other in &regions[index + 1..] {
            let link = Link::start(arguments.region_delay, arguments.region_loss).context(SETUP)?;
            one.pair(other, &link).await?;
            other.pair(one, &link).await?;
            links.insert([one.own.name.clone(), other.own.name.clone()], link);
        }
    }
    drop(reserved);
    for Region { client, own, .. } in &regions {
        retry(&own.name, async || crate::policy::arns::name_region(client, own).await).await?;
    }
    for Region { client, own, .. } in regions {
        for other in arguments.regions.iter().filter(|other| **other != own.name) {
            let ping = async || Ok::<_, CommandError>(client.ping_region(other).await??);
            retry(&own.name, ping).await?;
        }
        client.close().await;
    }
    Ok(links)
}

impl Region {
    /// Connects and chooses the gateways. `reserved` holds their ports.
    async fn connect(name: &str, data: &Path, reserved: &mut Vec<UdpSocket>) -> Result<Region, CommandError> {
        let file = data.join(name).join("client.toml");
        let config = ClientConfig::from_file(&file)?;
        let cluster = config.cluster.expect("the region has just written its id");
        let ca = std::fs::read_to_string(ClientFile::read(&file)?.tls.ca).context(SETUP)?;
        let client = retry(name, async || Client::connect(config.clone()).await).await?;
        let mut nodes = retry(name, async || client.admin().cluster_state().await).await?.nodes;
        nodes.retain(|node| node.life != NodeStatus::Gone);
        let mut gateways = Vec::new();
        for node in nodes.iter().take(GATEWAYS_MAX) {
            let socket = reserve_port().context(SETUP)?;
            let (shard, address) =
                (ShardAddr { node: node.address.id, shard: ShardId(0) }, socket.local_addr().context(SETUP)?);
            gateways.push(Gateway::new(shard, address.port(), address.to_string()));
            reserved.push(socket);
        }
        Ok(Region { client, own: LocalRegion::new(name, gateways), cluster, ca })
    }

    async fn pair(&self, other: &Region, link: &Arc<Link>) -> Result<(), CommandError> {
        let mut peer =
            PeerRegion::new(&other.own.name, other.cluster, &other.ca, Vec::new(), vec!["*".to_owned()]);
        peer.forwarding = true;
        for gateway in &other.own.gateways {
            let (target, link) = (SocketAddr::from((Ipv4Addr::LOCALHOST, gateway.port)), link.clone());
            peer.gateways
                .push(relay(ANY_PORT, target, move |_| Some(link.clone())).context(SETUP)?.to_string());
        }
        retry(&self.own.name, async || self.client.pair_region(&peer).await).await
    }
}

/// Binds a port between those of local nodes and the kernel's ephemeral ones, so that it stays free while a node restarts.
fn reserve_port() -> io::Result<UdpSocket> {
    let mut ports: Vec<_> =
        (30_000..32_768).map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port))).collect();
    let first = random() as usize % ports.len();
    ports.rotate_left(first);
    UdpSocket::bind(&ports[..])
}

async fn retry<T, E: Display>(region: &str, step: impl AsyncFn() -> Result<T, E>) -> Result<T, CommandError> {
    let began = Instant::now();
    loop {
        match step().await {
            Err(_) if began.elapsed() < STEP_TIMEOUT => tokio::time::sleep(RETRY_PAUSE).await,
            result => {
                return result.map_err(|error| failure!("cannot pair region {region}: {error}"));
            }
        }
    }
}
