//! A stream consumer behind a load balancer. Its routers run the real stream reader, each with a route cache of its own.
//!
//! Each shard has a usual router, so the first read of a child shard often uses a route from before the split. Every
//! record must follow on the previous one of its key, and in the end the consumer must have all stored records.

use super::transactions::options;
use super::transport::SimTransport;
use crate::cluster::CLIENTS_TABLE;
use crate::items::body;
use crate::names::table_name;
use evenkeel_caller::{Caller, Error, FeedShard, Transport};
use evenkeel_model::PartitionId;
use evenkeel_model::catalogue::TableRow;
use evenkeel_model::changes::{Change, FeedPosition};
use evenkeel_model::hex::Hex;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

pub const ROUTERS: usize = 5;
/// One read in this many goes to a random router.
const STRAY_ONCE_IN: u64 = 32;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Small enough that pages end inside a backlog, and inside the slot of a transaction.
const PAGE_RECORDS_MAX: u64 = 40;

/// What the consumer has read of one key.
#[derive(Default)]
struct History {
    positions: Vec<FeedPosition>,
    /// The new image of the last record, without its header.
    item: Option<Vec<u8>>,
}

/// A shard as it was first listed, and where to resume. Like an iterator, it does not learn that the shard has closed.
struct Cursor {
    shard: FeedShard,
    next: Option<FeedPosition>,
}

pub struct Consumer {
    routers: Vec<Rc<SimTransport>>,
    histories: RefCell<BTreeMap<Vec<u8>, History>>,
    is_stopped: Cell<bool>,
}

impl Consumer {
    pub fn new(routers: Vec<Rc<SimTransport>>) -> Consumer {
        Consumer { routers, histories: RefCell::default(), is_stopped: Cell::new(false) }
    }

    /// Whether the first records that it has read of a key are these.
    pub fn has_read(&self, key: &[u8], positions: &[FeedPosition]) -> bool {
        self.histories.borrow().get(key).is_some_and(|history| history.positions.starts_with(positions))
    }

    pub fn stop(&self) {
        self.is_stopped.set(true);
    }

    /// Reads the stream until it is stopped.
    pub async fn run(self: Rc<Self>) {
        let (main, mut cursors) = (&*self.routers[0], BTreeMap::<PartitionId, Cursor>::new());
        // All routers learn the first routes.
        for router in &self.routers {
            list(router).await;
        }
        while !self.is_stopped.get() {
            for shard in list(main).await {
                let next = Some(FeedPosition::first_of(shard.begins.next()));
                cursors.entry(shard.partition).or_insert(Cursor { shard, next });
            }
            for id in cursors.keys().copied().collect::<Vec<_>>() {
                let is_finished =
                    |parent| cursors.get(&parent).is_some_and(|parent: &Cursor| parent.next.is_none());
                if cursors[&id].shard.parent.is_none_or(is_finished) {
                    self.drain(cursors.get_mut(&id).expect("cursors are never removed")).await;
                }
            }
            main.sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads a shard until a page is not full, or a read fails.
    async fn drain(&self, cursor: &mut Cursor) {
        while let Some(from) = cursor.next {
            let random = || self.routers[0].random();
            let number =
                if random().is_multiple_of(STRAY_ONCE_IN) { random() } else { cursor.shard.partition.0 };
            let router = &*self.routers[number as usize % ROUTERS];
            let Some(table) = open(router).await else { return };
            if router.cached_route(&cursor.shard.lower).is_some_and(|route| route.lower != cursor.shard.lower)
            {
                router.env.seen.note("stream shard read by a route from before its split");
            }
            let limit = 1 + random() % PAGE_RECORDS_MAX;
            let page = Caller(router).read_shard(&table, &cursor.shard, from, limit as u32, options(router));
            // Records expire once the run has skipped a day.
            let Some(page) = checked(router, page.await).filter(|_| !self.is_stopped.get()) else { return };
            for (position, image) in &page.changes {
                if let Err(error) = self.consume(*position, image) {
                    let shard = cursor.shard.partition;
                    router.env.watch.report(format!("a stream reader gets from shard {shard} {error}"));
                }
            }
            cursor.next = page.next;
            if (page.changes.len() as u64) < limit {
                return;
            }
        }
    }

    fn consume(&self, position: FeedPosition, image: &[u8]) -> Result<(), String> {
        let (_, change) = Change::parse(image).ok_or("a malformed record")?;
        let [old, new] = [change.old, change.new].map(|image| image.map(body));
        let mut histories = self.histories.borrow_mut();
        let history = histories.entry(change.key.to_vec()).or_default();
        let last = history.positions.last().copied();
        if last >= Some(position) || old != history.item {
            let key = Hex(change.key);
            return Err(format!(
                "the record at {position:?} of {key}, which does not follow that at {last:?}"
            ));
        }
        history.positions.push(position);
        history.item = new;
        Ok(())
    }
}

/// The result of a request, unless a fault has made it fail.
fn checked<T>(router: &SimTransport, result: Result<T, Error>) -> Option<T> {
    result.inspect_err(|error| router.check_error(error)).ok()
}

async fn open(router: &SimTransport) -> Option<Arc<TableRow>> {
    let (table, _) =
        router.open_table(&table_name(CLIENTS_TABLE), b"", options(router).deadline).await.ok()?;
    Some(table)
}

/// The shards of all partitions up to the first that does not respond.
async fn list(router: &SimTransport) -> Vec<FeedShard> {
    let Some(table) = open(router).await else { return Vec::new() };
    let (mut shards, mut next) = (Vec::new(), Some(Vec::new()));
    while let Some(key) = next {
        let listed = Caller(router).list_shards(&table, &key, options(router)).await;
        let Some(((_, upper), listed)) = checked(router, listed) else { break };
        shards.extend(listed);
        next = upper;
    }
    shards
}
