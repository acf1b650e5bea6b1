//! Questions of this shard to the leader of the catalogue, which may be on this very shard.

use super::{Caller, Service};
use crate::registration::leader;
use crate::sources::ask_in_turn;
use evenkeel_model::Place;
use evenkeel_quic::Role;
use evenkeel_wire::message::Redirect;
use evenkeel_wire::{Frame, Kind, Message, PROTOCOL_VERSION, decode, encode, frame};
use std::cell::Cell;
use std::rc::Rc;

impl Service {
    /// Asks a shard, and yields its answer, if there is one.
    pub async fn ask_shard<M: Message>(self: &Rc<Self>, place: Place, message: &M) -> Option<Frame> {
        let own = self.identity.place;
        if place != own {
            return self.peers.ask(place, message).await.ok();
        }
        let caller = Caller {
            roles: [Role::Node].into_iter().collect(),
            node: Some(own.node),
            version: Cell::new(PROTOCOL_VERSION),
            in_flight: Cell::new(1),
        };
        let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
        let answer = self.answer_any(&caller, Some(M::KIND), &frame).await;
        let answer = answer.unwrap_or_else(|unanswered| unanswered.reply(&frame.header));
        Some(frame::open(answer).expect("sealed here a moment ago"))
    }

    /// Asks the leader of the catalogue, and yields an answer of the `wanted` kind. `known` is who has led it last.
    pub async fn ask_leader<M: Message>(
        self: &Rc<Self>,
        known: &mut Option<Place>,
        message: &M,
        wanted: Kind,
    ) -> Option<Frame> {
        let places: Vec<Place> = known.take().into_iter().chain(self.catalogue()).collect();
        let ask = |place: Place| async move {
            let answer = self.ask_shard(place, message).await.ok_or(None::<Place>)?;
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
