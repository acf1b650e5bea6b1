//! The keys of a router's configuration file, `router.toml`.

use evenkeel_process::keys::{
    ADMIN, ADMIN_TLS, ENCRYPTION, Key, LOG, LOG_LEVEL, STORE_CREDENTIALS, STORE_OPTIONS, STORE_URL, Section,
    ValueKind, allow_plain_http, tls,
};

pub const KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: &[LOG, LOG_LEVEL] },
    Section { name: "http", is_list: false, text: "The DynamoDB API, for applications.", keys: HTTP },
    Section {
        name: "http.tls",
        is_list: false,
        text: "The API's server certificate: PEM files, relative to this file. With this section the router \
             serves only HTTPS; without it, plain HTTP, which beyond loopback requires `http.allow_plain_http`.",
        keys: HTTP_TLS,
    },
    Section {
        name: "admission",
        is_list: false,
        text: "Enforcement of tables' provisioned and maximum on-demand throughput.",
        keys: ADMISSION,
    },
    Section {
        name: "admin",
        is_list: false,
        text: "The router's HTTP endpoint for metrics and health.",
        keys: ADMIN,
    },
    ADMIN_TLS,
    Section { name: "cluster", is_list: false, text: "The cluster behind the router.", keys: CLUSTER },
    Section {
        name: "archive",
        is_list: false,
        text: "The nodes' archive; use the same values as on the nodes. Required for backups and restores.",
        keys: ARCHIVE,
    },
    Section {
        name: "encryption",
        is_list: false,
        text: "The nodes' root key. Required if the archive is encrypted.",
        keys: ENCRYPTION,
    },
    Section {
        name: "authentication",
        is_list: false,
        text: "Authentication of API requests.",
        keys: AUTHENTICATION,
    },
    Section {
        name: "authentication.issuers",
        is_list: true,
        text: "OIDC issuers whose tokens can assume roles. Files are relative to this file.",
        keys: ISSUERS,
    },
    Section {
        name: "tls",
        is_list: false,
        text: "The router's client certificate for connecting to nodes: PEM files, relative to this file.",
        keys: TLS,
    },
];

const HTTP: &[Key] = &[
    Key::required("listen", ValueKind::Text, "HOST:PORT to listen on. Port 0 picks a free port."),
    Key::default(
        "region",
        ValueKind::Text,
        "\"us-east-1\"",
        "Region used in ARNs when neither the cluster nor the request has one.",
    ),
    Key::optional(
        "workers",
        ValueKind::Number,
        "2",
        "Worker threads, or \"auto\" for one per CPU. If omitted, one per CPU but at most 4.",
    ),
    Key::default(
        "connections_max",
        ValueKind::Number,
        "8192",
        "Maximum open client connections, or fewer if memory or the limit on open files requires. Further connections are refused.",
    )
    .live(),
    Key::optional(
        "idle_timeout_seconds",
        ValueKind::Number,
        "75",
        "Close client connections that send no request for this long. Keep it above the load \
         balancer's idle timeout. Defaults to 75.",
    )
    .defaults_to("75"),
    Key::optional(
        "shutdown_delay_seconds",
        ValueKind::Number,
        "5",
        "How long a stopping router keeps accepting connections while `/readyz` fails. Defaults to \
         5 if the API port got a health check in the last minute, else 0.",
    )
    .live(),
    Key::optional(
        "memory_bytes",
        ValueKind::Number,
        "1073741824",
        "Memory of the router: a budget, not a hard limit. Large requests and responses get half of it, and at least \
         64 MiB. Connections and small requests get 3/8, and at least 112 MiB. \
         If omitted, that of the machine or cgroup.",
    ),
    Key::default(
        "response_bytes_max",
        ValueKind::Number,
        "134217728",
        "The part of that budget for large responses that clients have not read yet; at most a quarter. \
         Beyond it, reads wait or fail with status 503.",
    ),
    Key::default(
        "accept_without_effect",
        ValueKind::Bool,
        "false",
        "Accept and show an SSESpecification, resource policy or S3 protection that cannot take effect.",
    )
    .live(),
    Key::default(
        "trace_every",
        ValueKind::Number,
        "0",
        "Trace one in this many requests, for `evenkeel trace`. With 0, only requests with the \
         x-evenkeel-trace header are traced.",
    ),
    Key::optional(
        "slow_request_milliseconds",
        ValueKind::Number,
        "100",
        "Item requests that take this long are retained with their stage times, for `evenkeel trace`. \
         Defaults to 100; 0 retains none.",
    )
    .defaults_to("100"),
    Key::optional(
        "allowed_origins",
        ValueKind::Texts,
        "[\"https://app.example.com\"]",
        "Web origins that may call the API. A request with another Origin header gets status 403. If \
         omitted, all may while signatures are enforced, and otherwise only those on loopback.",
    ),
    Key::optional(
        "trusted_proxies",
        ValueKind::Texts,
        "[\"10.0.0.0/24\"]",
        "Addresses or CIDR ranges of the proxies whose X-Forwarded-For header names the client; [] if there are \
         none. If omitted, new policies with `aws:SourceIp` are rejected.",
    ),
    allow_plain_http(
        "Serve the API without `[http.tls]` on a non-loopback address, as behind a proxy that ends TLS.",
    ),
];

