//! `evenkeel certs`: a cluster's CA and certificates.
//!
//! The output directory has one subdirectory per machine, to be copied there. The CA key is not distributed.

mod clients;
pub mod machines;

pub use clients::make_admin;

use crate::cluster::{OPTIONAL_TIMEOUT, ask_if_reachable, file_of_ca};
use crate::error::CommandError;
use crate::output::{Output, columns, eprint, print, print_json, span};
use crate::secrets;
use clap::{Args, Subcommand};
use evenkeel_client_core::Client;
use evenkeel_local::bundles::{self, Bundles};
use evenkeel_local::ca::{CA_DAYS, CERTIFICATE_DAYS, Owner, Validity};
use evenkeel_local::certificates::IdentityFiles;
use evenkeel_model::NodeId;
use evenkeel_process::Certificate;
use evenkeel_process::certificate::{day, now_s};
use machines::{Known, Machines};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const DAYS_MAX: i64 = 36_500;
const DAY_S: i64 = 86_400;

#[derive(Args, Clone, Debug)]
pub struct CertsArguments {
    #[command(subcommand)]
    command: CertsCommand,
    /// CA directory, with one subdirectory per machine.
    #[arg(long = "dir", global = true, value_name = "DIR", default_value = "./evenkeel-certs")]
    directory: PathBuf,
}

