//! Each region of a stretched cluster is cut off in turn, while clients in all regions read and increment counters.

use evenkeel_cluster_tests::http::{access_key, create_table};
use evenkeel_cluster_tests::regions::{self, Region};
use evenkeel_cluster_tests::{Router, binary, data_directory, until};
use evenkeel_history::{Consistency, History, Limits, Request, check};
use evenkeel_load::history::{dynamodb_outcome, dynamodb_request, unanswered};
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::{JoinSet, LocalSet};

const KEYS: usize = 6;
const STRONG: Request = Request::Get { consistency: Consistency::Strong };

struct Load {
    regions: [Region; 3],
    began: Instant,
    history: RefCell<History>,
    /// When the latest successful write began, by region and key.
    written: [[Cell<Duration>; KEYS]; 3],
    is_stopped: Cell<bool>,
}

impl Load {
    /// Sends and records a request, and returns whether it succeeded.
    async fn send(&self, region: usize, key: usize, request: Request) -> bool {
        let (name, began, now) =
            (key.to_string(), self.began.elapsed(), || self.began.elapsed().as_nanos() as u64);
        let (operation, body) = dynamodb_request("counters", "pk", json!({ "pk": { "S": name } }), request);
        let client = self.history.borrow().operations().len() as u64;
        let id = self.history.borrow_mut().invoke(now(), client, &name, request);
        let response = self.regions[region].send(operation, &body).await;
        let is_ok = response.status.is_success();
        let outcome = if is_ok {
            dynamodb_outcome(request, &response.json()).expect("it is valid")
        } else {
            unanswered(request)
        };
        self.history.borrow_mut().respond(now(), id, outcome).expect("it was invoked");
        if is_ok && request.writes() {
            self.written[region][key].set(began);
        }
        is_ok
    }

    async fn run_client(self: Rc<Self>, region: usize, key: usize) {
        while !self.is_stopped.get() {
            self.send(region, key, STRONG).await;
            self.send(region, key, Request::Increment { by: 1 }).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits until every client outside a region has completed a new write.
    async fn until_written(&self, except: Option<usize>) -> Duration {
        let since = self.began.elapsed();
        let regions = || (0..3).filter(|region| Some(*region) != except);
        until!(regions().flat_map(|region| &self.written[region]).all(|at| at.get() > since));
        self.began.elapsed() - since
    }
}

#[tokio::test]
async fn no_write_is_lost_with_any_region() {
    let (_turn, directory) = (super::take_turn(module_path!()).await, data_directory());
    let flags = ["--stretched", "--processes", "--region-delay", "30ms"];
    let (dev, regions) = regions::start(directory.path(), ["a", "b", "c"], &flags).await;
    let key = access_key(&dev.json_of(&["user", "create", "ann", "--allow", "all"]));
    regions[0].call("CreateTable", &create_table("counters", &[("pk", "S")])).await;
    regions[0].until_replicas("counters", &[]).await;
    let (history, written, is_stopped) = (History::new().into(), Default::default(), false.into());
    let load = Rc::new(Load { regions, began: Instant::now(), history, written, is_stopped });
    LocalSet::new().run_until(cut_each_region(&load)).await;
    for key in 0..KEYS {
        until!(load.send(0, key, STRONG).await);
    }
    let verdict = check(&load.history.borrow(), Limits::default());
    assert!(verdict.is_linearizable(), "{verdict:?}");
    check_isolation(&Region { key, ..load.regions[0].clone() }, directory.path()).await;
    assert!(dev.stop().status.success());
}

/// Isolates the first region, and checks its router and one that starts meanwhile and verifies signatures.
async fn check_isolation(running: &Region, data: &Path) {
    running.link("cut").await;
    let variables = [
        ("EVENKEEL__HTTP__LISTEN", "127.0.0.1:0"),
        ("EVENKEEL__ADMIN__LISTEN", "127.0.0.1:0"),
        ("EVENKEEL__AUTHENTICATION__MODE", "enforce"),
    ];
    let table = json!({ "TableName": "counters" });
    let key = |key: usize| json!({ "pk": { "S": key.to_string() } });
    let item = |at: usize| json!({ "TableName": "counters", "Key": key(at) });
    let each = |action: &str| json!({ "TransactItems": Vec::from_iter((0..KEYS).map(|at| json!({ action: item(at) }))) });
    let strong = json!({ "TableName": "counters", "ConsistentRead": true });
    until!(running.send("Scan", &strong).await.text().contains("is isolated"));
    let router = Router::start_with(data, &variables);
    let started = Region { address: router.address().to_owned(), ..running.clone() };
    let batch = json!({ "RequestItems": { "counters": [{ "PutRequest": { "Item": key(0) } }] } });
    let rejected = [
        ("DeleteItem", item(0)),
        ("Scan", strong),
        ("BatchWriteItem", batch),
        ("TransactWriteItems", each("Delete")),
        ("TransactGetItems", each("Get")),
        ("DeleteTable", table.clone()),
        ("DescribeTable", json!({ "TableName": "unknown" })),
        ("Scan", json!({ "TableName": "unknown" })),
    ];
    for region in [running, &started] {
        for (operation, body) in &rejected {
            // A request that had waited for its deadline would report a timeout instead.
            let answer = region.send(operation, body).await;
            assert!(
                answer.status == 503 && answer.text().contains("is isolated"),
                "{operation}: {}",
                answer.text()
            );
        }
        assert_eq!(region.call("Scan", &table).await["Count"], KEYS);
        assert_eq!(region.describe("counters").await["ItemCount"], KEYS);
    }
    running.link("restore").await;
    for region in [running, &started] {
        until!(region.send("DeleteItem", &item(0)).await.status.is_success());
    }
}

async fn cut_each_region(load: &Rc<Load>) {
    let mut clients = JoinSet::new();
    for client in 0..3 * KEYS {
        clients.spawn_local(load.clone().run_client(client % 3, client / 3));
    }
    for (index, region) in load.regions.iter().enumerate() {
        load.until_written(None).await;
        region.link("cut").await;
        let cut = load.began.elapsed();
        println!(
            "without {}, all clients wrote again after {:?}",
            region.name,
            load.until_written(Some(index)).await
        );
        until!(load.send(index, 0, Request::Get { consistency: Consistency::Eventual }).await);
        assert!(load.written[index].iter().all(|at| at.get() < cut), "one region is no quorum");
        region.link("restore").await;
    }
    // With one link cut, a router reaches the leaders behind it through the third region.
    load.until_written(None).await;
    let data =
        load.regions[0].data.parent().and_then(|data| data.to_str()).expect("it is in the test's directory");
    binary::printed(&["dev", "link", "cut", "a", "b", "--data", data]).await;
    println!("without one link, all clients wrote again after {:?}", load.until_written(None).await);
    load.regions[0].link("restore").await;
    load.is_stopped.set(true);
    clients.join_all().await;
}
