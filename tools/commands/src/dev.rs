//! `evenkeel dev`: a real local cluster, in one process or one per node, with production durability.
//!
//! The first line on stdout is `ready: http://ADDRESS`, printed once requests are served; the rest is informational.
//! SIGINT or SIGTERM stops it gracefully, and so does SIGHUP with `--ephemeral`.

mod link;
pub mod listen;
mod network;
mod pairing;
mod regions;
mod seed;
mod sidecars;
mod stretched;

use crate::encryption::RootKeyOptions;
use crate::error::{CommandError, Context, SETUP, failure};
use crate::output::{announce, eprint};
use crate::signals::{StopSignals, waiting_runtime};
use crate::{demo, telemetry};
use clap::error::ErrorKind;
use clap::{Args, Subcommand};
use evenkeel_authentication::{AccessKey, SealingKey};
use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_driver::IoBackend;
use evenkeel_http::users::{UserKeyError, get_or_add_key};
use evenkeel_local::{
    EphemeralDirectory, LocalCluster, LocalConfig, LocalError, Protections, REGION_DEFAULT,
    memory_mib_default,
};
use evenkeel_model::catalogue::Permissions;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_policy::{Home, Routers};
use evenkeel_process::MetricsRenderer;
use evenkeel_router::config::AuthenticationMode;
use evenkeel_router::injection::{InjectionRule, Injector};
use listen::{ListenArguments, connectable};
use regions::RegionArguments;
use seed::{PolicyOptions, Seed, SeedOptions};
use sidecars::{SidecarArguments, Sidecars};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};

pub const DATA_DEFAULT: &str = "evenkeel-data";
const BACKEND_VARIABLE: &str = "EVENKEEL_IO_BACKEND";
const PORT_DEFAULT: u16 = 8000;
/// The user whose access key is printed.
const USER: &str = "dev";
const USER_CONTEXT: &str = "user dev";
/// Attempts to create the user while the outcome is unknown. Each can take seconds.
const USER_TRIES: usize = 5;

