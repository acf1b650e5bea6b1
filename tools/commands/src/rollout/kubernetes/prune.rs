//! The last step of a scale-in.
//!
//! A removed node's volume cannot rejoin, so it would block the next scale-out. Kubernetes' own retention policy is
//! no substitute: it also deletes the volumes of nodes that were not drained, as on `kubectl scale --replicas=0`.

use super::api::{Api, Kind};
use super::objects::{StatefulSet, name};
use crate::output::announce;
use evenkeel_client_core::{Client, Error, NodeChange, NodeState};
use evenkeel_model::NodeStatus;
use serde_json::Value;

/// Removes drained nodes whose pods are no longer wanted, and deletes their claims.
pub async fn run(api: &Api, client: &Client) -> Result<(), String> {
    let failed = |error: Error| format!("cannot remove drained nodes: {error}");
    let sets = api.list(Kind::StatefulSet).await?;
    let wanted: Vec<String> = sets.into_iter().flat_map(|set| StatefulSet(set).pod_names()).collect();
    let claims = api.list(Kind::Claim).await?;
    let names = client.admin().node_names().await.map_err(failed)?;
    for node in client.admin().cluster_state().await.map_err(failed)?.nodes {
        let Some(pod) = names.get(&node.address.id) else { continue };
        let obsolete = obsolete_claims(&node, pod, &wanted, &claims);
        if !obsolete.is_empty() {
            client.admin().change_node(node.address.id, NodeChange::Remove).await.map_err(failed)?;
            for claim in obsolete {
                api.delete(Kind::Claim, claim).await?;
            }
            announce(format_args!("removed {pod} and its volume claims"));
        }
    }
    Ok(())
}

/// Claims are named TEMPLATE-POD, and the chart's templates have no hyphen.
fn obsolete_claims<'a>(
    node: &NodeState,
    pod: &str,
    wanted: &[String],
    claims: &'a [Value],
) -> Vec<&'a Value> {
    if node.life != NodeStatus::Draining || node.copies > 0 || wanted.iter().any(|name| name == pod) {
        return Vec::new();
    }
    claims.iter().filter(|claim| name(claim).split_once('-').is_some_and(|(_, owner)| owner == pod)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nodes::tests::node;
    use serde_json::json;

    #[test]
    fn only_a_node_that_is_drained_and_scaled_away_loses_its_claims() {
        let claims = ["data0-db-0", "data0-db-1", "data1-db-1", "data0-db-11", "data0-other-db-1"];
        let claims = claims.map(|name| json!({ "metadata": { "name": name } }));
        for (pod, status, copies, count) in [
            ("db-1", NodeStatus::Draining, 0, 2),
            ("db-1", NodeStatus::Draining, 1, 0),
            ("db-1", NodeStatus::Suspect, 0, 0),
            ("db-0", NodeStatus::Draining, 0, 0),
        ] {
            let found = obsolete_claims(&node(1, "a", status, copies), pod, &["db-0".to_owned()], &claims);
            assert_eq!(found.len(), count, "{pod} {status} {copies}");
        }
    }
}
