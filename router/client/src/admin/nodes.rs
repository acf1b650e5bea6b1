//! Node administration: cluster state, draining and removal.

use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::NodeId;
use evenkeel_wire::decode;
use evenkeel_wire::message::{self, ClusterState, Done, NodeChange};

impl Client {
    /// Returns node states, replica counts and repair progress.
    pub async fn cluster_state(&self) -> Result<ClusterState, Error> {
        self.inner().call(&Control(&message::DescribeCluster {}), self.deadline()).await
    }

    /// Drains a node, cancels its drain, or removes it permanently. Idempotent.
    ///
    /// # Errors
    /// [`Error::NodeNotFound`], [`Error::NodeInUse`], and other write errors.
    pub async fn change_node(&self, node: NodeId, change: NodeChange) -> Result<(), Error> {
        self.inner().call(&Control(&message::ChangeNode { node, change }), self.deadline()).await
    }
}

control_requests!(as Read:
    message::DescribeCluster => ClusterState, |frame| decode::<ClusterState>(frame).map(ClusterState::from);
);
control_requests!(as RepeatableWrite: message::ChangeNode => (), |frame| decode::<Done>(frame).map(drop););
