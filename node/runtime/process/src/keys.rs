//! The keys of each kind of configuration file, with their documentation.
//!
//! Each kind has one key table. Generated files, `docs/configuration.md`, typo hints and environment variables all
//! derive from it. A test beside each table uses [`check`] to compare it with the deserialized type.

use crate::config_writer::{at, documented};
use serde::Serialize;
use serde::de::DeserializeOwned;
use toml::Table;

/// How similar a mistyped name must be to a known one, from 0 to 1, for a hint.
const SIMILARITY_MIN: f64 = 0.7;
/// A name that no key has.
const PROBE: &str = "no_key";

/// The log format key, shared by nodes and routers.
pub const LOG: Key = Key::default(
    "log",
    ValueKind::Text,
    "\"text\"",
    "Log format on standard error: \"text\", or \"json\" for one object per line.",
);
pub const LOG_LEVEL: Key = Key::optional(
    "log_level",
    ValueKind::Text,
    "\"info\"",
    "The least severe events to log: \"error\", \"warn\", \"info\" or \"debug\". It overrides `EVENKEEL_LOG`.",
)
.live();
pub const ADMIN: &[Key] = &[
    Key::required(
        "listen",
        ValueKind::Text,
        "HOST:PORT for `/metrics`, `/livez`, `/readyz` and `/status`. Port 0 picks a free port. A non-loopback \
         address requires a user name and password, and `[admin.tls]` or `allow_plain_http`.",
    ),
    Key::optional(
        "token_file",
        ValueKind::Text,
        "\"metrics.token\"",
        "File with a token of at least 16 characters, relative to this file. It is accepted as a bearer token or as \
         the password of any user name, and needs no quorum.",
    ),
    allow_plain_http("Accept passwords and the token without `[admin.tls]` on a non-loopback address."),
];
pub const ADMIN_TLS: Section = Section {
    name: "admin.tls",
    is_list: false,
    text: "With this section the admin endpoint serves only HTTPS. PEM files, relative to this file; reloaded when they \
           change.",
    keys: &[
        Key::required("certificate", ValueKind::Text, "A certificate for this host, followed by its chain."),
        Key::required("key", ValueKind::Text, "The certificate's private key."),
    ],
};

/// The store URL in the shared `[archive]` section.
pub const STORE_URL: Key = Key::required(
    "url",
    ValueKind::Text,
    "The object store: `s3://BUCKET/PREFIX`, `az://CONTAINER/PREFIX`, `gs://BUCKET/PREFIX` or `file:///DIRECTORY`, which \
     all machines must share.",
);
/// Options of that store.
pub const STORE_OPTIONS: Key = Key::optional(
    "options",
    ValueKind::Texts,
    "[\"region=eu-central-1\", \"endpoint=https://s3.example.com\"]",
    "Object store options, as `name=value`. Set credentials here (`access_key_id`, `secret_access_key`) or \
     in the standard environment variables (`AWS_ACCESS_KEY_ID`).",
);
/// Whether that store uses instance credentials.
pub const STORE_CREDENTIALS: Key = Key::default(
    "instance_credentials",
    ValueKind::Bool,
    "false",
    "Fetch credentials from the cloud's instance metadata service.",
);

pub const ENCRYPTION: &[Key] = &[
    Key::optional(
        "key_file",
        ValueKind::Text,
        "\"root.key\"",
        "The root key file, relative to this file. Keep it off the data drives. If Vault is also set, it only decrypts.",
    ),
    Key::optional(
        "vault_address",
        ValueKind::Text,
        "\"https://vault.example.com:8200\"",
        "The Vault or OpenBao server whose transit engine holds the root key.",
    ),
    Key::optional("vault_key", ValueKind::Text, "\"evenkeel\"", "The name of the transit key."),
    Key::optional(
        "vault_mount",
        ValueKind::Text,
        "\"transit\"",
        "The transit engine's path, if not `transit`.",
    )
    .defaults_to("\"transit\"")
    .only_with("vault_address"),
    Key::optional("vault_namespace", ValueKind::Text, "\"team\"", "The Vault namespace."),
    Key::optional(
        "vault_token_file",
        ValueKind::Text,
        "\"vault.token\"",
        "A file with the token, read for each request. If omitted, `VAULT_TOKEN` is used.",
    ),
    Key::optional(
        "vault_ca_file",
        ValueKind::Text,
        "\"vault-ca.pem\"",
        "The CA of Vault's certificate. If omitted, the system's CAs are used.",
    ),
    allow_plain_http("Accept a `vault_address` with `http://` that is not a loopback address.")
        .only_with("vault_address"),
];

