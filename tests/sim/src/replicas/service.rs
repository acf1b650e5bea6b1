//! What a shard does besides keeping its partitions, as `node/server` has it do: it registers its node, has lost
//! members replaced, changes the members of the groups that it leads, reports, and runs the control plane if it holds
//! the catalogue.

use super::archive::Kept;
use super::calls::{Answer, Calls, Request};
use super::members::Shards;
use super::metadata::LocalKeeper;
use super::watching::Addressed;
use super::{GENERATION, Local, LocalEngine, LocalShard, RETRY};
use crate::cluster::Outbox;
use crate::swarm::News;
use evenkeel_control::joining::{self, Registration};
use evenkeel_control::metadata::LedGroups;
use evenkeel_control::reporting::{self, Reporter, Told};
use evenkeel_control::{
    Control, ControlError, ControlParts, Nodes, Succession, see_to_strangers, stand_in_for_failed,
};
use evenkeel_host::Runtime;
use evenkeel_host::memory::{MemoryDisk, TestRuntime};
use evenkeel_model::catalogue::PartitionRow;
use evenkeel_model::{NodeId, PartitionId, Place, Seat, ShardId, encode_item};
use evenkeel_partition::{ReadError, Redirect};
use evenkeel_storage::Uncut;
use evenkeel_wire::message::{RegisterNode, Rejoin, ShardReport};
use evenkeel_wire::{decode, encode, frame};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may be down before its copies are made on others. Much shorter than usual, so that it happens.
const REPLACE_AFTER: Duration = Duration::from_secs(3);
/// What every shard says it may still store.
const FREE_BYTES: u64 = 32 << 20;

/// Who a shard is, and whom it knows at the start.
pub struct Identity {
    pub own: Place,
    /// The number by which its node's disk is known.
    pub store: u128,
    /// The node whose place its own node has taken.
    pub replaces: Option<NodeId>,
    /// The members of the catalogue that a configuration names.
    pub founders: Vec<Seat>,
    pub nodes: Rc<Nodes>,
    /// What its own node leads.
    pub led: Arc<LedGroups>,
    /// Whether the configuration lists it as a metadata server.
    pub serves_metadata: bool,
    pub news: News,
}

/// One shard's service.
pub struct Service {
    pub shard: Rc<LocalShard>,
    pub engine: LocalEngine,
    /// What sends the log to an archive, if one is kept.
    pub archive: Option<Kept>,
    pub calls: Rc<Calls>,
    /// The way to members on other shards.
    pub members: Rc<Shards>,
    /// What changes the members of the groups that are led here.
    pub succession: Rc<Succession<MemoryDisk, TestRuntime>>,
    pub identity: Identity,
    pub runtime: TestRuntime,
    /// Drawn at random at the start.
    incarnation: u64,
    pub outbox: Outbox<Addressed>,
    /// The control plane, on shards that hold the catalogue.
    control: RefCell<Option<Rc<Control>>>,
    /// The map of all partitions, on shards that serve metadata or hold the catalogue.
    pub keeper: RefCell<Option<Rc<LocalKeeper>>>,
    /// Whether the metadata server here has ended, while the shard goes on.
    pub has_ended: Cell<bool>,
    /// What an earlier life has split and left whole on the disk, and this one has not begun to cut.
    pub uncut: RefCell<Vec<Uncut>>,
}

