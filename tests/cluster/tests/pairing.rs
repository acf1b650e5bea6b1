//! Pairing, gateways and `evenkeel dev --regions`, below the level of global tables.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use crate::access::{ONE_SHARD, client_file};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_cluster_tests::peer::{Peer, request};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::processes::KeptDown;
use evenkeel_cluster_tests::{Dev, Http, binary, data_directory, free_port, until};
use evenkeel_wire::message::{
    CallRegion, DeleteTable, PingRegion, PollRegionCall, RegionCallPending, RegionError, RegionResponse,
    TrafficClass,
};
use evenkeel_wire::{Frame, Kind, Message, Refusal, RefusalCode, decode, frame};
use std::fs;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

async fn connect(path: &Path) -> Client {
    Client::connect(ClientConfig::from_file(path).unwrap()).await.unwrap()
}

/// Names a region, and returns the path of its pairing file.
fn export(dev: &Dev, name: &str) -> String {
    let path = dev.client_file().with_file_name("pairing.toml").to_str().unwrap().to_owned();
    dev.text_of(&["region", "pair", "--name", name, "--export", &path]);
    path
}

fn assert_fails(output: &Output, reason: &str) {
    assert!(
        !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
        "{output:?}"
    );
}

/// Sends a request to region `eu` through a gateway, as a shard does.
async fn call(gateway: &Peer, table: &str, message: &impl Message) -> Result<Frame, RegionError> {
    let (region, table, inner) = ("eu".to_owned(), Some(table.to_owned()), request(message));
    let call = CallRegion { region, table, class: TrafficClass::Bulk, timeout_ms: 60_000, request: &inner };
    let mut response = gateway.call(&request(&call)).await;
    while let Ok(ticket) = decode::<RegionCallPending>(&response).map(|pending| pending.ticket.into()) {
        response = gateway.call(&request(&PollRegionCall { ticket })).await;
    }
    let response = decode::<RegionResponse>(&response).unwrap();
    match response.error.as_ref() {
        Some(error) => Err(error.into()),
        None => Ok(frame::open(response.response.to_vec().into()).unwrap()),
    }
}

/// "ok", or the error of a harmless request about a table.
async fn outcome(gateway: &Peer, table: &str) -> String {
    let response = call(gateway, table, &PingRegion { region: String::new() }).await;
    let response = response.inspect(|frame| assert_eq!(frame.header.kind, Kind::Done as u16));
    response.map_or_else(|error| error.to_string(), |_| "ok".to_owned())
}

#[tokio::test]
async fn a_peer_can_do_only_what_its_current_pairing_allows() {
    let [us, eu, ap] = [(); 3].map(|()| Dev::temporary(&["--nodes", "1"]));
    let (eu_file, ap_file) = (export(&eu, "eu"), export(&ap, "ap"));
    assert_fails(&us.run(&["region", "pair", &eu_file, "--tables", "*"]), "no region name yet");
    let us_file = export(&us, "us");
    assert_fails(&us.run(&["region", "pair", &eu_file]), "--tables is required");
    assert_fails(&us.run(&["region", "pair", &us_file, "--tables", "*"]), "of this region");
    assert_fails(
        &us.run(&["region", "pair", us.client_file().to_str().unwrap()]),
        "not a valid pairing file",
    );
    assert_fails(&us.run(&["region", "pair", "--export", &us_file, "--gateway", "7"]), "node 7 is not in");
    us.text_of(&["region", "pair", &eu_file, "--tables", "orders,app-*", "--forward-control-plane"]);
    assert_fails(&us.run(&["region", "pair", "--name", "other", "--export", &us_file]), "cannot be renamed");
    assert_eq!(us.json_of(&["region", "pair", &eu_file])["peer"]["forwarding"], true);

    let gateway = Peer::connect(&client_file(&us, "node-1")).await;
    let becomes = async |table, text| until!(found = outcome(&gateway, table).await, found.contains(text));
    eu.text_of(&["region", "pair", &ap_file, "--tables", "*"]);
    becomes("orders", "certificate").await;
    eu.text_of(&["region", "pair", &us_file, "--tables", "orders"]);
    until!(outcome(&gateway, "orders").await == "ok");
    assert!(outcome(&gateway, "app-1").await.starts_with("eu does not allow table app-1"));
    assert!(outcome(&gateway, "other").await.starts_with("us does not allow table other"));
    let refusal = call(&gateway, "orders", &DeleteTable { name: "orders".to_owned() }).await.unwrap();
    assert_eq!(decode::<Refusal>(&refusal).unwrap().code, RefusalCode::Unsupported as u16);

    // The cluster's own port does not trust the peer's CA.
    let foreign = eu.client_file().with_file_name("foreign.toml");
    let identity = us.client_file().with_file_name("certs/node-1.");
    let text =
        fs::read_to_string(eu.client_file()).unwrap().replace("certs/admin.", identity.to_str().unwrap());
    fs::write(&foreign, text).unwrap();
    assert!(Client::connect(ClientConfig::from_file(&foreign).unwrap()).await.is_err());

    eu.text_of(&["region", "pair", &us_file, "--tables", "app-*"]);
    becomes("orders", "eu does not allow table orders").await;
    assert_eq!(outcome(&gateway, "app-1").await, "ok");
    let client = connect(&eu.client_file()).await;
    let mut outdated = client.pairings().await.unwrap().peers.remove("us").unwrap();
    outdated.cluster.0 ^= 1;
    client.pair_region(&outdated).await.unwrap();
    becomes("app-1", "the pairing in eu has another cluster id").await;
    client.unpair_region("us").await.unwrap();
    becomes("app-1", "certificate").await;

    let renamed = fs::read_to_string(&eu_file).unwrap().replace("\"eu\"", "\"twin\"");
    fs::write(&eu_file, renamed).unwrap();
    assert_fails(&us.run(&["region", "pair", &eu_file, "--tables", "*"]), "share a CA");
}

