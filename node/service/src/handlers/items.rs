//! Item request handlers.
//!
//! A follower redirects to the leader. If there is no leader, a request waits here for one as long as
//! its deadline allows. So an election costs each client one extra round trip and causes no retry storm.

use super::ownership::{check_ledger_read, check_ledger_write, is_user_in_ledger};
use super::retries::unless_applied;
use crate::admission::{Admission, RequestCharge, cost};
use crate::budget::Permit;
use crate::context::ShardContext;
use crate::item_request::{KeyRequest, SizesWanted, WriteRequest, program_bytes};
use crate::mutants::{THROTTLED_WRITE_APPLIED, WRITE_NOT_CHARGED};
use crate::response::{Rejection, Response, bad_program, reply_to_read};
use crate::session::{Channel, Session};
use crate::write_queue::Ticket;
use evenkeel_admission::AccessKind;
use evenkeel_expression::SelectionView;
use evenkeel_host::containment::contain;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::units::read_units;
use evenkeel_partition::{Change, Partition, PendingWrites, WriteClass, WriteOptions};
use evenkeel_wire::kinds::ItemKind;
use evenkeel_wire::message::{Get, GetResponse};
use evenkeel_wire::{Frame, FrameHeader, Kind, decode};
use std::cell::Cell;
use std::rc::Rc;

