//! PostgreSQL: a primary with one synchronous streaming standby. Each put is an upsert by primary key in its own
//! transaction, prepared once per connection.
//!
//! `synchronous_commit = on` waits until the standby has flushed the commit. PostgreSQL does not run as root, so under
//! root the directory and processes belong to `postgres`, or failing that `nobody`.

use crate::process::{self, HOST, Process};
use crate::records::{self, Records};
use crate::{Fault, Peer, Put};
use evenkeel_load::steady::{Background, IN_FLIGHT, Plan};
use evenkeel_load::{Dataset, FaultKind, Operation, Session};
use std::fs;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use tokio_postgres::{Client, NoTls, Statement};

const PACKAGE: &str = "postgresql";
/// Debian's directory of per-version binaries.
const VERSIONS: &str = "/usr/lib/postgresql";
/// The put concurrency, plus connections for replication and administration.
const CONNECTIONS_MAX: u32 = 300;
const OWNER: &str = "evenkeel";
const TABLE: &str = "CREATE TABLE items (key bytea PRIMARY KEY, value bytea NOT NULL)";
const PUT: &str = "INSERT INTO items VALUES ($1, $2) ON CONFLICT (key) DO UPDATE SET value = EXCLUDED.value";
/// Free space in each page lets an update stay there and leave the index alone (a heap-only tuple).
const FILL_FACTOR: &str = "fillfactor=90";
/// One statement is atomic, so it serves batches and transactions alike.
const PUT_ALL: &str = "INSERT INTO items SELECT * FROM unnest($1::bytea[], $2::bytea[]) \
                       ON CONFLICT (key) DO UPDATE SET value = EXCLUDED.value";
const UPDATE: &str = "UPDATE items SET value = overlay(value PLACING $2 FROM 1) WHERE key = $1";
const QUERY: &str = "SELECT value FROM items WHERE key >= $1 AND key < $2 ORDER BY key LIMIT $3";
const GET: &str = "SELECT value FROM items WHERE key = $1";
/// PostgreSQL 17 moved the counts to another view.
const CHECKPOINTS: [&str; 2] = [
    "SELECT num_timed + num_requested FROM pg_stat_checkpointer",
    "SELECT checkpoints_timed + checkpoints_req FROM pg_stat_bgwriter",
];
const STANDBYS: &str = "SELECT FROM pg_stat_replication WHERE state = 'streaming' AND sync_state = 'sync'";

pub struct Postgresql {
    port: u16,
    version: String,
    settings: String,
    _servers: Vec<Process>,
}

/// One worker's connection.
pub struct Connection {
    client: Client,
    put: Statement,
}

/// The same in the steady state.
pub struct PostgresqlSession {
    connection: Connection,
    get: Statement,
    put_all: Statement,
    update: Statement,
    query: Statement,
    records: Rc<Records>,
}

impl Peer for Postgresql {
    type Connection = Connection;
    type Session = PostgresqlSession;

    async fn start(directory: &Path, plan: Option<&Plan>) -> Result<Postgresql, Fault> {
        let programs = Programs::find(directory)?;
        let [port, standby_port] = process::free_ports()?;
        let (primary, standby) = (directory.join("primary"), directory.join("standby"));
        let mut initdb = programs.command("initdb");
        initdb.args(["--username", OWNER, "--auth", "trust", "--encoding", "UTF8", "--locale", "C"]);
        process::run(initdb.arg("--pgdata").arg(&primary))?;
        let mut servers =
            vec![programs.serve("primary", directory, &primary, port, plan.map(|plan| (plan, 0)))?];
        let client = process::until_ready(&mut servers, async || connect(port).await).await?;
        let mut copy = programs.command("pg_basebackup");
        copy.args(["--host", HOST, "--port", &port.to_string(), "--username", OWNER]);
        copy.args(["--wal-method", "stream", "--checkpoint", "fast", "--write-recovery-conf"]);
        process::run(copy.arg("--pgdata").arg(&standby))?;
        servers.push(programs.serve(
            "standby",
            directory,
            &standby,
            standby_port,
            plan.map(|plan| (plan, 1)),
        )?);
        let attached = process::until_ready(&mut servers, async || {
            let found = client.query_opt(STANDBYS, &[]).await?;
            found.ok_or_else(|| Fault::from("no standby is attached"))
        });
        attached.await?;
        client.batch_execute(TABLE).await?;
        let mut settings = String::new();
        if let Some(plan) = plan {
            client.batch_execute(&format!("ALTER TABLE items SET ({FILL_FACTOR})")).await?;
            settings = format!("; {} {FILL_FACTOR}", steady_settings(plan).join(" "));
        }
        let version = client.query_one("SHOW server_version", &[]).await?.try_get(0)?;
        Ok(Postgresql { port, version, settings, _servers: servers })
    }

