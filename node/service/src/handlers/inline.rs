//! Requests that run to completion as they arrive: look-ups, gets of items in memory, and writes up to their proposal.
//!
//! Each handler first checks, without any effect, that it will not have to wait. Otherwise it returns `None`, and the
//! request starts over as a task (`items.rs`). So do malformed, misrouted and unauthorized requests.

use super::admission::{RequestCharge, cost};
use super::items::{KeyRequest, WriteRequest};
use crate::lookups;
use crate::mutants::{THROTTLED_WRITE_APPLIED, WRITE_NOT_CHARGED};
use crate::response::{Rejection, SizesWanted};
use crate::service::Service;
use crate::session::Channel;
use evenkeel_admission::AccessKind;
use evenkeel_control::DropGuard;
use evenkeel_expression::SelectionView;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::read_units;
use evenkeel_partition::CompletedWrite;
use evenkeel_wire::message::{Get, GetResponse, LOOKUPS_UNAWAITED_US};
use evenkeel_wire::{Frame, FrameHeader, Kind, RefusalCode, decode};
use std::rc::Rc;

/// How far a request has come without a task.
pub(super) enum Served {
    /// Its response is queued.
    Done,
    /// It is to be rejected.
    Rejected(Rejection),
    /// It is a write that waits to be chosen.
    Proposed,
}

/// What is needed to respond to a proposed write. Its frame is not kept.
pub(crate) struct WriteRecord {
    channel: Rc<dyn Channel>,
    header: FrameHeader,
    began_ns: u64,
    charge: Option<RequestCharge>,
    sizes: SizesWanted,
}

impl<D: Disk, R: Runtime> Service<D, R> {
    /// Serves a request, unless it needs a task.
    pub(super) fn serve_inline(
        &self,
        channel: &Rc<dyn Channel>,
        kind: Option<Kind>,
        frame: &Frame,
        began_ns: u64,
    ) -> Option<Served> {
        if let Err(rejection) = channel.session().check(kind) {
            return Some(Served::Rejected(rejection));
        }
        match kind? {
            kind @ (Kind::Get | Kind::Put | Kind::Delete | Kind::Update)
                if !self.is_allowed(channel.session(), kind, frame) =>
            {
                None
            }
            _ if self.audited_access(channel.session(), frame).is_some() => None,
            Kind::Get => self.get_inline(&**channel, frame),
            Kind::Put | Kind::Delete | Kind::Update => self.write_inline(channel, frame, began_ns),
            // The client then prefers other servers. Look-ups that it waits for are still answered.
            Kind::LookUps
                if self.slowness.sheds_lookups.get() && frame.header.timeout_us == LOOKUPS_UNAWAITED_US =>
            {
                Some(Served::Rejected(Rejection::new(
                    RefusalCode::Overloaded,
                    "this metadata server is slow",
                )))
            }
            Kind::LookUps => {
                let map_updater = self.map_for(channel.session())?;
                lookups::look_up_inline(&map_updater, &**channel, frame, &self.counts.look_ups)
                    .then_some(Served::Done)
            }
            // Requests may follow in the same batch.
            Kind::Hello => {
                Some(self.hello(channel.session(), frame).map_or_else(Served::Rejected, |welcome| {
                    channel.send(&frame.header, welcome);
                    Served::Done
                }))
            }
            _ => None,
        }
    }

    fn get_inline(&self, channel: &dyn Channel, frame: &Frame) -> Option<Served> {
        let get = decode::<Get>(frame).ok()?;
        let request = KeyRequest::new(&frame.header, &get.partition, &get.generation, &get.key);
        let owner = self.owner(&request).ok()?;
        let selection = SelectionView::check(get.hint(frame)).ok()?;
        owner.try_get(&get.key, get.consistent, |item| {
            let admitted =
                self.try_admit(channel.session(), &owner, AccessKind::Read, read_units(0, get.consistent))?;
            self.counts.items_wanted(request.id);
            match admitted {
                Ok(Some(charge)) => {
                    let bytes = item.filter(|item| !selection.omits(item)).map_or(0, stored_item_bytes);
                    charge.pay(&get.key, read_units(bytes, get.consistent))
                }
                Ok(None) => {}
                Err(rejection) => return Some(Served::Rejected(rejection)),
            }
            owner.count_request();
            channel.reply(
                &frame.header,
                &GetResponse { item: item.map(|item| selection.apply(item)).as_deref() },
            );
            Some(Served::Done)
        })?
    }

    fn write_inline(&self, channel: &Rc<dyn Channel>, frame: &Frame, began_ns: u64) -> Option<Served> {
        let (request, session) = (WriteRequest::decode(frame).ok()?, channel.session());
        // Retries are rare, and have their own admission rule.
        let options = request.options().ok().filter(|options| !options.is_repeated)?;
        let owner =
            self.owner(&request.target).ok().filter(|owner| !self.is_paced(session, owner, &request))?;
        let ready = owner.try_write(request.target.key, request.change, &options)?;
        let served = match self.try_admit(session, &owner, AccessKind::Write, request.units_min())? {
            Ok(charge) => match ready.propose().map_err(Rejection::from) {
                Ok(write) => {
                    let (channel, sizes) = (Rc::clone(channel), SizesWanted::new(session, &options));
                    let record = WriteRecord { channel, header: frame.header, began_ns, charge, sizes };
                    self.pending_writes.push(&owner, write, record);
                    Served::Proposed
                }
                Err(rejection) if rejection.is_elsewhere() => return None,
                Err(rejection) => Served::Rejected(rejection),
            },
            Err(rejection) => {
                if self.runtime.mutant_enabled(THROTTLED_WRITE_APPLIED) {
                    let _ = ready.propose();
                }
                Served::Rejected(rejection)
            }
        };
        self.counts.items_wanted(request.target.id);
        Some(served)
    }

    /// The task that responds to proposed writes, until the service is drained. Dropping it drops their records.
    pub(crate) fn complete_writes(self: Rc<Self>) -> impl Future<Output = ()> {
        let service = Rc::clone(&self);
        let close = DropGuard(move || service.pending_writes.close());
        async move {
            self.pending_writes.run(&self.runtime, |record, write| self.complete_write(record, write)).await;
            drop(close);
        }
    }

    fn complete_write(&self, record: &mut WriteRecord, write: CompletedWrite<'_>) {
        let WriteRecord { channel, header, began_ns, charge, sizes } = record;
        let kind = Kind::from_number(header.kind);
        match write.result {
            Ok(written) => {
                if let Some((charge, units)) = charge.take().zip(cost(written.sizes))
                    && !self.runtime.mutant_enabled(WRITE_NOT_CHARGED)
                {
                    charge.pay(write.key, units);
                }
                sizes.with_response(written, |response| channel.reply(header, response));
            }
            Err(error) => channel.send(header, self.response(kind, header, Err(error.into()))),
        }
        self.counts.record_latency(kind, write.now_ns.saturating_sub(*began_ns));
        self.end_request(channel.session());
    }
}
