//! The `evenkeel` command line: only the subcommand table, with one file per subcommand.
//!
//! `exit.rs` has the exit statuses. Results go to stdout. Logs go to stderr, filtered by `EVENKEEL_LOG` (default
//! `warn`; `info`, `debug`, or a filter such as `evenkeel_node=debug`). If stdout closes, as with `head`, output is
//! discarded and the command completes, unless all that remains is reading.

mod archive;
mod audit;
mod availability;
mod bootstrap;
mod build_info;
mod canary;
mod certs;
mod cluster;
mod completions;
mod config;
mod console;
mod dashboard;
mod data;
mod debug;
mod demo;
mod dev;
mod doctor;
mod encryption;
mod error;
mod exit;
mod gameday;
mod health;
mod help;
mod import;
mod init;
mod inspect;
mod machines;
mod manual;
#[cfg(test)]
mod manual_names;
mod metadata;
mod migrate;
mod node;
mod nodes;
mod output;
mod partition;
mod policy;
mod recover;
mod region;
mod reload;
mod replication;
mod restore;
mod role;
mod rollout;
mod router;
mod secrets;
mod security;
mod server;
mod service_manager;
mod signals;
mod status;
#[cfg(test)]
mod surface;
mod telemetry;
mod trace;
mod user;
mod versions;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// The DynamoDB architecture as software anyone can run.
#[derive(Parser)]
#[command(name = "evenkeel", version = build_info::version(), max_term_width = 100, after_help = exit::help())]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a real cluster on this machine: three storage nodes and a router.
    ///
    /// It serves until Ctrl-C or SIGTERM. It keeps serving if its output is closed, as in `evenkeel dev | head -1`.
    Dev(dev::DevArguments),
    /// Run a storage node, or list, drain and remove nodes.
    ///
    /// A node that was removed from its cluster exits with status 3 and should not be restarted. SIGHUP reloads the
    /// configuration and logs which changes need a restart.
    Node(node::NodeArguments),
    /// Run a router, which serves the DynamoDB HTTP API.
    ///
    /// SIGHUP reloads the configuration and logs which changes need a restart.
    Router(router::RouterArguments),
    /// Run a metadata server, which answers route lookups from routers and clients.
    ///
    /// A small cluster needs none: the nodes do this. SIGHUP reloads the configuration and logs which
    /// changes need a restart.
    Metadata(metadata::MetadataArguments),
    /// Generate configurations and certificates for a cluster, and print the deployment steps.
    ///
    /// The output can be pasted into a shell: every line is a command or a comment.
    Init(init::InitArguments),
    /// Form a cluster from empty nodes that have no node.id, and wait until they are up.
    ///
    /// It is safe to repeat: a cluster is formed only if every seed in the client configuration is an empty node.
    Bootstrap(bootstrap::BootstrapArguments),
    /// Validate configuration files and show their effective values.
    Config(config::ConfigArguments),
    /// Manage users of the DynamoDB API, their access keys and permissions.
    ///
    /// `evenkeel policy` attaches IAM policies to users.
    User(user::UserArguments),
    /// Manage the IAM policies of users, tables and streams.
    ///
    /// An explicit Deny wins, then any Allow or permission. Policies apply only to authenticated requests. The reference is
    /// docs/policies.md.
    Policy(policy::PolicyArguments),
    /// Manage the roles that applications assume with a service account token or another OIDC token.
    Role(role::RoleArguments),
    /// Issue, renew and show the TLS certificates of servers and clients.
    Certs(certs::CertsArguments),
    /// Show the state of encryption at rest, and rotate its keys.
    Encryption(encryption::EncryptionArguments),
    /// Read and verify the audit log of management actions, denials and data access.
    Audit(audit::AuditArguments),
    /// Show or switch the enforcement of certificate roles and bucket permissions.
    Security(security::SecurityArguments),
    /// Show cluster health: nodes by zone, under-replicated partitions and repair progress.
    Status(status::StatusArguments),
    /// Pair clusters as regions, and monitor, verify and repair their global tables.
    ///
    /// Replicas are added and deleted with DynamoDB's UpdateTable. The manual is docs/regions.md.
    Region(region::RegionArguments),
    /// Check that a server is ready to serve requests, for container health checks and scripts.
    ///
    /// Requests /readyz, and exits with status 1 unless the answer is 200. Needs no credentials.
    Health(health::HealthArguments),
    /// Show past availability by table, and the events that reduced it.
    Availability(availability::AvailabilityArguments),
    /// Run a canary, which probes the cluster continuously and raises alarms.
    Canary(canary::CanaryArguments),
    /// Inject faults from a plan and report their impact.
    ///
    /// Run it from outside the cluster: the cluster's machines may be isolated or powered off.
    Gameday(gameday::GamedayArguments),
    /// Upgrade the cluster zone by zone, and roll back automatically on client-visible errors.
    Rollout(rollout::RolloutArguments),
    /// Serve the web console.
    Console(console::ConsoleArguments),
    /// Check that this machine can run a node, router or metadata server, and suggest fixes.
    ///
    /// Takes about a second and leaves no files. Exits with status 1 on a fatal problem, but not on a warning.
    Doctor(doctor::DoctorArguments),
    /// Show the replicas, leaders and lag of partitions; scrub and recover them.
    Partition(partition::PartitionArguments),
    #[command(flatten)]
    Data(data::DataCommand),
    /// List the slowest requests with where their time went, or show one request.
    ///
    /// Item requests that take longer than the router's http.slow_request_milliseconds are kept with their stage times.
    /// A request is traced step by step if it has the header x-evenkeel-trace, with any value, or is sampled by
    /// http.trace_every. Nodes keep the latest few thousand of both in memory.
    Trace(trace::TraceArguments),
    /// Collect diagnostics for a bug report.
    Debug(debug::DebugArguments),
    /// Print a dashboard for Grafana, or alerts for Prometheus.
    Dashboard(dashboard::DashboardArguments),
    /// Inspect the data files of a stopped node and check their integrity.
    Inspect(inspect::InspectArguments),
    /// Load files of items into a table: JSON, CSV, Ion, and DynamoDB exports.
    ///
    /// JSON: a sequence or array of objects, in plain or DynamoDB JSON; `aws dynamodb scan` output; `batch-write-item`
    /// put requests for one table; or the folder of an S3 export. An incremental export changes and deletes the items
    /// that it names.
    ///
    /// CSV: the header names the attributes, the table's keys among them; commas, semicolons, tabs or bars separate the
    /// columns. Keys of the table and its indexes have their declared types. Other columns are text, unless --column or
    /// a header like `id (S),price (N)` says otherwise. An empty cell is an attribute that the item does not have.
    ///
    /// Files may be compressed by gzip, zstd or bzip2. Bad lines are reported and skipped; the exit status is then 1.
    Import(import::ImportArguments),
    /// Move live tables from DynamoDB or any compatible endpoint to another, or back.
    ///
    /// Copies items, indexes and settings, verifies both sides, and follows the source's stream until Ctrl-C. It enables
    /// that stream if necessary. Repeat the command to resume, and add --cutover once the source's writers have stopped.
    /// The guide is docs/migration.md.
    Migrate(Box<evenkeel_migrate::migration::MigrateArguments>),
    /// Print a table's changes, or forward them to a URL like a Lambda trigger.
    Stream(evenkeel_migrate::stream::StreamArguments),
    /// List and verify a cluster's archive. The cluster need not be running.
    Archive(archive::ArchiveArguments),
    /// Restore a table to a point in time, a backup, or a lost cluster.
    Restore(restore::RestoreArguments),
    /// Rebuild a cluster that has lost its quorum for good, from the disks of its surviving nodes.
    ///
    /// Stop the survivors first. With only --data, this prints a plan with what may be lost. Then start a new cluster with
    /// the old users.key (one machine is enough), and add --into: after a confirmation, tables, indexes, settings and users
    /// are copied there. The survivors' directories are never changed, and an interrupted run resumes when it is repeated.
    /// The runbook is docs/disaster-recovery.md.
    Recover(recover::RecoverArguments),
    /// Benchmark a cluster, any DynamoDB endpoint, or this machine.
    Bench(evenkeel_bench::BenchArguments),
    /// Print a shell completion script. The Debian package installs it.
    Completions(completions::CompletionsArguments),
    /// Write the manual pages, one for each command. The Debian package installs them.
    Manual(manual::ManualArguments),
}