const HTTP_TLS: &[Key] = &[
    Key::required(
        "certificate",
        ValueKind::Text,
        "Certificate for the router's host names, followed by any intermediate CA certificates.",
    ),
    Key::required("key", ValueKind::Text, "The certificate's private key."),
];

const ADMISSION: &[Key] = &[Key::default(
    "throttle",
    ValueKind::Bool,
    "true",
    "Throttle requests that exceed a table's throughput. Usage is metered either way.",
)
.live()];

const CLUSTER: &[Key] = &[
    Key::required("id", ValueKind::Text, "Cluster id: 32 hexadecimal digits, as on the nodes."),
    Key::required(
        "seeds",
        ValueKind::Texts,
        "`host:port` of seed nodes (any shard). One reachable seed is enough; list several.",
    ),
    Key::optional(
        "zone",
        ValueKind::Text,
        "\"a\"",
        "The router's availability zone. Eventually consistent reads go to replicas in this zone, or to \
         leaders if it is not set. In a stretched cluster, its region.", ),
    Key::optional("source_address", ValueKind::Text, "\"10.0.0.5\"", "The local IP address of connections to nodes. By default the kernel chooses."),
    Key::default(
        "cached_routes",
        ValueKind::Number,
        "100000",
        "Route cache size per worker, in partitions. With 0, every request waits for a metadata lookup.",
    )
    .live(),
    Key::optional(
        "consistent_index_reads",
        ValueKind::Bool,
        "false",
        "For tests: a global index read first waits for all earlier writes, at one request per table partition. \
         Off by default.",
    ).defaults_to("false")
    .live(),
];

const ARCHIVE: &[Key] = &[
    STORE_URL,
    STORE_OPTIONS,
    STORE_CREDENTIALS,
    Key::optional(
        "buckets",
        ValueKind::Text,
        "\"s3://{bucket}\"",
        "URL template for export and import buckets, with `{bucket}` for the bucket name. The options above \
         apply. Required for exports and imports.",
    ),
];

const AUTHENTICATION: &[Key] = &[
    Key::default(
        "mode",
        ValueKind::Text,
        "\"enforce\"",
        "\"enforce\" requires requests to be signed with one of the cluster's access keys. \"warn\" \
         verifies and counts signatures but serves every request. \"off\" ignores them; switching to or \
         from it requires a restart.",
    )
    .live(),
    Key::optional(
        "key_file",
        ValueKind::Text,
        "\"users.key\"",
        "Key file that decrypts users' secrets, relative to this file; create it with `evenkeel user key`. \
         Required unless the mode is \"off\".",
    ),
];

const ISSUERS: &[Key] = &[
    Key::required("url", ValueKind::Text, "The `iss` claim of its tokens."),
    Key::optional(
        "jwks_url",
        ValueKind::Text,
        "\"https://kubernetes.default.svc/openid/v1/jwks\"",
        "URL of its signing keys. Defaults to the one in its discovery document.",
    ),
    Key::optional(
        "ca",
        ValueKind::Text,
        "\"issuer-ca.pem\"",
        "CA certificates of its server. Defaults to the system's.",
    ),
    Key::optional(
        "token_file",
        ValueKind::Text,
        "\"issuer.token\"",
        "File with a bearer token for fetching the keys. Sent only to the host of `jwks_url`, or else of `url`.",
    ),
    Key::optional(
        "keys_max_age_seconds",
        ValueKind::Number,
        "86400",
        "How long its keys stay in use after the last successful fetch, also across restarts. At \
         least 10; defaults to 86400.",
    )
    .defaults_to("86400"),
];

const TLS: &[Key] = &tls("Certificate of the router, with the name router.evenkeel.");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::RouterConfig;
    use evenkeel_process::keys::check;

    /// A minimal file, plus the section that has its own defaults.
    const MINIMAL: &str = r#"
        http = { listen = "127.0.0.1:8000" }
        admin = { listen = "127.0.0.1:8001" }
        cluster = { id = "0123456789abcdef0123456789abcdef", seeds = ["db1:7101"] }
        tls = { ca = "ca.pem", certificate = "router.pem", key = "router.key" }
        archive = { url = "file:///archive" }
        [authentication]
    "#;

    #[test]
    fn the_table_has_the_keys_and_defaults_of_the_configuration() {
        check::<RouterConfig>(KEYS, MINIMAL);
    }
}
