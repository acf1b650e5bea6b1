//! Reads all items that a member holds, as an eventually consistent read would.
//!
//! A read may need a page of the disk, and so may end only at a later call.

use super::{Local, LocalShard};
use crate::watch::PromiseChecker;
use evenkeel_model::compact::Item;
use evenkeel_model::{Slot, Timestamp};
use evenkeel_partition::{Page, RangeRequest, ReadError};
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

type PendingRead = Pin<Box<dyn Future<Output = Result<Page, ReadError>>>>;

/// One core's reads, by partition and member, since a replaced member is still checked.
#[derive(Default)]
pub struct ReplicaReads {
    reads: BTreeMap<(usize, u32), ReplicaRead>,
}

#[derive(Default)]
struct ReplicaRead {
    /// The member's slot at the last call, and how often its core had put content in a new place.
    begun: (u64, u64),
    reading: Option<PendingRead>,
    /// A slot, and a hash of the content as of that slot.
    seen: Option<(u64, u128)>,
}

impl ReplicaReads {
    /// Returns the last result, and starts a new read if the replica has advanced. Also rereads after a flush, which
    /// must not change the content, and after a repair at the same slot.
    pub fn poll(
        &mut self,
        partition: usize,
        member: &Rc<Local>,
        shard: &LocalShard,
        watch: &PromiseChecker,
    ) -> Option<(u64, u128)> {
        let poll = self.reads.entry((partition, member.member().0)).or_default();
        let now = (member.applied().0, shard.checkpoints().flushes + shard.repaired_count());
        if poll.reading.is_none() && (poll.seen.is_none() || poll.begun != now) {
            poll.begun = now;
            poll.reading = Some(Box::pin(all_items(Rc::clone(member))));
        }
        if let Some(reading) = &mut poll.reading
            && let Poll::Ready(read) = reading.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            poll.reading = None;
            // A page names the slot at which its reading began, but each leaf is read at its own moment.
            let page = read.ok().filter(|page| page.applied == member.applied());
            if let Some(page) = page {
                if !is_in_order(&page) {
                    watch.report(format!("later writes of partition {partition} have earlier timestamps"));
                }
                poll.seen = Some((page.applied.0, hash(&page)));
            } else {
                poll.begun = (u64::MAX, 0);
            }
        }
        poll.seen
    }
}

pub async fn all_items(member: Rc<Local>) -> Result<Page, ReadError> {
    let request = RangeRequest {
        lower: &[0],
        upper: None,
        reverse: false,
        items_max: usize::MAX,
        bytes_max: usize::MAX,
        filter: None,
    };
    member.range_eventual(request).await
}

/// Whether timestamps follow write order, also across a split.
fn is_in_order(page: &Page) -> bool {
    let written = |(_, image): &(Rc<[u8]>, Rc<[u8]>)| {
        let header = Item::read(image).expect("a stored item is whole").header();
        (header.slot, header.timestamp)
    };
    let mut written: Vec<(Slot, Timestamp)> = page.items.iter().map(written).collect();
    written.sort_unstable();
    written.windows(2).all(|pair| pair[0].0 == pair[1].0 || pair[0].1 < pair[1].1)
}

/// The sum of item hashes, so two children add up to their parent.
fn hash(page: &Page) -> u128 {
    let item = |(key, image): &(Rc<[u8]>, Rc<[u8]>)| xxh3_128_with_seed(image, xxh3_64(key));
    page.items.iter().map(item).fold(0, u128::wrapping_add)
}
