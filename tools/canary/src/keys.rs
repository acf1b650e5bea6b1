//! The keys of a canary's configuration file, `canary.toml`.

use evenkeel_process::keys::{ADMIN, ADMIN_TLS, Key, LOG, LOG_LEVEL, Section, ValueKind, allow_plain_http};

pub const KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: &[LOG, LOG_LEVEL] },
    Section { name: "canary", is_list: false, text: "The canary's probe requests.", keys: CANARY },
    Section {
        name: "alarms",
        is_list: false,
        text: "Monitored processes and alarm delivery. `docs/alarms.md` lists the alarms.",
        keys: ALARMS,
    },
    Section {
        name: "admin",
        is_list: false,
        text: "The canary's HTTP endpoint for metrics and health. Omit the section to disable it.",
        keys: ADMIN,
    },
    ADMIN_TLS,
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
        text: "The canary's client certificate for connecting to nodes: PEM files, relative to this file.",
        keys: TLS,
    },
    Section {
        name: "regions",
        is_list: true,
        text: "Other regions to fail over to, in order of preference. With them, the canary also \
               measures global availability.",
        keys: REGIONS,
    },
];

const REGIONS: &[Key] = &[
    Key::required("name", ValueKind::Text, "The region's name, for log messages."),
    Key::required("endpoints", ValueKind::Texts, "The region's API URLs."),
    Key::optional(
        "ca",
        ValueKind::Text,
        "\"eu-west-1-ca.pem\"",
        "CA certificates for verifying its API, relative to this file. Defaults to `canary.ca`.",
    ),
    Key::optional(
        "access_key_file",
        ValueKind::Text,
        "\"eu-west-1.key\"",
        "File with `ACCESS_KEY_ID:SECRET` of a user there, relative to this file.",
    ),
];

const CANARY: &[Key] = &[
    Key::optional(
        "name",
        ValueKind::Text,
        "\"db1\"",
        "Canary name, unique in the cluster. Defaults to the host name.",
    ),
    Key::required(
        "endpoints",
        ValueKind::Texts,
        "API URLs, as applications use them. Every address of a host name is probed, so one name for all \
         routers is enough.",
    ),
    Key::optional(
        "ca",
        ValueKind::Text,
        "\"/etc/ssl/certs/ca-certificates.crt\"",
        "CA certificates for verifying the API: a PEM file, relative to this file. Defaults to `tls.ca`.",
    ),
    Key::optional(
        "per_second",
        ValueKind::Number,
        "1",
        "Requests per second across all routers: 1 to 100. Defaults to one every five seconds.",
    )
    .live(),
    Key::optional(
        "spool_file",
        ValueKind::Text,
        "\"/var/lib/evenkeel-canary/untold\"",
        "File that buffers availability reports while the cluster is unreachable, relative to this file. By \
         default they stay in memory.",
    ),
];

const ALARMS: &[Key] = &[
    Key::default(
        "watch",
        ValueKind::Texts,
        "[]",
        "`host:port` of the admin endpoints of this machine's processes. TLS is detected; `https://host:port` \
         requires it.",
    )
    .live(),
    Key::optional(
        "password_file",
        ValueKind::Text,
        "\"pass\"",
        "File with `name:password` for those endpoints, if they require it; relative to this file.",
    )
    .live(),
    Key::optional(
        "webhook",
        ValueKind::Text,
        "\"https://alarms.example.com/evenkeel\"",
        "URL that receives alarms in Alertmanager's webhook format. By default alarms are only counted and \
         recorded.",
    )
    .live(),
    Key::optional(
        "webhook_token_file",
        ValueKind::Text,
        "\"token\"",
        "File with the webhook's bearer token, relative to this file.",
    )
    .live(),
    Key::optional(
        "docs_url",
        ValueKind::Text,
        "\"https://manual.example.com/evenkeel\"",
        "Base URL for documentation links in alarms. By default alarms give file names.",
    )
    .live(),
    allow_plain_http("Send the password and the webhook's credentials without TLS to non-loopback addresses.").live(),
];

const CLUSTER: &[Key] = &[
    Key::optional(
        "id",
        ValueKind::Text,
        "\"0123456789abcdef0123456789abcdef\"",
        "Expected cluster id, 32 hexadecimal digits. By default any cluster is accepted.",
    ),
    Key::required(
        "seeds",
        ValueKind::Texts,
        "`host:port` of seed nodes (any shard). One reachable seed is enough; list several.",
    ),
    Key::optional(
        "zone",
        ValueKind::Text,
        "\"a\"",
        "The canary's availability zone. Results are reported per zone.",
    ),
];

const AUTHENTICATION: &[Key] = &[Key::optional(
    "key_file",
    ValueKind::Text,
    "\"users.key\"",
    "Key file that decrypts users' secrets, relative to this file. Required if routers verify signatures.",
)];

const TLS: &[Key] = &[
    Key::required("ca", ValueKind::Text, "The cluster's CA certificate."),
    Key::required(
        "certificate",
        ValueKind::Text,
        "Certificate of the canary, with the name router.evenkeel or client.evenkeel.",
    ),
    Key::required("key", ValueKind::Text, "The certificate's private key."),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CanaryConfig;
    use evenkeel_process::keys::{WhenAbsent, differences};
    use evenkeel_process::{at, documented};

    /// A file with only the required keys.
    const MINIMAL: &str = r#"
        canary = { endpoints = ["http://db1:8000"] }
        cluster = { seeds = ["db1:7101"] }
        tls = { ca = "ca.pem", certificate = "router.pem", key = "router.key" }
    "#;

    #[test]
    fn the_table_has_the_keys_and_defaults_of_the_configuration() {
        assert_eq!(differences::<CanaryConfig>(KEYS), Vec::<String>::new());
        let config: CanaryConfig = toml::from_str(MINIMAL).unwrap();
        let values = toml::Table::try_from(&config).unwrap();
        for section in KEYS {
            for key in section.keys {
                let WhenAbsent::Value(value) = key.absent else { continue };
                let path = section.path(key.name);
                assert_eq!(at(&values, &path).map(ToString::to_string).as_deref(), Some(value), "{path}");
            }
        }
        let read: CanaryConfig = toml::from_str(&documented(KEYS, &config).unwrap()).unwrap();
        assert_eq!(toml::Table::try_from(&read).unwrap(), values);
    }
}
