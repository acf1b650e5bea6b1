//! Clients that insert unique keys, alone and in transactions, and the check of restored tables against their history.

use evenkeel_cluster_tests::{Http, Random};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::task::JoinSet;

const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(150);
const ITEMS_MAX: u64 = 5;
/// A write during a clock jump may get a timestamp this far in the future.
const CLOCK_TOLERANCE_MS: u64 = 2000;

/// The keys of tables, by table name.
pub type Content = BTreeMap<String, BTreeSet<String>>;

pub fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970").as_millis() as u64
}

#[derive(Debug)]
struct Write {
    /// Table and key of each item.
    items: Vec<(String, String)>,
    began_ms: u64,
    /// `u64::MAX` unless the write was acknowledged.
    acknowledged_ms: u64,
}

#[derive(Default)]
pub struct History {
    pub tables: Vec<String>,
    pub is_burst: bool,
    writes: Vec<Write>,
}

/// The clients. They stop when this is dropped.
pub struct Load {
    history: Arc<Mutex<History>>,
    clients: JoinSet<()>,
}

fn lock(history: &Mutex<History>) -> MutexGuard<'_, History> {
    history.lock().expect("no client panics")
}

/// Sends one request on a new connection.
pub async fn call(address: &str, operation: &str, body: &Value) -> Result<Value, String> {
    let mut http = Http::connect(address).await.map_err(|error| error.to_string())?;
    let answer = http.try_call(operation, body).await.map_err(|error| error.to_string())?;
    if answer.status.is_success() { Ok(answer.json()) } else { Err(answer.text()) }
}

impl Load {
    pub fn start(address: &str, tables: Vec<String>, random: &mut Random) -> Load {
        let history = Arc::new(Mutex::new(History { tables, ..History::default() }));
        let client = |_| run_client(address.to_owned(), history.clone(), Random::from_seed(random.draw()));
        Load { clients: (0..CLIENTS).map(client).collect(), history }
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        lock(&self.history)
    }

    pub async fn stop(mut self) -> History {
        self.clients.shutdown().await;
        std::mem::take(&mut self.history())
    }
}

async fn run_client(address: String, history: Arc<Mutex<History>>, mut random: Random) {
    loop {
        let (index, operation, body) = lock(&history).begin(&mut random);
        let is_acknowledged = call(&address, operation, &body).await.is_ok();
        if is_acknowledged {
            lock(&history).writes[index].acknowledged_ms = now_ms();
        }
        if !(is_acknowledged && lock(&history).is_burst) {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

impl History {
    /// Records a new write; returns its index and its request.
    fn begin(&mut self, random: &mut Random) -> (usize, &'static str, Value) {
        let (index, count) = (self.writes.len(), 1 + random.below(ITEMS_MAX));
        let mut table = || self.tables[random.below(self.tables.len() as u64) as usize].clone();
        let items: Vec<_> = (0..count).map(|item| (table(), format!("{index}.{item}"))).collect();
        let put = |(table, key): &(String, String)| json!({ "Put": { "TableName": table, "Item": { "id": { "S": key } } } });
        let mut puts: Value = items.iter().map(put).collect();
        self.writes.push(Write { items, began_ms: now_ms(), acknowledged_ms: u64::MAX });
        match count {
            1 => (index, "PutItem", puts[0]["Put"].take()),
            _ => (index, "TransactWriteItems", json!({ "TransactItems": puts })),
        }
    }

    pub fn acknowledged(&self) -> usize {
        self.writes.iter().filter(|write| write.acknowledged_ms < u64::MAX).count()
    }

    /// Checks content as of some moment in `taken`: it has all writes acknowledged before, none begun after, and only whole
    /// transactions. Writes during `clock_jumps` may appear too early, or slightly late.
    pub fn check(
        &self,
        content: &Content,
        taken: Range<u64>,
        clock_jumps: &[Range<u64>],
    ) -> Result<(), String> {
        let mut violations: BTreeMap<&str, Vec<&Write>> = BTreeMap::new();
        let mut unexplained: usize = content.values().map(BTreeSet::len).sum();
        for write in &self.writes {
            let items = write.items.iter().filter_map(|(table, key)| Some(content.get(table)?.contains(key)));
            let (total, present) = (items.clone().count(), items.filter(|is_present| *is_present).count());
            unexplained -= present;
            let is_skewed = clock_jumps.iter().any(|jump| {
                write.began_ms <= jump.end + CLOCK_TOLERANCE_MS && jump.start <= write.acknowledged_ms
            });
            let due_ms = write.acknowledged_ms.saturating_add(u64::from(is_skewed) * CLOCK_TOLERANCE_MS);
            let violation = match present {
                0 if total > 0 && due_ms < taken.start => "acknowledged writes are missing",
                1.. if present < total => "transactions are torn",
                1.. if write.began_ms > taken.end && !is_skewed => "later writes are included",
                _ => continue,
            };
            violations.entry(violation).or_default().push(write);
        }
        let describe =
            |(what, writes): (&str, Vec<&Write>)| format!("{} {what}, first {:?}", writes.len(), writes[0]);
        let mut found: Vec<String> = violations.into_iter().map(describe).collect();
        found.extend((unexplained > 0).then(|| format!("{unexplained} items were never written")));
        if found.is_empty() { Ok(()) } else { Err(found.join("; ")) }
    }
}

#[test]
fn the_check_detects_each_kind_of_violation() {
    let items = ["a", "b"].map(|key| ("t".to_owned(), key.to_owned())).into();
    let history =
        History { writes: vec![Write { items, began_ms: 10, acknowledged_ms: 20 }], ..History::default() };
    for (keys, at_ms, violation) in [
        ("", 15, None),
        ("ab", 15, None),
        ("", 21, Some("missing")),
        ("a", 15, Some("torn")),
        ("ab", 9, Some("later")),
        ("abc", 21, Some("never written")),
    ] {
        let content = Content::from([("t".to_owned(), keys.chars().map(String::from).collect())]);
        match (history.check(&content, at_ms..at_ms, &[]), violation) {
            (Err(found), Some(expected)) if found.contains(expected) => {}
            (Ok(()), None) => {}
            other => panic!("{keys} at {at_ms}: {other:?}"),
        }
    }
}
