//! What weakens the cluster's protections until an operator acts. None of it makes a restart unsafe.

use evenkeel_console::encryption::list;
use evenkeel_console::facts::Facts;
use evenkeel_process::samples::Hazards;

/// The nodes that report a hazard, as the subject of a sentence.
fn nodes_with(facts: &Facts, has_it: fn(&Hazards) -> bool) -> Option<String> {
    let nodes: Vec<u32> =
        facts.traffic.hazards.iter().filter(|(_, own)| has_it(own)).map(|(id, _)| *id).collect();
    match nodes[..] {
        [] => None,
        [node] => Some(format!("node {node}")),
        _ => Some(format!("nodes {}", list(nodes))),
    }
}

pub fn key_on_data_disk(facts: &Facts) -> Option<String> {
    let nodes = nodes_with(facts, |own| own.has_key_on_data_disk)?;
    Some(format!(
        "the root key is on the same disk as the data of {nodes}, so a stolen disk is readable; see \
         docs/encryption.md#a-key-file"
    ))
}

pub fn nominal_zones(facts: &Facts) -> Option<String> {
    let nodes = nodes_with(facts, |own| own.has_nominal_zone)?;
    Some(format!(
        "the zones of {nodes} are only names, so all replicas may be in one real zone; set the chart's zoneLabel and \
         zones, or accept that with acceptSharedZone=true"
    ))
}
