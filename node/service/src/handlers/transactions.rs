//! Requests from transaction coordinators: routers, native clients and other cores.
//!
//! A transaction costs twice as much as its items alone. The prepare is charged in full; commit and abort are free.

use super::items::KeyRequest;
use super::ownership::owned_name;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use crate::session::Session;
use bytes::Bytes;
use evenkeel_admission::AccessKind;
use evenkeel_changes::transactions;
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::Units;
use evenkeel_model::item::stored_item_bytes;
use evenkeel_model::limits::TRANSACTION_ITEMS_MAX;
use evenkeel_model::units::{read_units, write_units};
use evenkeel_partition::Partition;
use evenkeel_wire::message::{Done, Finish, GetTogether, Prepare};
use evenkeel_wire::{Frame, Kind, RefusalCode, decode};

/// A prepare waits only briefly for room, because its other parts may hold locks.
const PREPARE_WAIT_MAX: std::time::Duration = std::time::Duration::from_millis(100);

fn twice(units: impl Iterator<Item = Units>) -> Units {
    let units: Units = units.sum();
    units + units
}

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn prepare(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let prepare = decode::<Prepare>(frame).map_err(malformed)?;
        let key = transactions::first_key(prepare)?;
        let asked = KeyRequest::new(&frame.header, &prepare.partition, &prepare.generation, key);
        self.counts.items_wanted((&prepare.partition).into());
        let owner = self.owner(&asked)?;
        let least = twice(prepare.actions.iter().map(|_| write_units(0)));
        if self.must_pace(&owner, &frame.header, least) {
            self.pace(&owner, &frame.header, least, PREPARE_WAIT_MAX).await?;
        }
        let bill = self.admit(session, &owner, AccessKind::Write, least).await?;
        let ask = async |owner: &Partition<D, R>| {
            self.check_prepared(session, Kind::Prepare, owner, prepare.transaction.into()).await?;
            let name = owned_name(session, (&prepare.request).into());
            Ok::<_, Rejection>(transactions::prepare_in(owner, prepare, name).await?)
        };
        let outcome = self.ask_owner(session, &asked, owner, ask).await?;
        let sizes = outcome.sizes();
        // No sizes means that it was already charged.
        if let Some(bill) = bill.filter(|_| !sizes.is_empty()) {
            bill.pay(key, twice(sizes.into_iter().map(write_units)));
        }
        Ok(reply(&frame.header, &outcome.answer()))
    }

    pub(super) async fn finish(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let finish = Finish::from(decode::<Finish>(frame).map_err(malformed)?);
        let asked = KeyRequest::new(&frame.header, finish.partition, finish.generation, finish.key);
        let owner = self.owner(&asked)?;
        let ask = async |owner: &Partition<D, R>| {
            self.check_prepared(session, Kind::Finish, owner, finish.transaction).await?;
            Ok::<_, Rejection>(transactions::finish_in(owner, &finish).await?)
        };
        self.ask_owner(session, &asked, owner, ask).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn get_together(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let wanted = decode::<GetTogether>(frame).map_err(malformed)?;
        if wanted.keys.len() > TRANSACTION_ITEMS_MAX {
            let message = format!("a transaction can read at most {TRANSACTION_ITEMS_MAX} items");
            return Err(Rejection::new(RefusalCode::Invalid, message));
        }
        let key = wanted.keys.first().map(|key| &key[..]).unwrap_or_default();
        let asked = KeyRequest::new(&frame.header, &wanted.partition, &wanted.generation, key);
        self.counts.items_wanted((&wanted.partition).into());
        let owner = self.owner(&asked)?;
        let least = twice(wanted.keys.iter().map(|_| read_units(0, true)));
        let bill = self.admit(session, &owner, AccessKind::Read, least).await?;
        let ask = async |owner: &Partition<D, R>| transactions::get_together_in(owner, wanted).await;
        let together = self.ask_owner(session, &asked, owner, ask).await?;
        if let Some(bill) = bill {
            let sizes = together.items.iter().map(|(_, item)| item.as_deref().map_or(0, stored_item_bytes));
            bill.pay(key, twice(sizes.map(|bytes| read_units(bytes, true))));
        }
        Ok(reply(&frame.header, &transactions::found(&together)))
    }
}
