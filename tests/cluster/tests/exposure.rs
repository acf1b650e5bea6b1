//! What a cluster exposes by default: to web pages, on the network, and to the machine's other users.

use evenkeel_cluster_tests::http::{create_table, post};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Answer, Dev, Http, binary, data_directory};
use http_body_util::Full;
use hyper::{Method, Request};
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

const ALLOWED: &str = "http://localhost:3000";
const FOREIGN: &str = "https://site.example";
const VARIABLE: &str = "EVENKEEL_ALLOW_PLAIN_HTTP";

async fn create_from(dev: &Dev, origin: &str, method: Method, path: &str) -> Answer {
    let request = post(path, dev.address(), "CreateTable").method(method).header("origin", origin);
    let body = Full::from(create_table("orders", &[("id", "S")]).to_string());
    dev.http().await.request(request.body(body).expect("it is well-formed")).await.expect("an answer")
}

#[tokio::test]
async fn a_request_from_another_origin_does_not_run() {
    // The setting must also reach a router in another process.
    let dev = Dev::temporary(&["--nodes", "1", "--processes", "--allow-origin", ALLOWED]);
    // Only a POST to `/` takes the fast path.
    for (method, path) in [(Method::POST, "/"), (Method::POST, "/x"), (Method::OPTIONS, "/")] {
        let answer = create_from(&dev, "http://localhost:3001", method, path).await;
        assert_eq!(answer.status, 403);
        assert_eq!(answer.header("access-control-allow-origin"), "");
    }
    assert_eq!(dev.http().await.call("ListTables", json!({})).await["TableNames"], json!([]));
    for method in [Method::OPTIONS, Method::POST] {
        let answer = create_from(&dev, ALLOWED, method, "/").await;
        assert_eq!(answer.status, 200);
        assert_eq!(answer.header("access-control-allow-origin"), "*");
    }
    assert!(dev.stop().status.success());
}

async fn status_of(address: &str, path: &str, headers: &[(&str, &str)]) -> u16 {
    let request =
        headers.iter().fold(Request::get(path), |request, (name, value)| request.header(*name, *value));
    let mut http = Http::connect(address).await.expect("it listens");
    http.request(request.body(Full::default()).expect("it is well-formed"))
        .await
        .expect("an answer")
        .status
        .as_u16()
}

#[tokio::test]
async fn without_signatures_no_port_serves_a_foreign_page() {
    let dev = Dev::temporary(&["--nodes", "1", "--console-port", "0", "--authentication", "warn"]);
    assert_eq!(create_from(&dev, FOREIGN, Method::POST, "/").await.status, 403);
    let (admin, console) = (dev.admin_address().await, dev.printed_after("console:     http://").await);
    for (address, path) in
        [(dev.address(), "/"), (&admin, "/status"), (&admin, "/livez"), (console.trim(), "/")]
    {
        let browser = ("user-agent", "Mozilla/5.0");
        for (headers, status) in [
            (&[("host", "localhost"), browser][..], 200),
            (&[("host", "localhost"), ("origin", FOREIGN)], 403),
            (&[("host", "site.example"), browser], 403),
            (&[("host", "evenkeel")], 200),
        ] {
            assert_eq!(status_of(address, path, headers).await, status, "{address}{path} {headers:?}");
        }
    }
    assert_eq!(status_of(&admin, "/metrics", &[("host", "site.example")]).await, 403);
    let list = post("/", "db.example.com:8000", "ListTables").body(Full::from("{}")).unwrap();
    assert_eq!(dev.http().await.request(list).await.unwrap().json()["TableNames"], json!([]));
}

#[tokio::test]
async fn a_restart_keeps_the_mode_and_the_origins_until_a_flag_changes_them() {
    let data = data_directory();
    for (flags, unsigned, from_page) in [
        ("--nodes 1 --authentication enforce --allow-origin none", 400, 403),
        ("--nodes 1", 400, 403),
        ("--authentication off --allow-origin default", 200, 200),
    ] {
        let dev = Dev::start_with(data.path(), &flags.split(' ').collect::<Vec<_>>());
        let listed = dev.http().await.try_call("ListTables", &json!({})).await.unwrap();
        assert_eq!(listed.status, unsigned, "{flags}");
        assert_eq!(create_from(&dev, ALLOWED, Method::OPTIONS, "/").await.status, from_page, "{flags}");
        dev.kill();
    }
}

