//! Runs the runbooks of docs/security.md. Each leaked secret must stop working, while applications see no error.

mod bucket;
mod site;

use evenkeel_client_core::{Client, ClientConfig};
use evenkeel_cluster_tests::http::{access_key, now_s};
use evenkeel_cluster_tests::{block_until, native};
use evenkeel_http::{Connections, Endpoint, Fault};
use hyper::HeaderMap;
use serde_json::{Value, json};
use site::{HOSTS, Site};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// A longer stall counts as downtime.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const PAGE: &str = include_str!("../../../docs/security.md");

fn runbook<const N: usize>(heading: &str) -> [&'static str; N] {
    let section = PAGE.split("\n### ").find(|section| section.starts_with(heading)).expect("it is there");
    let blocks = section.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    Vec::from_iter(blocks).try_into().expect("every block is tested")
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

struct Native {
    runtime: Handle,
    client: Client,
    _stop: oneshot::Sender<()>,
}

impl Native {
    fn connect(site: &Site, directory: &str, timeout: Duration) -> Native {
        Native::start(ClientConfig::from_file(&site.path(directory)).expect("valid"), timeout)
    }

    fn start(config: ClientConfig, timeout: Duration) -> Native {
        let (runtime, (stop, stopped)) = (runtime(), oneshot::channel());
        let client = runtime.block_on(Client::connect(config)).expect("it connects");
        let native = Native { runtime: runtime.handle().clone(), client, _stop: stop };
        thread::spawn(move || runtime.block_on(stopped));
        native.put().expect("it has access");
        Native { client: native.client.within(timeout), ..native }
    }

    fn put(&self) -> Result<(), evenkeel_client_core::Error> {
        let item = json!({ "id": "native", "at": now_s() });
        self.runtime.block_on(async { self.client.items("orders").put(&item).await.map(drop) })
    }
}

/// Returns a PutItem over a new HTTPS connection, which trusts `sdk.pem`.
fn sdk(site: &Site, command: &str) -> impl Fn() -> Result<(), Fault> + use<> {
    let created: Value =
        serde_json::from_str(&site.run(&format!("evenkeel user {command} -o json"))).expect("JSON");
    let (key, mut headers) = (access_key(&created), HeaderMap::new());
    if let Some(token) = created[0]["SessionToken"].as_str() {
        headers.insert("x-amz-security-token", token.parse().expect("base64"));
    }
    let (url, ca) = (site.resolve(&format!("https://db1:{}", site.port)), site.path("sdk.pem"));
    let put = move || {
        let endpoint =
            Endpoint::with_key(&url.parse().expect("a URL"), Some((key.clone(), "us-east-1")), Some(&ca));
        let connections = Connections::lazy(endpoint.expect("a CA"), 1);
        let body = json!({ "TableName": "orders", "Item": { "id": { "S": "sdk" } } }).to_string();
        runtime().block_on(connections.send_with("PutItem", body, &headers))?.success().map(drop)
    };
    put().expect("it has access");
    put
}

/// Repeats a request, which must never fail.
struct Traffic(mpsc::Sender<()>, JoinHandle<()>);

impl Traffic {
    fn start<E: std::fmt::Debug>(request: impl Fn() -> Result<(), E> + Send + 'static) -> Traffic {
        let (stop, stopped) = mpsc::channel();
        let run = move || {
            while stopped.recv_timeout(Duration::from_millis(100)) == Err(RecvTimeoutError::Timeout) {
                request().expect("no downtime");
            }
            request().expect("no downtime");
        };
        Traffic(stop, thread::spawn(run))
    }

    fn finish(self) {
        drop(self.0);
        self.1.join().expect("no request failed");
    }
}

#[test]
fn every_leaked_secret_is_retired_under_traffic() {
    // That of a Vault token needs a Vault, so tests/cluster/vault/check.py runs it.
    assert_eq!(PAGE.matches("\n### ").count(), 9, "every runbook is tested");
    let (address, bucket) = bucket::start("OLD");
    let mut site = Site::start(address);
    site.run("evenkeel table create orders --partition-key id; cp evenkeel-cluster/ca.pem sdk.pem");
    let https = Traffic::start(sdk(&site, "create web --allow all"));
    site.run(
        "for app in app1 app2; do evenkeel certs client --user web --machine $app --dir evenkeel-cluster; done
         cp -r evenkeel-cluster/app1 evenkeel-cluster/app2 .",
    );
    let application = Native::connect(&site, "app2", REQUEST_TIMEOUT);
    let native = Traffic::start(move || application.put());

    retire_access_keys(&site);
    retire_certificates(&site);
    retire_ca(&site);
    // These mostly wait. They come late, because a long command counts as a user of its certificate for 15 s more.
    thread::scope(|scope| {
        scope.spawn(|| retire_key_file(&site));
        retire_root_key(&site);
    });
    https.finish();

    bucket.lock().unwrap().key_id = "NEW";
    let ([edit, verify], uploads) = (runbook("Bucket credentials"), bucket.lock().unwrap().uploads);
    site.run(&format!("KEY_ID=NEW; SECRET=n/e+w; {edit}"));
    for host in HOSTS {
        site.run(&format!("cp evenkeel-cluster/{host}/*.toml {host}"));
        site.restart(host, "node");
    }
    site.restart("db1", "router");
    block_until!(bucket.lock().unwrap().uploads > uploads);
    site.run(verify);

    regain_access(&site);
    cut_off_a_node(&site);
    native.finish();
    site.run(runbook::<1>("A machine that has left")[0]);
    block_until!(value = site.metric("node", "evenkeel_revoked_certificates{"), value == 8);

    // Without a quorum, only the disk knows the list.
    HOSTS.into_iter().for_each(|host| site.stop(host, "node"));
    site.spawn("db1", "node");
    block_until!(value = site.metric("node", "evenkeel_revoked_certificates{"), value == 8);
    block_until!(value = site.metric("node", "evenkeel_revocation_list_age_seconds{"), value > 1);
}

fn is_rejected(result: Result<(), Fault>) -> bool {
    result.is_err_and(|fault| fault.code == "UnrecognizedClientException")
}

fn retire_access_keys(site: &Site) {
    let [rotate, password] = runbook("An access key");
    let leaked = sdk(site, "create shop --allow all");
    site.run(rotate);
    block_until!(is_rejected(leaked()));

    // Admin ports compare with this hash, but take no passwords on loopback.
    let admin = Native::start(native::config(&site.path("evenkeel-data/client.toml")), REQUEST_TIMEOUT);
    let [old, new] = [(); 2].map(|()| {
        site.run(password);
        let users = admin.runtime.block_on(admin.client.admin().users()).expect("the catalogue is up");
        users.into_iter().find(|user| user.name == "shop").and_then(|user| user.pass).expect("it has one")
    });
    assert_ne!(old, new);
}

fn retire_root_key(site: &Site) {
    site.run("cp db1/root.key old-root.key");
    site.run(runbook::<1>("The root key")[0]);
    site.fails(
        "evenkeel archive verify --content --config db1/node.toml --root-key old-root.key",
        "root key",
    );
}

fn retire_key_file(site: &Site) {
    let session = sdk(site, "session shop");
    site.run("cp db1/users.key leaked.key");
    site.fails("evenkeel user rotate-key-file --timeout 1s", "the router at");
    session().expect("nothing is retired while a router lacks the new key");
    site.run(runbook::<1>("users.key")[0]);
    assert!(is_rejected(session()));
    site.fails("evenkeel user session shop --key-file leaked.key", "is not this cluster's");
    site.fails("evenkeel user rotate-key-file --key-file leaked.key --new-key-file", "cannot decrypt");
    site.run("cmp db1/users.key evenkeel-cluster/db1/users.key; test ! -e db2/users.key");
    drop(sdk(site, "session shop"));
}

fn retire_certificates(site: &Site) {
    site.fails("evenkeel certs revoke evenkeel-data/client.pem", "lock you out");
    site.fails("evenkeel certs revoke db1/http.pem", "replace-ca");
    let leaked = Native::connect(site, "app1", Duration::from_secs(1));
    site.run("evenkeel certs renew app1 --dir evenkeel-cluster; cp -r evenkeel-cluster/operator leaked");
    site.run(runbook::<1>("An application certificate")[0]);
    block_until!(leaked.put().is_err_and(|error| error.to_string().contains("is revoked")));
    site.fails("evenkeel get orders sdk --cluster app1", "is revoked");

    site.fails("evenkeel certs revoke evenkeel-cluster/db1/node.pem --replace --timeout 1s", "node 1 on");
    site.run(&runbook::<3>("A cluster certificate")[..2].concat());
    site.fails("evenkeel user list --cluster leaked", "is revoked");
    for role in ["node", "router", "metadata", "canary"] {
        block_until!(value = site.metric(role, "evenkeel_revoked_certificates{"), value == 5);
        let (_, page) = site.admin("db1", role, "/readyz").expect("it responds");
        assert!(!page.contains("is revoked"), "{role} has a new key");
    }
    block_until!(site.path("db1/router.revoked").exists() && site.path("db1/metadata.revoked").exists());
}

fn retire_ca(site: &Site) {
    let [begin, finish] = runbook("The CA key");
    site.fails(finish, "no replacement has begun");
    site.run("cp -r evenkeel-cluster/operator old");
    site.run(begin);
    let warns = || site.run("evenkeel status").contains("the old CA is still trusted");
    assert!(warns());
    site.fails(&format!("{} --timeout 2s", finish.trim()), "app2/client.pem");
    // It loads no files, so the command does not wait for it.
    let leaked = Native::start(native::config(&site.path("old/client.toml")), Duration::from_secs(1));
    site.run("cp evenkeel-cluster/app2/* app2; cp evenkeel-cluster/ca.pem new.pem; mv new.pem sdk.pem");
    site.run(finish);
    site.run("cp evenkeel-cluster/ca.pem app2; cp evenkeel-cluster/ca.pem new.pem; mv new.pem sdk.pem");
    block_until!(leaked.put().is_err());
    site.fails("evenkeel user list --cluster old", "certificate");
    assert!(!warns());
    // Its pooled connections were closed with the change of CAs.
    let done = site.metric("canary", "outcome=\"done\"");
    block_until!(value = site.metric("canary", "outcome=\"done\""), value > done);
}

fn regain_access(site: &Site) {
    // It may be disconnected before it gets the response.
    site.try_run("evenkeel certs revoke evenkeel-data/client.pem --force --timeout 1ms");
    block_until!(value = site.metric("node", "evenkeel_revoked_certificates{"), value == 6);
    site.run(runbook::<3>("A cluster certificate")[2]);
    site.run("evenkeel user list");
}

fn cut_off_a_node(site: &Site) {
    site.run("evenkeel certs revoke db3/node.pem");
    block_until!(
        String::from_utf8_lossy(&site.try_run("evenkeel certs revoked").stdout).contains("is revoked")
    );
    site.fails("evenkeel certs revoke db2/node.pem", "quorum");
}
