//! The data behind the console.

use evenkeel_authentication::AccessKey;
use evenkeel_client_core::{Client, Reporter, ReporterKind, Tally, Windows, now_s};
use evenkeel_cluster_tests::cluster::console_file;
use evenkeel_cluster_tests::http::{access_key, followed};
use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Answer, Dev, Http, Wait, binary, native, until};
use http_body_util::Full;
use hyper::{Method, Request};
use serde_json::{Value, json};
use std::sync::Mutex;

const CONSOLE: &str = "console:     http://";

/// Its address, and its process unless it is part of `dev`.
pub struct Console {
    address: String,
    _process: Option<ChildGuard>,
}

impl Console {
    pub async fn of(dev: &Dev) -> Console {
        Console { address: dev.printed_after(CONSOLE).await, _process: None }
    }

    /// Starts a console that has only a console's certificate.
    async fn with_own_certificate(dev: &Dev) -> Console {
        let file = console_file(dev.client_file().parent().expect("it is in a directory")).await;
        let mut command = binary::command(&["console", "--console-port", "0", "--cluster"]);
        let process = ChildGuard::spawn(command.arg(file));
        let line = process.first_line();
        let (_, address) = line.trim().split_once("http://").unwrap_or_else(|| panic!("{line:?}"));
        let console = Console { address: address.to_owned(), _process: Some(process) };
        until!(console.fetch(Method::GET, "/data/cluster", "localhost").await.status == 200);
        console
    }

    /// Asks as a browser that wants to reach this host.
    async fn fetch(&self, method: Method, path: &str, host: &str) -> Answer {
        let mut http = Http::connect(&self.address).await.expect("the console takes connections");
        let request = Request::builder().method(method).uri(path).header("host", host).body(Full::default());
        http.request(request.expect("a well-formed request")).await.expect("an answer")
    }

    async fn scan(&self, table: &str, key: Option<&AccessKey>) -> Answer {
        let mut request = Request::post("/api/Scan")
            .header("host", "localhost")
            .header("origin", "http://localhost")
            .header("x-evenkeel-request", json!({ "TableName": table }).to_string());
        if let Some(key) = key {
            request = request.header("x-evenkeel-credentials", format!("{}:{}:", key.id, *key.secret));
        }
        let mut http = Http::connect(&self.address).await.expect("the console takes connections");
        http.request(request.body(Full::default()).expect("a well-formed request")).await.expect("a response")
    }

    pub async fn get(&self, path: &str) -> Value {
        let answer = self.fetch(Method::GET, path, "localhost").await;
        assert_eq!(answer.status, 200, "{path}: {}", answer.text());
        answer.json()
    }
}

async fn follow_a_write(dev: &Dev, client: &Client) {
    let body = json!({ "TableName": "voyages", "Item": { "ship": { "S": "Aurora" } } });
    let request = followed(dev.address(), "PutItem", &body);
    dev.http().await.request(request).await.expect("an answer").check();
    until!(!client.slowest(1).await.expect("the nodes answer").is_empty());
}

#[tokio::test]
async fn each_panel_has_its_data_and_only_browsers_of_this_machine_get_them() {
    let dev = Dev::temporary(&[]);
    dev.http().await.create_table("voyages", &[("ship", "S")]).await;
    let client = native::connect(&dev.client_file()).await;
    follow_a_write(&dev, &client).await;
    let console = Console::with_own_certificate(&dev).await;

    let cluster = console.get("/data/cluster").await;
    assert_eq!(cluster["nodes"].as_array().map(Vec::len), Some(3), "{cluster}");
    assert!(cluster["verdict"]["says"].is_string() && cluster["metadata"].is_array(), "{cluster}");
    assert!(console.get("/data/versions").await[2]["program"].is_string());
    let tables = console.get("/data/tables").await;
    assert_eq!((&tables["tables"][0]["name"], &tables["began_s"]), (&json!("voyages"), &json!(0)));
    let heat = console.get("/data/heat?table=voyages").await;
    assert!(heat[0]["from"] == 0.0 && heat[0]["writes"].is_number(), "{heat}");
    let copies = console.get("/data/copies?table=voyages").await;
    let leads = |copy: &&Value| copy["leads"] == true;
    let leaders = copies[0]["copies"].as_array().map(|copies| copies.iter().filter(leads).count());
    assert_eq!(leaders, Some(1), "{copies}");

    // On a busy machine, other requests are listed for being slow.
    let is_put = |request: &&Value| request["what"].as_str().is_some_and(|what| what.starts_with("PutItem"));
    let find_put = |slowest: &Value| slowest.as_array()?.iter().find(is_put).cloned();
    let put = until!(put = find_put(&console.get("/data/slowest").await), put.is_some()).unwrap();
    let id = put["id"].as_str().unwrap_or_else(|| panic!("{put}"));
    let trace = console.get(&format!("/data/trace?id={id}")).await;
    let spent = |place: &str| trace["spent_ns"][place].as_u64().unwrap_or(0);
    // The texts that routers and nodes have noted are understood.
    assert!(["router", "network", "disks"].into_iter().all(|place| spent(place) > 0), "{trace}");
    let places = ["router", "network", "node", "disks"];
    assert_eq!(put["took_ns"], places.map(spent).iter().sum::<u64>(), "{trace}");

    let elsewhere = console.fetch(Method::GET, "/data/cluster", "evil.example").await;
    let changing = console.fetch(Method::POST, "/data/cluster", "localhost").await;
    let nothing = console.fetch(Method::GET, "/data/nothing", "localhost").await;
    assert_eq!(
        [elsewhere.status, changing.status, nothing.status].map(|status| status.as_u16()),
        [403, 405, 404]
    );
    let page = console.fetch(Method::GET, "/", "127.0.0.1").await;
    assert!(page.status == 200 && page.header("content-security-policy").starts_with("default-src 'none'"));
    client.close().await;
    dev.stop();
}

