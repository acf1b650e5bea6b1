//! Conditions of a node's deployment that weaken a protection, unless the operator has chosen them. `evenkeel status` reports them.

use crate::config::NodeConfig;
use evenkeel_driver::share_a_disk;
use evenkeel_process::samples::Hazards;
use std::path::Path;

/// The Helm chart sets this if nothing binds a pod to its zone. It is no key, which the previous release would reject.
const NOMINAL_ZONE_VARIABLE: &str = "EVENKEEL_ZONE_IS_NOMINAL";

pub fn of(config: &NodeConfig) -> Hazards {
    Hazards {
        has_key_on_data_disk: key_on_data_disk(config).is_some(),
        has_nominal_zone: std::env::var(NOMINAL_ZONE_VARIABLE).is_ok_and(|value| value == "true"),
    }
}

/// The root key file and a data directory that a thief would get with one disk.
pub fn key_on_data_disk(config: &NodeConfig) -> Option<(&Path, &Path)> {
    if config.node.allow_key_on_data_disk == Some(true) {
        return None;
    }
    let key = config.encryption.as_ref()?.key_file.as_deref()?;
    let data = config.node.data.iter().find(|data| share_a_disk(key, data))?;
    Some((key, data))
}
