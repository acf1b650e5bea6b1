//! `evenkeel migrate` and `evenkeel stream`: their runtime, signals, output and `--cluster`.

use crate::error::{CommandError, failure};
use crate::signals::{StopSignals, waiting_runtime};
use crate::{cluster, dev, init, output, telemetry};
use evenkeel_client_core::ClientFile;
use evenkeel_migrate::migration::{self, MigrateArguments};
use evenkeel_migrate::stream::{self, ClusterEndpoint, StreamArguments};
use evenkeel_process::{Admin, AdminEndpoint, Readiness, Status};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

/// Holds `URL REGION` in the data directory of `evenkeel dev`, whose port can change with each start.
const ENDPOINT_FILE: &str = "endpoint";

/// Stream commands log which stream they read.
pub const STREAM_FILTER: &str = "warn,evenkeel_migrate=info";

pub fn run(arguments: &MigrateArguments) -> Result<(), CommandError> {
    evenkeel_tasks::block_on(&waiting_runtime()?, async {
        let mut signals = StopSignals::catch()?;
        Ok(migration::run(arguments, |line| output::announce(line), signals.received()).await?)
    })
}

pub fn run_stream(arguments: &StreamArguments) -> Result<(), CommandError> {
    // Opened first, because it installs the recorder with which the forwarder registers its metrics.
    let _admin = arguments.admin().map(open_admin).transpose()?;
    evenkeel_tasks::block_on(&waiting_runtime()?, async {
        let mut signals = StopSignals::catch()?;
        let print = |text: &str| output::print_part(text).map_err(std::io::Error::other);
        Ok(stream::run(arguments, locate, print, signals.received()).await?)
    })
}

fn open_admin(address: SocketAddr) -> Result<AdminEndpoint, CommandError> {
    let (readiness, status) = (Arc::<Readiness>::default(), Arc::new(Status::new("forwarder")));
    // A standby is ready too, and a failing handler shows in the metrics.
    readiness.set(Ok(()));
    status.set("commit", crate::build_info::commit());
    let admin = Admin { metrics: telemetry::collect_metrics(), readiness, status, guard: None, https: None };
    let endpoint = AdminEndpoint::open(address, admin)
        .map_err(|source| failure!("--admin: cannot listen on {address}: {source}"))?;
    output::announce(format_args!("admin: {}/metrics", endpoint.url()));
    Ok(endpoint)
}

/// Records where `evenkeel dev` serves the API.
pub fn record_endpoint(data: &Path, address: SocketAddr, region: &str) {
    if let Err(error) = fs::write(data.join(ENDPOINT_FILE), format!("http://{address} {region}\n")) {
        tracing::warn!("cannot record the endpoint for `evenkeel stream`: {error}");
    }
}

fn recorded_endpoint(data: &Path) -> Option<ClusterEndpoint> {
    let text = fs::read_to_string(data.join(ENDPOINT_FILE)).ok()?;
    let (url, region) = text.trim().split_once(' ')?;
    Some(ClusterEndpoint { url: url.to_owned(), region: Some(region.to_owned()), ca: None })
}

/// A client configuration lists no routers, so their address comes from the files around it.
fn locate(path: Option<&Path>) -> Result<Option<ClusterEndpoint>, String> {
    let Some(path) = path else { return Ok(recorded_endpoint(Path::new(dev::DATA_DEFAULT))) };
    let file = if path.is_dir() { path.join(cluster::FILE) } else { path.to_owned() };
    let ca = ClientFile::read(&file).map_err(|error| error.to_string())?.tls.ca;
    let found = recorded_endpoint(&file.with_file_name(".")).or_else(|| {
        Some(ClusterEndpoint { url: init::endpoint(&file.with_file_name(".."))?, region: None, ca: Some(ca) })
    });
    found
        .map(Some)
        .ok_or_else(|| format!("no router address is recorded for {}; add --endpoint URL", file.display()))
}
