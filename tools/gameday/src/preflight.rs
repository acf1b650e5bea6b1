//! Preflight checks and setup of a game day.

use crate::day::GameDay;
use crate::steps::Addresses;
use crate::watch::is_replicated;
use crate::workload::{self, KEY, Native, Ranges};
use crate::{Clock, to_text};
use evenkeel_authentication::{AccessKey, SealingKey};
use evenkeel_availability::{GAMEDAY_TABLE, TABLE};
use evenkeel_canary::{CanaryConfig, CanaryHandle};
use evenkeel_client_core::{
    Client, ClientConfig, ClientFile, CreateTable, Error, EventRow, KeyType, TableStatus,
};
use evenkeel_http::users::get_or_add_key;
use evenkeel_http::{Address, Connections, Endpoint, Fault, Protocol};
use evenkeel_model::catalogue::Permissions;
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::text::date::date;
use serde_json::json;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::sleep;

/// The user of the API whose access key the clients have.
const USER: &str = "gameday";
/// The signing region. Routers accept any but that of a paired cluster.
const REGION: &str = "local";
const CANARY_PER_SECOND: u32 = 5;
/// How long the canary must be healthy, and the timeout for that.
const HEALTHY_FOR: Duration = Duration::from_secs(10);
const HEALTH_TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum probes in that time: half the expected number.
const PROBES_MIN: u64 = CANARY_PER_SECOND as u64 * HEALTHY_FOR.as_secs() / 2;
/// How long routers may take until they know a new user.
const USER_TIMEOUT: Duration = Duration::from_secs(30);
const TABLE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A cluster that is ready for a game day.
pub struct ReadyCluster {
    /// Native clients, in each zone.
    pub natives: Vec<Native>,
    /// The routers, so that the next one is in another zone if possible.
    pub routers: Vec<Endpoint>,
    /// The partitions of the table that the clients write.
    pub ranges: Ranges,
    /// A healthy canary.
    pub canary: Rc<CanaryHandle>,
}

impl ReadyCluster {
    /// Checks the cluster's health and sets up the clients.
    ///
    /// # Errors
    /// The failed precondition.
    pub async fn prepare_cluster(
        day: &GameDay,
        addresses: &Addresses,
        now_s: u64,
    ) -> Result<ReadyCluster, String> {
        let file = ClientFile::read(&day.client).map_err(to_text)?;
        let clients = connect(day).await?;
        let client = &clients[0];
        let state = client.admin().cluster_state().await.map_err(to_text)?;
        if !is_replicated(&state) {
            let reason = "some partitions are under-replicated: wait until `evenkeel status` shows three copies for all";
            return Err(reason.to_owned());
        }
        if let Some(event) = client.planned_now(now_s).await.map_err(to_text)?.pop() {
            let EventRow { day, at, text, from_s, .. } = event;
            let forget = format!("evenkeel delete {TABLE} {day} '{at}'");
            let since = date(from_s * 1000);
            return Err(format!(
                "in progress since {since}: {text}. If this record is stale, delete it with `{forget}`"
            ));
        }
        reject_leftover_table(client).await?;
        client.keep_availability().await.map_err(to_text)?;
        let key = access_key(client, &file).await?;
        let routers = routers(day, addresses, key, &file).await?;
        let mut config = CanaryConfig::inside(&file, USER, day.endpoints.clone(), CANARY_PER_SECOND);
        config.canary.ca.clone_from(&day.authorities);
        let canary = evenkeel_canary::start(config).map_err(to_text)?;
        await_healthy(&canary).await?;
        let ranges = create_table(client).await.map_err(to_text)?;
        let mut natives = Vec::new();
        for client in clients {
            natives.push(Native::new(client, GAMEDAY_TABLE).await.map_err(to_text)?);
        }
        Ok(ReadyCluster { natives, routers, ranges, canary: Rc::new(canary) })
    }
}

async fn connect(day: &GameDay) -> Result<Vec<Client>, String> {
    let mut config = ClientConfig::from_file(&day.client).map_err(to_text)?;
    let planned = day.plan.cluster;
    if let Some(other) = config.cluster.filter(|id| *id != planned) {
        return Err(format!(
            "the plan is for cluster {planned}, but {} connects to {other}",
            day.client.display()
        ));
    }
    (config.cluster, config.tells_as) = (Some(planned), None);
    workload::natives(&config, &day.fleet.zones()).await.map_err(to_text)
}

/// A failed game day leaves its table behind for investigation.
async fn reject_leftover_table(client: &Client) -> Result<(), String> {
    match client.describe_table(GAMEDAY_TABLE).await {
        Err(Error::TableNotFound { .. }) => Ok(()),
        Ok(row) if row.status == TableStatus::Deleting => Ok(()),
        Ok(_) => Err(format!(
            "table {GAMEDAY_TABLE} is left over from a failed game day; once you no longer need it, run \
             `evenkeel table delete {GAMEDAY_TABLE}`"
        )),
        Err(error) => Err(error.to_string()),
    }
}

