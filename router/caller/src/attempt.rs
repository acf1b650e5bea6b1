//! One attempt at one replica, and what its reply implies for the next one.

use crate::transport::{Failure, Hint};
use crate::{Caller, Deadline, LaneChoice, Outcome, Replicas, RequestWriter, Route, Target, Transport, lock};
use bytes::BytesMut;
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_wire::message::{
    ArchivedLookupResponse, Detour, LookupResponse, NodeAddress, Redirect, named_leader,
};
use evenkeel_wire::{Cause, Frame, Kind, Refusal, RefusalCode, decode};

/// The cause and message, if the frame is a rejection. There is no cause if its code is unknown.
pub fn refusal(frame: &Frame) -> Option<(Option<Cause>, String)> {
    if frame.header.kind != Kind::Refusal as u16 {
        return None;
    }
    Some(match Refusal::read(frame) {
        Ok(refusal) => (refusal.cause(), refusal.message),
        Err(error) => (None, error.to_string()),
    })
}

impl<T: Transport> Caller<'_, T> {
    pub fn next_replica<'a>(self, hint: &'a Hint, replicas: &'a Replicas) -> &'a Target {
        match &hint.next {
            Some(leader) => leader,
            None => replicas.pick(hint.avoid.as_ref(), |target| self.0.is_usable(target)),
        }
    }

    /// Sends one attempt and waits until the deadline. Updates `hint` if another replica should be tried.
    pub async fn attempt(
        self,
        link: &T::Link,
        hint: &mut Hint,
        lane: LaneChoice,
        encode: impl FnOnce(RequestWriter<'_>) + Copy,
        deadline: T::Instant,
    ) -> Result<Frame, Failure> {
        let reply = self.0.exchange(link, lane, encode, self.deadline(deadline, None)).await;
        let result = self.classify(link, hint, reply);
        self.detour(link, hint, lane, encode, deadline).await.unwrap_or(result)
    }

    /// Sends a request through the replica that has redirected it to an unreachable leader. Returns `None` if there is
    /// no such leader, or the request was not passed on.
    pub(crate) async fn detour(
        self,
        link: &T::Link,
        hint: &mut Hint,
        lane: LaneChoice,
        encode: impl FnOnce(RequestWriter<'_>),
        deadline: T::Instant,
    ) -> Option<Result<Frame, Failure>> {
        let to = hint.unreachable.take().filter(|to| *to != T::peer(link).place)?;
        let wrap = move |out: RequestWriter<'_>| {
            let mut frame = BytesMut::new();
            encode(RequestWriter { buffer: &mut frame, ..out });
            out.write(&Detour { to, frame: &frame });
        };
        let reply = self.0.exchange(link, lane, wrap, self.deadline(deadline, None)).await;
        let result = self.classify(link, hint, reply);
        hint.unreachable = None;
        let is_declined =
            result.as_ref().is_err_and(|failure| failure.code() == Some(RefusalCode::Unsupported));
        (!is_declined).then_some(result)
    }

    /// The deadline of an attempt that starts `now`. Reads the clock if that is not given.
    pub(crate) fn deadline(self, at: T::Instant, now: Option<T::Instant>) -> Deadline<T::Instant> {
        let now = now.unwrap_or_else(|| self.0.now());
        // 0 would mean that there is no timeout.
        Deadline { at, left_us: self.0.microseconds(at).saturating_sub(self.0.microseconds(now)).max(1) }
    }

    /// Turns redirects and rejections into failures, and updates `hint`.
    pub(crate) fn classify(
        self,
        link: &T::Link,
        hint: &mut Hint,
        reply: Result<Frame, Failure>,
    ) -> Result<Frame, Failure> {
        let peer = T::peer(link);
        let avoid = || Hint { avoid: Some(peer.clone()), ..Hint::default() };
        let (outcome, message) = match reply {
            Ok(frame) if frame.header.kind == Kind::Redirect as u16 => {
                let (next, members) = self.redirect_targets(&frame, peer);
                let unreachable = decode::<Redirect>(&frame)
                    .ok()
                    .and_then(named_leader)
                    .filter(|leader| next.is_none() && members.iter().any(|member| member.place == *leader));
                *hint = Hint { next, members, unreachable, ..avoid() };
                let known = hint.next.is_some();
                (Outcome::Redirect { known }, "the partition has no leader at the moment".to_owned())
            }
            Ok(frame) if frame.header.kind == Kind::LookupResponse as u16 => {
                let named = decode::<LookupResponse>(&frame).ok();
                let owner = named.and_then(|named| lock(self.0.cache()).apply_owner(named));
                let next =
                    named.zip(owner.as_ref()).and_then(|(named, owner)| self.leader_of(named, owner, peer));
                let unreachable = if next.is_none() {
                    owner.as_ref().map(|owner| owner.replicas.first().place)
                } else {
                    None
                };
                *hint = Hint { next, owner, unreachable, ..avoid() };
                let known = hint.next.is_some();
                (Outcome::Redirect { known }, "redirected to a leader that is unreachable".to_owned())
            }
            Ok(frame) => {
                let Some((cause, message)) = refusal(&frame) else { return Ok(frame) };
                let failure = Failure::refused(cause, message);
                if let Some(RefusalCode::Failed | RefusalCode::Damaged | RefusalCode::WrongPartition) =
                    failure.code()
                {
                    // Only this replica may be missing or not yet created.
                    *hint = avoid();
                }
                return Err(failure);
            }
            Err(failure) => {
                if let Outcome::ConnectionLost { .. } = failure.outcome {
                    self.0.suspect(link);
                    *hint = avoid();
                }
                return Err(failure);
            }
        };
        Err(Failure { outcome, cause: None, message })
    }

    /// The usable leader in a redirect. The replica's address for it may be newer than the metadata server's.
    fn leader_of(self, named: &ArchivedLookupResponse<'_>, owner: &Route, peer: &Target) -> Option<Target> {
        let known = owner.replicas.first();
        let node = named.nodes.iter().find(|node| NodeId::from(&node.id) == known.place.node);
        let reported = node.and_then(|node| Target::at(&NodeAddress::from(node), known.place.shard));
        let mut leader = reported.into_iter().chain([known.clone()]);
        leader.find(|leader| leader.place != peer.place && self.0.is_usable(leader))
    }

    /// The leader named in a redirect, if it is usable and not the replica just tried; and all members.
    fn redirect_targets(self, redirect: &Frame, peer: &Target) -> (Option<Target>, Vec<Target>) {
        let Ok(redirect) = decode::<Redirect>(redirect) else { return Default::default() };
        let descriptors = redirect.members.descriptors.iter();
        let members: Vec<Target> =
            descriptors.filter_map(|descriptor| self.0.address(ShardAddr::from(&descriptor.place))).collect();
        let leader = named_leader(redirect).filter(|addr| *addr != peer.place);
        let next = leader.and_then(|leader| members.iter().find(|member| member.place == leader).cloned());
        (next.filter(|target| self.0.is_usable(target)), members)
    }
}
