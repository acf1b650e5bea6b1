//! Requests from transaction coordinators: routers, native clients and other cores.
//!
//! A transaction costs twice as much as its items alone. The prepare is charged in full; commit and abort are free.

use super::items::Items;
use super::ownership::{check_prepared, owned_name};
use crate::budget::Permit;
use crate::item_request::KeyRequest;
use crate::response::{Rejection, Response, reply};
use crate::session::Session;
use evenkeel_admission::AccessKind;
use evenkeel_changes::transactions;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Units;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::TRANSACTION_ITEMS_MAX;
use evenkeel_model::units::{read_units, write_units};
use evenkeel_partition::{Partition, WriteClass};
use evenkeel_wire::message::{Done, Finish, GetTogether, Prepare};
use evenkeel_wire::{Cause, Frame, Kind, decode};

fn twice(units: impl Iterator<Item = Units>) -> Units {
    let units: Units = units.sum();
    units + units
}

impl<D: Disk, R: Runtime> Items<D, R> {
    pub(super) async fn prepare(&self, session: &Session, frame: &Frame, permit: &Permit) -> Response {
        let prepare = decode::<Prepare>(frame)?;
        let key = transactions::first_key(prepare)?;
        let target = KeyRequest::new(&frame.header, &prepare.partition, &prepare.generation, key);
        self.context.counts.count_access((&prepare.partition).into());
        let owner = self.context.owner(&target)?;
        let least = twice(prepare.actions.iter().map(|_| write_units(0)));
        let hint = prepare.hint(frame);
        // A router also cancels calls that were throttled. That writes no item.
        let is_cancel = hint.is_some_and(|hint| hint.cancels) && !session.is_native();
        let class = if is_cancel { WriteClass::Exempt } else { WriteClass::Prepare };
        let arrived_ns = permit.arrived_ns().unwrap_or_else(|| self.context.runtime.now_ns());
        let mut ticket = self.admission.ticket(class, &frame.header, least, arrived_ns);
        let passed = self.admission.pass_gate(&owner, &mut ticket).await;
        passed.map_err(|error| self.admission.gate_rejection(session, &owner, error))?;
        let charge = if is_cancel {
            None
        } else {
            self.admission.admit(session, &owner, AccessKind::Write, least, None).await?
        };
        let call = async |owner: &Partition<D, R>| {
            let programs = prepare.actions.iter().flat_map(|action| [&action.program, &action.condition]);
            let program_bytes = programs.filter_map(|program| program.as_deref()).map(<[u8]>::len).sum();
            self.context.shard.take_turn_for_program(program_bytes).await;
            check_prepared(&self.context, session, Kind::Prepare, owner, prepare.transaction.into()).await?;
            let name = owned_name(session, (&prepare.request).into());
            Ok::<_, Rejection>(transactions::prepare_in(owner, prepare, name, hint).await?)
        };
        let outcome = self.context.call_owner(&target, owner, call).await?;
        let sizes = outcome.sizes();
        permit.record_items(sizes.iter().sum());
        // No sizes means that it was already charged.
        if let Some(charge) = charge.filter(|_| !sizes.is_empty()) {
            charge.settle(key, twice(sizes.into_iter().map(write_units)));
        }
        Ok(reply(&frame.header, &outcome.answer()))
    }

    pub(super) async fn finish(&self, session: &Session, frame: &Frame) -> Response {
        let finish = Finish::from(decode::<Finish>(frame)?);
        let target = KeyRequest::new(&frame.header, finish.partition, finish.generation, finish.key);
        let owner = self.context.owner(&target)?;
        let call = async |owner: &Partition<D, R>| {
            check_prepared(&self.context, session, Kind::Finish, owner, finish.transaction).await?;
            Ok::<_, Rejection>(transactions::finish_in(owner, &finish).await?)
        };
        self.context.call_owner(&target, owner, call).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn get_together(&self, session: &Session, frame: &Frame) -> Response {
        let wanted = decode::<GetTogether>(frame)?;
        if wanted.keys.len() > TRANSACTION_ITEMS_MAX {
            let message = format!("a transaction can read at most {TRANSACTION_ITEMS_MAX} items");
            return Err(Rejection::new(Cause::Invalid, message));
        }
        let key = wanted.keys.first().map(|key| &key[..]).unwrap_or_default();
        let target = KeyRequest::new(&frame.header, &wanted.partition, &wanted.generation, key);
        self.context.counts.count_access((&wanted.partition).into());
        let owner = self.context.owner(&target)?;
        let least = twice(wanted.keys.iter().map(|_| read_units(0, true)));
        let charge = self.admission.admit(session, &owner, AccessKind::Read, least, None).await?;
        let call = async |owner: &Partition<D, R>| transactions::transact_get_in(owner, wanted).await;
        let together = self.context.call_owner(&target, owner, call).await?;
        if let Some(charge) = charge {
            let sizes = together.items.iter().map(|(_, item)| item.as_deref().map_or(0, stored_item_bytes));
            charge.settle(key, twice(sizes.map(|bytes| read_units(bytes, true))));
        }
        Ok(reply(&frame.header, &transactions::found(&together)))
    }
}
