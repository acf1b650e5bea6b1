//! The keys of a metadata server's configuration file, `metadata.toml`.

use crate::keys::NODES;
use evenkeel_process::keys::{ADMIN, ADMIN_TLS, Key, LOG, LOG_LEVEL, Section, ValueKind, tls};

pub const KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: &[LOG, LOG_LEVEL] },
    Section { name: "metadata", is_list: false, text: "This server.", keys: METADATA },
    Section {
        name: "cluster",
        is_list: false,
        text: "The cluster that the server belongs to.",
        keys: CLUSTER,
    },
    Section { name: "cluster.nodes", is_list: true, text: "At least one seed node.", keys: NODES },
    Section {
        name: "tls",
        is_list: false,
        text: "The server's identity: PEM files, relative to this file.",
        keys: TLS,
    },
    Section {
        name: "admin",
        is_list: false,
        text: "The server's HTTP endpoint for metrics and health. Omit the section to disable it.",
        keys: ADMIN,
    },
    ADMIN_TLS,
];

const METADATA: &[Key] = &[
    Key::default(
        "listen",
        ValueKind::Text,
        "\"0.0.0.0:7100\"",
        "UDP HOST:PORT to listen on. Routers and clients must reach it at an address listed in the nodes' \
         `cluster.metadata`.",
    ),
    Key::default("pin", ValueKind::Bool, "true", "Pin the server's thread to its own CPU."),
    crate::keys::IO_BACKEND,
];

const CLUSTER: &[Key] =
    &[Key::required("id", ValueKind::Text, "32 hexadecimal digits, the same in all files of the cluster.")];

const TLS: &[Key] = &tls("Certificate of the server. It must have the name metadata.evenkeel.");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::MetadataConfig;
    use evenkeel_process::keys::check;

    const MINIMAL: &str = r#"
        tls = { ca = "ca.pem", certificate = "metadata.pem", key = "metadata.key" }
        [cluster]
        id = "0123456789abcdef0123456789abcdef"
        nodes = [{ id = 1, zone = "a", host = "db1", port = 7101, shards = 2 }]
    "#;

    #[test]
    fn the_table_has_the_keys_and_defaults_of_the_configuration() {
        check::<MetadataConfig>(KEYS, MINIMAL);
    }
}