#[derive(Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct DevArguments {
    #[command(subcommand)]
    command: Option<DevCommand>,
    /// Data directory, created if missing [default: ./evenkeel-data].
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Store the data in a new directory under $TMPDIR, and delete it on exit.
    #[arg(long, conflicts_with = "data")]
    ephemeral: bool,
    /// Create tables and load items before serving, once per table and data directory; may be repeated. PATH is a file
    /// or directory with CloudFormation, SAM or serverless templates, NoSQL Workbench models, CreateTable requests or
    /// DescribeTable output, and with items as `import` reads them. Name an item file or its folder after the table, as
    /// in orders.csv, or give TABLE=PATH, which also names a template's table.
    #[arg(long, value_name = "[TABLE=]PATH", conflicts_with = "demo")]
    seed: Vec<PathBuf>,
    /// With --seed: keep the last of several items with the same key. Otherwise it is an error if they differ.
    #[arg(long, requires = "seed")]
    last_wins: bool,
    /// With --seed: the value of a template's parameter, or of a serverless option such as stage; may be repeated.
    #[arg(long, value_name = "NAME=VALUE", requires = "seed", value_parser = seed::parse_parameter)]
    parameter: Vec<(String, String)>,
    /// With --seed: read only this stack or stage of a cdk.out directory, such as Dev/Data or Dev; may be repeated.
    #[arg(long, value_name = "NAME", requires = "seed")]
    stack: Vec<String>,
    /// Fail a share of requests, as in throttle=10%,PutItem,seed=7; may be repeated. KIND is throttle, 500, conflict or
    /// unprocessed. Without operations, it applies to all on items. The same seed and requests give the same errors.
    #[arg(
        long,
        value_name = "KIND=SHARE[,OPERATION...][,seed=N]",
        conflicts_with_all = ["processes", "canary", "demo"]
    )]
    inject: Vec<InjectionRule>,
    #[command(flatten)]
    addresses: ListenArguments,
    /// First UDP port for native clients; each shard and metadata server takes one. With --listen 0.0.0.0 they listen on
    /// all addresses, so that a container can publish them under the same numbers [default: free ports on 127.0.0.1].
    #[arg(long, value_name = "PORT", conflicts_with = "regions")]
    node_port: Option<u16>,
    #[command(flatten)]
    regions: RegionArguments,
    /// Number of storage nodes; fixed when the directory is created [default: 3].
    #[arg(long)]
    nodes: Option<u16>,
    /// Number of zones, assigned to nodes round-robin; fixed when the directory is created [default: one per node].
    #[arg(long)]
    zones: Option<u16>,
    /// Cores per node; fixed when the directory is created [default: 1].
    #[arg(long)]
    cores_per_node: Option<u16>,
    /// Number of standalone metadata servers. With none, the nodes serve route lookups.
    #[arg(long, value_name = "N", default_value_t = 0)]
    metadata_servers: u16,
    /// Run every node, the router and each metadata server as a separate process, restarted if it exits; the process
    /// ids are in DIR/node-1.pid ..., DIR/router.pid and DIR/metadata-1.pid ...
    #[arg(long)]
    processes: bool,
    /// Zone of the router (a, b, c ...): eventually consistent reads go to the replica there. By default leaders serve
    /// them, so applications under test read their own writes.
    #[arg(long)]
    zone: Option<String>,
    /// Whether requests must be signed with an access key of the cluster: off, warn or enforce. The directory stores the
    /// mode [default: the stored one, or off].
    #[arg(long, value_name = "MODE")]
    authentication: Option<AuthenticationMode>,
    /// Accept and show an SSESpecification, resource policy or S3 protection that cannot take effect, so that templates
    /// written for DynamoDB work.
    #[arg(long)]
    accept_without_effect: bool,
    /// Encrypt the data and the archive at rest; fixed when the directory is created. The root key is generated as
    /// DIR/root.key, unless --root-key or --vault-address gives one.
    #[arg(long)]
    encrypt: bool,
    #[command(flatten)]
    root_key: RootKeyOptions,
    /// Throttle requests over a table's throughput, as DynamoDB does. By default they are only counted, because most
    /// examples provision very few units.
    #[arg(long)]
    throttle: bool,
    /// Let reads of global indexes miss recent writes, as in production and in DynamoDB. By default they see all earlier
    /// writes.
    #[arg(long)]
    index_lag: bool,
    /// Preallocate files from the start, as in production: about 40 MiB per core. By default they are sparse while there
    /// is little data.
    #[arg(long)]
    preallocate: bool,
    /// I/O backend: io_uring, portable, buffered, or auto, which uses io_uring and direct I/O where they are available
    /// [default: $EVENKEEL_IO_BACKEND, or auto].
    #[arg(long, value_name = "BACKEND")]
    io_backend: Option<IoBackend>,
    /// How long a shard polls without sleeping after its last datagram. Needs a free CPU per shard.
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(..=1_000_000))]
    busy_poll_microseconds: u32,
    /// Total memory in MiB, for memtables, page caches, buffers and the program.
    #[arg(long, value_name = "MIB", default_value_t = memory_mib_default())]
    memory_mib: u32,
    #[command(flatten)]
    beside: SidecarArguments,
    /// Run an end-to-end demo on a temporary cluster, then exit.
    #[arg(long, conflicts_with_all = ["data", "listen", "port", "console_port", "canary"])]
    demo: bool,
}

#[derive(Subcommand)]
enum DevCommand {
    /// Cut and restore the links between the regions of a running `evenkeel dev --regions`.
    Link(link::LinkArguments),
}

/// The I/O backend without `--io-backend`.
pub fn default_backend() -> Result<IoBackend, String> {
    match std::env::var_os(BACKEND_VARIABLE).filter(|name| !name.is_empty()) {
        Some(name) => name.to_string_lossy().parse().map_err(|error| format!("{BACKEND_VARIABLE}: {error}")),
        None => Ok(IoBackend::Auto),
    }
}

impl DevArguments {
    fn io_backend(&self) -> Result<IoBackend, clap::Error> {
        let invalid = |error| clap::Error::raw(ErrorKind::InvalidValue, format!("{error}\n"));
        self.io_backend.map_or_else(default_backend, Ok).map_err(invalid)
    }