    fn about(&self) -> String {
        format!(
            "PostgreSQL {}: a primary and one synchronous standby (two copies), synchronous_commit on, upserts by a \
             prepared statement, a connection for each put in flight{}",
            self.version, self.settings
        )
    }

    async fn sessions(&self, dataset: &Dataset) -> Result<Vec<Rc<PostgresqlSession>>, Fault> {
        let (records, mut sessions) = (Rc::new(Records::new(dataset)), Vec::new());
        for connection in self.connect(IN_FLIGHT).await? {
            sessions.push(Rc::new(PostgresqlSession {
                get: connection.client.prepare(GET).await?,
                put_all: connection.client.prepare(PUT_ALL).await?,
                update: connection.client.prepare(UPDATE).await?,
                query: connection.client.prepare(QUERY).await?,
                connection,
                records: Rc::clone(&records),
            }));
        }
        Ok(sessions)
    }

    async fn background(&self) -> Result<Background, Fault> {
        let client = connect(self.port).await?;
        let row = match client.query_one(CHECKPOINTS[0], &[]).await {
            Ok(row) => row,
            Err(_) => client.query_one(CHECKPOINTS[1], &[]).await?,
        };
        Ok([("checkpoints".to_owned(), row.try_get::<_, i64>(0)?.try_into()?)].into())
    }

    async fn connect(&self, connections: u32) -> Result<Vec<Connection>, Fault> {
        let mut connected = Vec::new();
        for _ in 0..connections {
            let client = connect(self.port).await?;
            let put = client.prepare(PUT).await?;
            connected.push(Connection { client, put });
        }
        Ok(connected)
    }
}

/// The manual's advice for a dedicated server with the plan's memory.
fn steady_settings(plan: &Plan) -> [String; 5] {
    let memory_mib = plan.memory_bytes >> 20;
    let data_mib = (plan.dataset.items * u64::from(plan.item_bytes)) >> 20;
    [
        format!("shared_buffers={}MB", memory_mib / 4),
        format!("effective_cache_size={}MB", memory_mib * 3 / 4),
        format!("maintenance_work_mem={}MB", memory_mib / 16),
        // After each checkpoint every page is logged in full again, so the manual advises against frequent ones.
        format!("max_wal_size={}MB", data_mib.max(1024)),
        format!("max_connections={}", 2 * IN_FLIGHT),
    ]
}

impl Session for PostgresqlSession {
    async fn execute(&self, operation: &Operation) -> Result<(), evenkeel_load::Fault> {
        let PostgresqlSession {
            connection: Connection { client, put },
            get,
            put_all,
            update,
            query,
            records,
        } = self;
        let executed = match *operation {
            Operation::Get { item, .. } => match client.query_opt(get, &[&records.key(item)]).await {
                Ok(None) => return records.missing(item),
                found => found.map(drop),
            },
            Operation::Put { item, version, bytes } => client
                .execute(put, &[&records.key(item), &records.value(item, version, bytes)])
                .await
                .map(drop),
            Operation::Update { item, version } => {
                match client
                    .execute(update, &[&records.key(item), &records::version(version).as_bytes()])
                    .await
                {
                    Ok(0) => return records.missing(item),
                    updated => updated.map(drop),
                }
            }
            Operation::Query { item, items_max } => {
                let (from, end) = (records.key(item), records.partition_end(item));
                match client.query(query, &[&from, &end, &i64::from(items_max)]).await {
                    Ok(rows) if rows.is_empty() => return records.missing(item),
                    found => found.map(drop),
                }
            }
            Operation::BatchPut { ref items, version, bytes }
            | Operation::Transaction { ref items, version, bytes } => {
                let (keys, values): (Vec<_>, Vec<_>) = items
                    .iter()
                    .map(|&item| (records.key(item), records.value(item, version, bytes)))
                    .unzip();
                client.execute(put_all, &[&keys, &values]).await.map(drop)
            }
            _ => return Err(records::not_supported(operation)),
        };
        executed.map_err(|error| {
            let message = error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string);
            evenkeel_load::Fault { kind: FaultKind::Refused, code: "error".to_owned(), message }
        })
    }
}

async fn connect(port: u16) -> Result<Client, Fault> {
    let mut config = tokio_postgres::Config::new();
    let (client, connection) =
        config.host(HOST).port(port).user(OWNER).dbname("postgres").connect(NoTls).await?;
    // Connection errors surface through the client.
    tokio::spawn(async { drop(connection.await) });
    Ok(client)
}

