//! The keys of `client.toml`, the connection settings of native clients and commands.
//!
//! They are kept apart from the type that parses them, which is compiled into applications.

use evenkeel_process::keys::{Key, Section, ValueKind, tls};

/// All keys, by section.
pub const CLIENT_KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: TOP },
    Section {
        name: "tls",
        is_list: false,
        text: "The client certificate for connecting to nodes: PEM files, relative to this file.",
        keys: TLS,
    },
];

const TOP: &[Key] = &[
    Key::required(
        "seeds",
        ValueKind::Texts,
        "`host:port` of seed nodes (any shard). One reachable seed is enough; list several. A router's \
         admin endpoint also works: `http://host:port` on loopback, or `https://name:password@host:port`.",
    ),
    Key::optional(
        "cluster",
        ValueKind::Text,
        "\"0123456789abcdef0123456789abcdef\"",
        "Expected cluster id. By default any cluster is accepted.",
    ),
    Key::optional(
        "zone",
        ValueKind::Text,
        "\"a\"",
        "Zone of the application, whose replicas serve its eventually consistent reads. By default \
         leaders serve them.",
    ),
    Key::optional(
        "key_file",
        ValueKind::Text,
        "\"users.key\"",
        "Key file that encrypts users' secrets, relative to this file. Required by `evenkeel user`, \
         `evenkeel rollout` and `evenkeel gameday`.",
    ),
    Key::optional(
        "report_as",
        ValueKind::Text,
        "\"orders\"",
        "Application name under which the client reports the availability it observes, for `evenkeel \
         availability`. By default nothing is reported.",
    ),
];

const TLS: &[Key] = &tls("Certificate of an administrator or of a user.");

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_client_core::ClientFile;
    use evenkeel_process::keys::differences;

    #[test]
    fn the_table_has_the_keys_of_the_file() {
        assert_eq!(differences::<ClientFile>(CLIENT_KEYS), Vec::<String>::new());
    }
}
