//! The example web service, with callers that disconnect, a killed node, and a restart of its stream consumer.

use evenkeel_cluster_tests::processes::ChildGuard;
use evenkeel_cluster_tests::{Cluster, HANG_TIMEOUT, Http, binary, data_directory, until};
use hyper::Request;
use serde_json::{Value, json};
use std::process::{Command, Stdio};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

const STOCK: u64 = 1000;
const QUANTITY: u64 = 3;
const ROUNDS: u64 = 24;

struct Shop {
    address: String,
    /// Killed when dropped.
    _process: ChildGuard,
}

impl Shop {
    async fn start(cluster: &Cluster) -> Shop {
        let mut command = Command::new(binary::example("shop"));
        command.arg(cluster.data.join("client.toml")).arg("127.0.0.1:0");
        let process = ChildGuard::spawn(command.stdout(Stdio::piped()));
        let address = process.ready_async(HANG_TIMEOUT).await.expect("it starts").replace("http://", "");
        Shop { address, _process: process }
    }

    /// Sends a request, and repeats it as long as the service asks for that with status 503.
    async fn call(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let mut http = Http::connect(&self.address).await.expect("it listens");
        let request = || {
            let head = Request::builder().method(method).uri(path).header("host", &self.address);
            head.body(body.to_owned().into()).expect("it is well-formed")
        };
        let answer =
            until!(answer = http.request(request()).await.expect("it responds"), answer.status != 503);
        (answer.status.as_u16(), answer.json())
    }

    async fn post_and_disconnect(&self, order: &str, after: Duration) {
        let mut socket = TcpStream::connect(&self.address).await.expect("it listens");
        let request =
            format!("POST /orders HTTP/1.1\r\nhost: shop\r\ncontent-length: {}\r\n\r\n{order}", order.len());
        socket.write_all(request.as_bytes()).await.expect("it reads");
        sleep(after).await;
    }

    /// The ids on all pages of a customer's orders.
    async fn order_ids(&self, customer: &str) -> Vec<u64> {
        let (mut ids, mut cursor) = (Vec::new(), String::new());
        loop {
            let (_, page) = self.call("GET", &format!("/orders?customer={customer}{cursor}"), "").await;
            ids.extend(
                page["orders"].as_array().expect("a list").iter().filter_map(|order| order["id"].as_u64()),
            );
            let Some(next) = page["cursor"].as_str() else { return ids };
            cursor = format!("&cursor={next}");
        }
    }
}

fn order(customer: &str, id: u64, quantity: u64) -> String {
    json!({ "customer": customer, "id": id, "product": "bolt", "quantity": quantity }).to_string()
}

/// The index of a node that leads a partition of the orders.
async fn leader(cluster: &Cluster) -> Option<usize> {
    let partitions = cluster.client.admin().partitions().await.ok()?;
    let replicas = &partitions.iter().find(|partition| partition.table == "shop-orders")?.replicas;
    let leader = replicas.iter().find(|replica| replica.state.as_ref().is_ok_and(|report| report.leased))?;
    Some(leader.node.0 as usize - 1)
}

#[tokio::test]
async fn stock_orders_and_sales_agree_after_disconnects_a_killed_node_and_a_restart() {
    let directory = data_directory();
    let mut cluster = Cluster::start(binary::evenkeel(), directory.path(), |_| {}).await;
    // Two instances race to create the tables and to consume the stream.
    let (mut shop, _other) = tokio::join!(Shop::start(&cluster), Shop::start(&cluster));
    assert_eq!(shop.call("PUT", &format!("/product?name=bolt&stock={STOCK}"), "").await.0, 200);
    for id in 0..ROUNDS {
        // The delays spread the disconnects over the phases of a transaction. Ada repeats her orders, and Ben does not.
        let (adas, after) = (order("Ada", id, QUANTITY), Duration::from_millis(id % 8));
        shop.post_and_disconnect(&order("Ben", id, QUANTITY), after).await;
        shop.post_and_disconnect(&adas, after).await;
        if id == ROUNDS / 3 {
            shop = Shop::start(&cluster).await;
        }
        let kill = async {
            if id == 2 * ROUNDS / 3 {
                let node = until!(node = leader(&cluster).await, node.is_some());
                cluster.kill(node.unwrap()).await;
            }
        };
        let ((status, body), ()) = tokio::join!(shop.call("POST", "/orders", &adas), kill);
        assert_eq!(status, 200, "{body}");
    }
    assert_eq!(shop.order_ids("Ada").await, Vec::from_iter((0..ROUNDS).rev()));
    let expected = async || {
        let orders = ROUNDS + shop.order_ids("Ben").await.len() as u64;
        json!({ "orders": orders, "sold": orders * QUANTITY, "stock": STOCK - orders * QUANTITY })
    };
    until!(pair = (shop.call("GET", "/product?name=bolt", "").await.1, expected().await), pair.0 == pair.1);

    for (order, reason) in
        [(order("Ada", 0, 1), "another order has this id"), (order("Cy", 0, STOCK), "out of stock")]
    {
        assert_eq!(shop.call("POST", "/orders", &order).await, (409, json!({ "error": reason })));
    }
    let (_, page) = shop.call("GET", "/orders?customer=Ada", "").await;
    let cursor = page["cursor"].as_str().unwrap();
    for (customer, cursor) in [("Ben", cursor), ("Ada", &cursor[1..])] {
        assert_eq!(
            shop.call("GET", &format!("/orders?customer={customer}&cursor={cursor}"), "").await.0,
            400
        );
    }
}