impl Service {
    pub fn new(
        identity: Identity,
        shard: Rc<LocalShard>,
        engine: LocalEngine,
        archive: Option<Kept>,
        runtime: TestRuntime,
        outbox: Outbox<Addressed>,
    ) -> Service {
        let (own, nodes) = (identity.own, Rc::clone(&identity.nodes));
        let calls = Rc::new(Calls::new(own, Rc::clone(&nodes), runtime.clone(), outbox.clone()));
        let members = Rc::new(Shards {
            own,
            shard: Rc::clone(&shard),
            calls: Rc::clone(&calls),
            nodes: Rc::clone(&nodes),
            outbox: outbox.clone(),
            news: identity.news,
            keeper: RefCell::default(),
            guide: Cell::default(),
            awaited: RefCell::default(),
        });
        let succession =
            Rc::new(Succession::new(runtime.clone(), Rc::clone(&shard), members.clone(), nodes, own));
        let (incarnation, control, keeper) = (runtime.random(), RefCell::default(), RefCell::default());
        let uncut = RefCell::new(engine.uncut());
        Service {
            shard,
            engine,
            archive,
            calls,
            members,
            succession,
            identity,
            runtime,
            incarnation,
            outbox,
            control,
            keeper,
            has_ended: Cell::default(),
            uncut,
        }
    }

    /// Founds the catalogue, if this shard should hold it.
    pub async fn found(&self) {
        let founders = &self.identity.founders;
        let Some(&founder) = founders.iter().find(|founder| founder.place == self.identity.own) else {
            return;
        };
        let row = PartitionRow::catalogue(founders.clone());
        let stored = encode_item(&row.to_attributes());
        while self.shard.create_member(row.id, &stored, founders, founder.into()).await.is_err() {
            self.outbox.note("creation refused");
            self.runtime.sleep(RETRY).await;
        }
    }

    /// The member of a partition that is here, in whatever life of the partition.
    pub fn local(&self, id: PartitionId) -> Option<Rc<Local>> {
        self.shard.partitions().into_iter().find(|partition| partition.row().id == id)
    }

    /// Begins everything that goes on by itself.
    pub fn begin(self: &Rc<Self>) {
        self.start_control();
        self.start_keeper();
        let service = Rc::clone(self);
        self.runtime.spawn(async move { service.note_led().await });
        if self.identity.own.shard == ShardId(0) {
            let service = Rc::clone(self);
            self.runtime.spawn(async move { service.register().await });
        }
        let service = Rc::clone(self);
        self.runtime.spawn(async move {
            let service = &*service;
            joining::replace_lost(&service.runtime, &service.shard, || service.is_seen_to()).await;
        });
        let service = Rc::clone(self);
        self.runtime.spawn(async move { service.report().await });
        let succession = Rc::clone(&self.succession);
        self.runtime.spawn(async move { stand_in_for_failed(&succession).await });
        let succession = Rc::clone(&self.succession);
        self.runtime.spawn(async move { see_to_strangers(&succession).await });
    }

    /// Sets the control plane to work if this shard holds the catalogue. If a new member has taken the place of one
    /// that was replaced, the control plane beside that one ends.
    pub fn start_control(&self) {
        let partition = self.shard.serving(PartitionId::CATALOGUE, GENERATION);
        let Some(partition) = partition else { return };
        let former = self.control.borrow().clone();
        if former.as_ref().is_some_and(|former| former.is_beside(&partition)) {
            return;
        }
        former.into_iter().for_each(|former| former.close());
        let parts = ControlParts {
            runtime: self.runtime.clone(),
            shard: Rc::clone(&self.shard),
            members: self.members.clone(),
            succession: Rc::clone(&self.succession),
            nodes: Rc::clone(&self.identity.nodes),
            own: self.identity.own,
            cluster: evenkeel_model::ClusterId(1),
            replace_after: Box::new(|| REPLACE_AFTER),
        };
        let control = Rc::new(Control::new(parts, partition));
        self.runtime.spawn(Rc::clone(&control).run());
        self.control.replace(Some(control));
    }

    /// The control plane beside the member of the catalogue that is here.
    pub fn control(&self) -> Option<Rc<Control>> {
        let partition = self.shard.serving(PartitionId::CATALOGUE, GENERATION)?;
        self.control.borrow().clone().filter(|control| control.is_beside(&partition))
    }

