//! Requests between regions.
//!
//! Any shard calls [`Service::call_region`], which picks a local gateway (`caller.rs`). That picks a gateway of the other
//! region (`outbound.rs`), which checks the pairing (`inbound.rs`) and runs a handler (`dispatch.rs`). Both choices fail
//! over (`failover.rs`), so a request may be delivered twice. Nothing here runs until the first call.

mod budget;
mod caller;
mod dispatch;
mod failover;
mod inbound;
mod outbound;
mod trust;

pub use budget::RegionBuffers;

use crate::service::Service;
use crate::transport::{Encoder, refusal_text};
use budget::Budget;
use bytes::Bytes;
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::pairing::{Pairings, PeerRegion};
use evenkeel_model::{ClusterId, ShardAddr};
use evenkeel_wire::message::{
    ArchivedCallRegion, CallRegion, PingRegion, RegionError, RegionResponse, TrafficClass,
};
use evenkeel_wire::{Frame, decode, encode};
use failover::Failover;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The largest inner request or response.
pub const MESSAGE_BYTES_MAX: usize = 8 << 20;
/// The longest timeout of a call.
pub const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Long enough to get past a dead gateway on each side.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a call waits for newer pairings before it is denied.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// A gateway that has not reached its catalogue's leader for this long reports that it is isolated.
const ISOLATED_AFTER_S: u64 = 10;

/// The result of [`RegionLink::request`].
pub type LinkReply<'a> = Pin<Box<dyn Future<Output = Result<Frame, RegionError>> + 'a>>;

/// A gateway's connections to other regions: QUIC in production, lossy links in the simulator.
pub trait RegionLink {
    /// Sends a request at most once to the peer's gateway at `address`, which passes it to [`Service::serve_region`].
    /// Waits for as long as that gateway is reachable, and fails within a few seconds otherwise.
    fn request<'a>(
        &'a self,
        peer: &'a PeerRegion,
        address: &'a str,
        class: TrafficClass,
        request: Encoder<'a>,
    ) -> LinkReply<'a>;
}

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

/// A shard's state as a caller and as a gateway.
#[derive(Default)]
pub(crate) struct GatewayState {
    link: RefCell<Option<Rc<dyn RegionLink>>>,
    local: Failover<ShardAddr>,
    remote: Failover<String>,
    outbound: Budget,
    inbound: Budget,
    pending: outbound::PendingCalls,
    is_closed: Cell<bool>,
    closed: Notify,
}

impl GatewayState {
    /// Cancels all tasks.
    pub fn close(&self) {
        self.is_closed.set(true);
        self.closed.notify_waiters();
        self.link.take();
    }
}

/// A request on its way.
#[derive(Clone)]
struct Call {
    region: String,
    table: Option<String>,
    class: TrafficClass,
    timeout: Duration,
    request: Bytes,
}

impl Call {
    fn ping(region: &str) -> Call {
        let request = encode(&PingRegion { region: region.to_owned() }, 0, 0);
        Call {
            region: region.to_owned(),
            table: None,
            class: TrafficClass::Control,
            timeout: PING_TIMEOUT,
            request,
        }
    }

    fn read(call: &ArchivedCallRegion<'_>, frame: &Frame) -> Call {
        Call {
            region: call.region.to_string(),
            table: call.table.as_ref().map(ToString::to_string),
            class: (&call.class).into(),
            timeout: Duration::from_millis(call.timeout_ms.into()).min(CALL_TIMEOUT_MAX),
            request: detached(frame, &call.request),
        }
    }

    fn message(&self) -> CallRegion<'_> {
        CallRegion {
            region: self.region.clone(),
            table: self.table.clone(),
            class: self.class,
            timeout_ms: self.timeout.as_millis() as u64,
            request: &self.request,
        }
    }

    fn timed_out(&self) -> RegionError {
        RegionError::Unreachable(format!("region {} did not respond within {:?}", self.region, self.timeout))
    }
}

/// A part of a frame that may be kept for long. A small one is copied, because it would pin a whole receive buffer.
fn detached(frame: &Frame, part: &[u8]) -> Bytes {
    const COPIED_BYTES_MAX: usize = 64 << 10;
    if part.len() <= COPIED_BYTES_MAX { Bytes::copy_from_slice(part) } else { frame.body.slice_ref(part) }
}

/// An encoded inner response, or why there is none.
type CallResult = Result<Bytes, RegionError>;

/// The outcome of a call through one gateway.
struct Attempt {
    result: CallResult,
    is_isolated: bool,
}

impl Attempt {
    fn failed(error: RegionError) -> Attempt {
        Attempt { result: Err(error), is_isolated: false }
    }

    fn read(frame: &Frame) -> Attempt {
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

fn check_size(message: &[u8]) -> Result<(), RegionError> {
    let bytes = message.len();
    (bytes <= MESSAGE_BYTES_MAX).then_some(()).ok_or_else(|| {
        RegionError::Denied(format!(
            "a message of {bytes} bytes exceeds the limit between regions, {MESSAGE_BYTES_MAX}"
        ))
    })
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// The cluster's pairings, once they are loaded.
    pub fn pairings(&self) -> Option<Arc<Pairings>> {
        self.directory.get().map(|snapshot| snapshot.pairings.clone())
    }

    /// Sets or removes this shard's connections to other regions.
    pub fn set_region_link(&self, link: Option<Rc<dyn RegionLink>>) {
        self.gateway.link.replace(link);
    }

    /// The pairings, if they contain the region and allow the table. Denies only after a refresh, so that a new pairing
    /// works at once.
    pub(crate) async fn pairings_for(
        &self,
        region: &str,
        table: Option<&str>,
    ) -> Result<Arc<Pairings>, RegionError> {
        let check = || {
            let not_loaded =
                || RegionError::Unreachable("pairings are not loaded yet; retry shortly".to_owned());
            let pairings = self.pairings().ok_or_else(not_loaded)?;
            let peer = table.map_or_else(|| pairings.require(region), |table| pairings.check(region, table));
            peer.map_err(RegionError::Denied)?;
            Ok(pairings)
        };
        match check() {
            Err(_) if self.node.directory.is_followed() => {
                self.runtime.within(REFRESH_TIMEOUT, self.node.directory.refresh()).await;
                check()
            }
            result => result,
        }
    }

    fn region_response(&self, request_id: u64, result: &CallResult) -> Bytes {
        let response = RegionResponse {
            error: result.as_ref().err().cloned(),
            is_isolated: self.node.directory.age_s() >= ISOLATED_AFTER_S,
            response: result.as_deref().unwrap_or_default(),
        };
        encode(&response, request_id, 0)
    }

    /// Runs a task that shutdown cancels and waits for.
    fn spawn_gateway_task(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let (service, running, task) = (Rc::clone(self), self.keeping.clone(), Box::pin(task));
        self.runtime.spawn(async move {
            if !service.gateway.is_closed.get() {
                unless(service.gateway.closed.notified(), task).await;
            }
            drop(running);
        });
    }
}
