//! The keys of a node's configuration file, `node.toml`.

use evenkeel_process::keys::{
    ADMIN, ADMIN_TLS, ENCRYPTION, Key, LOG, LOG_LEVEL, STORE_CREDENTIALS, STORE_OPTIONS, STORE_URL, Section,
    ValueKind, tls,
};

pub const KEYS: &[Section] = &[
    Section { name: "", is_list: false, text: "", keys: &[LOG, LOG_LEVEL] },
    Section { name: "node", is_list: false, text: "This node.", keys: NODE },
    Section { name: "cluster", is_list: false, text: "The cluster that the node belongs to.", keys: CLUSTER },
    Section {
        name: "cluster.nodes",
        is_list: true,
        text: "This node and at least one seed node. When bootstrapping a cluster, list all its nodes in \
             every file.",
        keys: NODES,
    },
    Section {
        name: "tls",
        is_list: false,
        text: "The node's identity: PEM files, relative to this file.",
        keys: TLS,
    },
    Section {
        name: "storage",
        is_list: false,
        text: "Storage limits per shard. Sizes are in bytes.",
        keys: STORAGE,
    },
    Section { name: "admission", is_list: false, text: "Admission control.", keys: ADMISSION },
    Section {
        name: "regions",
        is_list: false,
        text: "Replication of global tables. Rates are per shard and remote region.",
        keys: REGIONS,
    },
    Section {
        name: "archive",
        is_list: false,
        text: "The object store for WAL archiving, backups and point-in-time recovery. Use the same values on \
             all nodes. Omit the section to disable archiving.",
        keys: ARCHIVE,
    },
    Section {
        name: "encryption",
        is_list: false,
        text: "The root key for encryption at rest; use the same key on all nodes. A node is encrypted if it has \
             this section at its first start.",
        keys: ENCRYPTION,
    },
    Section {
        name: "admin",
        is_list: false,
        text: "The node's HTTP endpoint for metrics and health. Omit the section to disable it.",
        keys: ADMIN,
    },
    ADMIN_TLS,
];

/// The I/O backend key, shared with metadata servers.
pub(crate) const IO_BACKEND: Key = Key::optional(
    "io_backend",
    ValueKind::Text,
    "\"auto\"",
    "\"io_uring\" if omitted, which also requires direct I/O. \"portable\" uses epoll and threads, \
     \"buffered\" the page cache as well, and \"auto\" the fastest that works.",
)
.defaults_to("\"io_uring\"");

