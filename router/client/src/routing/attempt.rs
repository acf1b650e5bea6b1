//! Asking the replicas of a partition, of which one leads: the leader as soon as somebody names it, and another replica
//! after one that does not answer.
//!
//! Whoever asks decides how often, and what a refusal means.

use crate::client::Inner;
use crate::limits::{CONNECT_PATIENCE, CONNECT_TIMEOUT};
use crate::transport::connection::{Connection, LaneChoice};
use crate::transport::links::Link;
use crate::transport::pending::lock;
use bytes::Bytes;
use evenkeel_caller::{Outcome, Replicas, Route, Target};
use evenkeel_model::{NodeId, Place};
use evenkeel_wire::message::{ArchivedLookedUp, ArchivedRedirect, LookedUp, NodeAddress, Redirect};
use evenkeel_wire::{Frame, Kind, Message, Refusal, RefusalCode, decode, encode};
use std::sync::Arc;
use tokio::time::{Instant, timeout, timeout_at};

/// Which replica is asked next.
#[derive(Default)]
pub(crate) struct Aim {
    /// The replica that was said to lead.
    pub(crate) told: Option<Target>,
    /// The replica that did not answer, or sent the request on.
    pub(crate) left: Option<Target>,
    /// All replicas, if it has sent the request on and named them.
    pub(crate) members: Vec<Target>,
    /// The partition that owns the key, if it has named that.
    pub(crate) owner: Option<Arc<Route>>,
}

/// Why a replica, or a metadata server, gave no answer that can be used.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) outcome: Outcome,
    /// The same in words.
    pub(crate) message: String,
}

impl Failure {
    /// The code of the refusal, if it was one that this program knows.
    pub(crate) fn code(&self) -> Option<RefusalCode> {
        match self.outcome {
            Outcome::Refusal(code) => Some(code),
            _ => None,
        }
    }
}

/// Code and text of a refusal, if the frame is one.
pub(crate) fn refusal(frame: &Frame) -> Option<(Option<RefusalCode>, String)> {
    if frame.header.kind != Kind::Refusal as u16 {
        return None;
    }
    Some(match decode::<Refusal>(frame) {
        Ok(refusal) => (RefusalCode::from_number(refusal.code.into()), refusal.message.as_str().to_owned()),
        Err(error) => (None, error.to_string()),
    })
}

/// The member that a redirect says leads.
pub(crate) fn leader(redirect: &ArchivedRedirect) -> Option<Place> {
    let leader = redirect.leader.as_ref().map(|&leader| u32::from(leader))?;
    let seat = redirect.members.seats.iter().find(|seat| u32::from(seat.member.0) == leader)?;
    Some((&seat.place).into())
}

/// Time left, at least 1: 0 means that none was given.
pub(crate) fn microseconds_until(deadline: Instant) -> u64 {
    let left = deadline.saturating_duration_since(Instant::now());
    u64::try_from(left.as_micros()).unwrap_or(u64::MAX).max(1)
}

/// The connection of a link, unless making it takes so long that another one should be tried.
pub(crate) async fn connected(link: &Arc<Link>) -> Result<Arc<Connection>, String> {
    let late = |_| format!("no connection within {CONNECT_PATIENCE:?}");
    timeout(CONNECT_PATIENCE, link.connection()).await.map_err(late)?.map_err(|failure| failure.to_string())
}

/// Sends a request over a link, which is connected if need be, and waits for the answer. `sent` becomes true before the
/// first byte can arrive. Failures are told in words.
pub(crate) async fn exchange(
    link: &Arc<Link>,
    lane: LaneChoice,
    encode: impl FnOnce(u64) -> Bytes,
    sent: &mut bool,
) -> Result<Frame, String> {
    let connection = match link.up() {
        Some(connection) => connection,
        None => connected(link).await?,
    };
    connection.request(lane, encode, sent).await.map_err(|lost| lost.to_string())
}

/// Asks once, whoever leads; yields an answer of the kind that is wanted, or why there is none.
pub(crate) async fn ask_once<M: Message>(
    link: &Arc<Link>,
    question: &M,
    wanted: Kind,
) -> Result<Frame, String> {
    let timeout_us = CONNECT_TIMEOUT.as_micros() as u64;
    let asking = async {
        let connection = link.connection().await.map_err(|failure| failure.to_string())?;
        let encode = |id| encode(question, id, timeout_us);
        connection.request(LaneChoice::BySize, encode, &mut false).await.map_err(|lost| lost.to_string())
    };
    let late = |_| format!("no answer within {CONNECT_TIMEOUT:?}");
    let frame = timeout(CONNECT_TIMEOUT, asking).await.map_err(late)??;
    if frame.header.kind == wanted as u16 {
        return Ok(frame);
    }
    if [Kind::Redirect as u16, Kind::LookedUp as u16].contains(&frame.header.kind) {
        return Err("it does not lead".to_owned());
    }
    let refused = refusal(&frame).map(|(_, message)| message);
    Err(refused.unwrap_or_else(|| "an answer that makes no sense".to_owned()))
}

