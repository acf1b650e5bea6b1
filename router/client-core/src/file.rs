//! `client.toml`: a native client's seeds and credentials.
//!
//! ```toml
//! seeds = ["127.0.0.1:7101"]
//! cluster = "00112233445566778899aabbccddeeff"
//! zone = "a"                 # serves eventually consistent reads
//! key_file = "users.key"     # seals the secrets of users; only `evenkeel user` needs it
//!
//! [tls]
//! ca = "certs/ca.pem"
//! certificate = "certs/client.pem"
//! key = "certs/client.key"
//! ```
//!
//! Paths are relative to the file. Unknown keys are rejected. This module only reads.

use crate::{ClientConfig, ClientTls, tls};
use evenkeel_model::ClusterId;
use evenkeel_model::former_keys::from_toml;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The default file name.
const FILE: &str = "client.toml";

/// The configuration of a native client, without `zone`, which [`ClientConfig::from_file`] reads.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "FileKeys")]
pub struct ClientFile {
    /// `host:port` of any shard of any node, or a router's admin endpoint, as in [`ClientConfig::seeds`].
    pub seeds: Vec<String>,
    /// 32 hexadecimal digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The key file that encrypts user secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
    /// The name for availability reports, as in [`ClientConfig::tells_as`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report_as: Option<String>,
    /// The TLS credentials.
    pub tls: TlsFiles,
}

/// All keys of the file. [`ClientFile`] cannot gain fields, because applications construct it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileKeys {
    seeds: Vec<String>,
    cluster: Option<String>,
    zone: Option<String>,
    key_file: Option<PathBuf>,
    report_as: Option<String>,
    tls: TlsFiles,
}

impl From<FileKeys> for ClientFile {
    fn from(FileKeys { seeds, cluster, key_file, report_as, tls, .. }: FileKeys) -> ClientFile {
        ClientFile { seeds, cluster, key_file, report_as, tls }
    }
}

/// PEM files.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The cluster's CA certificate.
    pub ca: PathBuf,
    /// The client's certificate.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// Why a client configuration cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientFileError {
    /// A file cannot be read.
    #[error(
        "cannot read {path}: {source}; look for client.toml in the data directory of `evenkeel dev`, or in \
         the `operator` directory created by `evenkeel init`", path = path.display()
    )]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Invalid TOML or unexpected keys.
    #[error("{path}: {reason}", path = path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// Where and why.
        reason: String,
    },
    /// The seed list is empty.
    #[error("{path}: seeds is empty; it needs at least one \"host:port\"", path = path.display())]
    NoSeeds {
        /// The file.
        path: PathBuf,
    },
    /// Not a cluster id.
    #[error("{path}: cluster {text:?} is not an id of 32 hexadecimal digits", path = path.display())]
    Cluster {
        /// The file.
        path: PathBuf,
        /// The invalid value.
        text: String,
    },
    /// The certificates cannot be used.
    #[error("{path}: {source}", path = path.display())]
    Tls {
        /// The file.
        path: PathBuf,
        /// Why.
        source: tls::TlsError,
    },
}

impl ClientFile {
    /// Reads a file and makes its paths absolute.
    ///
    /// # Errors
    /// It cannot be read, or does not hold what it should.
    pub fn read(path: &Path) -> Result<ClientFile, ClientFileError> {
        FileKeys::read(path).map(ClientFile::from)
    }
}

impl FileKeys {
    fn read(path: &Path) -> Result<FileKeys, ClientFileError> {
        let mut file = parse(path, &String::from_utf8_lossy(&read(path)?))?;
        let directory = path.parent().unwrap_or(Path::new("."));
        let tls = &mut file.tls;
        for path in [&mut tls.ca, &mut tls.certificate, &mut tls.key].into_iter().chain(&mut file.key_file) {
            *path = directory.join(&*path);
        }
        Ok(file)
    }
}

impl ClientConfig {
    /// Reads a client's file and the certificates that it names. A directory stands for the `client.toml` in it. When
    /// certificates are renewed, clients use the new ones for new connections.
    ///
    /// # Errors
    /// The first file that cannot be read or used, by its path.
    pub fn from_file(path: &Path) -> Result<ClientConfig, ClientFileError> {
        let file = path.join(FILE);
        let path: &Path = if path.is_dir() { &file } else { path };
        let FileKeys { seeds, cluster, zone, report_as, tls, .. } = FileKeys::read(path)?;
        let mut config = ClientConfig::new(seeds, ClientTls::from_files(tls, path)?);
        config.cluster = cluster.map(|text| cluster_id(path, text)).transpose()?;
        (config.zone, config.tells_as) = (zone, report_as);
        Ok(config)
    }
}

