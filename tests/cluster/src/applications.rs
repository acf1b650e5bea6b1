//! What applications do all the time while something happens to their cluster: each adds one to an item of its own, again
//! and again, and repeats a request as an SDK does. Each request must count once.

use crate::http::{Http, attempt, is_throttled};
use crate::processes::GOES_ON_WITHIN;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;
use tokio::time::sleep;

/// Their table; its key is `client`, a string.
pub const TABLE: &str = "tallies";
/// Pause before a request is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(50);

/// Applications at work. They end with an error that an SDK would show, and then [`Applications::stop`] panics.
pub struct Applications {
    run: Arc<Run>,
    clients: Vec<JoinHandle<u64>>,
}

/// What all of them share.
#[derive(Default)]
struct Run {
    acknowledged: AtomicU64,
    is_over: AtomicBool,
}

impl Applications {
    /// Starts one for each of these sums, which are what the items have, at the endpoint `host:port`.
    pub fn start(address: &str, sums: &[u64]) -> Applications {
        let run = Arc::new(Run::default());
        let start =
            |(client, sum): (usize, &u64)| tokio::spawn(tally(run.clone(), address.to_owned(), client, *sum));
        let clients = sums.iter().enumerate().map(start).collect();
        Applications { run, clients }
    }

    /// Waits for so many more acknowledged requests.
    pub async fn more(&self, requests: u64) {
        let count = || self.run.acknowledged.load(Ordering::Relaxed);
        let (wanted, began) = (count() + requests, Instant::now());
        while count() < wanted {
            assert!(began.elapsed() < GOES_ON_WITHIN, "requests do not go on: {} of {wanted}", count());
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Lets them end, and checks that each of their requests has counted once; yields the sums.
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

/// Adds one to an item until the run is over; yields the sum.
async fn tally(run: Arc<Run>, address: String, client: usize, mut sum: u64) -> u64 {
    let mut connection = None;
    while !run.is_over.load(Ordering::Relaxed) {
        let id = format!("{client}-{sum}");
        let body = json!({
            "TableName": TABLE, "Key": key(client),
            "UpdateExpression": "ADD tally :one", "ExpressionAttributeValues": { ":one": { "N": "1" } },
        });
        insist(&mut connection, &address, &id, &body).await;
        sum += 1;
        run.acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    sum
}

/// Sends one request until it is answered, as an SDK does: the same bytes under the same id.
async fn insist(connection: &mut Option<Http>, address: &str, id: &str, body: &Value) {
    let began = Instant::now();
    for number in 1.. {
        assert!(began.elapsed() < GOES_ON_WITHIN, "request {id} is not answered");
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
