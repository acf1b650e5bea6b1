//! The nodes of the cluster for operators: how they are, what the cluster lacks, and which nodes leave it.

use crate::admin::control::{Control, control_requests};
use crate::client::Client;
use evenkeel_caller::Error;
use evenkeel_model::NodeId;
use evenkeel_wire::decode;
use evenkeel_wire::message::{self, ClusterState, Done, NodeChange};

impl Client {
    /// How the nodes are, how many copies partitions have, and how far missing ones are made.
    ///
    /// # Errors
    /// Those of reads.
    pub async fn cluster_state(&self) -> Result<ClusterState, Error> {
        self.inner().call(&Control(&message::DescribeCluster {}), self.deadline()).await
    }

    /// Drains a node, keeps it on after all, or removes it for good. Doing so twice changes nothing more.
    ///
    /// # Errors
    /// [`Error::NodeNotFound`], [`Error::NodeInUse`], and the others of writes.
    pub async fn change_node(&self, node: NodeId, change: NodeChange) -> Result<(), Error> {
        self.inner().call(&Control(&message::ChangeNode { node, change }), self.deadline()).await
    }
}

control_requests!(as Read:
    message::DescribeCluster => ClusterState, |frame| decode::<ClusterState>(frame).map(ClusterState::from);
);
control_requests!(as RepeatableWrite: message::ChangeNode => (), |frame| decode::<Done>(frame).map(drop););