/// An access key for the own table; none if routers verify no signatures.
async fn access_key(client: &Client, file: &ClientFile) -> Result<Option<AccessKey>, String> {
    let Some(key_file) = &file.key_file else { return Ok(None) };
    let own = ["read", "write"].map(|right| format!("{right}:{GAMEDAY_TABLE}"));
    let rights = Permissions::parse(own.iter().map(String::as_str)).map_err(to_text)?;
    let sealing = SealingKey::read(key_file).map_err(to_text)?;
    let key = get_or_add_key(client, &sealing, USER, rights).await;
    key.map(Some).map_err(to_text)
}

/// Resolves the endpoints to routers, all of which must respond.
async fn routers(
    day: &GameDay,
    addresses: &Addresses,
    key: Option<AccessKey>,
    file: &ClientFile,
) -> Result<Vec<Endpoint>, String> {
    let mut routers: Vec<(SocketAddr, Endpoint)> = Vec::new();
    for url in &day.endpoints {
        let address = url.parse::<Address>().map_err(|reason| format!("{url}: {reason}"))?;
        let is_api = matches!(address.protocol, Protocol::Http | Protocol::Https);
        let authority = address.authority.clone().filter(|_| is_api);
        let authority = authority.ok_or_else(|| format!("{url}: it must begin with http:// or https://"))?;
        let key = key.clone().map(|key| (key, REGION));
        let authorities = day.authorities.as_ref().unwrap_or(&file.tls.ca);
        let endpoint = Endpoint::with_key(&address, key, Some(authorities)).map_err(to_text)?;
        for address in lookup_host(&authority).await.map_err(|error| format!("{url}: {error}"))? {
            if !routers.iter().any(|(known, _)| *known == address) {
                routers.push((address, endpoint.at(address)));
            }
        }
    }
    if routers.is_empty() {
        return Err("no router is known: give one with --endpoint".to_owned());
    }
    for (address, router) in &routers {
        await_answer(router).await.map_err(|fault| format!("the router at {address}: {fault}"))?;
    }
    let zone = |address: &SocketAddr| {
        let host = addresses.host(address.ip())?;
        day.fleet.machines().iter().find(|machine| machine.host == host).map(|machine| &*machine.zone)
    };
    Ok(interleave(routers, zone))
}

/// Interleaves routers by zone, because clients fail over to the next one.
fn interleave<'a, T>(
    mut routers: Vec<(SocketAddr, T)>,
    zone: impl Fn(&SocketAddr) -> Option<&'a str>,
) -> Vec<T> {
    let mut counts: SortedMap<Option<&str>, u32> = SortedMap::new();
    routers.sort_indirect_by_key(|(address, _)| {
        let zone = zone(address);
        let count = counts.entry(zone).or_default();
        *count += 1;
        (*count, zone)
    });
    routers.into_iter().map(|(_, router)| router).collect()
}

async fn await_answer(router: &Endpoint) -> Result<(), Fault> {
    let (connections, clock) = (Connections::lazy(router.clone(), 1), Clock::start());
    loop {
        match connections.manage("ListTables", &json!({ "Limit": 1 })).await {
            Err(_) if clock.now() < USER_TIMEOUT => sleep(POLL_INTERVAL).await,
            answer => return answer.map(drop),
        }
    }
}

async fn await_healthy(canary: &CanaryHandle) -> Result<(), String> {
    let clock = Clock::start();
    loop {
        sleep(POLL_INTERVAL).await;
        let (noticed, health) = (canary.noticed(HEALTHY_FOR), canary.health());
        let is_healthy = noticed.asked >= PROBES_MIN && noticed.lost == 0 && noticed.wrong == 0;
        if is_healthy && health.is_ok() && clock.now() >= HEALTHY_FOR {
            return Ok(());
        }
        if clock.now() > HEALTH_TIMEOUT {
            let reason =
                health.err().or(noticed.last_fault).unwrap_or_else(|| "responses are slow".to_owned());
            return Err(format!("the canary already fails before any fault: {reason}"));
        }
    }
}

async fn create_table(client: &Client) -> Result<Ranges, Error> {
    let table = CreateTable::with_keys(GAMEDAY_TABLE, (KEY, KeyType::S), None);
    client.within(TABLE_TIMEOUT).create_table_if_missing(table).await?;
    Ok(Ranges::of(&client.admin().partitions().await?, GAMEDAY_TABLE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_router_is_in_another_zone() {
        let zones = ["a", "a", "b", "c", "c"];
        let routers = (0..zones.len()).map(|at| (SocketAddr::from(([198, 18, 0, 1], at as u16)), at));
        let ordered = interleave(routers.collect(), |address| Some(zones[usize::from(address.port())]));
        assert_eq!(ordered, [0, 2, 3, 1, 4]);
    }
}
