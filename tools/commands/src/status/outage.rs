//! `evenkeel status` without a quorum: which nodes respond, and what to do.

use super::check::{self, Reason};
use crate::cluster::ClusterArguments;
use crate::error::{CommandError, Context, SETUP};
use crate::output::{Output, columns, print, print_json};
use crate::signals::waiting_runtime;
use evenkeel_client_core::ClientConfig;
use evenkeel_client_core::health::{ProbedNode, probe};
use evenkeel_console::outage::Outage;
use serde_json::json;

/// Contacts each node, and prints the result.
pub fn report(cluster: &ClusterArguments, output: Output) -> Result<(), CommandError> {
    let runtime = waiting_runtime().context(SETUP)?;
    let outage = Outage::new(evenkeel_tasks::block_on(
        &runtime,
        probe(&ClientConfig::from_file(cluster.file())?.for_operator()),
    )?);
    let check = check::as_json(&[Reason { kind: "unavailable", message: outage.summary.clone() }]);
    match output {
        Output::Table => Ok(print(&text(&outage))?),
        Output::Json => Ok(print_json(&json!({ "outage": outage.as_json(), "check": check }))?),
    }
}

fn text(outage: &Outage) -> String {
    let row = |node: &ProbedNode| {
        let name = node.name.as_ref().map_or(String::new(), |name| format!(" ({name})"));
        let cells = [
            node.node.map(|id| format!("{id}{name}")).unwrap_or_default(),
            node.zone.clone(),
            node.address.clone(),
            if node.holds_catalogue { "replica" } else { "" }.to_owned(),
            match (&node.empty_node, &node.error) {
                (Some(name), _) => format!("empty node {name} waits for an id"),
                (None, Some(error)) => format!("unreachable: {error}"),
                (None, None) => "responds".to_owned(),
            },
        ];
        cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
    };
    let rows: Vec<_> = outage.nodes.iter().map(row).collect();
    let table = columns(["NODE", "ZONE", "ADDRESS", "CATALOGUE", "STATE"], &rows);
    let panics: Vec<_> =
        outage.nodes.iter().filter_map(|node| node.node.zip(node.last_panic.clone())).collect();
    let panics = super::panics::text(&panics, evenkeel_process::system::now_ms());
    format!("{table}{panics}\n{}\n  {}\n", outage.summary, outage.steps.join("\n  "))
}
