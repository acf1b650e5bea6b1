//! `evenkeel partition release`: ends the quarantine of a partition's replicas in a data directory.

use crate::error::{CommandError, Context, failure};
use crate::inspect::all_shards;
use crate::output::{Output, print, print_json};
use evenkeel_model::PartitionId;
use evenkeel_node::config::DataDirectories;
use serde_json::json;
use std::path::PathBuf;

pub fn run(id: PartitionId, data: &[PathBuf], rebuild: bool, output: Output) -> Result<(), CommandError> {
    let released =
        evenkeel_node::release_quarantine(&all_shards(data)?, id, rebuild).context("the panic records")?;
    let released: Vec<String> = released.iter().map(|shard| shard.display().to_string()).collect();
    if released.is_empty() {
        return Err(failure!(
            "partition {id} is not quarantined in {}, or is released already; see `evenkeel status`",
            data.iter().cloned().collect::<DataDirectories>()
        ));
    }
    let effect = if rebuild { "is rebuilt from the other replicas" } else { "returns to service" };
    let line = |shard| format!("{shard}: partition {id} {effect} when you restart the node\n");
    match output {
        Output::Table => print(&released.iter().map(line).collect::<String>())?,
        Output::Json => print_json(&json!({ "partition": id.0, "rebuild": rebuild, "shards": released }))?,
    }
    Ok(())
}
