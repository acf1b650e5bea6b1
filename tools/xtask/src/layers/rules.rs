//! The dependency rules of ARCHITECTURE.md, as data.

/// Everything `check` needs to know besides the graph.
pub struct Rules {
    /// Top-level folders, lowest first: a crate depends on its own folder or on a lower one.
    pub folders: &'static [&'static str],
    /// Every crate, in layer order, the order of the member list.
    pub crates: &'static [Crate],
    pub unreachable: &'static [Unreachable],
    pub reserved: &'static [Reserved],
    /// Third-party crates that must be a direct, used dependency of some member.
    pub mandated: &'static [&'static str],
}

pub struct Crate {
    pub directory: &'static str,
    pub package: &'static str,
    /// A normal dependency points to a lower level, a test dependency to no higher one.
    pub level: u8,
}

/// `from` must not reach any of `packages`, not even indirectly.
pub struct Unreachable {
    pub from: &'static str,
    pub packages: &'static [&'static str],
    /// Whether the rule also holds for what the crate's own tests depend on.
    pub in_tests_too: bool,
    pub because: &'static str,
}

/// Only `members` may name `package` as a dependency of any kind.
pub struct Reserved {
    pub package: &'static str,
    pub members: &'static [&'static str],
    pub because: &'static str,
}

const fn level(level: u8, directory: &'static str, package: &'static str) -> Crate {
    Crate { directory, package, level }
}