    fn cluster(&self, metrics: MetricsRenderer) -> Result<LocalConfig, clap::Error> {
        self.addresses.check()?;
        let (api, admin) = (self.addresses.api(PORT_DEFAULT), self.addresses.admin());
        self.regions.check([api.port(), admin.port(), self.beside.console_port.unwrap_or(0)], self.nodes)?;
        Ok(LocalConfig {
            commit: crate::build_info::commit(),
            data: self.data.clone().unwrap_or_else(|| DATA_DEFAULT.into()),
            nodes: self.nodes,
            zones: self.zones,
            cores_per_node: self.cores_per_node,
            metadata_servers: self.metadata_servers,
            http: self.addresses.api(if self.demo { 0 } else { PORT_DEFAULT }),
            admin: self.addresses.admin(),
            node_port: self.node_port,
            region: REGION_DEFAULT.to_owned(),
            zone: self.zone.clone(),
            stretch: None,
            processes: self.processes,
            program: None,
            authentication: self.authentication.unwrap_or(AuthenticationMode::Off),
            accept_without_effect: self.accept_without_effect,
            allowed_origins: self.addresses.allowed_origins(None),
            trusted_proxies: self.addresses.trusted_proxies(),
            injector: (!self.inject.is_empty()).then(|| Arc::new(Injector::new(&self.inject))),
            memory_mib: self.memory_mib,
            replace_after_seconds: None,
            throttle: self.throttle,
            partition_units: None,
            archives: true,
            encryption: self.root_key.requested(self.encrypt),
            io_backend: self.io_backend()?,
            busy_poll_microseconds: self.busy_poll_microseconds,
            sparse_files: !self.preallocate,
            consistent_index_reads: !self.index_lag,
            routers: 1,
            metrics,
            before_routers: Arc::new(|| Ok(())),
            cancel: Arc::default(),
        })
    }

    fn seed_options(&self, config: &LocalConfig) -> SeedOptions {
        let regions = &self.regions.regions;
        // The process that supervises regions checks the seed as the first of them reads it.
        let region = if regions.contains(&config.region) {
            &config.region
        } else {
            regions.first().unwrap_or(&config.region)
        };
        let is_named = !regions.is_empty() && !self.regions.stretched;
        let served = if self.regions.stretched { regions.clone() } else { vec![region.clone()] };
        SeedOptions {
            last_wins: self.last_wins,
            parameters: self.parameter.iter().cloned().collect_by_insert(),
            stacks: self.stack.clone(),
            region: region.clone(),
            accepts_encryption: config.accept_without_effect || config.encryption.is_some(),
            policies: PolicyOptions {
                home: Home {
                    region: is_named.then(|| region.clone()),
                    checks_region: is_named,
                    ..Home::default()
                },
                routers: Routers { regions: served, declare_proxies: config.trusted_proxies.is_some() },
                must_enforce: config.authentication != AuthenticationMode::Off
                    && !config.accept_without_effect,
            },
        }
    }

    /// Keeps the protections of an existing directory, where no flag says otherwise.
    fn keep_protections(&self, config: &mut LocalConfig) -> Result<(), CommandError> {
        if self.ephemeral {
            return Ok(());
        }
        let directories = match &self.regions {
            RegionArguments { regions, stretched: false, .. } if !regions.is_empty() => {
                regions.iter().map(|name| config.data.join(name)).collect()
            }
            _ => vec![config.data.clone()],
        };
        let stored = Protections::read(&directories)?;
        config.authentication =
            self.authentication.or(stored.authentication).unwrap_or(AuthenticationMode::Off);
        config.allowed_origins = self.addresses.allowed_origins(stored.allowed_origins);
        config.trusted_proxies = self.addresses.trusted_proxies().or(stored.trusted_proxies);
        match directories.iter().find(|directory| !directory.exists()) {
            Some(new) if stored.is_encrypted && config.encryption.is_none() => Err(failure!(
                "{} would hold replicas of encrypted regions in plain text; pass --encrypt",
                new.display()
            )),
            _ => Ok(()),
        }
    }
}

