//! Acknowledged writes survive a killed node, a killed cluster and a cut link between regions.

use evenkeel_cluster_tests::processes::{KeptDown, partitions, until_synced};
use evenkeel_cluster_tests::{Dev, data_directory, regions, until};
use serde_json::{Value, json};

const TABLE: &str = "ships";
const KEYS: [(&str, &str); 1] = [("id", "S")];

fn item(number: u64) -> Value {
    json!({ "id": { "S": number.to_string() } })
}

#[tokio::test]
async fn an_encrypted_cluster_keeps_its_writes_when_a_leader_and_then_every_node_is_killed() {
    let directory = data_directory();
    let dev = Dev::start_with(directory.path(), &["--encrypt", "--processes"]);
    let mut http = dev.http().await;
    http.create_table(TABLE, &KEYS).await;
    http.put_all(TABLE, (0..20).map(item)).await;
    until_synced(&dev).await;
    let listed = partitions(&dev).await;
    let partition = listed.iter().find(|partition| partition["table"] == TABLE).expect("it was created");
    let leader = partition["leader"]["node"].as_u64().expect("it has a leader");

    let down = KeptDown::new(directory.path(), &[&format!("node-{leader}")]);
    for number in 20..40 {
        // Like an SDK, repeat a put whose outcome the failover left unknown.
        let put = json!({ "TableName": TABLE, "Item": item(number) });
        until!(http.try_call("PutItem", &put).await.expect("the router runs").status.is_success());
    }
    assert_eq!(http.count(TABLE).await, 40);
    drop(down);
    dev.stop();

    let dev = Dev::start(directory.path());
    dev.http().await.put(TABLE, &item(40)).await;
    dev.kill();
    let dev = Dev::start(directory.path());
    assert_eq!(dev.http().await.count(TABLE).await, 41);
}

#[tokio::test]
async fn writes_during_an_outage_reach_the_other_region() {
    let directory = data_directory();
    let (dev, [us, eu]) =
        regions::start(directory.path(), ["us-east-1", "eu-west-1"], &["--nodes", "1"]).await;
    us.http().await.create_table(TABLE, &KEYS).await;
    us.replicate(TABLE, &eu).await;
    eu.link("cut").await;
    us.http().await.put(TABLE, &item(1)).await;
    eu.http().await.put(TABLE, &item(2)).await;
    assert_eq!(eu.http().await.count(TABLE).await, 1);
    eu.link("restore").await;
    for region in [&us, &eu] {
        until!(region.http().await.count(TABLE).await == 2);
    }
    assert!(dev.stop().status.success());
}
