//! Orders that a shard carries out: those of other cores, and those of people to the control plane.

use super::GENERATION;
use super::calls::{Answer, Request, sealed};
use super::service::Service;
use crate::cluster::CLIENTS_TABLE;
use crate::items::{self, INDEXES, Items};
use crate::names::table_name;
use evenkeel_control::{CallError, Unfinished, orders};
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::SettingsChange;
use evenkeel_model::{KeyAttribute, KeySchema, KeyType, MemberId, NodeId, PartitionId};
use evenkeel_partition::ReadError;
use evenkeel_wire::decode;
use evenkeel_wire::message::{
    Billing, CreateFullTable, CreateTable, IndexChange, NodeChange, RenewDuties, UpdateFullTable, UpdateTable,
};
use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

/// How long a request for a table waits until that is done.
pub const TABLE_PATIENCE: Duration = Duration::from_secs(3);
/// How long an order to a leader waits for one.
const LEADER_PATIENCE: Duration = Duration::from_secs(1);

/// A table, as the control plane is asked for it.
pub fn asked_table(table: u32) -> CreateTable {
    let key = KeyAttribute { name: "id".to_owned(), key_type: KeyType::S };
    CreateTable {
        name: table_name(table),
        schema: KeySchema { partition: key, sort: None },
        billing: Billing::OnDemand,
        deletion_protection: false,
        tags: Vec::new(),
    }
}

impl Service {
    /// Does what another core asks.
    pub async fn carry_out(&self, request: Request) -> Answer {
        let unfinished = |result: Result<(), Unfinished>| {
            Answer::Order(result.map_err(|unfinished| unfinished.at(self.identity.own)))
        };
        match request {
            Request::Make { store, .. } | Request::Begin { store, .. } if store != self.identity.store => {
                self.done(Err("the disk of this node is not the one it is known by"))
            }
            Request::Make { partition, member, row, .. } => {
                let made = orders::make_member(&self.shard, partition, &row, member).await;
                if made.is_ok() && partition == PartitionId::CATALOGUE {
                    self.start_control();
                    self.start_keeper();
                }
                if made.is_ok() {
                    self.note_founder(partition, member.id);
                }
                self.done(made)
            }
            Request::Drop(order) => {
                let dropped =
                    self.shard.drop_partition(order.partition, order.generation, order.member).await;
                if order.partition == PartitionId::CATALOGUE {
                    self.start_keeper();
                }
                self.done(dropped)
            }
            Request::Replace(order) => unfinished(self.succession.replace(&order)),
            Request::Grow(order) => unfinished(self.succession.grow(&order)),
            Request::PassLead(order) => unfinished(self.succession.pass_lead(&order)),
            Request::Split(order) => {
                let whole = self.local(order.partition);
                if whole.is_some_and(|whole| !whole.transactions().open_transactions().is_empty()) {
                    self.outbox.note("split waited for a transaction");
                }
                let parted = orders::split_partition(&self.shard, &order, LEADER_PATIENCE).await;
                Answer::Parted(parted.map_err(|unfinished| unfinished.at(self.identity.own)))
            }
            Request::TakeBack(asked) => unfinished(self.succession.take_back(&asked)),
            Request::Renew(order) => {
                self.done(orders::renew_settings(&self.shard, &order, LEADER_PATIENCE).await)
            }
            Request::RenewDuties { partition, generation, row } => {
                let order = RenewDuties { partition, generation, row: &row };
                self.done(orders::renew_duties(&self.shard, &order, LEADER_PATIENCE).await)
            }
            Request::Feed(asked) => {
                let (place, state) = (self.identity.own, orders::feed_state(&self.shard, &asked));
                let refused = |error: ReadError| CallError::Refused { place, message: error.to_string() };
                Answer::Feed(state.map_err(refused))
            }
            Request::Describe(question) => {
                let state = orders::member_state(&self.shard, question.partition, question.generation);
                Answer::Member(state)
            }
            Request::Row(partition) => Answer::Row(self.members.row_here(partition).await),
            Request::Register(message) => Answer::Registered(self.take_in(&message).await),
            Request::Rejoin(message) => match self.rejoin(&message).await {
                true => self.done(Ok::<(), &str>(())),
                false => self.done(Err("members there are being replaced")),
            },
            Request::Report(report) => Answer::Told(self.hear(&report).await),
            Request::Compare(question) => Answer::Compared(self.compare(&question).await),
            Request::Led(question) => {
                Answer::Led(self.identity.led.answer(question, |mistake| self.runtime.errs(mistake)))
            }
            Request::Latest => Answer::Latest(self.members.latest_here().await),
            Request::Archive(order) => Answer::Order(self.archive_up_to(&order).await),
            Request::Begin { row, source, .. } => Answer::Order(self.begin_with_content(&row, &source)),
            Request::ArchiveState => Answer::Archive(self.archive_state()),
            Request::Find { name, id, key, is_for_client } => {
                Answer::Owner(self.find(&name, id, &key, is_for_client).await)
            }
            Request::Far(frame) => self.hear_message(&frame).await,
        }
    }

