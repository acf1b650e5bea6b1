//! `evenkeel partition release`: ends the quarantine of a partition's replicas in a data directory.

use super::PartitionError;
use crate::inspect::{InspectError, all_shards};
use crate::output::{Output, print, print_json};
use evenkeel_model::PartitionId;
use serde_json::json;
use std::path::PathBuf;

pub fn run(id: PartitionId, data: &[PathBuf], rebuild: bool, output: Output) -> Result<(), PartitionError> {
    let mut released = Vec::new();
    for path in all_shards(data).map_err(Box::new)? {
        match evenkeel_node::release_quarantine(&path, id, rebuild) {
            Ok(true) => released.push(path.display().to_string()),
            Ok(false) => {}
            Err(source) => return Err(Box::new(InspectError::File { path, source }).into()),
        }
    }
    if released.is_empty() {
        return Err(PartitionError::NotQuarantined { id, data: data.iter().cloned().collect() });
    }
    let effect = if rebuild { "is rebuilt from the other replicas" } else { "returns to service" };
    let line = |shard| format!("{shard}: partition {id} {effect} when you restart the node\n");
    match output {
        Output::Table => print(&released.iter().map(line).collect::<String>())?,
        Output::Json => print_json(&json!({ "partition": id.0, "rebuild": rebuild, "shards": released }))?,
    }
    Ok(())
}
