//! Table feature requests: to the control plane, and from it to partitions.

use super::control::table_timeout;
use super::items::leader_timeout;
use crate::response::{Rejection, malformed, reply};
use crate::service::Service;
use bytes::Bytes;
use evenkeel_control::commands::renew_features;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    ArchivedTableRequest, CreateFullTable, Done, MakeLedger, RenewDuties, Table, UpdateFullTable,
    WithIndexSettings,
};
use evenkeel_wire::{Frame, decode};

impl<D: Disk, R: Runtime> Service<D, R> {
    pub(super) async fn create_full_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<CreateFullTable>(frame).map_err(malformed)?;
        let row = self.control()?.create_full_table(asked, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn with_index_settings(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let message = decode::<WithIndexSettings>(frame).map_err(malformed)?;
        if let ArchivedTableRequest::Create(request) = &message.request {
            self.check_policy_support(&request.policy)?;
        }
        let row = self.control()?.with_index_settings(message, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn update_full_table(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let asked = decode::<UpdateFullTable>(frame).map_err(malformed)?;
        let row = self.control()?.update_full_table(asked, table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn make_ledger(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        decode::<MakeLedger>(frame).map_err(malformed)?;
        let row = self.control()?.make_ledger(table_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Table { row: &row }))
    }

    pub(super) async fn renew_features(&self, frame: &Frame) -> Result<Bytes, Rejection> {
        let order = RenewDuties::from(decode::<RenewDuties>(frame).map_err(malformed)?);
        renew_features(&self.shard, &order, leader_timeout(&frame.header)).await?;
        Ok(reply(&frame.header, &Done {}))
    }
}
