//! `evenkeel node versions`: each node's build and protocol versions.

use crate::cluster::ClusterArguments;
use crate::error::CommandError;
use crate::output::{Output, columns, print, print_json};
use evenkeel_client_core::{NodeVersions, VersionSupport, Versions};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_process::build::UNOPTIMISED;
use evenkeel_storage::LOG_VERSION;
use serde_json::{Value, json};

pub fn run(cluster: &ClusterArguments) -> Result<(), CommandError> {
    cluster.ask(async |client| {
        let nodes = client.admin().node_versions().await?;
        match cluster.output {
            Output::Table => print(&text(&nodes))?,
            Output::Json => print_json(&Value::Array(nodes.iter().map(as_json).collect()))?,
        }
        Ok(())
    })
}

fn text(nodes: &[NodeVersions]) -> String {
    let row = |node: &NodeVersions| {
        let [program, requests, links, log] = match &node.versions {
            Ok(of) => [of.program.clone(), range(of.requests), range(of.links), of.log.to_string()],
            Err(_) => [(); 4].map(|()| "-".to_owned()),
        };
        [node.node.to_string(), program, requests, links, log]
    };
    let rows: Vec<_> = nodes.iter().map(row).collect();
    let mut text = columns(["NODE", "VERSION", "PROTOCOL", "PEER PROTOCOL", "WAL"], &rows);
    for NodeVersions { node, versions } in nodes {
        if let Err(reason) = versions {
            text += &format!("node {node} did not report its versions: {reason}\n");
        }
    }
    let builds: SortedSet<_> = responses(nodes).map(|of| (&of.program, of.requests.highest)).collect();
    if builds.len() > 1 {
        text += "The nodes do not all run the same version yet. Finish this upgrade before you begin another one.\n";
    }
    text + &waiting(nodes).unwrap_or_default()
}

/// One line with the version of the nodes that responded, or with the nodes of each version if there are several.
pub fn summary(nodes: &[NodeVersions]) -> String {
    let mut builds: SortedMap<(&str, u16), Vec<String>> = SortedMap::new();
    for NodeVersions { node, versions } in nodes {
        if let Ok(Versions { program, requests, .. }) = versions {
            builds.entry((program, requests.highest)).or_default().push(node.to_string());
        }
    }
    if builds.len() <= 1 {
        return builds.keys().next().map_or_else(String::new, |(program, _)| format!("version {program}\n"));
    }
    let groups = builds.iter().map(|((program, protocol), nodes)| {
        let noun = if nodes.len() == 1 { "node" } else { "nodes" };
        format!("{program} (protocol {protocol}) on {noun} {}", nodes.join(", "))
    });
    format!("mixed versions: {}\n", groups.collect::<Vec<_>>().join("; "))
}

/// The WALs that await a format upgrade, if every node reads this build's formats.
fn waiting(nodes: &[NodeVersions]) -> Option<String> {
    let protocol = Versions::own(LOG_VERSION).requests.highest;
    let is_done =
        nodes.iter().all(|node| node.versions.as_ref().is_ok_and(|of| of.requests.highest == protocol));
    let is_older = |node: &&NodeVersions| node.versions.as_ref().is_ok_and(|of| of.log < LOG_VERSION);
    let older: Vec<String> = nodes.iter().filter(is_older).map(|node| node.node.to_string()).collect();
    (is_done && !older.is_empty()).then(|| {
        format!(
            "These nodes can still be rolled back: {}. Run `evenkeel rollout --finish` to finalize the \
             upgrade. Until then, features that need WAL version {LOG_VERSION} are disabled.\n",
            older.join(", ")
        )
    })
}

fn responses(nodes: &[NodeVersions]) -> impl Iterator<Item = &Versions> {
    nodes.iter().filter_map(|node| node.versions.as_ref().ok())
}

/// Formats the range of readable versions for a column.
fn range(spoken: VersionSupport) -> String {
    let VersionSupport { lowest, highest, .. } = spoken;
    if lowest == highest { lowest.to_string() } else { format!("{lowest}-{highest}") }
}

