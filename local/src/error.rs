//! Why a local cluster fails.

use crate::certificates::CertificateError;
use evenkeel_authentication::KeyFileError;
use evenkeel_keys::KeyError;
use evenkeel_node::NodeError;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    #[error("{flag} {value}: must be between 1 and {max}")]
    Flag { flag: &'static str, value: u16, max: u16 },
    /// No node is in the zone of the router.
    #[error("--zone {zone}: the zones of this cluster are a to {last}")]
    Zone { zone: String, last: String },
    #[error("--memory-mib {mib}: this many shards need at least {min_mib}")]
    Memory {
        /// The given value.
        mib: u32,
        /// The minimum.
        min_mib: u64,
    },
    #[error("{} was created with {flag} {saved}, not {given}; omit the flag, or choose another directory", data.display())]
    Conflict {
        data: PathBuf,
        flag: &'static str,
        /// The value at creation.
        saved: u16,
        /// The requested value.
        given: u16,
    },
    #[error("{} was created {flags}; start it that way, or choose another directory", data.display())]
    Regions {
        data: PathBuf,
        /// The flags at creation.
        flags: String,
    },
    #[error("cannot store data in {}: {source}; choose another directory", data.display())]
    Directory { data: PathBuf, source: std::io::Error },
    #[error("cannot create a temporary directory in {}: {source}; set TMPDIR to a writable directory", parent.display())]
    Temporary { parent: PathBuf, source: std::io::Error },
    /// The directory is not empty and was not created by this program.
    #[error("{} is not empty and holds no local.toml; choose another directory", data.display())]
    Foreign { data: PathBuf },
    #[error("{} is in use by another process; stop it, or choose another directory", data.display())]
    InUse { data: PathBuf },
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    #[error("{}: {reason}", path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error(
        "{0}; it stores who may call the API, so repair it, or delete it and pass --authentication again"
    )]
    Protections(Box<LocalError>),
    #[error(transparent)]
    KeyFile(#[from] KeyFileError),
    #[error(transparent)]
    RootKey(#[from] KeyError),
    #[error("{} was created without --encrypt; omit the flag, or choose another directory", data.display())]
    Plaintext { data: PathBuf },
    #[error(transparent)]
    Certificates(#[from] CertificateError),
    #[error("cannot find {ports} consecutive free ports between {first} and {last}")]
    Ports {
        /// How many were needed.
        ports: u16,
        /// The first port that was tried.
        first: u16,
        /// The last port that was tried.
        last: u16,
    },
    #[error("cannot listen on UDP port {port}: {source}; choose another --node-port")]
    NodePort { port: u16, source: std::io::Error },
    #[error("{address}: {source}")]
    Listen { address: SocketAddr, source: std::io::Error },
    /// A process from an earlier run is still alive.
    #[error("{name} from an earlier run (process {pid}) is still running; stop it first")]
    StillAlive { name: String, pid: u32 },
    #[error("{name} exited before it was ready ({reason})")]
    Process {
        name: String,
        /// How it exited.
        reason: String,
    },
    #[error("{name} exited before it was ready{log}")]
    NotReady { name: String, log: String },
    #[error("{name} {state} after {timeout:?}{log}")]
    Stuck { name: String, state: &'static str, timeout: Duration, log: String },
    #[error("stopped during startup")]
    Cancelled,
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error("router: {0}")]
    Router(String),
    /// Tables or items could not be loaded at startup.
    #[error("{0}")]
    Seed(String),
}
