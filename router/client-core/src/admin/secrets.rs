//! Polls for revoked certificates, and supports the commands that retire secrets.

use crate::admin::control::{Control, control_requests};
use crate::client::{Client, Inner, random};
use crate::erased::AnyMessage;
use crate::now_s;
use crate::transport::exchange::call_once;
use evenkeel_caller::{Error, Target, join_all};
use evenkeel_model::cold::{IndirectSort, SortedMap};
use evenkeel_model::{NodeId, ShardId};
use evenkeel_trust::{Credentials, Fingerprint};
use evenkeel_wire::message::{
    CredentialReports, Done, ListCredentials, NewAccessKey, ReadRevocations, ResealSecret, Revocations,
};
use evenkeel_wire::{Frame, Kind, decode};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls a random node each time, so that no single node can withhold a revocation.
pub(crate) async fn poll_revocations(inner: Arc<Inner>) {
    let tls = &inner.config.tls;
    let mut digest = 0;
    // Most commands exit before their second poll, and would then be listed as running.
    let mut is_reporting = tls.trust().credentials().is_server;
    loop {
        if tls.claim_poll(now_s() / POLL_INTERVAL.as_secs()) {
            // Reloads changed files.
            tls.get();
            let trust = tls.trust();
            let own = tls.trust().credentials();
            let report = if is_reporting && !own.process.is_empty() { own.encode() } else { Vec::new() };
            if let Some(list) = poll(&inner, &ReadRevocations { digest, process: trust.id(), report }).await {
                digest = list.digest;
                trust.merge(list.keys.into_iter().map(Fingerprint), list.age_s, now_s());
            }
        }
        is_reporting = true;
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(inner: &Inner, request: &ReadRevocations) -> Option<Revocations> {
    let link = inner.links.any_up(random()).or_else(|| {
        let route = inner.holders.route()?;
        let holders = route.replicas.targets();
        Some(inner.links.link(&holders[(random() as usize).checked_rem(holders.len())?]))
    })?;
    let frame = call_once(&link, request, Kind::Revocations).await.ok()?;
    decode::<Revocations>(&frame).ok().map(Revocations::from)
}

#[doc(hidden)]
impl Client {
    /// The revocation list of each node, or why it does not respond.
    pub async fn revocation_lists(&self) -> Result<Vec<(NodeId, Result<Revocations, String>)>, Error> {
        let responses = self.call_each_node(&ReadRevocations::default(), Kind::Revocations).await?;
        let read = |frame: Frame| {
            decode::<Revocations>(&frame).map(Revocations::from).map_err(|error| error.to_string())
        };
        Ok(responses.into_iter().map(|(node, response)| (node, response.and_then(read))).collect())
    }

    /// What each running process has loaded, according to the nodes that respond.
    pub async fn loaded_credentials(&self) -> Result<Vec<Credentials>, Error> {
        let mut reports = Vec::new();
        let mut reason = String::new();
        for (_, response) in self.call_each_node(&ListCredentials {}, Kind::CredentialReports).await? {
            let Ok(frame) = response.map_err(|error| reason = error) else { continue };
            for entry in decode::<CredentialReports>(&frame).map_err(Error::internal)?.reports.iter() {
                let process = entry.0.to_native();
                let age_ms = entry.1.to_native();
                reports.extend(Credentials::decode(&entry.2).map(|report| (age_ms, (process, report))));
            }
        }
        if reports.is_empty() {
            return Err(Error::invalid(format!("no node lists the credentials in use: {reason}")));
        }
        reports.sort_indirect_by_key(|(age_ms, _)| Reverse(*age_ms));
        let mut latest = SortedMap::new();
        latest.extend(reports.into_iter().map(|(_, report)| report));
        Ok(latest.into_values().collect())
    }

    /// Stores an access key's secret under another key file.
    pub async fn reseal_secret(&self, user: &str, key: NewAccessKey) -> Result<(), Error> {
        self.inner().call(&Control(&ResealSecret { name: user.to_owned(), key }), self.deadline()).await
    }

    async fn call_each_node(
        &self,
        request: &dyn AnyMessage,
        wanted: Kind,
    ) -> Result<Vec<(NodeId, Result<Frame, String>)>, Error> {
        let nodes = self.cores().await?.into_iter().filter(|core| core.place.shard == ShardId(0));
        let ask = |node: Target| async move {
            (node.place.node, self.inner().call_replica(&node, request, wanted).await)
        };
        Ok(join_all(nodes.map(ask).collect::<Vec<_>>()).await)
    }
}

control_requests!(ResealSecret => (), |frame| decode::<Done>(frame).map(drop));