const NODE: &[Key] = &[
    Key::optional("id", ValueKind::Number, "1", "This node's id in `cluster.nodes`. Without it, the cluster assigns one to `name`."),
    Key::optional("name", ValueKind::Text, "\"db1\"", "Unique name. An empty node without `id` replaces the node that had its name."),
    Key::optional("zone", ValueKind::Text, "\"a\"", "Availability zone of a node that is not in `cluster.nodes`."),
    Key::optional("advertise", ValueKind::Text, "\"db1:7101\"", "HOST or HOST:PORT of such a node. Defaults to `name` and port 7101."),
    Key::optional("shards", ValueKind::Number, "8", "Minimum shard count of such a node; see `cluster.nodes.shards`."),
    Key::required("data", ValueKind::Paths, "Data directory, or a list with one directory per drive. Relative to this file."),
    Key::optional(
        "listen",
        ValueKind::Text,
        "\"0.0.0.0\"",
        "IP address to listen on. Defaults to the node's `host`, or to all IPv4 addresses if `host` is a \
         name. Use \"::\" if node names have only IPv6 addresses. `host` must resolve to it, on this \
         machine too.",
    ),
    Key::default("pin", ValueKind::Bool, "true", "Pin each shard's thread to its own CPU."),
    Key::optional(
        "memory_bytes",
        ValueKind::Number,
        "\"auto\"",
        "Memory of the node, or \"auto\" for that of the machine or cgroup. Memtables and page caches get up \
         to 72 % of it. If omitted, it is \"auto\" unless the node's `shards` is set; then each shard takes \
         at most 2 GiB.",
    ),
    Key::optional(
        "client_connections_max",
        ValueKind::Number,
        "16384",
        "Connections of routers and native clients per shard. Nodes and operators have separate reserves. \
         Defaults to 4096 per GiB of memory per shard, and at least 1024.",
    ),
    Key::optional(
        "allow_key_on_data_disk",
        ValueKind::Bool,
        "false",
        "Accept that `encryption.key_file` is on a disk with the data, which is then readable if it is stolen. \
         Otherwise a new node does not start, and `evenkeel status` reports an existing one.",
    ).defaults_to("false"),
    IO_BACKEND,
    Key::optional(
        "lease",
        ValueKind::Text,
        "\"auto\"",
        "\"trust\" serves consistent reads by the leader's clock. \"confirm\" first waits one round trip for a \
         quorum. \"auto\" confirms unless the machine can detect that it was paused.",
    ).defaults_to("\"auto\""),
    Key::optional(
        "busy_poll_microseconds",
        ValueKind::Number,
        "1000",
        "How long a shard polls without sleeping after its last datagram, up to 1000000. Lowers latency, but needs \
         a dedicated CPU per shard. The default, 0, disables it.",
    ).defaults_to("0"),
    Key::optional("stall_threshold_microseconds", ValueKind::Number, "10000", "A task that holds its core for this long is logged and counted. The default is 10000; 0 disables it.").defaults_to("10000"),
    Key::optional(
        "replaces",
        ValueKind::Number,
        "4",
        "Id of a node that lost its disk. This node permanently takes over its replicas.",
    ),
];

const CLUSTER: &[Key] = &[
    Key::required("id", ValueKind::Text, "32 hexadecimal digits, the same in all files of the cluster."),
    Key::optional(
        "seeds",
        ValueKind::Texts,
        "[\"nodes.example.com:7101\"]",
        "HOST or HOST:PORT of other nodes; a name stands for all its addresses. Required without `node.id`.",
    ),
    Key::optional(
        "catalogue_nodes",
        ValueKind::Numbers,
        "[1, 2, 3]",
        "The initial catalogue nodes: one or three, in different zones. Omit on nodes that join later.",
    ),
    Key::default(
        "form",
        ValueKind::Bool,
        "false",
        "Bootstrap a new cluster. Set to true for the first start only, or a node that loses its disk will \
         create a second catalogue. It fails if the cluster's id has an archive, and waits while that is unreadable.",
    ),
    Key::optional(
        "single_replica",
        ValueKind::Bool,
        "true",
        "Lets `form` bootstrap several nodes in fewer than three zones. Each item then has one replica, and is lost \
         with its machine. The new cluster records the choice; later, use `evenkeel node replication`.",
    ),
    Key::default(
        "replace_after_seconds",
        ValueKind::Number,
        "300",
        "How long a node may be down before its replicas are rebuilt on other nodes. The catalogue leader's \
         value applies, so use the same on all nodes.",
    )
    .live(),
    Key::optional(
        "remove_after_seconds",
        ValueKind::Number,
        "3600",
        "Permanently remove a node that has been down for this long, once it has no replicas and all partitions \
         are fully replicated. For autoscaling groups; by default dead nodes stay. Use the same value on all nodes.",
    )
    .live(),
    Key::optional(
        "metadata",
        ValueKind::Texts,
        "[\"m1:7100\", \"m2:7100\"]",
        "HOST:PORT of each metadata server, for route lookups by routers and native clients. A node listed \
         with its `host` and `port` from `cluster.nodes` also acts as one. By default the nodes serve them. \
         Use the same value on all nodes.",
    )
    .live(),
];