fn parse(path: &Path, text: &str) -> Result<FileKeys, ClientFileError> {
    let file: FileKeys = from_toml(text).map_err(|error| ClientFileError::Syntax {
        path: path.to_owned(),
        reason: evenkeel_model::redact::toml_error(&error),
    })?;
    if file.seeds.is_empty() {
        return Err(ClientFileError::NoSeeds { path: path.to_owned() });
    }
    Ok(file)
}

fn cluster_id(path: &Path, text: String) -> Result<ClusterId, ClientFileError> {
    let well_formed = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    match text.parse() {
        Ok(id) if well_formed => Ok(id),
        _ => Err(ClientFileError::Cluster { path: path.to_owned(), text }),
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, ClientFileError> {
    std::fs::read(path).map_err(|source| ClientFileError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: &str = r#"
        seeds = ["127.0.0.1:7101"]
        cluster = "00112233445566778899aabbccddeeff"
        [tls]
        ca = "certs/ca.pem"
        certificate = "certs/client.pem"
        key = "certs/client.key"
    "#;

    #[test]
    fn a_whole_file_is_read() {
        let path = Path::new("client.toml");
        let file = parse(path, COMPLETE).unwrap();
        assert_eq!(file.seeds, ["127.0.0.1:7101"]);
        assert_eq!(file.tls.key, Path::new("certs/client.key"));
        let id = cluster_id(path, file.cluster.unwrap()).unwrap();
        assert_eq!(id, ClusterId(0x0011_2233_4455_6677_8899_aabb_ccdd_eeff));
    }

    #[test]
    fn the_zone_reaches_the_configuration() {
        let directory = tempfile::tempdir().unwrap();
        let issued = rcgen::generate_simple_self_signed(["client.evenkeel".to_owned()]).unwrap();
        let text = format!("zone = \"b\"\n{}", COMPLETE.replace("certs/", ""));
        toml::from_str::<ClientFile>(&text).unwrap();
        let pem = issued.cert.pem();
        let key = issued.signing_key.serialize_pem();
        for (name, content) in [(FILE, &text), ("ca.pem", &pem), ("client.pem", &pem), ("client.key", &key)] {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        assert_eq!(ClientConfig::from_file(directory.path()).unwrap().zone.as_deref(), Some("b"));
    }

    #[test]
    fn errors_name_the_file() {
        let cases = [
            (COMPLETE.replace("ca =", "cacert ="), "unknown field `cacert`"),
            (COMPLETE.replace("seeds", "seed"), "unknown field `seed`"),
            (COMPLETE.replace("\"127.0.0.1:7101\"", ""), "seeds is empty"),
            (COMPLETE.replace("[tls]", "[tls"), "TOML parse error"),
        ];
        for (text, expected) in cases {
            let error = parse(Path::new("a/client.toml"), &text).unwrap_err().to_string();
            assert!(error.starts_with("a/client.toml: ") && error.contains(expected), "{error}");
        }
        for text in ["", "77", "zz112233445566778899aabbccddeeff", "+0112233445566778899aabbccddeeff"] {
            assert!(cluster_id(Path::new("client.toml"), text.to_owned()).is_err(), "{text}");
        }
    }

    #[test]
    fn a_missing_file_is_named_with_what_to_do() {
        let error =
            ClientConfig::from_file(Path::new("/nowhere/client.toml")).expect_err("no such file").to_string();
        assert!(error.contains("/nowhere/client.toml") && error.contains("evenkeel dev"), "{error}");
    }

    #[test]
    fn a_directory_resolves_to_its_client_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("client.toml");
        std::fs::write(&file, "seeds = []\n[tls]\nca = \"\"\ncertificate = \"\"\nkey = \"\"").unwrap();
        let text = |path: &Path| ClientConfig::from_file(path).expect_err("it has no seeds").to_string();
        assert!(text(&file).contains("seeds is empty"), "{}", text(&file));
        assert_eq!(text(directory.path()), text(&file));
    }
}
