//! The admin ports of routers and nodes: `/readyz` and access control.

use evenkeel_cluster_tests::cluster::{change_file, node_file};
use evenkeel_cluster_tests::http::admin_page;
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{
    Dev, binary, block_until, data_directory, free_address, native, stopped_cluster, until,
};
use evenkeel_local::ca::{CertificateAuthority, Owner, Validity};
use evenkeel_local::certificates;
use evenkeel_model::NodeId;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

/// A process with an admin endpoint, killed on drop.
struct Process {
    child: ChildGuard,
    admin: SocketAddr,
}

impl Process {
    /// Starts a node or a router by its file.
    fn spawn(arguments: &[&str], file: &Path, admin: SocketAddr) -> Process {
        Process { child: ChildGuard::spawn(binary::command(arguments).arg("--config").arg(file)), admin }
    }

    fn ready(self) -> Process {
        self.child.until_ready();
        self
    }

    /// Status and body of a page, if it responds. `visitor` is `user:password`.
    fn get(&self, path: &str, visitor: Option<&str>) -> Option<(u16, String)> {
        admin_page(self.admin, path, visitor).map(|(status, body)| (status, body.trim_end().to_owned()))
    }

    /// Whether it is ready, and why not, if there is a response.
    fn readyz(&self) -> Option<(bool, String)> {
        self.get("/readyz", None).map(|(status, text)| (status == 200, text))
    }

    /// Waits until it is ready, or not; returns what it says then.
    fn until(&self, ready: bool) -> String {
        self.until_reports(ready, |_| true)
    }

    /// Waits until it is ready, or not, and says something.
    fn until_reports(&self, ready: bool, wanted: fn(&str) -> bool) -> String {
        let is_wanted = |(is_ready, text): &(bool, String)| *is_ready == ready && wanted(text);
        block_until!(seen = self.readyz(), seen.as_ref().is_some_and(is_wanted)).expect("it has responded").1
    }
}

/// An address that others than this machine can reach; and the same, as this machine reaches it.
fn open_address() -> (SocketAddr, SocketAddr) {
    let local = free_address();
    (SocketAddr::from(([0, 0, 0, 0], local.port())), local)
}

fn node(cluster: &Path, id: u32) -> Process {
    let admin = free_address();
    node_at(cluster, id, (admin, admin))
}

/// A node whose admin endpoint listens at the first address, and is reached at the second.
fn node_at(cluster: &Path, id: u32, (listen, admin): (SocketAddr, SocketAddr)) -> Process {
    let file = cluster.join(format!("node-{id}/node.toml"));
    let mut text = std::fs::read_to_string(&file).expect("dev wrote it");
    let watched = file.with_file_name("watched.toml");
    text.push_str(&format!("\n[admin]\nlisten = \"{listen}\"\nallow_plain_http = true\n"));
    std::fs::write(&watched, text).expect("dev wrote beside it");
    Process::spawn(&["node"], &watched, admin)
}

fn router(cluster: &Path, file: &str) -> Process {
    let admin = free_address();
    Process::spawn(&["router", "--admin-port", &admin.port().to_string()], &cluster.join(file), admin)
}

#[test]
fn a_process_is_ready_only_with_its_dependencies() {
    let directory = stopped_cluster();
    let cluster = directory.path();
    let [first, second, third] = [1, 2, 3].map(|id| node(cluster, id)).map(Process::ready);
    let router = router(cluster, "router.toml").ready();
    assert_eq!(router.readyz(), Some((true, "ready".to_owned())));
    assert_eq!(first.until(true), "ready");

    drop((second, third));
    let reason = first.until(false);
    assert!(reason.starts_with("not ready: no partition on this node has a leader; a majority"), "{reason}");
    let reason = router.until(false);
    assert!(reason.starts_with("not ready: the cluster"), "{reason}");

    let _second = node(cluster, 2).ready();
    assert_eq!((first.until(true), router.until(true)), ("ready".to_owned(), "ready".to_owned()));
}

