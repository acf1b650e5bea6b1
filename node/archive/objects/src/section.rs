//! The configuration section of an object store.

use serde::{Deserialize, Serialize};

/// Where an object store is, for nodes, routers and commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreSection {
    /// `s3://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, `gs://BUCKET/PREFIX` or `file:///DIRECTORY`.
    pub url: String,
    /// Options of the store, as `name=value`.
    #[serde(default)]
    pub options: Vec<String>,
    /// Whether credentials may be fetched from the cloud's instance metadata service.
    #[serde(default)]
    pub instance_credentials: bool,
}
