//! The bytes of a request body, from either version of HTTP.

use crate::account::Charge;
use bytes::Bytes;
use h2::RecvStream;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

pub trait Source: Body<Data = Bytes, Error: std::fmt::Display> + Unpin {
    /// Called while the reader takes no frames, because it waits for memory.
    fn poll_paused(&mut self, _: &mut Context<'_>) {}
}

pub enum RequestBody {
    Http1(Incoming),
    Http2(Http2Body),
}

/// The client may send more only when the reader asks for the next frame, by which time it has charged the last one.
pub struct Http2Body {
    stream: RecvStream,
    /// What has arrived while the reader was paused. It is copied, because each frame keeps a whole read buffer alive.
    arrived: Vec<u8>,
    error: Option<h2::Error>,
    unreleased_bytes: usize,
    _window: Charge,
}

impl Http2Body {
    /// `window` pays for what flow control lets the client send.
    pub fn new(stream: RecvStream, window: Charge) -> Http2Body {
        Http2Body { stream, arrived: Vec::new(), error: None, unreleased_bytes: 0, _window: window }
    }

    fn poll_data(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if let Some(error) = self.error.take() {
            return Poll::Ready(Some(Err(error)));
        }
        if self.unreleased_bytes > 0 {
            self.stream.flow_control().release_capacity(std::mem::take(&mut self.unreleased_bytes))?;
        }
        let data = if self.arrived.is_empty() {
            ready!(self.stream.poll_data(context)?)
        } else {
            Some(std::mem::take(&mut self.arrived).into())
        };
        self.unreleased_bytes = data.as_ref().map_or(0, Bytes::len);
        Poll::Ready(data.map(Ok))
    }
}

impl Source for RequestBody {
    fn poll_paused(&mut self, context: &mut Context<'_>) {
        let RequestBody::Http2(body) = self else { return };
        while body.error.is_none() {
            match body.stream.poll_data(context) {
                Poll::Ready(Some(Ok(data))) => body.arrived.extend_from_slice(&data),
                Poll::Ready(Some(Err(error))) => body.error = Some(error),
                // Trailers are neither used nor charged.
                Poll::Ready(None) => return drop(body.stream.poll_trailers(context)),
                Poll::Pending => return,
            }
        }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            RequestBody::Http1(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            RequestBody::Http2(body) => body.poll_data(context).map_ok(Frame::data).map_err(Into::into),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            RequestBody::Http1(body) => body.is_end_stream(),
            RequestBody::Http2(body) => {
                body.arrived.is_empty() && body.error.is_none() && body.stream.is_end_stream()
            }
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            RequestBody::Http1(body) => body.size_hint(),
            RequestBody::Http2(_) => SizeHint::default(),
        }
    }
}