pub const RULES: Rules = Rules {
    folders: &["node", "router", "local", "bench", "tools", "tests"],
    crates: &[
        level(0, "node/model", "evenkeel-model"),
        level(0, "node/json", "evenkeel-json"),
        level(2, "node/expression", "evenkeel-expression"),
        level(0, "node/vectors", "evenkeel-vectors"),
        level(0, "node/runtime/host", "evenkeel-host"),
        level(0, "node/runtime/tasks", "evenkeel-tasks"),
        level(2, "node/runtime/driver", "evenkeel-driver"),
        level(2, "node/runtime/process", "evenkeel-process"),
        level(0, "node/security/cipher", "evenkeel-cipher"),
        level(2, "node/security/keys", "evenkeel-keys"),
        level(1, "node/security/trust", "evenkeel-trust"),
        level(2, "node/security/policy", "evenkeel-policy"),
        level(1, "node/security/audit", "evenkeel-audit"),
        level(2, "node/network/wire", "evenkeel-wire"),
        level(1, "node/network/congestion", "evenkeel-congestion"),
        level(3, "node/network/quic", "evenkeel-quic"),
        level(2, "node/storage", "evenkeel-storage"),
        level(2, "node/replication/paxos", "evenkeel-paxos"),
        level(3, "node/replication/partition", "evenkeel-partition"),
        level(4, "node/replication/link", "evenkeel-link"),
        level(4, "node/replication/changes", "evenkeel-changes"),
        level(4, "node/replication/regions", "evenkeel-regions"),
        level(3, "node/archive/format", "evenkeel-archive-format"),
        level(4, "node/archive/encryption", "evenkeel-archive-encryption"),
        level(2, "node/archive/objects", "evenkeel-objects"),
        level(4, "node/archive/archiver", "evenkeel-archive"),
        level(3, "node/cluster/metadata", "evenkeel-metadata"),
        level(3, "node/cluster/admission", "evenkeel-admission"),
        level(4, "node/cluster/control", "evenkeel-control"),
        level(5, "node/service", "evenkeel-node-service"),
        level(6, "node/server", "evenkeel-node"),
        level(2, "router/authentication", "evenkeel-authentication"),
        level(2, "router/availability", "evenkeel-availability"),
        level(3, "router/caller", "evenkeel-caller"),
        level(2, "router/history", "evenkeel-history"),
        level(3, "router/dynamodb", "evenkeel-dynamodb"),
        level(4, "router/transfer", "evenkeel-transfer"),
        level(4, "router/client-core", "evenkeel-client-core"),
        level(5, "router/client", "evenkeel-client"),
        level(0, "router/http-parser", "evenkeel-http-parser"),
        level(5, "router/http", "evenkeel-http"),
        level(6, "router/server", "evenkeel-router"),
        level(6, "router/console", "evenkeel-console"),
        level(7, "local", "evenkeel-local"),
        level(3, "bench/load", "evenkeel-load"),
        level(0, "bench/report", "evenkeel-report"),
        level(8, "bench", "evenkeel-bench"),
        level(9, "bench/experiments", "evenkeel-experiments"),
        level(9, "bench/figures", "evenkeel-figures"),
        level(1, "tools/machines", "evenkeel-machines"),
        level(9, "tools/canary", "evenkeel-canary"),
        level(10, "tools/gameday", "evenkeel-gameday"),
        level(9, "tools/migrate", "evenkeel-migrate"),
        level(11, "tools/commands", "evenkeel-commands"),
        level(12, "tools/cli", "evenkeel"),
        level(0, "tools/xtask", "xtask"),
        level(9, "tests/sim", "evenkeel-sim"),
        level(10, "tests/node", "evenkeel-node-tests"),
        level(11, "tests/cluster", "evenkeel-cluster-tests"),
        level(12, "tests/features", "evenkeel-features"),
    ],
    unreachable: &[
        Unreachable {
            from: "evenkeel-paxos",
            packages: &["evenkeel-storage", "evenkeel-driver", "evenkeel-quic", "glommio", "tokio"],
            in_tests_too: true,
            because: "consensus knows nothing of disks, clocks, sockets or items",
        },
        Unreachable {
            from: "evenkeel-storage",
            packages: &["glommio", "quinn", "quinn-proto", "evenkeel-wire", "evenkeel-paxos", "tokio"],
            in_tests_too: false,
            because: "the engine knows nothing of replication, of glommio, of the network",
        },
        Unreachable {
            from: "evenkeel-quic",
            packages: &["evenkeel-storage", "evenkeel-paxos"],
            in_tests_too: false,
            because: "the network and the driver below it build without the engine",
        },
        Unreachable {
            from: "evenkeel-partition",
            packages: &["evenkeel-driver", "evenkeel-quic", "glommio", "tokio"],
            in_tests_too: false,
            because: "a replica decides, it does no IO of its own",
        },
        Unreachable {
            from: "evenkeel-archive",
            packages: &["evenkeel-driver", "evenkeel-quic", "glommio", "object_store", "reqwest"],
            in_tests_too: true,
            because: "the archive knows names and bytes, and the simulator can run it",
        },
        Unreachable {
            from: "evenkeel-control",
            packages: &["evenkeel-driver", "evenkeel-quic", "glommio"],
            in_tests_too: true,
            because: "the control plane decides, and the simulator can run it",
        },
        Unreachable {
            from: "evenkeel-changes",
            packages: &["evenkeel-driver", "evenkeel-quic", "glommio", "tokio"],
            in_tests_too: true,
            because: "the simulator runs what follows partitions",
        },
        Unreachable {
            from: "evenkeel-regions",
            packages: &["evenkeel-driver", "evenkeel-quic", "glommio", "tokio"],
            in_tests_too: true,
            because: "the simulator runs replication between regions",
        },
        Unreachable {
            from: "evenkeel-node-service",
            packages: &["evenkeel-driver", "evenkeel-quic", "evenkeel-objects", "evenkeel-process"],
            in_tests_too: true,
            because: "the simulator runs the service",
        },
        Unreachable {
            from: "evenkeel-dynamodb",
            packages: &["tokio", "hyper", "quinn", "quinn-proto"],
            in_tests_too: false,
            because: "the API's translation knows no socket",
        },
        Unreachable {
            from: "evenkeel-availability",
            packages: &["tokio"],
            in_tests_too: false,
            because: "counting needs no runtime",
        },
        Unreachable {
            from: "evenkeel-client",
            packages: &["hyper", "glommio", "io-uring"],
            in_tests_too: false,
            because: "an application that uses the client pays for neither HTTP nor the node",
        },
        Unreachable {
            from: "evenkeel-router",
            packages: &["evenkeel-storage"],
            in_tests_too: true,
            because: "a router is stateless",
        },
        Unreachable {
            from: "evenkeel-canary",
            packages: &["evenkeel-storage", "evenkeel-bench"],
            in_tests_too: true,
            because: "a canary is a client of a production cluster",
        },
        Unreachable {
            from: "evenkeel-gameday",
            packages: &["evenkeel-storage", "evenkeel-bench"],
            in_tests_too: true,
            because: "a game day is a client of a production cluster",
        },
        Unreachable {
            from: "evenkeel",
            packages: &["evenkeel-experiments"],
            in_tests_too: true,
            because: "users do not compile our experiments",
        },
        Unreachable {
            from: "evenkeel-sim",
            packages: &["evenkeel-driver", "evenkeel-quic", "evenkeel-node", "evenkeel-router", "glommio"],
            in_tests_too: true,
            because: "if the simulator needed them, something below would not be testable",
        },
    ],
    reserved: &[
        Reserved {
            package: "io-uring",
            members: &["evenkeel-driver"],
            because: "only the driver touches the kernel",
        },
        Reserved {
            package: "glommio",
            members: &["evenkeel-driver", "evenkeel-quic", "evenkeel-node"],
            because: "its surface stays small, behind the driver",
        },
        Reserved {
            package: "evenkeel-client",
            members: &["evenkeel-client", "evenkeel-cluster-tests", "evenkeel-features"],
            because: "it names only what applications may use; the router and the tools use evenkeel-client-core",
        },
        Reserved {
            package: "object_store",
            members: &["evenkeel-objects"],
            because: "only the adapter knows which store it is",
        },
    ],
    mandated: &["glommio", "io-uring", "rkyv", "xxhash-rust", "quinn", "quinn-proto", "metrics"],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_crate_is_named_after_its_directory_but_for_seven() {
        let exceptions = [
            "evenkeel-archive",
            "evenkeel-node",
            "evenkeel-router",
            "evenkeel",
            "xtask",
            "evenkeel-node-tests",
            "evenkeel-cluster-tests",
        ];
        for Crate { directory, package, .. } in RULES.crates {
            let path = format!("-{}", directory.replace('/', "-"));
            let regular =
                package.strip_prefix("evenkeel-").is_some_and(|name| path.ends_with(&format!("-{name}")));
            assert!(regular != exceptions.contains(package), "{directory} is {package}");
        }
    }

    #[test]
    fn every_rule_names_crates_of_the_table() {
        let known = |package: &str| RULES.crates.iter().any(|known| known.package == package);
        let froms = RULES.unreachable.iter().map(|rule| rule.from);
        let reserved = RULES.reserved.iter().flat_map(|rule| rule.members.iter().copied());
        for package in froms.chain(reserved) {
            assert!(known(package), "{package}");
        }
        let targets = RULES.unreachable.iter().flat_map(|rule| rule.packages);
        for package in targets.filter(|package| package.starts_with("evenkeel")) {
            assert!(known(package), "{package}");
        }
    }

    #[test]
    fn the_table_is_in_folder_order() {
        let folder = |directory: &str| {
            let top = directory.split('/').next().unwrap();
            RULES.folders.iter().position(|folder| *folder == top).unwrap()
        };
        assert!(RULES.crates.is_sorted_by_key(|known| folder(known.directory)));
    }
}
