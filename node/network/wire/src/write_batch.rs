//! Several puts and deletes in one message, and their responses in another.
//!
//! The body of either is a sequence of complete frames. A batch is not atomic: the node serves each write as if it had
//! come alone. A response has the request id of its write, which need only be unique within the batch.

use crate::frame::{self, Frame, FrameError, HEADER_BYTES};
use crate::message::Message;
use bytes::{Bytes, BytesMut};
use rkyv::{Archive, Serialize};

pub const WRITES_MAX: usize = 100;
/// A write that waits keeps its whole batch in memory.
pub const BODY_BYTES_MAX: usize = 320 * 1024;
/// A larger response is left out, and its write must be sent again. Only one that returns an item can be that large.
pub const RESPONSE_BYTES_MAX: usize = 16 * 1024;

/// Frames of [`Put`](crate::message::Put) and [`Delete`](crate::message::Delete).
#[derive(Archive, Serialize, Clone, Debug)]
pub struct WriteBatch {}

/// The responses to a [`WriteBatch`], in the order in which the writes have ended.
#[derive(Archive, Serialize, Clone, Debug)]
pub struct WriteBatchResponse {}

/// Appends a batch or its response to `buffer`. `append` adds the frames in it.
pub fn encode<M: Message>(
    buffer: &mut BytesMut,
    request_id: u64,
    timeout_us: u64,
    append: impl FnOnce(&mut BytesMut),
) {
    let start = buffer.len();
    buffer.extend_from_slice(&[0; HEADER_BYTES]);
    append(buffer);
    frame::seal(&mut buffer[start..], M::NUMBER, request_id, timeout_us);
}

/// The frames of a batch or its response. They are not copied. An error is the last element.
pub fn frames(batch: &Frame) -> impl Iterator<Item = Result<Frame, FrameError>> + use<> {
    let mut rest = batch.body.clone();
    std::iter::from_fn(move || {
        (!rest.is_empty()).then(|| take_frame(&mut rest).inspect_err(|_| rest.clear()))
    })
}

fn take_frame(bytes: &mut Bytes) -> Result<Frame, FrameError> {
    let head = bytes.first_chunk().ok_or(FrameError::Length { found: bytes.len() })?;
    let length = HEADER_BYTES + frame::parse_header(head)?.body_bytes as usize;
    frame::open_exact(bytes.split_to(length.min(bytes.len())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encode_into;
    use crate::message::GetResponse;

    #[test]
    fn a_truncated_batch_yields_its_whole_frames_and_one_error() {
        let mut buffer = BytesMut::new();
        encode::<WriteBatchResponse>(&mut buffer, 7, 0, |buffer| {
            for id in 0..3 {
                encode_into(buffer, &GetResponse { item: Some(b"item") }, id, 0);
            }
        });
        let whole = frame::open(buffer.freeze()).unwrap();
        let frame_bytes = whole.body.len() / 3;
        for length in 0..=whole.body.len() {
            let cut = Frame { body: whole.body.slice(..length), ..whole.clone() };
            let ids: Vec<_> = frames(&cut).map(|frame| Some(frame.ok()?.header.request_id)).collect();
            let mut expected: Vec<_> = (0..(length / frame_bytes) as u64).map(Some).collect();
            expected.extend((length % frame_bytes > 0).then_some(None));
            assert_eq!(ids, expected, "{length} bytes");
        }
    }
}
