//! Sends an HTTP/2 response, and resets its stream if the client does not read it.

use crate::account::Charge;
use crate::counts::StreamEnd;
use crate::lag::{ResponseWatch, Verdict};
use crate::offload::INLINE_BYTES_MAX;
use crate::stream::Peer;
use bytes::{Buf, Bytes};
use h2::Reason;
use h2::server::SendResponse;
use hyper::header::{CONNECTION, CONTENT_LENGTH, HeaderValue};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout_at;

/// The stream's task, and the map of its headers.
const STREAM_BYTES: usize = 4 * 1024;
/// The connection's charge covers a queued head of this size. A larger one echoes its request, and an empty frame behind it
/// shows when it has left.
const UNWATCHED_HEAD_BYTES_MAX: usize = 256;
/// Every client accepts frames of this size.
const FRAME_BYTES: usize = 16 * 1024;

/// A response body in the library's queue.
pub struct ResponseData {
    bytes: Bytes,
    progress: Option<Rc<Progress>>,
}

#[derive(Default)]
struct Progress {
    /// Since the last check.
    sent_bytes: Cell<usize>,
    /// Notified when the library has sent or discarded the body.
    freed: Notify,
}

/// Sends a response, and holds its stream's charge until the last byte has left. Returns the reason of a reset.
///
/// # Errors
/// The client has reset the stream or closed the connection.
pub async fn send(
    response: hyper::Response<Bytes>,
    mut sender: SendResponse<ResponseData>,
    mut charge: Charge,
    peer: &Peer,
    unread_timeout: Duration,
) -> Result<Option<StreamEnd>, h2::Error> {
    let (mut parts, bytes) = response.into_parts();
    parts.headers.remove(CONNECTION);
    let length = bytes.len();
    let head_bytes: usize = parts.headers.values().map(HeaderValue::len).sum();
    if length > 0 {
        parts.headers.insert(CONTENT_LENGTH, length.into());
    } else if head_bytes <= UNWATCHED_HEAD_BYTES_MAX {
        return sender.send_response(hyper::Response::from_parts(parts, ()), true).map(|_| None);
    }
    let mut stream = sender.send_response(hyper::Response::from_parts(parts, ()), false)?;
    stream.reserve_capacity(length);
    let has_window = stream.capacity() >= length;
    // A larger body carries a permit of the pool for responses.
    let fits = charge.resize(STREAM_BYTES + head_bytes + if length <= INLINE_BYTES_MAX { length } else { 0 });
    if !fits && (!has_window || peer.is_blocked.get()) {
        stream.send_reset(Reason::CANCEL);
        return Ok(Some(StreamEnd::NoMemory));
    }
    let progress = Rc::<Progress>::default();
    // The library ignores a reset while it writes part of a stream's last frame, and keeps the rest. So a body that may be
    // split is followed by an empty frame.
    let is_one_frame = has_window && length <= FRAME_BYTES;
    stream.send_data(ResponseData { bytes, progress: Some(progress.clone()) }, is_one_frame)?;
    if !is_one_frame {
        stream.send_data(ResponseData { bytes: Bytes::new(), progress: None }, true)?;
    }
    let mut watch = ResponseWatch::new(&peer.account, unread_timeout);
    while timeout_at(watch.next_check(), progress.freed.notified()).await.is_err() {
        let end = match watch.check(progress.sent_bytes.take()) {
            Verdict::Continue => continue,
            Verdict::Yield => StreamEnd::TooSlow,
            Verdict::Unread => StreamEnd::Unread,
        };
        stream.send_reset(Reason::CANCEL);
        return Ok(Some(end));
    }
    Ok(None)
}

impl Buf for ResponseData {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if let Some(progress) = &self.progress {
            progress.sent_bytes.update(|bytes| bytes + count);
        }
    }
}

impl Drop for ResponseData {
    fn drop(&mut self) {
        if let Some(progress) = &self.progress {
            progress.freed.notify_one();
        }
    }
}
