//! Runs the control plane on a shard that holds the catalogue.

use crate::context::ShardContext;
use crate::identity::CATALOGUE_GENERATION;
use crate::response::Rejection;
use evenkeel_control::{Control, ControlError, ControlParts, Reconfigurator, Regions};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::PartitionId;
use evenkeel_wire::Cause;
use evenkeel_wire::message::ArchivedRegisterNode;
use std::cell::RefCell;
use std::rc::Rc;

/// A shard's control plane, and its agent for membership changes.
pub struct ControlHost<D: Disk, R: Runtime> {
    pub(crate) context: Rc<ShardContext<D, R>>,
    /// Changes the members of the groups that are led here.
    pub(crate) reconfigurator: Rc<Reconfigurator<D, R>>,
    regions: Rc<dyn Regions>,
    current: RefCell<Option<Rc<Control>>>,
}

impl<D: Disk, R: Runtime> ControlHost<D, R> {
    pub(crate) fn new(context: Rc<ShardContext<D, R>>, regions: Rc<dyn Regions>) -> Self {
        let ShardContext { runtime, shard, members, identity, .. } = &*context;
        let nodes = identity.nodes.clone();
        let own = identity.place;
        let reconfigurator = Reconfigurator::new(runtime.clone(), shard.clone(), members.clone(), nodes, own);
        Self { reconfigurator: Rc::new(reconfigurator), regions, current: RefCell::default(), context }
    }

    /// The control plane that was started last, even if its replica is gone.
    pub fn current(&self) -> Option<Rc<Control>> {
        self.current.borrow().clone()
    }

    pub(crate) fn get(&self) -> Result<Rc<Control>, Rejection> {
        let elsewhere = || {
            let text = "the control plane runs on the catalogue leader (partition 0), not on this shard";
            Rejection::new(Cause::WrongPartition, text)
        };
        let partition = self.context.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        let control = self.current().zip(partition);
        // Its catalogue replica may have been replaced and dropped.
        let control = control.filter(|(control, partition)| control.is_attached(partition));
        control.map(|(control, _)| control).ok_or_else(elsewhere)
    }

    /// Registers a node. A new cluster switches enforcement on before its first node.
    pub(crate) async fn register(
        &self,
        control: &Rc<Control>,
        request: &ArchivedRegisterNode,
    ) -> Result<(), ControlError> {
        if self.context.node.directory.is_followed() {
            control.enforce_if_new().await?;
        }
        if self.context.node.accepts_single_replica {
            control.accept_single_replica_if_new().await?;
        }
        control.register_node(request).await
    }

    /// Starts the control plane if this shard holds partition 0. If that replica was replaced by a new one, stops the
    /// old control plane.
    pub(crate) fn start(&self) {
        let partition = self.context.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        let Some(partition) = partition else { return };
        let former = self.current();
        if former.as_ref().is_some_and(|former| former.is_attached(&partition)) {
            return;
        }
        if let Some(former) = former {
            former.close();
        }
        let live = self.context.node.settings.clone();
        let parts = ControlParts {
            runtime: self.context.runtime.clone(),
            shard: self.context.shard.clone(),
            members: self.context.members.clone(),
            reconfigurator: self.reconfigurator.clone(),
            nodes: self.context.identity.nodes.clone(),
            own: self.context.identity.place,
            cluster: self.context.identity.cluster,
            replace_after: Box::new(move || live.replace_after()),
        };

        let live = self.context.node.settings.clone();
        let control = Control::new(parts, partition).with_regions(self.regions.clone());
        let control = Rc::new(control.with_retirement(Box::new(move || live.remove_after())));
        self.context.runtime.spawn(control.clone().run());
        self.current.replace(Some(control));
    }
}
