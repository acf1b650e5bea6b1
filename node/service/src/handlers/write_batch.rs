//! Unpacks a [batch of writes](write_batch), and collects their responses.

use crate::response::Rejection;
use crate::session::{Channel, Session};
use bytes::{Bytes, BytesMut};
use evenkeel_wire::write_batch::{self, BODY_BYTES_MAX, RESPONSE_BYTES_MAX, WRITES_MAX, WriteBatchResponse};
use evenkeel_wire::{Cause, Frame, FrameHeader, Kind};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The size of a write's usual response.
const WRITTEN_BYTES: usize = 160;

/// The writes of a batch, and the channel on which they must be served.
pub(super) struct Unpacked {
    pub channel: Rc<dyn Channel>,
    pub writes: Vec<Frame>,
}

/// Responds to a batch when its last write has responded.
struct BatchChannel {
    outer: Rc<dyn Channel>,
    header: FrameHeader,
    unanswered: Cell<usize>,
    responses: RefCell<BytesMut>,
}

/// # Errors
/// If the batch is malformed or exceeds a limit. None of its writes is served then.
pub(super) fn unpack(outer: &Rc<dyn Channel>, batch: &Frame) -> Result<Unpacked, Rejection> {
    let invalid = |reason: String| Rejection::new(Cause::Invalid, format!("write batch: {reason}"));
    let writes: Result<Vec<Frame>, _> = write_batch::frames(batch).take(WRITES_MAX + 1).collect();
    let writes = writes.map_err(|error| invalid(error.to_string()))?;
    if !(1..=WRITES_MAX).contains(&writes.len()) || batch.body.len() > BODY_BYTES_MAX {
        return Err(invalid(format!(
            "it must have 1 to {WRITES_MAX} writes, in at most {BODY_BYTES_MAX} bytes"
        )));
    }
    let is_write = |frame: &Frame| [Kind::Put as u16, Kind::Delete as u16].contains(&frame.header.kind);
    if !writes.iter().all(is_write) {
        return Err(invalid("it may have only puts and deletes".to_owned()));
    }
    let channel = Rc::new(BatchChannel {
        outer: Rc::clone(outer),
        header: batch.header,
        unanswered: Cell::new(writes.len()),
        responses: RefCell::new(BytesMut::with_capacity(writes.len() * WRITTEN_BYTES)),
    });
    Ok(Unpacked { channel, writes })
}

impl Channel for BatchChannel {
    fn session(&self) -> &Session {
        self.outer.session()
    }

    fn send(&self, request: &FrameHeader, response: Bytes) {
        self.send_with(request, &|buffer| buffer.extend_from_slice(&response));
    }

    fn send_with(&self, _: &FrameHeader, append: &dyn Fn(&mut BytesMut)) {
        let mut responses = self.responses.borrow_mut();
        let start = responses.len();
        append(&mut responses);
        if responses.len() - start > RESPONSE_BYTES_MAX {
            // No permit covers the responses that wait here, so their memory is given back too.
            *responses = BytesMut::from(&responses[..start]);
        }
        self.unanswered.update(|count| count - 1);
        if self.unanswered.get() == 0 {
            let append_all = |buffer: &mut BytesMut| buffer.extend_from_slice(&responses);
            self.outer.send_with(&self.header, &|buffer| {
                write_batch::encode::<WriteBatchResponse>(buffer, self.header.request_id, 0, append_all);
            });
        }
    }

    fn has_room(&self, bytes: usize) -> bool {
        self.outer.has_room(bytes)
    }

    fn keep_until_sent(&self, permit: Box<dyn Any>) {
        self.outer.keep_until_sent(permit);
    }

    fn is_batch(&self) -> bool {
        true
    }
}
