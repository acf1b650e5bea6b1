//! Each node's last panic, with or without a quorum.

use crate::output::span;
use evenkeel_client_core::health::PanicReport;
use evenkeel_console::problems::panic_as_json;
use evenkeel_model::NodeId;
use serde_json::Value;

pub fn text(panics: &[(NodeId, PanicReport)], now_ms: u64) -> String {
    let line = |(node, panic): &(NodeId, PanicReport)| {
        let age = span(now_ms.saturating_sub(panic.at_seconds.saturating_mul(1000)));
        let request = panic.operation.as_ref().map_or(String::new(), |kind| format!(", in a {kind} request"));
        let partition = panic.partition.map_or(String::new(), |id| format!(", for partition {id}"));
        let effect = if panic.is_fatal { "it exited" } else { "only that request failed" };
        format!("node {node} last panicked {age} ago at {}{request}{partition}; {effect}\n", panic.location)
    };
    panics.iter().map(line).collect()
}

pub fn as_json(panics: &[(NodeId, PanicReport)]) -> Value {
    let entry = |(node, panic): &(NodeId, PanicReport)| {
        let mut entry = panic_as_json(panic);
        entry["node"] = node.0.into();
        entry
    };
    panics.iter().map(entry).collect()
}
