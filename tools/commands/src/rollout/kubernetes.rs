//! The driver for stateful sets with the `OnDelete` update strategy.
//!
//! Their pod templates already describe the new version, so deleting a pod upgrades it. A rollback first restores the
//! templates that the outdated pods were created from, as `kubectl rollout undo` does.

mod api;
mod expand;
mod objects;
mod ownership;
mod prune;

use super::driver::{Driver, until};
use super::executor::Stopped;
use super::steps::{Package, Steps};
use super::{RolloutArguments, eligibility, execute, refused};
use crate::error::{CommandError, failure};
use crate::output::announce;
use api::{Api, Kind};
use evenkeel_client_core::{Client, ClientFile, Error};
use evenkeel_machines::Machine;
use evenkeel_model::{NodeId, NodeStatus};
use objects::{Pod, StatefulSet};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Upgrades the outdated pods.
pub async fn run(
    arguments: &RolloutArguments,
    selector: &str,
    token_file: &Path,
) -> Result<(), CommandError> {
    let api = Api::in_cluster(selector).map_err(refused)?;
    if api.list(Kind::StatefulSet).await.map_err(refused)?.is_empty() {
        return Err(refused(format!("no stateful set matches {selector}")));
    }
    // First, because a full disk can fail the later steps.
    expand::run(&api).await?;
    let client = eligibility::connect(&arguments.machines.cluster).await?;
    if arguments.prune {
        prune::run(&api, &client).await?;
    }
    let plan = until(arguments.timeout, async || Plan::read(&api, &client).await).await;
    let plan = plan.map_err(refused)?;
    if plan.outdated.is_empty() {
        announce("all pods are up to date");
        client.close().await;
        return Ok(());
    }
    let steps = Steps::new(&plan.outdated, None, usize::from(arguments.at_once), arguments.watch);
    let steps = steps.expect("no machine to resume at was given");
    let ca = ClientFile::read(&arguments.machines.cluster)?.tls.ca;
    let driver = Kubernetes { api, token_file: token_file.to_owned(), ca, plan };
    let result = execute(arguments, driver, steps, client, arguments.machines.endpoints.clone()).await;
    result.map_err(|error| match error.downcast_ref() {
        Some(Stopped(pod)) => failure!("stopped before {pod}; run it again to resume"),
        None => error,
    })
}

/// The pods before the rollout.
#[derive(Default)]
struct Plan {
    machines: Vec<Machine>,
    outdated: Vec<Machine>,
    /// For each set with outdated pods, the controller revision to roll back to.
    revisions: BTreeMap<String, Value>,
    next_image: String,
    former_image: String,
}

impl Plan {
    /// Fails until all pods exist and are ready. If none is outdated, it suffices that a node has joined: one that was added
    /// can take hours to receive its share.
    async fn read(api: &Api, client: &Client) -> Result<Plan, String> {
        let mut plan = Plan::default();
        let mut unready = Vec::new();
        for set in api.list(Kind::StatefulSet).await?.into_iter().map(StatefulSet) {
            let wanted = set.revision()?;
            for name in set.pod_names() {
                let pod = Pod(api.get(Kind::Pod, &name).await?);
                unready.extend(pod.check_ready().err().map(|reason| (name, reason)));
                plan.machines.push(pod.machine());
                if pod.revision() != wanted {
                    plan.outdated.push(pod.machine());
                    plan.revisions
                        .insert(set.name().to_owned(), api.get(Kind::Revision, pod.revision()).await?);
                    (plan.next_image, plan.former_image) = (set.image().to_owned(), pod.image().to_owned());
                }
            }
        }
        let may_be_unready = if plan.outdated.is_empty() && !unready.is_empty() {
            joined_nodes(client).await.map_err(|error| error.to_string())?
        } else {
            Vec::new()
        };
        match unready.into_iter().find(|(name, _)| !may_be_unready.contains(name)) {
            Some((_, reason)) => Err(reason),
            None => Ok(plan),
        }
    }
}

/// The names of the nodes that are up, unless a partition lacks a replica.
async fn joined_nodes(client: &Client) -> Result<Vec<String>, Error> {
    let state = client.admin().cluster_state().await?;
    let mut names = client.admin().node_names().await?;
    let is_up =
        |id: NodeId| state.nodes.iter().any(|node| node.address.id == id && node.life == NodeStatus::Up);
    names.retain(|&id, _| state.endangered.is_empty() && is_up(id));
    Ok(names.into_values().collect())
}

