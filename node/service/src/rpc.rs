//! Requests from this shard to others, or to itself.

mod global_tables;
mod members;
mod metadata;
mod regions;
mod workers;

pub(crate) use global_tables::GlobalTableClient;
pub use members::MemberClient;
pub use metadata::{LocalShard, MapClient};
pub(crate) use regions::RegionClient;
pub use workers::WorkerClient;

use crate::service::Service;
use crate::session::{Channel, Principal, Session};
use bytes::Bytes;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_wire::message::{ArchivedRedirect, Redirect};
use evenkeel_wire::{Frame, FrameHeader, Kind, Message, decode, encode, frame};
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use tokio::sync::oneshot;

/// The channel of one request from within the node.
struct LocalChannel(Session, Cell<Option<oneshot::Sender<Bytes>>>);

impl Channel for LocalChannel {
    fn session(&self) -> &Session {
        &self.0
    }

    fn send(&self, _request: &FrameHeader, response: Bytes) {
        // The caller may have given up.
        let _ = self.1.take().map(|sender| sender.send(response));
    }
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Serves an encoded request of a sibling shard. Like a remote one, it completes even if the caller gives up.
    pub async fn serve_sibling(self: Rc<Self>, request: Bytes) -> Option<Frame> {
        let session = Session::established(Principal::node(self.identity.place.node));
        frame::open(self.serve_one(session, frame::open(request).ok()?).await?).ok()
    }

    /// Serves a request that has no connection. Returns `None` if the service stops first.
    pub(crate) async fn serve_one(self: Rc<Self>, session: Session, request: Frame) -> Option<Bytes> {
        let (sender, response) = oneshot::channel();
        let channel: Rc<dyn Channel> = Rc::new(LocalChannel(session, Cell::new(Some(sender))));
        self.serve(&channel, &mut std::iter::once(request));
        drop((self, channel));
        response.await.ok()
    }

    /// Sends a request to a shard and returns its response, if any.
    pub async fn ask_shard<M: Message>(self: &Rc<Self>, place: ShardAddr, message: &M) -> Option<Frame> {
        let own = self.identity.place;
        if place != own {
            return self.transport.ask(place, message).await.ok();
        }
        let session = Session::established(Principal::node(own.node));
        let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
        let answer = self.dispatch(&session, Some(M::KIND), &frame).await;
        let answer = answer.unwrap_or_else(|rejection| rejection.reply(&frame.header));
        Some(frame::open(answer).expect("sealed here a moment ago"))
    }

    /// Sends a request to the catalogue's leader and returns a response of the `wanted` kind. `known` is the last known
    /// leader.
    pub async fn ask_leader<M: Message>(
        self: &Rc<Self>,
        known: &mut Option<ShardAddr>,
        message: &M,
        wanted: Kind,
    ) -> Option<Frame> {
        let places: Vec<ShardAddr> = known.take().into_iter().chain(self.catalogue()).collect();
        let ask = |place: ShardAddr| async move {
            let answer = self.ask_shard(place, message).await.ok_or(None::<ShardAddr>)?;
            match Kind::from_number(answer.header.kind) {
                Some(kind) if kind == wanted => Ok(answer),
                Some(Kind::Redirect) => Err(decode::<Redirect>(&answer).ok().and_then(leader)),
                _ => Err(None),
            }
        };
        let (place, answer) = ask_in_turn(places, ask).await?;
        *known = Some(place);
        Some(answer)
    }
}

/// The shard of the leader that a redirect names.
pub fn leader(redirect: &ArchivedRedirect) -> Option<ShardAddr> {
    let leader = redirect.leader.as_ref().map(|&leader| u32::from(leader))?;
    let descriptor =
        redirect.members.descriptors.iter().find(|descriptor| u32::from(descriptor.member.0) == leader)?;
    Some((&descriptor.place).into())
}

/// Tries shards in turn and returns the first that succeeds, with its response. A leader hint in an error is tried
/// next.
pub async fn ask_in_turn<T, Asking: Future<Output = Result<T, Option<ShardAddr>>>>(
    places: impl IntoIterator<Item = ShardAddr>,
    ask: impl Fn(ShardAddr) -> Asking,
) -> Option<(ShardAddr, T)> {
    let (mut next, mut asked) = (VecDeque::from_iter(places), Vec::new());
    while let Some(place) = next.pop_front() {
        if asked.contains(&place) {
            continue;
        }
        asked.push(place);
        match ask(place).await {
            Ok(answer) => return Some((place, answer)),
            Err(leader) => leader.into_iter().for_each(|leader| next.push_front(leader)),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_host::memory::{MemoryDisk, TestRuntime};
    use evenkeel_model::{NodeId, ShardId};
    use std::cell::RefCell;

    #[test]
    fn requests_follow_leader_hints_and_try_no_shard_twice() {
        let place = |node| ShardAddr { node: NodeId(node), shard: ShardId(0) };
        let (runtime, asked) = (TestRuntime::new(1), RefCell::new(Vec::new()));
        let ask = |at: ShardAddr| {
            asked.borrow_mut().push(at.node.0);
            let answer = match at.node.0 {
                2 => Err(Some(place(7))),
                7 => Err(Some(place(2))),
                3 => Ok("an answer"),
                _ => Err(None),
            };
            async move { answer }
        };
        let first = |nodes: &[u32]| {
            let asking = ask_in_turn(nodes.iter().map(|&node| place(node)), ask);
            runtime.block_on(&MemoryDisk::automatic(), asking)
        };
        assert_eq!(first(&[1, 2, 3, 5]), Some((place(3), "an answer")));
        assert_eq!(asked.take(), [1, 2, 7, 3]);
        assert_eq!(first(&[5, 1, 5]), None);
        assert_eq!(asked.take(), [5, 1]);
    }
}
