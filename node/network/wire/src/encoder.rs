//! Encodes messages as frames.

use crate::frame::{self, HEADER_BYTES};
use crate::message::Message;
use bytes::{Bytes, BytesMut};
use rkyv::rancor;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::ser::sharing::Share;
use rkyv::ser::{Positional, Serializer, Writer};
use std::cell::Cell;

/// Frames up to this size are built in a reusable buffer and copied to an exact-size one. A larger frame takes the
/// buffer, so that no large item is copied twice.
const COPIED_BYTES_MAX: usize = 16 * 1024;
/// Room for the fields that follow an item, so that they do not make a buffer grow again.
const TRAILER_BYTES: usize = 256;

thread_local! {
    /// This thread's reusable encoding buffer.
    static DRAFT: Cell<BytesMut> = Cell::default();
}

/// The buffer that messages are serialized to. Archives are unaligned and use relative pointers, so one may start at
/// any position.
pub struct FrameWriter(BytesMut);

impl Positional for FrameWriter {
    #[inline]
    fn pos(&self) -> usize {
        self.0.len()
    }
}

impl<E> Writer<E> for FrameWriter {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), E> {
        if self.0.capacity() - self.0.len() < bytes.len() {
            self.0.reserve(bytes.len() + TRAILER_BYTES);
        }
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Appends a message's frame to `buffer`. It allocates only if the buffer lacks room.
///
/// # Panics
/// If the message exceeds [`frame::BODY_BYTES_MAX`]; senders keep their own limits.
pub fn encode_into<M: Message>(buffer: &mut BytesMut, message: &M, request_id: u64, timeout_us: u64) {
    encode_with_hint(buffer, &[], message, request_id, timeout_us);
}

/// Like [`encode_into`], with a [hint](crate::hint).
pub fn encode_with_hint<M: Message>(
    buffer: &mut BytesMut,
    hint: &[u8],
    message: &M,
    request_id: u64,
    timeout_us: u64,
) {
    let start = append_unsealed(buffer, hint, message);
    frame::seal(&mut buffer[start..], M::NUMBER, request_id, timeout_us);
}

type FrameSerializer<'a> = Serializer<FrameWriter, ArenaHandle<'a>, Share>;

/// A message of any kind, so that the serializer's setup is compiled once instead of for each of 200 kinds.
trait AnyMessage {
    fn serialize(&self, serializer: &mut FrameSerializer<'_>);
}

impl<M: Message> AnyMessage for M {
    fn serialize(&self, serializer: &mut FrameSerializer<'_>) {
        let Ok(_) = rkyv::api::serialize_using::<_, rancor::Panic>(self, serializer);
    }
}

/// Appends a frame with an empty header, and returns its position.
fn append_unsealed(buffer: &mut BytesMut, hint: &[u8], message: &dyn AnyMessage) -> usize {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_BYTES]);
    buffer.extend_from_slice(hint);
    rkyv::util::with_arena(|arena| {
        let writer = FrameWriter(std::mem::take(buffer));
        let mut serializer = Serializer::new(writer, arena.acquire(), Share::new());
        message.serialize(&mut serializer);
        *buffer = serializer.into_writer().0;
    });
    start
}

/// Encodes a message as a frame. A small one takes one exact-size allocation, because thousands may be queued and
/// queues account only for their length.
///
/// # Panics
/// As [`encode_into`].
pub fn encode<M: Message>(message: &M, request_id: u64, timeout_us: u64) -> Bytes {
    encode_with(&|draft| encode_into(draft, message, request_id, timeout_us))
}

/// The same for the frame that `append` adds to an empty buffer.
pub fn encode_with(append: &dyn Fn(&mut BytesMut)) -> Bytes {
    let mut draft = DRAFT.take();
    draft.clear();
    append(&mut draft);
    if draft.len() > COPIED_BYTES_MAX {
        return draft.freeze();
    }
    let copy = Bytes::copy_from_slice(&draft);
    DRAFT.set(draft);
    copy
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::GetResponse;

    #[test]
    fn a_frame_is_the_same_at_any_position_in_a_buffer() {
        let mut buffer = BytesMut::new();
        for bytes in [0, 1, 2, 3, 1001, COPIED_BYTES_MAX, 5] {
            let item = vec![7; bytes];
            let start = buffer.len();
            let message = GetResponse { item: Some(&item) };
            encode_into(&mut buffer, &message, 9, 1);
            assert_eq!(buffer[start..], encode(&message, 9, 1));
        }
    }
}