struct Kubernetes {
    api: Api,
    token_file: PathBuf,
    /// The cluster's CA.
    ca: PathBuf,
    plan: Plan,
}

impl Kubernetes {
    async fn pod(&self, machine: &Machine) -> Result<Pod, String> {
        self.api.get(Kind::Pod, &machine.host).await.map(Pod)
    }

    /// Returns the pod if it matches its set's template, and otherwise deletes it.
    async fn reconcile(&self, machine: &Machine) -> Result<Pod, String> {
        let pod = self.pod(machine).await?;
        let set = StatefulSet(self.api.get(Kind::StatefulSet, pod.set_name()).await?);
        if !pod.is_terminating() {
            if pod.revision() == set.revision()? {
                return Ok(pod);
            }
            self.api.delete(Kind::Pod, &pod.0).await?;
        }
        Err(format!("{} is still terminating", machine.host))
    }

    async fn restore_template(&self, set: &str, revision: &Value) -> Result<(), String> {
        let before = self.api.get(Kind::StatefulSet, set).await?;
        self.api.patch(Kind::StatefulSet, set, &revision["data"]).await?;
        let after = self.api.get(Kind::StatefulSet, set).await?;
        let managers = json!({ "metadata": { "managedFields": ownership::return_fields(&before, &after) } });
        self.api.patch(Kind::StatefulSet, set, &managers).await
    }
}

impl Driver for Kubernetes {
    fn machines(&self) -> &[Machine] {
        &self.plan.machines
    }

    fn version(&self, package: Package) -> String {
        let Plan { next_image, former_image, .. } = &self.plan;
        match (package, next_image == former_image) {
            (Package::Next, false) => next_image.clone(),
            (Package::Former, false) => former_image.clone(),
            (Package::Next, true) => "the new configuration".to_owned(),
            (Package::Former, true) => "the previous configuration".to_owned(),
        }
    }

    async fn install(&self, _: &[Machine], package: Package) -> Result<(), String> {
        if package == Package::Former {
            // Restore untouched sets too, or their next evicted pod would get the bad version.
            for (set, revision) in &self.plan.revisions {
                self.restore_template(set, revision).await?;
            }
        }
        Ok(())
    }

    async fn restart(&self, machines: &[Machine], package: Package, timeout: Duration) -> Result<(), String> {
        let poll = async || {
            let mut ready = Ok(());
            for machine in machines {
                match self.reconcile(machine).await {
                    // A rollback has no alternative, so it waits for the kubelet's retries.
                    Ok(pod) if package == Package::Next && pod.cannot_start() => return Ok(pod.check_ready()),
                    pod => ready = ready.and(pod.and_then(|pod| pod.check_ready())),
                }
            }
            ready.map(Ok)
        };
        until(timeout, poll).await?
    }

    async fn ready(&self, machines: &[Machine]) -> Result<(), String> {
        for machine in machines {
            self.pod(machine).await?.check_ready()?;
        }
        Ok(())
    }

    async fn router_metrics(&self, machines: &[Machine]) -> Result<Vec<(Machine, String)>, String> {
        let mut pages = Vec::new();
        for machine in machines {
            let pod = self.pod(machine).await?;
            let ca = pod.has_admin_tls().then_some(self.ca.as_path());
            let address = pod
                .admin_address()
                .ok_or_else(|| format!("{} has no address with a port named admin", machine.host))?;
            pages.push((machine.clone(), api::metrics(address, &self.token_file, ca).await?));
        }
        Ok(pages)
    }

    async fn addresses(&self, machine: &Machine) -> Vec<IpAddr> {
        let address = self.pod(machine).await.ok().and_then(|pod| pod.admin_address());
        Vec::from_iter(address.map(|address| address.ip()))
    }

    fn rollback_commands(&self, machines: &[Machine]) -> Result<String, CommandError> {
        let namespace = &self.api.namespace;
        let mut lines = format!("helm rollback --namespace {namespace} --no-hooks RELEASE\n");
        lines += "# after each pod, wait until `evenkeel status --check` passes\n";
        for Machine { host, .. } in machines {
            lines += &format!("kubectl delete pod --namespace {namespace} {host}\n");
        }
        Ok(lines)
    }
}