impl Put for Connection {
    async fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), Fault> {
        self.client.execute(&self.put, &[&key, &value]).await?;
        Ok(())
    }
}

/// The binaries of one version, and the user that runs them.
struct Programs {
    place: PathBuf,
    account: Option<Account>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Account {
    user: u32,
    group: u32,
}

impl Programs {
    /// Finds the binaries on `PATH`, or else the newest version, and chowns the directory to their user.
    fn find(directory: &Path) -> Result<Programs, Fault> {
        let initdb = process::find("initdb", installed(Path::new(VERSIONS)), PACKAGE)?;
        // Only the symlink target's directory has all the binaries.
        let place = fs::canonicalize(initdb)?.parent().ok_or("initdb is in no directory")?.to_owned();
        let account = Account::unprivileged()?;
        if let Some(Account { user, group }) = account {
            chown(directory, Some(user), Some(group))?;
        }
        Ok(Programs { place, account })
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.place.join(program));
        if let Some(Account { user, group }) = self.account {
            command.uid(user).gid(group);
        }
        command.env("LC_ALL", "C");
        command
    }

    /// `steady` has the plan and the index of this server's cgroup.
    fn serve(
        &self,
        name: &str,
        directory: &Path,
        data: &Path,
        port: u16,
        steady: Option<(&Plan, usize)>,
    ) -> Result<Process, Fault> {
        let mut command = self.command("postgres");
        command.arg("-D").arg(data).args(["-p", &port.to_string(), "-N", &CONNECTIONS_MAX.to_string()]);
        let settings = [
            &format!("listen_addresses={HOST}"),
            "unix_socket_directories=",
            "fsync=on",
            "synchronous_commit=on",
            "synchronous_standby_names=*",
        ];
        for setting in settings {
            command.args(["-c", setting]);
        }
        if let Some((plan, at)) = steady {
            command.args(steady_settings(plan).map(|setting| format!("--{setting}")));
            plan.cgroups[at].attach(&mut command)?;
        }
        // Immediate shutdown, which still stops child processes and frees shared memory.
        Process::start(name, directory, &mut command, libc::SIGQUIT)
    }
}

/// Binary directories of the installed versions, newest first.
fn installed(versions: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(versions).into_iter().flatten().flatten();
    let mut numbers: Vec<u32> =
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers.iter().rev().map(|number| versions.join(number.to_string()).join("bin")).collect()
}

impl Account {
    /// The account to use instead of root; `None` if not running as root.
    fn unprivileged() -> Result<Option<Account>, Fault> {
        // SAFETY: the call has no arguments and cannot fail.
        if unsafe { libc::geteuid() } != 0 {
            return Ok(None);
        }
        let accounts = fs::read_to_string("/etc/passwd")?;
        let found = ["postgres", "nobody"].iter().find_map(|name| Account::named(name, &accounts));
        found.map(Some).ok_or_else(|| "it refuses to run as root, and there is no user nobody".into())
    }

    /// A line is `name:password:user:group:…`.
    fn named(name: &str, accounts: &str) -> Option<Account> {
        let fields = accounts.lines().map(|line| line.split(':').collect::<Vec<_>>());
        let fields = fields.into_iter().find(|fields| fields[0] == name)?;
        Some(Account { user: fields.get(2)?.parse().ok()?, group: fields.get(3)?.parse().ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_is_found_by_its_whole_name() {
        let accounts =
            "root:x:0:0:root:/:/bin/sh\npostgresql:x:7:8::/:\npostgres:x:101:104::/:/bin/sh\nbad:x:1\n";
        assert_eq!(Account::named("postgres", accounts), Some(Account { user: 101, group: 104 }));
        assert_eq!(Account::named("bad", accounts), None);
        assert_eq!(Account::named("nobody", accounts), None);
    }

    #[test]
    fn the_newest_version_comes_first() {
        let directory =
            std::env::temp_dir().join(format!("evenkeel-peers-test-versions-{}", std::process::id()));
        for version in ["9", "15", "100", "common"] {
            fs::create_dir_all(directory.join(version)).unwrap();
        }
        let places = installed(&directory);
        let expected: Vec<PathBuf> =
            ["100", "15", "9"].map(|version| directory.join(version).join("bin")).into();
        assert_eq!(places, expected);
        assert!(installed(&directory.join("none")).is_empty());
        fs::remove_dir_all(&directory).unwrap();
    }
}