#[tokio::test]
async fn only_the_availability_panel_lacks_data_until_it_is_recorded() {
    let dev = Dev::temporary(&[]);
    let console = Console::with_own_certificate(&dev).await;
    let path = "/data/availability?hours=1";
    let answer = console.fetch(Method::GET, path, "localhost").await;
    assert!(answer.status == 502 && answer.text().contains("run `evenkeel canary`"), "{}", answer.text());
    console.get("/data/cluster").await;

    let client = native::connect(&dev.client_file()).await;
    client.keep_availability().await.expect("the table can be made");
    let now_s = now_s();
    let windows = Mutex::<Windows>::default();
    let reads = Tally { done: 7, ..Tally::default() };
    windows.lock().expect("no thread panics").at(now_s - 900).add(Some("orders"), [reads, Tally::default()]);
    let teller = Reporter { kind: ReporterKind::Client, name: "orders".to_owned(), zone: None, started_s: 1 };
    client.tell_ended(&windows, &teller, now_s).await.expect("the cluster takes it");
    // A failure is kept for a moment, too.
    let reported =
        until!(answer = console.fetch(Method::GET, path, "localhost").await, answer.status == 200).json();
    assert_eq!(reported["windows"][0]["applications"]["reads"], json!([7]), "{reported}");
    client.close().await;
    dev.stop();
}

#[tokio::test]
async fn the_live_view_shows_the_writes_of_routers_and_of_native_clients() {
    let dev = Dev::temporary(&[]);
    let (console, mut http) = (Console::with_own_certificate(&dev).await, dev.http().await);
    let client = native::connect(&dev.client_file()).await;
    for table in ["routed", "native"] {
        http.create_table(table, &[("ship", "S")]).await;
    }
    let is_positive = |value: &Value| value.as_f64().is_some_and(|number| number > 0.0);
    let mut wait = Wait::new("the live view shows the writes");
    loop {
        http.put("routed", &json!({ "ship": { "S": "Aurora" } })).await;
        client.items("native").update("Meteor").set("legs", 1).await.expect("the write succeeds");
        let (live, tables) =
            (console.get("/data/live?minutes=1").await, console.get("/data/live/tables").await);
        let series = ["writes", "p50_us", "p99_us"].map(|name| &live["series"][name][29]);
        let nodes =
            ["1", "2", "3"].map(|node| ["memory_bytes", "free_bytes"].map(|name| &live["nodes"][node][name]));
        let rows = [0, 1].map(|at| &tables["tables"][at]).map(|row| [&row["rates"]["writes"], &row["bytes"]]);
        if [&series, nodes.as_flattened(), rows.as_flattened()].concat().into_iter().all(is_positive) {
            break;
        }
        wait.pause(&(live, tables)).await;
    }
    for path in ["/data/live", "/data/live?minutes=0", "/data/live?minutes=16"] {
        assert_eq!(console.fetch(Method::GET, path, "localhost").await.status, 400, "{path}");
    }
    client.close().await;
    dev.stop();
}

#[tokio::test]
async fn a_consoles_certificate_reads_the_status_but_no_items_or_users() {
    let dev = Dev::temporary(&[]);
    dev.http().await.create_table("voyages", &[("ship", "S")]).await;
    let file = console_file(dev.client_file().parent().expect("it is in a directory")).await;
    let file = file.display().to_string();
    let run = async |line: &str| {
        binary::run(&line.split(' ').chain(["--cluster", &file]).collect::<Vec<_>>()).await
    };
    until!(output = run("status --check").await, output.status.success());
    for line in ["node list", "node versions", "table list", "partition list"] {
        let output = run(line).await;
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && !printed.contains("denied"), "{line}: {output:?}");
    }
    for line in ["scan voyages", "get voyages Aurora", "table delete voyages", "user list", "node drain 1"] {
        let output = run(line).await;
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains("access denied for console"), "{line}: {error}");
    }
    dev.stop();
}

#[tokio::test]
async fn the_table_browser_has_only_the_permissions_of_the_signed_in_user() {
    let dev = Dev::temporary(&["--nodes", "1", "--console-port", "0", "--authentication", "enforce"]);
    for table in ["orders", "salaries"] {
        dev.text_of(&["table", "create", table, "--partition-key", "id"]);
    }
    let ann = access_key(&dev.json_of(&["user", "create", "ann", "--allow", "read:orders"]));
    let console = Console::of(&dev).await;
    until!(console.scan("orders", Some(&ann)).await.status == 200);

    let wrong_secret = AccessKey { id: ann.id.clone(), ..AccessKey::generate() };
    for (table, key, expected) in [
        ("orders", None, "MissingAuthenticationTokenException"),
        ("orders", Some(&wrong_secret), "InvalidSignatureException"),
        ("salaries", Some(&ann), "AccessDeniedException"),
    ] {
        let (kind, message) = console.scan(table, key).await.error();
        assert!(kind.ends_with(expected), "{kind}: {message}");
    }
    let audit = ["audit", "show", "--user", "ann", "--table", "salaries", "-o", "json"];
    until!(dev.text_of(&audit).contains("evenkeel-console"));
    dev.stop();
}