#[tokio::test]
async fn requests_fail_over_from_dead_gateways_on_both_sides() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--regions", "us,eu", "--nodes", "5", "--processes"]);
    // Nodes 4 and 5 do not hold the catalogue, whose leader pings.
    let client = connect(&dev.client_file()).await;
    let mut own = client.pairings().await.unwrap().own.unwrap();
    own.gateways.truncate(2);
    own.gateways.iter_mut().for_each(|gateway| gateway.shard.node.0 += 3);
    client.set_local_region(&own).await.unwrap();
    let gateway = Peer::connect_to(&client_file(&dev, "node-1"), 4).await.unwrap();
    until!(outcome(&gateway, "orders").await == "ok");

    let remote = KeptDown::new(&directory.path().join("eu"), &["node-1", "node-2"]);
    assert_eq!(outcome(&gateway, "orders").await, "ok", "a single call outlasts the failover");
    drop(remote);
    for node in ["node-4", "node-5"] {
        let _local = KeptDown::new(&directory.path().join("us"), &[node]);
        until!(client.ping_region("eu").await.is_ok_and(|ping| ping.is_ok()));
    }
    assert!(dev.stop().status.success());
}

#[tokio::test]
async fn a_paired_region_denies_removed_nodes_and_revoked_keys() {
    let us = Dev::temporary(&["--nodes", "2", "--zones", "1", "--cores-per-node", "1"]);
    let eu = Dev::temporary(&ONE_SHARD);
    let (us_file, eu_file) = (export(&us, "us"), export(&eu, "eu"));
    us.text_of(&["region", "pair", "--export", &us_file, "--gateway", "1"]);
    us.text_of(&["region", "pair", &eu_file, "--tables", "*"]);
    eu.text_of(&["region", "pair", &us_file, "--tables", "*"]);
    let port = connect(&eu.client_file()).await.pairings().await.unwrap().gateways()[0].port;
    let identity =
        |node: u32| us.client_file().with_file_name(format!("certs/node-{node}")).display().to_string();
    let is_trusted = async |node: u32| {
        let (file, own) = (eu.client_file().with_file_name("gateway.toml"), identity(node));
        let tls = format!("{{ ca = 'certs/ca.pem', certificate = '{own}.pem', key = '{own}.key' }}");
        fs::write(&file, format!("seeds = ['127.0.0.1:{port}']\ntls = {tls}")).unwrap();
        Peer::gets_response(&file, &request(&PingRegion { region: String::new() })).await
    };
    until!(is_trusted(2).await && is_trusted(3).await);

    us.text_of(&["node", "drain", "2", "--wait"]);
    us.text_of(&["node", "remove", "2"]);
    until!(!is_trusted(2).await);
    assert!(is_trusted(3).await);
    us.text_of(&["certs", "revoke", &(identity(3) + ".pem")]);
    until!(!is_trusted(3).await);
    assert!(is_trusted(1).await && !is_trusted(2).await);
}

#[tokio::test]
async fn local_regions_have_delayed_links_that_can_be_cut() {
    let directory = data_directory();
    let flags = ["--regions", "us,eu,ap", "--nodes", "1", "--region-delay", "30ms"];
    let link = |arguments: &[&str]| {
        binary::command(&["dev", "link"])
            .args(arguments)
            .arg("--data")
            .arg(directory.path())
            .output()
            .unwrap()
    };
    assert!(Dev::start_with(directory.path(), &flags).stop().status.success());
    assert_fails(&link(&["cut", "eu"]), "no `evenkeel dev --regions` is running");
    let dev = Dev::start_with(directory.path(), &flags);
    assert!(Dev::try_start(directory.path(), &flags).err().unwrap().logged.contains("in use"));
    let client = connect(&dev.client_file()).await;
    let ping = async |region| client.ping_region(region).await.unwrap();
    assert!(ping("eu").await.unwrap() >= Duration::from_millis(60));
    assert_fails(&link(&["cut", "mars"]), "the regions are ap, eu, us");
    assert!(link(&["cut", "eu"]).status.success());
    assert!(matches!(ping("eu").await, Err(RegionError::Unreachable(_))));
    assert!(ping("ap").await.is_ok());
    assert!(link(&["restore"]).status.success());
    until!(ping("eu").await.is_ok());
    // Returns only when the regions have exited too, because they share its standard error.
    dev.kill();
}

#[tokio::test]
async fn local_regions_are_paired_when_the_port_opens() {
    let (directory, port) = (data_directory(), free_port());
    let mut command = binary::command(&["dev", "--regions", "us-east-1,eu-west-1", "--nodes", "1"]);
    command.args(["--port", &port.to_string(), "--data"]).arg(directory.path());
    let mut dev = ChildGuard::spawn(&mut command);
    let [first, second] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
    until!(Http::connect(&first).await.is_ok());
    assert!(Http::connect(&second).await.is_ok());
    let client = connect(&directory.path().join("client.toml")).await;
    client.ping_region("eu-west-1").await.unwrap().unwrap();
    dev.signal("KILL");
    // Returns when the regions have exited too, because they share its standard error.
    dev.until_exit();
}
