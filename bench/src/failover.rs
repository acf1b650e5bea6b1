//! Writes to one partition while its leader is stopped.

use crate::error::{BenchError, InPhase};
use crate::harness::{leader, send};
use crate::items;
use crate::load::{self, Outcome, RunLength};
use crate::pace::Success;
use evenkeel_client_core::{Client, PartitionDescription};
use evenkeel_local::LocalCluster;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

const PHASE: &str = "failover";
/// Timeout for all replicas to be in sync.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Under writes, a replica within this many slots is in sync.
const LAG_MAX: u64 = 200;
const WRITERS: usize = 8;

/// Writes to one partition for `before`, signals its leader, and writes on for `after`.
pub async fn write_through_failover(
    client: &Client,
    cluster: &LocalCluster,
    signal: &str,
    before: Duration,
    after: Duration,
) -> Result<Vec<Success>, BenchError> {
    let partition = until_healthy(client).await?;
    let node = leader(&partition).expect("a healthy partition has a leader");
    let table = client.table(items::TABLE).await.phase(PHASE)?;
    let is_owned =
        |key: &Vec<u8>| *key >= partition.lower && partition.upper.as_ref().is_none_or(|upper| key < upper);
    let numbers: Rc<[u32]> =
        (0..items::ITEMS).filter(|&number| is_owned(&items::encoded_key(number))).collect();
    let (successes, began) = (Rc::new(RefCell::new(Vec::new())), Instant::now());
    let writer = |writer: usize| {
        let (client, table, numbers) = (client.clone(), table.clone(), numbers.clone());
        let (successes, mut item, mut next) = (successes.clone(), items::encoded_item(), writer * 100);
        load::FromFn(async move || {
            let number = numbers[next % numbers.len()];
            next += 1;
            let (key, sent) = (items::encoded_key(number), Instant::now());
            if let Err(error) = client.put_encoded(&table, &key, item.fill(number, 0), false).await {
                return Outcome::Failed(error.to_string());
            }
            successes.borrow_mut().push(Success { at: began.elapsed(), took: sent.elapsed() });
            Outcome::Right
        })
    };
    let signalling = async {
        tokio::time::sleep_until((began + before).into()).await;
        send(signal, &cluster.pid_file(node.0))
    };
    let writing = load::run((0..WRITERS).map(writer).collect(), RunLength::Time(before + after));
    tokio::join!(signalling, writing).0?;
    Ok(successes.take())
}

/// Waits until every partition has a leader and three in-sync replicas. Returns the table's first partition.
pub(crate) async fn until_healthy(client: &Client) -> Result<PartitionDescription, BenchError> {
    let began = Instant::now();
    loop {
        let partitions = client.admin().partitions().await.unwrap_or_default();
        let is_whole = |partition: &PartitionDescription| {
            let is_in_sync = |report| partition.lag(report) <= LAG_MAX;
            leader(partition).is_some()
                && partition.replicas.iter().all(|replica| replica.state.as_ref().is_ok_and(is_in_sync))
        };
        if partitions.len() > 1 && partitions.iter().all(is_whole) {
            let of_table = partitions.into_iter().find(|partition| partition.table == items::TABLE);
            return of_table
                .ok_or(BenchError::Phase { phase: PHASE, reason: "the table is gone".to_owned() });
        }
        if began.elapsed() > RECOVERY_TIMEOUT {
            let reason = format!("not all replicas are in sync after {RECOVERY_TIMEOUT:?}");
            return Err(BenchError::Phase { phase: PHASE, reason });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
