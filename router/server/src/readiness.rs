//! Readiness probes. They check what clients depend on: that the cluster responds and the API's certificate is valid.

use crate::access::Access;
use crate::https::Https;
use evenkeel_client::Client;
use evenkeel_process::Readiness;
use evenkeel_process::certificate::now_s;
use std::time::Duration;

/// Pause between two probes.
const PROBE_EVERY: Duration = Duration::from_secs(1);
/// A cluster that has not answered after this time counts as down. Longer than the election of a
/// new leader.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Probes periodically, for as long as it is polled.
pub async fn probe(readiness: &Readiness, client: &Client, access: &Access, https: Option<&Https>) {
    loop {
        tokio::time::sleep(PROBE_EVERY).await;
        look(readiness, client, access, https).await;
    }
}

/// Probes the cluster and the API's certificate once.
pub async fn look(readiness: &Readiness, client: &Client, access: &Access, https: Option<&Https>) {
    let (before, state) = (readiness.get(), ask(client, access).await.and_then(|()| check(https)));
    if let Err(reason) = &state
        && before != state
    {
        tracing::warn!(%reason, "the router is not ready");
    }
    readiness.set(state);
}

async fn ask(client: &Client, access: &Access) -> Result<(), String> {
    match tokio::time::timeout(PROBE_TIMEOUT, client.list_tables(None, 1)).await {
        Ok(Ok(_)) => access.check_key(client),
        Ok(Err(error)) => Err(format!("cannot query the cluster: {error}")),
        Err(_) => Err(format!(
            "the cluster has not responded for {} seconds; a majority of the catalogue nodes must be running",
            PROBE_TIMEOUT.as_secs()
        )),
    }
}

/// Applications do not connect to a router whose certificate is out of date.
fn check(https: Option<&Https>) -> Result<(), String> {
    let checked = https.map_or(Ok(()), |https| https.check_time(now_s()));
    checked.map_err(|error| format!("clients will reject the API certificate: {error}"))
}
