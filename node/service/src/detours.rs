//! Passes on the requests of clients that cannot reach a leader.
//!
//! The leader authorizes, charges, audits and deduplicates such a request as the client's own. A request is passed on
//! only to a shard that has just responded, so a dead leader neither delays it nor makes its outcome unknown.

use crate::context::ShardContext;
use crate::limits::PEER_CALL_TIMEOUT;
use crate::mutants::DETOUR_DECLINED;
use crate::response::{Rejection, Response, reply};
use crate::session::{Principal, Session};
use crate::transport::seal;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::cold::{SortedMap, SortedSet};
use evenkeel_model::{NodeId, ShardAddr};
use evenkeel_partition::Job;
use evenkeel_wire::frame::{BODY_BYTES_MAX, open_exact};
use evenkeel_wire::message::{AskClock, Detour, Detoured, LocateNode, NodeLocation};
use evenkeel_wire::{Cause, Frame, Kind, Rule, decode};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// A destination in use is probed at this interval.
const PROBE_INTERVAL_NS: u64 = 100_000_000;
/// How long its response counts: longer than a client's backoff, and shorter than a client takes to give up on a shard.
const CONFIRMED_NS: u64 = 350_000_000;
/// No further request is passed on while this much is in flight. Heartbeats share the connection.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
/// Leaves room for the client's identity.
const REQUEST_BYTES_MAX: usize = BODY_BYTES_MAX - 4096;

/// A probe in flight holds a reference.
#[derive(Default)]
struct Destination {
    responded_ns: Cell<Option<u64>>,
}

fn declined(reason: String) -> Rejection {
    Rejection::new(Cause::Unsupported, reason)
}

/// The detours through one shard.
pub(crate) struct Detours<D: Disk, R: Runtime> {
    context: Rc<ShardContext<D, R>>,
    destinations: RefCell<SortedMap<ShardAddr, Rc<Destination>>>,
    in_flight_bytes: Cell<usize>,
}

impl<D: Disk, R: Runtime> Detours<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>) -> Self {
        Self { destinations: RefCell::default(), in_flight_bytes: Cell::default(), context }
    }

    /// Handles the first leg.
    pub(crate) async fn detour(&self, session: &Session, frame: &Frame) -> Response {
        let request = decode::<Detour>(frame)?;
        let to = ShardAddr::from(&request.to);
        let bytes = request.frame.len();
        // `Detoured` cannot name a console, which would pass for an administrator while enforcement is off.
        if session.principal.is_console
            || bytes > REQUEST_BYTES_MAX
            || !self.is_responding(to)
            || self.context.runtime.mutant_enabled(DETOUR_DECLINED)
        {
            return Err(declined(format!("cannot pass the request on to {to}")));
        }
        let in_flight = &self.in_flight_bytes;
        if in_flight.get() >= IN_FLIGHT_BYTES_MAX {
            return Err(declined(format!("too many requests are being passed on to {to}")));
        }
        in_flight.update(|total| total + bytes);
        let _end = scopeguard::guard((), |()| in_flight.update(|total| total - bytes));
        let Principal { is_router, is_admin, is_client, .. } = session.principal;
        let detoured = Detoured {
            is_router,
            is_admin,
            is_client,
            user: session.user_id().map(str::to_owned),
            fingerprint: session.fingerprint,
            address: session.address(),
            frame: &request.frame,
        };
        match self.context.transport.ask(to, &detoured).await {
            Ok(response) => Ok(seal(&response, frame.header.request_id).into()),
            Err(error) => Err(Rejection::new(Cause::OutcomeUnknown, error.to_string())),
        }
    }

    /// Whether a peer has answered a recent probe. Starts the next one if it is due.
    fn is_responding(&self, to: ShardAddr) -> bool {
        if !self.context.shard.is_peer(to) {
            return false;
        }
        let mut destinations = self.destinations.borrow_mut();
        let destination = destinations.entry(to).or_default();
        let age_ns = destination
            .responded_ns
            .get()
            .map_or(u64::MAX, |at_ns| self.context.runtime.now_ns().saturating_sub(at_ns));
        if age_ns >= PROBE_INTERVAL_NS && Rc::strong_count(destination) == 1 {
            let destination = destination.clone();
            let transport = self.context.transport.clone();
            let runtime = self.context.runtime.clone();
            self.context.runtime.spawn(async move {
                let response = transport.ask(to, &AskClock {}).await;
                destination.responded_ns.set(response.ok().map(|_| runtime.now_ns()));
            });
        }
        age_ns < CONFIRMED_NS + 2 * self.context.shard.round_trip_ns()
    }

    /// Handles the second leg.
    pub(crate) async fn detoured(&self, sender: &Session, frame: &Frame) -> Response {
        let detoured = decode::<Detoured>(frame)?;
        let mut request = open_exact(frame.body.slice_ref(&detoured.frame))
            .map_err(|error| Rejection::new(Cause::Invalid, error.to_string()))?;
        if !Kind::from_number(request.header.kind).is_some_and(|kind| self.may_forward(sender, kind)) {
            return Err(declined("this request needs a direct connection to the leader".to_owned()));
        }
        let is_router = detoured.is_router;
        let is_admin = detoured.is_admin;
        let is_client = detoured.is_client;
        let address = detoured.address.as_ref().map(|address| address.as_socket_addr());
        let client =
            Session::established(Principal { is_router, is_admin, is_client, ..Principal::default() })
                .with_peer(detoured.user.as_ref().map(ToString::to_string), address)
                .with_fingerprint(detoured.fingerprint.as_ref().copied());
        let at = address.map(|address| format!(" at {}", address.ip().to_canonical())).unwrap_or_default();
        let problem =
            format!("{}{at} cannot reach it, and sends through {}", client.caller(), sender.caller());
        self.context.shard.health().record(Job::Path, None, &Err::<(), _>(problem));
        request.header.request_id = frame.header.request_id;
        request.header.timeout_us = request.header.timeout_us.min(PEER_CALL_TIMEOUT.as_micros() as u64);
        let response = self.context.serve_one(client, request).await;
        response.map_err(|_| Rejection::new(Cause::OutcomeUnknown, "the leader is shutting down"))
    }

    /// A node gains no permission by naming a client. It may pass on what it could send itself, and changes of tables if
    /// it holds the catalogue.
    fn may_forward(&self, sender: &Session, kind: Kind) -> bool {
        match kind.rule() {
            _ if matches!(kind, Kind::Detour | Kind::Hello) => false,
            Rule::Anyone | Rule::Items | Rule::Monitor | Rule::RouterOrNode => true,
            Rule::Tables | Rule::Router | Rule::RouterOnly => {
                self.context.catalogue().iter().any(|holder| sender.principal.may_be(holder.node))
            }
            Rule::Admin | Rule::Node | Rule::Never => false,
        }
    }
}

/// Helps a client whose DNS fails or is stale.
pub(crate) fn locate_node<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let node = NodeId::from(&decode::<LocateNode>(frame)?.node);
    let paths = context.transport.paths().into_iter().filter(|path| path.to.node == node);
    let addresses: SortedSet<_> = paths.map(|path| path.address.to_canonical()).collect();
    Ok(reply(&frame.header, &NodeLocation { addresses: addresses.into_iter().collect() }))
}
