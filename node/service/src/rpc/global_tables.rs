//! The control plane's client for other regions and for the partitions of global tables.

use crate::gateway::Gateway;
use crate::settings::LiveSettings;
use evenkeel_control::{CallError, RegionReply, Regions, Reply};
use evenkeel_host::{Disk, Runtime};
use evenkeel_model::{ShardAddr, Timestamp};
use evenkeel_wire::message::{
    AskPartitionReport, ConfigureReplication, PartitionReport, RegionError, ReplicaCall, ReplicaReply,
    ReplicaRequest, ReplicationConfigured, TrafficClass,
};
use evenkeel_wire::{Frame, Kind, Message, Refusal, decode};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// Valid while its service runs.
pub(crate) struct GlobalTableClient<D: Disk, R: Runtime> {
    pub gateway: Weak<Gateway<D, R>>,
    pub settings: Arc<LiveSettings>,
}

impl<D: Disk, R: Runtime> GlobalTableClient<D, R> {
    fn gateway(&self) -> Result<Rc<Gateway<D, R>>, RegionError> {
        self.gateway.upgrade().ok_or_else(|| RegionError::Unreachable("this shard is stopping".to_owned()))
    }

    async fn ask<T>(
        &self,
        place: ShardAddr,
        request: &impl Message,
        read: fn(&Frame) -> Option<T>,
    ) -> Result<T, CallError> {
        let unreachable = || CallError::Unreachable { place, reason: "no response".to_owned() };
        let gateway = self.gateway.upgrade().ok_or_else(unreachable)?;
        let response = gateway.context.call_shard(place, request).await.ok_or_else(unreachable)?;
        read(&response).ok_or_else(|| CallError::Refused { place, message: reason(&response) })
    }
}

impl<D: Disk, R: Runtime> Regions for GlobalTableClient<D, R> {
    fn interval(&self) -> Duration {
        Duration::from_millis(self.settings.regions().interval_ms)
    }

    fn local_region(&self) -> Option<String> {
        self.gateway.upgrade()?.context.pairings()?.name().map(str::to_owned)
    }

    fn check_pairing<'a>(&'a self, region: &'a str, table: &'a str) -> RegionReply<'a, ()> {
        Box::pin(async move { self.gateway()?.pairings_for(region, Some(table)).await.map(drop) })
    }

    fn call<'a>(
        &'a self,
        region: &'a str,
        table: &'a str,
        request: ReplicaRequest,
        timeout: Duration,
    ) -> RegionReply<'a, ReplicaReply> {
        Box::pin(async move {
            let call = ReplicaCall { region: String::new(), table: String::new(), request };
            let response =
                self.gateway()?.call_region(region, table, TrafficClass::Control, timeout, &call).await?;
            let refused = |_| {
                RegionError::Unreachable(format!("region {region} responded: {:.512}", reason(&response)))
            };
            decode::<ReplicaReply>(&response).map(ReplicaReply::from).map_err(refused)
        })
    }

    fn configure<'a>(&'a self, at: ShardAddr, request: &'a ConfigureReplication) -> Reply<'a, Timestamp> {
        Box::pin(self.ask(at, request, |frame| {
            Some((&decode::<ReplicationConfigured>(frame).ok()?.last_write).into())
        }))
    }

    fn report<'a>(&'a self, at: ShardAddr, request: &'a AskPartitionReport) -> Reply<'a, PartitionReport> {
        Box::pin(
            self.ask(at, request, |frame| decode::<PartitionReport>(frame).ok().map(PartitionReport::from)),
        )
    }
}

/// Describes an unexpected response.
fn reason(response: &Frame) -> String {
    match decode::<Refusal>(response) {
        Ok(refusal) => refusal.message.to_string(),
        Err(_) if response.header.kind == Kind::Redirect as u16 => "another replica is the leader".to_owned(),
        Err(_) => "invalid response".to_owned(),
    }
}