/// Those under `cluster.nodes`.
pub const NODES: &[Key] = &[
    Key::required("id", ValueKind::Number, "Node id, above 0. Ids are never reused."),
    Key::required(
        "zone",
        ValueKind::Text,
        "Availability zone. A partition's replicas are placed in different zones.",
    ),
    Key::required("host", ValueKind::Text, "Advertised host name or IP address."),
    Key::required("port", ValueKind::Number, "UDP port of the first shard. Shard n uses this port plus n."),
    Key::optional(
        "shards",
        ValueKind::Number,
        "8",
        "Minimum number of shards, one thread each: a node whose data has more keeps them. Defaults to one per \
         physical core at the first start, and then stays the same. Only the node's own entry needs it.",
    ),
];

const TLS: &[Key] = &tls(
    "Certificate of the node. It must have the names node.evenkeel and, for node 1, 1.node.evenkeel or `*.node.evenkeel`.",
);

const STORAGE: &[Key] = &[
    Key::default(
        "wal_segment_bytes",
        ValueKind::Number,
        "67108864",
        "Size of a WAL segment file, at least 8 MiB. Fixed at the first start.",
    ),
    Key::default(
        "wal_bytes_max",
        ValueKind::Number,
        "4294967296",
        "WAL size limit. Near it, writes are paced, and rejected if they wait too long.",
    ),
    Key::optional(
        "memtable_bytes_max",
        ValueKind::Number,
        "1073741824",
        "Memtable memory limit, at least 16 MiB. Near it, writes are paced, and rejected if they wait too long. The \
         default follows `node.memory_bytes`, up to 1 GiB.",
    ),
    Key::default(
        "page_bytes_max",
        ValueKind::Number,
        "4398046511104",
        "Page file size limit. Near it, puts are rejected and deletes are still accepted.",
    ),
    Key::optional(
        "page_cache_bytes",
        ValueKind::Number,
        "1073741824",
        "Page cache size. The default follows `node.memory_bytes`.",
    ),
    Key::optional(
        "scrub_bytes_per_second",
        ValueKind::Number,
        "4194304",
        "Read rate of each shard's continuous scrub for corruption. 0 disables it. By default the shards \
         of a drive share an eighth of its bandwidth, up to 4 MiB each.",
    ).defaults_to("4194304")
    .live(),
    Key::default(
        "ttl_delay_seconds",
        ValueKind::Number,
        "60",
        "Delay between an item's TTL expiry and its deletion. Reads return the item until then.",
    )
    .live(),
    Key::default("ttl_deletes_per_second", ValueKind::Number, "1000", "TTL deletions per second while none is late. Doubles for every 15 s of delay.")
        .live(),
    Key::optional(
        "index_backfill_bytes_per_second",
        ValueKind::Number,
        "16777216",
        "Read rate of each shard's index backfills. By default the shards of a drive share a quarter of \
         its bandwidth, up to 16 MiB each.",
    ).defaults_to("16777216")
    .live(),
    Key::optional(
        "partition_bytes_max",
        ValueKind::Number,
        "10737418240",
        "Size at which a partition is split. The default is 10 GiB.",
    ).defaults_to("10737418240")
    .live(),
    Key::optional(
        "snapshot_bytes_per_second",
        ValueKind::Number,
        "536870912",
        "Limit on the snapshot bytes that each shard sends and receives. With the default, 0, only the \
         drive's background budget limits them.",
    ).defaults_to("0")
    .live(),
    Key::optional(
        "background_bytes_per_second",
        ValueKind::Number,
        "0",
        "Limit on the background I/O of each drive, flushes included, for all its shards together. The default, \
         0, follows the drive's measured or stated bandwidth. Otherwise at least 10000000.",
    ).defaults_to("0"),
    Key::optional(
        "drive_operations_per_second",
        ValueKind::Number,
        "0",
        "Reads and writes per second that each drive sustains, such as a volume's provisioned IOPS. Background work \
         shares what requests leave. 0 if unknown, otherwise at least 100.",
    ).defaults_to("0"),
    Key::optional(
        "drive_bytes_per_second",
        ValueKind::Number,
        "0",
        "Bandwidth that each drive sustains, such as a volume's provisioned throughput. Background work \
         shares what requests leave. 0 to measure it, otherwise at least 10000000.",
    ).defaults_to("0"),
    Key::optional(
        "sparse_files",
        ValueKind::Bool,
        "false",
        "For tests: do not preallocate files until the shard uses 16 MiB. Until then, a full disk stops the node. \
         Off by default.",
    ).defaults_to("false"),
    Key::optional(
        "drive_queue_depth",
        ValueKind::Number,
        "0",
        "Queue depth of each drive; its shards together keep fewer operations in flight. The default, 0, uses the \
         device's nr_requests, or 64 if that is unknown. Otherwise at least 8.",
    ).defaults_to("0"),
];

