//! `evenkeel trace`: one request's trace, from the router to the disks.

use crate::cluster::{ClusterArguments, ClusterError};
use crate::output::{Output, PrintError, columns, eprint, print, print_json};
use clap::Args;
use evenkeel_client::{Client, FoundTrace, TracePart};
use evenkeel_console::json_view;
use evenkeel_model::{NodeId, NodeStatus};
use serde_json::Value;

/// Arguments of `evenkeel trace`.
#[derive(Args, Clone, Debug)]
pub struct TraceArguments {
    /// Request id, from the response header x-amzn-RequestId.
    #[arg(value_name = "ID")]
    request: String,
    #[command(flatten)]
    cluster: ClusterArguments,
}

/// Why there is nothing to show.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// The nodes could not be queried.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// None of them knows the request.
    #[error(
        "no trace found for request {request}; `evenkeel trace --help` explains which requests are traced"
    )]
    Unknown {
        /// Its id.
        request: String,
    },
    /// The result cannot be printed.
    #[error(transparent)]
    Print(#[from] PrintError),
}

/// Runs the command.
pub fn run(arguments: &TraceArguments) -> Result<(), TraceError> {
    let TraceArguments { request, cluster } = arguments;
    let mut parts = Vec::new();
    cluster.ask(async |client| {
        let found = client.find_trace(request).await?;
        report_unreachable(client, &found).await;
        parts = found.parts;
        Ok(())
    })?;
    if parts.is_empty() {
        return Err(TraceError::Unknown { request: request.clone() });
    }
    match cluster.output {
        Output::Table => print(&text(&parts))?,
        Output::Json => print_json(&Value::Array(parts.iter().map(json_view::part).collect()))?,
    }
    Ok(())
}

/// Reports nodes that did not respond, except removed ones.
async fn report_unreachable(client: &Client, found: &FoundTrace) {
    if found.silent.is_empty() {
        return;
    }
    let known = client.cluster_state().await.map(|state| state.nodes).unwrap_or_default();
    let is_gone =
        |id: NodeId| known.iter().any(|node| node.address.id == id && node.life == NodeStatus::Gone);
    for (id, reason) in found.silent.iter().filter(|(id, _)| !is_gone(*id)) {
        eprint(format_args!("cannot fetch traces from node {id}: {reason}"));
    }
}

/// One line per step. Times are relative to the request's arrival at each process.
fn text(parts: &[TracePart]) -> String {
    let rows = parts.iter().flat_map(|part| {
        part.steps.iter().enumerate().map(|(at, step)| {
            let place = if at == 0 { part.place.clone() } else { String::new() };
            [place, format!("{:.3} ms", step.after_ns as f64 / 1e6), step.what.clone()]
        })
    });
    columns(["WHERE", "AFTER", "WHAT"], &rows.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client::TraceStep;
    use serde_json::json;

    #[test]
    fn each_process_is_named_once_and_its_steps_have_their_times() {
        let step = |after_ns, what: &str| TraceStep { after_ns, what: what.to_owned() };
        let part = |place: &str, is_origin, steps| TracePart {
            place: place.to_owned(),
            is_origin,
            began_us: 1_798_000_000_000_000,
            steps,
        };
        let parts = [
            part(
                "router web:8000",
                true,
                vec![step(21_400, "authenticated"), step(1_420_000, "it has answered")],
            ),
            part("node 1, shard 0", false, vec![step(0, "request received")]),
        ];
        let expected = "\
WHERE            AFTER     WHAT
router web:8000  0.021 ms  authenticated
                 1.420 ms  it has answered
node 1, shard 0  0.000 ms  request received
";
        assert_eq!(text(&parts), expected);
        let shown = json_view::part(&parts[0]);
        assert_eq!(shown["steps"][1], json!({ "after_ns": 1_420_000, "what": "it has answered" }));
    }
}
