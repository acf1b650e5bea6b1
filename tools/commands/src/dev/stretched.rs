//! `evenkeel dev --regions --stretched`: one cluster with a zone and a router per region.

use super::link::Links;
use super::network::{Link, relay};
use super::regions::RegionArguments;
use super::retry_unknown;
use crate::error::{CommandError, Context, SETUP};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_local::{LocalConfig, LocalError, Stretch, region_address};
use evenkeel_model::cold::SortedMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::runtime::Handle;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Adapts the configuration, and returns the links between the regions.
pub fn configure(arguments: &RegionArguments, config: &mut LocalConfig) -> Result<Links, CommandError> {
    if config.data.join(super::regions::LOCK_FILE).exists() {
        return Err(LocalError::Regions {
            data: config.data.clone(),
            flags: "without --stretched".to_owned(),
        }
        .into());
    }
    let (regions, mut links, mut by_addresses) = (arguments.regions.clone(), Links::new(), SortedMap::new());
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        let link = Link::start(arguments.region_delay, arguments.region_loss).context(SETUP)?;
        by_addresses
            .extend([[one, other], [other, one]].map(|ends| (ends.map(region_address), link.clone())));
        links.insert([one, other].map(|index| regions[index].clone()), link);
    }
    // The relays must keep running while the main thread waits for the cluster to stop.
    let relays = crate::signals::waiting_runtime().context(SETUP)?;
    let runtime = relays.handle().clone();
    evenkeel_tasks::spawn_thread("relays", move || {
        evenkeel_tasks::block_on(&relays, std::future::pending::<()>())
    })
    .context(SETUP)?;
    let relay = move |front, target: SocketAddr| {
        let (_context, links) = (runtime.enter(), by_addresses.clone());
        relay(front, target, move |source| links.get(&[source, target.ip()]).cloned()).map(drop)
    };
    config.stretch = Some(Stretch { regions: regions.clone(), relay: Arc::new(relay) });
    (config.zones, config.routers, config.region) = (Some(3), 3, regions[0].clone());
    let (runtime, file, cancel) = (Handle::current(), config.data.join("client.toml"), config.cancel.clone());
    config.before_routers = Arc::new(move || {
        let failed = |error: CommandError| LocalError::Router(format!("cannot declare the regions: {error}"));
        while !runtime.block_on(retry_unknown(async || is_declared(&file, &regions).await)).map_err(failed)? {
            if cancel.load(Ordering::Relaxed) {
                return Err(LocalError::Cancelled);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    });
    Ok(links)
}

/// Declares the regions, and returns whether a new client already knows of them.
async fn is_declared(file: &Path, regions: &[String]) -> Result<bool, CommandError> {
    let client = Client::connect(ClientConfig::from_file(file)?).await?;
    client.set_stretched_regions(regions).await?;
    client.close().await;
    Ok(client.is_stretched())
}