const ADMISSION: &[Key] = &[
    Key::default(
        "throttle",
        ValueKind::Bool,
        "true",
        "Throttle requests that exceed the throughput of their table or partition. Usage is metered either way.",
    )
    .live(),
    Key::default(
        "partition_units",
        ValueKind::Number,
        "20000",
        "Throughput limit per partition: this many write units per second, or three times as many read \
         units. A partition that stays near the limit is split if that spreads its load.",
    )
    .live(),
];

const REGIONS: &[Key] = &[
    Key::default(
        "backlog_bytes_max",
        ValueKind::Number,
        "4294967296",
        "Unsent bytes per partition and region above which a resync replaces the backlog.",
    )
    .live(),
    Key::default(
        "backlog_seconds_max",
        ValueKind::Number,
        "86400",
        "Age at which a resync replaces the backlog.",
    )
    .live(),
    Key::default(
        "resync_bytes_per_second",
        ValueKind::Number,
        "16777216",
        "Read rate of resyncs and of `evenkeel region verify`.",
    )
    .live(),
    Key::default(
        "verify_bytes_per_second",
        ValueKind::Number,
        "1048576",
        "Read rate of continuous verification. 0 disables it.",
    )
    .live(),
    Key::default(
        "verify_interval_seconds",
        ValueKind::Number,
        "300",
        "Pause between two comparisons of a partition with another region.",
    )
    .live(),
];

const ARCHIVE: &[Key] = &[
    STORE_URL,
    STORE_OPTIONS,
    STORE_CREDENTIALS,
    Key::default(
        "when",
        ValueKind::Text,
        "\"always\"",
        "When to archive: \"always\", or \"asked\" (directories only) to start when point-in-time recovery \
         or a backup is first requested.",
    ),
    Key::default(
        "interval_seconds",
        ValueKind::Number,
        "300",
        "Upload interval. Losing the whole cluster loses this much, plus the upload time, and more after a split or a \
         failure. Each shard, and each partition that is written to, stores one object per interval.",
    ),
    Key::default(
        "backlog_bytes",
        ValueKind::Number,
        "0",
        "WAL bytes per shard to retain while the object store is unavailable. 0 means the maximum, a \
         quarter of `storage.wal_bytes_max`.",
    ),
    Key::default(
        "verify_bytes_per_second",
        ValueKind::Number,
        "4194304",
        "Read rate per shard for verifying replicas against the archive.",
    )
    .live(),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::NodeConfig;
    use evenkeel_process::keys::check;

    /// A minimal file, plus the sections that have their own defaults.
    const MINIMAL: &str = r#"
        node = { id = 1, data = "data" }
        tls = { ca = "ca.pem", certificate = "node.pem", key = "node.key" }
        regions = {}
        archive = { url = "file:///archive" }
        [cluster]
        id = "0123456789abcdef0123456789abcdef"
        nodes = [{ id = 1, zone = "a", host = "db1", port = 7101, shards = 2 }]
    "#;

    #[test]
    fn the_table_has_the_keys_and_defaults_of_the_configuration() {
        check::<NodeConfig>(KEYS, MINIMAL);
    }
}