/// Runs the cluster until a stop signal.
pub fn run(arguments: &DevArguments) -> Result<(), CommandError> {
    if let Some(DevCommand::Link(arguments)) = &arguments.command {
        return link::run(arguments);
    }
    let metrics = telemetry::collect_metrics();
    let mut config = arguments.cluster(metrics).unwrap_or_else(|error| error.exit());
    if arguments.demo {
        crate::build_info::warn_if_unoptimised();
        return demo::run(config).context("demonstration");
    }
    arguments.addresses.check_plain_http(arguments.beside.console_port.is_some())?;
    arguments.keep_protections(&mut config)?;
    let authentication = config.authentication;
    let (runtime, region_index) = (waiting_runtime().context(SETUP)?, arguments.regions.select(&mut config));
    let is_supervised = region_index.is_some();
    let seed = Seed::read(
        &arguments.seed,
        arguments.data.as_deref().unwrap_or(DATA_DEFAULT.as_ref()),
        &arguments.seed_options(&config),
    )?;
    if !is_supervised {
        seed.notes().for_each(eprint);
        seed.warnings.iter().for_each(|text| eprint(format_args!("warning: {text}")));
        crate::build_info::warn_if_unoptimised();
        arguments.addresses.warning(authentication).into_iter().for_each(eprint);
        if !arguments.regions.regions.is_empty() && !arguments.regions.stretched {
            return evenkeel_tasks::block_on(
                &runtime,
                regions::supervise(&arguments.regions, config.data, arguments.ephemeral),
            );
        }
    }
    let is_ephemeral = arguments.ephemeral && !is_supervised;
    evenkeel_tasks::block_on(&runtime, async {
        let mut signals = StopSignals::catch().context(SETUP)?.and_end_of_input(is_supervised);
        let mut hangup = if is_ephemeral { catch_hangup().context(SETUP)? } else { None };
        let began = Instant::now();
        let create = || EphemeralDirectory::create_in(&std::env::temp_dir());
        let ephemeral = is_ephemeral.then(create).transpose()?;
        if let Some(directory) = &ephemeral {
            config.data = directory.data();
        }
        let links = arguments
            .regions
            .stretched
            .then(|| stretched::configure(&arguments.regions, &mut config))
            .transpose()?;
        let (data, region) = (config.data.clone(), config.region.clone());
        if is_supervised {
            let (is_paired, cancel) = (signals.has_input.clone(), config.cancel.clone());
            config.before_routers = Arc::new(move || regions::await_pairing(&is_paired, &cancel));
        }
        seed.load_before_routers(&mut config);
        let cancel = config.cancel.clone();
        let mut cluster =
            match signals.while_starting(cancel, || LocalCluster::start(config)).await.context(SETUP)? {
                (Ok(cluster), false) => cluster,
                (Ok(cluster), true) => return Ok(cluster.stop()?),
                (Err(LocalError::Cancelled), true) => return Ok(()),
                (Err(error), _) => return Err(error.into()),
            };
        crate::debug::record_admin_address(&data, cluster.admin());
        crate::migrate::record_endpoint(&data, connectable(cluster.endpoint()), &region);
        // A script that waits for the first line may use or restore this user at once.
        let key = first_user(&cluster).await;
        links.into_iter().for_each(|links| link::serve(&data, links));
        announce_cluster(&cluster, &arguments.regions, &data, began.elapsed());
        if !arguments.inject.is_empty() {
            announce(format_args!("errors:      some requests fail on purpose (--inject)"));
        }
        let rest = async {
            announce_rest(&cluster, arguments, authentication, region_index.unwrap_or(0), &key?).await
        };
        let beside = match rest.await {
            Ok(beside) => beside,
            Err(error) => {
                cluster.stop()?;
                return Err(error);
            }
        };
        if is_supervised {
            announce(regions::END_OF_OUTPUT);
        }
        tokio::select! {
            () = signals.received() => if !is_supervised { eprint("stopping") },
            Some(()) = async { hangup.as_mut()?.recv().await } => eprint("stopping"),
            () = cluster.node_exited() => eprint("a server exited unexpectedly; stopping the others"),
        }
        beside.stop().await;
        Ok(cluster.stop()?)
    })
}

/// Installs a handler for SIGHUP, unless the signal is ignored, as under `nohup`.
fn catch_hangup() -> std::io::Result<Option<Signal>> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    let hangup = SignalKind::hangup();
    (ignored & (1 << (hangup.as_raw_value() - 1)) == 0).then(|| signal(hangup)).transpose()
}

fn announce_cluster(
    cluster: &LocalCluster,
    regions: &RegionArguments,
    data: &std::path::Path,
    took: Duration,
) {
    let endpoint = format!("http://{}", cluster.endpoint());
    announce(format_args!("ready: {endpoint}"));
    if regions.stretched {
        let endpoints = cluster.endpoints().into_iter().map(|address| format!("http://{address}"));
        regions::announce_endpoints(&regions.regions, endpoints, data);
    }
    let routers = if regions.stretched { "three routers" } else { "a router" };
    announce(format_args!(
        "{} storage nodes and {routers}, ready after {} ms",
        cluster.node_count(),
        took.as_millis()
    ));
    announce(format_args!("data:        {}", data.display()));
    announce(format_args!("admin:       http://{}/metrics", cluster.admin()));
}