/// Serves reads, writes and transactions.
pub(crate) struct Items<D: Disk, R: Runtime> {
    pub(super) context: Rc<ShardContext<D, R>>,
    pub(super) admission: Rc<Admission<D, R>>,
    /// The writes that wait to be chosen without a task.
    pub(crate) pending_writes: PendingWrites<D, R, WriteRecord>,
}

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, admission: Rc<Admission<D, R>>) -> Self {
        Self { pending_writes: PendingWrites::default(), context, admission }
    }

    pub(super) async fn get(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        self.context.shard.take_turn_for_program(program_bytes(frame)).await;
        let get = decode::<Get>(frame)?;
        let selection = SelectionView::check(get.hint(frame)).map_err(bad_program)?;
        let target = KeyRequest::new(&frame.header, &get.partition, &get.generation, &get.key);
        let target = KeyRequest { leader_only: get.consistent, ..target };
        self.context.counts.count_access(target.id);
        let owner = self.context.owner(&target)?;
        let units = read_units(0, target.leader_only);
        let charge = self.admission.admit(session, &owner, AccessKind::Read, units, None).await?;
        let read = async |owner: &Partition<D, R>| {
            if target.leader_only {
                owner.get(target.key).await
            } else {
                owner.get_eventual(target.key).await
            }
        };
        let is_stale = !get.consistent && self.check_stale(&owner, self.context.runtime.now_ns());
        let is_guarded = is_user_in_ledger(&self.context, session, &owner);
        let image = self.context.call_owner(&target, owner, read).await?;
        permit.record_items(image.as_deref().map_or(0, stored_item_bytes));
        if let Some(row) = image.as_deref().filter(|_| is_guarded) {
            check_ledger_read(&self.context, session, row)?;
        }
        if let Some(charge) = charge {
            let bytes = image.as_deref().filter(|item| !selection.omits(item)).map_or(0, stored_item_bytes);
            charge.settle(target.key, read_units(bytes, target.leader_only));
        }
        let item = contain(|| image.as_deref().map(|item| selection.apply(item)))?;
        Ok(reply_to_read(&frame.header, &GetResponse { item: item.as_deref() }, is_stale))
    }

    /// Whether an eventually consistent read of a replica must be flagged as stale. Counts it if so.
    #[inline]
    pub(super) fn check_stale(&self, owner: &Partition<D, R>, now_ns: u64) -> bool {
        let is_stale = owner.is_stale(now_ns);
        if is_stale {
            self.context.counts.stale_reads.update(|count| count + 1);
        }
        is_stale
    }

    /// Deletes free space, and the writes of nodes finish transactions, so neither waits for room.
    #[inline]
    pub(super) fn ticket(&self, session: &Session, request: &WriteRequest<'_>, arrived_ns: u64) -> Ticket {
        let is_exempt = matches!(request.change, Change::Delete) || session.principal.is_node;
        let class = if is_exempt { WriteClass::Exempt } else { WriteClass::Heavy };
        self.admission.ticket(class, request.target.header, request.units_min(), arrived_ns)
    }

    /// Runs the handler of an authorized request.
    pub(super) async fn execute(
        &self,
        session: &Session,
        kind: ItemKind,
        frame: &Frame,
        permit: &Permit,
    ) -> Response {
        match kind {
            ItemKind::Get => self.get(session, frame, permit).await,
            ItemKind::Put | ItemKind::Delete | ItemKind::Update => self.write(session, frame, permit).await,
            ItemKind::Range => self.range(session, frame, permit).await,
            ItemKind::RangeOfIndex => self.range_of_index(session, frame, permit).await,
            ItemKind::SearchVectors => Box::pin(self.search_vectors(session, frame)).await,
            ItemKind::Prepare => self.prepare(session, frame, permit).await,
            ItemKind::Finish => self.finish(session, frame).await,
            ItemKind::GetTogether => self.get_together(session, frame).await,
        }
    }

    pub(super) async fn write(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        self.context.shard.take_turn_for_program(program_bytes(frame)).await;
        let request = WriteRequest::decode(frame)?;
        let target = &request.target;
        let change = request.change;
        self.context.counts.count_access(target.id);
        let owner = self.context.owner(target)?;
        let options = request.options()?;
        let arrived_ns = permit.arrived_ns().unwrap_or_else(|| self.context.runtime.now_ns());
        let mut ticket = self.ticket(session, &request, arrived_ns);
        // No shortage delays the outcome of an earlier attempt.
        let options = WriteOptions { is_admitted: owner.is_new(&options), ..options };
        if options.is_admitted
            && let Err(error) = self.admission.pass_gate(&owner, &mut ticket).await
        {
            let rejection = self.admission.gate_rejection(session, &owner, error);
            return Box::pin(unless_applied(&self.context, &request, rejection)).await;
        }
        let stamped = if is_user_in_ledger(&self.context, session, &owner) {
            Box::pin(check_ledger_write(
                &self.context,
                session,
                Kind::from_number(frame.header.kind),
                &request,
            ))
            .await?
        } else {
            None
        };
        let change = stamped.as_deref().map_or(change, Change::Put);
        let units = request.units_min();
        let bill = match self.admission.admit(session, &owner, AccessKind::Write, units, None).await {
            // The router's earlier message may still arrive, so it would have to report an unknown outcome.
            Err(_) if request.is_resent() && !session.is_native() => None,
            Err(rejection) if self.context.runtime.mutant_enabled(THROTTLED_WRITE_APPLIED) => {
                Box::pin(owner.write(target.key, change, options)).await?;
                return Err(rejection);
            }
            Err(rejection) => {
                return Box::pin(unless_applied(&self.context, &request, rejection)).await;
            }
            Ok(bill) => bill,
        };
        let ticket = Cell::new(ticket);
        let write = async |owner: &Partition<D, R>| loop {
            match owner.write(target.key, change, options).await {
                Err(error) if error.shortage().is_some() && !session.principal.is_node => {
                    let owner = self.context.owner(target)?;
                    let mut waiting = ticket.get();
                    Box::pin(self.admission.pass_gate_again(&owner, &mut waiting, error)).await?;
                    ticket.set(waiting);
                }
                result => return Ok::<_, Rejection>(result?),
            }
        };
        let outcome = self.context.call_owner(target, owner, write).await?;
        permit.record_items(outcome.sizes().old.unwrap_or(0));
        if let Some((bill, units)) = bill.zip(cost(outcome.sizes()))
            && !self.context.runtime.mutant_enabled(WRITE_NOT_CHARGED)
        {
            bill.settle(target.key, units);
        }
        Ok(SizesWanted::new(&options).reply(target.header, &outcome))
    }
}

/// What is needed to respond to a proposed write. Its frame is not kept.
pub(crate) struct WriteRecord {
    pub(super) channel: Rc<dyn Channel>,
    pub(super) header: FrameHeader,
    pub(super) began_ns: u64,
    pub(super) charge: Option<RequestCharge>,
    pub(super) sizes: SizesWanted,
}
