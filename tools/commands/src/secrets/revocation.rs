//! `evenkeel certs revoke` and `certs revoked`. A revocation is a security row; its value lists the certificate's names.

use super::{Delivery, POLL_INTERVAL, Target, file_error, names, with_client};
use crate::certs::machines::Machines;
use crate::error::{CommandError, failure};
use crate::output::{Output, columns, eprint, print, print_json, span};
use clap::Args;
use evenkeel_client_core::{Client, ClientFile, TlsFiles};
use evenkeel_local::bundles::{BundleError, Bundles, has_role, overwrite};
use evenkeel_machines::Machine;
use evenkeel_model::catalogue::SecurityRow;
use evenkeel_model::cold::SortedMap;
use evenkeel_model::text::date::rfc3339;
use evenkeel_process::Certificate;
use evenkeel_process::certificate::{UnusableCertificate, check};
use evenkeel_trust::{Credentials, Fingerprint, REVOKED_PREFIX};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

#[derive(Args, Clone, Debug)]
pub struct RevokeArguments {
    /// Certificate file, or the SHA-256 of its public key in hexadecimal.
    #[arg(value_name = "CERTIFICATE")]
    certificate: PathBuf,
    /// First give the file a new key, and wait until its users have loaded it.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    delivery: Delivery,
}

pub(super) fn run(arguments: &RevokeArguments, directory: &Path) -> Result<(), CommandError> {
    let RevokeArguments { certificate: file, replace, target, delivery } = arguments;
    let directory =
        file.ancestors().skip(1).take(2).find(|at| at.join("ca.key").exists()).unwrap_or(directory);
    let cluster = target.file(directory);
    let own = ClientFile::read(&cluster)?.tls;
    let (mut key, certificate) = match file.to_string_lossy().parse() {
        Ok(key) if !replace => (key, None),
        _ => read_revocable(file, &own, delivery)
            .map(|found| (Fingerprint::of(&found.public_key), Some(found)))?,
    };
    // Names the leaked key from its replacement until its revocation.
    let marker = file.with_extension("leaked");
    let is_resumed = marker.exists();
    if is_resumed {
        let malformed = |reason| failure!("{}: {reason}", marker.display());
        key = String::from_utf8_lossy(&read(&marker)?).trim().parse().map_err(malformed)?;
        eprint(format_args!("resuming the revocation of the previous key of {}", file.display()));
    }
    with_client(&cluster, async |client| {
        let fleet = delivery.prepare(client).await?;
        if let Some(certificate) = certificate.as_ref().filter(|_| *replace) {
            if Fingerprint::of(&certificate.public_key) == key {
                let bundles = Bundles::open(directory)?;
                overwrite(&marker, &key.to_string())?;
                bundles.reissue(file, certificate)?;
            }
            Machines::read(directory, Some(&cluster))?.bind(client).await?;
            let pair = [file.with_extension("key"), file.clone()];
            let owner = std::path::absolute(file).map_err(file_error(file))?.with_file_name("");
            let is_owner = |machine: &Machine| owner.ends_with(&machine.host);
            let fleet = fleet.filter(|fleet| fleet.machines().iter().any(is_owner));
            let instruction = format!("copy the new {} and its key to where they are used", file.display());
            let files = |machine: &Machine| Ok(if is_owner(machine) { pair.to_vec() } else { Vec::new() });
            delivery.install(fleet.as_ref(), &instruction, files).await?;
            delivery.wait(client, &[], "the new certificate", |report| report.key == Some(key)).await?;
        }
        if Fingerprint::of_key(&read(&own.certificate)?) == Some(key) {
            delivery
                .object("this command uses that certificate, and would lock you out: add --replace".into())?;
        }
        revoke(client, key, &certificate.map(|found| found.names.join(" ")).unwrap_or_default(), delivery)
            .await?;
        if is_resumed || *replace {
            fs::remove_file(&marker).map_err(file_error(&marker))?;
        }
        Ok(print(&format!("revoked {key}\n"))?)
    })
}

fn read(file: &Path) -> Result<Vec<u8>, BundleError> {
    fs::read(file).map_err(file_error(file))
}

/// Reads a certificate, unless revoking it would protect nothing.
fn read_revocable(file: &Path, own: &TlsFiles, delivery: &Delivery) -> Result<Certificate, CommandError> {
    let (pem, path) = (read(file)?, file.display());
    let unusable = |source| BundleError::Unusable { path: file.to_owned(), source };
    let certificate = Certificate::read_all(&pem).map_err(unusable)?.swap_remove(0);
    if !has_role(&certificate) {
        let kind = if certificate.is_ca { "a CA" } else { "an HTTPS certificate" };
        let reason = format!("{path} is {kind}, which cannot be revoked; use `evenkeel certs replace-ca`");
        return Err(reason.into());
    }
    if matches!(check(&read(&own.ca)?, &pem, certificate.ends_s), Err(UnusableCertificate::UnknownCa)) {
        delivery.object(format!("{path} is not from this cluster's CA: check --cluster"))?;
    }
    Ok(certificate)
}