/// Starts the optional console and canary, and prints usage hints.
async fn announce_rest(
    cluster: &LocalCluster,
    arguments: &DevArguments,
    authentication: AuthenticationMode,
    region_index: u16,
    key: &AccessKey,
) -> Result<Sidecars, CommandError> {
    let beside = Sidecars::start(&arguments.beside, cluster, region_index).await?;
    let region =
        arguments.regions.regions.get(usize::from(region_index)).map_or(REGION_DEFAULT, String::as_str);
    if let Some(address) = beside.console() {
        announce(format_args!("console:     http://{address}"));
    }
    announce_access(cluster, authentication, region, key);
    Ok(beside)
}

/// Prints connection instructions with the first user's access key.
fn announce_access(cluster: &LocalCluster, mode: AuthenticationMode, region: &str, key: &AccessKey) {
    let endpoint = format!("http://{}", connectable(cluster.endpoint()));
    match mode {
        AuthenticationMode::Off => announce("signatures:  not verified, any credentials are accepted"),
        AuthenticationMode::Warn => {
            announce("signatures:  verified and counted, any credentials are accepted")
        }
        AuthenticationMode::Enforce => announce("signatures:  verified; `evenkeel user` creates access keys"),
    }
    announce("");
    announce(format_args!("  export AWS_ENDPOINT_URL_DYNAMODB={endpoint}"));
    announce(format_args!(
        "  export AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={} AWS_DEFAULT_REGION={region}",
        key.id, *key.secret
    ));
    announce("  aws dynamodb list-tables");
    announce("");
    if mode == AuthenticationMode::Enforce {
        return;
    }
    announce(format_args!("  curl -s {endpoint} -H 'X-Amz-Target: DynamoDB_20120810.ListTables' \\"));
    announce(format_args!("    -H 'Content-Type: application/x-amz-json-1.0' -d '{{}}'"));
    announce("");
}

/// The newest access key of the user that `dev` makes.
async fn first_user(cluster: &LocalCluster) -> Result<AccessKey, CommandError> {
    let sealing = SealingKey::read(&cluster.key_file())?;
    let client =
        Client::connect(ClientConfig::from_file(&cluster.client_file())?).await.context(USER_CONTEXT)?;
    let key = async || {
        get_or_add_key(&client, &sealing, USER, Permissions::All).await.map_err(|error| match error {
            UserKeyError::Cluster(error) => error.into(),
            UserKeyError::Secret { source, .. } => failure!(
                "cannot decrypt the secret of user dev: {source}; restore users.key, or choose another \
                 directory"
            ),
        })
    };
    let key = retry_unknown(key).await?;
    client.close().await;
    Ok(key)
}

/// Retries after unknown outcomes on a busy machine. Each attempt picks up the previous one's work.
async fn retry_unknown<T>(attempt: impl AsyncFn() -> Result<T, CommandError>) -> Result<T, CommandError> {
    use evenkeel_client_core::Error::OutcomeUnknown;
    let mut tries = 1;
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error.downcast::<evenkeel_client_core::Error>()?,
        };
        let is_transient = error.is_retry_safe() || matches!(*error, OutcomeUnknown { .. });
        if !is_transient || tries == USER_TRIES {
            return Err(error).context(USER_CONTEXT);
        }
        tries += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::Cause;
    use evenkeel_client_core::Error;
    use std::cell::Cell;

    #[tokio::test]
    async fn unknown_outcomes_have_bounded_retries() {
        let tries = Cell::new(0);
        let unclear_until = async |clear: usize| {
            tries.set(0);
            let attempt = async || {
                tries.set(tries.get() + 1);
                let unclear =
                    Error::OutcomeUnknown { cause: Cause::OutcomeUnknown, message: "busy".to_owned() };
                if tries.get() < clear { Err(unclear.into()) } else { Ok(tries.get()) }
            };
            retry_unknown(attempt).await.ok()
        };
        assert_eq!(unclear_until(3).await, Some(3));
        assert_eq!(unclear_until(usize::MAX).await, None);
        assert_eq!(tries.get(), USER_TRIES);
        let refused = async || {
            tries.set(tries.get() + 1);
            Err::<(), _>(Error::invalid("no").into())
        };
        assert!(retry_unknown(refused).await.is_err());
        assert_eq!(tries.get(), USER_TRIES + 1, "a clear answer is taken");
    }
}
