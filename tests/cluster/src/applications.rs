//! Background load: each client increments its own item and retries like an SDK. Each request must apply exactly once.

use crate::http::{Http, attempt, is_throttled};
use crate::{Wait, until};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Their table; its key is `client`, a string.
pub const TABLE: &str = "tallies";
const REPEAT_AFTER: Duration = Duration::from_millis(50);

/// Running clients. An error that an SDK would surface stops them and makes [`Applications::stop`] panic.
pub struct Applications {
    run: Arc<Run>,
    clients: Vec<JoinHandle<u64>>,
}

#[derive(Default)]
struct Run {
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

impl Applications {
    /// Starts one client per counter against `host:port`. `sums` are the current values.
    pub fn start(address: &str, sums: &[u64]) -> Applications {
        let run = Arc::new(Run::default());
        let start =
            |(client, sum): (usize, &u64)| tokio::spawn(tally(run.clone(), address.to_owned(), client, *sum));
        let clients = sums.iter().enumerate().map(start).collect();
        Applications { run, clients }
    }

    pub async fn more(&self, requests: u64) {
        let count = || self.run.acknowledged.load(Ordering::Relaxed);
        let wanted = count() + requests;
        until!(acknowledged = count(), acknowledged >= wanted);
    }

    /// Stops the clients, checks that each request applied once, and returns the sums.
    pub async fn stop(self, http: &mut Http) -> Vec<u64> {
        self.run.is_over.store(true, Ordering::Relaxed);
        let mut sums = Vec::new();
        for (client, tally) in self.clients.into_iter().enumerate() {
            let sum = tally.await.expect("an application sees no other errors");
            let found = http.get(TABLE, key(client)).await;
            assert_eq!(found["tally"]["N"], sum.to_string(), "client {client}: each request counts once");
            sums.push(sum);
        }
        sums
    }
}

fn key(client: usize) -> Value {
    json!({ "client": { "S": client.to_string() } })
}

/// Increments an item until the run ends. Returns the sum.
async fn tally(run: Arc<Run>, address: String, client: usize, mut sum: u64) -> u64 {
    let mut connection = None;
    while !run.is_over.load(Ordering::Relaxed) {
        let id = format!("{client}-{sum}");
        let body = json!({
            "TableName": TABLE, "Key": key(client),
            "UpdateExpression": "ADD tally :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
        });
        retry(&mut connection, &address, &id, &body).await;
        sum += 1;
        run.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    sum
}

/// Retries a request like an SDK, with the same bytes and id.
async fn retry(connection: &mut Option<Http>, address: &str, id: &str, body: &Value) {
    let wait = Wait::new("the request succeeds");
    for number in 1.. {
        wait.check(&id);
        if connection.is_none() {
            *connection = Http::connect(address).await.ok();
        }
        if let Some(http) = connection {
            match http.request(attempt(address, "UpdateItem", id, number, body)).await {
                Ok(answer) if answer.status.is_success() => return,
                Ok(answer) => {
                    let is_repeated = answer.status.is_server_error() || is_throttled(&answer.error().0);
                    assert!(is_repeated, "request {id}: {}", answer.text());
                }
                Err(_) => *connection = None,
            }
        }
        sleep(REPEAT_AFTER).await;
    }
}
