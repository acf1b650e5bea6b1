//! Point-in-time recovery, backups, exports and imports through the API of `evenkeel dev`.

use evenkeel_cluster_tests::Dev;
use evenkeel_cluster_tests::archive::{KEYS, TABLE, export, import, read, restorable, restore_backup, write};
use serde_json::json;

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