    fn done<E: Display>(&self, result: Result<(), E>) -> Answer {
        let place = self.identity.own;
        Answer::Order(result.map_err(|error| CallError::Refused { place, message: error.to_string() }))
    }

    /// Has the control plane make a table, if it runs here. That of clients does all that its items are made for.
    pub fn make_table(&self, table: u32, items: Option<&Items>) {
        let Some(control) = self.control() else { return };
        let mut asked = asked_table(table);
        let duties = items.filter(|_| table == CLIENTS_TABLE).map(|items| items.duties().encode());
        // Whoever wants the table looks for it in the catalogue.
        self.runtime.spawn(async move {
            let Some(duties) = duties else {
                let frame = sealed(&asked);
                let asked = decode::<CreateTable>(&frame).expect("encoded on the line above");
                let _ = control.create_table(asked, SettingsChange::default(), TABLE_PATIENCE).await;
                return;
            };
            asked.schema = items::schema();
            let (settings, billings) = (SettingsChange::default(), Vec::new());
            let asked = CreateFullTable { table: asked, settings, duties: &duties, billings };
            let frame = sealed(&asked);
            let asked = decode::<CreateFullTable>(&frame).expect("encoded on the line above");
            let _ = control.create_full_table(asked, TABLE_PATIENCE).await;
        });
    }

    /// Has the control plane make the ledger of transactions, if it runs here.
    pub fn make_ledger(&self) {
        let Some(control) = self.control() else { return };
        self.runtime.spawn(async move {
            let _ = control.make_ledger(TABLE_PATIENCE).await;
        });
    }

    /// Has the control plane make the second index of the clients' table or delete it, if it runs here.
    pub fn change_index(&self, is_made: bool) {
        let Some(control) = self.control() else { return };
        let index = match is_made {
            true => IndexChange::Create(items::index(1).encode()),
            false => IndexChange::Delete(INDEXES[1].to_owned()),
        };
        let change = UpdateTable { name: table_name(CLIENTS_TABLE), ..UpdateTable::default() };
        let asked = UpdateFullTable { change, index: Some(index), ..UpdateFullTable::default() };
        self.runtime.spawn(async move {
            let frame = sealed(&asked);
            let asked = decode::<UpdateFullTable>(&frame).expect("encoded on the line above");
            let _ = control.update_full_table(asked, TABLE_PATIENCE).await;
        });
    }

    /// Has the control plane change the life of a node, if it runs here.
    pub fn change_node(&self, node: NodeId, change: NodeChange) {
        let Some(control) = self.control() else { return };
        self.runtime.spawn(async move {
            let _ = control.change_node(node, change).await;
        });
    }

    /// Carries out an order that was on its way for long.
    pub fn drop_member(&self, partition: PartitionId, member: MemberId) {
        let shard = Rc::clone(&self.shard);
        let generation = self.local(partition).map_or(GENERATION, |here| here.row().generation);
        self.runtime.spawn(async move {
            let _ = shard.drop_partition(partition, generation, Some(member)).await;
        });
    }

    /// Has the control plane delete a table, if it runs here.
    pub fn delete_table(&self, table: u32) {
        let Some(control) = self.control() else { return };
        self.runtime.spawn(async move {
            let _ = control.delete_table(&table_name(table), TABLE_PATIENCE).await;
        });
    }
}
