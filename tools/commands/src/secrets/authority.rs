//! `evenkeel certs replace-ca`.
//!
//! The first run gives all cluster certificates new keys. They carry a cross-certificate, so processes may get them in any
//! order. HTTPS certificates change only at `--finish`, because SDKs must trust the new CA first.

use super::revocation::revoked;
use super::{CA_REPLACEMENT, Delivery, file_error, with_client};
use crate::certs::machines::Machines;
use crate::error::{CommandError, failure};
use crate::output::{eprint, print};
use crate::region::status::trusts_old_ca;
use evenkeel_client_core::{Client, ClientFile};
use evenkeel_local::bundles::{Bundles, find, has_role};
use evenkeel_machines::{Fleet, Machine};
use evenkeel_model::NodeStatus;
use evenkeel_trust::{Credentials, Fingerprint};
use std::path::Path;
use std::time::Duration;

/// A router may report its HTTPS certificate this long before it serves it.
const HTTPS_RELOAD_INTERVAL: Duration = Duration::from_secs(1);

struct Replacement<'a> {
    client: &'a Client,
    directory: &'a Path,
    cluster: &'a Path,
    bundles: Bundles,
    delivery: &'a Delivery,
    fleet: Option<Fleet>,
}

pub(super) fn run(
    directory: &Path,
    cluster: &Path,
    finish: bool,
    delivery: &Delivery,
) -> Result<(), CommandError> {
    let (bundles, own) = (Bundles::open(directory)?, ClientFile::read(cluster)?.tls);
    let (here, trusted) = (find(&directory.join("ca.pem"))?, find(&own.ca)?);
    if !here.iter().any(|(_, authority)| trusted.iter().any(|(_, trusted)| trusted == authority)) {
        let (directory, cluster) = (directory.display(), cluster.display());
        return Err(failure!("{directory} does not hold the CA of {cluster}; check --dir"));
    }
    let certificate = std::fs::read(&own.certificate).map_err(file_error(&own.certificate))?;
    if finish
        && bundles.replacement().is_some_and(|(old, _)| Fingerprint::of_issuer(&certificate) == Some(old))
    {
        let file = own.certificate.display();
        delivery
            .object(format!("this command's certificate, {file}, is from the old CA: replace it first"))?;
    }
    with_client(cluster, async |client| {
        let fleet = delivery.prepare(client).await?;
        let replacement = Replacement { client, directory, cluster, bundles, delivery, fleet };
        if finish { replacement.finish().await } else { replacement.begin().await }
    })
}

impl Replacement<'_> {
    async fn begin(mut self) -> Result<(), CommandError> {
        let pairings = self.client.pairings().await?;
        self.bundles.begin_replacement()?;
        self.client.change_security(CA_REPLACEMENT, Some(Vec::new()), None).await?;
        self.reissue(false).await?;
        self.install("ca.pem, certificates and keys").await?;
        eprint(format_args!(
            "the old CA is still trusted. Give {} to all applications, and new certificates to native clients; then \
             repeat this command with --finish",
            self.directory.join("ca.pem").display()
        ));
        for peer in pairings.peers.keys() {
            eprint(format_args!(
                "region {peer} needs the new CA too: run `evenkeel region pair --export FILE` here, and import the file there"
            ));
        }
        Ok(())
    }

    async fn finish(self) -> Result<(), CommandError> {
        let (client, delivery) = (self.client, self.delivery);
        let Some((old, new)) = self.bundles.replacement() else {
            return Err(failure!("no replacement has begun; run the command without --finish"));
        };
        // A node that misses a step would be cut off, or go on trusting the old CA.
        let members = client
            .admin()
            .cluster_state()
            .await?
            .nodes
            .into_iter()
            .filter(|node| node.life != NodeStatus::Gone);
        let nodes: Vec<u32> = members.map(|node| node.address.id.0).collect();
        let needs_old =
            |report: &Credentials| report.issuer == Some(old) || !report.authorities.contains(&new);
        delivery.wait(client, &nodes, "the new ca.pem and their new certificate", needs_old).await?;
        self.reissue(true).await?;
        self.install("http.pem and http.key").await?;
        delivery.wait(client, &nodes, "the new http.pem", |report| report.https_issuer == Some(old)).await?;
        tokio::time::sleep(HTTPS_RELOAD_INTERVAL).await;
        self.bundles.distrust_old()?;
        self.install("ca.pem").await?;
        delivery
            .wait(client, &nodes, "the final ca.pem", |report| {
                report.is_server && report.authorities.contains(&old)
            })
            .await?;
        let pairings = client.pairings().await?;
        client.change_security(CA_REPLACEMENT, None, None).await?;
        self.bundles.end_replacement()?;
        eprint(format_args!(
            "the cluster no longer trusts the old CA. Applications do until they get the final {}",
            self.directory.join("ca.pem").display()
        ));
        for peer in pairings.peers.keys() {
            eprint(format_args!("warning: {}", trusts_old_ca(peer, pairings.name().unwrap_or_default())));
        }
        Ok(())
    }

    /// Reissues the old CA's certificates, except revoked ones, and prints their paths.
    async fn reissue(&self, with_https: bool) -> Result<(), CommandError> {
        let (revoked, machines) = (revoked(self.client).await?, Machines::read(self.directory, None)?);
        for (path, certificate) in self.bundles.signed_by_old()? {
            let is_revoked = revoked.contains_key(&Fingerprint::of(&certificate.public_key))
                || machines.has_departed(&certificate);
            if !is_revoked && (with_https || has_role(&certificate)) {
                self.bundles.reissue(&path, &certificate)?;
                print(&format!("{}\n", path.display()))?;
            }
        }
        Machines::read(self.directory, Some(self.cluster))?.bind(self.client).await
    }

    async fn install(&self, changed: &str) -> Result<(), CommandError> {
        let instruction =
            format!("copy each machine's new {changed} from {} to it", self.directory.display());
        let files = |machine: &Machine| self.bundles.files_of(&machine.host);
        self.delivery.install(self.fleet.as_ref(), &instruction, files).await
    }
}