    /// The shards that hold the catalogue, as far as this one knows.
    fn holders(&self) -> Vec<Place> {
        let here = self.shard.serving(PartitionId::CATALOGUE, GENERATION);
        // One that was replaced knows less than the map of the nodes.
        let members = here.map(|here| (here.member(), here.redirect().members));
        match members.filter(|(own, members)| members.configuration.contains(*own)) {
            Some((_, members)) => members.places,
            None => self.identity.nodes.holders(),
        }
    }

    async fn register(&self) {
        let Identity { own, store, replaces, nodes, .. } = &self.identity;
        let node = nodes.get(own.node).expect("a configuration lists the node itself");
        let message = &RegisterNode { node, store: *store, replaces: *replaces };
        let ask = |place: Place| async move {
            if place == *own {
                return self.take_in(message).await;
            }
            match self.calls.ask(place, Request::Register(message.clone())).await {
                Ok(Answer::Registered(registration)) => registration,
                Ok(other) => panic!("not an answer to a registration: {other:?}"),
                Err(_) => Registration::Silent,
            }
        };
        let registered = joining::register(&self.runtime, *own, || self.holders(), ask, |_| {}).await;
        if let Err(reason) = registered {
            self.outbox.watch().report(format!("the cluster refuses node {}: {reason}", own.node));
        }
    }

    /// Has the control plane beside this shard take note of a node.
    pub async fn take_in(&self, message: &RegisterNode) -> Registration {
        let Some(control) = self.control() else { return Registration::Elsewhere(None) };
        let frame = frame::open(encode(message, 0, 0)).expect("sealed in the same expression");
        let message = decode::<RegisterNode>(&frame).expect("encoded on the line above");
        match control.register_node(message).await {
            Err(ControlError::Read(ReadError::NotLeader(redirect))) => {
                Registration::Elsewhere(leader(&redirect))
            }
            result => result.into(),
        }
    }

    /// Whether the leader of the catalogue says that all members here are whole.
    async fn is_seen_to(&self) -> bool {
        let message = Rejoin { place: self.identity.own, incarnation: self.incarnation };
        for holder in self.holders() {
            let is_done = if holder == self.identity.own {
                self.rejoin(&message).await
            } else {
                let answer = self.calls.ask(holder, Request::Rejoin(message.clone())).await;
                matches!(answer, Ok(Answer::Order(Ok(()))))
            };
            if is_done {
                return true;
            }
        }
        false
    }

    pub async fn rejoin(&self, asked: &Rejoin) -> bool {
        match self.control() {
            Some(control) => control.rejoin(asked.place, asked.incarnation).await.unwrap_or(false),
            None => false,
        }
    }

    /// Reports for as long as the shard lives.
    async fn report(&self) {
        let own = self.identity.own;
        let ask = |place: Place, report: Rc<ShardReport>| async move {
            if place == own {
                return self.hear(&report).await;
            }
            match self.calls.ask(place, Request::Report(report)).await {
                Ok(Answer::Told(told)) => told,
                Ok(other) => panic!("not an answer to a report: {other:?}"),
                Err(_) => Told::Silent,
            }
        };
        let (nodes, reporter) = (&self.identity.nodes, Reporter::new(own, self.incarnation));
        let is_heard = Cell::new(false);
        reporting::report(&self.runtime, &self.shard, nodes, reporter, || FREE_BYTES, ask, &is_heard).await;
    }

    /// Has the control plane beside this shard take in a report.
    pub async fn hear(&self, report: &ShardReport) -> Told {
        let Some(control) = self.control() else { return Told::Elsewhere(None) };
        match control.hear(report).await {
            Err(ControlError::Read(ReadError::NotLeader(redirect))) => Told::Elsewhere(leader(&redirect)),
            result => result.into(),
        }
    }
}

/// The place of the member that leads, if that is known.
pub fn leader(redirect: &Redirect) -> Option<Place> {
    let mut seats = redirect.members.seats();
    seats.find(|seat| Some(seat.member) == redirect.leader).map(|seat| seat.place)
}
