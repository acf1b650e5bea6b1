//! The pairing file, which operators carry from one region to another.

use super::gateways::check_address;
use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_model::catalogue::pairing::{PeerRegion, check_region_name};
use evenkeel_model::toml_file;
use evenkeel_process::Certificate;
use evenkeel_process::config::cluster_id;
use evenkeel_trust::Fingerprint;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

const PEM_LINE_BYTES: usize = 48;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PairingFile {
    region: String,
    cluster: String,
    gateways: Vec<String>,
    ca: String,
}

/// Reads and validates a file. The region has no permissions yet.
pub fn read(path: &Path) -> Result<PeerRegion, String> {
    let text =
        fs::read_to_string(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse(&text).map_err(|reason| {
        format!(
            "{} is not a valid pairing file: {reason}; create it with `evenkeel region pair --export`",
            path.display()
        )
    })
}

fn parse(text: &str) -> Result<PeerRegion, String> {
    let file: PairingFile = toml_file::from_str(text).map_err(|error| error.message().to_owned())?;
    check_region_name(&file.region)?;
    let cluster = cluster_id(&file.cluster).map_err(|_| "cluster must be 32 hexadecimal digits")?;
    if file.gateways.is_empty() {
        return Err("gateways is empty".to_owned());
    }
    file.gateways.iter().try_for_each(|address| check_address(address).map(drop))?;
    let ca = ca_certificates(file.ca.as_bytes()).map_err(|reason| format!("ca: {reason}"))?;
    Ok(PeerRegion::new(file.region, cluster, ca, file.gateways, Vec::new()))
}

pub fn write(path: &Path, region: &PeerRegion) -> Result<(), String> {
    let PeerRegion { name, cluster, gateways, ca, .. } = region.clone();
    let file = PairingFile { region: name, cluster: cluster.to_string(), gateways, ca };
    let text = toml::to_string(&file).expect("it holds only strings");
    fs::write(path, text).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Reads a cluster's CA certificates as PEM.
pub fn read_ca(path: &Path) -> Result<String, String> {
    let ca = fs::read(path).map_err(|error| error.to_string()).and_then(|bytes| ca_certificates(&bytes));
    ca.map_err(|reason| format!("{}: {reason}", path.display()))
}

/// Encodes the certificates again, so that a private key in the same file is left behind.
fn ca_certificates(bytes: &[u8]) -> Result<String, String> {
    let mut lines = Vec::new();
    for certificate in Certificate::read_all(bytes).map_err(|error| error.to_string())? {
        if !certificate.is_ca {
            return Err("it holds a certificate that is not a CA".to_owned());
        }
        lines.push("-----BEGIN CERTIFICATE-----".to_owned());
        lines.extend(certificate.der.chunks(PEM_LINE_BYTES).map(|line| BASE64_STANDARD.encode(line)));
        lines.push("-----END CERTIFICATE-----\n".to_owned());
    }
    Ok(lines.join("\n"))
}

/// The SHA-256 of the public key of each of a region's CAs.
pub fn fingerprints(region: &PeerRegion) -> Vec<String> {
    let certificates = Certificate::read_all(region.ca.as_bytes()).unwrap_or_default();
    certificates.iter().map(|certificate| Fingerprint::of(&certificate.public_key).to_string()).collect()
}