/// Fails, instead of hanging, if a server keeps running.
fn exited(command: &mut Command) -> Output {
    let mut server = ChildGuard::spawn(command);
    let status = server.until_exit();
    Output { status, stdout: Vec::new(), stderr: server.logged().into() }
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.code() == Some(1) && errors.contains(reason) && errors.contains(VARIABLE),
        "{output:?}"
    );
}

#[test]
fn plain_http_beyond_loopback_needs_a_choice() {
    let dev = Dev::temporary(&["--nodes", "1"]);
    let [router, node] =
        ["router.toml", "node-1/node.toml"].map(|file| dev.client_file().with_file_name(file));
    for (server, file, section) in
        [("router", &router, "HTTP"), ("router", &router, "ADMIN"), ("node", &node, "ADMIN")]
    {
        let exposed = |words: &[&str]| {
            let mut command = binary::command(words);
            command.arg(file).env("EVENKEEL__ADMIN__LISTEN", "127.0.0.1:0");
            command.env(format!("EVENKEEL__{section}__LISTEN"), "0.0.0.0:0");
            command
        };
        let key = format!("{}.allow_plain_http", section.to_lowercase());
        assert_refused(&exited(&mut exposed(&[server, "--config"])), &key);
        assert_refused(&exposed(&["config", "check"]).output().unwrap(), &key);
        for choice in [VARIABLE, &format!("EVENKEEL__{section}__ALLOW_PLAIN_HTTP")] {
            let checked = exposed(&["config", "check"]).env(choice, "true").output().unwrap();
            assert!(checked.status.success(), "{checked:?}");
        }
    }
    assert_refused(&exited(&mut dev.command(&["console", "--listen", "0.0.0.0:0"])), "--tls-certificate");
}

/// A command under the most permissive umask.
fn without_umask(directory: &Path, words: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$@\"", "sh"]).arg(binary::evenkeel()).args(words.split(' '));
    command.current_dir(directory).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn mode(path: &Path) -> Option<u32> {
    Some(fs::metadata(path).ok()?.permissions().mode() & 0o777)
}

fn descendants(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    entries.flat_map(|path| descendants(&path).into_iter().chain([path])).collect()
}

#[tokio::test]
async fn new_files_are_private_and_replaced_ones_keep_their_mode() {
    let directory = data_directory();
    let root = directory.path();
    fs::create_dir(root.join("evenkeel-data")).unwrap();
    fs::set_permissions(root.join("evenkeel-data"), Permissions::from_mode(0o755)).unwrap();
    let dev = ChildGuard::spawn(&mut without_umask(root, "dev --nodes 1 --port 0"));
    let line = dev.first_line();
    let mut http = Http::connect(line.trim().trim_start_matches("ready: http://")).await.unwrap();
    http.create_table("orders", &[("id", "S")]).await;
    http.put("orders", &json!({ "id": { "S": "a" } })).await;
    http.call("CreateBackup", json!({ "TableName": "orders", "BackupName": "first" })).await;
    let run = |words: &str| {
        let output = without_umask(root, words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };
    run("export --table orders items.json");
    run("init db1 db2 db3");
    let paths = descendants(root);
    for part in ["/wal/", "/pages.dat", "/archive/", "/items.json", "/node.toml"] {
        assert!(paths.iter().any(|path| path.to_string_lossy().contains(part)), "{part} in {paths:?}");
    }
    let open: Vec<_> = paths.iter().filter(|path| mode(path).is_some_and(|mode| mode & 0o077 != 0)).collect();
    assert!(open.is_empty(), "{open:?}");

    let export = root.join("items.json");
    for kept in [0o600, 0o640] {
        fs::set_permissions(&export, Permissions::from_mode(kept)).unwrap();
        run("export --table orders items.json");
        assert_eq!(mode(&export), Some(kept));
    }
}
