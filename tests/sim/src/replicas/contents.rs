//! Reads a partition's items and system rows at its leader.
//!
//! A read may need disk I/O and finish in a later call.

use super::{Local, LocalEngine};
use crate::tables::{KeyAndImage, Rows};
use evenkeel_model::PartitionId;
use evenkeel_storage::RangeQuery;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

type PendingRead = Pin<Box<dyn Future<Output = Option<Rows>>>>;

/// One core's reads, by partition and by whether they have a ticket.
#[derive(Default)]
pub struct Contents {
    contents: BTreeMap<(usize, bool), Content>,
}

#[derive(Default)]
struct Content {
    /// For whom the last read was begun.
    ticket: Option<u64>,
    reading: Option<PendingRead>,
    read: Option<Rc<Rows>>,
}

impl Contents {
    /// Returns what a partition holds, or goes on to read it; see [`Core::rows`](crate::Core::rows).
    pub fn poll(
        &mut self,
        number: usize,
        partition: &Rc<Local>,
        engine: &LocalEngine,
        ticket: Option<u64>,
    ) -> Option<Rc<Rows>> {
        let content = self.contents.entry((number, ticket.is_some())).or_default();
        if content.ticket != ticket {
            *content = Content { ticket, ..Content::default() };
        }
        let applied = partition.applied().0;
        let is_fresh = |read: &Rc<Rows>| ticket.is_some() || read.applied == applied;
        if let Some(read) = content.read.clone().filter(is_fresh) {
            return Some(read);
        }
        let begin = || -> PendingRead { Box::pin(all_rows(Rc::clone(partition), engine.clone())) };
        let reading = content.reading.get_or_insert_with(begin);
        let Poll::Ready(read) = reading.as_mut().poll(&mut Context::from_waker(Waker::noop())) else {
            return None;
        };
        content.reading = None;
        content.read = read.map(Rc::new);
        content.read.clone().filter(is_fresh)
    }
}

/// All rows of a partition, unless its tenure changed meanwhile.
pub async fn all_rows(partition: Rc<Local>, engine: LocalEngine) -> Option<Rows> {
    let (tenure, applied) = (partition.tenure()?, partition.applied().0);
    let rows = stored_rows(partition.row().id, &engine).await?;
    // What was applied while it was read may be in it or not.
    let is_sure = partition.tenure() == Some(tenure) && partition.serves();
    is_sure.then_some(Rows { applied, rows })
}

/// All rows of a replica, unless a read fails.
pub async fn stored_rows(id: PartitionId, engine: &LocalEngine) -> Option<Vec<KeyAndImage>> {
    let mut rows: Vec<KeyAndImage> = Vec::new();
    loop {
        let lower = rows.last().map_or(Vec::new(), |(key, _)| [&key[..], &[0]].concat());
        let query =
            RangeQuery { lower, upper: None, reverse: false, items_max: usize::MAX, bytes_max: usize::MAX };
        let page = engine.reader().range(id, query).await.ok()?;
        rows.extend(page.items);
        if !page.more {
            return Some(rows);
        }
    }
}