impl Command {
    /// Whether it serves requests, and so must not wait for the reader of its output.
    fn is_server(&self) -> bool {
        match self {
            Command::Node(arguments) => arguments.is_server(),
            Command::Dev(_)
            | Command::Router(_)
            | Command::Metadata(_)
            | Command::Canary(_)
            | Command::Console(_) => true,
            _ => false,
        }
    }
}

pub fn run() -> ExitCode {
    // A usage error or a request for help is parsed again, so that other runs do not render the groups.
    let Arguments { command } = Arguments::try_parse().unwrap_or_else(|error| {
        help::grouped(<Arguments as clap::CommandFactory>::command())
            .try_get_matches()
            .err()
            .map_or(error, help::with_bench_tip)
            .exit()
    });
    let node_filter = format!("{},{}=info", telemetry::DEFAULT_FILTER, evenkeel_node::STARTUP_LOG_TARGET);
    telemetry::log_to_standard_error(match &command {
        Command::Dev(_) => telemetry::DEV_FILTER,
        Command::Stream(_) => migrate::STREAM_FILTER,
        Command::Node(arguments) if arguments.is_server() => &node_filter,
        _ => telemetry::DEFAULT_FILTER,
    });
    evenkeel_node::exit_on_core_panic();
    evenkeel_driver::disable_huge_pages();
    let _queues = match command.is_server().then(evenkeel_process::output::start_queues).transpose() {
        Ok(queues) => queues,
        Err(error) => {
            output::eprint(format_args!("evenkeel: cannot start a thread: {error}"));
            return ExitCode::FAILURE;
        }
    };
    // Manual pages are the only files that are meant for all users.
    if !matches!(command, Command::Manual(_)) {
        evenkeel_driver::create_private_files();
    }
    let result = match command {
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Node(arguments) => node::run(&arguments),
        Command::Router(arguments) => router::run(&arguments),
        Command::Metadata(arguments) => metadata::run(&arguments),
        Command::Init(arguments) => init::run(&arguments),
        Command::Bootstrap(arguments) => bootstrap::run(&arguments),
        Command::Role(arguments) => role::run(&arguments),
        Command::Config(arguments) => config::run(&arguments),
        Command::User(arguments) => user::run(&arguments),
        Command::Policy(arguments) => policy::run(&arguments),
        Command::Certs(arguments) => certs::run(&arguments),
        Command::Encryption(arguments) => encryption::run(&arguments),
        Command::Audit(arguments) => audit::run(&arguments),
        Command::Security(arguments) => security::run(&arguments),
        Command::Status(arguments) => status::run(&arguments),
        Command::Region(arguments) => region::run(&arguments),
        Command::Health(arguments) => health::run(&arguments),
        Command::Availability(arguments) => availability::run(&arguments),
        Command::Canary(arguments) => canary::run(&arguments),
        Command::Gameday(arguments) => gameday::run(&arguments),
        Command::Rollout(arguments) => rollout::run(&arguments),
        Command::Console(arguments) => console::run(&arguments),
        Command::Doctor(arguments) => doctor::run(&arguments),
        Command::Partition(arguments) => partition::run(&arguments),
        Command::Data(command) => data::run(&command),
        Command::Trace(arguments) => trace::run(&arguments),
        Command::Debug(arguments) => debug::run(&arguments),
        Command::Dashboard(arguments) => dashboard::run(&arguments).map_err(Into::into),
        Command::Inspect(arguments) => inspect::run(&arguments),
        Command::Import(arguments) => import::run(arguments),
        Command::Migrate(arguments) => migrate::run(&arguments),
        Command::Stream(arguments) => migrate::run_stream(&arguments),
        Command::Archive(arguments) => archive::run(&arguments),
        Command::Restore(arguments) => restore::run(&arguments),
        Command::Recover(arguments) => recover::run(&arguments),
        Command::Bench(arguments) => {
            evenkeel_bench::run(arguments, build_info::version()).map_err(Into::into)
        }
        Command::Completions(arguments) => completions::run(&arguments).map_err(Into::into),
        Command::Manual(arguments) => manual::run(&arguments),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            telemetry::eprint(tracing::Level::ERROR, format_args!("evenkeel: {error}"));
            exit::status_of(&error)
        }
    }
}
