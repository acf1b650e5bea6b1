//! `evenkeel region pair`: exports this region's pairing file, and trusts that of another region.

mod file;
mod gateways;

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, eprint, print, print_json};
use clap::{ArgGroup, Args};
use evenkeel_client_core::{Client, ClientFile, Error};
use evenkeel_model::catalogue::pairing::{LocalRegion, Pairings, PeerRegion, check_region_name};
use gateways::GatewayArguments;
use serde_json::json;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("step").args(["file", "export"]).required(true).multiple(true))]
pub struct PairArguments {
    /// The pairing file that the other region has exported.
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
    /// Tables that may be replicated with that region: names, or prefixes followed by *. Required for a new pairing;
    /// replaces the earlier list.
    #[arg(long, value_name = "TABLES", value_delimiter = ',', value_parser = table_pattern, requires = "file")]
    tables: Vec<String>,
    /// Forward descriptions and regional settings of global tables that are signed for that region, and accept them from
    /// it. Terraform needs this on both sides [default: off, or as before].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true", requires = "file")]
    forward_control_plane: Option<bool>,
    /// Open this region's gateways, and write its pairing file. The file contains no secret.
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Name of this region, such as us-east-1. Required for the first export.
    #[arg(long, value_parser = region_name, requires = "export")]
    name: Option<String>,
    #[command(flatten)]
    gateways: GatewayArguments,
    #[command(flatten)]
    cluster: ClusterArguments,
}

fn region_name(text: &str) -> Result<String, String> {
    check_region_name(text).map(|()| text.to_owned())
}

fn table_pattern(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    let is_valid = !text.is_empty() && text.strip_suffix('*').unwrap_or(text).bytes().all(is_allowed);
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected a table name, a prefix followed by *, or * for all tables")
}

fn invalid(message: impl Into<String>) -> CommandError {
    Error::invalid(message).into()
}

/// Runs the command. Nothing changes unless all arguments are valid.
pub fn run(arguments: &PairArguments) -> Result<(), CommandError> {
    let peer = arguments.file.as_deref().map(file::read).transpose().map_err(invalid)?;
    arguments.cluster.ask(async |client| {
        let pairings = client.pairings().await?;
        let own = arguments.local_region(client, &pairings).await?;
        let exported = arguments.describe(&own)?;
        let peer = peer.map(|peer| arguments.complete(peer, &exported, &pairings)).transpose()?;
        if let Some(path) = &arguments.export {
            file::write(path, &exported).map_err(invalid)?;
            crate::policy::arns::name_region(client, &own).await?;
        }
        let mut link_error = None;
        if let Some(peer) = &peer {
            client.pair_region(peer).await?;
            warn_of_excluded_tables(client, peer).await?;
            link_error = client.ping_region(&peer.name).await?.err().map(|error| error.to_string());
        }
        arguments.report(&exported, peer.as_ref(), link_error.as_deref())
    })
}

impl PairArguments {
    async fn local_region(&self, client: &Client, pairings: &Pairings) -> Result<LocalRegion, CommandError> {
        let name = self.name.as_deref().or(pairings.name()).ok_or_else(|| {
            invalid("this cluster has no region name yet; run `evenkeel region pair --name NAME --export FILE` first")
        })?;
        if let Some(current) =
            pairings.name().filter(|current| *current != name && !pairings.peers.is_empty())
        {
            return Err(invalid(format!(
                "this cluster is paired as region {current}, and cannot be renamed; check --cluster"
            )));
        }
        let gateways = match self.export {
            Some(_) => self
                .gateways
                .choose(&client.admin().cluster_state().await?, pairings.gateways())
                .map_err(invalid)?,
            None => pairings.gateways().to_vec(),
        };
        Ok(LocalRegion::new(name, gateways))
    }

