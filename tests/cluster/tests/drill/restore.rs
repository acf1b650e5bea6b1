//! Point-in-time restore of a million items under continuous writes and transactions, repeated after the cluster is
//! lost.

use super::{CUT_WITHIN, POLL_PERIOD, SENT_EVERY, archive_at, protect, server, text};
use evenkeel_client_core::{AttributeValue, Attributes, Client, Number};
use evenkeel_cluster_tests::binary::printed;
use evenkeel_cluster_tests::cluster::cluster_id;
use evenkeel_cluster_tests::{Cluster, Random, binary, data_directory};
use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::task::JoinHandle;
use tokio::time::sleep;

const TABLE: &str = "stock";
const COPY: &str = "stock-then";
const ITEMS: u64 = 1_000_000;
const CLIENTS: u64 = 8;
/// Most items of one write. If there are several, it is a transaction.
const TXN_ITEMS_MAX: u64 = 4;
/// Writes before the second to which the table is restored, and behind it.
const WRITES: u64 = 20_000;
/// How long a write may take on a busy machine.
const WRITTEN_WITHIN: Duration = Duration::from_secs(60);
const NS_PER_SECOND: u64 = 1_000_000_000;

/// The value of each item, by the item's number.
type Content = HashMap<u64, u64>;

struct Write {
    value: u64,
    from_ns: u64,
    until_ns: u64,
}

type Writes = HashMap<u64, Vec<Write>>;

struct Load {
    is_over: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Writes>>,
}

fn wall_ns() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).expect("it is after 1970");
    since_epoch.as_nanos() as u64
}

impl Write {
    fn is_in_flight(&self, time_ns: u64) -> bool {
        (self.from_ns..self.until_ns).contains(&time_ns)
    }
}