impl Inner {
    /// Whether a replica has not lately failed to answer.
    pub(crate) fn is_usable(&self, target: &Target) -> bool {
        !self.links.link(target).is_suspected()
    }

    /// The replica that is asked next.
    pub(crate) fn aimed<'a>(&self, aim: &'a Aim, replicas: &'a Replicas) -> &'a Target {
        match &aim.told {
            Some(leader) => leader,
            None => replicas.pick(aim.left.as_ref(), |target| self.is_usable(target)),
        }
    }

    /// Asks one replica until the deadline. `encode` makes the frame from a request id and the microseconds left. If
    /// another replica should be asked, `aim` says so afterwards.
    pub(crate) async fn ask(
        &self,
        link: &Arc<Link>,
        aim: &mut Aim,
        lane: LaneChoice,
        encode: impl FnOnce(u64, u64) -> Bytes,
        deadline: Instant,
    ) -> Result<Frame, Failure> {
        let mut sent = false;
        let encode = |request_id| encode(request_id, microseconds_until(deadline));
        let answer = timeout_at(deadline, exchange(link, lane, encode, &mut sent)).await;
        let asked = link.target();
        let leave = || Aim { left: Some(asked.clone()), ..Aim::default() };
        let (outcome, message) = match answer {
            Ok(Ok(frame)) if frame.header.kind == Kind::Redirect as u16 => {
                let (told, members) = self.elsewhere(&frame, asked);
                *aim = Aim { told, members, ..leave() };
                let known = aim.told.is_some();
                (Outcome::Redirect { known }, "the partition has no leader at the moment".to_owned())
            }
            Ok(Ok(frame)) if frame.header.kind == Kind::LookedUp as u16 => {
                let named = decode::<LookedUp>(&frame).ok();
                let owner = named.and_then(|named| lock(&self.lookups.cache).take_owner(named));
                let told =
                    named.zip(owner.as_ref()).and_then(|(named, owner)| self.named(named, owner, asked));
                *aim = Aim { told, owner, ..leave() };
                let known = aim.told.is_some();
                (Outcome::Redirect { known }, "the leader that the node has named is gone".to_owned())
            }
            Ok(Ok(frame)) => {
                let Some((code, message)) = refusal(&frame) else { return Ok(frame) };
                if let Some(RefusalCode::Failed | RefusalCode::Damaged | RefusalCode::WrongPartition) = code {
                    // Only this replica may be missing, or not made yet; the others may be there.
                    *aim = leave();
                }
                (code.map_or(Outcome::UnknownRefusal, Outcome::Refusal), message)
            }
            Ok(Err(reason)) => {
                link.suspect();
                *aim = leave();
                (Outcome::ConnectionLost { sent }, reason)
            }
            Err(_) => {
                let message = format!("{} at {} has not answered", asked.place, asked.address);
                (Outcome::Timeout { sent }, message)
            }
        };
        Err(Failure { outcome, message })
    }

    /// Who leads the owner that a member has named, if that is another one than the one asked, and may answer. The member
    /// hears from its leader. So it knows where that is, also if a metadata server has not learnt yet that it has moved.
    fn named(&self, named: &ArchivedLookedUp<'_>, owner: &Route, asked: &Target) -> Option<Target> {
        let known = owner.replicas.first();
        let node = named.nodes.iter().find(|node| NodeId::from(&node.id) == known.place.node);
        let heard = node.and_then(|node| Target::of(&NodeAddress::from(node), known.place.shard));
        let mut leader = heard.into_iter().chain([known.clone()]);
        leader.find(|leader| leader.place != asked.place && self.is_usable(leader))
    }

    /// Asks one replica once, whoever leads.
    pub(crate) async fn ask_replica<M: Message>(
        &self,
        target: &Target,
        question: &M,
        wanted: Kind,
    ) -> Result<Frame, String> {
        ask_once(&self.links.link(target), question, wanted).await
    }

    /// The replica that a redirect says leads, if it is another one than the one asked, and may answer; and all of them.
    fn elsewhere(&self, redirect: &Frame, asked: &Target) -> (Option<Target>, Vec<Target>) {
        let Ok(redirect) = decode::<Redirect>(redirect) else { return Default::default() };
        let seats = redirect.members.seats.iter();
        let members: Vec<Target> = seats.filter_map(|seat| self.target(Place::from(&seat.place))).collect();
        let leader = leader(redirect).filter(|place| *place != asked.place);
        let told = leader.and_then(|leader| members.iter().find(|member| member.place == leader).cloned());
        (told.filter(|target| self.is_usable(target)), members)
    }

    /// Where a core is. Nodes know newer addresses than metadata servers, which may know more nodes.
    pub(crate) fn target(&self, place: Place) -> Option<Target> {
        self.links.dialer().target(place).or_else(|| lock(&self.lookups.cache).target(place))
    }
}
