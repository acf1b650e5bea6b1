//! A call between regions, and its outcome.

use crate::transport::refusal_text;
use bytes::Bytes;
use evenkeel_model::ClusterId;
use evenkeel_model::cold::SortedMap;
use evenkeel_wire::message::{
    ArchivedCallRegion, CallRegion, PingRegion, RegionError, RegionResponse, TrafficClass,
};
use evenkeel_wire::{Frame, decode, encode};
use std::cell::{Cell, RefCell};
use std::time::Duration;
use tokio::sync::oneshot;

/// The largest inner request or response.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Long enough to get past a dead gateway on each side.
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The authenticated sender of a request, and the one table that the request may touch.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The sender's region.
    pub region: String,
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// A table name that the pairing allows. The table need not exist.
    pub table: String,
    /// Whether the pairing allows forwarded control-plane calls.
    pub forwarding: bool,
}

/// A request on its way.
#[derive(Clone)]
pub(super) struct Call {
    pub region: String,
    pub table: Option<String>,
    pub class: TrafficClass,
    pub timeout: Duration,
    pub request: Bytes,
}

impl Call {
    pub(super) fn ping(region: &str) -> Call {
        let request = encode(&PingRegion { region: region.to_owned() }, 0, 0);
        Call {
            region: region.to_owned(),
            table: None,
            class: TrafficClass::Control,
            timeout: PING_TIMEOUT,
            request,
        }
    }

    pub(super) fn read(call: &ArchivedCallRegion<'_>, frame: &Frame) -> Call {
        Call {
            region: call.region.to_string(),
            table: call.table.as_ref().map(ToString::to_string),
            class: (&call.class).into(),
            timeout: Duration::from_millis(call.timeout_ms.into()).min(CALL_TIMEOUT_MAX),
            request: detached(frame, &call.request),
        }
    }

    pub(super) fn message(&self) -> CallRegion<'_> {
        CallRegion {
            region: self.region.clone(),
            table: self.table.clone(),
            class: self.class,
            timeout_ms: self.timeout.as_millis() as u64,
            request: &self.request,
        }
    }

    pub(super) fn timed_out(&self) -> RegionError {
        RegionError::Unreachable(format!("region {} did not respond within {:?}", self.region, self.timeout))
    }
}

/// A part of a frame that may be kept for long. A small one is copied, because it would pin a whole receive buffer.
pub(super) fn detached(frame: &Frame, part: &[u8]) -> Bytes {
    const COPIED_BYTES_MAX: usize = 64 << 10;
    if part.len() <= COPIED_BYTES_MAX { Bytes::copy_from_slice(part) } else { frame.body.slice_ref(part) }
}

/// An encoded inner response, or why there is none.
pub(super) type CallResult = Result<Bytes, RegionError>;

/// The outcome of a call through one gateway.
pub(super) struct Attempt {
    pub result: CallResult,
    pub is_isolated: bool,
}

impl Attempt {
    pub(super) fn failed(error: RegionError) -> Attempt {
        Attempt { result: Err(error), is_isolated: false }
    }

    pub(super) fn read(frame: &Frame) -> Attempt {
        let Ok(response) = decode::<RegionResponse>(frame) else {
            return Attempt::failed(RegionError::Unreachable(refusal_text(frame)));
        };
        let result = match response.error.as_ref() {
            Some(error) => Err(error.into()),
            None => Ok(detached(frame, &response.response)),
        };
        Attempt { result, is_isolated: response.is_isolated }
    }
}

pub(super) fn check_size(message: &[u8]) -> Result<(), RegionError> {
    let bytes = message.len();
    (bytes <= MESSAGE_BYTES_MAX).then_some(()).ok_or_else(|| {
        RegionError::Denied(format!(
            "a message of {bytes} bytes exceeds the limit between regions, {MESSAGE_BYTES_MAX}"
        ))
    })
}

pub(super) type PendingResult = oneshot::Receiver<CallResult>;

/// The calls that are between two polls, by ticket.
#[derive(Default)]
pub(super) struct PendingCalls {
    pub(super) calls: RefCell<SortedMap<u64, PendingResult>>,
    pub(super) issued: Cell<u64>,
}
