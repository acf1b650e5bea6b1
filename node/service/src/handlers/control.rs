//! Requests to the control plane, about tables, users and nodes.

use crate::limits::TABLE_TIMEOUT_MAX;
use crate::response::{Rejection, malformed, reply};
use crate::service::{CATALOGUE_GENERATION, Service};
use crate::session::Session;
use bytes::Bytes;
use evenkeel_control::{Control, ControlError};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::catalogue::SettingsChange;
use evenkeel_model::{NodeId, PartitionId};
use evenkeel_wire::message::{
    ArchivedRegisterNode, ChangeNode, ChangeSecurity, ChangeUser, CreateTable, CreateTableWith, DeleteTable,
    DescribeCluster, DescribeHealth, Done, RegisterNode, SetUser, ShardReport, ShardWishes, Table,
    UpdateTable, UpdateTableWith,
};
use evenkeel_wire::{Frame, FrameHeader, RefusalCode, decode};
use std::rc::Rc;
use std::time::Duration;

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(crate) fn control(&self) -> Result<Rc<Control>, Rejection> {
        let elsewhere = || {
            let text = "the control plane runs on the catalogue leader (partition 0), not on this shard";
            Rejection::new(RefusalCode::WrongPartition, text)
        };
        let partition = self.shard.serving(PartitionId::CATALOGUE, CATALOGUE_GENERATION);
        let control = self.control.borrow().clone().zip(partition);
        // Its catalogue replica may have been replaced and dropped.
        let control = control.filter(|(control, partition)| control.is_beside(partition));
        control.map(|(control, _)| control).ok_or_else(elsewhere)
    }

    pub(super) async fn create_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CreateTable>(frame).map_err(malformed)?;
        let row = self
            .control()?
            .create_table(asked, SettingsChange::default(), table_timeout(&frame.header))
            .await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn create_table_with(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CreateTableWith>(frame).map_err(malformed)?;
        let row = self
            .control()?
            .create_table(&asked.table, (&asked.settings).into(), table_timeout(&frame.header))
            .await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn update_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<UpdateTable>(frame).map_err(malformed)?;
        let row = self.control()?.update_table(asked, SettingsChange::default()).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn update_table_with(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<UpdateTableWith>(frame).map_err(malformed)?;
        let row = self.control()?.update_table(&asked.change, (&asked.settings).into()).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn delete_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<DeleteTable>(frame).map_err(malformed)?;
        let row = self.control()?.delete_table(&asked.name, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn change_user(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<ChangeUser>(frame).map_err(malformed)?;
        self.control()?.change_user(asked).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn set_user(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<SetUser>(frame).map_err(malformed)?;
        self.control()?.set_user(asked).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn change_security(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let request = decode::<ChangeSecurity>(frame).map_err(malformed)?;
        self.check_policy_support(request.value.as_deref().unwrap_or_default())?;
        Ok(reply(&frame.header, &self.control()?.change_security(request).await?))
    }

    /// Registers a node. A new cluster switches enforcement on before its first node.
    pub(crate) async fn register_in(
        &self,
        control: &Rc<Control>,
        request: &ArchivedRegisterNode,
    ) -> Result<(), ControlError> {
        if self.node.directory.is_followed() {
            control.enforce_if_new().await?;
        }
        control.register_node(request).await
    }

    pub(super) async fn register_node(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<RegisterNode>(frame).map_err(malformed)?;
        only_from(session, (&asked.node.id).into())?;
        self.register_in(&self.control()?, asked).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn shard_report(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let report = ShardReport::from(decode::<ShardReport>(frame).map_err(malformed)?);
        only_from(session, report.place.node)?;
        Ok(reply(&frame.header, &self.control()?.hear(&report).await?))
    }

    pub(super) async fn describe_health(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<DescribeHealth>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &self.control()?.describe_health().await?))
    }

    pub(super) fn shard_split_requests(&self, session: &Session, frame: &Frame) -> Result<Bytes, Rejection> {
        let requests = ShardWishes::from(decode::<ShardWishes>(frame).map_err(malformed)?);
        only_from(session, requests.place.node)?;
        self.control()?.handle_split_requests(&requests)?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn change_node(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<ChangeNode>(frame).map_err(malformed)?;
        self.control()?.change_node((&asked.node).into(), (&asked.change).into()).await?;
        Ok(reply(&frame.header, &Done {}))
    }

    pub(super) async fn describe_cluster(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<DescribeCluster>(frame).map_err(malformed)?;
        Ok(reply(&frame.header, &self.control()?.describe_cluster().await?))
    }
}

/// How long this request may wait for a table, leaving time for the response to arrive.
pub(super) fn table_timeout(header: &FrameHeader) -> Duration {
    let given = Duration::from_micros(header.timeout_us);
    if given.is_zero() { TABLE_TIMEOUT_MAX } else { (given * 2 / 3).min(TABLE_TIMEOUT_MAX) }
}

/// Rejects requests from any peer but this node.
pub(crate) fn only_from(session: &Session, node: NodeId) -> Result<(), Rejection> {
    if session.principal.may_be(node) {
        return Ok(());
    }
    let text = format!("the peer's certificate was not issued for node {node}");
    Err(Rejection::new(RefusalCode::Forbidden, text))
}
