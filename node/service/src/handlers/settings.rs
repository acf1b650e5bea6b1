//! Requests that set and report the table settings of this shard's partitions.

use crate::context::ShardContext;
use crate::item_request::leader_timeout;
use crate::response::{Response, reply};
use evenkeel_control::commands;
use evenkeel_host::{Disk, Runtime};
use evenkeel_wire::message::{
    AskSettings, ConfigureReplication, Done, KnownSettings, RenewDuties, RenewSettings,
};
use evenkeel_wire::{Frame, decode};

pub(crate) async fn renew_features<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let command = RenewDuties::from(decode::<RenewDuties>(frame)?);
    commands::renew_features(&context.shard, &command, leader_timeout(&frame.header)).await?;
    Ok(reply(&frame.header, &Done {}))
}

pub(crate) async fn configure_replication<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let command = ConfigureReplication::from(decode::<ConfigureReplication>(frame)?);
    let configured =
        commands::configure_replication(&context.shard, &command, leader_timeout(&frame.header)).await?;
    Ok(reply(&frame.header, &configured))
}

pub(super) async fn renew_settings<D: Disk, R: Runtime>(
    context: &ShardContext<D, R>,
    frame: &Frame,
) -> Response {
    let command = RenewSettings::from(decode::<RenewSettings>(frame)?);
    commands::renew_settings(&context.shard, &command, leader_timeout(&frame.header)).await?;
    Ok(reply(&frame.header, &Done {}))
}

pub(super) fn known_settings<D: Disk, R: Runtime>(context: &ShardContext<D, R>, frame: &Frame) -> Response {
    let request = decode::<AskSettings>(frame)?;
    let partition = context.leader((&request.partition).into(), (&request.generation).into())?;
    Ok(reply(&frame.header, &KnownSettings { settings: partition.settings() }))
}
