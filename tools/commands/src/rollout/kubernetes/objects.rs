//! The fields of Kubernetes objects that a rollout reads. A pod's first container is the server.

use evenkeel_machines::Machine;
use serde_json::Value;
use std::net::SocketAddr;

const ZONE_LABEL: &str = "evenkeel/zone";
const COMPONENT_LABEL: &str = "app.kubernetes.io/component";
/// Waiting reasons of a container that the kubelet has failed to start.
const START_FAILURES: [&str; 5] = [
    "CrashLoopBackOff",
    "ImagePullBackOff",
    "ErrImageNeverPull",
    "InvalidImageName",
    "CreateContainerConfigError",
];

pub struct StatefulSet(pub Value);

impl StatefulSet {
    pub fn name(&self) -> &str {
        name(&self.0)
    }

    pub fn image(&self) -> &str {
        text(&self.0["spec"]["template"]["spec"]["containers"][0]["image"])
    }

    /// The pods that should exist.
    pub fn pod_names(&self) -> Vec<String> {
        let first = self.0["spec"]["ordinals"]["start"].as_u64().unwrap_or(0);
        let count = self.0["spec"]["replicas"].as_u64().unwrap_or(1);
        (first..first + count).map(|ordinal| format!("{}-{ordinal}", self.name())).collect()
    }

    /// The revision that a deleted pod comes back with.
    pub fn revision(&self) -> Result<&str, String> {
        if self.0["spec"]["updateStrategy"]["type"] != "OnDelete" {
            return Err(format!("stateful set {} must have the update strategy OnDelete", self.name()));
        }
        if self.0["status"]["observedGeneration"] != self.0["metadata"]["generation"] {
            return Err(format!("Kubernetes has not processed the change to {} yet", self.name()));
        }
        Ok(text(&self.0["status"]["updateRevision"]))
    }
}

pub struct Pod(pub Value);

impl Pod {
    pub fn machine(&self) -> Machine {
        Machine {
            host: name(&self.0).to_owned(),
            zone: self.label(ZONE_LABEL).to_owned(),
            node: None,
            units: vec![format!("evenkeel-{}", self.label(COMPONENT_LABEL))],
        }
    }

    pub fn set_name(&self) -> &str {
        name(&self.0).rsplit_once('-').unwrap_or_default().0
    }

    pub fn revision(&self) -> &str {
        self.label("controller-revision-hash")
    }

    pub fn image(&self) -> &str {
        text(&self.0["spec"]["containers"][0]["image"])
    }

    pub fn is_terminating(&self) -> bool {
        !self.0["metadata"]["deletionTimestamp"].is_null()
    }

    pub fn admin_address(&self) -> Option<SocketAddr> {
        let port = items(&self.0["spec"]["containers"][0]["ports"]).find(|port| port["name"] == "admin")?;
        let port = u16::try_from(port["containerPort"].as_u64()?).ok()?;
        Some(SocketAddr::new(text(&self.0["status"]["podIP"]).parse().ok()?, port))
    }

    /// Whether the admin port has TLS, as the kubelet's probe shows.
    pub fn has_admin_tls(&self) -> bool {
        self.0["spec"]["containers"][0]["livenessProbe"]["httpGet"]["scheme"] == "HTTPS"
    }

    /// Whether the pod is not ready, and waiting is unlikely to help.
    pub fn cannot_start(&self) -> bool {
        let has_failed = |container: &Value| {
            START_FAILURES.contains(&text(&container["state"]["waiting"]["reason"]))
                || container["restartCount"].as_u64() > Some(1)
        };
        self.check_ready().is_err() && items(&self.0["status"]["containerStatuses"]).any(has_failed)
    }

    /// The error has the scheduler's or kubelet's reason, followed by the last output of a crashed server.
    pub fn check_ready(&self) -> Result<(), String> {
        let (name, status) = (name(&self.0), &self.0["status"]);
        if self.is_terminating() {
            return Err(format!("{name} is terminating"));
        }
        if items(&status["conditions"]).any(|one| one["type"] == "Ready" && one["status"] == "True") {
            return Ok(());
        }
        let container = items(&status["containerStatuses"]).find(|container| container["ready"] != true);
        let container = container.unwrap_or(&Value::Null);
        let mut causes = [&container["state"]["waiting"]].into_iter().chain(items(&status["conditions"]));
        let cause = causes.find_map(|cause| cause["message"].as_str()).unwrap_or("pending");
        let output = text(&container["lastState"]["terminated"]["message"]);
        Err(format!("{name} is not ready: {cause}\n{output}").trim_end().to_owned())
    }

    fn label(&self, label: &str) -> &str {
        text(&self.0["metadata"]["labels"][label])
    }
}

pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// The elements of a list, which the API omits if it is empty.
pub fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_revision_counts_only_after_the_controller_has_seen_the_template() {
        let mut set = StatefulSet(json!({
            "metadata": { "name": "db", "generation": 2 },
            "spec": { "replicas": 2, "updateStrategy": { "type": "OnDelete" } },
            "status": { "observedGeneration": 2, "updateRevision": "db-abc" },
        }));
        assert_eq!(set.pod_names(), ["db-0", "db-1"]);
        assert_eq!(set.revision(), Ok("db-abc"));
        set.0["metadata"]["generation"] = json!(3);
        assert!(set.revision().is_err());
    }

    #[test]
    fn a_pod_that_cannot_start_is_distinguished_from_a_slow_one() {
        for (reason, cannot_start) in [("ContainerCreating", false), ("ImagePullBackOff", true)] {
            let container = json!({
                "state": { "waiting": { "reason": reason, "message": "why" } },
                "lastState": { "terminated": { "message": "log\n" } },
            });
            let status = json!({ "containerStatuses": [container] });
            let pod = Pod(json!({ "metadata": { "name": "db-0" }, "status": status }));
            assert_eq!(pod.cannot_start(), cannot_start);
            assert_eq!(pod.check_ready().unwrap_err(), "db-0 is not ready: why\nlog");
        }
    }

    #[test]
    fn a_terminating_pod_is_not_ready() {
        let mut pod = Pod(json!({ "status": { "conditions": [{ "type": "Ready", "status": "True" }] } }));
        assert_eq!(pod.check_ready(), Ok(()));
        pod.0["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert!(pod.check_ready().is_err());
    }
}