#[derive(Subcommand, Clone, Debug)]
enum CertsCommand {
    /// Create the certificate authority (CA) of a new cluster.
    ///
    /// The CA key, ca.key, can be used to impersonate any node. Keep it secret and off the cluster's machines.
    Init {
        /// Validity in days.
        #[arg(long, value_name = "N", default_value_t = CA_DAYS)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
    /// Issue a node certificate: node.pem and node.key.
    Node {
        /// Node id.
        #[arg(value_parser = clap::value_parser!(u32).range(1..), required_unless_present = "shared")]
        id: Option<u32>,
        /// Make it valid for every id, for nodes whose ids the cluster assigns.
        #[arg(long, conflicts_with = "id")]
        shared: bool,
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue a router certificate: router.pem and router.key.
    Router {
        /// Also issue http.pem and http.key, to serve HTTPS under this host name or address; may be repeated. An
        /// existing router.pem is kept.
        #[arg(long = "host", value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue an HTTPS certificate for admin endpoints, the console or the API: http.pem and http.key.
    Http {
        /// Host name or address that clients use; may be repeated.
        #[arg(long = "host", value_name = "HOST", required = true)]
        hosts: Vec<String>,
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue a certificate for a standalone metadata server: metadata.pem and metadata.key.
    Metadata {
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue a certificate that can only monitor, for `evenkeel console`: console.pem and console.key.
    Console {
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue an administrator's certificate, for operator commands: admin.pem and admin.key.
    ///
    /// A client.toml in the machine's directory is switched to it.
    Admin {
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Issue a certificate for an application with the native client: client.pem and client.key.
    Client {
        /// The user whose permissions the application gets; never a later user of that name. Without one, the certificate has full access while
        /// enforcement is off, and none otherwise (`evenkeel security`).
        #[arg(long, value_name = "NAME", value_parser = clients::parse_user)]
        user: Option<String>,
        /// An administrator's client configuration, used to check the nodes' versions and to write the application's
        /// client.toml [default: that of `init` or `dev`].
        #[arg(long, value_name = "FILE", requires = "user", value_parser = crate::cluster::client_file())]
        cluster: Option<PathBuf>,
        #[command(flatten)]
        wanted: CertificateOptions,
    },
    /// Renew certificates, keeping their private keys. Copy them to the machines; running processes reload them.
    ///
    /// Skips revoked certificates, and those of machines whose node was removed or replaced.
    Renew {
        /// Machines to renew [default: all].
        #[arg(value_name = "MACHINE")]
        machines: Vec<String>,
        /// Validity in days.
        #[arg(long, value_name = "N", default_value_t = CERTIFICATE_DAYS)]
        #[arg(value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
        days: u32,
    },
    #[command(flatten)]
    Retire(secrets::RetireCommand),
    /// Show the subjects and expiry dates of certificates.
    Show {
        /// Certificate files or directories [default: the CA directory].
        #[arg(value_name = "PATH")]
        paths: Vec<PathBuf>,
        /// Output format.
        #[arg(short, long, value_enum, default_value_t = Output::Table)]
        output: Output,
    },
}

/// Where a new certificate goes, and how long it lasts.
#[derive(Args, Clone, Debug)]
struct CertificateOptions {
    /// Machine subdirectory to write to [default: a separate one per certificate].
    #[arg(long, value_name = "NAME")]
    machine: Option<String>,
    /// Validity in days.
    #[arg(long, value_name = "N", default_value_t = CERTIFICATE_DAYS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=DAYS_MAX))]
    days: u32,
}

pub fn run(arguments: &CertsArguments) -> Result<(), CommandError> {
    let directory = arguments.directory.as_path();
    execute(&arguments.command, directory)?;
    match &arguments.command {
        CertsCommand::Router { wanted, .. }
        | CertsCommand::Metadata { wanted }
        | CertsCommand::Console { wanted }
        | CertsCommand::Admin { wanted }
        | CertsCommand::Client { wanted, .. } => {
            wanted.machine.iter().try_for_each(|machine| machines::bind_new(directory, machine))
        }
        _ => Ok(()),
    }
}

fn execute(command: &CertsCommand, directory: &Path) -> Result<(), CommandError> {
    match command {
        CertsCommand::Init { days } => {
            Bundles::create(directory, Validity::Days(*days))?;
            Ok(print(&format!("{}\n", directory.display()))?)
        }
        CertsCommand::Node { id, wanted, .. } => {
            let (owner, name) = (
                Owner::Node(NodeId(id.unwrap_or(0))),
                id.map_or("nodes".to_owned(), |id| format!("node-{id}")),
            );
            add(&Bundles::open(directory)?, wanted, &name, &[owner])
        }
        CertsCommand::Router { hosts, wanted } => add_router(&Bundles::open(directory)?, wanted, hosts),
        CertsCommand::Http { hosts, wanted } => {
            add(&Bundles::open(directory)?, wanted, "http", &[Owner::Front(hosts.clone())])
        }
        CertsCommand::Metadata { wanted } => {
            add(&Bundles::open(directory)?, wanted, "metadata", &[Owner::Metadata])
        }
        CertsCommand::Console { wanted } => {
            add(&Bundles::open(directory)?, wanted, "console", &[Owner::Console])
        }
        CertsCommand::Admin { wanted } => clients::add_admin(&Bundles::open(directory)?, wanted),
        CertsCommand::Client { user, cluster, wanted } => {
            clients::add_client(directory, wanted, user.as_deref(), cluster.as_deref())
        }
        CertsCommand::Retire(command) => Ok(secrets::run(command, directory)?),
        CertsCommand::Renew { machines, days } => renew(directory, machines, *days),
        CertsCommand::Show { paths, output } => {
            let paths = if paths.is_empty() { vec![directory.to_owned()] } else { paths.clone() };
            show(&paths, *output)
        }
    }
}

fn add_router(bundles: &Bundles, wanted: &CertificateOptions, hosts: &[String]) -> Result<(), CommandError> {
    const NAME: &str = "router";
    let machine = wanted.machine.as_deref().unwrap_or(NAME);
    // A router that has its certificate already may get one for HTTPS later.
    let is_new = hosts.is_empty() || !bundles.has(machine, &Owner::Router)?;
    let front = (!hosts.is_empty()).then(|| Owner::Front(hosts.to_vec()));
    let owners: Vec<Owner> = front.into_iter().chain(is_new.then_some(Owner::Router)).collect();
    add(bundles, wanted, NAME, &owners)
}

/// Makes certificates for one machine, which by default has this name.
fn add(
    bundles: &Bundles,
    wanted: &CertificateOptions,
    name: &str,
    owners: &[Owner],
) -> Result<(), CommandError> {
    let machine = wanted.machine.as_deref().unwrap_or(name);
    for owner in owners {
        let IdentityFiles { certificate, key, .. } =
            bundles.add(machine, owner, Validity::Days(wanted.days))?;
        print(&format!("{}\n{}\n", certificate.display(), key.display()))?;
    }
    let bundle = bundles.bundle(machine)?;
    let section = if matches!(owners, [Owner::Front(_)]) { "[http.tls] or [admin.tls]" } else { "[tls]" };
    eprint(format_args!(
        "copy {} to the machine and set the paths in section {section} of its configuration",
        bundle.display()
    ));
    warn_of_expiry(bundles, wanted.days);
    Ok(())
}

/// Warns if certificates expire earlier than requested.
fn warn_of_expiry(bundles: &Bundles, days: u32) {
    let ends_s = bundles.ends_s();
    if ends_s < now_s() + i64::from(days) * DAY_S {
        eprint(format_args!(
            "all certificates expire with their CA on {}; create a new CA before then (`evenkeel certs replace-ca`)",
            day(ends_s)
        ));
    }
}

fn renew(directory: &Path, machines: &[String], days: u32) -> Result<(), CommandError> {
    let bundles = Bundles::open(directory)?;
    let machines = if machines.is_empty() { bundles.machines()? } else { machines.to_vec() };
    let mut issued = Machines::read(directory, None)?;
    let survey = async |client: &Client| {
        let client = client.within(OPTIONAL_TIMEOUT);
        let known = Known::read(&client).await.ok()?;
        issued.find_departures(&client, &known).await.ok().map(|()| known)
    };
    let known = file_of_ca(directory).map(|file| ask_if_reachable(&file, survey).flatten());
    if matches!(known, Some(None)) {
        eprint("the cluster does not respond, so only the removals in this directory's records count");
    }
    let known = known.flatten().unwrap_or_default();
    let has_ended = |path: &Path, certificate: &Certificate| {
        let has_ended = issued.has_ended(&known, path, certificate);
        if has_ended {
            eprint(format_args!(
                "skipping {}: it is revoked, or its node was removed or replaced",
                path.display()
            ));
        }
        has_ended
    };
    for machine in &machines {
        let renewed = bundles.renew(machine, Validity::Days(days), has_ended)?;
        print(&renewed.iter().map(|path| format!("{}\n", path.display())).collect::<String>())?;
    }
    eprint(if machines.is_empty() {
        "no machine has certificates yet"
    } else {
        "copy these files to their machines; running processes reload them automatically"
    });
    warn_of_expiry(&bundles, days);
    Ok(())
}

fn show(paths: &[PathBuf], output: Output) -> Result<(), CommandError> {
    let mut found = Vec::new();
    for path in paths {
        found.extend(bundles::find(path)?);
    }
    let now_s = now_s();
    match output {
        Output::Table => print(&list(&found, now_s))?,
        Output::Json => {
            let rows = found.iter().map(|(path, certificate)| as_json(path, certificate, now_s));
            print_json(&Value::Array(rows.collect()))?;
        }
    }
    Ok(())
}

fn list(found: &[(PathBuf, Certificate)], now_s: i64) -> String {
    let row = |(path, certificate): &(PathBuf, Certificate)| {
        let subject = if certificate.is_ca { "authority".to_owned() } else { certificate.names.join(" ") };
        let left = match u64::try_from(certificate.ends_s - now_s) {
            Ok(_) if now_s < certificate.begins_s => format!("valid from {}", day(certificate.begins_s)),
            Ok(left_s) => span(left_s.saturating_mul(1000)),
            Err(_) => "expired".to_owned(),
        };
        [path.display().to_string(), subject, day(certificate.ends_s), left]
    };
    let rows: Vec<[String; 4]> = found.iter().map(row).collect();
    columns(["FILE", "FOR", "UNTIL", "LEFT"], &rows)
}

fn as_json(path: &Path, certificate: &Certificate, now_s: i64) -> Value {
    json!({
        "file": path.display().to_string(),
        "authority": certificate.is_ca,
        "names": certificate.names,
        "begins_s": certificate.begins_s,
        "ends_s": certificate.ends_s,
        "left_s": certificate.ends_s - now_s,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_shows_remaining_validity() {
        let found = |name: &str, begins_s, ends_s| {
            let (names, is_ca) = (vec![name.to_owned()], name.is_empty());
            let (der, public_key) = (Vec::new(), Vec::new());
            let certificate = Certificate { der, names, is_ca, begins_s, ends_s, public_key };
            (PathBuf::from("a.pem"), certificate)
        };
        let all = [
            found("", 0, 400 * DAY_S),
            found("router.evenkeel", 0, 12 * DAY_S),
            found("client.evenkeel", 0, 9 * DAY_S),
            found("node.evenkeel", 11 * DAY_S, 12 * DAY_S),
        ];
        let expected = "FILE   FOR              UNTIL       LEFT
a.pem  authority        1971-02-05  390 d
a.pem  router.evenkeel  1970-01-13  2 d
a.pem  client.evenkeel  1970-01-10  expired
a.pem  node.evenkeel    1970-01-13  valid from 1970-01-12
";
        assert_eq!(list(&all, 10 * DAY_S), expected);
    }
}