impl Load {
    fn start(client: &Client, random: &mut Random) -> Load {
        let (is_over, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let start = |own: u64| {
            let (client, random) = (client.within(WRITTEN_WITHIN), Random::from_seed(random.draw()));
            tokio::spawn(write(client, random, own, Arc::clone(&is_over), Arc::clone(&count)))
        };
        let clients = (0..CLIENTS).map(start).collect();
        Load { is_over, count, clients }
    }

    async fn more(&self, writes: u64) {
        let wanted = self.count.load(Ordering::Relaxed) + writes;
        while self.count.load(Ordering::Relaxed) < wanted {
            assert!(!self.clients.iter().any(JoinHandle::is_finished), "a client has failed");
            sleep(Duration::from_millis(10)).await;
        }
    }

    async fn stop(self) -> Writes {
        self.is_over.store(true, Ordering::Relaxed);
        let mut all = Writes::new();
        for client in self.clients {
            all.extend(client.await.expect("nothing is wrong with the cluster"));
        }
        all
    }
}

/// Writes to items of its own, so that the order of their writes is known.
async fn write(
    client: Client,
    mut random: Random,
    own: u64,
    is_over: Arc<AtomicBool>,
    count: Arc<AtomicU64>,
) -> Writes {
    let mut writes = Writes::new();
    for value in 1.. {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let drawn = 0..=random.below(TXN_ITEMS_MAX);
        let items: BTreeSet<u64> = drawn.map(|_| random.below(ITEMS / CLIENTS) * CLIENTS + own).collect();
        let from_ns = wall_ns();
        put(&client, &items, value).await;
        let until_ns = wall_ns();
        for item in items {
            writes.entry(item).or_default().push(Write { value, from_ns, until_ns });
        }
        count.fetch_add(1, Ordering::Relaxed);
    }
    writes
}

/// Gives all of these items a value at once.
async fn put(client: &Client, items: &BTreeSet<u64>, value: u64) {
    let with_value = |item: &u64| -> Attributes {
        let attributes = [("item", *item), ("value", value)].into_iter();
        attributes.map(|(name, number)| (name, AttributeValue::N(Number::from(number)))).collect()
    };
    if let (1, Some(item)) = (items.len(), items.first()) {
        client.put(TABLE, with_value(item)).await.expect("no faults are injected");
        return;
    }
    let transaction = items.iter().fold(client.transaction(), |all, item| all.put(TABLE, with_value(item)));
    transaction.send().await.expect("these items have one writer");
}

/// For each write that was in progress at a time: whether each of its items has it in this content.
fn in_flight(writes: &Writes, time_ns: u64, content: &Content) -> Vec<Vec<bool>> {
    // A client makes one write at a time.
    let mut of_clients: HashMap<u64, Vec<bool>> = HashMap::new();
    for (item, writes) in writes {
        if let Some(write) = writes.iter().find(|write| write.is_in_flight(time_ns)) {
            of_clients.entry(item % CLIENTS).or_default().push(content[item] == write.value);
        }
    }
    of_clients.into_values().collect()
}

/// Whether an item may have had a value at a time: that of the last write that was over, or of one that was in
/// progress.
fn is_possible(value: u64, writes: Option<&Vec<Write>>, time_ns: u64) -> bool {
    let writes = writes.map(Vec::as_slice).unwrap_or_default();
    let over = writes.iter().rfind(|write| write.until_ns <= time_ns).map_or(0, |write| write.value);
    let mut in_flight = writes.iter().filter(|write| write.is_in_flight(time_ns));
    value == over || in_flight.any(|write| write.value == value)
}

/// Puts all items, each with the value 0.
async fn fill(data: &Path) {
    let mut lines = String::new();
    for item in 0..ITEMS {
        writeln!(lines, "{{\"item\":{item},\"value\":0}}").expect("there is memory");
    }
    let file = data.join("stock.json");
    std::fs::write(&file, lines).expect("there is room");
    let create = ["import", "--table", TABLE, "--create", "--partition-key", "item:N"];
    let rest = ["--concurrency", "512", "--cluster", text(data), text(&file)];
    println!("{}", printed(&[&create[..], &rest].concat()).await);
}

async fn content(client: &Client, table: &str) -> Content {
    let number = |item: &Attributes, name: &str| -> u64 {
        match item.get(name) {
            Some(AttributeValue::N(number)) => number.to_string().parse().expect("it was written so"),
            other => panic!("{name} of an item is {other:?}"),
        }
    };
    let (mut found, mut after) = (Content::new(), None);
    loop {
        let page = client.scan(table, None, after.as_ref()).await.expect("no faults are injected");
        found.extend(page.items.iter().map(|item| (number(item, "item"), number(item, "value"))));
        after = page.after;
        if after.is_none() {
            return found;
        }
    }
}

/// A second since 1970, as commands read it.
fn moment(second: u64) -> String {
    let date = ["-u", "-d", &format!("@{second}"), "+%Y-%m-%dT%H:%M:%SZ"];
    let output = Command::new("date").args(date).output().expect("every system has it");
    String::from_utf8(output.stdout).expect("text").trim().to_owned()
}

/// Starts a cluster restore and interrupts it during the first table.
async fn interrupt(restore: &[&str], client: &Client) {
    let (began, mut attempt) = (Instant::now(), Box::pin(printed(restore)));
    while client.describe_table(TABLE).await.is_err() {
        assert!(began.elapsed() < CUT_WITHIN, "the table is not made");
        let ended = tokio::time::timeout(POLL_PERIOD, &mut attempt).await;
        assert!(ended.is_err(), "it has ended before: {ended:?}");
    }
}

#[tokio::test]
async fn a_million_items_are_restored_by_time_and_after_cluster_loss() {
    let server = server();
    let change = |node: &mut toml::Table| archive_at(node, &server, "stock");
    let directory = data_directory();
    let data = directory.path();
    let mut cluster = Cluster::start(binary::evenkeel(), data, change).await;
    fill(data).await;
    protect(&cluster.client, TABLE).await;
    let load = Load::start(&cluster.client, &mut Random::from_environment());
    load.more(WRITES).await;
    let second = wall_ns() / NS_PER_SECOND;
    load.more(WRITES).await;
    let began = Instant::now();
    let restore = ["restore", "table", TABLE, COPY, "--at", &moment(second), "--cluster", text(data)];
    println!("{}", printed(&restore).await);
    println!("{ITEMS} items came back in {:.0} s, under load", began.elapsed().as_secs_f64());
    let writes = load.stop().await;
    let then = content(&cluster.client, COPY).await;
    assert_eq!(then.len() as u64, ITEMS);
    for (item, value) in &then {
        let writes = writes.get(item);
        assert!(is_possible(*value, writes, second * NS_PER_SECOND), "item {item} came back with {value}");
    }
    let in_flight = in_flight(&writes, second * NS_PER_SECOND, &then);
    println!("which items of the writes under way came back with them: {in_flight:?}");
    assert!(in_flight.iter().any(|items| items.len() > 1), "no transaction was under way");
    let is_whole = |items: &Vec<bool>| items.iter().all(|has_it| *has_it == items[0]);
    assert!(in_flight.iter().all(is_whole), "a part of a transaction came back");

    let now = content(&cluster.client, TABLE).await;
    for table in [TABLE, COPY] {
        let cut = cluster.client.within(CUT_WITHIN).cut_table(table, None).await;
        cut.expect("the archive gets everything");
    }
    // The catalogue's upload is not forced, so wait for its interval.
    sleep(4 * SENT_EVERY).await;
    let lost = cluster_id(data);
    for process in 0..cluster.process_count() {
        cluster.kill(process).await;
    }
    drop(cluster);
    directory.close().expect("no client writes there");

    let directory = data_directory();
    let data = directory.path();
    let cluster = Cluster::start(binary::evenkeel(), data, change).await;
    let began = Instant::now();
    let node_file = data.join("node-1/node.toml");
    let place = ["restore", "cluster", "--from", &lost, "--config", text(&node_file)];
    let restore = [&place[..], &["--cluster", text(data)]].concat();
    interrupt(&restore, &cluster.client).await;
    println!("{}", printed(&restore).await);
    println!("the cluster came back in {:.0} s", began.elapsed().as_secs_f64());
    assert!(content(&cluster.client, TABLE).await == now, "items of {TABLE} have changed");
    assert!(content(&cluster.client, COPY).await == then, "items of {COPY} have changed");
    let recovery = cluster.client.admin().recovery(TABLE, None).await.expect("the cluster answers");
    assert!(recovery.days.is_some(), "{TABLE} can be restored to a second as before");
}