/// The key that chooses plain HTTP for a section. Generated files omit it, because 0.4.0 rejects it.
pub const fn allow_plain_http(text: &'static str) -> Key {
    Key::optional("allow_plain_http", ValueKind::Bool, "true", text).defaults_to("false")
}

/// The section `[tls]` of any process; the text says which certificate it needs.
pub const fn tls(certificate: &'static str) -> [Key; 3] {
    [
        Key::required("ca", ValueKind::Text, "The cluster's CA certificate."),
        Key::required("certificate", ValueKind::Text, certificate),
        Key::required("key", ValueKind::Text, "The certificate's private key."),
    ]
}

#[derive(Clone, Copy, Debug)]
pub struct Section {
    /// Its header; empty for top-level keys.
    pub name: &'static str,
    /// Whether it may repeat: `[[name]]`.
    pub is_list: bool,
    /// Its description.
    pub text: &'static str,
    /// Its keys, in the order in which they are written.
    pub keys: &'static [Key],
}

#[derive(Clone, Copy, Debug)]
pub struct Key {
    pub name: &'static str,
    pub kind: ValueKind,
    pub absent: WhenAbsent,
    /// The default of an optional key, as TOML.
    pub unwritten_default: Option<&'static str>,
    /// Another key of the section, without which this one has no default.
    only_with: Option<&'static str>,
    /// Its description, in full sentences.
    pub text: &'static str,
    /// Whether a reload applies it without a restart.
    pub is_live: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    Text,
    Number,
    Bool,
    Texts,
    /// A path, or a list of paths.
    Paths,
    Numbers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenAbsent {
    /// The key is required.
    Refused,
    /// This default, as TOML.
    Value(&'static str),
    /// As its description says; holds an example value, as TOML.
    Example(&'static str),
}

impl Key {
    pub const fn required(name: &'static str, kind: ValueKind, text: &'static str) -> Key {
        Key {
            name,
            kind,
            absent: WhenAbsent::Refused,
            unwritten_default: None,
            only_with: None,
            text,
            is_live: false,
        }
    }

    pub const fn default(
        name: &'static str,
        kind: ValueKind,
        value: &'static str,
        text: &'static str,
    ) -> Key {
        Key {
            name,
            kind,
            absent: WhenAbsent::Value(value),
            unwritten_default: None,
            only_with: None,
            text,
            is_live: false,
        }
    }

    /// An optional key whose description explains the default behaviour.
    pub const fn optional(
        name: &'static str,
        kind: ValueKind,
        example: &'static str,
        text: &'static str,
    ) -> Key {
        Key {
            name,
            kind,
            absent: WhenAbsent::Example(example),
            unwritten_default: None,
            only_with: None,
            text,
            is_live: false,
        }
    }

    /// Sets the default of an optional key. Generated files omit the key, so that earlier releases can read them.
    #[must_use]
    pub const fn defaults_to(self, value: &'static str) -> Key {
        Key { unwritten_default: Some(value), ..self }
    }

    const fn only_with(self, other: &'static str) -> Key {
        Key { only_with: Some(other), ..self }
    }

    /// The unwritten default, if it applies to a file with these values. An omitted section is disabled, so it has none.
    pub fn default_in(&self, section: &Section, values: &Table) -> Option<&'static str> {
        let is_enabled = match self.only_with {
            Some(other) => at(values, &section.path(other)).is_some(),
            None => section.name.is_empty() || at(values, section.name).is_some(),
        };
        self.unwritten_default.filter(|_| is_enabled)
    }

    /// Marks the key as reloadable.
    #[must_use]
    pub const fn live(self) -> Key {
        Key { is_live: true, ..self }
    }

    /// Its description, with a note if it is reloadable.
    pub fn description(&self) -> String {
        let when = if self.is_live { " Reloaded on SIGHUP." } else { "" };
        format!("{}{when}", self.text)
    }
}

impl Section {
    /// The dotted path of one of its keys: `storage.wal_bytes_max`.
    pub fn path(&self, name: &str) -> String {
        join(self.name, name)
    }
}

fn join(section: &str, name: &str) -> String {
    if section.is_empty() { name.to_owned() } else { format!("{section}.{name}") }
}

/// Finds a key and its section by dotted path.
pub fn find<'k>(sections: &'k [Section], path: &str) -> Option<(&'k Section, &'k Key)> {
    let (section, name) = path.rsplit_once('.').unwrap_or(("", path));
    let section = sections.iter().find(|known| known.name == section)?;
    Some((section, section.keys.iter().find(|key| key.name == name)?))
}

/// The most similar known dotted path.
pub fn nearest(sections: &[Section], path: &str) -> Option<String> {
    let last = |path: &str| path.rsplit('.').next().unwrap_or_default().to_owned();
    let wanted = last(path);
    // The name counts most: a key is more often in a wrong section than mistyped twice.
    let score = |known: &str| strsim::jaro(&last(known), &wanted) + strsim::jaro(known, path) / 100.0;
    most_similar(paths(sections), score)
}

/// The dotted paths of all keys.
fn paths(sections: &[Section]) -> impl Iterator<Item = String> {
    sections.iter().flat_map(|section| section.keys.iter().map(|key| section.path(key.name)))
}

fn most_similar(known: impl Iterator<Item = String>, score: impl Fn(&str) -> f64) -> Option<String> {
    let rated = known.map(|name| (score(&name), name)).filter(|(alike, _)| *alike > SIMILARITY_MIN);
    rated.max_by(|(one, _), (other, _)| one.total_cmp(other)).map(|(_, name)| name)
}

/// A suggestion for the unknown key in serde's error message.
pub fn hint(sections: &[Section], message: &str) -> Option<String> {
    let (unknown, expected) = unknown_field(message)?;
    let here = most_similar(expected.map(str::to_owned), |known| strsim::jaro(known, unknown));
    here.or_else(|| nearest(sections, unknown))
}

/// The field that serde does not know, and those that it expected in its place.
fn unknown_field(message: &str) -> Option<(&str, impl Iterator<Item = &str>)> {
    // unknown field `colour`, expected one of `ca`, `certificate`, `key`
    let mut quoted = message.strip_prefix("unknown field ")?.split('`').skip(1).step_by(2);
    Some((quoted.next()?, quoted))
}

/// Test helper: checks that a key table and its type have the same keys and defaults, and that a [`documented`] file
/// round-trips. `least` is a minimal file, plus the sections that have their own defaults.
///
/// # Panics
/// If one of these does not hold.
pub fn check<C: DeserializeOwned + Serialize>(sections: &[Section], least: &str) {
    assert_eq!(differences::<C>(sections), Vec::<String>::new());
    let config: C = toml::from_str(least).expect("a file with all that is required");
    let values = Table::try_from(&config).expect("TOML has all that was read from it");
    for section in sections {
        for key in section.keys {
            let WhenAbsent::Value(value) = key.absent else { continue };
            let path = section.path(key.name);
            assert_eq!(at(&values, &path).map(ToString::to_string).as_deref(), Some(value), "{path}");
        }
    }
    let text = documented(sections, &config).expect("TOML has all that was read from it");
    let read: C = toml::from_str(&text).expect("a written file can be read");
    assert_eq!(Table::try_from(&read).expect("TOML has all that was read from it"), values);
}

/// Dotted paths that only the type or only the table has. Tests expect none.
pub fn differences<C: DeserializeOwned>(sections: &[Section]) -> Vec<String> {
    let mut of_type = Vec::new();
    collect::<C>("", &mut of_type);
    let of_table: Vec<String> = paths(sections).collect();
    let only_type = of_type.iter().filter(|path| !of_table.contains(path));
    let only_table = of_table.iter().filter(|path| !of_type.contains(path));
    only_type.chain(only_table).cloned().collect()
}

/// Collects the keys that a type takes in a section and in those below it.
fn collect<C: DeserializeOwned>(section: &str, found: &mut Vec<String>) {
    for name in fields::<C>(section).unwrap_or_default() {
        let path = join(section, &name);
        match fields::<C>(&path) {
            Some(_) => collect::<C>(&path, found),
            None => found.push(path),
        }
    }
}

/// The fields that a type accepts in a section; `None` if it has no such section. Taken from serde's unknown-field
/// error.
fn fields<C: DeserializeOwned>(section: &str) -> Option<Vec<String>> {
    let heads = match section {
        "" => vec![String::new()],
        _ => vec![format!("[{section}]\n"), format!("[[{section}]]\n")],
    };
    heads.iter().find_map(|head| {
        let error = toml::from_str::<C>(&format!("{head}{PROBE} = 1")).err()?;
        let (unknown, expected) = unknown_field(error.message())?;
        (unknown == PROBE).then(|| expected.map(str::to_owned).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    const SECTIONS: &[Section] = &[
        Section {
            name: "",
            is_list: false,
            text: "",
            keys: &[Key::required("name", ValueKind::Text, "What it is called.")],
        },
        Section {
            name: "http",
            is_list: false,
            text: "The front.",
            keys: &[
                Key::default("workers", ValueKind::Number, "2", "Threads."),
                Key::optional("zone", ValueKind::Text, "\"a\"", "Where it is."),
            ],
        },
        Section {
            name: "http.seeds",
            is_list: true,
            text: "Whom to ask.",
            keys: &[Key::required("port", ValueKind::Number, "Its port.").live()],
        },
    ];

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the names of the fields matter")]
    struct Known {
        name: String,
        http: Http,
    }

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the names of the fields matter")]
    struct Http {
        workers: usize,
        zone: Option<String>,
        seeds: Vec<Seed>,
    }

    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the names of the fields matter")]
    struct Seed {
        port: u16,
    }

    #[test]
    fn a_key_that_only_the_type_or_only_the_table_has_is_found() {
        assert_eq!(differences::<Known>(SECTIONS), Vec::<String>::new());
        assert_eq!(differences::<Known>(&SECTIONS[..2]), ["http.seeds.port"]);
        assert_eq!(differences::<Http>(&SECTIONS[..1]), ["workers", "zone", "seeds.port", "name"]);
    }

    #[test]
    fn a_mistyped_key_is_answered_with_the_nearest_one() {
        let near = |path| nearest(SECTIONS, path);
        assert_eq!(near("http.worker").as_deref(), Some("http.workers"));
        assert_eq!(near("http.port").as_deref(), Some("http.seeds.port"), "it is in another section");
        assert_eq!(near("http.colour"), None);
        let hinted = |text: &str| {
            let error = toml::from_str::<Known>(text).err().unwrap();
            hint(SECTIONS, error.message())
        };
        assert_eq!(hinted("nam = 1").as_deref(), Some("name"));
        assert_eq!(hinted("[http]\nzones = 1").as_deref(), Some("zone"));
        assert_eq!(hinted("[http]\nname = 1").as_deref(), Some("name"), "it stands above all sections");
        assert_eq!(hinted("name = 1"), None, "the key is right, the value is not");
    }

    #[test]
    fn a_key_is_found_by_its_whole_name() {
        let found = |path| find(SECTIONS, path).map(|(section, key)| (section.name, key.name, key.is_live));
        assert_eq!(found("name"), Some(("", "name", false)));
        assert_eq!(found("http.seeds.port"), Some(("http.seeds", "port", true)));
        assert_eq!((found("http"), found("port")), (None, None));
    }
}