/// A node's versions, or the reason why it reported none.
pub fn as_json(node: &NodeVersions) -> Value {
    let spoken =
        |of: VersionSupport| json!({ "lowest": of.lowest, "highest": of.highest, "written": of.written });
    match &node.versions {
        Ok(Versions { program, requests, links, log }) => json!({
            "node": node.node.0,
            "program": program.split('+').next(),
            "commit": build_identifiers(program).find(|identifier| *identifier != UNOPTIMISED),
            "optimised": build_identifiers(program).all(|identifier| identifier != UNOPTIMISED),
            "requests": spoken(*requests),
            "links": spoken(*links),
            "log": log,
        }),
        Err(reason) => json!({ "node": node.node.0, "reason": reason }),
    }
}

/// The parts of a version's build metadata.
fn build_identifiers(program: &str) -> impl Iterator<Item = &str> {
    program.split_once('+').into_iter().flat_map(|(_, metadata)| metadata.split('.'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_model::NodeId;

    fn node(id: u32, program: &str) -> NodeVersions {
        let requests = VersionSupport { lowest: 2, highest: 3, written: 2 };
        let links = VersionSupport { lowest: 3, highest: 3, written: 3 };
        let versions = Versions { program: program.to_owned(), requests, links, log: LOG_VERSION };
        NodeVersions { node: NodeId(id), versions: Ok(versions) }
    }

    #[test]
    fn nodes_that_run_the_same_program_take_a_line_each() {
        let output = text(&[node(1, "0.1.0"), node(2, "0.1.0")]);
        let line = |node: u32| format!("{node}     0.1.0    2-3       3              {LOG_VERSION}\n");
        assert_eq!(output, format!("NODE  VERSION  PROTOCOL  PEER PROTOCOL  WAL\n{}{}", line(1), line(2)));
    }

    #[test]
    fn the_commit_is_part_of_the_version_in_text_and_separate_in_json() {
        let nodes = [node(1, "0.2.0+0123456789ab"), node(2, "0.1.0"), node(3, "0.1.0")];
        assert_eq!(summary(&nodes[..1]), "version 0.2.0+0123456789ab\n");
        assert_eq!(
            summary(&nodes),
            "mixed versions: 0.1.0 (protocol 3) on nodes 2, 3; 0.2.0+0123456789ab (protocol 3) on node 1\n"
        );
        let [new, old, _] = nodes.each_ref().map(as_json);
        assert_eq!([&new["program"], &new["commit"], &old["program"]], ["0.2.0", "0123456789ab", "0.1.0"]);
        assert_eq!(new["optimised"], true);
        for (program, commit) in [("0.3.0+abc.unoptimised", json!("abc")), ("0.3.0+unoptimised", Value::Null)]
        {
            let shown = as_json(&node(1, program));
            assert_eq!([&shown["commit"], &shown["optimised"]], [&commit, &json!(false)]);
        }
        assert_eq!(old["commit"], Value::Null);
    }

    #[test]
    fn logs_that_wait_are_named_once_every_node_reads_the_latest_formats() {
        let mut nodes =
            [1, 2].map(|id| NodeVersions { node: NodeId(id), versions: Ok(Versions::own(LOG_VERSION)) });
        assert_eq!(waiting(&nodes), None);
        nodes[1].versions.as_mut().unwrap().log -= 1;
        assert!(text(&nodes).contains("rolled back: 2. Run `evenkeel rollout --finish`"), "{}", text(&nodes));
        nodes[0] = node(1, env!("CARGO_PKG_VERSION"));
        assert!(text(&nodes).contains("do not all run the same version"), "{}", text(&nodes));
        assert_eq!(waiting(&nodes), None, "the upgrade comes first");
    }

    #[test]
    fn ongoing_upgrades_and_unreachable_nodes_are_reported() {
        let silent = NodeVersions { node: NodeId(3), versions: Err("no answer within 2s".to_owned()) };
        let nodes = [node(1, "0.1.0"), node(2, "0.2.0"), silent];
        let output = text(&nodes);
        assert!(output.contains("\nnode 3 did not report its versions: no answer within 2s\n"), "{output}");
        assert!(output.ends_with("before you begin another one.\n"), "{output}");
        assert_eq!(as_json(&nodes[2])["reason"], "no answer within 2s");
        assert_eq!(as_json(&nodes[1])["requests"]["highest"], 3);
    }
}
