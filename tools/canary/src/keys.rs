//! The keys of a canary's configuration file, `canary.toml`.

use evenkeel_process::keys::{ADMIN, Key, LOG, Section, Takes};

/// All of them.
pub const KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: &[LOG] },
    Section { name: "canary", is_list: false, text: "What the canary asks, and how often.", keys: CANARY },
    Section {
        name: "alarms",
        is_list: false,
        text: "What the canary looks at, and whom it tells. `docs/alarms.md` lists the alarms.",
        keys: ALARMS,
    },
    Section {
        name: "admin",
        is_list: false,
        text: "Metrics and health of the canary over HTTP. Without this section there is no such port.",
        keys: ADMIN,
    },
    Section { name: "cluster", is_list: false, text: "The cluster that the canary watches.", keys: CLUSTER },
    Section {
        name: "authentication",
        is_list: false,
        text: "How the canary gets the access key of its user, `canary`.",
        keys: AUTHENTICATION,
    },
    Section {
        name: "tls",
        is_list: false,
        text: "The canary's identity towards the nodes: PEM files, relative to this file.",
        keys: TLS,
    },
];

const CANARY: &[Key] = &[
    Key::optional(
        "name",
        Takes::Text,
        "\"db1\"",
        "What the canary is called. No two of a cluster may have the same name. Without it that is the name of the machine.",
    ),
    Key::required(
        "endpoints",
        Takes::Texts,
        "URLs of the API, as applications use them. A name stands for all addresses that it leads to, so a name of all \
         routers is enough.",
    ),
    Key::optional(
        "authorities",
        Takes::Text,
        "\"/etc/ssl/certs/ca-certificates.crt\"",
        "Authorities that the API's certificate must come from: a PEM file, relative to this file. Without it that is \
         `tls.ca`.",
    ),
    Key::optional(
        "per_second",
        Takes::Number,
        "1",
        "Requests a second, for all routers together: 1 to 100. Without it there is one in five seconds.",
    )
    .live(),
    Key::optional(
        "untold",
        Takes::Text,
        "\"/var/lib/evenkeel-canary/untold\"",
        "The file in which counts wait while the cluster is away, relative to this file. Without it they wait in memory.",
    ),
];

const ALARMS: &[Key] = &[
    Key::usually(
        "watch",
        Takes::Texts,
        "[]",
        "`host:port` of the admin endpoints of this machine's processes.",
    )
    .live(),
    Key::optional(
        "pass_file",
        Takes::Text,
        "\"pass\"",
        "A file with `name:pass` of a user, relative to this file, if those endpoints ask for it.",
    )
    .live(),
    Key::optional(
        "webhook",
        Takes::Text,
        "\"https://alarms.example.com/evenkeel\"",
        "The URL to which alarms are sent, as Alertmanager sends them. Without it they are only counted and noted.",
    )
    .live(),
    Key::optional(
        "webhook_token_file",
        Takes::Text,
        "\"token\"",
        "A file with the token that the receiver wants behind `Authorization: Bearer`, relative to this file.",
    )
    .live(),
    Key::optional(
        "manual",
        Takes::Text,
        "\"https://manual.example.com/evenkeel\"",
        "Where the documentation is, for the links in alarms. Without it they name its files.",
    )
    .live(),
];

const CLUSTER: &[Key] = &[
    Key::optional(
        "id",
        Takes::Text,
        "\"0123456789abcdef0123456789abcdef\"",
        "32 hexadecimal digits, as in the files of the nodes. Without it any cluster will do.",
    ),
    Key::required(
        "seeds",
        Takes::Texts,
        "`host:port` of any shards of nodes. One that answers is enough, so name a shard of several nodes.",
    ),
    Key::optional("zone", Takes::Text, "\"a\"", "Where the canary is. What it notices is told by zone."),
];

const AUTHENTICATION: &[Key] = &[Key::optional(
    "key_file",
    Takes::Text,
    "\"users.key\"",
    "The file under which the secrets of users are sealed, relative to this file. It may be missing only if the routers \
     verify no signatures.",
)];

const TLS: &[Key] = &[
    Key::required("ca", Takes::Text, "Certificate of the cluster's authority."),
    Key::required(
        "certificate",
        Takes::Text,
        "Certificate of the canary, with the name router.evenkeel or client.evenkeel.",
    ),
    Key::required("key", Takes::Text, "Its private key."),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CanaryConfig;
    use evenkeel_process::keys::{Without, differences};
    use evenkeel_process::{at, documented};

    /// A file with nothing that may be left out.
    const LEAST: &str = r#"
        canary = { endpoints = ["http://db1:8000"] }
        cluster = { seeds = ["db1:7101"] }
        tls = { ca = "ca.pem", certificate = "router.pem", key = "router.key" }
    "#;

    #[test]
    fn the_table_has_the_keys_and_defaults_of_the_configuration() {
        assert_eq!(differences::<CanaryConfig>(KEYS), Vec::<String>::new());
        let config: CanaryConfig = toml::from_str(LEAST).unwrap();
        let values = toml::Table::try_from(&config).unwrap();
        for section in KEYS {
            for key in section.keys {
                let Without::Value(value) = key.without else { continue };
                let path = section.path(key.name);
                assert_eq!(at(&values, &path).map(ToString::to_string).as_deref(), Some(value), "{path}");
            }
        }
        let read: CanaryConfig = toml::from_str(&documented(KEYS, &config).unwrap()).unwrap();
        assert_eq!(toml::Table::try_from(&read).unwrap(), values);
    }
}