/// Delays each sync by the milliseconds in the file that `SYNC_DELAY` names.
const DELAY_LIBRARY: &str = r#"
#include <stdio.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static int delay_ms(void) {
    int ms = 0;
    FILE *file = fopen(getenv("SYNC_DELAY"), "r");
    if (file) { fscanf(file, "%d", &ms); fclose(file); }
    return ms;
}
int fdatasync(int fd) {
    for (int waited_ms = 0; waited_ms < delay_ms(); waited_ms += 50) usleep(50000);
    return syscall(SYS_fdatasync, fd);
}
"#;

#[tokio::test]
async fn a_slow_drive_is_named_and_one_that_hangs_fails_readyz_but_not_livez() {
    let directory = data_directory();
    let [data, source, library, delay] =
        &["cluster", "delay.c", "delay.so", "delay"].map(|name| directory.path().join(name));
    std::fs::write(source, DELAY_LIBRARY).expect("a file of the test");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([library, source]).status();
    assert!(compiled.expect("there is a C compiler").success());
    let dev = Dev::start_with(data, &["--nodes", "1", "--cores-per-node", "1"]);
    dev.http().await.create_table("ships", &[("k", "S")]).await;
    assert!(dev.stop().status.success());
    let (file, admin) = (node_file(data, 1), free_address());
    change_file(&file, |config| {
        config["node"].as_table_mut().expect("a section").insert("io_backend".into(), "portable".into());
        config.insert(
            "admin".into(),
            toml::Table::from_iter([("listen".into(), admin.to_string().into())]).into(),
        );
    });
    let mut command = binary::command(&["node", "--config"]);
    command.arg(file).env("LD_PRELOAD", library).env("SYNC_DELAY", delay);
    let node = Process { child: ChildGuard::spawn(&mut command), admin }.ready();
    let client = native::connect(&data.join("client.toml")).await;
    let (items, item) = (client.items("ships"), serde_json::json!({"k": "a"}));
    let set_delay_ms = |ms: u32| std::fs::write(delay, ms.to_string()).expect("a file of the test");
    let drive = format!("the drive of {}", data.join("node-1/data/shard-0000").display());

    set_delay_ms(1300);
    until!({
        items.put(&item).await.expect("a slow write succeeds");
        node.child.logged().contains(&format!("{drive} takes "))
    });
    assert_eq!(node.until(true), "ready");

    set_delay_ms(1_000_000);
    items.put(&item).await.expect_err("it cannot become durable");
    let reason = node.until(false);
    assert!(reason.starts_with(&format!("not ready: {drive} hangs")), "{reason}");
    assert_eq!(node.get("/livez", None).expect("it responds").0, 200);

    set_delay_ms(0);
    assert_eq!(node.until(true), "ready");
    until!(items.put(&item).await.is_ok());
    assert!(!node.child.logged().contains("evenkeel recover"), "{}", node.child.logged());
}

#[test]
fn a_router_with_another_key_file_is_not_ready() {
    let directory = stopped_cluster();
    let cluster = directory.path();
    let _nodes = [1, 2, 3].map(|id| node(cluster, id)).map(Process::ready);
    let made = Command::new(binary::evenkeel()).args(["user", "key"]).arg(cluster.join("other.key")).status();
    assert!(made.expect("the binary starts").success());
    let text = std::fs::read_to_string(cluster.join("router.toml")).expect("dev wrote it");
    assert!(text.contains("\"users.key\""), "{text}");
    let text = text.replace("\"users.key\"", "\"other.key\"").replace("mode = \"off\"", "mode = \"enforce\"");
    std::fs::write(cluster.join("other.toml"), text).expect("dev wrote beside it");
    let router = router(cluster, "other.toml").ready();
    let (is_ready, reason) = router.readyz().expect("it has said that it is there");
    assert!(!is_ready && reason.contains("authentication.key_file cannot decrypt the secret"), "{reason}");
}

