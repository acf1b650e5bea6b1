//! The way from what follows partitions here to partitions elsewhere. Its messages are those of `node/server`, and go over
//! simulated links.

use super::Local;
use super::calls::{Answer, Request, sealed};
use super::members::Shards;
use super::service::Service;
use crate::items::Items;
use crate::names::partition_number;
use crate::tables::Feed;
use evenkeel_changes::{Asked, Counts, Named, Owner, Pace, Reply, Told, Way, tend};
use evenkeel_host::Runtime;
use evenkeel_model::Place;
use evenkeel_wire::Frame;
use evenkeel_wire::message::{AskClock, TakeChanges};
use std::rc::Rc;
use std::time::Duration;

/// Slow enough for a new index to be filled for a while.
const REFILL_BYTES_PER_SECOND: u64 = 4 * 1024;

impl Way for Shards {
    fn find<'a>(&'a self, table: Named<'a>, key: &'a [u8]) -> Reply<'a, Owner> {
        Box::pin(self.find_owner(table, key, false))
    }

    fn ask<'a>(&'a self, at: Place, asked: Asked<'a>) -> Reply<'a, Told> {
        Box::pin(async move {
            if let Asked::Take(batch) = &asked {
                self.check_chosen(batch);
            }
            let told = match self.calls.ask(at, Request::Far(message(&asked))).await {
                Ok(Answer::Far(told)) => told,
                Ok(other) => panic!("not an answer to such a message: {other:?}"),
                Err(_) => Told::Silent,
            };
            self.note_told(&asked, &told);
            told
        })
    }
}

/// The message that asks this.
fn message(asked: &Asked<'_>) -> Frame {
    match asked {
        Asked::Take(message) => sealed(message),
        Asked::Feed(message) => sealed(message),
        Asked::Finish(message) => sealed(message),
        Asked::Get(message) => sealed(message),
        Asked::Update(message) => sealed(message),
        Asked::Delete(message) => sealed(message),
        Asked::Clock => sealed(&AskClock {}),
    }
}

impl Shards {
    /// Who owns a key. For a client there is an answer only when the table is made.
    pub async fn find_owner(&self, table: Named<'_>, key: &[u8], is_for_client: bool) -> Owner {
        for holder in self.guide.get().into_iter().chain(self.nodes.holders()) {
            let (name, key) = (table.name.to_owned(), key.to_vec());
            let asked = Request::Find { name, id: table.id, key, is_for_client };
            match self.calls.ask(holder, asked).await {
                Ok(Answer::Owner(Owner::Unknown)) | Err(_) => self.guide.set(None),
                Ok(Answer::Owner(owner)) => {
                    self.guide.set(Some(holder));
                    return owner;
                }
                Ok(other) => panic!("not an owner: {other:?}"),
            }
        }
        Owner::Unknown
    }

    /// An index gets only chosen changes. Its content shows a violation only in the rare run that then loses the entry.
    fn check_chosen(&self, batch: &TakeChanges<'_>) {
        // A feed has the id of the partition in which it began.
        let is_sender =
            |partition: &Rc<Local>| partition.row().id.0 == batch.feed && partition.reign().is_some();
        if let Some(sender) = self.shard.partitions().into_iter().find(is_sender) {
            assert!(batch.upto <= sender.applied(), "feed {} sends changes that are not chosen", batch.feed);
        }
    }

    /// Counts what an answer shows.
    fn note_told(&self, asked: &Asked<'_>, told: &Told) {
        match (asked, told) {
            (Asked::Take(TakeChanges { upto, .. }), Told::Taken(taken)) if taken != upto => {
                self.outbox.note("index had other changes than were expected");
            }
            // Only halves ask, and only until they may go on.
            (Asked::Feed(feed), Told::Feed(_)) if !self.awaited.borrow_mut().insert(feed.partition) => {
                self.outbox.note("half waited for the feed of the whole");
            }
            (Asked::Finish(finish), Told::Done) => self.outbox.note(match finish.commits {
                true => "transaction committed by others",
                false => "transaction cancelled by others",
            }),
            _ => {}
        }
    }
}

impl Service {
    /// Begins to see to what tables do besides keeping items, and to ask for transactions. The clients' table began with so
    /// many partitions.
    pub fn begin_to_tend(self: &Rc<Self>, partitions: usize, items: &Rc<Items>) {
        let pace = Pace {
            refill_bytes_per_second: Box::new(|| REFILL_BYTES_PER_SECOND),
            expired_per_second: Box::new(|| 1_000),
            expiry_delay: Box::new(|| Duration::ZERO),
        };
        let (shard, way, runtime) = (Rc::clone(&self.shard), Rc::clone(&self.members), self.runtime.clone());
        self.runtime.spawn(tend(shard, way, runtime, Rc::new(pace), Rc::new(Counts::default())));
        let (service, items) = (Rc::clone(self), Rc::clone(items));
        self.runtime.spawn(async move { service.make_deals(partitions, &items).await });
    }

    /// What partitions here say of their feeds.
    pub fn feeds(&self) -> Vec<Feed> {
        let feed = |partition: Rc<Local>| {
            let report = partition.changelog().feed_report().ok()??;
            let is_filling = report.sent.iter().any(|(_, _, is_filled)| !is_filled);
            let is_through = !is_filling && report.sent.iter().all(|(_, upto, _)| *upto >= report.end);
            let partition = partition_number(partition.row().id);
            Some(Feed { partition, name: report.feed, is_through, is_filling })
        };
        self.shard.partitions().into_iter().filter_map(feed).collect()
    }
}
