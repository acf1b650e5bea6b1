//! Node administration: cluster state, draining and removal.

use crate::admin::Admin;
use crate::admin::control::{Control, control_requests};
use evenkeel_caller::Error;
use evenkeel_model::NodeId;
use evenkeel_model::catalogue::enrollment::EnrollmentRow;
use evenkeel_model::cold::CollectByInsert;
use evenkeel_wire::decode;
use evenkeel_wire::message::{self, ClusterState, Done, NodeChange};
use std::collections::BTreeMap;

impl Admin<'_> {
    /// The names of the nodes that have one, including removed and replaced nodes.
    pub async fn node_names(self) -> Result<BTreeMap<NodeId, String>, Error> {
        let rows =
            self.client.catalogue_rows(EnrollmentRow::prefix(), EnrollmentRow::from_attributes).await?;
        Ok(rows.into_iter().map(|row| (row.id, row.name)).collect_by_insert())
    }

    /// Returns node states, replica counts and repair progress.
    pub async fn cluster_state(self) -> Result<ClusterState, Error> {
        self.client.inner().call(&Control(&message::DescribeCluster {}), self.client.deadline()).await
    }

    /// Drains all these nodes, or none if the others could not take their replicas. Idempotent.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a node is not a member or replicas would have no destination, and other write errors.
    pub async fn drain_nodes(self, nodes: &[NodeId]) -> Result<(), Error> {
        let request = message::DrainNodes { nodes: nodes.to_vec() };
        self.client.inner().call(&Control(&request), self.client.deadline()).await
    }

    /// Drains a node, cancels its drain, or removes it permanently. Idempotent. Unlike [`Admin::drain_nodes`], it
    /// starts a drain that has no destination yet.
    ///
    /// # Errors
    /// [`Error::NodeNotFound`], [`Error::NodeInUse`], and other write errors.
    pub async fn change_node(self, node: NodeId, change: NodeChange) -> Result<(), Error> {
        self.client
            .inner()
            .call(&Control(&message::ChangeNode { node, change }), self.client.deadline())
            .await
    }
}

control_requests!(as Read:
    message::DescribeCluster => ClusterState, |frame| decode::<ClusterState>(frame).map(ClusterState::from);
);
control_requests!(as RepeatableWrite:
    message::ChangeNode => (), |frame| decode::<Done>(frame).map(drop);
    message::DrainNodes => (), |frame| decode::<Done>(frame).map(drop);
);
