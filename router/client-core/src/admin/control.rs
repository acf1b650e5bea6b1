//! Requests to the control plane, which runs beside the leader of the catalogue.

use crate::routing::catalogue::catalogue_table;
use evenkeel_caller::{Destination, Effect, Request, RequestWriter, Route};
use evenkeel_wire::control_token::StepToken;
use evenkeel_wire::tagged::Tagged;
use evenkeel_wire::{DecodeError, Frame, Message};

/// A message that the control plane handles.
pub(crate) trait ControlMessage: Message + Sync {
    type Answer: Send + Sync + 'static;
    const EFFECT: Effect;

    fn read(frame: &Frame) -> Result<Self::Answer, DecodeError>;
}

impl<M: ControlMessage> ControlMessage for Tagged<M> {
    type Answer = M::Answer;
    const EFFECT: Effect = M::EFFECT;

    fn read(frame: &Frame) -> Result<M::Answer, DecodeError> {
        M::read(frame)
    }
}

/// The request that carries such a message.
pub(crate) struct Control<'a, M>(pub(crate) &'a M);

impl<M: ControlMessage> Request for Control<'_, M> {
    type Answer = M::Answer;

    fn effect(&self) -> Effect {
        M::EFFECT
    }

    fn destination(&self) -> Destination<'_> {
        Destination::owner(catalogue_table(), b"")
    }

    fn encode(&self, _: &Route, out: RequestWriter<'_>) {
        out.write(self.0);
    }

    fn read(&self, _: &Route, frame: &Frame) -> Result<M::Answer, DecodeError> {
        M::read(frame)
    }
}

/// Such a request with its token, if it has one.
pub(crate) struct Submitted<'a, M>(pub(crate) Control<'a, M>, pub(crate) Option<StepToken>);

impl<M: ControlMessage> Request for Submitted<'_, M> {
    type Answer = M::Answer;

    fn effect(&self) -> Effect {
        self.0.effect()
    }

    fn destination(&self) -> Destination<'_> {
        self.0.destination()
    }

    fn encode(&self, _: &Route, out: RequestWriter<'_>) {
        let Submitted(Control(message), token) = self;
        out.write_with_hint(&token.map(StepToken::to_hint).unwrap_or_default(), *message);
    }

    fn read(&self, route: &Route, frame: &Frame) -> Result<M::Answer, DecodeError> {
        self.0.read(route, frame)
    }
}

/// Implements [`ControlMessage`] from `message => answer, decoder`. By default a message is a write that is not retried.
macro_rules! control_requests {
    (as $effect:ident: $($message:ty => $answer:ty, $read:expr);* $(;)?) => {
        $(impl $crate::admin::control::ControlMessage for $message {
            type Answer = $answer;
            const EFFECT: evenkeel_caller::Effect = evenkeel_caller::Effect::$effect;

            fn read(frame: &evenkeel_wire::Frame) -> Result<$answer, evenkeel_wire::DecodeError> {
                $read(frame)
            }
        })*
    };
    ($($requests:tt)*) => { control_requests!(as Write: $($requests)*); };
}
pub(crate) use control_requests;
