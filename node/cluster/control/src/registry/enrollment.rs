//! Assigns ids to named nodes.
//!
//! An empty node always gets a new id, because its former self may have made Paxos promises. Replacing that node is
//! irreversible, so it waits while any partition may need the old data.

use super::NodeController;
use crate::error::ControlError;
use crate::limits::NODE_DOWN_AFTER;
use crate::mutants;
use evenkeel_host::Runtime;
use evenkeel_model::catalogue::enrollment::EnrollmentRow;
use evenkeel_model::{NodeId, NodeStatus};
use evenkeel_wire::message::{Enrolled, NamedNode};

impl NodeController<'_> {
    /// See [`crate::Control::enroll`].
    pub(crate) async fn enroll(self, node: &NamedNode) -> Result<Enrolled, ControlError> {
        let enrolled = self.assign_id(node).await?;
        let NamedNode { name, address, .. } = node;
        let line = match &enrolled {
            Enrolled::As(_) => None,
            Enrolled::Wait(reason) => Some(format!(
                "empty node {name} (zone {}, {}) waits for an id: {reason}",
                address.zone, address.host
            )),
        };
        self.reports.record_applicant(name, line, self.runtime.now_ns());
        Ok(enrolled)
    }

    async fn assign_id(self, node: &NamedNode) -> Result<Enrolled, ControlError> {
        let lock = self.catalogue.lock().await?;
        self.check_ready(lock.tenure)?;
        let rows = self.catalogue.enrollments().await?;
        if node.is_member() {
            if rows.iter().all(|row| row.id != node.address.id) {
                self.catalogue
                    .put_enrollment(lock.tenure, &EnrollmentRow::new(node.address.id, &node.name, 0, None))
                    .await?;
            }
            return Ok(Enrolled::As(node.address.id));
        }
        // The initial members record their names before any of them registers.
        let Some(last) = self.reports.nodes(self.runtime.now_ns()).pop() else {
            return Ok(Enrolled::Wait("the cluster is still forming".to_owned()));
        };
        let state = |id| self.reports.recorded_state(id);
        let mut namesakes = rows.iter().rev().filter(|row| row.name == node.name).peekable();
        let is_retry = |row: &&&EnrollmentRow| {
            row.nonce == node.nonce && state(row.id).is_none()
                || self.runtime.mutant_enabled(mutants::ID_FOLLOWS_NAME)
        };
        if let Some(row) = namesakes.peek().filter(is_retry) {
            return Ok(Enrolled::As(row.id));
        }
        // Only an initial member can hold a replica without having registered.
        let former = namesakes.find(|row| row.nonce == 0 || state(row.id).is_some()).map(|row| row.id);
        let former = former.filter(|&id| state(id) != Some(NodeStatus::Gone));
        if let Some(former) = former
            && let Some(reason) = self.obstacle(former, &node.address.zone).await?
        {
            return Ok(Enrolled::Wait(format!(
                "it cannot replace node {former}, which has the same name: {reason}"
            )));
        }
        let configured = self.control.nodes.all().into_iter().map(|known| known.id);
        let highest = rows.iter().map(|row| row.id).chain(configured).fold(last.row.id, NodeId::max);
        let Some(id) = highest.0.checked_add(1).map(NodeId) else {
            return Ok(Enrolled::Wait(format!("there is no id above {highest}; set node.id")));
        };
        self.catalogue
            .put_enrollment(lock.tenure, &EnrollmentRow::new(id, &node.name, node.nonce, former))
            .await?;
        Ok(Enrolled::As(id))
    }

    /// The node that a registering node replaces by its name.
    ///
    /// # Errors
    /// Since a new node got its id, another has taken its name, or its former self has become necessary.
    pub(super) async fn predecessor(self, id: NodeId, zone: &str) -> Result<Option<NodeId>, ControlError> {
        let rows = self.catalogue.enrollments().await?;
        let Some(own) = rows.iter().find(|row| row.id == id) else { return Ok(None) };
        self.check_ready(self.catalogue.tenure()?)?;
        if self.reports.recorded_state(id).is_some() {
            return Ok(own.replaces);
        }
        if let Some(later) = rows.iter().find(|row| row.name == own.name && row.id > id) {
            return Err(ControlError::Replaced { node: id, successor: later.id });
        }
        match own.replaces {
            Some(node) if let Some(reason) = self.obstacle(node, zone).await? => {
                Err(ControlError::NodeInUse { node, reason })
            }
            replaces => Ok(replaces),
        }
    }

    /// Why a node cannot be replaced now by one in this zone.
    async fn obstacle(self, former: NodeId, zone: &str) -> Result<Option<String>, ControlError> {
        match self.reports.node(former, self.runtime.now_ns()) {
            Some(known) if known.status == NodeStatus::Gone => return Ok(None),
            Some(known) if known.row.zone != zone => {
                let zone = known.row.zone;
                return Ok(Some(format!(
                    "that node is in zone {zone}; correct node.zone, or use another name"
                )));
            }
            Some(known) if known.silent_ns < NODE_DOWN_AFTER.as_nanos() as u64 => {
                return Ok(Some(format!(
                    "that node may still be running; it must be down for {NODE_DOWN_AFTER:?}"
                )));
            }
            _ => {}
        }
        let count = self.control.health().partitions_needing(former).await?;
        Ok((count > 0 && !self.runtime.mutant_enabled(mutants::REPLACED_WITHOUT_QUORUM)).then(|| {
            format!(
                "{count} of its partitions would have no quorum; bring back its data or the other nodes that are \
                 down, or see docs/disaster-recovery.md"
            )
        }))
    }
}
