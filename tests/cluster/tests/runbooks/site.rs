//! A cluster from `evenkeel init`. Each machine is a loopback address, with a directory in place of /etc/evenkeel.

use evenkeel_cluster_tests::http::admin_page;
use evenkeel_cluster_tests::processes::or_panic;
use evenkeel_cluster_tests::{HANG_TIMEOUT, binary, block_until, data_directory};
use evenkeel_local::launcher::Launcher;
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::thread;
use tempfile::TempDir;

pub const HOSTS: [&str; 3] = ["db1", "db2", "db3"];
const FUNCTIONS: &str = r#"
evenkeel() { "$PROGRAM" "$@"; }
scp() { to=${2#root@}; cp "$1" "${to%%:*}/"; }
"#;
const REACH: &str = r#"reach = ["sh", "-c", 'eval "$(echo "$0" | sed s,/etc/evenkeel,{host},)"'] #"#;
const NODE_SETTINGS: [(&str, &str); 5] = [
    ("EVENKEEL__ARCHIVE__INTERVAL_SECONDS", "2"),
    ("EVENKEEL__NODE__PIN", "false"),
    ("EVENKEEL__NODE__IO_BACKEND", "auto"),
    ("EVENKEEL__STORAGE__WAL_SEGMENT_BYTES", "8388608"),
    ("EVENKEEL__STORAGE__SPARSE_FILES", "true"),
];

pub struct Site {
    launcher: Launcher,
    directory: TempDir,
    /// The API's port. It also makes the machines' addresses unique.
    pub port: u16,
    _reserved: TcpListener,
}

impl Site {
    /// Starts three nodes; db1 also has a router, a canary and a metadata server.
    pub fn start(bucket: SocketAddr) -> Site {
        let reserved = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = reserved.local_addr().expect("it listens").port();
        let directory = data_directory();
        let mut site =
            Site { launcher: Launcher::logging_to(directory.path()), directory, port, _reserved: reserved };
        site.run(&format!(
            r#"evenkeel init db1 db2 db3 --router db1 --metadata db1 --cores-per-node 1 \
                --encrypt --allow-key-on-data-disk \
                --archive s3://archive/a --archive-option endpoint=http://{bucket} --archive-option allow_http=true \
                --archive-option access_key_id=OLD --archive-option secret_access_key=old
            ln -s evenkeel-cluster/operator evenkeel-data
            for host in db1 db2 db3; do
                sed -i "s/0\.0\.0\.0:/$host:/; s/127\.0\.0\.1:91/$host:91/g; s/:8000/:{port}/
                    s,/var/lib/evenkeel-canary/,,; s,/var/lib/evenkeel,data,; s/^workers = .*/workers = 2/
                    s/^memory_bytes = .*/memory_bytes = 1073741824/" evenkeel-cluster/$host/*.toml
                cp -r evenkeel-cluster/$host $host
            done"#
        ));
        let list = site.path("evenkeel-cluster/machines.toml");
        let text = fs::read_to_string(&list).expect("init wrote it");
        assert!(text.contains("\nreach = "), "{text}");
        fs::write(list, text.replace("\nreach = ", &format!("\n{REACH}"))).expect("it is ours");
        HOSTS.into_iter().for_each(|host| site.spawn(host, "node"));
        HOSTS.into_iter().for_each(|host| site.until_ready(host, "node"));
        ["metadata", "router", "canary"].into_iter().for_each(|role| site.restart("db1", role));
        site
    }

    /// Replaces the manual's host names with addresses.
    pub fn resolve(&self, text: &str) -> String {
        let [high, low] = self.port.to_be_bytes();
        HOSTS.iter().fold(text.to_owned(), |text, host| {
            text.replace(host, &format!("127.{high}.{low}.{}", &host[2..]))
        })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(self.resolve(name))
    }

    pub fn try_run(&self, script: &str) -> Output {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &[FUNCTIONS, &self.resolve(script)].concat()]).env("PROGRAM", binary::evenkeel());
        shell.current_dir(self.directory.path()).output().expect("sh runs")
    }

    /// Runs a script that must succeed, and returns its output.
    pub fn run(&self, script: &str) -> String {
        let output = self.try_run(script);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// Runs a script that must fail for this reason.
    pub fn fails(&self, script: &str, reason: &str) {
        let output = self.try_run(script);
        let is_explained = String::from_utf8_lossy(&output.stderr).contains(reason);
        assert!(!output.status.success() && is_explained, "{script}: {output:?}");
    }

    pub fn spawn(&mut self, host: &'static str, role: &'static str) {
        let (name, mut program) = (format!("{host}/{role}"), Command::new(binary::evenkeel()));
        program.envs(NODE_SETTINGS.into_iter().filter(|_| role == "node")).env_remove("STATE_DIRECTORY");
        let (name, config) = (self.resolve(&name), self.path(&format!("{name}.toml")));
        or_panic(self.launcher.spawn(&name, program, role, &config));
    }

    pub fn stop(&mut self, host: &'static str, role: &'static str) {
        if let Some(mut server) = self.launcher.take(&self.resolve(&format!("{host}/{role}"))) {
            server.close_input();
            or_panic(server.wait(HANG_TIMEOUT));
        }
    }

    pub fn restart(&mut self, host: &'static str, role: &'static str) {
        self.stop(host, role);
        self.spawn(host, role);
        self.until_ready(host, role);
    }

    fn until_ready(&self, host: &str, role: &str) {
        block_until!(response = self.admin(host, role, "/readyz"), matches!(response, Some((200, _))));
    }

    /// The status and body of an admin endpoint's page.
    pub fn admin(&self, host: &str, role: &str, path: &str) -> Option<(u16, String)> {
        let index = ["node", "router", "metadata", "canary"].iter().position(|known| *known == role);
        admin_page(self.resolve(&format!("{host}:{}", 9101 + index.expect("a role"))), path, None)
    }

    /// The sum of the series on db1 that contain this text.
    pub fn metric(&self, role: &str, series: &str) -> i64 {
        let (_, text) = self.admin("db1", role, "/metrics").unwrap_or_default();
        text.lines()
            .filter(|line| line.contains(series))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<i64>().ok())
            .sum()
    }
}

impl Drop for Site {
    #[expect(clippy::print_stderr, reason = "the logs explain a failed test")]
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", String::from_utf8_lossy(&self.try_run("tail -n 15 */*.log").stdout));
        }
    }
}
