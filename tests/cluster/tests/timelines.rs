//! All disks of a cluster are rolled back, and its archive is not.

use evenkeel_cluster_tests::archive::restore_backup;
use evenkeel_cluster_tests::binary::{printed, run};
use evenkeel_cluster_tests::cluster::{cluster_id, copy_disks};
use evenkeel_cluster_tests::{Dev, Http, data_directory, until};
use evenkeel_model::time::time_text;
use serde_json::{Value, json};
use std::ops::Range;
use std::path::Path;

const TABLE: &str = "parcels";

async fn write(http: &mut Http, ids: Range<u32>) {
    http.put_all(TABLE, ids.map(|id| json!({ "id": { "S": id.to_string() } }))).await;
}

/// Returns the backup's details.
async fn back_up(http: &mut Http) -> Value {
    http.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": "nightly" })).await["BackupDetails"]
        .take()
}

/// Undoes 30 archived writes after 5 others. Returns the restarted cluster, and a time and a backup with all 35.
async fn roll_back(data: &Path, arguments: &[&str]) -> (Dev, String, Value) {
    let dev = Dev::start_with(data, arguments);
    let http = &mut dev.http().await;
    http.create_table(TABLE, &[("id", "S")]).await;
    write(http, 0..5).await;
    back_up(http).await;
    dev.stop();
    copy_disks(data, "data", "snapshot");

    let dev = Dev::start_with(data, arguments);
    let http = &mut dev.http().await;
    write(http, 100..130).await;
    http.create_table("ghost", &[("id", "S")]).await;
    let backup = back_up(http).await;
    let time =
        time_text((backup["BackupCreationDateTime"].as_f64().expect("it is in seconds") * 1e3) as u64 + 2);
    back_up(http).await;
    http.call("CreateBackup", json!({ "TableName": "ghost", "BackupName": "nightly" })).await;
    dev.stop();
    copy_disks(data, "snapshot", "data");

    let dev = Dev::start_with(data, arguments);
    write(&mut dev.http().await, 200..210).await;
    (dev, time, backup["BackupArn"].clone())
}

#[tokio::test]
async fn each_history_of_a_rolled_back_cluster_is_restored_by_itself() {
    let directory = data_directory();
    let data = directory.path();
    let (dev, undone_time, undone_backup) = roll_back(data, &["--encrypt"]).await;
    let http = &mut dev.http().await;
    let backup = back_up(http).await;
    restore_backup(http, &backup["BackupArn"], "present").await;
    restore_backup(http, &undone_backup, "undone").await;
    dev.text_of(&["restore", "table", TABLE, "earlier", "--at", &undone_time]);
    dev.text_of(&["restore", "table", "ghost", "ghost", "--at", &undone_time]);
    assert_eq!(
        [http.count("present").await, http.count("undone").await, http.count("earlier").await],
        [15, 35, 35]
    );
    let config = data.join("node-1/node.toml").display().to_string();
    let new = Dev::temporary(&["--encrypt"]);
    let restore = ["restore", "cluster", "--config", &config, "--table", TABLE];
    let now = time_text(evenkeel_cluster_tests::http::now_s().unsigned_abs() * 1000);
    let probe = ["restore", "cluster", "--config", &config, "--table", "absent", "--at", &now];
    until!(found = new.run(&probe), String::from_utf8_lossy(&found.stderr).contains("has no table absent"));
    dev.stop();
    printed(&["archive", "verify", "--content", "--config", &config]).await;

    let first = cluster_id(data);
    let survivor = data.join("node-1/data").display().to_string();
    let recover = ["recover", "--data", &survivor, "--config", &config];
    assert!(printed(&recover).await.contains(TABLE));
    let mixed = run(&[&recover[..], &["--timeline", &first]].concat()).await;
    assert!(String::from_utf8_lossy(&mixed.stderr).contains("another history"), "{mixed:?}");

    let http = &mut new.http().await;
    for (choice, is_first, count) in [(&[][..], false, 15), (&["--timeline", &first][..], true, 35)] {
        let done = new.json_of(&[&restore, choice].concat());
        assert_eq!((done["timeline"] == first, http.count(TABLE).await), (is_first, count), "{done}");
        http.delete_table(TABLE).await;
    }
}
