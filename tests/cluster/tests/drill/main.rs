//! Archive drills on a real S3 server: gap reporting under faults, point-in-time restore, cluster restore, and
//! archiving overhead.
//!
//! `EVENKEEL_S3_PORT` is the port of a local server with the bucket `evenkeel`; credentials come from the usual
//! variables. `cargo xtask long archive` starts one. `EVENKEEL_MINUTES` sets how long nodes are killed.

mod cost;
mod outage;
mod replacement;
mod restore;
mod wipe;

use evenkeel_client_core::{Client, RecoveryChange};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use toml::Table;

/// The upload interval.
const SENT_EVERY: Duration = Duration::from_secs(5);
/// How long the archive may take to have everything.
const CUT_WITHIN: Duration = Duration::from_secs(180);
const POLL_PERIOD: Duration = Duration::from_secs(1);

fn server() -> String {
    let port = std::env::var("EVENKEEL_S3_PORT").expect("`cargo xtask long archive` sets EVENKEEL_S3_PORT");
    format!("127.0.0.1:{port}")
}

/// Has a node keep its archive in a folder of the server at this address.
fn archive_at(node: &mut Table, address: &str, folder: &str) {
    let options = format!("options = [\"endpoint=http://{address}\", \"region=garage\"]\n");
    archive(node, &format!("url = \"s3://evenkeel/{folder}\"\n{options}"));
}

/// Has a node keep its archive in this store.
fn archive(node: &mut Table, store: &str) {
    let every = SENT_EVERY.as_secs();
    let section = format!("{store}interval_seconds = {every}\n");
    node.insert("archive".to_owned(), section.parse::<Table>().expect("it is TOML").into());
}

fn text(path: &Path) -> &str {
    path.to_str().expect("cargo's directories have names of text")
}

async fn protect(client: &Client, table: &str) {
    client
        .admin()
        .recovery(table, Some(RecoveryChange::On(None)))
        .await
        .expect("the cluster keeps an archive");
    let began = Instant::now();
    loop {
        let recovery = client.admin().recovery(table, None).await.expect("the table is there");
        if recovery.earliest_ms.is_some() {
            return;
        }
        assert!(began.elapsed() < CUT_WITHIN, "the archive does not get table {table}: {recovery:?}");
        sleep(POLL_PERIOD).await;
    }
}