    /// This region as other regions see it.
    fn describe(&self, own: &LocalRegion) -> Result<PeerRegion, CommandError> {
        let path = self.cluster.file();
        let cluster = self.cluster.id()?.ok_or_else(|| {
            invalid(format!("{} has no `cluster` key; set it to the nodes' cluster.id", path.display()))
        })?;
        let ca = file::read_ca(&ClientFile::read(path)?.tls.ca).map_err(invalid)?;
        let addresses = own.gateways.iter().map(|gateway| gateway.address.clone()).collect();
        Ok(PeerRegion::new(&own.name, cluster, ca, addresses, Vec::new()))
    }

    /// Checks a peer against the known regions, and adds its permissions.
    fn complete(
        &self,
        mut peer: PeerRegion,
        own: &PeerRegion,
        pairings: &Pairings,
    ) -> Result<PeerRegion, CommandError> {
        let (name, keys) = (&peer.name, file::fingerprints(&peer));
        if peer.cluster == own.cluster || *name == own.name {
            return Err(invalid(format!(
                "the file has the name or cluster id of this region, {}; pass the file of the other region, or check --cluster",
                own.name
            )));
        }
        let mut others = pairings.peers.values().chain([own]).filter(|other| other.name != *name);
        if let Some(other) =
            others.find(|other| file::fingerprints(other).iter().any(|key| keys.contains(key)))
        {
            return Err(invalid(format!(
                "regions {name} and {} share a CA, so their nodes could impersonate each other; give each region its own CA",
                other.name
            )));
        }
        let before = pairings.peer(name);
        peer.tables = match before {
            _ if !self.tables.is_empty() => self.tables.clone(),
            Some(before) => before.tables.clone(),
            None => {
                return Err(invalid(format!(
                    "--tables is required: list the tables that {name} may replicate, or '*' for all"
                )));
            }
        };
        peer.forwarding =
            self.forward_control_plane.unwrap_or(before.is_some_and(|before| before.forwarding));
        Ok(peer)
    }

    fn report(
        &self,
        own: &PeerRegion,
        peer: Option<&PeerRegion>,
        link_error: Option<&str>,
    ) -> Result<(), CommandError> {
        if self.cluster.output == Output::Json {
            let peer = peer.map(|peer| {
                json!({
                    "region": peer.name, "gateways": peer.gateways, "ca_keys": file::fingerprints(peer),
                    "tables": peer.tables, "forwarding": peer.forwarding, "link_error": link_error,
                })
            });
            let keys = file::fingerprints(own);
            return Ok(print_json(
                &json!({ "region": own.name, "gateways": own.gateways, "ca_keys": keys, "peer": peer }),
            )?);
        }
        if let Some(path) = self.export.as_deref().map(Path::display) {
            print(&format!("exported region {} to {path}\n{}", own.name, summary(own)))?;
            print(&format!("in each other region, run: evenkeel region pair {path} --tables TABLES\n"))?;
        }
        if let Some(peer) = peer {
            let (tables, forwarding) = (peer.tables.join(", "), if peer.forwarding { "on" } else { "off" });
            print(&format!("paired {} with {}\n{}", own.name, peer.name, summary(peer)))?;
            print(&format!("  tables:      {tables}\n  forwarding:  {forwarding}\n"))?;
            print(&link_error.map_or_else(
                || "  link:        up\n".to_owned(),
                |error| {
                    format!(
                        "  link:        down, which is expected until {} has paired too ({error})\n",
                        peer.name
                    )
                },
            ))?;
        }
        Ok(())
    }
}

fn summary(region: &PeerRegion) -> String {
    let (gateways, keys) = (region.gateways.join(", "), file::fingerprints(region).join(", "));
    format!("  gateways:    {gateways} (UDP)\n  CA key:      {keys}\n")
}

async fn warn_of_excluded_tables(client: &Client, peer: &PeerRegion) -> Result<(), Error> {
    for table in client.global_tables().await? {
        if !peer.allows(table.name()) && table.peers().any(|member| member.region == peer.name) {
            eprint(format_args!(
                "warning: table {} has a replica in {} but is not in --tables; its replication is stopped",
                table.name(),
                peer.name
            ));
        }
    }
    Ok(())
}