async fn revoke(
    client: &Client,
    key: Fingerprint,
    subject: &str,
    delivery: &Delivery,
) -> Result<(), CommandError> {
    let (reports, earlier) = (client.loaded_credentials().await?, revoked(client).await?);
    let is_cut_off =
        |report: &Credentials| report.key.is_some_and(|used| used == key || earlier.contains_key(&used));
    let affected: Vec<&Credentials> = reports.iter().filter(|report| report.key == Some(key)).collect();
    let remaining: Vec<u32> =
        reports.iter().filter(|report| !is_cut_off(report)).filter_map(|report| report.node).collect();
    if !earlier.contains_key(&key) {
        if let Some(node) = affected.iter().find_map(|report| report.node) {
            let is_replicated = client.admin().cluster_state().await?.copies_wanted >= 3;
            if !is_replicated || remaining.len() + 1 < client.revocation_lists().await?.len() {
                delivery.object(format!(
                    "node {node} uses this certificate, and partitions could lose their quorum without it: add --replace"
                ))?;
            }
        }
        client.change_security(&format!("{REVOKED_PREFIX}{key}"), Some(subject.into()), None).await?;
    }
    if !affected.is_empty() {
        eprint(format_args!(
            "disconnected until they get a new certificate: {}",
            names(affected.into_iter())
        ));
    }
    confirm(client, key, &remaining, delivery).await
}

/// Waits until these nodes reject a key. The revocation is durable either way.
async fn confirm(
    client: &Client,
    key: Fingerprint,
    nodes: &[u32],
    delivery: &Delivery,
) -> Result<(), CommandError> {
    let (began, mut pending) = (Instant::now(), nodes.to_vec());
    while !pending.is_empty() {
        if began.elapsed() > delivery.timeout {
            return delivery.object(format!(
                "the revocation is stored, but nodes {pending:?} may still accept the key: see `evenkeel certs revoked`"
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        for (node, list) in client.revocation_lists().await.unwrap_or_default() {
            if list.is_ok_and(|list| list.keys.contains(&key.0)) {
                pending.retain(|id| *id != node.0);
            }
        }
    }
    Ok(())
}

/// The catalogue's revocations.
pub(super) async fn revoked(client: &Client) -> Result<SortedMap<Fingerprint, SecurityRow>, CommandError> {
    let rows = client.security_rows().await?;
    let entry = |row: &SecurityRow| Some((row.name[REVOKED_PREFIX.len()..].parse().ok()?, row.clone()));
    Ok(rows.with_prefix(REVOKED_PREFIX).filter_map(entry).collect())
}

pub(super) async fn list(client: &Client, output: Output) -> Result<(), CommandError> {
    let line = |(key, row): (Fingerprint, SecurityRow)| {
        [key.to_string(), row.value.escape_ascii().to_string(), rfc3339(row.revision / 1000)]
    };
    let rows: Vec<[String; 3]> = revoked(client).await?.into_iter().map(line).collect();
    let lists = client.revocation_lists().await?.into_iter();
    if output == Output::Json {
        let rows = rows.iter().map(|[key, names, time]| {
            json!({ "key": key, "names": Vec::from_iter(names.split_whitespace()), "time": time })
        });
        let nodes = lists.map(|(node, list)| match list {
            Ok(list) => json!({ "node": node.0, "revoked": list.keys.len(), "age_s": list.age_s }),
            Err(error) => json!({ "node": node.0, "error": error }),
        });
        return Ok(print_json(&json!({ "revoked": Vec::from_iter(rows), "nodes": Vec::from_iter(nodes) }))?);
    }
    let age =
        |age_s: Option<u64>| age_s.map_or("unknown".to_owned(), |age_s| span(age_s.saturating_mul(1000)));
    let nodes = Vec::from_iter(lists.map(|(node, list)| match list {
        Ok(list) => [node.to_string(), list.keys.len().to_string(), age(list.age_s)],
        Err(error) => [node.to_string(), "?".to_owned(), error],
    }));
    Ok(print(
        &[columns(["KEY", "FOR", "REVOKED"], &rows), columns(["NODE", "REVOKED", "LIST AGE"], &nodes)]
            .join("\n"),
    )?)
}
