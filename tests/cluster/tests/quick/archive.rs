//! Point-in-time recovery, backups, exports and imports through the API of `evenkeel dev`.

use evenkeel_cluster_tests::Dev;
use evenkeel_cluster_tests::archive::{KEYS, TABLE, export, import, read, restorable, restore_backup, write};
use serde_json::json;
use std::io::Write;
use std::process::{Command, Stdio};

#[tokio::test]
async fn a_table_is_restored_by_time_from_a_backup_and_from_an_export() {
    let dev = Dev::temporary(&[]);
    let http = &mut dev.http().await;
    http.create_table(TABLE, &KEYS).await;
    write(http, "placed").await;
    let wanted = json!({ "PointInTimeRecoveryEnabled": true });
    let change = json!({ "TableName": TABLE, "PointInTimeRecoverySpecification": wanted });
    http.call("UpdateContinuousBackups", change).await;
    let (placed, moment) = (read(http, TABLE).await, restorable(http).await);

    write(http, "paid").await;
    let paid = read(http, TABLE).await;
    let created = http.call("CreateBackup", json!({ "TableName": TABLE, "BackupName": "paid" })).await;
    let details = &created["BackupDetails"];
    assert_eq!((&details["BackupStatus"], &details["BackupType"]), (&json!("AVAILABLE"), &json!("USER")));
    let backup = json!({ "BackupArn": details["BackupArn"] });
    write(http, "lost").await;

    let to_moment = json!({
        "SourceTableName": TABLE, "TargetTableName": "from-moment", "RestoreDateTime": moment,
    });
    let begun = http.call("RestoreTableToPointInTime", to_moment).await;
    assert_eq!(begun["TableDescription"]["RestoreSummary"]["RestoreInProgress"], json!(true), "{begun}");
    let from_backup = json!({ "BackupArn": details["BackupArn"], "TargetTableName": "from-backup" });
    http.call("RestoreTableFromBackup", from_backup).await;
    for (table, expected) in [("from-moment", &placed), ("from-backup", &paid)] {
        http.wait_until_active(table).await;
        assert_eq!(&read(http, table).await, expected, "{table}");
    }
    // The archive may have nothing of such a table yet.
    let created =
        http.call("CreateBackup", json!({ "TableName": "from-backup", "BackupName": "again" })).await;
    restore_backup(http, &created["BackupDetails"]["BackupArn"], "from-copy").await;
    assert_eq!(read(http, "from-copy").await, paid);
    http.call("DeleteBackup", backup.clone()).await;
    assert_eq!(http.refused("DescribeBackup", backup).await.0, "BackupNotFoundException");

    let prefix = export(http, moment).await;
    assert_eq!(import(http, &prefix).await, placed);
    assert!(dev.stop().status.success());
}

/// Runs `evenkeel table delete` on a terminal, and types an answer. Returns whether it succeeded, and its output.
fn delete_on_terminal(dev: &Dev, arguments: &str, answer: &str) -> (bool, String) {
    let (program, file) = (evenkeel_cluster_tests::binary::evenkeel().display(), dev.client_file());
    let line = format!("'{program}' table delete {arguments} --cluster '{}'", file.display());
    let mut script = Command::new("script");
    script.args(["--quiet", "--return", "--command", &line, "/dev/null"]);
    let mut child =
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("util-linux is installed");
    let mut input = child.stdin.take().expect("it is piped");
    input.write_all(answer.as_bytes()).expect("the pipe has room");
    let output = child.wait_with_output().expect("it has started");
    (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[tokio::test]
async fn the_delete_command_asks_on_a_terminal_and_leaves_a_system_backup() {
    let dev = Dev::temporary(&[]);
    let http = &mut dev.http().await;
    http.create_table(TABLE, &KEYS).await;
    assert_eq!(dev.json_of(&["table", "describe", TABLE])["recovery"]["enabled"], json!(false));
    dev.text_of(&["table", "recovery", TABLE, "7"]);
    assert!(dev.text_of(&["table", "describe", TABLE]).contains("on, 7 days"));
    write(http, "placed").await;
    let placed = read(http, TABLE).await;

    let (is_deleted, output) = delete_on_terminal(&dev, TABLE, "no\n");
    assert!(
        !is_deleted && output.contains("A system backup is kept") && output.contains("--yes"),
        "{output}"
    );
    let (is_deleted, output) = delete_on_terminal(&dev, TABLE, "yes\n");
    assert!(is_deleted, "{output}");
    let listed = http.call("ListBackups", json!({ "BackupType": "SYSTEM" })).await["BackupSummaries"].take();
    let [backup] = &listed.as_array().unwrap()[..] else { panic!("{listed}") };
    assert_eq!(backup["BackupName"], format!("{TABLE}$DeletedTableBackup"));
    assert!(backup["BackupSizeBytes"].as_u64() > Some(0), "{backup}");
    restore_backup(http, &backup["BackupArn"], "again").await;
    assert_eq!(read(http, "again").await, placed);
    let (is_deleted, output) = delete_on_terminal(&dev, "again --yes", "");
    assert!(is_deleted && !output.contains("Type yes"), "{output}");
}