#[test]
fn a_process_with_an_expired_certificate_is_not_ready() {
    let directory = stopped_cluster();
    let cluster = directory.path();
    expire(&cluster.join("certs"), rcgen::date_time_ymd(2020, 1, 1).into());
    let nodes = [1, 2, 3].map(|id| node(cluster, id)).map(Process::ready);
    for node in &nodes {
        let reason = node.until_reports(false, |reason| reason.contains("or a clock is wrong"));
        assert!(reason.starts_with("not ready: no partition on this node has a leader"), "{reason}");
        assert!(reason.lines().any(|line| line.contains(".pem expired on 2020-01-01: ")), "{reason}");
    }
    let ended = binary::command(&["router", "--config"]).arg(cluster.join("router.toml")).output();
    let ended = ended.expect("the binary starts");
    assert!(
        !ended.status.success() && ended.stdout.is_empty(),
        "it ends without having been ready: {ended:?}"
    );
    let logged = String::from_utf8_lossy(&ended.stderr);
    assert!(logged.contains("the certificate of the node has expired"), "{logged}");
}

#[test]
fn a_router_is_not_ready_while_applications_refuse_its_certificate() {
    let directory = data_directory();
    let cluster = directory.path();
    let dev = Dev::start(cluster);
    let show = |until_year: i32| {
        let key = KeyPair::generate().expect("there is randomness");
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).expect("a good name");
        params.not_after = rcgen::date_time_ymd(until_year, 1, 1);
        let certificate = params.self_signed(&key).expect("a good certificate");
        std::fs::write(cluster.join("http.pem"), certificate.pem()).expect("a file of the test");
        std::fs::write(cluster.join("http.key"), key.serialize_pem()).expect("a file of the test");
    };
    let admin = free_address();
    let file = router_file(cluster, admin);
    let mut text = std::fs::read_to_string(&file).expect("it was written above");
    text.push_str("\n[http.tls]\ncertificate = \"http.pem\"\nkey = \"http.key\"\n");
    std::fs::write(&file, text).expect("a file of the test");

    show(2020);
    let router = Process::spawn(&["router"], &file, admin).ready();
    let reason = router.until(false);
    let expected = "not ready: clients will reject the API certificate: it is valid only from ";
    assert!(reason.starts_with(expected) && reason.contains("http.pem expired on 2020-01-01"), "{reason}");
    show(2080);
    router.until_reports(true, |text| text == "ready");
    dev.stop();
}

#[test]
fn renewed_certificates_are_reloaded_without_a_restart() {
    let directory = stopped_cluster();
    let cluster = directory.path();
    expire(&cluster.join("certs"), SystemTime::now() + Duration::from_hours(20 * 24 - 1));
    let [first, second, third] = [1, 2, 3].map(|id| node(cluster, id)).map(Process::ready);
    let router = router(cluster, "router.toml").ready();
    for process in [&first, &second, &third, &router] {
        let text = process.until(true);
        assert!(
            text.starts_with("ready\nthe certificate ") && text.contains(" expires in 19 days"),
            "{text}"
        );
        let (_, metrics) = process.get("/metrics", None).expect("it has just answered");
        assert!(metrics.contains("\nevenkeel_certificate_expires_seconds{file="), "{metrics}");
    }

    // A short lifetime alone causes no warning.
    renew(&cluster.join("certs"), 1);
    for process in [&first, &second, &third, &router] {
        process.until_reports(true, |text| text == "ready");
    }
    drop(third);
    // It trusts only the new CA, so the others must present new certificates.
    let third = node(cluster, 3).ready();
    third.until_reports(true, |text| text == "ready");
}

/// Reissues the node and router certificates from a new CA.
fn renew(directory: &Path, days: u32) {
    let authority = CertificateAuthority::create(Validity::Days(days)).expect("there is randomness");
    let nodes = (1..=3).map(|id| (certificates::node(id), Owner::Node(NodeId(id))));
    for (name, owner) in nodes.chain([("router".to_owned(), Owner::Router)]) {
        let made = authority.issue(&owner, Validity::Days(days)).expect("its names are good");
        let files = certificates::files(directory, &name);
        std::fs::write(files.ca, authority.certificates()).expect("dev wrote it");
        std::fs::write(files.certificate, made.certificate).expect("dev wrote it");
        std::fs::write(files.key, made.key).expect("dev wrote it");
    }
}

