//! Requests that run to completion as they arrive: look-ups, gets of items in memory, and writes up to their proposal.
//!
//! Each handler first checks, without any effect, that it will not have to wait. Otherwise it returns `None`, and the
//! request starts over as a task (`items.rs`). So do misrouted and unauthorized requests, and those whose response
//! would need a [permit](crate::budget) because the transport's buffers are full.

use super::items::{Items, WriteRecord};
use super::write_batch::Unpacked;
use crate::admission::cost;
use crate::item_request::{KeyRequest, SizesWanted, WriteRequest};
use crate::mutants::{THROTTLED_WRITE_APPLIED, WRITE_NOT_CHARGED};
use crate::response::Rejection;
use crate::session::Channel;
use evenkeel_admission::AccessKind;
use evenkeel_expression::SelectionView;
use evenkeel_host::containment::contain;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::{ReturnContent, stored_item_bytes};
use evenkeel_model::limits::ITEM_BYTES_MAX;
use evenkeel_model::units::read_units;
use evenkeel_partition::{AttemptKind, CompletedWrite, WriteOptions};
use evenkeel_wire::message::{Get, GetResponse};
use evenkeel_wire::{Frame, Kind, decode, encode_into};
use std::rc::Rc;

/// How far a request has come without a task.
pub(super) enum Served {
    /// Its response is queued.
    Done,
    Rejected(Rejection),
    /// It is a write that waits to be chosen.
    Proposed,
    /// It is a batch, whose writes are still to be served.
    Unpacked(Unpacked),
}

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(super) fn get_inline(&self, channel: &dyn Channel, frame: &Frame, began_ns: u64) -> Option<Served> {
        let get = decode::<Get>(frame).ok()?;
        let request = KeyRequest::new(&frame.header, &get.partition, &get.generation, &get.key);
        let owner = self.context.owner(&request).ok()?;
        let selection = SelectionView::check(get.hint(frame)).ok()?;
        owner.try_get(&get.key, get.consistent, |item| {
            let selected = match contain(|| item.map(|item| selection.apply(item))) {
                Ok(selected) => selected,
                Err(panicked) => return Some(Served::Rejected(panicked.into())),
            };
            if !channel.has_room(selected.as_deref().map_or(0, <[u8]>::len)) {
                return None;
            }
            let admitted = self.admission.try_admit(
                channel.session(),
                &owner,
                AccessKind::Read,
                read_units(0, get.consistent),
            )?;
            self.context.counts.count_access(request.id);
            match admitted {
                Ok(Some(charge)) => {
                    let bytes = item.filter(|item| !selection.omits(item)).map_or(0, stored_item_bytes);
                    charge.settle(&get.key, read_units(bytes, get.consistent))
                }
                Ok(None) => {}
                Err(rejection) => return Some(Served::Rejected(rejection)),
            }
            owner.count_request();
            let response = GetResponse { item: selected.as_deref() };
            channel.reply(&frame.header, &response, !get.consistent && self.check_stale(&owner, began_ns));
            Some(Served::Done)
        })?
    }

    pub(super) fn write_inline(
        &self,
        channel: &Rc<dyn Channel>,
        frame: &Frame,
        began_ns: u64,
    ) -> Option<Served> {
        let request = WriteRequest::decode(frame).ok()?;
        let session = channel.session();
        // Retries are rare, and have their own admission rule.
        let options = request.options().ok().filter(|options| options.attempt != AttemptKind::Retry)?;
        if [options.return_old, options.return_new].contains(&ReturnContent::Item)
            && !channel.has_room(ITEM_BYTES_MAX)
        {
            return None;
        }
        let ticket = self.ticket(session, &request, began_ns);
        let owner = self
            .context
            .owner(&request.target)
            .ok()
            .filter(|owner| self.admission.is_open(owner, &ticket, began_ns))?;
        let options = WriteOptions { is_admitted: true, ..options };
        let ready = owner.try_write(request.target.key, request.change, &options)?;
        let served =
            match self.admission.try_admit(session, &owner, AccessKind::Write, request.units_min())? {
                Ok(charge) => match ready.propose() {
                    Ok(write) => {
                        let channel = Rc::clone(channel);
                        let sizes = SizesWanted::new(&options);
                        let record = WriteRecord { channel, header: frame.header, began_ns, charge, sizes };
                        self.pending_writes.push(&owner, write, record);
                        Served::Proposed
                    }
                    Err(error)
                        if request.change.is_rejected_for_item(&error) || error.shortage().is_some() =>
                    {
                        return None;
                    }
                    Err(error) => match Rejection::from(error) {
                        rejection if rejection.is_redirect() => return None,
                        rejection => Served::Rejected(rejection),
                    },
                },
                Err(rejection) => {
                    if self.context.runtime.mutant_enabled(THROTTLED_WRITE_APPLIED) {
                        let _ = ready.propose();
                    }
                    Served::Rejected(rejection)
                }
            };
        // The rejection of a possible retry may have to be logged.
        if matches!(served, Served::Rejected(_)) && options.attempt.may_be_retry() {
            return None;
        }
        self.context.counts.count_access(request.target.id);
        Some(served)
    }

    /// The task that responds to proposed writes, until the service is drained. Dropping it drops their records.
    pub(crate) fn complete_writes(self: Rc<Self>) -> impl Future<Output = ()> {
        let items = Rc::clone(&self);
        let close = scopeguard::guard((), move |()| items.pending_writes.close());
        async move {
            self.pending_writes
                .run(&self.context.runtime, |record, write| self.complete_write(record, write))
                .await;
            drop(close);
        }
    }

    fn complete_write(&self, record: &mut WriteRecord, write: CompletedWrite<'_>) {
        let WriteRecord { channel, header, began_ns, charge, sizes } = record;
        let kind = Kind::from_number(header.kind);
        match write.result {
            Ok(written) => {
                assert!(written.slot.0 > 0, "only a logged write is acknowledged");
                if let Some((charge, units)) = charge.take().zip(cost(written.sizes))
                    && !self.context.runtime.mutant_enabled(WRITE_NOT_CHARGED)
                {
                    charge.settle(write.key, units);
                }
                let times = self.context.inline_write_times(*began_ns, write.proposed_ns, write.now_ns);
                sizes.with_response(written, |response| {
                    channel
                        .send_with(header, &|buffer| encode_into(buffer, response, header.request_id, times));
                });
            }
            Err(error) => {
                channel.send(header, self.context.response(channel.session(), header, Err(error.into())))
            }
        }
        self.context.counts.record_latency(kind, write.now_ns.saturating_sub(*began_ns));
        self.context.end_request(channel.session());
    }
}
