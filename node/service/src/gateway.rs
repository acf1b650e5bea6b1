//! Requests between regions.
//!
//! Any shard calls [`Gateway::call_region`], which picks a local gateway (`caller.rs`). That picks a gateway of the other
//! region (`outbound.rs`), which checks the pairing (`inbound.rs`) and runs a handler. Both choices fail
//! over (`failover.rs`), so a request may be delivered twice. Nothing here runs until the first call.

mod budget;
pub(crate) mod call;
mod caller;
mod departures;
mod failover;
mod inbound;
mod outbound;
mod release;
mod trust;

pub use budget::RegionBuffers;
pub use call::{CALL_TIMEOUT_MAX, MESSAGE_BYTES_MAX, Origin};

use crate::context::ShardContext;
use crate::transport::Encoder;
use budget::Budget;
use bytes::Bytes;
use call::{CallResult, PendingCalls};
use evenkeel_host::join::unless;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::ShardAddr;
use evenkeel_model::catalogue::pairing::{Pairings, PeerRegion};
use evenkeel_wire::message::{RegionError, RegionResponse, TrafficClass};
use evenkeel_wire::{Frame, encode};
use failover::Failover;
use release::Releases;
use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
/// How long a call waits for newer pairings before it is denied.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);
/// A gateway that has not reached its catalogue's leader for this long reports that it is isolated.
const ISOLATED_AFTER_S: u64 = 10;

/// The result of [`RegionLink::request`].
pub type LinkReply<'a> = Pin<Box<dyn Future<Output = Result<Frame, RegionError>> + 'a>>;

/// A gateway's connections to other regions: QUIC in production, lossy links in the simulator.
pub trait RegionLink {
    /// Sends a request at most once to the peer's gateway at `address`, which passes it to [`Gateway::serve_region`].
    /// Waits for as long as that gateway is reachable, and fails within a few seconds otherwise.
    fn request<'a>(
        &'a self,
        peer: &'a PeerRegion,
        address: &'a str,
        class: TrafficClass,
        request: Encoder<'a>,
    ) -> LinkReply<'a>;
}

/// A shard as a caller of other regions, and as a gateway to them.
pub struct Gateway<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ShardContext<D, R>>,
    link: RefCell<Option<Rc<dyn RegionLink>>>,
    local: Failover<ShardAddr>,
    remote: Failover<String>,
    outbound: Budget,
    inbound: Budget,
    pending: PendingCalls,
    releases: Releases,
    is_closed: Cell<bool>,
    closed: Notify,
}

impl<D: Disk, R: Runtime> Gateway<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        Self {
            link: RefCell::default(),
            local: Failover::default(),
            remote: Failover::default(),
            outbound: Budget::default(),
            inbound: Budget::default(),
            pending: PendingCalls::default(),
            releases: Releases::default(),
            is_closed: Cell::default(),
            closed: Notify::default(),
            context,
        }
    }

    /// Cancels all tasks.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.closed.notify_waiters();
        self.link.take();
    }

    /// Sets or removes this shard's connections to other regions.
    pub fn set_region_link(&self, link: Option<Rc<dyn RegionLink>>) {
        self.link.replace(link);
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
            let pairings = self.context.pairings().ok_or_else(not_loaded)?;
            let peer = table.map_or_else(|| pairings.require(region), |table| pairings.check(region, table));
            peer.map_err(RegionError::Denied)?;
            Ok(pairings)
        };
        match check() {
            Err(_) if self.context.node.directory.is_followed() => {
                self.context.runtime.within(REFRESH_TIMEOUT, self.context.node.directory.refresh()).await;
                check()
            }
            result => result,
        }
    }

    fn region_response(&self, request_id: u64, result: &CallResult) -> Bytes {
        let response = RegionResponse {
            error: result.as_ref().err().cloned(),
            is_isolated: self.context.node.directory.age_s() >= ISOLATED_AFTER_S,
            response: result.as_deref().unwrap_or_default(),
        };
        encode(&response, request_id, 0)
    }

    /// Runs a task that shutdown cancels and waits for.
    fn spawn_gateway_task(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let gateway = Rc::clone(self);
        let running = self.context.tasks.clone();
        let task = Box::pin(task);
        self.context.runtime.spawn(async move {
            if !gateway.is_closed.get() {
                unless(gateway.closed.notified(), task).await;
            }
            drop(running);
        });
    }
}
