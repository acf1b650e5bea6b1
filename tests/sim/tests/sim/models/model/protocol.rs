//! Translates between wire frames and the model's values.

use evenkeel_expression::ConditionView;
use evenkeel_history::{Consistency, Image, Outcome, Request};
use evenkeel_model::{AttributeValue, Attributes, ItemView, Slot, encode_item};
use evenkeel_sim::Shape;
use evenkeel_sim::client::image;
use evenkeel_sim::items::VALUE;
use evenkeel_wire::message::{
    ArchivedAttempt, ConditionFailed, Delete, Get, GetResponse, Put, Update, Written,
};
use evenkeel_wire::{Frame, Message, decode, encode, frame};

/// Identifies a write through all its attempts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallToken {
    pub client: u64,
    pub sequence: u64,
}

/// A decoded request.
pub struct Call {
    pub token: CallToken,
    pub partition: usize,
    pub key: usize,
    pub request: Request,
    condition: Option<Vec<u8>>,
    id: u64,
}

pub fn reply(id: u64, message: &impl Message) -> Frame {
    frame::open(encode(message, id, 0)).expect("it was just encoded")
}

fn stored(image: Image) -> Option<Vec<u8>> {
    let Image::Value(value) = image else { return None };
    Some(encode_item(&Attributes::from_iter([(VALUE, AttributeValue::N(value.cast_unsigned().into()))])))
}

impl Call {
    pub fn decode(shape: &Shape, client: u64, frame: &Frame) -> Call {
        let (key, request, options) = if let Ok(get) = decode::<Get>(frame) {
            let consistency = if get.consistent { Consistency::Strong } else { Consistency::Eventual };
            (&*get.key, Request::Get { consistency }, None)
        } else if let Ok(put) = decode::<Put>(frame) {
            let Image::Value(value) = image(Some(&put.item)) else { unreachable!("a put has an item") };
            (&*put.key, Request::Put { value }, Some(&put.options))
        } else if let Ok(update) = decode::<Update>(frame) {
            (&*update.key, Request::Increment { by: 1 }, Some(&update.options))
        } else {
            let delete = decode::<Delete>(frame).expect("the workload has no other requests");
            (&*delete.key, Request::Delete, Some(&delete.options))
        };
        let sequence = match options.map(|options| &options.attempt) {
            Some(ArchivedAttempt::First(token) | ArchivedAttempt::Again(token)) => token.sequence.into(),
            _ => 0,
        };
        let condition = options.and_then(|options| options.condition.as_deref()).map(<[u8]>::to_vec);
        let key = usize::from(*key.last().expect("a key ends with its number"));
        let (token, id) = (CallToken { client, sequence }, frame.header.request_id);
        Call { token, partition: key / shape.keys, key, request, condition, id }
    }

    pub fn condition_holds(&self, before: Image) -> bool {
        let Some(condition) = &self.condition else { return true };
        let before = stored(before);
        let before = before.as_deref().map(|item| ItemView::parse(item).expect("it was just encoded"));
        ConditionView::check(condition).expect("the condition is valid").holds(before.as_ref())
    }

    pub fn reply(&self, outcome: Outcome) -> Frame {
        let (Outcome::Ok { returned: image } | Outcome::ConditionFailed { found: image }) = outcome else {
            unreachable!("only settled requests get this reply")
        };
        let item = image.and_then(stored);
        let item = item.as_deref();
        match outcome {
            Outcome::ConditionFailed { .. } => reply(self.id, &ConditionFailed { old: item }),
            // The client reads only the image that it has requested.
            _ if self.request.writes() => reply(self.id, &Written { slot: Slot(0), old: item, new: item }),
            _ => reply(self.id, &GetResponse { item }),
        }
    }
}
