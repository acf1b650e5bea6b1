//! Checks and counts the requests and responses that enter and leave a core. Nothing here changes them.

use super::message_tap::check_read;
use super::node::Node;
use crate::cluster::may_be_initial;
use crate::names::partition_number;
use evenkeel_model::{MemberId, PartitionId, Slot};
use evenkeel_wire::message::{
    AskFeed, AskLed, ChangesAck, CreatePartition, Finish, Get, GetResponse, LedResponse, MetadataState,
    PartitionLocation, SplitPartition, TakeChanges,
};
use evenkeel_wire::{Frame, Kind, Refusal, RefusalCode, decode};
use std::rc::Rc;

/// Inspects the response to a request.
pub type Observer = Box<dyn FnOnce(&Frame)>;

/// The code of a response that is a refusal.
pub fn refusal_code(response: &Frame) -> Option<RefusalCode> {
    RefusalCode::from_number(decode::<Refusal>(response).ok()?.code.into())
}

impl Node {
    /// Inspects a request that arrives here.
    pub fn observe_arrival(self: &Rc<Self>, request: &Frame) -> Option<Observer> {
        let node = Rc::clone(self);
        match Kind::from_number(request.header.kind)? {
            Kind::Get => {
                let get = decode::<Get>(request).ok().filter(|get| !get.consistent)?;
                let replica =
                    self.shard.owner((&get.partition).into(), (&get.generation).into(), &get.key)?;
                Some(Box::new(move |response| {
                    // After a split, a child may have served the read.
                    if let Ok(found) = decode::<GetResponse>(response)
                        && !replica.is_split()
                    {
                        check_read(&replica, found.item.as_deref(), node.outbox.watch());
                    }
                }))
            }
            Kind::Put | Kind::Update | Kind::Delete => node.observe_write(request),
            Kind::TakeChanges => node.observe_batch(request.clone()),
            Kind::CreatePartition => {
                let create = decode::<CreatePartition>(request).ok()?;
                let (partition, member) = ((&create.partition).into(), (&create.member).into());
                Some(Box::new(move |_| node.count_initial_member(partition, member)))
            }
            Kind::SplitPartition => {
                let parent = self.local((&decode::<SplitPartition>(request).ok()?.partition).into())?;
                if !parent.transactions().open_transactions().is_empty() {
                    self.outbox.note("split waited for a transaction");
                }
                None
            }
            _ => None,
        }
    }

    /// An index partition never reports a lower cursor than it, or its parent, has reported before.
    fn observe_batch(self: Rc<Self>, request: Frame) -> Option<Observer> {
        let batch = decode::<TakeChanges>(&request).ok()?;
        let (id, feed) = (PartitionId::from(&batch.partition), u64::from(batch.feed));
        let named = self.shard.serving(id, (&batch.generation).into())?;
        let cursor = |id| self.outbox.watch().taken(partition_number(id), feed);
        let before = cursor(id).max(named.row().parent.map_or(0, cursor));
        Some(Box::new(move |response| {
            if let Ok(taken) = decode::<ChangesAck>(response) {
                self.outbox.watch().takes(partition_number(id), feed, before, Slot::from(&taken.upto).0);
            }
        }))
    }

    /// Inspects a request that this core sends.
    pub fn observe_request(&self, request: &Frame) {
        if let Ok(create) = decode::<CreatePartition>(request) {
            // Initial members have their ids from the catalogue, and may be requested repeatedly.
            let MemberId(member) = (&create.member).into();
            if !may_be_initial(member) {
                self.outbox.watch().ordered(partition_number((&create.partition).into()), member);
            }
        } else if let Ok(batch) = decode::<TakeChanges>(request) {
            // A feed has the id of the partition in which it began.
            let feed = PartitionId(batch.feed.into());
            if let Some(sender) = self.local(feed).filter(|sender| sender.tenure().is_some()) {
                assert!(
                    Slot::from(&batch.upto) <= sender.applied(),
                    "feed {feed} sends changes that are not chosen"
                );
            }
        }
    }

    /// Counts the rare events that the response to such a request reveals.
    pub fn observe_response(&self, request: &Frame, response: &Frame, is_dedicated: bool) {
        let event = || match Kind::from_number(response.header.kind)? {
            Kind::ChangesAck => {
                let sent = Slot::from(&decode::<TakeChanges>(request).ok()?.upto);
                let taken = Slot::from(&decode::<ChangesAck>(response).ok()?.upto);
                (sent != taken).then_some("index had other changes than were expected")
            }
            // The control plane polls feeds too, so its core is not counted.
            Kind::FeedState
                if self
                    .service
                    .control
                    .current()
                    .as_ref()
                    .is_none_or(|control| control.overview().is_none()) =>
            {
                let is_first =
                    self.awaited.borrow_mut().insert((&decode::<AskFeed>(request).ok()?.partition).into());
                (!is_first).then_some("half waited for the feed of the whole")
            }
            Kind::Done => Some(if decode::<Finish>(request).ok()?.commits {
                "transaction committed by others"
            } else {
                "transaction cancelled by others"
            }),
            Kind::MetadataState if !is_dedicated => decode::<MetadataState>(response)
                .ok()?
                .is_whole
                .then_some("default metadata server confirmed"),
            Kind::LedResponse if is_dedicated == self.dedicated.borrow().is_some() => {
                let led = LedResponse::from(decode::<LedResponse>(response).ok()?);
                // Nothing has changed on that node, so the first report of this route was lost.
                let is_repeat = AskLed::from(decode::<AskLed>(request).ok()?).after == led.upto;
                (is_repeat && led.groups.iter().any(|route| self.is_newer(route)))
                    .then_some("route update resent")
            }
            _ => None,
        };
        event().into_iter().for_each(|event| self.outbox.note(event));
    }

    /// Whether the map here has an older route of the same partition.
    fn is_newer(&self, route: &PartitionLocation) -> bool {
        let known =
            self.with_updater(|map_updater| map_updater.read(|map| map.owner(route.table, &route.lower)));
        known
            .flatten()
            .is_some_and(|known| known.word.partition == route.word.partition && known.word < route.word)
    }
}