/// Writes the file of a router whose admin endpoint listens there.
fn router_file(cluster: &Path, admin: SocketAddr) -> PathBuf {
    let text = std::fs::read_to_string(cluster.join("router.toml")).expect("dev wrote it");
    let mut file: toml::Table = text.parse().expect("dev wrote TOML");
    file["admin"]["listen"] = admin.to_string().into();
    file["admin"].as_table_mut().expect("a section").insert("allow_plain_http".into(), true.into());
    let path = cluster.join("another.toml");
    std::fs::write(&path, file.to_string()).expect("dev wrote beside it");
    path
}

#[test]
fn non_loopback_admin_ports_require_authentication() {
    let directory = data_directory();
    let cluster = directory.path();
    let dev = Dev::start(cluster);
    let visitor = |name: &str, right: &str| {
        dev.json_of(&["user", "create", name, "--allow", right]);
        let pass = &dev.json_of(&["user", "password", name])[0]["Pass"];
        format!("{name}:{}", pass.as_str().expect("a pass is text"))
    };
    let (watcher, writer) = (visitor("watcher", "read"), visitor("writer", "write"));
    assert!(dev.stop().status.success());

    let (on_node, on_router) = (open_address(), open_address());
    let first = node_at(cluster, 1, on_node);
    let _others = [2, 3].map(|id| node(cluster, id)).map(Process::ready);
    let first = first.ready();
    let router = Process::spawn(&["router"], &router_file(cluster, on_router.0), on_router.1).ready();
    for process in [first, router] {
        // A node hears of users when the cluster answers.
        block_until!(response = process.get("/metrics", Some(&watcher)), matches!(response, Some((200, _))));
        let status = |visitor: Option<&str>| process.get("/metrics", visitor).expect("an answer").0;
        assert_eq!((status(None), status(Some("watcher:guess")), status(Some(&writer))), (401, 401, 403));
        process.until(true);
        assert_eq!(process.readyz(), Some((true, "OK".to_owned())), "any caller learns this much");
        assert_eq!(process.get("/readyz", Some(&watcher)), Some((200, "ready".to_owned())));
    }
}

#[test]
fn a_second_router_on_a_taken_admin_port_does_not_start() {
    let directory = data_directory();
    let cluster = directory.path();
    let dev = Dev::start(cluster);
    let taken = TcpListener::bind("127.0.0.1:0").expect("there are free ports");
    let file = router_file(cluster, taken.local_addr().expect("it listens"));
    let output = binary::command(&["router", "--config"]).arg(file).output().expect("the binary starts");
    let logged = String::from_utf8_lossy(&output.stderr);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0), "{logged}");
    assert!(
        logged.contains("admin.listen: cannot listen on") && logged.contains("choose another port"),
        "{logged}"
    );
    dev.stop();
}

/// Installs long-lived node and router certificates that expire at this time.
fn expire(directory: &Path, end: SystemTime) {
    let key = KeyPair::generate().expect("there is randomness");
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name.push(DnType::CommonName, "authority of a test");
    let authority = params.self_signed(&key).expect("a good certificate").pem();
    let issuer = Issuer::new(params, key);
    let node = |id| (certificates::node(id), vec!["node.evenkeel".to_owned(), format!("{id}.node.evenkeel")]);
    let router = ("router".to_owned(), vec!["router.evenkeel".to_owned()]);
    for (role, names) in (1..=3).map(node).chain([router]) {
        let key = KeyPair::generate().expect("there is randomness");
        let mut params = CertificateParams::new(names).expect("good names");
        params.not_after = end.into();
        let certificate = params.signed_by(&key, &issuer).expect("a good certificate");
        let files = certificates::files(directory, &role);
        std::fs::write(files.certificate, certificate.pem()).expect("dev wrote it");
        std::fs::write(files.key, key.serialize_pem()).expect("dev wrote it");
        std::fs::write(files.ca, &authority).expect("dev wrote it");
    }
}
